//! Converts one service of a stack to the spec that docker sends for it.

use serde_json::Value;
use wsw_api::payload::{DEFAULT_MODE, PayloadKind};
use wsw_engine_types::{
    Driver, Empty,
    network::{Attachment, Port},
    service::{EndpointSpec, Mode, Replicated, ReplicatedJob, ServiceSpec, UpdateConfig},
    task::{
        Amounts, ContainerSpec, CredentialSpec, Dns, GenericResource, HealthConfig, Placement,
        Privileges, Resources, RestartPolicy, SecretFile, TaskSpec, Ulimit,
    },
};

use super::{
    super::fields, DEFAULT_NETWORK, HOST_MODE, IMAGE, NO_NEW_PRIVILEGES, Namespace, attached,
    field, mounts,
};
use crate::{
    args::values,
    payload::reference::Reference,
    request::{part, read, set},
    service::options,
    spec::{
        capabilities,
        port_addresses::{self, AddressedPort},
    },
};

/// References of a service to secrets and configs, by name.
pub struct References {
    pub secrets: Vec<Reference>,
    pub configs: Vec<Reference>,
}

/// Builds the spec of the service `key`; networks, secrets and configs still have names instead of
/// ids.
pub fn spec(
    namespace: Namespace<'_>,
    key: &str,
    service: &Value,
    config: &Value,
) -> Result<(ServiceSpec, References), String> {
    let references = References {
        secrets: files(namespace, service, config, PayloadKind::Secret)?,
        configs: files(namespace, service, config, PayloadKind::Config)?,
    };
    let deploy = &service["deploy"];
    let mode = mode(deploy)?;
    let task = TaskSpec {
        container: Some(container(namespace, service, config)?),
        log_driver: log_driver(&service["logging"])?,
        resources: Some(resources(&deploy["resources"])?),
        restart: restart(service)?,
        placement: Some(placement(&deploy["placement"])?),
        networks: Some(networks(namespace, key, service, config)?),
        ..Default::default()
    };
    let mut labels = namespace.labels(&deploy["labels"]);
    let image = field::<String>(&service["image"])?;
    labels.insert(IMAGE.into(), image.unwrap_or_default());
    let ports = published(&service["ports"])?;
    port_addresses::add_labels(&ports, &mut labels).map_err(|why| format!("ports: {why}"))?;
    let spec = ServiceSpec {
        name: Some(namespace.scope(key)),
        labels: Some(labels),
        task: Some(task),
        mode: Some(mode),
        update: update(&deploy["update_config"])?,
        rollback: update(&deploy["rollback_config"])?,
        networks: None,
        endpoint: Some(endpoint(deploy, port_addresses::ports(&ports))),
    };
    Ok((spec, references))
}

fn log_driver(logging: &Value) -> Result<Option<Driver>, String> {
    if !logging.is_object() {
        return Ok(None);
    }
    Ok(Some(Driver {
        name: field(&logging["driver"])?,
        options: field(&logging["options"])?,
    }))
}

fn container(
    namespace: Namespace<'_>,
    service: &Value,
    config: &Value,
) -> Result<ContainerSpec, String> {
    let dns = Dns {
        nameservers: field(&service["dns"])?,
        search: field(&service["dns_search"])?,
        options: field(&service["dns_opt"])?,
    };
    let cap_add: Option<Vec<String>> = field(&service["cap_add"])?;
    let cap_drop: Option<Vec<String>> = field(&service["cap_drop"])?;
    let (add, drop) =
        capabilities::effective(&cap_add.unwrap_or_default(), &cap_drop.unwrap_or_default());
    let grace_period = &service["stop_grace_period"];
    Ok(ContainerSpec {
        image: field(&service["image"])?,
        command: field(&service["entrypoint"])?,
        args: field(&service["command"])?,
        hostname: field(&service["hostname"])?,
        dir: field(&service["working_dir"])?,
        user: field(&service["user"])?,
        groups: field(&service["group_add"])?,
        oom_score_adj: field(&service["oom_score_adj"])?,
        stop_signal: field(&service["stop_signal"])?,
        tty: field(&service["tty"])?,
        open_stdin: field(&service["stdin_open"])?,
        read_only: field(&service["read_only"])?,
        isolation: field(&service["isolation"])?,
        sysctls: field(&service["sysctls"])?,
        labels: Some(namespace.labels(&service["labels"])),
        env: set(environment(&service["environment"])),
        hosts: set(hosts(&service["extra_hosts"])),
        dns: set(dns),
        healthcheck: health(&service["healthcheck"])?,
        mounts: set(mounts::all(
            &service["volumes"],
            &config["volumes"],
            namespace,
        )?),
        stop_grace_period: grace_period
            .is_string()
            .then(|| fields::nanos(grace_period)),
        privileges: Some(Privileges {
            no_new_privileges: field(&service[NO_NEW_PRIVILEGES])?,
            ..privileges(&service["credential_spec"])?
        }),
        init: service["init"].as_bool(),
        capability_add: set(add),
        capability_drop: set(drop),
        ulimits: set(ulimits(&service["ulimits"])),
        ..Default::default()
    })
}

