//! Copies of volumes that the swarm does not expect, and those that a node makes itself.

use crate::harness::{
    Cluster, Node, Prerequisite::Program, Root, Setup, SmallDisk, Workload, require, until_value,
};
use crate::strict::volume_backups::{back_up, rows, with_repository};
use serde_json::Value;
use std::fs;

const STATUS: &str = "{{.Status}}";

/// Names and sizes of the copies that `system df` counts beside the volumes.
fn own_copies(node: &Node) -> Vec<(String, u64)> {
    let usage = node.json("/system/df");
    let row = |volume: &Value| {
        let name = volume["Name"].as_str().filter(|it| it.starts_with('.'))?;
        Some((name.to_owned(), volume["UsageData"]["Size"].as_u64()?))
    };
    let volumes = usage["Volumes"].as_array().unwrap();
    volumes.iter().filter_map(row).collect()
}

fn prune(node: &Node) {
    for command in ["system prune -f --volumes", "volume prune -af"] {
        node.line(command).ok();
    }
}

fn data_survives_a_new_id(workload: Workload) {
    let cluster = workload.database(&[]);
    let (manager, home) = (&cluster.manager, &cluster.workers[0]);
    home.line("swarm leave").ok();
    prune(home);
    cluster.join(home);
    let claim = format!("volume claim data {}", home.id());
    manager.wait_reason("db", &format!("has its data: use it with `wsw {claim}`"));
    manager.wait_claims(STATUS, "node down\nunclaimed copy");
    prune(home);
    let refused = manager.line(&claim).failed();
    assert!(refused.contains("use --force"), "{refused}");
    manager.line(&format!("{claim} --force")).ok();
    home.wait_starts("data", 2);
    manager.wait_claims(STATUS, "ready");
}

#[test]
fn data_of_a_container_survives_a_new_id() {
    require!(Root);
    data_survives_a_new_id(Workload::Container);
}

#[test]
fn data_of_a_wasm_task_survives_a_new_id() {
    data_survives_a_new_id(Workload::Wasm);
}

mod long {
    use super::*;

    #[test]
    fn released_volume_is_kept_and_found_again() {
        let cluster = Workload::Wasm.database(&[]);
        let (manager, home) = (&cluster.manager, &cluster.workers[0]);
        manager.line("service rm db").ok();
        cluster.wait_idle(0);
        manager.line("volume release data").ok();
        manager.wait_claims(STATUS, "unclaimed copy");
        prune(home);
        cluster.set_availability(home, "pause");
        Workload::Wasm.create(manager, "db", "source=data", &[]);
        manager.wait_reason("db", "which is paused");
        cluster.set_availability(home, "active");
        home.wait_starts("data", 2);
        manager.wait_claims(STATUS, "ready");
    }

    #[test]
    fn restored_swarm_finds_the_volume_that_has_moved() {
        let cluster = Workload::Wasm.database(&[]);
        let (manager, [home, target]) = (&cluster.manager, &cluster.workers[..]) else {
            unreachable!()
        };
        manager.line("service scale -d db=0").ok();
        cluster.wait_idle(0);
        let file = manager.directory().join("swarm.backup");
        manager
            .line(&format!("swarm backup {}", file.display()))
            .ok();
        manager.wsw(&["volume", "move", "data", &target.id()]).ok();
        manager.line("service scale -d db=1").ok();
        target.wait_starts("data", 2);

        manager.line("swarm leave --force").ok();
        manager
            .line(&format!("swarm restore {}", file.display()))
            .ok();
        manager.line("swarm confirm --all").ok();
        let list = || {
            manager
                .line("volume ls --cluster --format {{.Status}}")
                .ok()
        };
        until_value("all copies", list, |list| {
            list.starts_with("outdated\n")
                && list.contains("newer copy")
                && list.contains("set aside")
        });
        cluster.wait_idle(1);
        cluster.workers.iter().for_each(prune);
        manager.line("service scale -d db=1").ok();
        let claim = format!("volume claim data {}", target.id());
        manager.wait_reason(
            "db",
            &format!("has a newer copy: use it with `wsw {claim}`"),
        );
        manager.line(&format!("{claim} --force")).ok();
        target.wait_starts("data", 3);

        let [(old, _)] = &own_copies(home)[..] else {
            panic!("the old home has one copy")
        };
        home.wsw(&["volume", "rm", old]).ok();
        manager.wait_claims(STATUS, "ready");
    }

    #[test]
    fn volume_moves_back_over_an_older_copy() {
        let cluster = Workload::Wasm.database(&[]);
        let (manager, [home, other]) = (&cluster.manager, &cluster.workers[..]) else {
            unreachable!()
        };
        manager
            .wsw(&["volume", "claim", "-f", "data", &other.id()])
            .ok();
        other.wait_starts("data", 1);
        manager.wait_claims(STATUS, "ready\nolder copy");
        fs::write(other.volume("data").join("rows"), "new").unwrap();
        manager.wsw(&["volume", "move", "data", &home.id()]).ok();
        home.wait_starts("data", 2);
        assert_eq!(rows(home, "data"), "new");
    }

