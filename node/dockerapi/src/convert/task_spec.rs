//! Task templates: container, resources, restart policy and placement.
//!
//! Owns: the supported container settings of Docker. The planner checks image references, labels
//! and constraints.

use super::{
    confine, generic, go_nanos, health, mount, non_negative, payload, refuse_unsupported,
    some_list, some_text, unsupported,
};
use wsw_api::passwords::{self, Of};
use wsw_api::spec::{
    ContainerSpec, LogDriver, Placement, Platform, ResourceRequirements, Resources,
    RestartCondition, RestartPolicy, Swap, TaskSpec,
};
use wsw_api::{Error, Result};
use wsw_engine_types::{self as model, task as api};
use wsw_planner::Store;

/// Converts a template from the API.
pub fn read(spec: api::TaskSpec) -> Result<TaskSpec> {
    refuse_unsupported("TaskTemplate.PluginSpec", &spec.plugin_spec)?;
    refuse_unsupported("TaskTemplate.NetworkAttachmentSpec", &spec.attachment)?;
    match spec.runtime.as_deref() {
        None | Some("" | "container") => {}
        Some(_) => return Err(unsupported("TaskTemplate.Runtime")),
    }
    let container = spec
        .container
        .ok_or_else(|| Error::invalid("TaskTemplate.ContainerSpec: must be provided"))?;
    Ok(TaskSpec {
        container: read_container(container)?,
        resources: read_resources(spec.resources.unwrap_or_default())?,
        restart: spec
            .restart
            .map(read_restart)
            .transpose()?
            .unwrap_or_default(),
        placement: read_placement(spec.placement.unwrap_or_default())?,
        log_driver: spec.log_driver.map(read_log_driver).transpose()?,
        force_update: spec.force_update.unwrap_or_default(),
        networks: super::network::read_attachments(spec.networks.unwrap_or_default())?,
        // Set by `routes::networks::resolve_targets`, which knows the network's ids.
        host_network: false,
    })
}

/// Checks the log driver and keeps its settings as they were sent.
fn read_log_driver(driver: model::Driver) -> Result<LogDriver> {
    let driver = LogDriver {
        name: driver.name.unwrap_or_default(),
        options: driver.options.unwrap_or_default(),
    };
    crate::convert::log_details::check(&driver).map_err(|mut error| {
        error.message = format!("TaskTemplate.{}", error.message);
        error
    })?;
    Ok(driver)
}

fn read_container(mut spec: api::ContainerSpec) -> Result<ContainerSpec> {
    let confinement = confine::read(&mut spec)?;
    Ok(ContainerSpec {
        image: spec.image.unwrap_or_default(),
        labels: spec.labels.unwrap_or_default(),
        command: spec.command.unwrap_or_default(),
        args: spec.args.unwrap_or_default(),
        env: spec.env.unwrap_or_default(),
        hostname: spec.hostname.unwrap_or_default(),
        dir: spec.dir.unwrap_or_default(),
        user: spec.user.unwrap_or_default(),
        groups: spec.groups.unwrap_or_default(),
        tty: spec.tty.unwrap_or_default(),
        open_stdin: spec.open_stdin.unwrap_or_default(),
        read_only: spec.read_only.unwrap_or_default(),
        init: spec.init,
        stop_signal: stop_signal(spec.stop_signal)?,
        stop_grace_period: match spec.stop_grace_period {
            None => None,
            given => Some(non_negative("ContainerSpec.StopGracePeriod", given)?),
        },
        mounts: spec
            .mounts
            .unwrap_or_default()
            .into_iter()
            .map(mount::read)
            .collect::<Result<_>>()?,
        confinement,
        healthcheck: spec.healthcheck.map(health::read).transpose()?,
        payloads: payload::read_references(spec.secrets, spec.configs)?,
    })
}

/// Checks the stop signal and keeps its spelling; empty for the image's signal.
fn stop_signal(given: Option<String>) -> Result<String> {
    let text = given.unwrap_or_default();
    if !text.is_empty() {
        wsw_api::signal::parse(&text)
            .map_err(|why| Error::invalid(format!("ContainerSpec.StopSignal: {why}")))?;
    }
    Ok(text)
}

