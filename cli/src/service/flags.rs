//! Flags of `service create` and `service update`, with docker's names, types, texts and defaults.

use crate::{
    args::{Flag, check, ulimit},
    payload::reference,
    spec::{mounts, ports},
};

/// Flags of both commands.
pub const COMMON: &[Flag] = &[
    Flag::list("cap-add", "Add Linux capabilities"),
    Flag::list("cap-drop", "Drop Linux capabilities"),
    Flag::custom("credential-spec", "credential-spec", check::credential_spec, "Credential spec for managed service account (Windows only)"),
    Flag::boolean("detach", "Exit immediately instead of waiting for the service to converge").short('d'),
    Flag::custom("entrypoint", "command", check::command, "Overwrite the default ENTRYPOINT of the image"),
    Flag::string("health-cmd", "Command to run to check health"),
    Flag::duration("health-interval", "Time between running the check (ms|s|m|h)").checked(check::positive_duration),
    Flag::int("health-retries", "Consecutive failures needed to report unhealthy"),
    Flag::duration("health-start-interval", "Time between running the check during the start period (ms|s|m|h)").checked(check::positive_duration),
    Flag::duration("health-start-period", "Start period for the container to initialize before counting retries towards unstable (ms|s|m|h)")
        .checked(check::positive_duration),
    Flag::duration("health-timeout", "Maximum time to allow one check to run (ms|s|m|h)").checked(check::positive_duration),
    Flag::string("hostname", "Container hostname"),
    Flag::boolean("init", "Use an init inside each service container to forward signals and reap processes"),
    Flag::string("isolation", "Service container isolation mode"),
    Flag::custom("limit-cpu", "decimal", check::cpus, "Limit CPUs"),
    Flag::custom("limit-memory", "bytes", check::bytes, "Limit Memory"),
    Flag::int("limit-pids", "Limit maximum number of processes (default 0 = unlimited)"),
    Flag::string("log-driver", "Logging driver for service"),
    Flag::list("log-opt", "Logging driver options").checked(check::env),
    Flag::uint("max-concurrent", "Number of job tasks to run concurrently (default equal to --replicas)"),
    Flag::boolean("no-healthcheck", "Disable any container-specified HEALTHCHECK"),
    Flag::boolean("no-resolve-image", "Do not query the registry to resolve image digest and supported platforms"),
    Flag::int("oom-score-adj", "Tune host's OOM preferences (-1000 to 1000) "),
    Flag::boolean("quiet", "Suppress progress output").short('q'),
    Flag::boolean("read-only", "Mount the container's root filesystem as read only"),
    Flag::uint("replicas", "Number of tasks"),
    Flag::uint("replicas-max-per-node", "Maximum number of tasks per node (default 0 = unlimited)"),
    Flag::custom("reserve-cpu", "decimal", check::cpus, "Reserve CPUs"),
    Flag::custom("reserve-memory", "bytes", check::bytes, "Reserve Memory"),
    Flag::uint("restart-max-attempts", "Maximum number of restarts before giving up"),
    Flag::duration("restart-window", "Window used to evaluate the restart policy (ns|us|ms|s|m|h)"),
    Flag::string("stop-signal", "Signal to stop the container"),
    Flag::boolean("tty", "Allocate a pseudo-TTY").short('t'),
    Flag::string("user", "Username or UID (format: <name|uid>[:<group|gid>])").short('u'),
    Flag::boolean("with-registry-auth", "Send registry authentication details to swarm agents"),
    Flag::string("workdir", "Working directory inside the container").short('w'),
];

