//! Flags of `run`, `create` and `update`, with docker's names, types, texts and defaults.

use super::checks;
use crate::{
    args::{Flag, check, ulimit},
    spec::mounts,
};

const fn hidden(flag: Flag) -> Flag {
    Flag {
        hidden: true,
        ..flag
    }
}

/// Flags of `run` and `create`.
pub const COMMON: &[Flag] = &[
    Flag::list("add-host", "Add a custom host-to-IP mapping (host:ip)").checked(check::extra_host),
    Flag::custom("annotation", "map", check::any, "Add an annotation to the container (passed through to the OCI runtime)").default("map[]"),
    Flag::list("attach", "Attach to STDIN, STDOUT or STDERR").checked(checks::attach).short('a'),
    Flag::custom("blkio-weight", "uint16", checks::uint16, "Block IO (relative weight), between 10 and 1000, or 0 to disable").default("0"),
    Flag::list("blkio-weight-device", "Block IO weight (relative device weight)").checked(checks::weight_device).default("[]"),
    Flag::list("cap-add", "Add Linux capabilities"),
    Flag::list("cap-drop", "Drop Linux capabilities"),
    Flag::string("cgroup-parent", "Optional parent cgroup for the container"),
    Flag::string("cgroupns", "Cgroup namespace to use (host|private)\n'host':    Run the container in the Docker host's cgroup namespace\n'private': Run the container in its own private cgroup namespace\n'':        Use the cgroup namespace as configured by the\n           default-cgroupns-mode option on the daemon (default)"),
    Flag::string("cidfile", "Write the container ID to the file"),
    Flag::int("cpu-period", "Limit CPU CFS (Completely Fair Scheduler) period"),
    Flag::int("cpu-quota", "Limit CPU CFS (Completely Fair Scheduler) quota"),
    Flag::int("cpu-rt-period", "Limit CPU real-time period in microseconds"),
    Flag::int("cpu-rt-runtime", "Limit CPU real-time runtime in microseconds"),
    Flag::int("cpu-shares", "CPU shares (relative weight)").short('c'),
    Flag::custom("cpus", "decimal", check::cpus, "Number of CPUs"),
    Flag::string("cpuset-cpus", "CPUs in which to allow execution (0-3, 0,1)"),
    Flag::string("cpuset-mems", "MEMs in which to allow execution (0-3, 0,1)"),
    Flag::list("device", "Add a host device to the container"),
    Flag::list("device-cgroup-rule", "Add a rule to the cgroup allowed devices list").checked(checks::device_rule),
    Flag::list("device-read-bps", "Limit read rate (bytes per second) from a device").checked(checks::rate_device).default("[]"),
    Flag::list("device-read-iops", "Limit read rate (IO per second) from a device").checked(checks::iops_device).default("[]"),
    Flag::list("device-write-bps", "Limit write rate (bytes per second) to a device").checked(checks::rate_device).default("[]"),
    Flag::list("device-write-iops", "Limit write rate (IO per second) to a device").checked(checks::iops_device).default("[]"),
    Flag::boolean("disable-content-trust", "Skip image verification").default("true"),
    Flag::list("dns", "Set custom DNS servers").checked(check::address),
    Flag::list("dns-option", "Set DNS options"),
    Flag::list("dns-search", "Set custom DNS search domains").checked(checks::domain),
    Flag::string("domainname", "Container NIS domain name"),
    Flag::string("entrypoint", "Overwrite the default ENTRYPOINT of the image"),
    Flag::list("env", "Set environment variables").checked(check::env).short('e'),
    Flag::list("env-file", "Read in a file of environment variables"),
    Flag::list("expose", "Expose a port or a range of ports"),
    Flag::custom("gpus", "gpu-request", checks::gpus, "GPU devices to add to the container ('all' to pass all GPUs)"),
    Flag::list("group-add", "Add additional groups to join"),
    Flag::string("health-cmd", "Command to run to check health"),
    Flag::duration("health-interval", "Time between running the check (ms|s|m|h)").default("0s"),
    Flag::int("health-retries", "Consecutive failures needed to report unhealthy"),
    Flag::duration("health-start-interval", "Time between running the check during the start period (ms|s|m|h)").default("0s"),
    Flag::duration("health-start-period", "Start period for the container to initialize before starting health-retries countdown (ms|s|m|h)").default("0s"),
    Flag::duration("health-timeout", "Maximum time to allow one check to run (ms|s|m|h)").default("0s"),
    Flag::boolean("help", "Print usage"),
    Flag::string("hostname", "Container host name").short('h'),
    Flag::boolean("init", "Run an init inside the container that forwards signals and reaps processes"),
    Flag::boolean("interactive", "Keep STDIN open even if not attached").short('i'),
    Flag::string("ip", "IPv4 address (e.g., 172.30.100.104)"),
    Flag::string("ip6", "IPv6 address (e.g., 2001:db8::33)"),
    Flag::string("ipc", "IPC mode to use"),
    Flag::string("isolation", "Container isolation technology"),
    Flag::custom("kernel-memory", "bytes", check::bytes, "Kernel memory limit"),
    Flag::list("label", "Set meta data on a container").checked(check::label).short('l'),
    Flag::list("label-file", "Read in a line delimited file of labels"),
    Flag::list("link", "Add link to another container").checked(checks::link),
    Flag::list("link-local-ip", "Container IPv4/IPv6 link-local addresses"),
    Flag::string("log-driver", "Logging driver for the container"),
    Flag::list("log-opt", "Log driver options"),
    Flag::string("mac-address", "Container MAC address (e.g., 92:d0:c6:0a:29:33)"),
    Flag::custom("memory", "bytes", check::bytes, "Memory limit").short('m'),
    Flag::custom("memory-reservation", "bytes", check::bytes, "Memory soft limit"),
    Flag::custom("memory-swap", "bytes", check::swap, "Swap limit equal to memory plus swap: '-1' to enable unlimited swap"),
    Flag::int("memory-swappiness", "Tune container memory swappiness (0 to 100)").default("-1"),
    Flag::custom("mount", "mount", mounts::check, "Attach a filesystem mount to the container"),
    Flag::string("name", "Assign a name to the container"),
    Flag::custom("network", "network", checks::network, "Connect a container to a network"),
    Flag::list("network-alias", "Add network-scoped alias for the container"),
    Flag::boolean("no-healthcheck", "Disable any container-specified HEALTHCHECK"),
    Flag::boolean("oom-kill-disable", "Disable OOM Killer"),
    Flag::int("oom-score-adj", "Tune host's OOM preferences (-1000 to 1000)"),
    Flag::string("pid", "PID namespace to use"),
    Flag::int("pids-limit", "Tune container pids limit (set -1 for unlimited)"),
    Flag::string("platform", "Set platform if server is multi-platform capable"),
    Flag::boolean("privileged", "Give extended privileges to this container"),
    Flag::list("publish", "Publish a container's port(s) to the host").short('p'),
    Flag::boolean("publish-all", "Publish all exposed ports to random ports").short('P'),
    Flag::boolean("quiet", "Suppress the pull output").short('q'),
    Flag::boolean("read-only", "Mount the container's root filesystem as read only"),
    Flag::string("restart", "Restart policy to apply when a container exits").default("no"),
    Flag::boolean("rm", "Automatically remove the container and its associated anonymous volumes when it exits"),
    Flag::string("runtime", "Runtime to use for this container"),
    Flag::list("security-opt", "Security Options"),
    Flag::custom("shm-size", "bytes", check::bytes, "Size of /dev/shm"),
    Flag::string("stop-signal", "Signal to stop the container"),
    Flag::int("stop-timeout", "Timeout (in seconds) to stop a container"),
    Flag::list("storage-opt", "Storage driver options for the container"),
    Flag::custom("sysctl", "map", checks::sysctl, "Sysctl options").default("map[]"),
    Flag::list("tmpfs", "Mount a tmpfs directory"),
    Flag::boolean("tty", "Allocate a pseudo-TTY").short('t'),
    Flag::custom("ulimit", "ulimit", ulimit::check, "Ulimit options").default("[]"),
    Flag::boolean("use-api-socket", "Bind mount Docker API socket and required auth"),
    Flag::string("user", "Username or UID (format: <name|uid>[:<group|gid>])").short('u'),
    Flag::string("userns", "User namespace to use"),
    Flag::string("uts", "UTS namespace to use"),
    Flag::list("volume", "Bind mount a volume").short('v'),
    Flag::string("volume-driver", "Optional volume driver for the container"),
    Flag::list("volumes-from", "Mount volumes from the specified container(s)"),
    Flag::string("workdir", "Working directory inside the container").short('w'),
    // Older names, and flags for Windows containers, which docker hides as well.
    hidden(Flag::list("dns-opt", "")),
    hidden(Flag::custom("net", "network", checks::network, "")),
    hidden(Flag::list("net-alias", "")),
    hidden(Flag::int("cpu-count", "").checked(checks::windows)),
    hidden(Flag::int("cpu-percent", "").checked(checks::windows)),
    hidden(Flag::string("io-maxbandwidth", "").checked(checks::windows)),
    hidden(Flag::uint("io-maxiops", "").checked(checks::windows)),
];

