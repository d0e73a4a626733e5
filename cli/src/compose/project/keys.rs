//! The keys of the Compose specification, with the forms of their values.

use super::forms::Form::{self, *};
use super::short;

const TEXTS: Form = List(&Text, &[]);
const HOSTS: Form = Short(short::hosts, &TEXTS);

pub(super) const FILE: Form = Keys(&[
    ("configs", Named(&PAYLOAD)),
    ("include", List(&INCLUDE, &[])),
    ("models", Any),
    ("name", Text),
    ("networks", Named(&NETWORK)),
    ("secrets", Named(&PAYLOAD)),
    ("services", Named(&SERVICE)),
    ("version", Text),
    ("volumes", Named(&VOLUME)),
]);

const INCLUDE: Form = Short(
    short::path,
    &Keys(&[
        ("env_file", List(&File, &[])),
        ("path", List(&File, &[])),
        ("project_directory", File),
    ]),
);

pub(super) const SERVICE: Form = Keys(&[
    ("annotations", Pairs),
    ("attach", Flag),
    ("blkio_config", Any),
    ("build", Short(short::build, &BUILD)),
    ("cap_add", TEXTS),
    ("cap_drop", TEXTS),
    ("cgroup", Text),
    ("cgroup_parent", Text),
    ("command", Command),
    ("configs", List(&REFERENCE, &["source", "target"])),
    ("container_name", Text),
    ("cpu_count", Integer),
    ("cpu_percent", Number),
    ("cpu_period", Integer),
    ("cpu_quota", Integer),
    ("cpu_rt_period", Any),
    ("cpu_rt_runtime", Any),
    ("cpu_shares", Integer),
    ("cpus", Number),
    ("cpuset", Text),
    (
        "credential_spec",
        Keys(&[("config", Text), ("file", Text), ("registry", Text)]),
    ),
    ("depends_on", Short(short::depends_on, &Named(&DEPENDENCY))),
    ("deploy", DEPLOY),
    ("develop", Any),
    ("device_cgroup_rules", TEXTS),
    ("devices", List(&DEVICE, &["target"])),
    ("dns", TEXTS),
    ("dns_opt", TEXTS),
    ("dns_search", TEXTS),
    ("domainname", Text),
    ("entrypoint", Command),
    ("env_file", List(&ENV_FILE, &["path"])),
    ("environment", Environment),
    ("expose", TEXTS),
    (
        "extends",
        Short(short::extends, &Keys(&[("file", File), ("service", Text)])),
    ),
    ("external_links", TEXTS),
    ("extra_hosts", HOSTS),
    ("gpus", Short(short::gpus, &List(&DEVICE_REQUEST, &[]))),
    ("group_add", TEXTS),
    ("healthcheck", HEALTH),
    ("hostname", Text),
    ("image", Text),
    ("init", Flag),
    ("ipc", Text),
    ("isolation", Text),
    ("label_file", List(&File, &[])),
    ("labels", Pairs),
    ("links", TEXTS),
    ("logging", Keys(&[("driver", Text), ("options", Pairs)])),
    ("mac_address", Text),
    ("mem_limit", Bytes),
    ("mem_reservation", Bytes),
    ("mem_swappiness", Integer),
    ("memswap_limit", Bytes),
    ("models", Any),
    ("network_mode", Text),
    ("networks", Short(short::names, &Named(&ATTACHMENT))),
    ("oom_kill_disable", Flag),
    ("oom_score_adj", Integer),
    ("pid", Text),
    ("pids_limit", Integer),
    ("platform", Text),
    (
        "ports",
        Short(
            short::ports,
            &List(&PORT, &["host_ip", "published", "target", "protocol"]),
        ),
    ),
    ("post_start", List(&HOOK, &[])),
    ("pre_stop", List(&HOOK, &[])),
    ("privileged", Flag),
    ("profiles", TEXTS),
    ("provider", Any),
    ("pull_policy", Text),
    ("pull_refresh_after", Text),
    ("read_only", Flag),
    ("restart", Text),
    ("runtime", Text),
    ("scale", Integer),
    ("secrets", List(&REFERENCE, &["source", "target"])),
    ("security_opt", TEXTS),
    ("shm_size", Bytes),
    ("stdin_open", Flag),
    ("stop_grace_period", Duration),
    ("stop_signal", Text),
    ("storage_opt", Pairs),
    ("sysctls", Pairs),
    ("tmpfs", TEXTS),
    ("tty", Flag),
    ("ulimits", Named(&Short(short::ulimit, &Any))),
    ("use_api_socket", Flag),
    ("user", Text),
    ("userns_mode", Text),
    ("uts", Text),
    ("volumes", List(&MOUNT, &["target"])),
    ("volumes_from", TEXTS),
    ("working_dir", Text),
]);

const BUILD: Form = Keys(&[
    ("additional_contexts", Short(short::contexts, &Pairs)),
    ("args", Environment),
    ("cache_from", TEXTS),
    ("cache_to", TEXTS),
    ("context", Short(short::context, &Text)),
    ("dockerfile", Text),
    ("dockerfile_inline", Text),
    ("entitlements", TEXTS),
    ("extra_hosts", HOSTS),
    ("isolation", Text),
    ("labels", Pairs),
    ("network", Text),
    ("no_cache", Flag),
    ("platforms", TEXTS),
    ("privileged", Flag),
    ("provenance", Any),
    ("pull", Flag),
    ("sbom", Any),
    ("secrets", List(&REFERENCE, &["source", "target"])),
    ("shm_size", Bytes),
    ("ssh", Any),
    ("tags", TEXTS),
    ("target", Text),
    ("ulimits", Named(&Short(short::ulimit, &Any))),
]);

