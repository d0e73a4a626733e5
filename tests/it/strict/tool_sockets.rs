//! API sockets in containers: the read-only one for tools, and the one in place of Docker's.

use crate::harness::containers::INFINITE;
use crate::harness::place::{Place, Swarm};
use crate::harness::{Follow, Response, for_each_place};
use crate::harness::{
    Node, Prerequisite, Root, docker_clients, get, guest_path, over_unix, prometheus, require, run,
    until, until_value,
};
use crate::reach::forward;
use std::path::{Path, PathBuf};

const TOOL: &str = "service create --container-label wsw.api=discovery --user web --read-only";

/// Path of a container's file, for this process.
fn inside(swarm: &Swarm, container: &str, path: &str) -> PathBuf {
    let pid = swarm
        .wsw(&["inspect", "-f", "{{.State.Pid}}", container])
        .ok();
    PathBuf::from(format!("/proc/{}/root{path}", pid.trim()))
}

/// Waits until a socket answers a request with success.
fn read(socket: &Path, path: &str) -> Response {
    until(path, || match over_unix(socket, "GET", path, b"") {
        Ok(answer) if answer.status == 200 => Ok(answer),
        other => Err(format!("{other:?}")),
    })
}

fn tools_read_without_credentials(place: Place) {
    let mut swarm = place.swarm();
    swarm.line("network create -d overlay net").ok();
    let hidden =
        "--env KEY=hidden-1 --log-driver loki --log-opt loki-url=http://me:hidden@127.0.0.1:1/";
    swarm
        .line(&format!(
            "service create --name app --label team=a {hidden} {INFINITE}"
        ))
        .ok();
    swarm.line("service update --env-add KEY=hidden-2 app").ok();
    // The label takes the place of the usual mount.
    let mount = "--mount type=bind,src=/var/run/docker.sock,dst=/tmp/docker.sock";
    swarm
        .line(&format!("{TOOL} --name tool {mount} {INFINITE}"))
        .ok();
    let sockets =
        ["/var/run/docker.sock", "/tmp/docker.sock"].map(|it| inside(&swarm, "tool.1", it));
    let (socket, app) = (&sockets[0], swarm.container_of("app"));
    swarm.wsw(&["exec", &app, "echo", "hidden-3"]).ok();
    let task = swarm
        .wait_running("app", 1)
        .pop_first()
        .expect("one runs")
        .0;
    let until = std::time::UNIX_EPOCH
        .elapsed()
        .expect("it has passed")
        .as_secs()
        + 1;
    for (path, shown) in [
        ("/_ping".to_owned(), "OK"),
        ("/version".into(), "ApiVersion"),
        ("/info".into(), "NodeID"),
        ("/v1.44/services".into(), "\"team\":\"a\""),
        ("/services/app".into(), "\"KEY=\""),
        ("/tasks".into(), &task),
        (format!("/tasks/{task}"), "\"KEY=\""),
        ("/nodes".into(), "Hostname"),
        ("/networks".into(), "\"net\""),
        ("/containers/json?all=1".into(), &app),
        (format!("/containers/{app}/json"), "\"KEY=\""),
        (
            format!("/events?since=1&until={until}"),
            "\"Type\":\"service\"",
        ),
        (format!("/events?since=1&until={until}"), &app),
    ] {
        let body = read(socket, &path).body;
        assert!(
            body.contains(shown) && !body.contains("hidden") && !body.contains("SWMTKN"),
            "{path}: {body}"
        );
    }
    for request in [
        "GET /swarm".to_owned(),
        "GET /swarm/unlockkey".into(),
        "GET /secrets".into(),
        "GET /v1.44/configs".into(),
        "GET /services/app/logs?stdout=1".into(),
        "GET /wsw/swarm/backup".into(),
        "GET /images/json".into(),
        format!("GET /containers/{app}/archive?path=/"),
        format!("GET /containers/{app}/attach/ws"),
        format!("POST /containers/{app}/exec"),
        "POST /containers/create".into(),
        "DELETE /services/app".into(),
    ] {
        let (method, path) = request.split_once(' ').expect("it has both");
        for socket in &sockets {
            let answer = over_unix(socket, method, path, b"").expect("the daemon answers");
            assert!(
                answer.status == 403 && answer.message().contains("is not allowed"),
                "{request}: {answer:?}"
            );
        }
    }
    for path in ["/services/../secrets", "/services/..%2Fswarm", "//swarm"] {
        assert_eq!(
            over_unix(socket, "GET", path, b"")
                .expect("it answers")
                .status,
            404,
            "{path}"
        );
    }

    for _ in 0..2 {
        swarm.restart_runner();
        for socket in &sockets {
            read(socket, "/services/app");
        }
    }
    let mounts = swarm.line("exec tool.1 cat /proc/self/mountinfo").ok();
    assert_eq!(mounts.matches("docker.sock ro,").count(), 2, "{mounts}");
    let host = format!("unix://{}", socket.display());
    let events = Follow::start(&mut swarm.client(
        &docker_clients()[0],
        &["-H", &host, "events", "--since", "1h"],
    ));
    swarm.line("service rm app").ok();
    events.line("the removal", |line| line.contains("service remove"));
}

