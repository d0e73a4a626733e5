//! Nodes that run their tasks while no manager answers, and machines that power off. Requires root.

use crate::harness::overlay::{SERVER, tun};
use crate::harness::{
    Cluster, Net, Node, Root, WAIT_TIMEOUT, Workload, free_tcp_port, get_from, guest, kill,
    require, stays, until, until_value,
};
use rustix::process::Signal;
use std::fs;
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

const KEEP: [&str; 2] = ["--label", "wsw.offline=keep"];

/// A drained manager and two workers, of which the second is paused.
fn fleet(net: &Net) -> Cluster {
    let manager = net.node(0, &[]);
    manager.line("swarm init").ok();
    let mut cluster = Cluster {
        manager,
        workers: Vec::new(),
    };
    for host in [1, 2] {
        let key = cluster.manager.directory().join(format!("key{host}"));
        let worker = net.node(host, &["--offline-key", &key.to_string_lossy()]);
        cluster.join(&worker);
        cluster.workers.push(worker);
    }
    cluster.wait_states(&["ready"], 3);
    cluster.set_heartbeat("10s");
    cluster.set_availability(&cluster.manager, "drain");
    cluster.set_availability(&cluster.workers[1], "pause");
    cluster
}

/// Cuts the first worker off, and waits until it is down.
fn cut_off(cluster: &Cluster, net: &Net) {
    let id = cluster.workers[0].id();
    cluster.set_availability(&cluster.workers[1], "active");
    cluster.set_heartbeat("1s");
    net.isolate(1);
    cluster.wait_state(&id, "down");
    cluster.set_heartbeat("10s");
}

fn ps(manager: &Node, service: &str) -> String {
    let ps = "service ps --no-trunc --format {{.DesiredState}}:{{.Error}}";
    manager.line_with(ps, &[&[service]]).ok()
}

fn kill_tasks(node: &Node) {
    for container in node.line("ps -q").ok().lines() {
        node.wsw(&["kill", container]).ok();
    }
}

fn task_stays_with_its_node(workload: Workload) {
    require!(Root);
    let net = Net::of(3);
    let mut cluster = fleet(&net);
    workload.load(cluster.nodes());
    let manager = &cluster.manager;
    let cache = |name: &str| format!("source={name},volume-label=wsw.volume.scope=node");
    workload.create(manager, "kept", &cache("kept"), &[]);
    workload.create(
        manager,
        "plain",
        &cache("plain"),
        &["--label", "wsw.offline=replace"],
    );
    let task = manager.wait_running("kept", 1).into_keys().next().unwrap();
    manager.wait_running("plain", 1);
    manager.line("swarm update --offline keep").ok();
    let stored = cluster.workers[0].data_root().join("tasks/offline");
    until_value(
        "the setting to arrive",
        || stored.exists(),
        |exists| *exists,
    );

    cut_off(&cluster, &net);
    cluster.workers[1].wait_starts("plain", 1);
    assert_eq!(
        ps(manager, "kept"),
        "Running:\"its node is offline, and keeps it\"\n"
    );
    kill_tasks(&cluster.workers[0]);
    cluster.workers[0].wait_starts("kept", 2);
    cluster.workers[0].lose_power();
    cluster.workers[0].restart();
    cluster.workers[0].wait_starts("kept", 3);
    cluster.workers[0].wait_starts("plain", 1);

    net.heal();
    let manager = &cluster.manager;
    manager.wait_reason(
        "kept",
        "restarted offline 2 times, last after task: lost when",
    );
    assert_eq!(
        manager
            .wait_running("kept", 1)
            .into_keys()
            .collect::<Vec<_>>(),
        [task]
    );

    // The managers' state wins.
    cut_off(&cluster, &net);
    cluster.set_availability(&cluster.workers[0], "drain");
    cluster.workers[1].wait_starts("kept", 1);
    net.heal();
    cluster.wait_idle(0);
    until_value(
        "the stored copy to go",
        || stored.exists(),
        |exists| !exists,
    );
}

fn removed_node_stops_and_forgets(workload: Workload) {
    require!(Root);
    let net = Net::of(3);
    let cluster = fleet(&net);
    let (manager, worker) = (&cluster.manager, &cluster.workers[0]);
    workload.load([manager, worker]);
    workload.create(manager, "kept", "source=data", &KEEP);
    worker.wait_starts("data", 1);
    let stored = worker.data_root().join("tasks/offline");
    let is_stored = || stored.exists();
    until_value("the stored copy", is_stored, |exists| *exists);
    let id = worker.id();
    net.isolate(1);
    manager.wsw(&["node", "rm", "--force", &id]).ok();
    net.heal();
    cluster.wait_idle(0);
    until_value("the stored copy to go", is_stored, |exists| !exists);
    worker.line("volume prune -af").ok();
    worker.wait_starts("data", 1);
}

#[test]
fn container_stays_with_its_node() {
    task_stays_with_its_node(Workload::Container);
}

