//! The audit log: its lines, its copy, and managers that are killed or whose disk is full.

use super::{Team, refused};
use crate::harness::gateway::Kind;
use crate::harness::{
    Follow, Managers, Node, Root, Setup, SmallDisk, for_each_kind, require, sized, until,
    until_value,
};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

for_each_kind!(changes_entries_and_refusals_are_recorded);

fn summary(actions: &[Value]) -> Vec<String> {
    let words = |it: &Value| ["Action", "Object", "Outcome"].map(|key| it[key].to_string());
    let lines = actions
        .iter()
        .map(|it| words(it).join(" ").replace('"', ""));
    lines.collect()
}

fn changes_entries_and_refusals_are_recorded(kind: Kind) {
    let team = Team::of(1, kind);
    let receiver = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = receiver.local_addr().unwrap();
    let driver = "swarm update --audit-driver syslog --audit-opt syslog-address";
    team.line(&format!("{driver}=tcp://{address}")).ok();
    let ana = team.user("ana --role deploy --stack shop");
    team.line(&team.create("blog_web", "--replicas 0")).ok();
    ana.wsw(&team.create("shop_web", "-e KEY=hidden")).ok();
    let task = team.wait_running("shop_web", 1).into_keys().next().unwrap();
    let task = format!("shop_web.1.{task}");
    let mut expected = vec!["service create shop_web done".to_owned()];
    if kind == Kind::Container {
        ana.wsw(&format!("exec {task} echo hidden")).ok();
        ana.wsw(&format!("cp {task}:/etc/passwd -")).ok();
        expected.extend(
            [
                "exec create {} done",
                "exec start {} accepted",
                "copy out {} accepted",
            ]
            .map(|line| line.replace("{}", &task)),
        );
    }
    let forward = Follow::start(&mut ana.command("port-forward shop_web 8000:80"));
    forward.line("its port", |line| line.contains("8000"));
    let _ = crate::harness::get(8000, "/");
    ana.wsw("service rm blog_web").failed();
    ana.wsw("swarm join-token worker").failed();
    ana.wsw("service rm shop_web").ok();
    expected.extend([
        "service remove blog_web refused".to_owned(),
        "GET /swarm  refused".to_owned(),
        "service remove shop_web done".to_owned(),
    ]);
    let actions = team.audit(&["--user", "ana", "--since", "1d"]);
    let (forwards, others): (Vec<_>, Vec<_>) =
        (summary(&actions).into_iter()).partition(|it| it.starts_with("port forward"));
    assert_eq!(others, expected);
    assert!(!forwards.is_empty());
    assert_eq!(actions[0]["Address"], team.addr().to_string());
    assert!(!json!(actions).to_string().contains("hidden"));
    let of_blog = summary(&team.audit(&["--stack", "blog"]));
    assert!(
        of_blog.contains(&"service create blog_web done".into()),
        "{of_blog:?}"
    );
    assert!(!of_blog.iter().any(|it| it.contains("shop")), "{of_blog:?}");
    refused(ana.wsw("audit"), "role admin");

    let mut copied = BufReader::new(receiver.accept().unwrap().0).lines();
    let is_creation = |line: &String| line.contains("\"ana\"") && line.contains("shop_web");
    assert!(copied.any(|line| is_creation(&line.unwrap())));
}

#[test]
fn no_change_lacks_its_line_when_managers_are_killed() {
    let mut managers = Managers::of(3);
    let first = &managers.nodes[0];
    first.line("stack grant shop").ok();
    let address = first.serve_users();
    let ana = first.user("ana --role deploy --stack shop");
    let port = address.rsplit_once(':').unwrap().1;
    let addresses = managers
        .nodes
        .iter()
        .map(|it| format!("{}:{port}", it.addr()));
    let clients = Vec::from_iter(addresses.map(|it| ana.requests(&it, true)));
    let (is_over, made) = (&AtomicBool::new(false), &AtomicU64::new(0));
    std::thread::scope(|scope| {
        for (at, client) in clients.iter().enumerate() {
            scope.spawn(move || {
                for number in (0..20_000).take_while(|_| !is_over.load(Relaxed)) {
                    let body = json!({"Name": format!("shop_{at}_{number}"), "Data": "eA=="});
                    match client.send("POST", "/configs/create", &body.to_string()) {
                        Ok(answer) if answer.status == 201 => drop(made.fetch_add(1, Relaxed)),
                        _ => std::thread::sleep(std::time::Duration::from_millis(50)),
                    }
                }
            });
        }
        for round in 0..sized(3, 30) as usize {
            let before = made.load(Relaxed);
            until_value("changes", || made.load(Relaxed), |now| *now > before + 20);
            managers.nodes[round % 3].kill();
            managers.nodes[round % 3].restart();
        }
        is_over.store(true, Relaxed);
    });
    managers.wait_settled(0, 3);
    let node = &managers.nodes[0];
    let logged = until("the logs of all managers", || {
        let run = node.line("audit --user ana --format {{.Object}}");
        (run.code == 0).then_some(run.out).ok_or(run.err)
    });
    let logged = std::collections::BTreeSet::from_iter(logged.lines());
    let names = node.line("config ls --format {{.Name}}").ok();
    let missing = Vec::from_iter(names.lines().filter(|name| !logged.contains(name)));
    println!("{} changes", names.lines().count());
    assert!(
        names.lines().count() > 60 && missing.is_empty(),
        "{missing:?}"
    );

    managers.nodes[2].kill();
    refused(managers.nodes[0].line("audit"), "incomplete");
}

#[test]
fn users_change_nothing_while_the_log_cannot_be_written() {
    require!(Root);
    let disk = SmallDisk::mount();
    let root = crate::harness::Home::new();
    std::fs::create_dir(disk.path().join("logs")).unwrap();
    std::os::unix::fs::symlink(disk.path().join("logs"), root.path().join("logs")).unwrap();
    let node = Node::swarm_with(Setup {
        data_root: Some(root.path().into()),
        ..Setup::default()
    });
    node.line("stack grant shop").ok();
    node.serve_users();
    let ana = node.user("ana --role deploy --stack shop");
    let filler = disk.fill();
    let create = |number: usize| ana.wsw(&format!("config create shop_{number} /etc/passwd"));
    // The last block of the file has room for some lines.
    let (count, run) = (0..100)
        .map(create)
        .enumerate()
        .find(|it| it.1.code != 0)
        .unwrap();
    refused(run, "audit log cannot be written");
    assert_eq!(ana.wsw("config ls -q").ok().lines().count(), count);
    node.line("config create local /etc/passwd").ok();
    std::fs::remove_file(filler).unwrap();
    create(count).ok();
    let logged = refused(node.line("audit --user ana"), "records were lost");
    assert_eq!(logged.matches("config create").count(), count + 1);
}
