//! Requests with which reverse proxies, monitoring systems, dashboards and updaters find containers
//! and services, and the fields that they read.
//!
//! The programs are Traefik, Prometheus, Portainer, testcontainers and watchtower.

use crate::harness::containers::infinite;
use crate::harness::{Node, Root, free_tcp_port, require, until_value};
use serde_json::{Value, json};
use std::net::IpAddr;
use std::time::UNIX_EPOCH;

/// Keys with a single IP address, which Docker's Go library parses strictly in its newer versions.
const ADDRESSES: [&str; 7] = [
    "IP",
    "IPAddress",
    "Gateway",
    "GlobalIPv6Address",
    "HostIp",
    "IPv6Gateway",
    "NodeAddr",
];

/// Query with these filters.
fn filtered(path: &str, filters: &Value) -> String {
    let text = filters.to_string();
    let encoded: String = text.bytes().map(|byte| format!("%{byte:02X}")).collect();
    format!("{path}?filters={encoded}")
}

/// Answer to a request, after a check of all addresses in it.
#[track_caller]
fn read(node: &Node, path: &str) -> Value {
    let answer = node.json(path);
    check_addresses(path, &answer);
    answer
}

#[track_caller]
fn check_addresses(path: &str, value: &Value) {
    match value {
        Value::Array(items) => items.iter().for_each(|item| check_addresses(path, item)),
        Value::Object(fields) => {
            for (key, field) in fields {
                let text = field.as_str().unwrap_or_default();
                let is_address = text.is_empty() || text.parse::<IpAddr>().is_ok();
                assert!(
                    is_address || !ADDRESSES.contains(&key.as_str()),
                    "{path}: {key} is {text}"
                );
                let is_subnet = text.split_once('/').is_some_and(|(address, bits)| {
                    address.parse::<IpAddr>().is_ok() && bits.parse::<u8>().is_ok()
                });
                assert!(is_subnet || key != "Subnet", "{path}: {key} is {text}");
                check_addresses(path, field);
            }
        }
        _ => {}
    }
}

/// Member of a list with this value at a JSON pointer.
#[track_caller]
fn find(list: &Value, pointer: &str, wanted: &str) -> Value {
    let items = list.as_array().expect("a list");
    items
        .iter()
        .find(|item| item.pointer(pointer).and_then(Value::as_str) == Some(wanted))
        .unwrap_or_else(|| panic!("no {wanted} in {list:#}"))
        .clone()
}

#[test]
fn discovery_finds_containers_and_services() {
    require!(Root);
    let node = Node::swarm();
    let image = infinite(node.directory());
    node.wsw(&["load", "-i", &image.to_string_lossy()]).ok();
    node.line("run -d --name web -p 127.0.0.1::80 -l traefik.enable=true -e A=b -v data:/data --health-cmd true --health-interval 1s eon01/infinite")
        .ok();
    node.line("run -d --name host --network host eon01/infinite")
        .ok();
    node.line("run -d --name open -p 80 eon01/infinite").ok();
    node.line("network create -d overlay back").ok();
    let port = free_tcp_port();
    node.line(&format!("service create --name app --network back -l traefik.enable=true --container-label tier=x -p {port}:80 eon01/infinite"))
        .ok();
    node.wait_running("app", 1);

    containers(&node);
    services(&node, port);
    dashboard(&node);
    recreation(&node);
}