#[test]
fn wasm_task_stays_with_its_node() {
    task_stays_with_its_node(Workload::Wasm);
}

#[test]
fn bad_labels_are_refused_by_name() {
    let node = Node::swarm();
    for (line, words) in [
        (
            "swarm update --offline stay",
            "label wsw.offline: \"stay\" is not valid; use replace or keep",
        ),
        (
            "service create -d --no-resolve-image -l wsw.offline.secrets=1 app",
            "use memory or disk",
        ),
        (
            "service create -d --no-resolve-image --mode global-job -l wsw.offline=keep app",
            "a job needs a manager",
        ),
    ] {
        let error = node.line(line).failed();
        assert!(error.contains(words), "{error}");
    }
}

#[test]
fn poweroff_lets_a_wasm_task_finish_its_request() {
    let mut node = Node::swarm();
    let port = free_tcp_port();
    let create = format!("service create -q --stop-grace-period 1h --name lab -p {port}:80");
    node.line_with(&create, &[&[&guest("lab_http").to_string_lossy()]])
        .ok();
    let mut client = TcpStream::connect((node.addr(), port)).unwrap();
    client.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let head = "POST /echo HTTP/1.1\r\nHost: lab\r\nConnection: close\r\nContent-Length: 4\r\n\r\n";
    client.write_all(head.as_bytes()).unwrap();
    // The guest has the request once its answer begins.
    client.read_exact(&mut [0]).unwrap();

    kill(node.pid(), Signal::POWER);
    let ask = || get_from((node.addr(), port).into(), "/ignore").ok();
    until_value("the end of new requests", ask, Option::is_none);
    client.write_all(b"last").unwrap();
    let answer = io::read_to_string(client).unwrap();
    assert!(answer.contains("last"), "{answer}");
    assert_eq!(node.terminate(), Some(0));
}

mod long {
    use super::*;

    #[test]
    fn removed_node_stops_its_containers() {
        removed_node_stops_and_forgets(Workload::Container);
    }

    #[test]
    fn removed_node_stops_its_wasm_tasks() {
        removed_node_stops_and_forgets(Workload::Wasm);
    }

    #[test]
    fn application_starts_after_a_reboot_without_a_manager() {
        require!(Root, tun());
        let net = Net::of(3);
        let mut cluster = fleet(&net);
        Workload::Container.load(cluster.nodes());
        let manager = &cluster.manager;
        cluster.set_availability(&cluster.workers[1], "active");
        manager.line("network create -d overlay net").ok();
        manager.create_secret("word", "hunter2");
        let file = manager.directory().join("page");
        fs::write(&file, "settings").unwrap();
        manager
            .line(&format!("config create page {}", file.display()))
            .ok();
        let create = |name: &str, flags: &str, program: &[&str]| {
            let create =
                format!("service create -q --mode global --network net --name {name} {flags}");
            manager.line_with(&create, &[&KEEP, program]).ok();
        };
        let server = ["eon01/infinite", "sh", "-c", SERVER];
        create(
            "db",
            "--secret source=word,target=/www/word --label wsw.offline.secrets=disk",
            &server,
        );
        create(
            "web",
            "-p 8080:80 --config source=page,target=/www/page",
            &server,
        );
        create(
            "hello",
            "-p 8090:80",
            &[&guest("hello_http").to_string_lossy()],
        );
        manager.create_secret("other", "swordfish");
        create("waits", "--secret other", &server);
        let host = &net.hosts[1];

        cut_off(&cluster, &net);
        cluster.workers[0].lose_power();
        let files = fs::read(cluster.workers[0].data_root().join("tasks/offline")).unwrap();
        let text = String::from_utf8_lossy(&files);
        assert!(
            text.contains("settings") && !text.contains("hunter2") && !text.contains("swordfish")
        );
        cluster.workers[0].restart();
        let worker = &cluster.workers[0];
        let page =
            |port: u16, path| until("an answer", || host.get((host.v4, port).into(), path)).body;
        assert_eq!(page(8080, "/page"), "settings");
        assert!(page(8090, "/").contains("hello"));
        let web = worker.line("ps -q -f name=web").ok();
        let load = || {
            worker
                .line(&format!(
                    "exec {} busybox timeout 5 wget -qO- http://db/word",
                    web.trim()
                ))
                .out
        };
        until_value("the secret", load, |page| page == "hunter2");
        // The virtual IP leads to no task of the other worker.
        (0..6).for_each(|_| assert_eq!(load(), "hunter2"));
        assert_eq!(worker.line("ps -q -f name=waits").ok(), "");

        let manager = &cluster.manager;
        manager
            .line("service update -q --env-add VERSION=2 web")
            .ok();
        assert_eq!(worker.line("ps -q -f name=web").ok(), web);
        net.heal();
        let version = || {
            let web = worker.line("ps -q -f name=web").ok();
            worker
                .line_with("exec", &[&[web.trim(), "sh", "-c", "echo $VERSION"]])
                .out
        };
        until_value("the update", version, |version| version == "2\n");
        manager.wait_running("waits", 2);
    }

