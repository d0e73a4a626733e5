//! Tests of `/containers`: tasks of this node.

use crate::client::{json, text, with_service};
use crate::fixture::Fixture;
use expect_test::expect;
use wsw_dockerapi::container_id;

#[tokio::test]
async fn lists_and_inspects_tasks_as_containers() {
    let (fixture, service) = with_service().await;
    let store = fixture.store();
    let task = store.tasks().min_by_key(|task| task.slot).unwrap();
    let id = container_id(task.id);
    let hide = |text: String| {
        text.replace(&service, "SERVICE")
            .replace(&task.id.to_string(), "TASK")
            .replace(&id, "CONTAINER")
    };
    let listed = json(
        &fixture,
        &format!(
            r#"GET /v1.50/containers/json?filters={{"id":["{}"]}}"#,
            &id[..12]
        ),
    )
    .await;
    assert_eq!(listed.as_array().unwrap().len(), 1);
    expect![[r#"{"Command":"/app.wasm","Created":1700000000,"HostConfig":{"NetworkMode":"bridge"},"Id":"CONTAINER","Image":"app:latest","ImageID":"sha256:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa","ImageManifestDescriptor":{"digest":"sha256:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa","mediaType":"application/vnd.oci.image.manifest.v1+json","platform":{"architecture":"wasm","os":"wasi"},"size":512},"Labels":{"com.docker.swarm.node.id":"0250za67mbtgh1tvq6ktn8q2p","com.docker.swarm.service.id":"SERVICE","com.docker.swarm.service.name":"web","com.docker.swarm.task":"","com.docker.swarm.task.id":"TASK","com.docker.swarm.task.name":"web.1.TASK"},"Mounts":[],"Names":["/web.1.TASK"],"NetworkSettings":{"Networks":{}},"Ports":[{"PrivatePort":80,"Type":"tcp"}],"State":"running","Status":"Up Less than a second"}"#]].assert_eq(&hide(listed[0].to_string()));
    for name in [id.clone(), id[..12].to_owned(), task.name("web")] {
        assert_eq!(
            json(&fixture, &format!("GET /containers/{name}/json")).await["Id"],
            id.as_str()
        );
    }
    expect![[r#"
        200 {"Id":"CONTAINER","Created":"2023-11-14T22:13:20Z","Path":"/app.wasm","Args":[],"State":{"Status":"running","Running":true,"Paused":false,"Restarting":false,"OOMKilled":false,"Dead":false,"Pid":42,"ExitCode":0,"Error":"","StartedAt":"2023-11-14T22:13:20Z","FinishedAt":"0001-01-01T00:00:00Z"},"Image":"sha256:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa","ResolvConfPath":"","HostnamePath":"","HostsPath":"","LogPath":"","Name":"/web.1.TASK","RestartCount":0,"Driver":"wsw","Platform":"wasi","MountLabel":"","ProcessLabel":"","AppArmorProfile":"","ExecIDs":null,"HostConfig":{"Binds":null,"ContainerIDFile":"","LogConfig":{"Type":"json-file","Config":{}},"NetworkMode":"bridge","PortBindings":{},"RestartPolicy":{"Name":"no","MaximumRetryCount":0},"AutoRemove":false,"VolumeDriver":"","VolumesFrom":null,"ConsoleSize":[0,0],"CapAdd":null,"CapDrop":null,"CgroupnsMode":"host","Dns":null,"DnsOptions":null,"DnsSearch":null,"ExtraHosts":null,"GroupAdd":null,"IpcMode":"private","Cgroup":"","Links":null,"OomScoreAdj":0,"PidMode":"","Privileged":false,"PublishAllPorts":false,"ReadonlyRootfs":false,"SecurityOpt":null,"UTSMode":"","UsernsMode":"","ShmSize":67108864,"Runtime":"io.wsw.wasm.v1","Isolation":"default","CpuShares":0,"Memory":67108864,"NanoCpus":0,"CgroupParent":"","BlkioWeight":0,"BlkioWeightDevice":null,"BlkioDeviceReadBps":null,"BlkioDeviceWriteBps":null,"BlkioDeviceReadIOps":null,"BlkioDeviceWriteIOps":null,"CpuPeriod":0,"CpuQuota":0,"CpuRealtimePeriod":0,"CpuRealtimeRuntime":0,"CpusetCpus":"","CpusetMems":"","Devices":null,"DeviceCgroupRules":null,"DeviceRequests":null,"MemoryReservation":0,"MemorySwap":134217728,"MemorySwappiness":null,"OomKillDisable":false,"PidsLimit":null,"Ulimits":[],"CpuCount":0,"CpuPercent":0,"IOMaximumIOps":0,"IOMaximumBandwidth":0,"MaskedPaths":["/proc/asound","/proc/acpi","/proc/interrupts","/proc/kcore","/proc/keys","/proc/latency_stats","/proc/timer_list","/proc/timer_stats","/proc/sched_debug","/proc/scsi","/sys/firmware","/sys/devices/virtual/powercap"],"ReadonlyPaths":["/proc/bus","/proc/fs","/proc/irq","/proc/sys","/proc/sysrq-trigger"],"Init":false},"GraphDriver":{"Data":null,"Name":"wsw"},"Mounts":[],"Config":{"Hostname":"3c6ef372fe94","Domainname":"","User":"","AttachStdin":false,"AttachStdout":false,"AttachStderr":false,"ExposedPorts":{"80/tcp":{}},"Tty":false,"OpenStdin":false,"StdinOnce":false,"Env":["A=b","FROM=image"],"Cmd":null,"Image":"app:latest","Volumes":null,"WorkingDir":"/","Entrypoint":["/app.wasm"],"OnBuild":null,"Labels":{"com.docker.swarm.node.id":"0250za67mbtgh1tvq6ktn8q2p","com.docker.swarm.service.id":"SERVICE","com.docker.swarm.service.name":"web","com.docker.swarm.task":"","com.docker.swarm.task.id":"TASK","com.docker.swarm.task.name":"web.1.TASK"}},"NetworkSettings":{"Bridge":"","SandboxID":"","SandboxKey":"","Ports":{"80/tcp":null},"HairpinMode":false,"LinkLocalIPv6Address":"","LinkLocalIPv6PrefixLen":0,"SecondaryIPAddresses":null,"SecondaryIPv6Addresses":null,"EndpointID":"","Gateway":"","GlobalIPv6Address":"","GlobalIPv6PrefixLen":0,"IPAddress":"","IPPrefixLen":0,"IPv6Gateway":"","MacAddress":"","Networks":{}},"ImageManifestDescriptor":{"mediaType":"application/vnd.oci.image.manifest.v1+json","digest":"sha256:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa","size":512,"platform":{"architecture":"wasm","os":"wasi"}}}
    "#]].assert_eq(&hide(text(&fixture, &format!("GET /v1.50/containers/{id}/json"), "").await));
    let sized = json(&fixture, &format!("GET /containers/{id}/json?size=1")).await;
    assert_eq!(
        (&sized["SizeRw"], &sized["SizeRootFs"]),
        (&0.into(), &1_234_567.into())
    );
    assert_eq!(
        text(&fixture, "GET /containers/nope/json", "").await,
        "404 {\"message\":\"No such container: nope\"}\n"
    );
}

#[tokio::test]
async fn lists_host_ports_for_both_ip_families() {
    let (fixture, _) = with_service().await;
    let body = crate::client::service_body("own", 1).replace(
        "\"PublishedPort\":0,\"PublishMode\":\"ingress\"",
        "\"PublishedPort\":8081,\"PublishMode\":\"host\"",
    );
    assert!(
        text(&fixture, "POST /services/create", body)
            .await
            .starts_with("201 ")
    );
    let listed = json(&fixture, r#"GET /containers/json?filters={"name":["own"]}"#).await;
    let port = |ip: &str| serde_json::json!({"IP": ip, "PrivatePort": 80, "PublicPort": 8081, "Type": "tcp"});
    assert_eq!(
        listed[0]["Ports"],
        serde_json::json!([port("0.0.0.0"), port("::")])
    );
    let found = json(
        &fixture,
        &format!("GET /containers/{}/json", listed[0]["Id"].as_str().unwrap()),
    )
    .await;
    let bound = |ip: &str| serde_json::json!({"HostIp": ip, "HostPort": "8081"});
    assert_eq!(
        found["NetworkSettings"]["Ports"]["80/tcp"],
        serde_json::json!([bound("0.0.0.0"), bound("::")])
    );
    assert_eq!(
        found["HostConfig"]["PortBindings"]["80/tcp"],
        serde_json::json!([bound("")])
    );
}

#[tokio::test]
async fn applies_filters_and_limits() {
    let (fixture, _) = with_service().await;
    let count = async |query: &str| {
        json(&fixture, &format!("GET /containers/json?{query}"))
            .await
            .as_array()
            .unwrap()
            .len()
    };
    assert_eq!(count("").await, 2);
    assert_eq!(count("limit=1").await, 1);
    assert_eq!(count(r#"filters={"status":["exited"]}"#).await, 0);
    assert_eq!(
        count(r#"filters={"label":["com.docker.swarm.service.name=web"],"name":["web"]}"#).await,
        2
    );
    assert_eq!(count(r#"filters={"name":["^/web.1"]}"#).await, 1);
    assert_eq!(count(r#"filters={"ancestor":["app"]}"#).await, 2);
    assert_eq!(count(r#"filters={"expose":["80/tcp"]}"#).await, 2);
    assert_eq!(count(r#"filters={"expose":["81-90"]}"#).await, 0);
    assert_eq!(
        count(r#"filters={"publish":["8080"]}"#).await,
        0,
        "the ingress publishes, not the container"
    );
    for bad in [
        r#"{"status":["asleep"]}"#,
        r#"{"exited":["x"]}"#,
        r#"{"is-task":["perhaps"]}"#,
        r#"{"nosuch":["x"]}"#,
    ] {
        let answer = text(&fixture, &format!("GET /containers/json?filters={bad}"), "").await;
        assert!(
            answer.starts_with("400 {\"message\":\"invalid filter '"),
            "{bad}: {answer}"
        );
    }
    assert!(
        text(
            &fixture,
            r#"GET /containers/json?filters={"before":["nosuch"]}"#,
            ""
        )
        .await
        .starts_with("404 ")
    );
    assert!(
        text(&fixture, "GET /containers/json?limit=many", "")
            .await
            .starts_with("400 ")
    );
}

/// Creates a swarm of one with this service and returns the id of its first container.
async fn with_container(spec: &str) -> (std::sync::Arc<Fixture>, String) {
    let fixture = Fixture::with_containers();
    text(&fixture, "POST /swarm/init", "{}").await;
    let body = format!(
        r#"{{"Name":"web","TaskTemplate":{{"ContainerSpec":{{"Image":"app:latest",{spec}}}}}}}"#
    );
    assert!(
        text(&fixture, "POST /services/create", body)
            .await
            .starts_with("201 ")
    );
    let id = json(&fixture, "GET /containers/json").await[0]["Id"]
        .as_str()
        .unwrap()
        .to_owned();
    (fixture, id)
}

#[tokio::test]
async fn health_is_starting_before_the_first_probe() {
    let (fixture, id) =
        with_container(r#""Healthcheck":{"Test":["CMD","true"],"Interval":7200000000000}"#).await;
    let health =
        json(&fixture, &format!("GET /containers/{id}/json")).await["State"]["Health"].take();
    assert_eq!(
        health,
        serde_json::json!({"Status": "starting", "FailingStreak": 0, "Log": []})
    );
    let (fixture, id) = with_container(r#""Env":[]"#).await;
    assert!(
        json(&fixture, &format!("GET /containers/{id}/json")).await["State"]["Health"].is_null()
    );
}

#[tokio::test]
async fn keeps_the_terminal_size_of_a_command() {
    let (fixture, id) = with_container(r#""TTY":true"#).await;
    for (console, size) in [("[24,80]", Some((24, 80))), ("[0,0]", None), ("null", None)] {
        let body = format!(r#"{{"Cmd":["sh"],"Tty":true,"ConsoleSize":{console}}}"#);
        let made: serde_json::Value = serde_json::from_str(
            text(&fixture, &format!("POST /containers/{id}/exec"), body)
                .await
                .split_once(' ')
                .unwrap()
                .1,
        )
        .unwrap();
        let command = fixture.state.lock().commands[made["Id"].as_str().unwrap()]
            .1
            .clone();
        assert_eq!(
            command.size.map(|size| (size.height, size.width)),
            size,
            "{console}"
        );
    }
}
