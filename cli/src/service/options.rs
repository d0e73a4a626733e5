//! Converts the flags of `service create` to the spec that docker sends for the same flags.
//!
//! Pure except for environment files and `--env NAME`, which read the caller's environment. Names of
//! networks, secrets and configs become IDs afterwards.

use std::collections::BTreeMap;

use wsw_engine_types::{
    Driver, Empty,
    service::{EndpointSpec, Mode, Ratio, Replicated, ReplicatedJob, ServiceSpec, UpdateConfig},
    task::{
        Amounts, ContainerSpec, CredentialSpec, DiscreteResource, Dns, GenericResource,
        HealthConfig, Placement, Preference, Privileges, Resources, RestartPolicy, Spread,
        TaskSpec, Ulimit,
    },
};

use crate::{
    args::{
        Matches, ulimit,
        values::{self, pairs},
    },
    errors::Error,
    request::{part, set},
    spec::{
        capabilities, environment, mounts,
        port_addresses::{self, AddressedPort},
        ports,
    },
};

pub const UPDATE_FLAGS: [&str; 6] = [
    "update-parallelism",
    "update-delay",
    "update-monitor",
    "update-failure-action",
    "update-max-failure-ratio",
    "update-order",
];
pub const ROLLBACK_FLAGS: [&str; 6] = [
    "rollback-parallelism",
    "rollback-delay",
    "rollback-monitor",
    "rollback-failure-action",
    "rollback-max-failure-ratio",
    "rollback-order",
];
pub const RESTART_FLAGS: [&str; 4] = [
    "restart-delay",
    "restart-max-attempts",
    "restart-window",
    "restart-condition",
];
pub const HEALTH_FLAGS: [&str; 6] = [
    "health-cmd",
    "health-interval",
    "health-timeout",
    "health-retries",
    "health-start-period",
    "health-start-interval",
];

/// docker's delay between restarts and its monitor period, in nanoseconds.
const DEFAULT_DELAY: i64 = 5_000_000_000;

/// Builds the spec of a new service; networks still have names instead of ids.
pub fn spec(matches: &Matches, image: &str, args: &[String]) -> Result<ServiceSpec, Error> {
    let env = environment::given(matches)?;
    let health = health(matches)?;
    let mode = mode(matches)?;
    let update = update_config(matches, "update", &UPDATE_FLAGS);
    let rollback = update_config(matches, "rollback", &ROLLBACK_FLAGS);
    let is_job = mode.replicated_job.is_some() || mode.global_job.is_some();
    if is_job && (update.is_some() || rollback.is_some()) {
        return Err(Error::plain(
            "update and rollback configuration is not supported for jobs",
        ));
    }
    let task = TaskSpec {
        container: Some(container(matches, image, args, env, health)),
        networks: set(parsed(matches.list("network"), mounts::network)?),
        resources: Some(resources(matches)?),
        restart: restart_policy(matches),
        placement: Some(placement(matches)),
        log_driver: log_driver(matches),
        ..Default::default()
    };
    let (given, mut labels) = (
        published(matches.list("publish"))?,
        pairs(matches.list("label")),
    );
    port_addresses::add_labels(&given, &mut labels)
        .map_err(|why| Error::Plain(format!("--publish: {why}")))?;
    let endpoint = EndpointSpec {
        mode: set(matches.text_or("endpoint-mode", "vip").to_lowercase()),
        ports: set(port_addresses::ports(&given)),
    };
    Ok(ServiceSpec {
        name: text(matches, "name"),
        labels: Some(labels),
        task: Some(task),
        mode: Some(mode),
        update,
        rollback,
        networks: None,
        endpoint: Some(endpoint),
    })
}

fn text(matches: &Matches, flag: &str) -> Option<String> {
    set(matches.text_or(flag, "").to_owned())
}

