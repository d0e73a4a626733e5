//! Formats a service as text for `service inspect --pretty`, byte for byte like docker.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::{
    format::{time, units},
    json::text,
};

const NANO: f64 = 1e9;

/// Describes one service; `networks` names the networks that could be resolved.
pub fn describe(service: &Value, networks: &BTreeMap<String, String>) -> String {
    let spec = &service["Spec"];
    let task = &spec["TaskTemplate"];
    let container = &task["ContainerSpec"];
    let mut out = format!(
        "\nID:\t\t{}\nName:\t\t{}",
        text(&service["ID"]),
        text(&spec["Name"])
    );
    pairs(&mut out, "\nLabels:", &spec["Labels"], "\n ", "=");
    mode(&mut out, &spec["Mode"]);
    automation(&mut out, service);
    update_status(&mut out, &service["UpdateStatus"]);
    placement(&mut out, &task["Placement"]);
    config(
        &mut out,
        "UpdateConfig:",
        "Update order:      ",
        &spec["UpdateConfig"],
    );
    config(
        &mut out,
        "RollbackConfig:",
        "Rollback order:    ",
        &spec["RollbackConfig"],
    );
    container_spec(&mut out, container);
    mounts(&mut out, container);
    files(&mut out, container, "Config");
    files(&mut out, container, "Secret");
    log_driver(&mut out, &task["LogDriver"]);
    resources(&mut out, &task["Resources"]);
    attachments(&mut out, &task["Networks"], networks);
    out += &format!("\nEndpoint Mode:\t{}", text(&spec["EndpointSpec"]["Mode"]));
    ports(&mut out, &service["Endpoint"]["Ports"]);
    health(&mut out, &container["Healthcheck"]);
    out + "\n"
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn words(value: &Value) -> Vec<&str> {
    items(value).iter().map(text).collect()
}

/// Writes a title and sorted `key=value` lines, unless the map is empty.
fn pairs(out: &mut String, title: &str, map: &Value, lead: &str, between: &str) {
    let Some(map) = map.as_object().filter(|map| !map.is_empty()) else {
        return;
    };
    *out += title;
    for (key, value) in map.iter().collect::<BTreeMap<_, _>>() {
        *out += lead;
        *out += key;
        if !text(value).is_empty() {
            *out += &format!("{between}{}", text(value));
        }
    }
}

fn mode(out: &mut String, mode: &Value) {
    *out += "\nService Mode:";
    if mode["Global"].is_object() {
        *out += "\tGlobal";
    } else if mode["Replicated"].is_object() {
        *out += "\tReplicated";
        if let Some(replicas) = mode["Replicated"]["Replicas"].as_u64() {
            *out += &format!("\n Replicas:\t{replicas}");
        }
    }
}

/// Writes what docker does not have: the replicas of a service that follows its load, and the next
/// run of a scheduled job.
fn automation(out: &mut String, service: &Value) {
    let status = &service["ScaleStatus"];
    if let Some(replicas) = status["Replicas"].as_u64() {
        let asleep = if status["Asleep"] == true {
            " (asleep)"
        } else {
            ""
        };
        *out += &format!("\nScaling:\n Replicas:\t{replicas}{asleep}");
        let reason = text(&status["Reason"]);
        if !reason.is_empty() {
            *out += &format!("\n Reason:\t{reason}");
        }
    }
    let next_run = text(&service["NextRun"]);
    if !next_run.is_empty() {
        *out += &format!("\nNext Run:\t{next_run}");
    }
}

fn update_status(out: &mut String, status: &Value) {
    let state = text(&status["State"]);
    if state.is_empty() {
        return;
    }
    *out += &format!("\nUpdateStatus:\n State:\t\t{state}");
    let ago = |key: &str| units::human_duration(time::since(text(&status[key])));
    if status["StartedAt"].is_string() {
        *out += &format!("\n Started:\t{} ago", ago("StartedAt"));
    }
    if state == "completed" && status["CompletedAt"].is_string() {
        *out += &format!("\n Completed:\t{} ago", ago("CompletedAt"));
    }
    *out += &format!("\n Message:\t{}", text(&status["Message"]));
}

fn placement(out: &mut String, placement: &Value) {
    *out += "\nPlacement:";
    let constraints = words(&placement["Constraints"]);
    if !constraints.is_empty() {
        *out += &format!("\n Constraints:\t[{}]", constraints.join(" "));
    }
    let spreads: Vec<_> = items(&placement["Preferences"])
        .iter()
        .map(|preference| format!("spread={}", text(&preference["Spread"]["SpreadDescriptor"])))
        .collect();
    if !spreads.is_empty() {
        *out += &format!("\n Preferences:   [{}]", spreads.join(" "));
    }
    if let Some(most) = placement["MaxReplicas"].as_u64().filter(|most| *most > 0) {
        *out += &format!("\n Max Replicas Per Node:   {most}");
    }
}

fn config(out: &mut String, title: &str, order: &str, config: &Value) {
    if !config.is_object() {
        return;
    }
    let nanos = |key: &str| {
        config[key]
            .as_i64()
            .filter(|nanos| *nanos > 0)
            .map(units::duration)
    };
    *out += &format!(
        "\n{title}\n Parallelism:\t{}",
        config["Parallelism"].as_u64().unwrap_or(0)
    );
    if let Some(delay) = nanos("Delay") {
        *out += &format!("\n Delay:\t\t{delay}");
    }
    *out += &format!("\n On failure:\t{}", text(&config["FailureAction"]));
    if let Some(monitor) = nanos("Monitor") {
        *out += &format!("\n Monitoring Period: {monitor}");
    }
    let ratio = units::shortest(config["MaxFailureRatio"].as_f64().unwrap_or(0.0));
    *out += &format!(
        "\n Max failure ratio: {ratio}\n {order}{}",
        text(&config["Order"])
    );
}

fn container_spec(out: &mut String, container: &Value) {
    *out += &format!("\nContainerSpec:\n Image:\t\t{}", text(&container["Image"]));
    for (title, key) in [("Args", "Args"), ("Env", "Env")] {
        let list: String = words(&container[key])
            .iter()
            .map(|word| format!("{word} "))
            .collect();
        if !list.is_empty() {
            *out += &format!("\n {title}:\t\t{list}");
        }
    }
    let folder = text(&container["Dir"]);
    if !folder.is_empty() {
        *out += &format!("\n Dir:\t\t{folder}");
    }
    if let Some(init) = container["Init"].as_bool() {
        *out += &format!("\n Init:\t\t{init}");
    }
    let user = text(&container["User"]);
    if !user.is_empty() {
        *out += &format!("\n User: {user}");
    }
    let (add, drop) = (
        words(&container["CapabilityAdd"]),
        words(&container["CapabilityDrop"]),
    );
    if !add.is_empty() || !drop.is_empty() {
        *out += "\nCapabilities:";
    }
    for (title, names) in [("Add", add), ("Drop", drop)] {
        if !names.is_empty() {
            *out += &format!("\n {title}: {}", names.join(", "));
        }
    }
    pairs(out, "\nSysCtls:", &container["Sysctls"], "\n ", ": ");
    let ulimits: BTreeMap<&str, &Value> = items(&container["Ulimits"])
        .iter()
        .map(|ulimit| (text(&ulimit["Name"]), ulimit))
        .collect();
    if !ulimits.is_empty() {
        *out += "\nUlimits:";
    }
    for (name, ulimit) in ulimits {
        *out += &format!(
            "\n {name}: {}:{}",
            ulimit["Soft"].as_i64().unwrap_or(0),
            ulimit["Hard"].as_i64().unwrap_or(0)
        );
    }
}

fn mounts(out: &mut String, container: &Value) {
    let mounts = items(&container["Mounts"]);
    if !mounts.is_empty() {
        *out += "\nMounts:";
    }
    for mount in mounts {
        let read_only = mount["ReadOnly"].as_bool().unwrap_or(false);
        *out += &format!(
            "\n Target:\t{}\n  Source:\t{}\n  ReadOnly:\t{read_only}\n  Type:\t\t{}",
            text(&mount["Target"]),
            text(&mount["Source"]),
            text(&mount["Type"])
        );
    }
}

/// Writes the references to configs or secrets.
fn files(out: &mut String, container: &Value, kind: &str) {
    let files = items(&container[format!("{kind}s")]);
    if !files.is_empty() {
        *out += &format!("\n{kind}s:");
    }
    for file in files {
        *out += &format!(
            "\n Target:\t{}\n  Source:\t{}",
            text(&file["File"]["Name"]),
            text(&file[format!("{kind}Name")])
        );
    }
}

fn log_driver(out: &mut String, driver: &Value) {
    if !driver.is_object() {
        return;
    }
    *out += "\nLog Driver:";
    let name = text(&driver["Name"]);
    if !name.is_empty() {
        *out += &format!("\n Name:\t\t{name}");
    }
    pairs(out, "\n LogOpts:", &driver["Options"], "\n  ", ":       ");
    *out += "\n";
}

fn resources(out: &mut String, resources: &Value) {
    let number = |part: &Value, key: &str| part[key].as_f64().unwrap_or(0.0);
    let limits = &resources["Limits"];
    if resources.is_object() {
        *out += "\nResources:";
        for (title, part, more) in [
            ("Reservations", &resources["Reservations"], false),
            ("Limits", limits, true),
        ] {
            let (cpus, memory) = (number(part, "NanoCPUs"), number(part, "MemoryBytes"));
            if cpus <= 0.0 && memory <= 0.0 && !(more && number(part, "Pids") > 0.0) {
                continue;
            }
            *out += &format!("\n {title}:");
            if cpus > 0.0 {
                *out += &format!("\n  CPU:\t\t{}", units::shortest(cpus / NANO));
            }
            if memory > 0.0 {
                *out += &format!("\n  Memory:\t{}", units::bytes_size(memory));
            }
        }
    }
    if number(limits, "Pids") > 0.0 {
        *out += &format!("\n  PIDs:\t\t{}", number(limits, "Pids"));
    }
}

fn attachments(out: &mut String, attachments: &Value, names: &BTreeMap<String, String>) {
    let attachments = items(attachments);
    if attachments.is_empty() {
        return;
    }
    *out += "\nNetworks:";
    for attachment in attachments {
        let id = text(&attachment["Target"]);
        *out += &format!(" {}", names.get(id).map_or(id, String::as_str));
    }
    *out += " ";
}

fn ports(out: &mut String, ports: &Value) {
    let ports = items(ports);
    if ports.is_empty() {
        return;
    }
    *out += "\nPorts:";
    for port in ports {
        let number = |key: &str| port[key].as_u64().unwrap_or(0);
        *out += &format!(
            "\n PublishedPort = {}\n  Protocol = {}\n  TargetPort = {}\n  PublishMode = {}",
            number("PublishedPort"),
            text(&port["Protocol"]),
            number("TargetPort"),
            text(&port["PublishMode"])
        );
    }
    *out += " ";
}

fn health(out: &mut String, health: &Value) {
    if !health.is_object() {
        return;
    }
    let nanos = |key: &str| units::duration(health[key].as_i64().unwrap_or(0));
    *out += &format!(
        "\n Healthcheck:\n  Interval = {}\n  Retries = {}\n  StartPeriod =\t{}\n  Timeout =\t{}",
        nanos("Interval"),
        health["Retries"].as_i64().unwrap_or(0),
        nanos("StartPeriod"),
        nanos("Timeout")
    );
    let tests = words(&health["Test"]);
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
        assert_eq!(describe(&service, &BTreeMap::new()), shown);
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
            let shown = describe(&service, &BTreeMap::new());
            assert!(shown.contains(wanted), "{shown}");
        }
    }
}