const REFERENCE: Form = Short(
    short::source,
    &Keys(&[
        ("gid", Text),
        ("mode", Short(short::mode, &Text)),
        ("source", Text),
        ("target", Text),
        ("uid", Text),
    ]),
);
const HOOK: Form = Keys(&[
    ("command", Command),
    ("environment", Environment),
    ("privileged", Flag),
    ("user", Text),
    ("working_dir", Text),
]);
const DEPENDENCY: Form = Keys(&[("condition", Text), ("required", Flag), ("restart", Flag)]);
const DEVICE: Form = Short(
    short::device,
    &Keys(&[("permissions", Text), ("source", Text), ("target", Text)]),
);
const ENV_FILE: Form = Short(
    short::path,
    &Keys(&[("format", Text), ("path", File), ("required", Flag)]),
);
const DEVICE_REQUEST: Form = Keys(&[
    ("capabilities", TEXTS),
    ("count", Short(short::count, &Integer)),
    ("device_ids", TEXTS),
    ("driver", Text),
    ("options", Pairs),
]);
const HEALTH: Form = Keys(&[
    ("disable", Flag),
    ("interval", Duration),
    ("retries", Integer),
    ("start_interval", Duration),
    ("start_period", Duration),
    ("test", Short(short::test, &Command)),
    ("timeout", Duration),
]);
const ATTACHMENT: Form = Keys(&[
    ("aliases", TEXTS),
    ("driver_opts", Pairs),
    ("gw_priority", Integer),
    ("interface_name", Text),
    ("ipv4_address", Text),
    ("ipv6_address", Text),
    ("link_local_ips", TEXTS),
    ("mac_address", Text),
    ("priority", Integer),
]);
const PORT: Form = Keys(&[
    ("app_protocol", Text),
    ("host_ip", Text),
    ("mode", Text),
    ("name", Text),
    ("protocol", Text),
    ("published", Text),
    ("target", Integer),
]);
const MOUNT: Form = Short(
    short::mount,
    &Keys(&[
        ("bind", BIND),
        ("consistency", Text),
        ("image", Keys(&[("subpath", Text)])),
        ("read_only", Flag),
        ("source", Text),
        ("target", Text),
        ("tmpfs", Keys(&[("mode", Integer), ("size", Bytes)])),
        ("type", Text),
        (
            "volume",
            Keys(&[("labels", Pairs), ("nocopy", Flag), ("subpath", Text)]),
        ),
    ]),
);
const BIND: Form = Keys(&[
    ("create_host_path", Flag),
    ("propagation", Text),
    ("recursive", Text),
    ("selinux", Text),
]);

const DEPLOY: Form = Keys(&[
    ("endpoint_mode", Text),
    ("labels", Pairs),
    ("mode", Text),
    ("placement", PLACEMENT),
    ("replicas", Integer),
    (
        "resources",
        Keys(&[("limits", AMOUNTS), ("reservations", AMOUNTS)]),
    ),
    ("restart_policy", RESTART),
    ("rollback_config", UPDATE),
    ("update_config", UPDATE),
]);
const UPDATE: Form = Keys(&[
    ("delay", Duration),
    ("failure_action", Text),
    ("max_failure_ratio", Number),
    ("monitor", Duration),
    ("order", Text),
    ("parallelism", Integer),
]);
const RESTART: Form = Keys(&[
    ("condition", Text),
    ("delay", Duration),
    ("max_attempts", Integer),
    ("window", Duration),
]);
const PLACEMENT: Form = Keys(&[
    ("constraints", TEXTS),
    ("max_replicas_per_node", Integer),
    ("preferences", List(&Keys(&[("spread", Text)]), &[])),
]);
const AMOUNTS: Form = Keys(&[
    ("cpus", Number),
    ("devices", List(&DEVICE_REQUEST, &[])),
    ("generic_resources", List(&GENERIC_RESOURCE, &[])),
    ("memory", Bytes),
    ("pids", Integer),
]);
const GENERIC_RESOURCE: Form = Keys(&[(
    "discrete_resource_spec",
    Keys(&[("kind", Text), ("value", Integer)]),
)]);

const NETWORK: Form = Short(
    short::external,
    &Keys(&[
        ("attachable", Flag),
        ("driver", Text),
        ("driver_opts", Pairs),
        ("enable_ipv4", Flag),
        ("enable_ipv6", Flag),
        ("external", Flag),
        ("internal", Flag),
        (
            "ipam",
            Keys(&[
                ("config", List(&POOL, &["subnet"])),
                ("driver", Text),
                ("options", Pairs),
            ]),
        ),
        ("labels", Pairs),
        ("name", Text),
    ]),
);
const POOL: Form = Keys(&[
    ("aux_addresses", Pairs),
    ("gateway", Text),
    ("ip_range", Text),
    ("subnet", Text),
]);
const VOLUME: Form = Short(
    short::external,
    &Keys(&[
        ("driver", Text),
        ("driver_opts", Pairs),
        ("external", Flag),
        ("labels", Pairs),
        ("name", Text),
    ]),
);
const PAYLOAD: Form = Short(
    short::external,
    &Keys(&[
        ("content", Text),
        ("driver", Text),
        ("driver_opts", Pairs),
        ("environment", Text),
        ("external", Flag),
        ("file", File),
        ("labels", Pairs),
        ("name", Text),
        ("template_driver", Text),
    ]),
);