for_each_place!(tools_read_without_credentials);

#[test]
fn dockers_path_leads_to_the_daemon() {
    let docker = [
        "/var/run/docker.sock",
        "/usr/bin/dockerd",
        "/usr/sbin/dockerd",
    ];
    let is_free = !docker.iter().any(|path| Path::new(path).exists());
    require!(
        Root,
        Prerequisite::Feature("free path for Docker's socket", is_free)
    );
    let mut swarm = Place::Local.swarm();
    let mount = "--mount type=bind,src=/var/run/docker.sock,dst=/var/run/docker.sock";
    swarm
        .line(&format!("service create --name admin {mount} {INFINITE}"))
        .ok();
    swarm
        .line(&format!(
            "run -d --name own -v /run/docker.sock:/var/run/docker.sock {INFINITE}"
        ))
        .ok();
    assert!(
        !Path::new("/run/docker.sock").exists(),
        "no directory is made there"
    );
    let sockets = ["admin.1", "own"].map(|name| inside(&swarm, name, "/var/run/docker.sock"));
    for (round, socket) in sockets.iter().enumerate() {
        assert!(read(socket, "/swarm").body.contains("SWMTKN"));
        let host = format!("unix://{}", socket.display());
        run(&mut swarm.client(
            &docker_clients()[0],
            &["-H", &host, "volume", "create", &format!("v{round}")],
        ))
        .ok();
        swarm.restart_runner();
    }
    let volumes = format!("run --rm -v /var/lib/docker/volumes:/all {INFINITE} ls /all/v0");
    assert!(swarm.line(&volumes).ok().contains("_data"));
}

#[test]
fn label_is_checked() {
    let node = Node::swarm();
    let create = |value| {
        format!(
            "service create -d --name tick --container-label wsw.api={value} {}",
            guest_path("tick")
        )
    };
    let refused = node.line(&create("all")).failed();
    assert!(
        refused.contains("label wsw.api: \"all\" is not valid; use discovery"),
        "{refused}"
    );
    let created = node.line(&create("discovery"));
    let why = || format!("{}{}", created.err, node.line("service why tick").out);
    until_value("the refusal", why, |why| {
        why.contains("label wsw.api: a WebAssembly program cannot have it")
    });
}

mod long {
    use super::*;

    #[test]
    fn prometheus_on_a_worker_finds_tasks() {
        require!(Root, Prerequisite::Path(prometheus(), "run scripts/setup"));
        let swarm = Place::Remote.swarm();
        let jobs = ["tasks", "services", "nodes"].map(|role| {
        format!("{{job_name: {role}, dockerswarm_sd_configs: [{{host: 'unix:///var/run/docker.sock', role: {role}, refresh_interval: 1s}}], relabel_configs: [{{action: drop}}]}}")
    });
        let config = swarm.directory().join("prometheus.yml");
        std::fs::write(&config, format!("scrape_configs: [{}]", jobs.join(", ")))
            .expect("it is writable");
        swarm
            .wsw(&[
                "config",
                "create",
                "prometheus.yml",
                &config.to_string_lossy(),
            ])
            .ok();
        swarm.line("network create -d overlay net").ok();
        swarm
            .line(&format!(
                "service create --name app --network net --replicas 2 {INFINITE}"
            ))
            .ok();
        let program = prometheus().display().to_string();
        let binds = ["/lib", "/lib64", &program].map(|it| {
            format!(
                "--mount type=bind,src={it},dst={},ro",
                it.replace(&program, "/prometheus")
            )
        });
        let flags = format!(
            "--config prometheus.yml --mount type=tmpfs,dst=/data {}",
            binds.join(" ")
        );
        swarm.line(&format!("{TOOL} --name prometheus {flags} {INFINITE} /prometheus --config.file=/prometheus.yml --storage.tsdb.path=/data")).ok();
        let (_client, port) = forward(&swarm, "prometheus", 9090);
        let targets = || {
            get(port, "/api/v1/targets")
                .map(|answer| answer.body)
                .unwrap_or_default()
        };
        let wanted = [
            "task_slot\":\"2\"",
            "network_name\":\"net\"",
            "service_name\":\"app\"",
            "node_role\":\"manager\"",
        ];
        until_value("the targets", targets, |found| {
            wanted.iter().all(|it| found.contains(it))
        });
    }
}