/// Flags of `service create` only, and those with defaults there.
pub const CREATE: &[Flag] = &[
    Flag::custom(
        "config",
        "config",
        reference::check_config,
        "Specify configurations to expose to the service",
    ),
    Flag::list("constraint", "Placement constraints"),
    Flag::list("container-label", "Container labels").checked(check::label),
    Flag::list("dns", "Set custom DNS servers").checked(check::address),
    Flag::list("dns-option", "Set DNS options"),
    Flag::list("dns-search", "Set custom DNS search domains"),
    Flag::string("endpoint-mode", "Endpoint mode (vip or dnsrr)").default("vip"),
    Flag::list("env", "Set environment variables")
        .checked(check::env)
        .short('e'),
    Flag::list("env-file", "Read in a file of environment variables"),
    Flag::list("generic-resource", "User defined resources").checked(check::generic_resource),
    Flag::list(
        "group",
        "Set one or more supplementary user groups for the container",
    ),
    Flag::list(
        "host",
        "Set one or more custom host-to-IP mappings (host:ip)",
    )
    .checked(check::extra_host),
    Flag::list("label", "Service labels")
        .checked(check::label)
        .short('l'),
    Flag::string(
        "mode",
        "Service mode (\"replicated\", \"global\", \"replicated-job\", \"global-job\")",
    )
    .default("replicated"),
    Flag::custom(
        "mount",
        "mount",
        mounts::check,
        "Attach a filesystem mount to the service",
    ),
    Flag::string("name", "Service name"),
    Flag::custom(
        "network",
        "network",
        mounts::check_network,
        "Network attachments",
    ),
    Flag::custom(
        "placement-pref",
        "pref",
        check::placement_preference,
        "Add a placement preference",
    ),
    Flag::custom(
        "publish",
        "port",
        ports::check,
        "Publish a port as a node port",
    )
    .short('p'),
    Flag::string(
        "restart-condition",
        "Restart when condition is met (\"none\", \"on-failure\", \"any\")",
    )
    .default("any"),
    Flag::duration(
        "restart-delay",
        "Delay between restart attempts (ns|us|ms|s|m|h)",
    )
    .default("5s"),
    Flag::duration(
        "rollback-delay",
        "Delay between task rollbacks (ns|us|ms|s|m|h)",
    )
    .default("0s"),
    Flag::string(
        "rollback-failure-action",
        "Action on rollback failure (\"pause\", \"continue\")",
    )
    .default("pause"),
    Flag::float(
        "rollback-max-failure-ratio",
        "Failure rate to tolerate during a rollback",
    )
    .default("0"),
    Flag::duration(
        "rollback-monitor",
        "Duration after each task rollback to monitor for failure (ns|us|ms|s|m|h)",
    )
    .default("5s"),
    Flag::string(
        "rollback-order",
        "Rollback order (\"start-first\", \"stop-first\")",
    )
    .default("stop-first"),
    Flag::uint(
        "rollback-parallelism",
        "Maximum number of tasks rolled back simultaneously (0 to roll back all at once)",
    )
    .default("1"),
    Flag::custom(
        "secret",
        "secret",
        reference::check_secret,
        "Specify secrets to expose to the service",
    ),
    Flag::duration(
        "stop-grace-period",
        "Time to wait before force killing a container (ns|us|ms|s|m|h)",
    )
    .default("10s"),
    Flag::list("sysctl", "Sysctl options"),
    Flag::custom("ulimit", "ulimit", ulimit::check, "Ulimit options").default("[]"),
    Flag::duration("update-delay", "Delay between updates (ns|us|ms|s|m|h)").default("0s"),
    Flag::string(
        "update-failure-action",
        "Action on update failure (\"pause\", \"continue\", \"rollback\")",
    )
    .default("pause"),
    Flag::float(
        "update-max-failure-ratio",
        "Failure rate to tolerate during an update",
    )
    .default("0"),
    Flag::duration(
        "update-monitor",
        "Duration after each task update to monitor for failure (ns|us|ms|s|m|h)",
    )
    .default("5s"),
    Flag::string(
        "update-order",
        "Update order (\"start-first\", \"stop-first\")",
    )
    .default("stop-first"),
    Flag::uint(
        "update-parallelism",
        "Maximum number of tasks updated simultaneously (0 to update all at once)",
    )
    .default("1"),
];