/// Parses each value. The flags' checks have accepted them: an error here means that a flag's
/// declaration lacks its check.
pub fn parsed<T>(list: &[String], parse: fn(&str) -> Result<T, String>) -> Result<Vec<T>, Error> {
    list.iter()
        .map(|text| parse(text).map_err(Error::Plain))
        .collect()
}

pub fn published(list: &[String]) -> Result<Vec<AddressedPort>, Error> {
    let mut all = Vec::new();
    for text in list {
        all.extend(ports::parse(text).map_err(Error::Plain)?);
    }
    Ok(all)
}

fn container(
    matches: &Matches,
    image: &str,
    args: &[String],
    env: Vec<String>,
    health: Option<HealthConfig>,
) -> ContainerSpec {
    let (add, drop) = capabilities::effective(matches.list("cap-add"), matches.list("cap-drop"));
    let list = |flag: &str| set(matches.list(flag).to_vec());
    let flag = |name: &str| set(matches.on(name));
    let nameservers = matches.list("dns").iter();
    let dns = Dns {
        nameservers: set(nameservers
            .map(|address| address.trim().to_owned())
            .collect()),
        search: list("dns-search"),
        options: list("dns-option"),
    };
    let mounts = matches.list("mount").iter();
    ContainerSpec {
        image: set(image.to_owned()),
        args: set(args.to_vec()),
        command: matches.words("entrypoint").and_then(set),
        env: set(env),
        hostname: text(matches, "hostname"),
        labels: set(pairs(matches.list("container-label"))),
        dir: text(matches, "workdir"),
        user: text(matches, "user"),
        groups: list("group"),
        stop_signal: text(matches, "stop-signal"),
        tty: flag("tty"),
        read_only: flag("read-only"),
        mounts: set(mounts
            .filter_map(|mount| mounts::parse(mount).ok())
            .collect()),
        hosts: set(hosts(matches.list("host"))),
        healthcheck: health.and_then(set),
        isolation: text(matches, "isolation"),
        sysctls: set(pairs(matches.list("sysctl"))),
        capability_add: set(add),
        capability_drop: set(drop),
        ulimits: set(ulimits(matches.list("ulimit"))),
        oom_score_adj: matches.int("oom-score-adj").and_then(set),
        privileges: credentials(matches),
        // A pointer in docker's type: sent whatever its value.
        init: Some(matches.on("init")),
        dns: Some(dns),
        stop_grace_period: matches.nanos("stop-grace-period"),
        ..Default::default()
    }
}

/// Converts `host:ip` to `ip host`, the order in a service's spec.
pub fn hosts(list: &[String]) -> Vec<String> {
    list.iter()
        .filter_map(|text| values::extra_host(text).ok())
        .filter_map(|text| {
            text.split_once(':')
                .map(|(host, ip)| format!("{ip} {host}"))
        })
        .collect()
}

/// Parses `--ulimit` values; the last one of a name counts.
fn ulimits(list: &[String]) -> Vec<Ulimit> {
    let limits = list.iter().filter_map(|text| ulimit::parse(text).ok());
    let by_name: BTreeMap<Option<String>, Ulimit> =
        limits.map(|limit| (limit.name.clone(), limit)).collect();
    by_name.into_values().collect()
}

pub fn credentials(matches: &Matches) -> Option<Privileges> {
    let (kind, value) = matches.text("credential-spec")?.split_once("://")?;
    let source = |wanted: &str| Some(if kind == wanted { value } else { "" }.to_owned());
    let spec = CredentialSpec {
        config: source("config"),
        file: source("file"),
        registry: source("registry"),
    };
    Some(Privileges {
        credential_spec: Some(part(&spec)),
        ..Default::default()
    })
}

