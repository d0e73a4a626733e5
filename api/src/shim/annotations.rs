//! Annotations in the OCI spec of a Wasm task, and their defaults.

/// Digest of the module or component (`sha256:…`).
pub const MODULE_DIGEST: &str = "wsw.wasm.module-digest";
/// Absolute path of the compiled artefact to load.
pub const COMPILED: &str = "wsw.wasm.compiled";
/// `http`, `command` or `module`: the kind that `wasm-compile` detected ([`super::Kind`]).
pub const KIND: &str = "wsw.wasm.kind";
/// Id of the service: connections are handed to the service, requests go to its ready tasks.
pub const SERVICE: &str = "wsw.wasm.service";
/// Addresses that the guest may reach: [`crate::outbound::Outbound`] as text. Absent or empty:
/// nothing.
pub const ALLOW_OUTBOUND: &str = "wsw.wasm.allow-outbound";
/// Concurrent requests of one replica.
pub const MAX_INSTANCES: &str = "wsw.wasm.max-instances";
/// Requests of one replica that may be queued before 503.
pub const QUEUE: &str = "wsw.wasm.queue";
/// Time limit of one request, as a decimal number of nanoseconds.
pub const REQUEST_TIMEOUT: &str = "wsw.wasm.request-timeout";
/// Requests that an instance serves before it is replaced. Absent: 1 for a component of WASI 0.2,
/// the shim's default for one of 0.3.
pub const REUSE: &str = "wsw.wasm.reuse";
/// The application, as JSON: an `ApplicationBundle`. Absent: the task is a single program.
pub const APPLICATION: &str = "wsw.wasm.application";
/// Targets of the mounts with the data of these interfaces. The guest does not see the mounts. Absent:
/// access is denied.
pub const KEYVALUE: &str = "wsw.wasm.keyvalue";
pub const SQLITE: &str = "wsw.wasm.sqlite";
pub const BLOBSTORE: &str = "wsw.wasm.blobstore";
/// Present if the key-value store is one of the swarm, which the daemon serves.
pub const SWARM_STORE: &str = "wsw.wasm.swarm-store";
/// Present if the task gets no clients before `Resume`, only the probes of its health check.
pub const STANDBY: &str = "wsw.wasm.standby";
/// Clients whose `X-Forwarded-*` headers reach the guest: [`super::Ranges`] as text.
pub const TRUSTED_PROXIES: &str = "wsw.wasm.trusted-proxies";
/// Paths of the task's secrets, like [`CONFIGS`].
pub const SECRETS: &str = "wsw.wasm.secrets";
/// Variables with the path of the secret that is their value, as a JSON object. The shim reads the
/// files, so that no secret is in the bundle.
pub const SECRET_ENV: &str = "wsw.wasm.secret-env";
/// Paths of the task's configs, as the guest knows them, as a JSON list.
pub const CONFIGS: &str = "wsw.wasm.configs";
/// Ports that a command may bind: [`super::Listen`] as text. Absent or empty: none.
pub const LISTEN: &str = "wsw.wasm.listen";
/// `v2`: connections to a command's listening sockets begin with a PROXY header.
pub const PROXY_PROTOCOL: &str = "wsw.wasm.proxy-protocol";
/// Addresses of the task's overlay networks: [`super::Ranges`] as text. Absent or empty: it is in none.
pub const NETWORKS: &str = "wsw.wasm.networks";
/// Bytes of one log file, as a decimal number ([`crate::log::LogLimits`]).
pub const LOG_MAX_SIZE: &str = "wsw.wasm.log-max-size";
/// Log files of one task; 0: nothing is kept.
pub const LOG_MAX_FILES: &str = "wsw.wasm.log-max-files";
/// Bytes of output that may wait for the disk; absent if the task waits instead.
pub const LOG_BUFFER: &str = "wsw.wasm.log-buffer";
/// Prefix of the contract's annotations: those not listed here are refused by name.
pub const PREFIX: &str = "wsw.wasm.";
/// Every annotation of the contract.
pub const ANNOTATIONS: [&str; 25] = [
    SECRET_ENV,
    MODULE_DIGEST,
    COMPILED,
    KIND,
    SERVICE,
    ALLOW_OUTBOUND,
    MAX_INSTANCES,
    QUEUE,
    REQUEST_TIMEOUT,
    REUSE,
    APPLICATION,
    KEYVALUE,
    SQLITE,
    BLOBSTORE,
    SWARM_STORE,
    STANDBY,
    TRUSTED_PROXIES,
    SECRETS,
    CONFIGS,
    LISTEN,
    PROXY_PROTOCOL,
    NETWORKS,
    LOG_MAX_SIZE,
    LOG_MAX_FILES,
    LOG_BUFFER,
];

/// Default of [`MAX_INSTANCES`].
pub const DEFAULT_MAX_INSTANCES: u32 = 64;
/// Default of [`QUEUE`].
pub const DEFAULT_QUEUE: u32 = 256;
/// Default of [`REQUEST_TIMEOUT`]: 60 s.
pub const DEFAULT_REQUEST_TIMEOUT: u64 = 60 * crate::time::SECOND;

/// Target of the mount for [`KEYVALUE`], [`SQLITE`] or [`BLOBSTORE`].
pub fn store_target(annotation: &str) -> String {
    format!("/run/wsw/{}", annotation.trim_start_matches(PREFIX))
}
