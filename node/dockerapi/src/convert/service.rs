//! Services with their task counts.
//!
//! Owns: mode, update settings and ports. [`super::task_spec`] has the task template.

use super::{go_nanos, network::with_prefix, sent, some_list, some_text, task_spec};
use crate::time;
use wsw_api::automation::Automation;
use wsw_api::object::NodeState;
use wsw_api::spec::{
    Annotations, EndpointMode, EndpointSpec, FailureAction, PortConfig, Protocol, PublishMode,
    ServiceMode, ServiceSpec, UpdateConfig, UpdateOrder,
};
use wsw_api::{Error, NodeId, Result, Service, Task, TaskState, object};
use wsw_engine_types::{self as model, service as api};
use wsw_planner::Store;
use wsw_planner::plan::next_run_by_wall_clock;

/// Parts per million: ratios are stored as integers.
const PPM: f64 = 1_000_000.0;

/// Converts a spec from the API.
pub fn read(spec: api::ServiceSpec) -> Result<ServiceSpec> {
    let sent = sent::read(&spec);
    let task = spec
        .task
        .ok_or_else(|| Error::invalid("TaskTemplate: must be provided"))?;
    let labels = spec.labels.unwrap_or_default();
    let replicas = default_replicas(&labels);
    Ok(ServiceSpec {
        annotations: Annotations {
            name: spec.name.unwrap_or_default(),
            labels,
        },
        task: task_spec::read(task)?,
        mode: read_mode(spec.mode.unwrap_or_default(), replicas)?,
        update: spec
            .update
            .map(|config| read_update("UpdateConfig", config))
            .transpose()?,
        rollback: spec
            .rollback
            .map(|config| read_update("RollbackConfig", config))
            .transpose()?,
        endpoint: read_endpoint(spec.endpoint.unwrap_or_default())?,
        sent,
    })
}

/// Returns the replicas of a specification without a number: one, or the minimum of a service that
/// follows its load. Clients of Docker wait until this number runs.
fn default_replicas(labels: &model::Map) -> u64 {
    let automation = Automation::of_stored(labels);
    automation.scale.map_or(1, |rule| rule.min.max(1).into())
}

fn read_mode(mode: api::Mode, default_replicas: u64) -> Result<ServiceMode> {
    match (
        mode.replicated,
        mode.global,
        mode.replicated_job,
        mode.global_job,
    ) {
        (None, None, None, None) => Ok(ServiceMode::Replicated {
            replicas: default_replicas,
        }),
        (Some(replicated), None, None, None) => Ok(ServiceMode::Replicated {
            replicas: replicated.replicas.unwrap_or(default_replicas),
        }),
        (None, Some(_), None, None) => Ok(ServiceMode::Global),
        (None, None, Some(job), None) => {
            let max_concurrent = job.max_concurrent.unwrap_or(1);
            Ok(ServiceMode::ReplicatedJob {
                max_concurrent,
                total_completions: job.total_completions.unwrap_or(max_concurrent),
            })
        }
        (None, None, None, Some(_)) => Ok(ServiceMode::GlobalJob),
        _ => Err(Error::invalid("Mode: must specify only one service mode")),
    }
}