fn health(matches: &Matches) -> Result<Option<HealthConfig>, Error> {
    let nanos = |flag: &str| matches.nanos(flag).and_then(set);
    let command = matches.text_or("health-cmd", "");
    let durations = [
        "health-interval",
        "health-timeout",
        "health-start-period",
        "health-start-interval",
    ];
    let retries = matches.int("health-retries").and_then(set);
    let is_set = !command.is_empty() || matches.any_changed(&durations) || retries.is_some();
    if matches.on("no-healthcheck") {
        if is_set {
            return Err(Error::plain(
                "--no-healthcheck conflicts with --health-* options",
            ));
        }
        return Ok(Some(no_health_check()));
    }
    if !is_set {
        return Ok(None);
    }
    Ok(Some(HealthConfig {
        test: (!command.is_empty()).then(|| vec!["CMD-SHELL".into(), command.into()]),
        interval: nanos("health-interval"),
        timeout: nanos("health-timeout"),
        start_period: nanos("health-start-period"),
        start_interval: nanos("health-start-interval"),
        retries,
    }))
}

/// Disables the health check of the image.
pub fn no_health_check() -> HealthConfig {
    HealthConfig {
        test: Some(vec!["NONE".into()]),
        ..Default::default()
    }
}

fn mode(matches: &Matches) -> Result<Mode, Error> {
    let (replicas, concurrent) = (matches.uint("replicas"), matches.uint("max-concurrent"));
    let per_node = matches.uint("replicas-max-per-node").unwrap_or(0);
    let name = matches.text_or("mode", "replicated");
    let only_replicated = |what: &str| {
        Err(Error::Plain(format!(
            "{what} can only be used with replicated or replicated-job mode"
        )))
    };
    if name.starts_with("global") {
        if replicas.is_some() {
            return only_replicated("replicas");
        }
        if per_node > 0 {
            return only_replicated("replicas-max-per-node");
        }
    }
    if concurrent.is_some() && ["global", "replicated", "global-job"].contains(&name) {
        return Err(Error::plain(
            "max-concurrent can only be used with replicated-job mode",
        ));
    }
    let mut mode = Mode::default();
    match name {
        "global" => mode.global = Some(Empty {}),
        "global-job" => mode.global_job = Some(Empty {}),
        "replicated" => mode.replicated = Some(Replicated { replicas }),
        "replicated-job" => {
            mode.replicated_job = Some(ReplicatedJob {
                max_concurrent: concurrent.or(replicas),
                total_completions: replicas,
            });
        }
        other => {
            return Err(Error::Plain(format!(
                "Unknown mode: {other}, only replicated and global supported"
            )));
        }
    }
    Ok(mode)
}

/// Builds the update or rollback settings over docker's defaults; `None` when no flag asks for them.
fn update_config(matches: &Matches, which: &str, flags: &[&str]) -> Option<UpdateConfig> {
    matches.any_changed(flags).then(|| {
        let mut config = default_update_config();
        change_update_config(&mut config, matches, which);
        config
    })
}

pub fn default_update_config() -> UpdateConfig {
    UpdateConfig {
        parallelism: Some(1),
        failure_action: Some("pause".into()),
        monitor: Some(DEFAULT_DELAY),
        max_failure_ratio: Some(Ratio(0.0)),
        order: Some("stop-first".into()),
        delay: None,
    }
}

/// Applies the flags whose names start with `which`.
pub fn change_update_config(config: &mut UpdateConfig, matches: &Matches, which: &str) {
    let flag = |name: &str| format!("{which}-{name}");
    if let Some(delay) = matches.nanos(&flag("delay")) {
        config.delay = set(delay);
    }
    if let Some(monitor) = matches.nanos(&flag("monitor")) {
        config.monitor = set(monitor);
    }
    if let Some(action) = matches.text(&flag("failure-action")) {
        config.failure_action = set(action.to_owned());
    }
    if let Some(parallelism) = matches.uint(&flag("parallelism")) {
        config.parallelism = Some(parallelism);
    }
    if let Some(value) = matches.float(&flag("max-failure-ratio")) {
        config.max_failure_ratio = Some(ratio(value));
    }
    if let Some(order) = matches.text(&flag("order")) {
        config.order = Some(order.to_owned());
    }
}

