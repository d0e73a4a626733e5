//! Moves of volumes: the task follows its data, and a failure leaves both at the old home.

use crate::harness::{
    Cluster, Managers, Net, Node, Release, Root, Setup, SmallDisk, Version, Workload,
    for_each_release, require, sized, until_value,
};
use rustix::fs::XattrFlags;
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt};

/// Flags of a service whose container ignores the request to stop.
const UNTIL_KILLED: [&str; 4] = ["--stop-signal", "TERM", "--stop-grace-period", "1h"];

fn start_move(manager: &Node, to: &str) {
    manager.wsw(&["volume", "move", "-d", "data", to]).ok();
}

fn task_follows_its_files(workload: Workload) {
    let cluster = workload.database(&[]);
    let (manager, [home, target]) = (&cluster.manager, &cluster.workers[..]) else {
        unreachable!()
    };
    let (old, new) = (home.volume("data"), target.volume("data"));
    let sparse = File::create(old.join("sparse")).unwrap();
    sparse.write_all_at(b"end", 1 << 32).unwrap();
    fs::hard_link(old.join("sparse"), old.join("link")).unwrap();
    std::os::unix::fs::symlink("/etc", old.join("outside")).unwrap();
    let has_attribute = rustix::fs::fsetxattr(&sparse, "user.a", b"b", XattrFlags::empty()).is_ok();

    let printed = manager.wsw(&["volume", "move", "data", &target.id()]).ok();
    assert!(
        printed.starts_with("moving to ") && printed.ends_with("\ndata\n"),
        "{printed}"
    );
    target.wait_starts("data", 2);
    let (sparse, link) = (
        fs::metadata(new.join("sparse")).unwrap(),
        fs::metadata(new.join("link")).unwrap(),
    );
    assert_eq!((sparse.len(), sparse.ino()), ((1 << 32) + 3, link.ino()));
    assert!(sparse.blocks() < 1_000);
    assert_eq!(
        fs::read_link(new.join("outside")).unwrap().to_str(),
        Some("/etc")
    );
    let attribute = rustix::fs::getxattr(new.join("link"), "user.a", &mut [0_u8; 8]);
    assert_eq!(attribute.is_ok(), has_attribute);
    until_value(
        "the old copy to be set aside",
        || old.exists(),
        |exists| !exists,
    );

    manager
        .line("service update -d --label-add wsw.volume.move=drain db")
        .ok();
    cluster.set_availability(target, "drain");
    home.wait_starts("data", 3);
    manager.wait_running("db", 1);
}

#[test]
fn container_follows_its_files() {
    require!(Root);
    task_follows_its_files(Workload::Container);
}

#[test]
fn wasm_task_follows_its_files() {
    task_follows_its_files(Workload::Wasm);
}

fn old_workers_keep_their_volume_until_their_upgrade(version: Version) {
    let release = Release::unpack(version, "one-manager");
    let binary = release.binary();
    let old = [(); 2].map(|()| Setup {
        binary: Some(binary.clone()),
        ..Setup::default()
    });
    let mut cluster = Workload::Container.database_on(Cluster::with_workers(old), &[]);
    let running = cluster.manager.wait_running("db", 1);
    let command = format!("volume move data {}", cluster.workers[1].id());
    // Workers from 0.3 on move volumes without an upgrade.
    let upgrades = ["unconfirmed", "ready"].into_iter();
    for (at, words) in upgrades.filter(|_| version < Version::V0_3).enumerate() {
        cluster.manager.wait_claims("{{.Status}}", words);
        let error = cluster.manager.line(&command).failed();
        assert!(at == 0 || error.contains("is too old"), "{error}");
        assert_eq!(cluster.manager.running("db"), running);
        let id = cluster.workers[at].id();
        let sessions = cluster.sessions(&id);
        cluster.workers[at].terminate();
        cluster.workers[at].restart_upgraded();
        until_value(
            "its session",
            || cluster.sessions(&id),
            |now| *now > sessions,
        );
    }
    cluster.manager.wait_claims("{{.Status}}", "ready");
    cluster.manager.line(&command).ok();
    cluster.workers[1].wait_starts("data", 2);
}

for_each_release!(long: old_workers_keep_their_volume_until_their_upgrade);