/// Converts `host:address` to `address host`, the order in a service's spec.
fn hosts(hosts: &Value) -> Vec<String> {
    let hosts = hosts.as_array().into_iter().flatten();
    hosts
        .filter_map(|host| host.as_str()?.split_once(':'))
        .map(|(host, address)| format!("{address} {host}"))
        .collect()
}

fn environment(variables: &Value) -> Vec<String> {
    let mut list = Vec::new();
    for (name, value) in variables.as_object().into_iter().flatten() {
        list.push(
            value
                .as_str()
                .map_or_else(|| name.clone(), |value| format!("{name}={value}")),
        );
    }
    list.sort();
    list
}

fn health(health: &Value) -> Result<Option<HealthConfig>, String> {
    if !health.is_object() {
        return Ok(None);
    }
    if health["disable"] == Value::Bool(true) {
        if health.get("test").is_some() {
            return Err("test and disable can't be set at the same time".into());
        }
        return Ok(Some(options::no_health_check()));
    }
    let nanos = |key: &str| set(fields::nanos(&health[key]));
    Ok(Some(HealthConfig {
        test: field(&health["test"])?,
        timeout: nanos("timeout"),
        interval: nanos("interval"),
        start_period: nanos("start_period"),
        start_interval: nanos("start_interval"),
        retries: field(&health["retries"])?,
    }))
}

fn privileges(credential: &Value) -> Result<Privileges, String> {
    let given: Vec<&str> = [
        ("config", "\"Config\""),
        ("file", "\"File\""),
        ("registry", "\"Registry\""),
    ]
    .iter()
    .filter(|(key, _)| credential.get(key).is_some())
    .map(|(_, name)| *name)
    .collect();
    let spec = match given.as_slice() {
        [] => None,
        [_] => {
            let source = |key: &str| Some(credential[key].as_str().unwrap_or_default().to_owned());
            Some(CredentialSpec {
                config: source("config"),
                file: source("file"),
                registry: source("registry"),
            })
        }
        [first, second] => {
            return Err(format!(
                "invalid credential spec: cannot specify both {first} and {second}"
            ));
        }
        [first @ .., last] => {
            return Err(format!(
                "invalid credential spec: cannot specify both {}, and {last}",
                first.join(", ")
            ));
        }
    };
    Ok(Privileges {
        credential_spec: spec.as_ref().map(part),
        ..Default::default()
    })
}

fn ulimits(limits: &Value) -> Vec<Ulimit> {
    let limits = limits.as_object().into_iter().flatten();
    limits
        .map(|(name, limit)| {
            let value = |key: &str| limit.as_i64().or(limit[key].as_i64()).or(Some(0));
            Ulimit {
                name: Some(name.clone()),
                soft: value("soft"),
                hard: value("hard"),
            }
        })
        .collect()
}

fn resources(resources: &Value) -> Result<Resources, String> {
    Ok(Resources {
        limits: resources.get("limits").map(amounts).transpose()?,
        reservations: resources.get("reservations").map(amounts).transpose()?,
        ..Default::default()
    })
}