/// Flags of `run` only.
pub const RUN: &[Flag] = &[
    Flag::boolean(
        "detach",
        "Run container in background and print container ID",
    )
    .short('d'),
    Flag::string(
        "detach-keys",
        "Override the key sequence for detaching a container",
    ),
    Flag::string(
        "pull",
        "Pull image before running (\"always\", \"missing\", \"never\")",
    )
    .default("missing"),
    Flag::boolean("sig-proxy", "Proxy received signals to the process").default("true"),
    Flag::boolean("watch", "Rerun when the Wasm file changes"),
];

/// Flags of `create` only.
pub const CREATE: &[Flag] = &[Flag::string(
    "pull",
    "Pull image before creating (\"always\", \"|missing\", \"never\")",
)
.default("missing")];

pub const UPDATE: &[Flag] = &[
    Flag::custom(
        "blkio-weight",
        "uint16",
        checks::uint16,
        "Block IO (relative weight), between 10 and 1000, or 0 to disable",
    )
    .default("0"),
    Flag::int(
        "cpu-period",
        "Limit CPU CFS (Completely Fair Scheduler) period",
    ),
    Flag::int(
        "cpu-quota",
        "Limit CPU CFS (Completely Fair Scheduler) quota",
    ),
    Flag::int(
        "cpu-rt-period",
        "Limit the CPU real-time period in microseconds",
    ),
    Flag::int(
        "cpu-rt-runtime",
        "Limit the CPU real-time runtime in microseconds",
    ),
    Flag::int("cpu-shares", "CPU shares (relative weight)").short('c'),
    Flag::custom("cpus", "decimal", check::cpus, "Number of CPUs"),
    Flag::string("cpuset-cpus", "CPUs in which to allow execution (0-3, 0,1)"),
    Flag::string("cpuset-mems", "MEMs in which to allow execution (0-3, 0,1)"),
    Flag::custom("memory", "bytes", check::bytes, "Memory limit").short('m'),
    Flag::custom(
        "memory-reservation",
        "bytes",
        check::bytes,
        "Memory soft limit",
    ),
    Flag::custom(
        "memory-swap",
        "bytes",
        check::swap,
        "Swap limit equal to memory plus swap: -1 to enable unlimited swap",
    ),
    Flag::int(
        "pids-limit",
        "Tune container pids limit (set -1 for unlimited)",
    ),
    Flag::string("restart", "Restart policy to apply when a container exits"),
];