fn read_resources(spec: api::Resources) -> Result<ResourceRequirements> {
    let swap = read_swap(&spec)?;
    let (limits, mut reservations) = (
        spec.limits.unwrap_or_default(),
        spec.reservations.unwrap_or_default(),
    );
    if limits.generic.as_ref().is_some_and(|list| !list.is_empty()) {
        return Err(Error::invalid(
            "Resources.Limits.GenericResources: generic resources are reserved, not limited; use Resources.Reservations",
        ));
    }
    let generic = reservations.generic.take().unwrap_or_default();
    Ok(ResourceRequirements {
        limits: read_amounts("Resources.Limits", limits)?,
        reservations: read_amounts("Resources.Reservations", reservations)?,
        generic: generic::read("Resources.Reservations.GenericResources", generic)?,
        swap,
    })
}

fn read_swap(spec: &api::Resources) -> Result<Swap> {
    let has_limit = spec.limits().memory_bytes > Some(0);
    let bytes = match spec.swap_bytes {
        Some(..-1) => {
            return Err(Error::invalid(
                "Resources.SwapBytes: use a size, or -1 for no limit",
            ));
        }
        Some(1..) if !has_limit => {
            return Err(Error::invalid(
                "Resources.SwapBytes: needs a limit of memory",
            ));
        }
        // Without a limit 0 has no meaning, but released versions accept it.
        bytes => bytes.filter(|_| has_limit),
    };
    let swappiness = match spec.memory_swappiness {
        None | Some(-1) => None,
        Some(percent @ 0..=100) => Some(percent.unsigned_abs()),
        Some(_) => {
            return Err(Error::invalid(
                "Resources.MemorySwappiness: use 0 to 100, or -1 for the node's value",
            ));
        }
    };
    Ok(Swap { bytes, swappiness })
}

fn read_amounts(path: &str, amounts: api::Amounts) -> Result<Resources> {
    Ok(Resources {
        nano_cpus: non_negative(&format!("{path}.NanoCPUs"), amounts.nano_cpus)?,
        memory_bytes: non_negative(&format!("{path}.MemoryBytes"), amounts.memory_bytes)?,
        // -1 also means "no limit".
        pids: non_negative(
            &format!("{path}.Pids"),
            amounts.pids.map(|pids| if pids == -1 { 0 } else { pids }),
        )?,
    })
}

fn read_restart(policy: api::RestartPolicy) -> Result<RestartPolicy> {
    let condition = match policy.condition.as_deref() {
        None | Some("" | "any") => RestartCondition::Any,
        Some("on-failure") => RestartCondition::OnFailure,
        Some("none") => RestartCondition::None,
        Some(other) => {
            return Err(Error::invalid(format!(
                "RestartPolicy.Condition: invalid value {other:?}; use none, on-failure or any"
            )));
        }
    };
    let delay = match policy.delay {
        None => RestartPolicy::default().delay,
        given => non_negative("RestartPolicy.Delay", given)?,
    };
    let window = non_negative("RestartPolicy.Window", policy.window)?;
    Ok(RestartPolicy {
        condition,
        delay,
        max_attempts: policy.max_attempts.unwrap_or_default(),
        window,
    })
}

fn read_placement(placement: api::Placement) -> Result<Placement> {
    let spread = placement
        .preferences
        .unwrap_or_default()
        .into_iter()
        .map(|preference| {
            let descriptor = preference.spread.and_then(|spread| spread.descriptor);
            descriptor.ok_or_else(|| {
                Error::invalid("Placement.Preferences: each needs Spread.SpreadDescriptor")
            })
        });
    let platforms = placement.platforms.unwrap_or_default().into_iter();
    Ok(Placement {
        constraints: placement.constraints.unwrap_or_default(),
        spread: spread.collect::<Result<_>>()?,
        max_replicas: placement.max_replicas.unwrap_or_default(),
        platforms: platforms
            .map(|p| Platform {
                os: p.os.unwrap_or_default(),
                architecture: p.architecture.unwrap_or_default(),
            })
            .collect(),
    })
}