/// Three managers; the task runs on the second. A container stops only when it is killed.
fn three(managers: Managers, workload: Workload) -> Managers {
    let [leader, home, target] = &managers.nodes[..] else {
        unreachable!()
    };
    leader.line("swarm update --dispatcher-heartbeat 5s").ok();
    workload.load([home, target]);
    let flags = ["--constraint", &format!("node.id!={}", managers.ids[0])];
    let set = |availability| {
        leader
            .wsw(&[
                "node",
                "update",
                "--availability",
                availability,
                &managers.ids[2],
            ])
            .ok()
    };
    set("pause");
    workload.create(
        leader,
        "db",
        "source=data",
        &[&UNTIL_KILLED[..], &flags].concat(),
    );
    home.wait_starts("data", 1);
    leader.wait_running("db", 1);
    set("active");
    managers
}

fn kill_task(node: &Node) {
    for container in node.line("ps -q").ok().lines() {
        node.wsw(&["kill", container]);
    }
}

/// Begins a move from the second node to the third, and holds it in a phase. The target's daemon is
/// stopped then. The file `rows` changes as late as the phase allows.
fn hold(managers: &Managers, phase: &str) {
    let [leader, home, target] = &managers.nodes[..] else {
        unreachable!()
    };
    let rows = home.volume("data").join("rows");
    fs::write(&rows, "few").unwrap();
    target.hold(phase == "copying");
    start_move(leader, &managers.ids[2]);
    if phase != "copying" {
        leader.wait_phase("data", Some("stopping"));
        target.hold(true);
    }
    fs::write(rows, "all").unwrap();
    if phase == "finishing" {
        kill_task(home);
    }
    leader.wait_phase("data", Some(phase));
}

/// Waits for the end of the move. Returns the node on which the task runs with all its data.
fn outcome(managers: &Managers) -> usize {
    let [leader, home, _] = &managers.nodes[..] else {
        unreachable!()
    };
    let over = || {
        let claim = leader.claim("data");
        // The task that a move has told to stop.
        if leader.running("db").is_empty() && claim["NodeID"] == managers.ids[1] {
            let stopping = leader.tasks("db").into_iter().filter(|task| {
                task["DesiredState"] == "shutdown" && task["Status"]["State"] == "running"
            });
            for task in stopping {
                home.wsw(&[
                    "kill",
                    task["Status"]["ContainerStatus"]["ContainerID"]
                        .as_str()
                        .unwrap(),
                ]);
            }
        }
        claim
    };
    let claim = until_value("the end of the move", over, |claim| {
        claim["Status"] == "ready" && leader.running("db").len() == 1
    });
    let at = managers
        .ids
        .iter()
        .position(|id| claim["NodeID"] == *id)
        .unwrap();
    assert_eq!(claim["MoveError"] == "", at == 2, "{claim}");
    assert_eq!(managers.nodes[at].local().len(), 1);
    assert_eq!(
        fs::read(managers.nodes[at].volume("data").join("rows")).unwrap(),
        b"all"
    );
    at
}

/// Kills the leader (0), the home (1) or the target (2) in a phase.
fn survives_kill(workload: Workload, victim: usize, phase: &str) {
    let mut managers = three(Managers::of(3), workload);
    hold(&managers, phase);
    managers.nodes[victim].kill();
    if victim != 2 {
        managers.nodes[2].hold(false);
    }
    managers.nodes[victim].restart();
    managers.wait_settled(0, 3);
    let at = outcome(&managers);
    assert!(victim != 0 || at == 2, "a move needs no particular leader");
}

/// Runs both early phases of a container, and the one that a Wasm task can be held in.
fn survives_early_kills(victim: usize) {
    require!(Root);
    survives_kill(Workload::Container, victim, "copying");
    survives_kill(Workload::Container, victim, "stopping");
    survives_kill(Workload::Wasm, victim, "copying");
}

mod long {
    use super::*;

    #[test]
    fn target_has_the_image_before_the_task_stops() {
        require!(Root);
        let cluster = Workload::Container.database(&UNTIL_KILLED);
        let (manager, target) = (&cluster.manager, &cluster.workers[1]);
        let image = target.line("images -q").ok();
        target.wsw(&["rmi", image.trim()]).ok();
        start_move(manager, &target.id());
        manager.wait_phase("data", Some("stopping"));
        assert_eq!(target.line("images -q").ok(), image);
        kill_task(&cluster.workers[0]);
        target.wait_starts("data", 2);
    }