/// Traefik's provider `docker` and Prometheus' `docker_sd_configs`.
fn containers(node: &Node) {
    // Traefik up to 3.5 speaks this version only.
    assert_eq!(node.json("/v1.24/version")["Os"], "linux");
    for version in ["/v1.24", ""] {
        let list = read(node, &format!("{version}/containers/json"));
        let web = find(&list, "/Names/0", "/web");
        assert_eq!(web["Labels"]["traefik.enable"], "true");
        assert_eq!(web["HostConfig"]["NetworkMode"], "bridge");
        assert_eq!(web["Ports"][0]["PrivatePort"], 80, "{web:#}");
        assert_eq!(web["Ports"][0]["IP"], "127.0.0.1", "{web:#}");
        let host = find(&list, "/Names/0", "/host");
        assert_eq!(host["HostConfig"]["NetworkMode"], "host");
        // The node advertises loopback, which only matters to services.
        let open = find(&list, "/Names/0", "/open");
        assert_eq!(open["Ports"][0]["IP"], "0.0.0.0", "{open:#}");
        let task = find(&list, "/Labels/com.docker.swarm.service.name", "app");
        assert_eq!(task["Labels"]["tier"], "x");
        // Prometheus joins the two lists by these IDs.
        let network = &web["NetworkSettings"]["Networks"]["bridge"];
        let networks = read(node, &format!("{version}/networks"));
        assert_eq!(
            network["NetworkID"],
            find(&networks, "/Name", "bridge")["Id"]
        );

        let id = web["Id"].as_str().expect("an ID");
        let path = format!("{version}/containers/{id}/json");
        let shown = until_value(
            "a healthy container",
            || read(node, &path),
            |shown| shown["State"]["Health"]["Status"] == "healthy",
        );
        assert_eq!(shown["State"]["Running"], true);
        let settings = &shown["NetworkSettings"];
        assert_eq!(
            settings["Networks"]["bridge"]["IPAddress"],
            network["IPAddress"]
        );
        assert_ne!(network["IPAddress"], "");
        assert_eq!(settings["Ports"]["80/tcp"][0]["HostIp"], "127.0.0.1");
    }
    let filters =
        json!({"type": ["container"], "event": ["start", "health_status"], "container": ["web"]});
    let past = filtered("/events", &filters);
    until_value(
        "both events",
        || {
            // The answer ends because its end is not in the future.
            let now = UNIX_EPOCH.elapsed().expect("it is later than 1970");
            let end = format!("{}.{:09}", now.as_secs(), now.subsec_nanos());
            node.api("GET", &format!("{past}&since=1&until={end}"), &[])
                .body
        },
        |events| events.contains(r#""start""#) && events.contains("health_status: healthy"),
    );
}

/// Traefik's provider `swarm` and Prometheus' `dockerswarm_sd_configs`.
fn services(node: &Node, port: u16) {
    let networks = read(node, &filtered("/networks", &json!({"scope": ["swarm"]})));
    let back = find(&networks, "/Name", "back");
    let service = find(&read(node, "/services"), "/Spec/Name", "app");
    assert_eq!(service["Spec"]["Labels"]["traefik.enable"], "true");
    assert_eq!(service["Endpoint"]["Ports"][0]["PublishedPort"], port);
    let virtual_ip = &service["Endpoint"]["VirtualIPs"][0];
    assert_eq!(virtual_ip["NetworkID"], back["Id"]);
    let is_prefix = |address: &Value| address.as_str().is_some_and(|text| text.ends_with("/24"));
    assert!(is_prefix(&virtual_ip["Addr"]), "{virtual_ip}");

    let filters = json!({"service": [service["ID"]], "desired-state": ["running"]});
    let task = &read(node, &filtered("/tasks", &filters))[0];
    let attachment = &task["NetworksAttachments"][0];
    assert_eq!(attachment["Network"]["ID"], back["Id"]);
    assert_eq!(attachment["Network"]["Spec"]["Name"], "back");
    assert!(is_prefix(&attachment["Addresses"][0]), "{attachment}");
    assert_eq!(task["Status"]["State"], "running");
    assert_eq!(task["Spec"]["ContainerSpec"]["Labels"]["tier"], "x");

    let id = task["NodeID"].as_str().expect("an ID");
    let member = read(node, &format!("/nodes/{id}"));
    assert_eq!(member["Status"]["Addr"], "127.0.0.1");
    assert_eq!(find(&read(node, "/nodes"), "/ID", id), member);
}

/// Fields that Portainer and testcontainers follow without a check.
fn dashboard(node: &Node) {
    for container in read(node, "/containers/json?all=1")
        .as_array()
        .expect("a list")
    {
        let id = container["Id"].as_str().expect("an ID");
        let shown = read(node, &format!("/containers/{id}/json?size=1"));
        assert!(shown["HostConfig"].is_object(), "{shown:#}");
        assert!(shown["SizeRootFs"].is_number(), "{shown:#}");
    }
    let info = read(node, "/info");
    assert_eq!(info["Swarm"]["ControlAvailable"], true);
    assert!(info["Plugins"]["Volume"].is_array());
    assert!(node.json("/plugins").is_array());
    let usage = read(node, "/system/df?type=container&type=volume");
    assert!(
        usage["Volumes"][0]["UsageData"]["Size"].is_number(),
        "{usage:#}"
    );
    assert!(usage["Images"].is_null(), "{usage:#}");
    let gateway = &read(node, "/networks/bridge")["IPAM"]["Config"][0]["Gateway"];
    assert!(gateway.is_string(), "{gateway}");
}

/// Watchtower replaces a container by one with the settings that `inspect` shows.
fn recreation(node: &Node) {
    let mut old = read(node, "/containers/web/json");
    let mut settings = old["Config"].clone();
    settings["HostConfig"] = old["HostConfig"].clone();
    settings["NetworkingConfig"] = json!({"EndpointsConfig": old["NetworkSettings"]["Networks"]});
    node.line("rm -f web").ok();
    let body = settings.to_string();
    let created = node.api("POST", "/containers/create?name=web", body.as_bytes());
    assert_eq!(created.status, 201, "{created:?}");
    node.line("start web").ok();
    let new = read(node, "/containers/web/json");
    // The address that the node chose is now a requested one.
    old["Config"]["MacAddress"] =
        old["NetworkSettings"]["Networks"]["bridge"]["MacAddress"].clone();
    assert_eq!(new["Config"], old["Config"]);
    assert_eq!(new["HostConfig"], old["HostConfig"]);
    assert_eq!(new["Mounts"], old["Mounts"]);
    assert_eq!(new["State"]["Running"], true);
}