/// Converts a template to the API; with `defaults` omitted settings get their default values.
pub fn write(store: &Store, spec: &TaskSpec, defaults: bool) -> api::TaskSpec {
    let restart = (defaults || spec.restart != RestartPolicy::default())
        .then(|| write_restart(&spec.restart));
    api::TaskSpec {
        container: Some(write_container(&spec.container, defaults)),
        resources: Some(api::Resources {
            limits: Some(write_amounts(&spec.resources.limits)),
            reservations: Some(api::Amounts {
                generic: generic::write(&spec.resources.generic),
                ..write_amounts(&spec.resources.reservations)
            }),
            swap_bytes: spec.resources.swap.bytes,
            memory_swappiness: spec.resources.swap.swappiness.map(u64::cast_signed),
        }),
        restart,
        placement: Some(write_placement(&spec.placement)),
        force_update: Some(spec.force_update),
        networks: super::network::write_attachments(store, spec),
        log_driver: spec.log_driver.as_ref().map(|driver| model::Driver {
            name: some_text(&driver.name),
            options: (!driver.options.is_empty())
                .then(|| passwords::hide(Of::Log, &driver.options)),
        }),
        runtime: Some("container".into()),
        ..Default::default()
    }
}

fn write_container(spec: &ContainerSpec, defaults: bool) -> api::ContainerSpec {
    let grace = spec
        .stop_grace_period
        .or_else(|| defaults.then(|| spec.stop_grace()));
    let mut out = api::ContainerSpec {
        image: Some(spec.image.clone()),
        labels: (!spec.labels.is_empty()).then(|| spec.labels.clone()),
        command: some_list(&spec.command),
        args: some_list(&spec.args),
        hostname: some_text(&spec.hostname),
        env: some_list(&spec.env),
        dir: some_text(&spec.dir),
        user: some_text(&spec.user),
        groups: some_list(&spec.groups),
        init: spec.init,
        stop_signal: some_text(&spec.stop_signal),
        tty: spec.tty.then_some(true),
        open_stdin: spec.open_stdin.then_some(true),
        read_only: spec.read_only.then_some(true),
        stop_grace_period: grace.and_then(go_nanos),
        healthcheck: spec.healthcheck.as_ref().map(health::write),
        mounts: some_list(&spec.mounts.iter().map(mount::write).collect::<Vec<_>>()),
        secrets: payload::write_secrets(&spec.payloads),
        configs: payload::write_configs(&spec.payloads),
        ..Default::default()
    };
    confine::write(&spec.confinement, &mut out);
    out
}

fn write_amounts(amounts: &Resources) -> api::Amounts {
    let some = |n: u64| if n == 0 { None } else { go_nanos(n) };
    api::Amounts {
        nano_cpus: some(amounts.nano_cpus),
        memory_bytes: some(amounts.memory_bytes),
        pids: some(amounts.pids),
        generic: None,
    }
}

pub(super) fn write_restart(policy: &RestartPolicy) -> api::RestartPolicy {
    let condition = match policy.condition {
        RestartCondition::None => "none",
        RestartCondition::OnFailure => "on-failure",
        RestartCondition::Any => "any",
    };
    api::RestartPolicy {
        condition: Some(condition.into()),
        delay: go_nanos(policy.delay),
        max_attempts: Some(policy.max_attempts),
        window: if policy.window == 0 {
            None
        } else {
            go_nanos(policy.window)
        },
    }
}

fn write_placement(placement: &Placement) -> api::Placement {
    let spread = |descriptor: &String| api::Preference {
        spread: Some(api::Spread {
            descriptor: Some(descriptor.clone()),
        }),
    };
    let preferences: Vec<_> = placement.spread.iter().map(spread).collect();
    let platforms: Vec<_> = placement.platforms.iter().map(write_platform).collect();
    api::Placement {
        constraints: some_list(&placement.constraints),
        preferences: some_list(&preferences),
        max_replicas: (placement.max_replicas > 0).then_some(placement.max_replicas),
        platforms: some_list(&platforms),
    }
}

/// Converts a platform to the API.
pub fn write_platform(platform: &Platform) -> model::Platform {
    model::Platform {
        architecture: some_text(&platform.architecture),
        os: some_text(&platform.os),
    }
}