fn read_update(path: &str, config: api::UpdateConfig) -> Result<UpdateConfig> {
    let failure_action = match config.failure_action.as_deref() {
        None | Some("" | "pause") => FailureAction::Pause,
        Some("continue") => FailureAction::Continue,
        Some("rollback") => FailureAction::Rollback,
        Some(other) => {
            return Err(Error::invalid(format!(
                "{path}.FailureAction: unrecognized update failure action {other}"
            )));
        }
    };
    let order = match config.order.as_deref() {
        None | Some("" | "stop-first") => UpdateOrder::StopFirst,
        Some("start-first") => UpdateOrder::StartFirst,
        Some(other) => {
            return Err(Error::invalid(format!(
                "{path}.Order: unrecognized update order {other}; use stop-first or start-first"
            )));
        }
    };
    let ratio = config.max_failure_ratio.unwrap_or_default().0;
    if !(0.0..=1.0).contains(&ratio) {
        return Err(Error::invalid(format!(
            "{path}.MaxFailureRatio: update-maxfailureratio cannot be less than 0 or bigger than 1"
        )));
    }
    let duration = |field: &str, flag: &str, value: Option<i64>| {
        u64::try_from(value.unwrap_or_default())
            .map_err(|_| Error::invalid(format!("{path}.{field}: {flag} cannot be negative")))
    };
    // Go does not distinguish zero from absent.
    let monitor = duration("Monitor", "update-monitor", config.monitor)?;
    Ok(UpdateConfig {
        parallelism: config.parallelism.unwrap_or_default(),
        delay: duration("Delay", "update-delay", config.delay)?,
        failure_action,
        monitor: if monitor == 0 {
            UpdateConfig::default().monitor
        } else {
            monitor
        },
        max_failure_ratio_ppm: (ratio * PPM).round() as u32,
        order,
    })
}

fn read_endpoint(spec: api::EndpointSpec) -> Result<EndpointSpec> {
    let mode = match spec.mode.as_deref() {
        None | Some("" | "vip") => EndpointMode::Vip,
        Some("dnsrr") => EndpointMode::DnsRoundRobin,
        Some(other) => {
            return Err(Error::invalid(format!(
                "EndpointSpec.Mode: invalid value {other:?}; use vip or dnsrr"
            )));
        }
    };
    let ports = spec
        .ports
        .unwrap_or_default()
        .into_iter()
        .map(read_port)
        .collect::<Result<_>>()?;
    Ok(EndpointSpec { mode, ports })
}

fn read_port(port: model::network::Port) -> Result<PortConfig> {
    let protocol = match port.protocol.as_deref() {
        None | Some("" | "tcp") => Protocol::Tcp,
        Some("udp") => Protocol::Udp,
        Some("sctp") => Protocol::Sctp,
        Some(other) => {
            return Err(Error::invalid(format!(
                "EndpointSpec.Ports.Protocol: invalid value {other:?}; use tcp, udp or sctp"
            )));
        }
    };
    let mode = match port.mode.as_deref() {
        None | Some("" | "ingress") => PublishMode::Ingress,
        Some("host") => PublishMode::Host,
        Some(other) => {
            return Err(Error::invalid(format!(
                "EndpointSpec.Ports.PublishMode: invalid value {other:?}; use ingress or host"
            )));
        }
    };
    let number = |field: &str, value: Option<u32>| {
        let value = value.unwrap_or_default();
        u16::try_from(value).map_err(|_| {
            Error::invalid(format!(
                "EndpointSpec.Ports.{field}: {value} is not a port number (at most 65535)"
            ))
        })
    };
    let (target, published) = (
        number("TargetPort", port.target)?,
        number("PublishedPort", port.published)?,
    );
    Ok(PortConfig {
        name: port.name.unwrap_or_default(),
        protocol,
        target,
        published,
        mode,
    })
}

/// Converts a spec to the API; with `defaults` omitted settings get their default values.
pub fn write(store: &Store, spec: &ServiceSpec, defaults: bool) -> api::ServiceSpec {
    let is_job = spec.mode.is_job();
    let filled = |config: &Option<UpdateConfig>| {
        config
            .or_else(|| (defaults && !is_job).then(UpdateConfig::default))
            .map(|config| write_update(&config))
    };
    let mut out = api::ServiceSpec {
        name: Some(spec.annotations.name.clone()),
        labels: Some(spec.annotations.labels.clone()),
        task: Some(task_spec::write(store, &spec.task, defaults)),
        mode: Some(write_mode(spec.mode)),
        update: filled(&spec.update),
        rollback: filled(&spec.rollback),
        networks: None,
        endpoint: Some(write_endpoint(&spec.endpoint)),
    };
    sent::restore(spec, defaults, &mut out);
    out
}