    #[test]
    fn many_small_files() {
        crate::harness::multiply_limits(sized(1, 16));
        let cluster = Workload::Wasm.database(&[]);
        let directories = sized(2, 1_000);
        let file =
            |node: &Node, directory, file| node.volume("data").join(format!("{directory}/{file}"));
        let all =
            || (0..directories).flat_map(|directory| (0..1_000).map(move |file| (directory, file)));
        for (directory, number) in all() {
            let path = file(&cluster.workers[0], directory, number);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{directory} {number}")).unwrap();
        }
        start_move(&cluster.manager, &cluster.workers[1].id());
        assert_eq!(cluster.manager.wait_phase("data", None)["MoveError"], "");
        cluster.workers[1].wait_starts("data", 2);
        for (directory, number) in all() {
            let content = fs::read_to_string(file(&cluster.workers[1], directory, number)).unwrap();
            assert_eq!(content, format!("{directory} {number}"));
        }
    }

    #[test]
    fn refused_move_leaves_the_task_running() {
        require!(Root);
        let disk = SmallDisk::mount();
        let small = Setup {
            data_root: Some(disk.path().join("root")),
            ..Setup::default()
        };
        let cluster =
            Workload::Container.database_on(Cluster::with_workers([Setup::default(), small]), &[]);
        let (manager, [home, target]) = (&cluster.manager, &cluster.workers[..]) else {
            unreachable!()
        };
        let running = manager.wait_running("db", 1);
        let refused = |node: &Node, words: &str| {
            let error = manager
                .wsw(&["volume", "move", "data", &node.id()])
                .failed();
            assert!(error.contains(words), "{error}");
            assert_eq!(manager.running("db"), running);
        };
        refused(home, "is its home");
        refused(manager, "is not available for new tasks");

        target.line("volume create data").ok();
        refused(target, "the target has another volume data");
        target.line("volume rm data").ok();

        home.line("run -d --name guest -v data:/data eon01/infinite")
            .ok();
        refused(target, "the standalone container guest uses it");
        home.line("rm -f guest").ok();

        fs::write(home.volume("data").join("large"), vec![1; 60 << 20]).unwrap();
        refused(target, "and the disk has");
    }

    #[test]
    fn kill_of_the_leader_in_the_last_pass() {
        require!(Root);
        survives_kill(Workload::Container, 0, "finishing");
    }

    #[test]
    fn kill_of_the_home_in_the_last_pass() {
        require!(Root);
        survives_kill(Workload::Container, 1, "finishing");
    }

    #[test]
    fn kill_of_the_target_in_the_last_pass() {
        require!(Root);
        survives_kill(Workload::Container, 2, "finishing");
    }

    #[test]
    fn early_kills_of_the_leader() {
        survives_early_kills(0);
    }

    #[test]
    fn early_kills_of_the_home() {
        survives_early_kills(1);
    }

    #[test]
    fn early_kills_of_the_target() {
        survives_early_kills(2);
    }

    #[test]
    fn disk_that_fills_during_the_copy_leaves_the_task_at_home() {
        require!(Root);
        let disk = SmallDisk::mount();
        let small = Setup {
            data_root: Some(disk.path().join("root")),
            ..Setup::default()
        };
        let cluster = Cluster::with_workers([Setup::default(), small]);
        let cluster = Workload::Container.database_on(cluster, &UNTIL_KILLED);
        let (manager, [home, target]) = (&cluster.manager, &cluster.workers[..]) else {
            unreachable!()
        };
        start_move(manager, &target.id());
        manager.wait_phase("data", Some("stopping"));
        fs::write(home.volume("data").join("large"), vec![1; 60 << 20]).unwrap();
        kill_task(home);
        let error = manager.wait_phase("data", None)["MoveError"].to_string();
        assert!(error.contains("its copy needs more space"), "{error}");
        home.wait_starts("data", 2);
        let free = || rustix::fs::statvfs(disk.path()).map(|disk| disk.f_bavail * disk.f_frsize);
        until_value(
            "the target's space",
            || free().unwrap(),
            |free| *free > 16 << 20,
        );
    }

    #[test]
    fn partition_or_cancellation_leaves_the_task_at_home() {
        require!(Root);
        let net = Net::of(3);
        let managers = three(Managers::on(&net, 3), Workload::Container);
        let [leader, _, target] = &managers.nodes[..] else {
            unreachable!()
        };
        hold(&managers, "copying");
        leader.line("volume cancel data").ok();
        target.hold(false);
        assert_eq!(outcome(&managers), 1);

        hold(&managers, "finishing");
        net.isolate(2);
        target.hold(false);
        assert_eq!(outcome(&managers), 1);
    }
}
