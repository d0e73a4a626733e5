//! Contract between the daemon and its Wasm shims: bundle annotations, the connection handover
//! socket, reports.
//!
//! Owns: names and shapes only. The Task API itself is containerd's (v3, ttrpc). A shim of an older
//! `CONTRACT` version keeps its tasks and gets no new ones; it still gets connections from
//! [`OLDEST_HANDOVER`] on. Used by `runtime` (the client) and `wasm-shim` (the server).
//!
//! Files of one shim, all below `<exec root>/wasm/`; once it runs guests, shim `n` can access
//! `x/<n>/` only:
//! ```text
//! s/<n>.sock       ttrpc, Task API v3        s/<n>.sock.fd     SOCK_SEQPACKET, connections as descriptors
//! s/<n>.log        the shim's stderr         x/<n>/<task id>/  one bundle per task: config.json, exit.json, m/<i>/ (mounts)
//! ```
//! Logs of its tasks are in `<data root>/logs/<n>/`.

mod addresses;
mod annotations;
mod handover;
mod reports;
mod sandbox;

pub use addresses::{Listen, Ranges};
pub use annotations::{
    ALLOW_OUTBOUND, ANNOTATIONS, APPLICATION, BLOBSTORE, COMPILED, CONFIGS, DEFAULT_MAX_INSTANCES,
    DEFAULT_QUEUE, DEFAULT_REQUEST_TIMEOUT, KEYVALUE, KIND, LISTEN, LOG_BUFFER, LOG_MAX_FILES,
    LOG_MAX_SIZE, MAX_INSTANCES, MODULE_DIGEST, NETWORKS, PREFIX, PROXY_PROTOCOL, QUEUE,
    REQUEST_TIMEOUT, REUSE, SECRET_ENV, SECRETS, SERVICE, SQLITE, STANDBY, SWARM_STORE,
    TRUSTED_PROXIES, store_target,
};
pub use handover::{
    GuestCall, GuestFrame, GuestRequest, GuestResult, HANDOVER_SUFFIX, Handover, HandoverAnswer,
    HandoverOutcome, Loan, MAX_ADDRESSES, MAX_HANDOVER, MAX_RESOLVED,
};
pub use reports::{CompileReport, Description, ExitReport, Kind};
pub use sandbox::{Confinement, Network};

/// Version of this contract. A handover contains the shim's version.
pub const CONTRACT: u32 = 8;
/// Oldest version whose shims understand today's handovers: they ignore the fields that they do not
/// know.
pub const OLDEST_HANDOVER: u32 = 2;

/// The name of our shim, as `wsw.runtime` and a node's plugins spell it.
pub const RUNTIME_NAME: &str = "io.wsw.wasm.v1";
/// containerd's shims for WebAssembly, which Docker's users name. Ours replaces them.
const RUNTIME_ALIASES: [&str; 5] = [
    "io.containerd.spin.v2",
    "io.containerd.wamr.v1",
    "io.containerd.wasmedge.v1",
    "io.containerd.wasmer.v1",
    "io.containerd.wasmtime.v1",
];
/// Default shim of containers: containerd's for runc.
pub const CONTAINER_RUNTIME: &str = "io.containerd.runc.v2";

/// Prefix of `CreateTaskRequest.stdout` and `.stderr` for Wasm tasks: the rest is an absolute path
/// of a log file in the format of [`crate::log`], which the shim appends to. Both streams name the
/// same file.
pub const LOG_SCHEME: &str = "cri://";
/// Fields that our shim adds to the metrics of a task (`Stats`): requests and connections that have
/// begun, and the sum of their durations in nanoseconds ([`crate::usage::ServedCount`]). Others ignore
/// them.
pub const METRIC_BEGUN: u32 = 1_001;
pub const METRIC_BUSY: u32 = 1_002;
/// Id for which `Stats` answers with the requests of all tasks that the shim has had. A shim of an
/// earlier version knows no such task.
pub const ALL_TASKS: &str = "";
/// File in the bundle that the shim writes before `Wait` answers: an [`ExitReport`] as JSON. The
/// daemon creates it empty, since the shim cannot create files in the bundle's directory.
pub const EXIT_REPORT: &str = "exit.json";
/// File in the bundle of a task with volumes, in which the daemon says until when the task may run.
pub const LEASE: &str = "lease";
/// FIFO in the bundle of a command whose input is open. The shim holds a writing end, too, until
/// `CloseIO`.
pub const STDIN: &str = "stdin";
/// FIFOs beside [`STDIN`]. Each one that has a reader at `Start` gets its stream, besides the log.
pub const STDOUT: &str = "stdout";
pub const STDERR: &str = "stderr";
/// Data in a memory from which on a component is compiled by way of its stencil. An interpreter that has
/// loaded its program has 3 MiB and more.
pub const MIN_STENCIL_DATA: u64 = 2 << 20;
/// Default number of instances of one shim (`vm.max_map_count` limits it).
pub const DEFAULT_CAPACITY: u32 = 5_000;

/// Returns the runtime that serves a name: [`RUNTIME_NAME`] for those of containerd's Wasm shims.
pub fn canonical_runtime(name: &str) -> &str {
    if RUNTIME_ALIASES.contains(&name) {
        RUNTIME_NAME
    } else {
        name
    }
}