    #[test]
    fn restored_swarm_waits_for_the_node_that_was_made_the_home() {
        let cluster = Workload::Wasm.database(&[]);
        let (manager, [home, other]) = (&cluster.manager, &cluster.workers[..]) else {
            unreachable!()
        };
        // No node is down while one is frozen.
        cluster.set_heartbeat("1m");
        let file = manager.directory().join("swarm.backup");
        let file = file.to_str().unwrap();
        manager.wsw(&["swarm", "backup", file]).ok();
        let claim = format!("volume claim data {}", other.id());
        manager.line(&format!("{claim} --force")).ok();
        other.wait_starts("data", 1);

        other.hold(true);
        manager.line("swarm leave --force").ok();
        manager.wsw(&["swarm", "restore", file]).ok();
        manager.wait_reason("db", "has not said yet whether it has a newer copy");
        other.hold(false);
        manager.wait_reason("db", &format!("newer copy: use it with `wsw {claim}`"));
        home.wait_starts("data", 1);
    }

    #[test]
    fn own_copies_leave_room_for_the_task() {
        require!(Root, Program("restic"));
        let disk = SmallDisk::mount();
        let small = Setup {
            data_root: Some(disk.path().join("root")),
            ..Setup::default()
        };
        let cluster = Cluster::with_workers([small, Setup::default()]);
        let (cluster, _) = with_repository(Workload::Container.database_on(cluster, &[]), &[]);
        let (manager, home) = (&cluster.manager, &cluster.workers[0]);
        let space = rustix::fs::statvfs(disk.path()).unwrap();
        // Two copies fit beside the reserve, and three do not.
        let size = (space.f_bavail * space.f_frsize - (8 << 20)) * 2 / 5;
        let write = |name: &str| fs::write(home.volume("data").join(name), vec![1; size as usize]);
        write("table").unwrap();
        back_up(manager);
        until_value("the shadow to go", || own_copies(home), Vec::is_empty);
        write("index").unwrap();
        let running = manager.wait_running("db", 1);
        for command in ["volume restore -f data", "volume backup data"] {
            let refused = manager.line(command).failed();
            assert!(refused.contains("left to tasks"), "{command}: {refused}");
        }
        assert_eq!(manager.running("db"), running);

        fs::remove_file(home.volume("data").join("index")).unwrap();
        manager.line("volume restore -f data").ok();
        home.wait_starts("data", 2);
        prune(home);
        let old = own_copies(home);
        assert!(matches!(old[..], [(_, bytes)] if bytes >= size), "{old:?}");
        back_up(manager);
        assert!(!own_copies(home).contains(&old[0]));
    }

    fn old_copy_stays_while_the_new_home_is_down(workload: Workload) {
        let disk = SmallDisk::mount();
        let small = Setup {
            data_root: Some(disk.path().join("root")),
            ..Setup::default()
        };
        let cluster = workload.database_on(Cluster::with_workers([small, Setup::default()]), &[]);
        let (manager, [home, target]) = (&cluster.manager, &cluster.workers[..]) else {
            unreachable!()
        };
        let wait_old_copies = |expected: &[&str]| {
            let list = || {
                let format = "{{.Name}}:{{.Status}}";
                let list = manager.wsw(&["volume", "ls", "--cluster", "--format", format]);
                let name = |line: &str| Some(line.split_once(":set aside")?.0.to_owned());
                list.ok().lines().filter_map(name).collect::<Vec<_>>()
            };
            until_value("the old copies", list, |names| names == expected);
        };
        manager.wsw(&["volume", "move", "data", &target.id()]).ok();
        target.wait_starts("data", 2);
        wait_old_copies(&["data"]);
        let id = target.id();
        target.hold(true);
        cluster.wait_state(&id, "down");
        let claim = format!("wsw volume claim data {}", home.id());
        let why = || manager.line("service why db").out;
        until_value("the advice", why, |advice| advice.contains(&claim));

        // The oldest copy is deleted first, so the deletion of a later one shows that it was spared.
        workload.create(manager, "other", "source=later", &[]);
        home.wait_starts("later", 1);
        manager.line("service scale -d db=0 other=0").ok();
        cluster.wait_idle(0);
        cluster.set_availability(manager, "active");
        manager
            .wsw(&["volume", "move", "later", &manager.id()])
            .ok();
        wait_old_copies(&["data", "later"]);
        let space = rustix::fs::statvfs(disk.path()).unwrap();
        let into_the_reserve = space.f_bavail * space.f_frsize - (4 << 20);
        fs::write(disk.path().join("full"), vec![1; into_the_reserve as usize]).unwrap();
        wait_old_copies(&["data"]);

        target.hold(false);
        wait_old_copies(&[]);
    }

    #[test]
    fn old_copy_of_a_container_stays_while_the_new_home_is_down() {
        require!(Root);
        old_copy_stays_while_the_new_home_is_down(Workload::Container);
    }

    #[test]
    fn old_copy_of_a_wasm_task_stays_while_the_new_home_is_down() {
        require!(Root);
        old_copy_stays_while_the_new_home_is_down(Workload::Wasm);
    }
}
