//! Tests of standalone containers: the requests that `docker run`, its relatives and tools like
//! watchtower send.

use crate::client::{json, read, send, text, with_service};
use crate::fixture::Fixture;
use serde_json::{Value, json};
use std::sync::Arc;

/// Body of docker 28's `run --name web -p 8080:80 -l team=a app`.
const RUN: &str = r#"{"Hostname":"","Domainname":"","User":"","AttachStdin":false,"AttachStdout":true,
    "AttachStderr":true,"ExposedPorts":{"80/tcp":{}},"Tty":false,"OpenStdin":false,"StdinOnce":false,
    "Env":null,"Cmd":null,"Image":"app","Volumes":{},"WorkingDir":"","Entrypoint":null,"OnBuild":null,
    "Labels":{"team":"a"},"HostConfig":{"Binds":null,"ContainerIDFile":"",
    "LogConfig":{"Type":"","Config":{}},"NetworkMode":"default",
    "PortBindings":{"80/tcp":[{"HostIp":"","HostPort":"8080"}]},
    "RestartPolicy":{"Name":"no","MaximumRetryCount":0},"AutoRemove":false,"VolumeDriver":"",
    "VolumesFrom":null,"ConsoleSize":[24,80],"CapAdd":null,"CapDrop":null,"CgroupnsMode":"","Dns":[],
    "DnsOptions":[],"DnsSearch":[],"ExtraHosts":null,"GroupAdd":null,"IpcMode":"","Cgroup":"",
    "Links":null,"OomScoreAdj":0,"PidMode":"","Privileged":false,"PublishAllPorts":false,
    "ReadonlyRootfs":false,"SecurityOpt":null,"UTSMode":"","UsernsMode":"","ShmSize":0,"Isolation":"",
    "CpuShares":0,"Memory":0,"NanoCpus":0,"CgroupParent":"","BlkioWeight":0,"BlkioWeightDevice":[],
    "BlkioDeviceReadBps":[],"BlkioDeviceWriteBps":[],"BlkioDeviceReadIOps":[],
    "BlkioDeviceWriteIOps":[],"CpuPeriod":0,"CpuQuota":0,"CpuRealtimePeriod":0,"CpuRealtimeRuntime":0,
    "CpusetCpus":"","CpusetMems":"","Devices":[],"DeviceCgroupRules":null,"DeviceRequests":null,
    "MemoryReservation":0,"MemorySwap":0,"MemorySwappiness":-1,"OomKillDisable":false,"PidsLimit":0,
    "Ulimits":[],"CpuCount":0,"CpuPercent":0,"IOMaximumIOps":0,"IOMaximumBandwidth":0,
    "MaskedPaths":null,"ReadonlyPaths":null},"NetworkingConfig":{"EndpointsConfig":{"default":{
    "IPAMConfig":null,"Links":null,"Aliases":null,"MacAddress":"","DriverOpts":null,"GwPriority":0,
    "NetworkID":"","EndpointID":"","Gateway":"","IPAddress":"","IPPrefixLen":0,"IPv6Gateway":"",
    "GlobalIPv6Address":"","GlobalIPv6PrefixLen":0,"DNSNames":null}}}}"#;

/// Returns [`RUN`] with a command line.
fn run_body(entrypoint: &str, args: &[&str]) -> Value {
    let mut body: Value = serde_json::from_str(RUN).unwrap();
    body["Entrypoint"] = json!([entrypoint]);
    body["Cmd"] = json!(args);
    body
}

/// Creates a container and returns its id.
async fn create(fixture: &Arc<Fixture>, name: &str, body: &Value) -> String {
    let request = format!("POST /v1.50/containers/create?name={name}");
    let answer = text(fixture, &request, body.to_string()).await;
    let created = answer
        .strip_prefix("201 ")
        .unwrap_or_else(|| panic!("{answer}"));
    let created: Value = serde_json::from_str(created).unwrap();
    assert_eq!(created["Warnings"], json!([]));
    created["Id"].as_str().unwrap().to_owned()
}

async fn inspect(fixture: &Arc<Fixture>, name: &str) -> Value {
    json(fixture, &format!("GET /v1.50/containers/{name}/json")).await
}