fn write_mode(mode: ServiceMode) -> api::Mode {
    let mut out = api::Mode::default();
    match mode {
        ServiceMode::Replicated { replicas } => {
            out.replicated = Some(api::Replicated {
                replicas: Some(replicas),
            })
        }
        ServiceMode::Global => out.global = Some(model::Empty {}),
        ServiceMode::ReplicatedJob {
            max_concurrent,
            total_completions,
        } => {
            out.replicated_job = Some(api::ReplicatedJob {
                max_concurrent: Some(max_concurrent),
                total_completions: Some(total_completions),
            });
        }
        ServiceMode::GlobalJob => out.global_job = Some(model::Empty {}),
    }
    out
}

fn write_update(config: &UpdateConfig) -> api::UpdateConfig {
    let action = match config.failure_action {
        FailureAction::Pause => "pause",
        FailureAction::Continue => "continue",
        FailureAction::Rollback => "rollback",
    };
    let order = match config.order {
        UpdateOrder::StopFirst => "stop-first",
        UpdateOrder::StartFirst => "start-first",
    };
    api::UpdateConfig {
        parallelism: Some(config.parallelism),
        delay: if config.delay == 0 {
            None
        } else {
            go_nanos(config.delay)
        },
        failure_action: Some(action.into()),
        monitor: go_nanos(config.monitor),
        max_failure_ratio: Some(api::Ratio(f64::from(config.max_failure_ratio_ppm) / PPM)),
        order: Some(order.into()),
    }
}

fn write_endpoint(spec: &EndpointSpec) -> api::EndpointSpec {
    let mode = match spec.mode {
        EndpointMode::Vip => "vip",
        EndpointMode::DnsRoundRobin => "dnsrr",
    };
    api::EndpointSpec {
        mode: Some(mode.into()),
        ports: write_ports(&spec.ports),
    }
}

/// Converts ports to the API; none when there are none.
pub fn write_ports(ports: &[PortConfig]) -> Option<Vec<model::network::Port>> {
    let write = |port: &PortConfig| model::network::Port {
        name: some_text(&port.name),
        protocol: Some(port.protocol.as_str().into()),
        target: Some(port.target.into()),
        published: (port.published != 0).then_some(port.published.into()),
        mode: Some(
            if port.mode == PublishMode::Host {
                "host"
            } else {
                "ingress"
            }
            .into(),
        ),
    };
    (!ports.is_empty()).then(|| ports.iter().map(write).collect())
}

/// Converts a service to the API, with `status` including the counts of its tasks.
pub fn object(store: &Store, service: &Service, defaults: bool, status: bool) -> api::Service {
    // SwarmKit only creates an endpoint for services with ports.
    let asked = &service.spec.endpoint;
    let endpoint = if asked.ports.is_empty() && asked.mode == EndpointMode::Vip {
        api::EndpointSpec::default()
    } else {
        write_endpoint(asked)
    };
    let vips = service.vips.iter().map(|vip| api::VirtualIp {
        network: Some(vip.network.to_string()),
        address: Some(with_prefix(store, vip)),
    });
    let vips: Vec<_> = vips.collect();
    api::Service {
        id: Some(service.id.to_string()),
        version: model::Version::of(service.meta.version),
        created_at: Some(time::rfc3339(service.meta.created_at)),
        updated_at: Some(time::rfc3339(service.meta.updated_at)),
        spec: Some(write(store, &service.spec, defaults)),
        previous_spec: service
            .previous_spec
            .as_ref()
            .map(|spec| write(store, spec, defaults)),
        endpoint: Some(api::Endpoint {
            spec: Some(endpoint),
            ports: write_ports(&service.ports),
            virtual_ips: some_list(&vips),
        }),
        update_status: service.update_status.as_ref().map(write_update_status),
        service_status: status.then(|| counts(store, service)),
        job_status: service.job.map(|job| api::JobStatus {
            iteration: iteration(job.iteration),
            last_execution: Some(time::rfc3339(job.last_execution)),
        }),
        scale_status: scale_status(store, service),
        next_run: next_run_by_wall_clock(store, service).map(time::rfc3339),
        problem: None,
    }
}

