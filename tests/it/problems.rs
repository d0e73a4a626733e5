//! Each kind of problem: from its real fault to the message, and by its command to the end.

use crate::harness::containers::{INFINITE, infinite};
use crate::harness::inbox::{Inbox, hurried};
use crate::harness::project::{PATIENT, Project};
use crate::harness::{
    Cluster, Managers, Node, Prerequisite::Program, Root, Setup, SmallDisk, WAN, Workload,
    free_tcp_port, guest, guest_path, load_everywhere, require, until, until_value,
};
use crate::strict::volume_backups::{back_up, set_labels, with_repository};
use serde_json::Value;
use std::fs;
use std::net::TcpListener;
use wsw_api::problem::Kind;

fn manager() -> Node {
    Node::swarm_with(hurried(Setup::default()))
}

fn cluster(workers: usize) -> Cluster {
    let mut cluster = Cluster {
        manager: manager(),
        workers: Vec::new(),
    };
    for _ in 0..workers {
        let worker = Cluster::apart_with(&[]);
        cluster.join(&worker);
        cluster.workers.push(worker);
    }
    cluster.wait_states(&["ready"], workers + 1);
    cluster
}

fn wait_well(manager: &Node) {
    until_value("no problem", || manager.problems(), Vec::is_empty);
}

#[test]
fn every_kind_has_a_test() {
    let tests = [
        include_str!("problems.rs"),
        include_str!("long/problems_routes.rs"),
        include_str!("alerts.rs"),
        include_str!("front_door/addresses.rs"),
        include_str!("recovery.rs"),
        include_str!("recovery/long.rs"),
        include_str!("strict/sources.rs"),
        include_str!("strict/followed_tags.rs"),
        include_str!("strict/failover/leases.rs"),
        include_str!("strict/failover/standbys.rs"),
        include_str!("strict/failover/standbys/long.rs"),
    ]
    .concat();
    for kind in Kind::ALL {
        assert!(tests.contains(&format!("{:?}", kind.as_str())), "{kind:?}");
    }
}

/// Name of a service, its problem, its flags and program, and the value in its command.
type Case<'a> = (&'a str, &'a str, &'a str, &'a [&'a str], &'a str);

