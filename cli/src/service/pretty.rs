//! Formats a service as text for `service inspect --pretty`, byte for byte like docker.

use std::collections::BTreeMap;

use wsw_engine_types::{
    Driver, Map,
    network::Attachment,
    service::{Mode, Service, UpdateConfig, UpdateStatus},
    task::{ContainerSpec, HealthConfig, Placement, Resources, Ulimit},
};

use crate::format::{time, units};
use crate::spec::port_addresses;

const NANO: f64 = 1e9;

/// Describes one service; `networks` names the networks that could be resolved.
pub fn describe(service: &Service, networks: &BTreeMap<String, String>) -> String {
    let spec = service.spec();
    let task = spec.task();
    let container = task.container();
    let mut out = format!("\nID:\t\t{}\nName:\t\t{}", service.id(), spec.name());
    pairs(&mut out, "\nLabels:", spec.labels(), "\n ", "=");
    mode(&mut out, spec.mode());
    automation(&mut out, service);
    update_status(&mut out, service.update_status());
    placement(&mut out, task.placement());
    config(
        &mut out,
        "UpdateConfig:",
        "Update order:      ",
        spec.update.as_ref(),
    );
    config(
        &mut out,
        "RollbackConfig:",
        "Rollback order:    ",
        spec.rollback.as_ref(),
    );
    container_spec(&mut out, container);
    mounts(&mut out, container);
    let configs = container.configs().iter();
    files(
        &mut out,
        "Configs",
        configs.map(|c| (c.file().name(), c.name())),
    );
    let secrets = container.secrets().iter();
    files(
        &mut out,
        "Secrets",
        secrets.map(|s| (s.file().name(), s.name())),
    );
    log_driver(&mut out, task.log_driver.as_ref());
    resources(&mut out, task.resources.as_ref());
    attachments(&mut out, task.networks(), networks);
    out += &format!("\nEndpoint Mode:\t{}", spec.endpoint().mode());
    ports(&mut out, service);
    health(&mut out, container.healthcheck.as_ref());
    out + "\n"
}

/// Writes a title and sorted `key=value` lines, unless the map is empty.
fn pairs(out: &mut String, title: &str, map: &Map, lead: &str, between: &str) {
    if map.is_empty() {
        return;
    }
    *out += title;
    for (key, value) in map {
        *out += lead;
        *out += key;
        if !value.is_empty() {
            *out += &format!("{between}{value}");
        }
    }
}

fn mode(out: &mut String, mode: &Mode) {
    *out += "\nService Mode:";
    if mode.global.is_some() {
        *out += "\tGlobal";
    } else if mode.replicated.is_some() {
        *out += "\tReplicated";
        if let Some(replicas) = mode.replicated().replicas {
            *out += &format!("\n Replicas:\t{replicas}");
        }
    }
}

/// Writes what docker does not have: the replicas of a service that follows its load, and the next
/// run of a scheduled job.
fn automation(out: &mut String, service: &Service) {
    let status = service.scale_status();
    if let Some(replicas) = status.replicas {
        let asleep = if status.is_asleep() { " (asleep)" } else { "" };
        *out += &format!("\nScaling:\n Replicas:\t{replicas}{asleep}");
        let reason = status.reason();
        if !reason.is_empty() {
            *out += &format!("\n Reason:\t{reason}");
        }
    }
    let next_run = service.next_run();
    if !next_run.is_empty() {
        *out += &format!("\nNext Run:\t{next_run}");
    }
}

fn update_status(out: &mut String, status: &UpdateStatus) {
    let state = status.state();
    if state.is_empty() {
        return;
    }
    *out += &format!("\nUpdateStatus:\n State:\t\t{state}");
    let ago = |at: &str| units::human_duration(time::since(at));
    if status.started_at.is_some() {
        *out += &format!("\n Started:\t{} ago", ago(status.started_at()));
    }
    if state == "completed" && status.completed_at.is_some() {
        *out += &format!("\n Completed:\t{} ago", ago(status.completed_at()));
    }
    *out += &format!("\n Message:\t{}", status.message());
}

fn placement(out: &mut String, placement: &Placement) {
    *out += "\nPlacement:";
    let constraints = placement.constraints();
    if !constraints.is_empty() {
        *out += &format!("\n Constraints:\t[{}]", constraints.join(" "));
    }
    let spreads: Vec<_> = placement
        .preferences()
        .iter()
        .map(|preference| format!("spread={}", preference.spread().descriptor()))
        .collect();
    if !spreads.is_empty() {
        *out += &format!("\n Preferences:   [{}]", spreads.join(" "));
    }
    if let Some(most) = placement.max_replicas.filter(|most| *most > 0) {
        *out += &format!("\n Max Replicas Per Node:   {most}");
    }
}

