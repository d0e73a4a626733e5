//! Key-value stores of the swarm.

use crate::harness::spin::Lab;
use crate::harness::{
    Cluster, Managers, Node, WSW, guest, run_with_input, sized, until, until_value,
};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

const STORE: &str = "--container-label wsw.wasm.keyvalue=swarm:shop";

/// Sets a flag when it is dropped, so that the threads of a failing test end.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

#[test]
fn guests_and_operators_share_a_store_that_is_backed_up() {
    let cluster = Cluster::of(1);
    let manager = &cluster.manager;
    let (lab, warning) = Lab::create(
        manager,
        "--mode global --container-label wsw.wasm.keyvalue=shop",
        guest("spin_lab"),
    );
    assert!(
        warning.contains("wsw.wasm.keyvalue=swarm:shop"),
        "{warning}"
    );
    manager
        .line("service update -q --container-label-add wsw.wasm.keyvalue=swarm:shop shop")
        .ok();
    let other = lab.at(&cluster.workers[0]);
    until("the worker's port", || other.ask("health", ""));
    manager.line("kv set shop visits 40").ok();
    lab.answers("count", "visits", "41");
    other.answers("swap", "visits", "42");
    other.answers(
        "many",
        "visits none",
        r#"[("visits", Some([52, 50])), ("none", None)]"#,
    );
    other.answers(
        "put",
        &format!("large {}", "x".repeat(256 << 10)),
        "262144 large,visits",
    );
    lab.refuses(
        "put",
        &format!("larger {}", "x".repeat(257 << 10)),
        "larger than",
    );
    let set = ["kv", "set", "-b", "other", "shop", "a/b", "-"];
    assert_eq!(
        run_with_input(&mut manager.client(Path::new(*WSW), &set), b"piped\n").1,
        0
    );
    assert_eq!(manager.line("kv get -b other shop a/b").ok(), "piped\n");
    manager.line("kv rm shop large").ok();
    assert_eq!(
        manager
            .line("kv ls --format {{.Bucket}}:{{.Key}} shop")
            .ok(),
        "default:visits\nother:a/b\n"
    );
    assert!(
        manager
            .line("kv get shop large")
            .failed()
            .contains("no key \"large\"")
    );
    for command in ["kv get shpo visits", "kv rm shpo visits"] {
        let error = manager.line(command).failed();
        assert!(error.contains("no such store: shpo"), "{error}");
    }

    let (backup, restored) = (manager.directory().join("backup"), Cluster::apart());
    manager
        .line(&format!("swarm backup {}", backup.display()))
        .ok();
    manager.line("kv rm -f shop").ok();
    assert_eq!(manager.line("kv ls --format {{.Name}}").ok(), "");
    restored
        .line(&format!("swarm restore {}", backup.display()))
        .ok();
    assert_eq!(restored.line("kv get shop visits").ok(), "42");
}

/// Three managers without tasks, and three workers with one each.
fn counting_swarm() -> (Managers, [Node; 3], Lab) {
    let (managers, workers) = (Managers::of(3), [(); 3].map(|()| Managers::node()));
    workers
        .iter()
        .for_each(|node| managers.join(node, "worker"));
    let flags = format!("{STORE} --mode global --constraint node.role==worker");
    managers.nodes[0]
        .line("swarm update --dispatcher-heartbeat 20s")
        .ok();
    let (lab, _) = Lab::create(&managers.nodes[0], &flags, guest("spin_lab"));
    managers.nodes[0].wait_running("shop", 3);
    (managers, workers, lab)
}

mod long {
    use super::*;

    #[test]
    fn no_number_is_returned_twice_while_leaders_die() {
        let (mut managers, workers, lab) = counting_swarm();
        let (is_over, answers) = (AtomicBool::new(false), AtomicUsize::new(0));
        let count = |lab: Lab, action| {
            let calls =
                std::iter::from_fn(|| (!is_over.load(Relaxed)).then(|| lab.ask(action, "visits")));
            let calls =
                calls.inspect(|answer| _ = answers.fetch_add(answer.is_ok().into(), Relaxed));
            calls.collect::<Vec<_>>()
        };
        let goes_on = || {
            let before = answers.load(Relaxed);
            until_value(
                "more answers",
                || answers.load(Relaxed),
                |now| *now > before + 30,
            );
        };
        let calls: Vec<_> = std::thread::scope(|scope| {
            let stop = Stop(&is_over);
            let clients = workers
                .iter()
                .zip(["count", "count", "swap"])
                .map(|(node, action)| (lab.at(node), action));
            let clients: Vec<_> = clients
                .map(|(lab, action)| scope.spawn(move || count(lab, action)))
                .collect();
            for _ in 0..sized(2, 30) {
                goes_on();
                let leader = managers.leader(0);
                managers.nodes[leader].kill();
                goes_on();
                managers.nodes[leader].restart();
                managers.wait_settled(0, 3);
            }
            drop(stop);
            clients
                .into_iter()
                .flat_map(|client| client.join().unwrap())
                .collect()
        });
        let numbers: BTreeSet<usize> = calls
            .iter()
            .flatten()
            .map(|it| it.parse().unwrap())
            .collect();
        assert_eq!(
            numbers.len(),
            answers.into_inner(),
            "a number was returned twice"
        );
        assert!(
            numbers.last() <= Some(&calls.len()),
            "a call was applied twice"
        );
        println!("{} numbers in {} calls", numbers.len(), calls.len());

        // Without a quorum a guest gets an error, and no value.
        let lab = lab.at(&workers[0]);
        managers.nodes[1..].iter_mut().for_each(Node::kill);
        lab.refuses("count", "visits", "may or may not have happened");
        managers.nodes[1].restart();
        let next: usize = until("a quorum", || lab.ask("count", "visits"))
            .parse()
            .unwrap();
        assert!(Some(&next) > numbers.last());
    }

    #[test]
    fn services_are_scheduled_during_a_flood_of_writes() {
        let node = Node::swarm();
        let (lab, _) = Lab::create(&node, STORE, guest("spin_lab"));
        let (is_over, writes, value) = (
            AtomicBool::new(false),
            AtomicUsize::new(0),
            "x".repeat(200 << 10),
        );
        std::thread::scope(|scope| {
            let _stop = Stop(&is_over);
            for _ in 0..16 {
                scope.spawn(|| {
                    while !is_over.load(Relaxed) {
                        writes.fetch_add(
                            lab.ask("put", &format!("key {value}")).is_ok().into(),
                            Relaxed,
                        );
                    }
                });
            }
            for name in ["first", "second"] {
                let before = writes.load(Relaxed);
                until_value("writes", || writes.load(Relaxed), |now| *now > before + 16);
                node.line(&format!(
                    "service create -d --name {name} --replicas 5 {}",
                    guest("tick").display()
                ))
                .ok();
                node.wait_running(name, 5);
            }
        });
        assert_eq!(
            node.log().matches("this manager is the leader now").count(),
            1
        );
    }
}