#[tokio::test]
async fn serves_the_requests_of_docker_run() {
    let fixture = Fixture::with_containers();
    let mut unknown = run_body("echo", &[]);
    unknown["Image"] = "nosuch".into();
    assert_eq!(
        text(&fixture, "POST /containers/create", unknown.to_string()).await,
        "404 {\"message\":\"No such image: nosuch:latest\"}\n",
        "the client pulls it and asks again"
    );
    let id = create(&fixture, "web", &run_body("echo", &["hello"])).await;
    assert_eq!(inspect(&fixture, "web").await["State"]["Status"], "created");
    let post =
        async |path: &str| send(&fixture, &format!("POST /containers/{id}/{path}"), "").await;

    let output = post("attach?stream=1&stdout=1&stderr=1").await;
    // Its headers arrive before the container starts.
    let exit = post("wait?condition=next-exit").await;
    assert_eq!(read(post("start").await).await, "204 ");
    assert_eq!(read(exit).await, "200 {\"StatusCode\":0}\n");
    let output = read(output).await;
    assert!(output.ends_with("hello\n"), "{output:?}");

    let found = inspect(&fixture, &id[..12]).await;
    assert_eq!(found["State"]["Status"], "exited");
    assert_eq!(found["Name"], "/web");
    let log = text(&fixture, "GET /containers/web/logs?stdout=1", "").await;
    assert!(log.ends_with("hello\n"), "no swarm is needed: {log:?}");
}

#[tokio::test]
async fn removed_containers_answer_with_their_exit_code() {
    let fixture = Fixture::with_containers();
    let mut body = run_body("exit", &["3"]);
    body["HostConfig"]["AutoRemove"] = true.into();
    create(&fixture, "job", &body).await;
    let exit = send(&fixture, "POST /containers/job/wait?condition=removed", "").await;
    assert_eq!(
        text(&fixture, "POST /containers/job/start", "").await,
        "204 "
    );
    assert_eq!(read(exit).await, "200 {\"StatusCode\":3}\n");
    let gone = text(&fixture, "GET /containers/job/json", "").await;
    assert_eq!(gone, "404 {\"message\":\"No such container: job\"}\n");
}

#[tokio::test]
async fn requests_wait_until_containers_are_adopted() {
    let fixture = Fixture::with_containers();
    create(&fixture, "web", &run_body("serve", &[])).await;
    text(&fixture, "POST /containers/web/start", "").await;
    fixture.restart_daemon();
    let body = r#"{"Cmd":["ls"]}"#;
    let created = text(&fixture, "POST /containers/web/exec", body).await;
    assert!(created.starts_with("201 "), "{created}");
    fixture.restart_daemon();
    let list = json(&fixture, "GET /containers/json").await;
    assert_eq!(list[0]["State"], "running");
}

/// Tools that update containers create the new one from what `inspect` returned.
#[tokio::test]
async fn accepts_what_inspect_returned() {
    let fixture = Fixture::with_containers();
    let mut body = run_body("serve", &["--all"]);
    body["HostConfig"]["Binds"] = json!(["/srv:/srv:ro"]);
    body["HostConfig"]["Memory"] = (64 << 20).into();
    create(&fixture, "old", &body).await;
    text(&fixture, "POST /containers/old/start", "").await;
    let mut old = inspect(&fixture, "old").await;
    let mut again = old["Config"].clone();
    again["HostConfig"] = old["HostConfig"].clone();
    again["NetworkingConfig"] =
        json!({"EndpointsConfig": old["NetworkSettings"]["Networks"].clone()});
    create(&fixture, "new", &again).await;
    let new = inspect(&fixture, "new").await;
    // The address that the node chose is now a requested one.
    old["Config"]["MacAddress"] =
        old["NetworkSettings"]["Networks"]["bridge"]["MacAddress"].clone();
    for part in ["Config", "HostConfig", "Image", "Path", "Args"] {
        assert_eq!(new[part], old[part], "{part}");
    }
}