    #[test]
    fn wasm_task_has_its_config_secret_and_neighbour_after_a_reboot() {
        require!(Root, tun());
        let net = Net::of(3);
        let mut cluster = fleet(&net);
        let manager = &cluster.manager;
        manager.line("network create -d overlay net").ok();
        manager.create_secret("word", "hunter2");
        let file = manager.directory().join("page");
        fs::write(&file, "settings").unwrap();
        manager
            .line(&format!("config create page {}", file.display()))
            .ok();
        for flags in [
            "--name db --secret word --label wsw.offline.secrets=disk",
            "--name web -p 8080:80 --config source=page,target=/etc/page",
        ] {
            let create = format!("service create -q --network net {flags}");
            let lab = guest("lab_http");
            manager
                .line_with(&create, &[&KEEP, &[&lab.to_string_lossy()]])
                .ok();
        }

        cut_off(&cluster, &net);
        cluster.workers[0].lose_power();
        cluster.workers[0].restart();
        let host = &net.hosts[1];
        for (path, content) in [
            ("/file/etc/page", "settings"),
            ("/fetch/db/file/run/secrets/word", "hunter2"),
        ] {
            let page = || Some(host.get((host.v4, 8080).into(), path).ok()?.body);
            until_value(path, page, |page| page.as_deref() == Some(content));
        }
    }

    #[test]
    fn task_never_starts_offline_without_its_data() {
        require!(Root);
        let net = Net::of(3);
        let mut cluster = fleet(&net);
        Workload::Wasm.load(cluster.nodes());
        for name in ["lost", "whole"] {
            Workload::Wasm.create(&cluster.manager, name, &format!("source={name}"), &KEEP);
            cluster.manager.wait_running(name, 1);
        }
        cut_off(&cluster, &net);
        let worker = &mut cluster.workers[0];
        worker.lose_power();
        let lost = worker.data_root().join("volumes/lost");
        fs::remove_dir_all(&lost).unwrap();
        worker.restart();
        worker.wait_starts("whole", 2);
        stays(
            "the missing volume",
            Duration::from_secs(1),
            || match lost.exists() {
                true => Err("it was created again".into()),
                false => Ok(()),
            },
        );
        net.heal();
        cluster
            .manager
            .wait_claims("{{.Name}} {{.Status}}", "lost lost\nwhole ready");
    }

    #[test]
    fn poweroff_gives_everything_its_stop_signal_and_grace_period() {
        require!(Root);
        let net = Net::of(3);
        let mut cluster = fleet(&net);
        Workload::Container.load(cluster.nodes());
        Workload::Wasm.load(cluster.nodes());
        let (manager, worker) = (&cluster.manager, &cluster.workers[0]);
        let script = "trap 'until [ -e /data/go ]; do busybox usleep 20000; done; printf y >>/data/stops; exit' USR1; printf x >>/data/starts; tail -f /dev/null & wait";
        let program = [
            "--stop-signal",
            "USR1",
            "eon01/infinite",
            "sh",
            "-c",
            script,
        ];
        let create =
            "service create -q --stop-grace-period 1h --label wsw.volume.scope=node --name";
        manager
            .line_with(
                create,
                &[&["moves", "--mount", "source=moves,target=/data"], &program],
            )
            .ok();
        manager
            .line_with(
                create,
                &[
                    &["kept", "--mount", "source=kept,target=/data"],
                    &KEEP,
                    &program,
                ],
            )
            .ok();
        worker
            .line_with(
                "run -d --restart unless-stopped --stop-timeout 3600 -v single:/data",
                &[&program],
            )
            .ok();
        Workload::Wasm.create(manager, "guest", "source=guest", &KEEP);
        let volumes = ["moves", "kept", "single"];
        volumes
            .iter()
            .chain(&["guest"])
            .for_each(|name| worker.wait_starts(name, 1));
        manager.wait_running("guest", 1);
        cluster.set_heartbeat("1m");
        cluster.set_availability(&cluster.workers[1], "active");

        kill(worker.pid(), Signal::POWER);
        cluster.workers[1].wait_starts("moves", 1);
        until_value(
            "the Wasm task's exit",
            || worker.line("ps -q").ok(),
            |all| all.lines().count() == 3,
        );
        volumes
            .iter()
            .for_each(|name| fs::write(worker.volume(name).join("go"), "").unwrap());
        let worker = &mut cluster.workers[0];
        assert_eq!(worker.terminate(), Some(0));
        for name in volumes {
            assert_eq!(fs::read(worker.volume(name).join("stops")).unwrap(), b"y");
        }

        net.isolate(1);
        worker.lose_power();
        worker.restart();
        ["kept", "single", "guest"]
            .iter()
            .for_each(|name| worker.wait_starts(name, 2));
        worker.wait_starts("moves", 1);
    }
}