fn config(out: &mut String, title: &str, order: &str, config: Option<&UpdateConfig>) {
    let Some(config) = config else { return };
    let positive = |nanos: i64| (nanos > 0).then(|| units::duration(nanos));
    *out += &format!("\n{title}\n Parallelism:\t{}", config.parallelism());
    if let Some(delay) = positive(config.delay()) {
        *out += &format!("\n Delay:\t\t{delay}");
    }
    *out += &format!("\n On failure:\t{}", config.failure_action());
    if let Some(monitor) = positive(config.monitor()) {
        *out += &format!("\n Monitoring Period: {monitor}");
    }
    let ratio = units::shortest(config.max_failure_ratio());
    *out += &format!("\n Max failure ratio: {ratio}\n {order}{}", config.order());
}

fn container_spec(out: &mut String, container: &ContainerSpec) {
    *out += &format!("\nContainerSpec:\n Image:\t\t{}", container.image());
    for (title, words) in [("Args", container.args()), ("Env", container.env())] {
        let list: String = words.iter().map(|word| format!("{word} ")).collect();
        if !list.is_empty() {
            *out += &format!("\n {title}:\t\t{list}");
        }
    }
    let directory = container.dir();
    if !directory.is_empty() {
        *out += &format!("\n Dir:\t\t{directory}");
    }
    if let Some(init) = container.init {
        *out += &format!("\n Init:\t\t{init}");
    }
    let user = container.user();
    if !user.is_empty() {
        *out += &format!("\n User: {user}");
    }
    let (add, drop) = (container.capability_add(), container.capability_drop());
    if !add.is_empty() || !drop.is_empty() {
        *out += "\nCapabilities:";
    }
    for (title, names) in [("Add", add), ("Drop", drop)] {
        if !names.is_empty() {
            *out += &format!("\n {title}: {}", names.join(", "));
        }
    }
    pairs(out, "\nSysCtls:", container.sysctls(), "\n ", ": ");
    let ulimits: BTreeMap<&str, &Ulimit> = container
        .ulimits()
        .iter()
        .map(|ulimit| (ulimit.name(), ulimit))
        .collect();
    if !ulimits.is_empty() {
        *out += "\nUlimits:";
    }
    for (name, ulimit) in ulimits {
        *out += &format!("\n {name}: {}:{}", ulimit.soft(), ulimit.hard());
    }
}

fn mounts(out: &mut String, container: &ContainerSpec) {
    let mounts = container.mounts();
    if !mounts.is_empty() {
        *out += "\nMounts:";
    }
    for mount in mounts {
        let read_only = mount.read_only();
        *out += &format!(
            "\n Target:\t{}\n  Source:\t{}\n  ReadOnly:\t{read_only}\n  Type:\t\t{}",
            mount.target(),
            mount.source(),
            mount.kind()
        );
    }
}

/// Writes the references to configs or secrets.
fn files<'a>(out: &mut String, title: &str, files: impl Iterator<Item = (&'a str, &'a str)>) {
    let lines: String = files
        .map(|(target, source)| format!("\n Target:\t{target}\n  Source:\t{source}"))
        .collect();
    if !lines.is_empty() {
        *out += &format!("\n{title}:{lines}");
    }
}

fn log_driver(out: &mut String, driver: Option<&Driver>) {
    let Some(driver) = driver else { return };
    *out += "\nLog Driver:";
    let name = driver.name();
    if !name.is_empty() {
        *out += &format!("\n Name:\t\t{name}");
    }
    pairs(out, "\n LogOpts:", driver.options(), "\n  ", ":       ");
    *out += "\n";
}

fn resources(out: &mut String, resources: Option<&Resources>) {
    let Some(resources) = resources else { return };
    *out += "\nResources:";
    let limits = resources.limits();
    for (title, amounts, pids) in [
        ("Reservations", resources.reservations(), 0),
        ("Limits", limits, limits.pids()),
    ] {
        let (cpus, memory) = (amounts.nano_cpus(), amounts.memory_bytes());
        if cpus > 0 || memory > 0 || pids > 0 {
            *out += &format!("\n {title}:");
        }
        if cpus > 0 {
            *out += &format!("\n  CPU:\t\t{}", units::shortest(cpus as f64 / NANO));
        }
        if memory > 0 {
            *out += &format!("\n  Memory:\t{}", units::bytes_size(memory as f64));
        }
        if pids > 0 {
            *out += &format!("\n  PIDs:\t\t{pids}");
        }
    }
}