/// Returns the replicas in force of a service that follows its load.
fn scale_status(store: &Store, service: &Service) -> Option<api::ScaleStatus> {
    store.scale_rule(service)?;
    let decided = store.scale(&service.id);
    Some(api::ScaleStatus {
        replicas: Some(store.replicas(service)),
        is_asleep: store.is_asleep(service).then_some(true),
        since: decided.map(|scale| time::rfc3339(scale.since)),
        reason: decided.and_then(|scale| some_text(&scale.reason)),
    })
}

/// Returns the number of a job's run; Go omits the first one, which is zero.
pub fn iteration(number: u64) -> Option<model::Version> {
    Some(model::Version {
        index: (number > 0).then_some(number),
    })
}

/// Returns the status of a service that has the replicas its load needs. An update that is completed
/// is the only state in which docker's client stops waiting for the specification's number of tasks.
pub fn converged_by_load(service: &Service) -> api::UpdateStatus {
    let changed_at = service.meta.updated_at;
    write_update_status(&object::UpdateStatus {
        state: object::UpdateState::Completed,
        started_at: changed_at,
        completed_at: Some(changed_at),
        message: "update completed".to_owned(),
        progress: None,
    })
}

fn write_update_status(status: &object::UpdateStatus) -> api::UpdateStatus {
    let state = match status.state {
        object::UpdateState::Updating => "updating",
        object::UpdateState::Paused => "paused",
        object::UpdateState::Completed => "completed",
        object::UpdateState::RollbackStarted => "rollback_started",
        object::UpdateState::RollbackPaused => "rollback_paused",
        object::UpdateState::RollbackCompleted => "rollback_completed",
    };
    api::UpdateStatus {
        state: Some(state.into()),
        started_at: Some(time::rfc3339(status.started_at)),
        completed_at: status.completed_at.map(time::rfc3339),
        message: some_text(&status.message),
    }
}

/// Counts running and desired tasks like SwarmKit's `ListServiceStatuses`. Tasks on nodes that do
/// not report are not counted as running.
pub fn counts(store: &Store, service: &Service) -> api::ServiceStatus {
    let tasks = || {
        store.tasks_of_service(&service.id).filter(|task| {
            service
                .job
                .is_none_or(|job| task.job_iteration == job.iteration)
        })
    };
    let count = |test: &dyn Fn(&Task) -> bool| tasks().filter(|task| test(task)).count() as u64;
    let wanted = || count(&|task| task.desired.wants_run() && task.status.state.is_live());
    let reports = |node: &NodeId| {
        store
            .node(node)
            .is_some_and(|node| node.status.state == NodeState::Ready)
    };
    let desired = match service.spec.mode {
        ServiceMode::Replicated { .. } => store.replicas(service),
        // Even when fewer completions remain.
        ServiceMode::ReplicatedJob { max_concurrent, .. } => max_concurrent,
        ServiceMode::Global | ServiceMode::GlobalJob => wanted(),
    };
    let (running, completed) = match service.job {
        None => (
            store
                .placed(&service.id)
                .filter(|(node, _)| reports(node))
                .map(|(_, placed)| u64::from(placed.running))
                .sum(),
            0,
        ),
        Some(_) => (
            count(&|task| {
                task.status.state == TaskState::Running && task.node.as_ref().is_some_and(reports)
            }),
            count(&|task| task.status.state == TaskState::Complete),
        ),
    };
    api::ServiceStatus {
        running: Some(running),
        desired: Some(desired),
        completed: Some(completed),
    }
}