/// Follows the problems of many services at once. `repair` comes before their commands.
fn follow_all(manager: &Node, cases: &[Case<'_>], further: &[&Value], repair: impl FnOnce()) {
    for (name, _, flags, program, _) in cases {
        let create = format!(
            "service create -d --name {name} --stop-grace-period 0s --restart-delay 2s {flags}"
        );
        manager.line_with(create.trim_end(), &[program]).ok();
    }
    let problems: Vec<Value> = cases
        .iter()
        .map(|(name, kind, ..)| manager.problem(name, kind))
        .collect();
    let inbox = Inbox::start();
    inbox.subscribe(manager);
    let all = || problems.iter().chain(further.iter().copied());
    all().for_each(|it| inbox.wait_status(it, "open"));
    let messages = format!(
        "{:?}",
        inbox
            .received("all")
            .iter()
            .map(|it| &it.body)
            .collect::<Vec<_>>()
    );
    assert!(
        !messages.contains("hunter2") && !messages.contains("/no/where"),
        "{messages}"
    );
    assert_eq!(manager.line("doctor").code, 1);
    repair();
    for (problem, (.., value)) in problems.iter().zip(cases) {
        let words = ["SIZE", "COMMAND", "OPTIONS", "IMAGE"].map(|word| (word, *value));
        manager.fix(problem, &words).ok();
    }
    further
        .iter()
        .for_each(|it| drop(manager.fix(it, &[]).ok()));
    all().for_each(|it| inbox.wait_status(it, "resolved"));
    wait_well(manager);
}

#[test]
fn of_containers() {
    require!(Root);
    let manager = manager();
    manager
        .line(&format!(
            "load -i {}",
            infinite(manager.directory()).display()
        ))
        .ok();
    let shared = manager.directory().join("shared");
    fs::create_dir(&shared).unwrap();
    let mount = format!("--mount type=bind,src={},dst=/m", shared.display());
    let sh = |script| [INFINITE, "sh", "-c", script];
    let create = format!(
        "service create -q --name paused --stop-grace-period 0s --restart-delay 100ms {mount} {INFINITE}"
    );
    manager.line(&create).ok();
    let once = "sh -c 'mkdir /m/once && exit 1; exec sleep 1000'";
    manager
        .line_with("service update -d paused --args", &[&[once]])
        .ok();
    let paused = manager.problem("paused", "update paused");
    let check = "--health-interval 200ms --health-retries 1";
    let (job, slow) = (
        format!("--mode replicated-job --restart-condition none {mount}"),
        format!("{check} --health-start-period 1h --health-cmd false"),
    );
    let hog = "a=x; for i in $(seq 24); do a=$a$a; done; exec sleep 1000";
    // It exits with 0 when it is stopped for its health.
    let polite = sh("trap 'exit 0' TERM; sleep 1000 & wait");
    let sick = format!("{check} --restart-condition on-failure --stop-grace-period 9s");
    let sick_program = [&["--health-cmd", "echo hunter2; false"][..], &polite].concat();
    let cases: [Case<'_>; 7] = [
        (
            "hungry",
            "out of memory",
            "--limit-memory 8m",
            &sh(hog),
            "512m",
        ),
        ("sick", "unhealthy", &sick, &sick_program, "true"),
        (
            "crash",
            "crashing",
            "",
            &sh(r#"echo hunter2; test -n "$OK" && exec sleep 1000"#),
            "--env-add OK=1",
        ),
        ("job", "job failed", &job, &sh("test -e /m/ok"), ""),
        (
            "unknown",
            "no image",
            "--no-resolve-image",
            &["127.0.0.1:1/nosuch"],
            INFINITE,
        ),
        (
            "wrong",
            "cannot start",
            "--mount type=bind,src=/no/where,dst=/x",
            &[INFINITE],
            "--mount-rm /x",
        ),
        ("slow", "starting", &slow, &[INFINITE], "--no-healthcheck"),
    ];
    follow_all(&manager, &cases, &[&paused], || {
        fs::write(shared.join("ok"), "").unwrap()
    });
}

#[test]
fn of_wasm_tasks() {
    let manager = manager();
    let (tick, lab) = (guest_path("tick"), guest_path("lab_http"));
    let port = free_tcp_port();
    let _taken = TcpListener::bind(("127.0.0.1", port)).unwrap();
    let publish = format!("--publish {port}:80 --label wsw.alert=1s");
    let sick = "--health-cmd /status/503 --health-interval 200ms --health-retries 1";
    let cases: [Case<'_>; 5] = [
        (
            "crash",
            "crashing",
            "",
            &[&guest_path("files"), "hold:/hunter2:1"],
            "--args wait",
        ),
        ("sick", "unhealthy", sick, &[&lab], "/status/200"),
        (
            "nowhere",
            "no node",
            "--constraint node.role==worker",
            &[&tick],
            "--constraint-rm node.role==worker",
        ),
        ("later", "waiting", "--label wsw.after=nosuch", &[&tick], ""),
        ("taken", "degraded", &publish, &[&lab], "--publish-rm 80"),
    ];
    follow_all(&manager, &cases, &[], || {
        let warning = manager.problem("", "node warning");
        assert!(
            manager
                .fix(&warning, &[])
                .out
                .contains("Fix: free the port")
        );
        let page = manager.api("GET", "/metrics", &[]).body;
        assert!(
            page.contains("wsw_swarm_problems{kind=\"no node\"} 1\n"),
            "{page}"
        );
    });
}

#[test]
fn of_a_release() {
    let (manager, inbox) = (manager(), Inbox::start());
    inbox.subscribe(&manager);
    load_everywhere([&manager], "files", &guest("files"));
    let file = |command| {
        format!(
            "services: {{web: {{image: files, command: '{command}', deploy: *fast, stop_grace_period: 0s}}}}"
        )
    };
    let project = Project::new(&file("wait"));
    project.deploy(&manager).ok();
    project.compose(&file("hold:/missing:1").replace("*fast", PATIENT));
    project.deploy(&manager).failed();
    let problem = manager.problem("app", "release failed");
    inbox.wait_status(&problem, "open");
    assert_eq!(problem["Fix"], "wsw deploy");
    project.compose(&file("wait"));
    project.deploy(&manager).ok();
    inbox.wait_status(&problem, "resolved");
    assert_eq!(manager.releases(), "1 complete, 2 rolled back, 3 complete");
}

fn of_a_dead_home(workload: Workload) {
    require!(Program("restic"));
    let (mut cluster, _) = with_repository(workload.database_on(cluster(2), &[]), &[]);
    let (inbox, other) = (Inbox::start(), cluster.workers[1].id());
    let home = cluster.workers[0].id();
    back_up(&cluster.manager);
    cluster.set_heartbeat("1s");
    cluster.workers[0].kill();
    let manager = &cluster.manager;
    cluster.wait_state(&home, "down");
    cluster.set_heartbeat("10s");
    let (down, db) = (
        manager.problem(&home, "node down"),
        manager.problem("db", "no volume"),
    );
    let why = manager.line("service why db").ok();
    assert!(
        why.contains("Problem: no volume: volume data is on"),
        "{why}"
    );
    inbox.subscribe(manager);
    inbox.wait_status(&down, "open");
    assert_eq!(
        manager.problem("db", "no volume")["Messages"],
        format!("part of node {home}")
    );
    // Without an alert for its cause, the effect gets one.
    manager
        .line(&format!("node update --label-add wsw.alert=off {home}"))
        .ok();
    inbox.follow(manager, &db, || (), &[("NODE", &other)]);
    inbox.clear();
    manager
        .line(&format!("node update --label-rm wsw.alert {home}"))
        .ok();
    inbox.follow(manager, &down, || (), &[]);

    manager.line("service scale db=0").ok();
    cluster.workers[1].terminate();
    fs::remove_dir_all(cluster.workers[1].volume("data").parent().unwrap()).unwrap();
    cluster.workers[1].restart();
    let manager = &cluster.manager;
    manager.line("service scale -d db=1").ok();
    inbox.follow(
        manager,
        &manager.problem("data", "volume lost"),
        || (),
        &[("NODE", &other)],
    );
    wait_well(manager);
}

fn of_a_failing_backup(workload: Workload, schedule: &str, kind: &str) {
    require!(Program("restic"));
    let (cluster, directory) = with_repository(workload.database_on(cluster(2), &[]), &[schedule]);
    let (manager, inbox) = (&cluster.manager, Inbox::start());
    set_labels(manager, &[".pause=1m"]);
    fs::remove_dir_all(&directory).unwrap();
    manager.line("volume backup data").failed();
    let problem = manager.problem("data", kind);
    assert_eq!(
        manager.line("service ls --format {{.Problem}}").ok().trim(),
        kind
    );
    assert!(
        manager
            .line("doctor")
            .out
            .contains("reason: wsw volume backup data")
    );
    inbox.subscribe(manager);
    let repair = || {
        set_labels(manager, &["=0 3 1 1 *"]);
        until_value(
            "no backup",
            || manager.claim("data"),
            |it| it["Backup"]["SentBytes"].is_null(),
        );
        fs::create_dir(&directory).unwrap();
    };
    inbox.follow(manager, &problem, repair, &[]);
}

mod long {
    use super::*;

    #[test]
    fn of_a_container_whose_home_is_dead() {
        require!(Root);
        of_a_dead_home(Workload::Container);
    }

    #[test]
    fn of_a_wasm_task_whose_home_is_dead() {
        of_a_dead_home(Workload::Wasm);
    }

    #[test]
    fn of_many_nodes() {
        let (mut cluster, inbox) = (cluster(5), Inbox::start());
        let ids: Vec<String> = cluster.workers.iter().map(Node::id).collect();
        let tick = guest_path("tick");
        for (name, flags) in [
            (
                "once",
                "--restart-condition none --constraint node.role==worker".to_owned(),
            ),
            (
                "edge",
                format!(
                    "--label wsw.offline=keep --label wsw.alert=1s --constraint node.id=={}",
                    ids[0]
                ),
            ),
        ] {
            cluster
                .manager
                .line(&format!("service create -q --name {name} {flags} {tick}"))
                .ok();
        }
        cluster.set_heartbeat("1s");
        cluster.workers.iter_mut().for_each(Node::kill);
        let manager = &cluster.manager;
        ids.iter().for_each(|id| cluster.wait_state(id, "down"));
        let problems = [
            ("nodes", "nodes down"),
            ("once", "not running"),
            ("edge", "cut off"),
        ];
        let [many, once, edge] = problems.map(|(name, kind)| manager.problem(name, kind));
        inbox.subscribe(manager);
        [&many, &once, &edge]
            .into_iter()
            .for_each(|it| inbox.wait_status(it, "open"));
        manager.fix(&edge, &[("NODE", &ids[0])]).ok();
        manager.fix(&many, &[("NODES", &ids[1..].join(" "))]).ok();
        manager
            .line("service update -d --constraint-rm node.role==worker once")
            .ok();
        manager.fix(&once, &[]).ok();
        manager.line("service rm edge").ok();
        [&many, &once, &edge]
            .into_iter()
            .for_each(|it| inbox.wait_status(it, "resolved"));
    }

    #[test]
    fn of_managers() {
        let flags = WAN.map(str::to_owned).to_vec();
        let node = |_| {
            Cluster::apart_of(hurried(Setup {
                flags: flags.clone(),
                ..Setup::default()
            }))
        };
        let (mut managers, inbox) = (Managers::with(3, node), Inbox::start());
        inbox.subscribe(&managers.nodes[0]);
        let drain = format!("node update --availability drain {}", managers.ids[2]);
        until_value(
            "the drain",
            || managers.nodes[0].line(&drain).code,
            |code| *code == 0,
        );
        managers.nodes[2].kill();
        let first = &managers.nodes[0];
        inbox.follow(
            first,
            &first.problem(&managers.ids[2], "manager unreachable"),
            || (),
            &[],
        );
        managers.nodes[1].kill();
        let first = &managers.nodes[0];
        // The leader takes this write, and can never commit it.
        let write = ["config", "create", "pending", "/proc/version"];
        let _client =
            crate::harness::Follow::start(&mut first.client(crate::harness::WSW.as_ref(), &write));
        let problem = first.problem("swarm", "no leader");
        inbox.wait_status(&problem, "open");
        first.fix(&problem, &[]).ok();
        inbox.wait_status(&problem, "resolved");
    }

    #[test]
    fn of_a_full_disk_on_the_leader() {
        require!(Root);
        let (disk, inbox) = (SmallDisk::mount(), Inbox::start());
        let setup = Setup {
            data_root: Some(disk.path().join("d")),
            ..Setup::default()
        };
        let manager = Node::swarm_with(hurried(setup));
        inbox.subscribe(&manager);
        let filler = disk.fill();
        let file = fs::OpenOptions::new().write(true).open(&filler).unwrap();
        // Whatever the log can still take, somebody is told.
        until("a message", || {
            inbox
                .received("all")
                .pop()
                .ok_or_else(|| format!("{:?}", manager.problems()))
        });
        file.set_len(file.metadata().unwrap().len() - (4 << 20))
            .unwrap();
        let problem = manager.problem("", "disk full");
        inbox.follow(&manager, &problem, || file.set_len(0).unwrap(), &[]);
    }

    #[test]
    fn of_a_failed_backup() {
        of_a_failing_backup(Workload::Wasm, "=0 3 1 1 *", "backup failed");
    }

    #[test]
    fn overdue_backup_of_a_container() {
        require!(Root);
        of_a_failing_backup(Workload::Container, "=* * * * *", "backup overdue");
    }
}