fn amounts(amounts: &Value) -> Result<Amounts, String> {
    let cpus = amounts["cpus"]
        .as_str()
        .map(values::parse_cpus)
        .transpose()?;
    let memory = amounts["memory"].as_str();
    let resources = amounts["generic_resources"]
        .as_array()
        .into_iter()
        .flatten();
    let generic = resources.map(|resource| {
        let spec = &resource["discrete_resource_spec"];
        let kind: Option<String> = field(&spec["kind"])?;
        let count: Option<i64> = field(&spec["value"])?;
        Ok(options::discrete_resource(
            kind.unwrap_or_default(),
            count.unwrap_or_default(),
        ))
    });
    Ok(Amounts {
        nano_cpus: cpus.and_then(set),
        memory_bytes: memory.and_then(|bytes| bytes.parse().ok()).and_then(set),
        pids: field(&amounts["pids"])?,
        generic: set(generic.collect::<Result<Vec<GenericResource>, String>>()?),
    })
}

/// Reads `deploy.restart_policy`, else the short form `restart`.
fn restart(service: &Value) -> Result<Option<RestartPolicy>, String> {
    let policy = &service["deploy"]["restart_policy"];
    if policy.is_object() {
        let nanos = |key: &str| policy[key].is_string().then(|| fields::nanos(&policy[key]));
        return Ok(Some(RestartPolicy {
            condition: field(&policy["condition"])?,
            delay: nanos("delay"),
            window: nanos("window"),
            max_attempts: policy["max_attempts"].as_u64(),
        }));
    }
    let text = service["restart"].as_str().unwrap_or_default();
    let (name, most) = text
        .split_once(':')
        .map_or((text, None), |(name, most)| (name, Some(most)));
    let most = match most {
        None => 0,
        Some(_) if name.is_empty() => {
            return Err("invalid restart policy format: no policy provided before colon".into());
        }
        Some(most) => most.parse::<i64>().map_err(|_| {
            "invalid restart policy format: maximum retry count must be an integer".to_owned()
        })?,
    };
    let most = u64::try_from(most)
        .map_err(|_| "invalid restart policy: maximum retry count cannot be negative")?;
    let condition = match name {
        "" | "no" => return Ok(None),
        "always" | "unless-stopped" => "any",
        "on-failure" => "on-failure",
        other => return Err(format!("unknown restart policy: {other}")),
    };
    Ok(Some(RestartPolicy {
        condition: Some(condition.into()),
        max_attempts: set(most),
        ..Default::default()
    }))
}

fn placement(placement: &Value) -> Result<Placement, String> {
    let spreads = placement["preferences"].as_array().into_iter().flatten();
    let preferences = spreads.map(|over| {
        let descriptor = over["spread"].as_str().unwrap_or_default();
        options::spread(descriptor.to_owned())
    });
    Ok(Placement {
        constraints: field(&placement["constraints"])?,
        preferences: set(preferences.collect()),
        max_replicas: field(&placement["max_replicas_per_node"])?,
        platforms: None,
    })
}

fn networks(
    namespace: Namespace<'_>,
    key: &str,
    service: &Value,
    config: &Value,
) -> Result<Vec<Attachment>, String> {
    if service["network_mode"] == HOST_MODE {
        let mut given = service["networks"].as_object().into_iter().flatten();
        if given.next().is_some() {
            return Err(format!(
                "service {key} declares mutually exclusive `network_mode` and `networks`"
            ));
        }
        return Ok(vec![Attachment {
            target: Some(HOST_MODE.into()),
            ..Default::default()
        }]);
    }
    let mut all = Vec::new();
    for name in attached(service) {
        let network = config["networks"].get(name);
        if network.is_none() && name != DEFAULT_NETWORK {
            return Err(format!("undefined network {name:?}"));
        }
        let target = namespace.object(name, network.unwrap_or(&Value::Null));
        let attachment = &service["networks"][name];
        let aliases: Option<Vec<String>> = field(&attachment["aliases"])?;
        let mut aliases = aliases.unwrap_or_default();
        // The engine's own networks have no DNS.
        let is_builtin = ["default", "bridge", "host", "none"].contains(&target.as_str())
            || target.starts_with("container:");
        if !is_builtin {
            aliases.push(key.into());
        }
        all.push(Attachment {
            target: Some(target),
            aliases: set(aliases),
            options: field(&attachment["driver_opts"])?,
        });
    }
    all.sort_by(|a, b| a.target.cmp(&b.target));
    Ok(all)
}

