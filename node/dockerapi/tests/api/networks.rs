//! Tests of `/networks`, and of services attached to networks.

use crate::client::{json, service_body, text};
use crate::fixture::Fixture;
use serde_json::json;
use std::sync::Arc;
use wsw_api::spec::ClusterSpec;
use wsw_dockerapi::container_id;

#[tokio::test]
async fn creates_uses_and_removes_a_network() {
    let fixture = Fixture::swarm();
    let create =
        async |body: &str| text(&fixture, "POST /v1.50/networks/create", body.to_owned()).await;
    let made = create(r#"{"Name":"web","Driver":"overlay","Labels":{"tier":"front"},"IPAM":{"Config":[{"Subnet":"10.0.9.0/24"}]}}"#).await;
    assert!(
        made.starts_with("201 {\"Id\":\"") && made.ends_with("\",\"Warning\":\"\"}\n"),
        "{made}"
    );
    for (body, status, names) in [
        (r#"{"Name":"x","Driver":"nosuch"}"#, 404, "nosuch"),
        (
            r#"{"Name":"x","Driver":"overlay","Scope":"local"}"#,
            400,
            "Scope",
        ),
        (
            r#"{"Name":"x","ConfigOnly":true,"Internal":true}"#,
            403,
            "ConfigOnly",
        ),
        (
            r#"{"Name":"x","ConfigFrom":{"Network":"c"},"EnableIPv6":true}"#,
            403,
            "configuration",
        ),
        (
            r#"{"Name":"x","ConfigFrom":{"Network":"c"},"Scope":"swarm"}"#,
            501,
            "ConfigFrom",
        ),
        (r#"{"Name":"x","EnableIPv4":false}"#, 400, "IPv4 or IPv6"),
        (r#"{"Name":"x","Ingress":true}"#, 501, "Ingress"),
        (r#"{"Name":7}"#, 400, "Name"),
        ("[]", 400, "JSON"),
        ("", 400, "EOF"),
    ] {
        let answer = create(body).await;
        assert!(
            answer.starts_with(&status.to_string()) && answer.contains(names),
            "{body}: {answer}"
        );
    }
    let found = json(&fixture, "GET /networks/web").await;
    assert_eq!(
        (
            &found["Scope"],
            &found["Driver"],
            &found["IPAM"]["Config"][0]["Subnet"]
        ),
        (&"swarm".into(), &"overlay".into(), &"10.0.9.0/24".into())
    );
    let count = async |filters: &str| {
        json(&fixture, &format!("GET /networks?filters={filters}"))
            .await
            .as_array()
            .unwrap()
            .len()
    };
    for (filters, wanted) in [
        (
            r#"{"label":["tier=front"],"driver":["overlay"],"scope":["swarm"],"type":["custom"]}"#,
            1,
        ),
        (r#"{"dangling":["true"]}"#, 1),
        // Three networks of the node, and the swarm's ingress.
        (r#"{"dangling":["false"]}"#, 4),
        (r#"{"type":["builtin"]}"#, 3),
        (r#"{"scope":["x"]}"#, 0),
        (r#"{"name":["we"]}"#, 1),
        (r#"{"driver":["bridge"]}"#, 1),
    ] {
        assert_eq!(count(filters).await, wanted, "{filters}");
    }
    for bad in [
        r#"{"type":["x"]}"#,
        r#"{"dangling":["x"]}"#,
        r#"{"nosuch":["x"]}"#,
    ] {
        assert!(
            text(&fixture, &format!("GET /networks?filters={bad}"), "")
                .await
                .starts_with("400 "),
            "{bad}"
        );
    }
    let id = found["Id"].as_str().unwrap();
    let body = service_body("app", 1).replace(
        "\"ForceUpdate\":0",
        "\"ForceUpdate\":0,\"Networks\":[{\"Target\":\"web\",\"Aliases\":[\"app\"]}]",
    );
    let made = text(&fixture, "POST /services/create", body.clone()).await;
    assert!(
        made.starts_with("201 ") && made.ends_with("\"Warnings\":null}\n"),
        "{made}"
    );
    let service = json(&fixture, "GET /services/app").await;
    assert_eq!(
        service["Spec"]["TaskTemplate"]["Networks"],
        serde_json::json!([{"Target": id, "Aliases": ["app"]}])
    );
    let tasks = json(&fixture, "GET /tasks").await;
    assert_eq!(
        (
            &tasks[0]["NetworksAttachments"][0]["Network"]["ID"],
            &tasks[0]["NetworksAttachments"][0]["Network"]["Spec"]["Name"]
        ),
        (&id.into(), &"web".into())
    );
    let missing = body.replace("\"Target\":\"web\"", "\"Target\":\"nosuch\"");
    assert_eq!(
        text(&fixture, "POST /services/create", missing).await,
        "404 {\"message\":\"network nosuch not found\"}\n"
    );
    let container = json(
        &fixture,
        r#"GET /containers/json?filters={"network":["web"]}"#,
    )
    .await;
    assert_eq!(
        container[0]["NetworkSettings"]["Networks"]["web"]["NetworkID"],
        id
    );
    assert_eq!(
        text(
            &fixture,
            r#"POST /networks/prune?filters={"label!":["tier"]}"#,
            ""
        )
        .await,
        "200 {\"NetworksDeleted\":null}\n"
    );
    assert_eq!(text(&fixture, "DELETE /networks/web", "").await, "204 ");
    assert_eq!(
        text(&fixture, "GET /networks/web", "").await,
        "404 {\"message\":\"network web not found\"}\n"
    );
}

#[tokio::test]
async fn refuses_overlay_networks_outside_a_swarm() {
    let fixture = Fixture::inactive();
    let names: Vec<_> = json(&fixture, "GET /networks")
        .await
        .as_array()
        .unwrap()
        .iter()
        .map(|network| network["Name"].clone())
        .collect();
    assert_eq!(names, ["bridge", "host", "none"]);
    assert!(
        text(&fixture, "GET /networks/x", "")
            .await
            .starts_with("404 ")
    );
    assert_eq!(
        text(&fixture, "POST /networks/prune", "").await,
        "200 {\"NetworksDeleted\":null}\n"
    );
    assert!(
        text(
            &fixture,
            "POST /networks/create",
            r#"{"Name":"x","Driver":"overlay"}"#
        )
        .await
        .starts_with("503 ")
    );
}

/// Returns a node with containers and the service `app` in the network `web`, and the network's id.
async fn with_attached_service() -> (Arc<Fixture>, String) {
    let fixture = Fixture::with_containers();
    fixture.init(ClusterSpec::default());
    let network = r#"{"Name":"web","Driver":"overlay","Options":{"own":"kept"}}"#;
    let made = text(&fixture, "POST /networks/create", network).await;
    assert!(made.starts_with("201 "), "{made}");
    let made = text(&fixture, "POST /services/create", attached("app", "web")).await;
    assert!(made.starts_with("201 "), "{made}");
    let id = fixture.store().network_by_name("web").unwrap().id;
    (fixture, id.to_string())
}

/// Returns the body of a service in a network.
fn attached(name: &str, network: &str) -> String {
    service_body(name, 1).replace(
        "\"ForceUpdate\":0",
        &format!("\"ForceUpdate\":0,\"Networks\":[{{\"Target\":\"{network}\"}}]"),
    )
}

#[tokio::test]
async fn shows_addresses_of_services_tasks_and_containers() {
    let (fixture, id) = with_attached_service().await;
    let service = json(&fixture, "GET /services/app").await;
    assert_eq!(
        service["Endpoint"]["VirtualIPs"],
        json!([{"NetworkID": id, "Addr": "10.0.1.2/24"}])
    );
    let tasks = json(&fixture, "GET /tasks").await;
    let attachment = &tasks[0]["NetworksAttachments"][0];
    assert_eq!(attachment["Addresses"], json!(["10.0.1.3/24"]));
    let number = "com.docker.network.driver.overlay.vxlanid_list";
    assert_eq!(
        attachment["Network"]["DriverState"]["Options"],
        json!({number: "4096", "own": "kept"})
    );
    let containers = json(&fixture, "GET /containers/json").await;
    let container = containers[0]["Id"].as_str().unwrap();
    let found = json(&fixture, &format!("GET /containers/{container}/json")).await;
    let settings = &found["NetworkSettings"]["Networks"]["web"];
    let address =
        ["IPAddress", "IPPrefixLen", "MacAddress", "IPAMConfig"].map(|key| &settings[key]);
    assert_eq!(
        json!(address),
        json!(["10.0.1.3", 24, "02:42:0a:00:01:03", {"IPv4Address": "10.0.1.3"}])
    );
    assert_eq!(settings["DNSNames"][1], container[..12]);
}

#[tokio::test]
async fn inspects_a_network_with_its_members() {
    let (fixture, _) = with_attached_service().await;
    let found = json(&fixture, "GET /networks/web").await;
    assert_eq!(
        found["IPAM"]["Config"],
        json!([{"Subnet": "10.0.1.0/24", "Gateway": "10.0.1.1"}])
    );
    assert_eq!(found["Options"]["own"], "kept");
    assert_eq!(found["Peers"][0]["IP"], "127.0.0.1");
    assert_eq!(found.get("Services"), None);
    let store = fixture.store();
    let task = store.tasks().next().unwrap();
    let endpoint = &found["Containers"][container_id(task.id)];
    assert_eq!(
        (&endpoint["Name"], &endpoint["IPv4Address"]),
        (&task.name("app").into(), &"10.0.1.3/24".into())
    );
    let verbose = json(&fixture, "GET /networks/web?verbose=true").await;
    assert_eq!(
        verbose["Services"]["app"],
        json!({
            "VIP": "10.0.1.2",
            "Ports": ["Target: 80, Publish: 30000"],
            "LocalLBIndex": 0,
            "Tasks": [{
                "Name": task.name("app"),
                "EndpointID": endpoint["EndpointID"],
                "EndpointIP": "10.0.1.3",
                "Info": {"Host IP": "127.0.0.1"}
            }]
        })
    );
}

#[tokio::test]
async fn wasm_tasks_are_members_of_their_networks() {
    let fixture = Fixture::swarm();
    let network = r#"{"Name":"web","Driver":"overlay"}"#;
    text(&fixture, "POST /networks/create", network).await;
    text(&fixture, "POST /services/create", attached("app", "web")).await;
    let task = fixture.store().tasks().next().unwrap().id;
    let found = json(&fixture, "GET /networks/web").await;
    let endpoint = &found["Containers"][container_id(task)];
    assert_eq!(endpoint["IPv4Address"], "10.0.1.3/24");
    let path = format!("GET /containers/{}/json", container_id(task));
    let found = json(&fixture, &path).await;
    let settings = &found["NetworkSettings"]["Networks"]["web"];
    assert_eq!(settings["IPAddress"], "10.0.1.3");
}

#[tokio::test]
async fn services_can_share_the_network_of_their_nodes() {
    let fixture = Fixture::with_containers();
    fixture.init(ClusterSpec::default());
    let host = json(&fixture, "GET /networks/host?scope=swarm").await;
    let local = json(&fixture, "GET /networks/host").await;
    let ids = [&host["Id"], &local["Id"]].map(|id| id.as_str().unwrap());
    for (name, target) in [("a", "host"), ("b", ids[0]), ("c", ids[1])] {
        let made = text(&fixture, "POST /services/create", attached(name, target)).await;
        assert!(made.starts_with("201 "), "{made}");
        let service = json(&fixture, &format!("GET /services/{name}")).await;
        assert_eq!(
            service["Spec"]["TaskTemplate"]["Networks"],
            json!([{"Target": host["Id"]}])
        );
        assert_eq!(service["Endpoint"].get("VirtualIPs"), None);
    }
    let by_id = json(&fixture, &format!("GET /networks/{}?scope=swarm", ids[0])).await;
    assert_eq!(by_id["Name"], "host");
    let tasks = json(&fixture, "GET /tasks").await;
    let network = &tasks[0]["NetworksAttachments"][0]["Network"];
    assert_eq!(network["Spec"]["Name"], "host");
    let listed = json(&fixture, "GET /containers/json").await;
    assert_eq!(listed[0]["HostConfig"]["NetworkMode"], "host");
    assert_eq!(
        listed[0]["NetworkSettings"]["Networks"]["host"]["NetworkID"],
        local["Id"]
    );
    for (target, status, expected) in [
        ("none", 404, "corresponding predefined swarm network"),
        ("ingress", 400, "cannot be explicitly attached"),
        ("bridge", 501, "every container is on it already"),
    ] {
        let refused = text(&fixture, "POST /services/create", attached("x", target)).await;
        assert!(
            refused.starts_with(&status.to_string()) && refused.contains(expected),
            "{refused}"
        );
    }
}

#[tokio::test]
async fn names_the_command_that_connects_containers() {
    let (fixture, _) = with_attached_service().await;
    let network = r#"{"Name":"open","Driver":"overlay","Attachable":true}"#;
    text(&fixture, "POST /networks/create", network).await;
    let task = fixture.store().tasks().next().unwrap().id;
    let body = json!({"Container": container_id(task)}).to_string();
    assert_eq!(
        text(&fixture, "POST /networks/web/connect", body.clone()).await,
        "403 {\"message\":\"Could not attach to network web: rpc error: code = PermissionDenied desc = network web not manually attachable\"}\n"
    );
    for (request, command) in [
        ("open/connect", "--network-add open app"),
        ("web/disconnect", "--network-rm web app"),
    ] {
        let request = format!("POST /networks/{request}");
        let refused = text(&fixture, &request, body.clone()).await;
        let command = format!("docker service update {command}");
        assert!(
            refused.starts_with("501 ") && refused.contains(&command),
            "{refused}"
        );
    }
    let missing = text(
        &fixture,
        "POST /networks/open/connect",
        r#"{"Container":"x"}"#,
    )
    .await;
    assert_eq!(missing, "404 {\"message\":\"No such container: x\"}\n");
}