#[tokio::test]
async fn inspect_returns_effective_settings() {
    let fixture = Fixture::with_containers();
    let id = create(&fixture, "web", &run_body("serve", &[])).await;
    assert_eq!(
        text(&fixture, "POST /containers/web/start", "").await,
        "204 "
    );
    assert_eq!(
        text(&fixture, "POST /containers/web/start", "").await,
        "304 "
    );
    let found = inspect(&fixture, "web").await;
    assert_eq!(found["Config"]["Hostname"], &id[..12]);
    assert_eq!(found["Config"]["Env"], json!(["FROM=image"]));
    assert_eq!(
        found["Config"]["Labels"],
        json!({"team": "a", "x": "y"}),
        "labels of the image and the user, none of a swarm"
    );
    assert_eq!(found["HostConfig"]["NetworkMode"], "bridge");
    assert_eq!(found["HostConfig"]["MemorySwappiness"], Value::Null);
    let bound = |ip: &str| json!({"HostIp": ip, "HostPort": "8080"});
    assert_eq!(
        found["NetworkSettings"]["Ports"]["80/tcp"],
        json!([bound("0.0.0.0"), bound("::")])
    );
    let networks = &found["NetworkSettings"]["Networks"];
    assert_eq!(networks["bridge"]["IPAddress"], "10.128.0.2");
    assert_eq!(found["Mounts"][0]["Destination"], "/state");
}

#[tokio::test]
async fn lists_containers_besides_tasks() {
    let (fixture, _) = with_service().await;
    create(&fixture, "web", &run_body("serve", &[])).await;
    let names = async |query: &str| {
        let listed = json(&fixture, &format!("GET /containers/json?{query}")).await;
        let listed = listed.as_array().unwrap().iter();
        let names = listed.map(|found| found["Names"][0].as_str().unwrap().to_owned());
        names.collect::<Vec<_>>()
    };
    assert_eq!(names("").await.len(), 2, "it does not run");
    assert_eq!(names("all=1").await.len(), 3);
    assert_eq!(
        names(r#"all=1&filters={"is-task":["false"]}"#).await,
        ["/web"]
    );
    assert_eq!(names(r#"filters={"status":["created"]}"#).await, ["/web"]);
    let of_image = names(r#"all=1&filters={"ancestor":["app:latest"],"name":["web$"]}"#).await;
    assert_eq!(of_image, ["/web"]);
    assert_eq!(
        names(r#"all=1&filters={"network":["bridge"],"label":["team=a"]}"#).await,
        ["/web"]
    );
    let sized = json(
        &fixture,
        r#"GET /containers/json?size=1&all=1&filters={"name":["^/web$"]}"#,
    )
    .await;
    assert_eq!(sized[0]["SizeRw"], 7);
}

#[tokio::test]
async fn changes_and_removes_containers() {
    let fixture = Fixture::with_containers();
    let id = create(&fixture, "web", &run_body("serve", &[])).await;
    let body = run_body("serve", &[]).to_string();
    let taken = text(&fixture, "POST /containers/create?name=web", body).await;
    assert!(taken.starts_with("409 ") && taken.contains(&id), "{taken}");
    let ask = async |request: &str, body: &'static str| text(&fixture, request, body).await;
    assert_eq!(
        ask("POST /containers/web/rename?name=app", "").await,
        "204 "
    );
    assert_eq!(
        ask(
            "POST /containers/app/update",
            r#"{"Memory":67108864,"RestartPolicy":{"Name":"always"}}"#
        )
        .await,
        "200 {\"Warnings\":null}\n"
    );
    let found = inspect(&fixture, "app").await;
    assert_eq!(found["HostConfig"]["Memory"], 64 << 20);
    assert_eq!(found["HostConfig"]["RestartPolicy"]["Name"], "always");

    assert_eq!(ask("POST /containers/app/restart", "").await, "204 ");
    assert_eq!(ask("POST /containers/app/stop?t=1", "").await, "204 ");
    assert_eq!(ask("POST /containers/app/stop", "").await, "304 ");
    assert_eq!(inspect(&fixture, "app").await["State"]["ExitCode"], 143);
    assert_eq!(ask("POST /containers/app/start", "").await, "204 ");
    assert!(ask("DELETE /containers/app", "").await.starts_with("409 "));
    assert_eq!(ask("DELETE /containers/app?force=1&v=1", "").await, "204 ");

    let id = create(&fixture, "left", &run_body("serve", &[])).await;
    let pruned = ask("POST /containers/prune", "").await;
    assert_eq!(
        pruned,
        format!("200 {{\"ContainersDeleted\":[\"{id}\"],\"SpaceReclaimed\":7}}\n")
    );
}

#[tokio::test]
async fn refuses_a_start_with_settings() {
    let fixture = Fixture::with_containers();
    create(&fixture, "web", &run_body("serve", &[])).await;
    let header = ("content-length", "20");
    let answer = crate::client::send_with(&fixture, "POST /containers/web/start", header).await;
    assert!(
        answer.starts_with("400 ") && answer.contains("non-empty request body"),
        "{answer}"
    );
}