fn mode(deploy: &Value) -> Result<Mode, String> {
    let replicas = deploy["replicas"].as_u64();
    let mut mode = Mode::default();
    match deploy["mode"].as_str().unwrap_or_default() {
        "global" | "global-job" if replicas.is_some() => {
            return Err("replicas can only be used with replicated or replicated-job mode".into());
        }
        "global" => mode.global = Some(Empty {}),
        "global-job" => mode.global_job = Some(Empty {}),
        "replicated-job" => {
            mode.replicated_job = Some(ReplicatedJob {
                max_concurrent: replicas,
                total_completions: replicas,
            });
        }
        "replicated" | "" => mode.replicated = Some(Replicated { replicas }),
        other => return Err(format!("unknown mode: {other}")),
    }
    Ok(mode)
}

fn update(config: &Value) -> Result<Option<UpdateConfig>, String> {
    if !config.is_object() {
        return Ok(None);
    }
    let ratio = config["max_failure_ratio"].as_f64().unwrap_or(0.0);
    Ok(Some(UpdateConfig {
        parallelism: config["parallelism"].as_u64().or(Some(1)),
        delay: set(fields::nanos(&config["delay"])),
        monitor: set(fields::nanos(&config["monitor"])),
        failure_action: field(&config["failure_action"])?,
        max_failure_ratio: Some(options::ratio(ratio)),
        order: Some(config["order"].as_str().unwrap_or_default().to_owned()),
    }))
}

/// Reads the ports of a service in canonical form.
fn published(ports: &Value) -> Result<Vec<AddressedPort>, String> {
    let ports = ports.as_array().into_iter().flatten().map(|port| {
        let address = port_addresses::parse(port["host_ip"].as_str().unwrap_or_default());
        Ok(AddressedPort {
            address: address.map_err(|why| format!("ports.host_ip: {why}"))?,
            port: Port {
                name: field(&port["name"])?,
                protocol: field(&port["protocol"])?,
                target: field(&port["target"])?,
                published: field(&port["published"])?,
                mode: field(&port["mode"])?,
            },
        })
    });
    ports.collect()
}

fn endpoint(deploy: &Value, mut ports: Vec<Port>) -> EndpointSpec {
    let mode = deploy["endpoint_mode"].as_str();
    ports.sort_by_key(|port| {
        (
            port.target,
            port.published,
            port.protocol.clone(),
            port.mode.clone(),
        )
    });
    EndpointSpec {
        mode: set(mode.unwrap_or_default().to_lowercase()),
        ports: set(ports),
    }
}

/// Collects the references of a service to secrets or configs.
fn files(
    namespace: Namespace<'_>,
    service: &Value,
    config: &Value,
    kind: PayloadKind,
) -> Result<Vec<Reference>, String> {
    let word = kind.as_str();
    let section = format!("{word}s");
    let defined = |key: &str| {
        config[&section]
            .get(key)
            .ok_or_else(|| format!("undefined {word} {key:?}"))
    };
    let mut list = Vec::new();
    for file in service[&section].as_array().into_iter().flatten() {
        let source = file["source"].as_str().unwrap_or_default();
        let object = defined(source)?;
        let text =
            |key: &str, default: &str| Some(file[key].as_str().unwrap_or(default).to_owned());
        let mode: Option<u32> = read(&file["mode"]).map_err(|error| error.to_string())?;
        let target = SecretFile {
            name: text("target", source),
            uid: text("uid", "0"),
            gid: text("gid", "0"),
            mode: mode.or(Some(DEFAULT_MODE)),
        };
        list.push(Reference {
            id: None,
            name: namespace.object(source, object),
            file: Some(target),
        });
    }
    if let Some(key) = service["credential_spec"]["config"]
        .as_str()
        .filter(|_| kind == PayloadKind::Config)
    {
        let name = namespace.object(key, defined(key)?);
        list.push(Reference::for_runtime(name));
    }
    Ok(list)
}