fn attachments(out: &mut String, attachments: &[Attachment], names: &BTreeMap<String, String>) {
    if attachments.is_empty() {
        return;
    }
    *out += "\nNetworks:";
    for attachment in attachments {
        let id = attachment.target();
        *out += &format!(" {}", names.get(id).map_or(id, String::as_str));
    }
    *out += " ";
}

fn ports(out: &mut String, service: &Service) {
    let ports = service.endpoint().ports();
    if ports.is_empty() {
        return;
    }
    *out += "\nPorts:";
    for port in ports {
        *out += &format!(
            "\n PublishedPort = {}\n  Protocol = {}\n  TargetPort = {}\n  PublishMode = {}",
            port.published(),
            port.protocol(),
            port.target(),
            port.mode()
        );
        if let Some(hosts) = port_addresses::hosts(service.spec(), port) {
            *out += &format!("\n  Addresses = {}", hosts.join(", "));
        }
    }
    *out += " ";
}

fn health(out: &mut String, health: Option<&HealthConfig>) {
    let Some(health) = health else { return };

    *out += &format!(
        "\n Healthcheck:\n  Interval = {}\n  Retries = {}\n  StartPeriod =\t{}\n  Timeout =\t{}",
        units::duration(health.interval()),
        health.retries(),
        units::duration(health.start_period()),
        units::duration(health.timeout())
    );
    let tests = health.test();
    if !tests.is_empty() {
        *out += "\n  Tests:";
        for test in tests {
            *out += &format!("\n\t Test = {test}");
        }
        *out += " ";
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use wsw_engine_types::Decode;

    use super::*;

    /// Output of docker 28.2.2 for the same service.
    #[test]
    fn describes_updates_secrets_and_configs_like_docker() {
        let file = |name: &str| json!({"Name": name, "UID": "0", "GID": "0", "Mode": 292});
        let container = json!({
            "Image": "nginx:1",
            "Secrets": [{"File": file("db"), "SecretID": "s1", "SecretName": "db"}],
            "Configs": [{"File": file("/page"), "ConfigID": "c1", "ConfigName": "page"}]
        });
        let update = json!({
            "Parallelism": 2, "Delay": 4_000_000_000_u64, "FailureAction": "rollback", "Monitor": 3_000_000_000_u64,
            "MaxFailureRatio": 0.25, "Order": "start-first"
        });
        let rollback = json!({
            "Parallelism": 1, "FailureAction": "pause", "Monitor": 5_000_000_000_u64, "MaxFailureRatio": 0, "Order": "stop-first"
        });
        let service = json!({
            "ID": "sv1",
            "Spec": {
                "Name": "web", "TaskTemplate": {"ContainerSpec": container}, "Mode": {"Replicated": {"Replicas": 2}},
                "UpdateConfig": update, "RollbackConfig": rollback, "EndpointSpec": {"Mode": "vip"}
            },
            "UpdateStatus": {"State": "paused", "Message": "update paused due to failure"}
        });
        let shown = "\nID:\t\tsv1\nName:\t\tweb\nService Mode:\tReplicated\n Replicas:\t2\n\
                     UpdateStatus:\n State:\t\tpaused\n Message:\tupdate paused due to failure\nPlacement:\n\
                     UpdateConfig:\n Parallelism:\t2\n Delay:\t\t4s\n On failure:\trollback\n Monitoring Period: 3s\n \
                     Max failure ratio: 0.25\n Update order:      start-first\n\
                     RollbackConfig:\n Parallelism:\t1\n On failure:\tpause\n Monitoring Period: 5s\n \
                     Max failure ratio: 0\n Rollback order:    stop-first\nContainerSpec:\n Image:\t\tnginx:1\n\
                     Configs:\n Target:\t/page\n  Source:\tpage\nSecrets:\n Target:\tdb\n  Source:\tdb\n\
                     Endpoint Mode:\tvip\n";
        assert_eq!(describe(&Service::decode(service), &BTreeMap::new()), shown);
    }

    #[test]
    fn describes_scaling_and_schedules() {
        let scaled = json!({"ScaleStatus": {"Replicas": 4, "Reason": "8 requests in flight"}});
        let asleep = json!({"ScaleStatus": {"Replicas": 0, "Asleep": true}});
        let scheduled = json!({"NextRun": "2026-01-01T00:00:00Z"});
        for (service, wanted) in [
            (
                scaled,
                "\nScaling:\n Replicas:\t4\n Reason:\t8 requests in flight\n",
            ),
            (asleep, "\nScaling:\n Replicas:\t0 (asleep)\n"),
            (scheduled, "\nNext Run:\t2026-01-01T00:00:00Z\n"),
        ] {
            let shown = describe(&Service::decode(service), &BTreeMap::new());
            assert!(shown.contains(wanted), "{shown}");
        }
    }
}