/// Flags of `service update` only, and those without defaults there.
pub const UPDATE: &[Flag] = &[
    Flag::custom("args", "command", check::command, "Service command args"),
    Flag::custom(
        "config-add",
        "config",
        reference::check_config,
        "Add or update a config file on a service",
    ),
    Flag::list("config-rm", "Remove a configuration file"),
    Flag::list("constraint-add", "Add or update a placement constraint"),
    Flag::list("constraint-rm", "Remove a constraint"),
    Flag::list("container-label-add", "Add or update a container label").checked(check::label),
    Flag::list("container-label-rm", "Remove a container label by its key"),
    Flag::list("dns-add", "Add or update a custom DNS server").checked(check::address),
    Flag::list("dns-option-add", "Add or update a DNS option"),
    Flag::list("dns-option-rm", "Remove a DNS option"),
    Flag::list("dns-rm", "Remove a custom DNS server"),
    Flag::list("dns-search-add", "Add or update a custom DNS search domain"),
    Flag::list("dns-search-rm", "Remove a DNS search domain"),
    Flag::string("endpoint-mode", "Endpoint mode (vip or dnsrr)"),
    Flag::list("env-add", "Add or update an environment variable").checked(check::env),
    Flag::list("env-rm", "Remove an environment variable"),
    Flag::boolean("force", "Force update even if no changes require it"),
    Flag::list("generic-resource-add", "Add a Generic resource").checked(check::generic_resource),
    Flag::list("generic-resource-rm", "Remove a Generic resource"),
    Flag::list(
        "group-add",
        "Add an additional supplementary user group to the container",
    ),
    Flag::list(
        "group-rm",
        "Remove a previously added supplementary user group from the container",
    ),
    Flag::list("host-add", "Add a custom host-to-IP mapping (\"host:ip\")")
        .checked(check::extra_host),
    Flag::list(
        "host-rm",
        "Remove a custom host-to-IP mapping (\"host:ip\")",
    ),
    Flag::string("image", "Service image tag"),
    Flag::list("label-add", "Add or update a service label").checked(check::label),
    Flag::list("label-rm", "Remove a label by its key"),
    Flag::custom(
        "mount-add",
        "mount",
        mounts::check,
        "Add or update a mount on a service",
    ),
    Flag::list("mount-rm", "Remove a mount by its target path"),
    Flag::custom(
        "network-add",
        "network",
        mounts::check_network,
        "Add a network",
    ),
    Flag::list("network-rm", "Remove a network"),
    Flag::custom(
        "placement-pref-add",
        "pref",
        check::placement_preference,
        "Add a placement preference",
    ),
    Flag::custom(
        "placement-pref-rm",
        "pref",
        check::placement_preference,
        "Remove a placement preference",
    ),
    Flag::custom(
        "publish-add",
        "port",
        ports::check,
        "Add or update a published port",
    ),
    Flag::custom(
        "publish-rm",
        "port",
        ports::check,
        "Remove a published port by its target port",
    ),
    Flag::string(
        "restart-condition",
        "Restart when condition is met (\"none\", \"on-failure\", \"any\")",
    ),
    Flag::duration(
        "restart-delay",
        "Delay between restart attempts (ns|us|ms|s|m|h)",
    ),
    Flag::boolean("rollback", "Rollback to previous specification"),
    Flag::duration(
        "rollback-delay",
        "Delay between task rollbacks (ns|us|ms|s|m|h)",
    ),
    Flag::string(
        "rollback-failure-action",
        "Action on rollback failure (\"pause\", \"continue\")",
    ),
    Flag::float(
        "rollback-max-failure-ratio",
        "Failure rate to tolerate during a rollback",
    ),
    Flag::duration(
        "rollback-monitor",
        "Duration after each task rollback to monitor for failure (ns|us|ms|s|m|h)",
    ),
    Flag::string(
        "rollback-order",
        "Rollback order (\"start-first\", \"stop-first\")",
    ),
    Flag::uint(
        "rollback-parallelism",
        "Maximum number of tasks rolled back simultaneously (0 to roll back all at once)",
    ),
    Flag::custom(
        "secret-add",
        "secret",
        reference::check_secret,
        "Add or update a secret on a service",
    ),
    Flag::list("secret-rm", "Remove a secret"),
    Flag::duration(
        "stop-grace-period",
        "Time to wait before force killing a container (ns|us|ms|s|m|h)",
    ),
    Flag::list("sysctl-add", "Add or update a Sysctl option"),
    Flag::list("sysctl-rm", "Remove a Sysctl option"),
    Flag::custom(
        "ulimit-add",
        "ulimit",
        ulimit::check,
        "Add or update a ulimit option",
    )
    .default("[]"),
    Flag::list("ulimit-rm", "Remove a ulimit option"),
    Flag::duration("update-delay", "Delay between updates (ns|us|ms|s|m|h)"),
    Flag::string(
        "update-failure-action",
        "Action on update failure (\"pause\", \"continue\", \"rollback\")",
    ),
    Flag::float(
        "update-max-failure-ratio",
        "Failure rate to tolerate during an update",
    ),
    Flag::duration(
        "update-monitor",
        "Duration after each task update to monitor for failure (ns|us|ms|s|m|h)",
    ),
    Flag::string(
        "update-order",
        "Update order (\"start-first\", \"stop-first\")",
    ),
    Flag::uint(
        "update-parallelism",
        "Maximum number of tasks updated simultaneously (0 to update all at once)",
    ),
];
