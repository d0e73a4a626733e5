//! Every label that a user can set. Checks, `wsw help labels`, the manual's page and the translation of
//! Compose keys follow from this table.
//!
//! A row is a constant with its help, its name and its type. The help is shown to users.

use super::ComposeKey::{Copied, Translated};
use super::Type::{Addresses, Boolean, Choice, Duration, Number, Size, Text};
use super::{Group, Label, Type};
use crate::feature::Feature::{self, Compose, ServiceOptions};
use crate::spec::MAX_REPLICAS;

macro_rules! labels {
    ($($group:ident { $(
        $(#[doc = $help:literal])+
        $constant:ident = $name:literal: $kind:expr $(, $field:ident: $value:expr)*;
    )* })*) => {
        $($($(#[doc = $help])+ pub const $constant: &str = $name;)*)*

        /// The labels as an enum, for code that must not compile until it has decided about each.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[allow(non_camel_case_types, reason = "the names of the constants")]
        pub enum Id {
            $($($constant,)*)*
        }

        /// All labels, in the order of the manual.
        pub const ALL: &[Label] = &[$($(Label {
            $($field: $value,)*
            ..Label::new((Id::$constant, $name), Group::$group, $kind, concat!($($help),+))
        },)*)*];
    };
}

const DELIVERY: Option<Feature> = Some(Feature::Delivery);
const FRONT_DOOR: Option<Feature> = Some(Feature::FrontDoor);
const OPTIONS: Option<Feature> = Some(ServiceOptions);
/// A boolean of a service. Versions 0.1.0 and 0.2.0 stored any value there, and a stored `wsw.stopped=1` must
/// not stop its service at an upgrade. So these do not have the other spellings of [`Boolean`].
const TRUE_OR_FALSE: Type = Choice(&["true", "false"]);
const NAMESPACE: &str = "host, private or service:NAME";
const HOOKS: &str = r#"a JSON list such as [{"command": ["touch", "/ready"], "user": "root"}]"#;

labels! {
    Automation {
        /// Scales the service, so that each replica has about this load.
        SCALE_TARGET = "wsw.scale.target": Text(
            "the load per replica: inflight=20 (requests at a time), rate=100 (requests per second) or cpu=70%"
        );
        /// Most replicas. A target requires it.
        SCALE_MAX = "wsw.scale.max": Number(1, MAX_REPLICAS);
        /// Fewest replicas. With 0 the service sleeps while it has no requests.
        SCALE_MIN = "wsw.scale.min": Number(0, MAX_REPLICAS), default: "1";
        /// Times at which a job runs.
        CRON = "wsw.cron": Text("a schedule such as \"0 3 * * *\" or @hourly");
        /// Time zone of the schedule.
        CRON_ZONE = "wsw.cron.zone": Text("a zone such as Europe/Berlin"), default: "UTC";
        /// Starts a run although the previous one has not finished.
        CRON_OVERLAP = "wsw.cron.overlap": TRUE_OR_FALSE, default: "false";
        /// Services that have to be ready before the tasks of this one start.
        AFTER = "wsw.after": Text("names of services, such as \"db, migrate:completed\""),
            compose: Translated("depends_on");
        /// Moves tasks when nodes return or join.
        REBALANCE = "wsw.rebalance": TRUE_OR_FALSE, default: "false";
    }
    Delivery {
        /// Stages of an update: numbers or shares of its slots, or constraints for the nodes of a global service.
        /// The rest is the last stage.
        UPDATE_STAGES = "wsw.update.stages": Text("a growing list such as 1,25% or node.labels.ring==0"),
            feature: DELIVERY;
        /// Pause after each stage. With `manual`, it lasts until `wsw service promote`.
        UPDATE_HOLD = "wsw.update.hold": Text("a duration such as 5m, or manual"), default: "1m", feature: DELIVERY;
        /// An update fails if the new version's share of failed requests is this much above that of the old one.
        UPDATE_MAX_ERRORS = "wsw.update.max-errors": Text("a share such as 0.5%, or off"),
            default: "1%", feature: DELIVERY;
        /// With `late`, a task stops before its node has the next image, which saves disk space.
        UPDATE_FETCH = "wsw.update.fetch": Choice(&["ahead", "late"]), default: "ahead", feature: Some(Feature::FetchAhead);
        /// Times at which the swarm looks for a new image with the service's tag.
        FOLLOW = "wsw.follow": Text("a schedule such as \"0 4 * * *\" or @daily"), feature: DELIVERY;
        /// Time zone of the schedule.
        FOLLOW_ZONE = "wsw.follow.zone": Text("a zone such as Europe/Berlin"), default: "UTC", feature: DELIVERY;
        /// Time for which the tag must have named the same new image.
        FOLLOW_AGE = "wsw.follow.age": Text("a duration such as 48h"), default: "0", feature: DELIVERY;
        /// With `notify`, a new image is only reported.
        FOLLOW_MODE = "wsw.follow.mode": Choice(&["release", "notify"]), default: "release", feature: DELIVERY;
        /// Secret of the service's stack with `USER:PASSWORD` for the registry, in place of the stored login.
        FOLLOW_SECRET = "wsw.follow.secret": Text("the name of a secret"), feature: Some(Feature::BoundCredentials);
    }
    Route {
        /// Domain names that lead to the service, each with an optional path.
        HTTP_ROUTE = "wsw.http.route": Text("a list such as shop.example.com,example.com/shop,*.example.com");
        /// Port of the tasks. Without it, that is the target of the only published TCP port, or else 80.
        HTTP_PORT = "wsw.http.port": Number(1, 65_535);
        /// Protocol between gateway and tasks. gRPC needs `h2c`. With `https`, the task's certificate is not
        /// verified.
        HTTP_PROTOCOL = "wsw.http.protocol": Choice(&["h2c", "http1", "https"]), default: "http1";
        /// Source of the certificate. Except with `off`, plain requests are redirected to HTTPS.
        HTTP_TLS = "wsw.http.tls": Text("auto, internal, secret:NAME or off"), default: "auto";
        /// This service's share of a route that several services have.
        HTTP_WEIGHT = "wsw.http.weight": Number(0, 1_000_000), default: "100";
        /// `cookie` keeps a client at one slot, also across updates.
        HTTP_STICKY = "wsw.http.sticky": Choice(&["cookie", "off"]), default: "off";
        /// Removes the route's path from requests, and passes it in `X-Forwarded-Prefix`.
        HTTP_STRIP = "wsw.http.strip": TRUE_OR_FALSE, default: "false";
        /// Clients that may use the route. Others get status 403.
        HTTP_ALLOW = "wsw.http.allow": Addresses;
        /// Requires a login from an `htpasswd` file (bcrypt, `$apr1$` or `{SHA}`). Tasks get
        /// `X-Forwarded-User`, and no password.
        HTTP_AUTH = "wsw.http.auth": Text("the name of a secret");
        /// Asks this service about each request. Any answer but a success goes to the client instead.
        HTTP_LOGIN = "wsw.http.login": Text("a URL such as http://SERVICE:4180/oauth2/auth"), feature: FRONT_DOOR;
        /// Headers of the login's answer that tasks get, and that clients cannot send. Without it, these are
        /// the user's name, address and groups as oauth2-proxy and Authelia name them.
        HTTP_LOGIN_HEADERS = "wsw.http.login-headers": Text("a list such as X-User,X-Email"), feature: FRONT_DOOR;
        /// Requests of each client on each node. Further ones get status 429.
        HTTP_RATE = "wsw.http.rate": Text("a number for a time, such as 100/m or 5/10s"), feature: FRONT_DOOR;
        /// HTML that the gateway sends when it answers with status 502 or 503 itself.
        HTTP_ERROR_PAGE = "wsw.http.error-page": Text("the name of a config"), feature: FRONT_DOOR;
        /// Redirects to this URL, with the rest of the path and the query.
        HTTP_REDIRECT = "wsw.http.redirect": Text("a URL such as https://example.com");
        /// Sends text of 1 KiB or more with gzip.
        HTTP_COMPRESS = "wsw.http.compress": TRUE_OR_FALSE, default: "false";
    }
    Service {
        /// Opens a published port on these addresses only. A network stands for each node's addresses in
        /// it. For a port that the swarm chooses, PORT is its target.
        PUBLISH = "wsw.publish.": Addresses, suffix: "PORT", feature: OPTIONS, compose: Translated("ports");
        /// Virtual IPs of the service, at most one in each of its networks.
        VIP = "wsw.vip": Text("IPv4 addresses such as 10.0.5.7"),
            feature: OPTIONS, compose: Translated("networks.NAME.ipv4_address");
        /// With `binpack`, a new task goes to the fullest node that has room.
        PLACEMENT = "wsw.placement": Choice(&["binpack", "spread"]),
            default: "spread", feature: OPTIONS, compose: Translated("deploy.placement.x-strategy");
        /// The service keeps its settings, but has no tasks. `wsw service stop` sets it.
        STOPPED = "wsw.stopped": TRUE_OR_FALSE, default: "false", feature: OPTIONS;
        /// As under Compose, a task finds itself under the service's names, tasks are reached while none is
        /// healthy yet, and an exit with 0 does not fail an update. `wsw deploy` sets it.
        COMPOSE = "wsw.compose": TRUE_OR_FALSE, default: "false", feature: OPTIONS;
        /// Versions of the secrets and configs that its routes name, so that a rollback restores them.
        /// `wsw deploy` sets it.
        ROUTE_VERSIONS = "wsw.route-versions": Text("a list of IDs"), feature: Some(Feature::RouteVersions);
    }
    Outage {
        /// With `keep`, tasks stay on a node that is offline, and the node restarts them. A label of the
        /// swarm changes the default.
        OFFLINE = "wsw.offline": Choice(&["replace", "keep"]), default: "replace";
        /// With `disk`, nodes store the secrets of kept tasks and the keys of their routes, so that both work
        /// after a reboot.
        OFFLINE_SECRETS = "wsw.offline.secrets": Choice(&["memory", "disk"]), default: "memory";
        /// Time after which a problem becomes an alert. A node can have this label, too.
        ALERT = "wsw.alert": Text("off, or a delay such as 10m");
    }
    Volume {
        /// With `cluster` the volume has one home; with `node` each node has its own. Without the label,
        /// a volume has one home unless several replicas name it.
        SCOPE = "wsw.volume.scope": Choice(&["cluster", "node"]);
        /// With `drain`, the volume moves when its home is drained.
        MOVE = "wsw.volume.move": Choice(&["manual", "drain"]), default: "manual";
        /// With `many`, the old and the new task of a `start-first` update may write to the volume at the same time.
        WRITERS = "wsw.volume.writers": Choice(&["one", "many"]), default: "one";
        /// Schedule of backups. With `off`, the volume does not follow the swarm's schedule.
        BACKUP = "wsw.volume.backup": Text("a schedule such as @daily, or off");
        /// Label of a service: the targets of bind mounts that the swarm's backup saves. The service needs a
        /// constraint `node.id==ID`. `wsw deploy` sets both for the paths of a project.
        BACKUP_PATHS = "wsw.volume.paths": Text("a list such as /data,/config");
        /// Time zone of the schedule.
        BACKUP_ZONE = "wsw.volume.backup.zone": Text("a zone such as Europe/Berlin"), default: "UTC";
        /// Place below which each volume has a repository. A directory stays behind when the volume moves.
        BACKUP_TO = "wsw.volume.backup.to": Text("an absolute path, s3:URL, sftp:HOST:PATH or rest:URL");
        /// Credentials of the repository.
        BACKUP_SECRET = "wsw.volume.backup.secret": Text("the name of a secret");
        /// Snapshots to keep. `3,7d` keeps the last 3, and the last one of each of 7 days. Without the label, all stay.
        BACKUP_KEEP = "wsw.volume.backup.keep": Text("numbers of snapshots such as 3,24h,7d,4w,12m,2y");
        /// Runs in a container of the service before each backup. The backup fails if the command does, or any part of a pipeline.
        BACKUP_BEFORE = "wsw.volume.backup.before": Text("a command for /bin/sh");
        /// Longest pause of the tasks during a backup. Without the label, it grows from 2 seconds to 128 as needed.
        BACKUP_PAUSE = "wsw.volume.backup.pause": Text("a duration such as 500ms, or 0 for none");
        /// Interval of the snapshots that another node gets. All volumes of a task are in them.
        STANDBY = "wsw.volume.standby": Text("a duration of at least 1s, or off"), default: "off";
        /// Label of nodes in which the standby differs from the home.
        STANDBY_APART = "wsw.volume.standby.apart": Text("a name such as node.labels.rack");
        /// Longest pause of the tasks for a snapshot.
        STANDBY_PAUSE = "wsw.volume.standby.pause": Text("a duration above 0, such as 500ms"), default: "2s";
        /// The standby takes over by itself, and the writes of this much time may be lost. `0s` is for the
        /// SQLite databases of WebAssembly tasks.
        FAILOVER = "wsw.volume.failover": Text("a duration such as 60s, or off"), default: "off";
    }
    Host {
        /// Gives the container all capabilities and devices, and so control of its node.
        PRIVILEGED = "wsw.privileged": Boolean, default: "false", feature: OPTIONS, compose: Copied("privileged");
        /// Devices of the node.
        DEVICES = "wsw.devices": Text("a list of PATH[:TARGET][:rwm] or of CDI names such as vendor.com/class=name"),
            feature: OPTIONS, compose: Translated("devices");
        /// Further devices that the container may use.
        DEVICE_RULES = "wsw.device-cgroup-rules": Text("rules such as c 13:* rwm"),
            feature: OPTIONS, compose: Translated("device_cgroup_rules");
        /// GPUs of the node.
        GPUS = "wsw.gpus": Text("all, a number, or device=ID[,ID]"), feature: OPTIONS, compose: Translated("gpus");
        /// Size of `/dev/shm`.
        SHM_SIZE = "wsw.shm-size": Size, feature: OPTIONS, compose: Copied("shm_size");
        /// Security options. The Compose key also takes the file of a seccomp profile.
        SECURITY_OPT = "wsw.security-opt": Text(
            "a list of no-new-privileges, seccomp=unconfined, apparmor=unconfined, systempaths=unconfined or label=…"
        ), feature: OPTIONS, compose: Translated("security_opt");
        /// Gives the task no network, or that of another service's task.
        NETWORK_MODE = "wsw.network-mode": Text("none or service:NAME"),
            feature: Some(Compose), compose: Translated("network_mode");
        /// PID namespace.
        PID = "wsw.pid": Text(NAMESPACE), feature: OPTIONS, compose: Copied("pid");
        /// IPC namespace. A service that others join has to be `shareable`.
        IPC = "wsw.ipc": Text("host, private, shareable, none or service:NAME"),
            feature: OPTIONS, compose: Copied("ipc");
        /// UTS namespace.
        UTS = "wsw.uts": Text(NAMESPACE), feature: OPTIONS, compose: Copied("uts");
        /// Cgroup namespace.
        CGROUPNS = "wsw.cgroupns": Choice(&["host", "private"]), feature: OPTIONS, compose: Copied("cgroup");
        /// CPUs that the container may use.
        CPUSET = "wsw.cpuset": Text("CPUs such as 0-3,6"), feature: OPTIONS, compose: Copied("cpuset");
        /// Weight of the container when CPUs are scarce.
        CPU_SHARES = "wsw.cpu-shares": Number(2, 262_144), feature: OPTIONS, compose: Copied("cpu_shares");
        /// Limit of memory and swap together.
        MEMORY_SWAP = "wsw.memory-swap": Text("a size such as 2g, or -1"),
            feature: OPTIONS, compose: Copied("memswap_limit");
        /// NIS domain name of the container.
        DOMAINNAME = "wsw.domainname": Text("a domain name"), feature: OPTIONS, compose: Copied("domainname");
        /// Further options of the tmpfs mount at TARGET.
        TMPFS = "wsw.tmpfs.": Text("options such as exec,uid=1000, and an absolute target in the label's name"),
            suffix: "TARGET", feature: Some(Compose), compose: Translated("tmpfs");
        /// Mounts the files of an image at TARGET, read-only.
        IMAGE_MOUNT = "wsw.image-mount.": Text("IMAGE or IMAGE PATH, and an absolute target in the label's name"),
            suffix: "TARGET", feature: OPTIONS, compose: Translated("volumes");
        /// Commands that run in the container after its start.
        POST_START = "wsw.post-start": Text(HOOKS), feature: Some(Compose), compose: Translated("post_start");
        /// Commands that run in the container before it is stopped.
        PRE_STOP = "wsw.pre-stop": Text(HOOKS), feature: Some(Compose), compose: Translated("pre_stop");
        /// Mounts a socket with the read-only part of the API, for tools that discover services.
        API = "wsw.api": Choice(&["discovery"]), feature: OPTIONS;
    }
    Task {
        /// Sets an environment variable to the content of one of the service's secrets.
        SECRET_ENV = "wsw.secret-env.": Text("the name or target of the secret"),
            suffix: "VARIABLE", feature: OPTIONS;
        /// The project's files that a volume gets before the task starts. `wsw deploy` sets it for a writable path.
        PROJECT_FILES = "wsw.project.files.": Text("IMAGE, or IMAGE tracked if all files are in Git"),
            suffix: "VOLUME", feature: Some(Feature::ProjectFiles);
        /// Marks the task of `wsw service run`, and the copy of a job that the swarm runs. Both set it themselves.
        ONE_OFF = "wsw.one-off": Text("the name of the original service"), feature: Some(Compose);
    }
    Wasm {
        /// Addresses that a guest may connect to. Loopback, link-local and the node's own ones must be named.
        ALLOW_OUTBOUND = "wsw.wasm.allow-outbound": Text("a list of HOST[:PORT], *.DOMAIN[:PORT], CIDR[:PORT] or *"),
            default: "none";
        /// Lets a guest listen on loopback and connect to itself.
        LOOPBACK = "wsw.wasm.loopback": Boolean, default: "false";
        /// Requests that a replica serves at once.
        MAX_INSTANCES = "wsw.wasm.max-instances": Number(1, 10_000), default: "64";
        /// Requests that may wait. Further ones get status 503.
        QUEUE = "wsw.wasm.queue": Number(0, 100_000), default: "256";
        /// Longest time that one request may take.
        REQUEST_TIMEOUT = "wsw.wasm.request-timeout": Duration, default: "60s";
        /// Requests that an instance serves before it is replaced.
        REUSE = "wsw.wasm.reuse": Number(1, 100_000), default: "1 with WASI 0.2, 128 with WASI 0.3";
        /// Key-value store of the guest. Without the label it has none.
        KEYVALUE = "wsw.wasm.keyvalue": Text("a volume, or swarm:NAME for a store that all nodes share");
        /// Place of the guest's SQLite databases. Without the label it has none.
        SQLITE = "wsw.wasm.sqlite": Text("a volume");
        /// Place of the guest's `wasi:blobstore`. Without the label it has none.
        BLOBSTORE = "wsw.wasm.blobstore": Text("a volume");
        /// Clients whose `X-Forwarded-*` headers the guest gets.
        TRUSTED_PROXIES = "wsw.wasm.trusted-proxies": Addresses;
        /// Tasks that share a process: those of one stack, those of one service, or none.
        GROUP = "wsw.wasm.group": Choice(&["shared", "service", "own"]), default: "shared";
        /// Begins each connection to a socket server with a PROXY header, which has the client's address.
        PROXY_PROTOCOL = "wsw.ingress.proxy-protocol": Choice(&["v2"]);
        /// Shim that runs the task, also for a container. Without the label the image decides.
        RUNTIME = "wsw.runtime": Text("a shim's name such as io.wsw.wasm.v1, or the absolute path of its program");
    }
    Other {
        /// Label of a node. With `false`, or a mistyped value, it runs no gateway and gets no keys.
        GATEWAY = "wsw.gateway": Text("true or false"), default: "true";
        /// Label of the swarm: the schedule by which its backup is read back.
        BACKUP_CHECK = "wsw.backup.check": Text("a schedule such as @weekly, or off");
        /// Label of a swarm that was restored with `--copy`: what it may do to the outside.
        COPY_ALLOW = "wsw.copy.allow": Text("none, all, or a list such as schedules,alerts");
        /// Label of a new network: the prefix length of a subnet that is larger than the pool's default.
        NETWORK_PREFIX = "wsw.network.prefix-length": Text("a number such as 22");
    }
}