/// Rounds to the digits of a 32-bit float, which docker's type is.
pub fn ratio(value: f64) -> Ratio {
    let digits = (value as f32).to_string();
    Ratio(digits.parse().unwrap_or_default())
}

fn resources(matches: &Matches) -> Result<Resources, Error> {
    let limits = Amounts {
        nano_cpus: matches.cpus("limit-cpu").and_then(set),
        memory_bytes: matches.bytes("limit-memory").and_then(set),
        pids: matches.int("limit-pids").and_then(set),
        generic: None,
    };
    let reservations = Amounts {
        nano_cpus: matches.cpus("reserve-cpu").and_then(set),
        memory_bytes: matches.bytes("reserve-memory").and_then(set),
        pids: None,
        generic: set(generic_resources(matches.list("generic-resource"))?),
    };
    Ok(Resources {
        limits: Some(limits),
        reservations: Some(reservations),
        ..Default::default()
    })
}

/// Parses `kind=count` arguments; a named resource is refused, as docker refuses it.
pub fn generic_resources(list: &[String]) -> Result<Vec<GenericResource>, Error> {
    list.iter()
        .map(|text| {
            let (kind, value) = text.split_once('=').unwrap_or((text, ""));
            let count: i64 = value.parse().map_err(|_| {
                Error::Plain(format!("invalid generic-resource request `{text}`, Named Generic Resources is not supported for service create or update"))
            })?;
            Ok(discrete_resource(kind.to_owned(), count))
        })
        .collect()
}

pub fn discrete_resource(kind: String, count: i64) -> GenericResource {
    GenericResource {
        discrete: Some(DiscreteResource {
            kind: Some(kind),
            value: Some(count),
        }),
        named: None,
    }
}

fn restart_policy(matches: &Matches) -> Option<RestartPolicy> {
    matches.any_changed(&RESTART_FLAGS).then(|| {
        let mut policy = default_restart_policy();
        change_restart_policy(&mut policy, matches);
        policy
    })
}

pub fn default_restart_policy() -> RestartPolicy {
    RestartPolicy {
        condition: Some("any".into()),
        delay: Some(DEFAULT_DELAY),
        max_attempts: Some(0),
        window: None,
    }
}

pub fn change_restart_policy(policy: &mut RestartPolicy, matches: &Matches) {
    let condition = matches.text("restart-condition").map(str::to_owned);
    policy.condition = condition.or(policy.condition.take());
    policy.delay = matches.nanos("restart-delay").or(policy.delay);
    policy.max_attempts = matches.uint("restart-max-attempts").or(policy.max_attempts);
    policy.window = matches.nanos("restart-window").or(policy.window);
}

fn placement(matches: &Matches) -> Placement {
    Placement {
        constraints: set(matches.list("constraint").to_vec()),
        preferences: set(preferences(matches.list("placement-pref"))),
        max_replicas: matches.uint("replicas-max-per-node").and_then(set),
        platforms: None,
    }
}

pub fn preferences(list: &[String]) -> Vec<Preference> {
    list.iter()
        .filter_map(|text| text.split_once('='))
        .map(|(_, descriptor)| spread(descriptor.to_owned()))
        .collect()
}

pub fn spread(descriptor: String) -> Preference {
    Preference {
        spread: Some(Spread {
            descriptor: Some(descriptor),
        }),
    }
}

pub fn log_driver(matches: &Matches) -> Option<Driver> {
    let name = matches.text("log-driver").filter(|name| !name.is_empty())?;
    let options: Vec<String> = matches
        .list("log-opt")
        .iter()
        .map(|text| environment::with_caller_value(text))
        .collect();
    Some(Driver {
        name: Some(name.to_owned()),
        options: set(pairs(&options)),
    })
}
