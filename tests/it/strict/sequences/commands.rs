//! Everything that the operator types, and the faults before the commands.
//!
//! To add a command: a function, and its row in [`COMMANDS`]. It may be refused. One that is meant to
//! replace data tells the volume's client, as `restore` does.

use super::operator::{File, NAMES, Operator, PATIENCE, Service, Swarm, VOLUMES, WORKERS};
use crate::harness::git::{GitServer, Repository};
use crate::harness::project::FAST;
use crate::harness::{WAIT_TIMEOUT, run, until, within};
use crate::strict::failover::standby_copies;
use std::time::Duration;

/// Weight and effect.
pub type Command = (usize, fn(&mut Operator));

pub const COMMANDS: &[Command] = &[
    (5, rename),
    (1, from_source),
    (3, new_version),
    (3, failing_version),
    (2, other_replicas),
    (3, other_helper),
    (1, |it| deploy(it, it.file)),
    (4, roll_stack_back),
    (1, |it| drop(it.wsw("stack rm app"))),
    (2, |it| on_service(it, "rollback -d")),
    (2, |it| on_service(it, "stop -d")),
    (1, |it| on_service(it, "start -d")),
    (2, |it| on_service(it, "restart -d")),
    (2, |it| on_service(it, "rm")),
    (3, scale),
    (1, in_stages),
    (4, prune),
    (1, other_address),
    (3, drain),
    (4, move_volume),
    (3, leave_and_join),
    (3, back_up),
    (2, restore),
    (2, back_up_swarm),
    (2, restore_swarm),
    (2, other_mode),
    (2, other_network),
    (1, follow_tag),
    (1, other_secret),
    (2, run_once),
    (2, export_and_import),
    (1, withdraw_grant),
    (1, other_standbys),
    (3, promote),
];

pub const FAULTS: &[Command] = &[(12, |_| {}), (2, cut), (2, kill_daemon), (1, lose_power)];

/// Time after which an operator closes the client, and types the next command during the release.
const IMPATIENCE: Duration = Duration::from_millis(700);

fn patience(it: &mut Operator) -> Duration {
    [IMPATIENCE, PATIENCE, PATIENCE][it.dice.below(3)]
}

fn deploy(it: &mut Operator, file: File) {
    let patience = patience(it);
    it.deploy(file, patience);
}

/// Changes the database or the web service in a copy of the project.
fn edited(it: &mut Operator, edit: impl FnOnce(&mut Service)) -> File {
    let mut file = it.file;
    edit(if it.dice.below(3) < 2 {
        &mut file.db
    } else {
        &mut file.web
    });
    file
}

fn rename(it: &mut Operator) {
    it.file = edited(it, |service| service.name = (service.name + 1) % NAMES);
    deploy(it, it.file);
}

fn new_version(it: &mut Operator) {
    it.file = edited(it, |service| service.version += 1);
    deploy(it, it.file);
}

/// The version may also have another name.
fn failing_version(it: &mut Operator) {
    let step = it.dice.below(2) as u16;
    let file = edited(it, |service| {
        (service.fails, service.name) = (true, (service.name + step) % NAMES);
    });
    deploy(it, file);
}

fn other_replicas(it: &mut Operator) {
    it.file.replicas = it.dice.below(4);
    deploy(it, it.file);
}

fn other_helper(it: &mut Operator) {
    it.file.helper = [None, Some("rows"), Some("files")][it.dice.below(3)];
    deploy(it, it.file);
}

fn other_mode(it: &mut Operator) {
    it.file.is_global = !it.file.is_global;
    other_helper(it);
}

fn other_network(it: &mut Operator) {
    it.file.network = it.file.network.wrapping_add(1);
    deploy(it, it.file);
}

fn other_secret(it: &mut Operator) {
    it.file.secret += 1;
    deploy(it, it.file);
}

/// The service `web` needs this grant. Its user tries a new version without it.
fn withdraw_grant(it: &mut Operator) {
    it.wsw("stack revoke app --port 8000-8010");
    new_version(it);
    it.wsw("audit --stack app");
    until("the grant", || {
        match it.wsw("stack grant app --port 8000-8010") {
            run if run.code == 0 => Ok(()),
            run => Err(run.err),
        }
    });
}

/// Deploys another name or version from a repository. The source ends at any step.
fn from_source(it: &mut Operator) {
    let step = it.dice.below(2) as u16;
    it.file = edited(it, |service| {
        (service.version, service.name) = (service.version + 1, (service.name + step) % NAMES);
    });
    let (repository, patience) = (Repository::new(), patience(it));
    repository.commit(&[("compose.yaml", &format!("{FAST}{}", it.file.text()))]);
    let server = GitServer::start(repository.directory());
    it.type_on(0, &format!("source add app {}", server.url("")), patience);
    let next = ["sync -d app", "pause app", "logs app", "ls"][it.dice.below(4)];
    it.wsw(&format!("source {next}"));
    until("the end of the source", || match it.wsw("source rm app") {
        run if run.code == 0 || run.err.contains("has no source") => Ok(()),
        run => Err(run.err),
    });
}

/// The next commands find the update in its hold, unless it is promoted.
fn in_stages(it: &mut Operator) {
    let (service, labels) = (
        service(it),
        "--label-add wsw.update.stages=1 --label-add wsw.update.hold=10s",
    );
    it.wsw(&format!("service update -d --force {labels} {service}"));
    it.look();
    if it.dice.below(2) == 0 {
        it.wsw(&format!("service promote {service}"));
    }
}

/// The images have no registry, so nothing may replace them.
fn follow_tag(it: &mut Operator) {
    let service = service(it);
    it.wsw(&format!(
        "service update -d --label-add wsw.follow=@daily {service}"
    ));
    assert_ne!(it.wsw(&format!("service refresh {service}")).code, 0);
}

/// The address then moves with the drains, faults and restores that follow.
fn other_address(it: &mut Operator) {
    let file = it.node(0).directory().join("gateway.yml");
    std::fs::write(
        &file,
        format!("addresses: [10.77.0.{}]", 50 + it.dice.below(2)),
    )
    .unwrap();
    for verb in ["create", "update"] {
        it.wsw(&format!("config {verb} wsw-gateway {}", file.display()));
    }
    it.wsw("route ls");
}

fn run_once(it: &mut Operator) {
    let line = format!("service run --entrypoint true app_db{}", it.file.db.name);
    it.type_on(0, &line, Duration::from_secs(5));
}

/// Without `--force` an import replaces no files.
fn export_and_import(it: &mut Operator) {
    let (volume, directory) = (VOLUMES[it.dice.below(2)], tempfile::tempdir().unwrap());
    let path = directory.path().display();
    if it.wsw(&format!("volume export -q {volume} {path}")).code == 0 {
        it.wsw(&format!("volume import -q {volume} {path}"));
    }
}

fn roll_stack_back(it: &mut Operator) {
    let patience = patience(it);
    it.type_on(0, "stack rollback --timeout 4s app", patience);
}

/// Chooses a service of the swarm, or else a name that it refuses.
fn service(it: &mut Operator) -> String {
    let all = it.list("/services");
    let mut names: Vec<_> = all
        .iter()
        .filter_map(|it| it["Spec"]["Name"].as_str())
        .filter(|name| name.starts_with("app_"))
        .collect();
    names.sort_unstable();
    let name = names.get(it.dice.below(names.len()));
    (*name.unwrap_or(&"app_db0")).to_owned()
}

fn on_service(it: &mut Operator, command: &str) {
    let service = service(it);
    it.wsw(&format!("service {command} {service}"));
}

/// Two replicas of the database would be two writers that a user asks for.
fn scale(it: &mut Operator) {
    let service = service(it);
    let replicas = it.dice.below(if service.contains("db") { 2 } else { 4 });
    it.wsw(&format!("service scale -d {service}={replicas}"));
}

fn prune(it: &mut Operator) {
    for node in it.numbers() {
        it.type_on(node, "container prune -f", PATIENCE);
        it.type_on(node, "volume prune -af", PATIENCE);
    }
}

/// Chooses a node; those with volumes more often.
fn node(it: &mut Operator) -> usize {
    let (volume, any) = (it.dice.below(2), it.dice.below(it.numbers().len()));
    [it.holder(volume), any][it.dice.below(3) / 2]
}

fn drain(it: &mut Operator) {
    let node = node(it);
    it.wsw(&format!(
        "node update --availability drain {}",
        it.node(node).id()
    ));
}

fn move_volume(it: &mut Operator) {
    let volume = it.dice.below(2);
    let count = it.numbers().len();
    let target = (it.holder(volume) + 1 + it.dice.below(count - 1)) % count;
    let (id, patience) = (it.node(target).id(), patience(it));
    it.type_on(
        0,
        &format!("volume move -q {} {id}", VOLUMES[volume]),
        patience,
    );
}

fn other_standbys(it: &mut Operator) {
    it.file.has_standbys = !it.file.has_standbys;
    deploy(it, it.file);
}

/// A promotion may lose writes. So the operator stops the services, and promotes only a copy with all files.
fn promote(it: &mut Operator) {
    let name = VOLUMES[it.dice.below(2)];
    assert_ne!(it.wsw(&format!("volume promote {name}")).code, 0);
    it.gather_nodes();
    let claims = it.list("/wsw/volumes");
    let claim = claims
        .iter()
        .find(|claim| claim["Name"] == name && claim["Standby"]["State"] == "current");
    let number = |id: &serde_json::Value| it.numbers().find(|node| *id == it.node(*node).id());
    let nodes =
        claim.and_then(|claim| number(&claim["NodeID"]).zip(number(&claim["Standby"]["NodeID"])));
    let Some((home, standby)) = nodes.filter(|(home, _)| *home >= it.first_victim().max(1)) else {
        return;
    };
    let on_all = |it: &Operator, verb: &str| {
        for service in it.list("/services") {
            let name = service["Spec"]["Name"]
                .as_str()
                .filter(|name| name.starts_with("app_"));
            name.map(|name| it.wsw(&format!("service {verb} -d {name}")));
        }
    };
    on_all(it, "stop");
    let is_whole = |it: &Operator| {
        let copies = standby_copies(it.node(standby), name);
        let mut diff = std::process::Command::new("diff");
        copies.len() == 1
            && run(diff
                .arg("-rq")
                .arg(&copies[0])
                .arg(it.node(home).volume(name)))
            .code
                == 0
    };
    within(PATIENCE, || {
        it.node(home)
            .line("ps -q --filter name=app_")
            .out
            .is_empty()
            && is_whole(it)
    });
    it.note(&format!("node {home} loses power"));
    it.node_mut(home).lose_power();
    let is_down =
        |claim: &serde_json::Value| claim["Name"] == name && claim["Status"] == "node down";
    if is_whole(it) && within(PATIENCE, || it.list("/wsw/volumes").iter().any(is_down)) {
        it.wsw(&format!("volume promote -fq {name}"));
    }
    it.node_mut(home).restart();
    on_all(it, "start");
}

fn leave_and_join(it: &mut Operator) {
    let worker = node(it).clamp(1, WORKERS);
    let old = it.node(worker).id();
    it.net.heal();
    it.leave_and_join(worker);
    if it.dice.below(2) == 0 {
        it.wsw(&format!("node rm --force {old}"));
    }
}

fn repository(it: &Operator) -> String {
    format!("--secret keys --to {}", it.node(0).directory().display())
}

pub fn back_up(it: &mut Operator) {
    let volume = it.dice.below(2);
    back_up_volume(it, volume);
}

fn back_up_volume(it: &mut Operator, volume: usize) {
    let last = it.clients[volume].last();
    let run = it.wsw(&format!(
        "volume backup -q {} {}",
        VOLUMES[volume],
        repository(it)
    ));
    if run.code == 0 {
        it.snapshots[volume] = Some((run.out.trim().to_owned(), last));
    }
}

/// A restore does not wait for a home that is cut off, whose task would acknowledge further writes.
fn restore(it: &mut Operator) {
    let (volume, node) = (it.dice.below(2), it.dice.below(it.numbers().len()));
    it.gather_nodes();
    if it.snapshots[volume].is_none() {
        back_up_volume(it, volume);
    }
    let Some((id, last)) = &it.snapshots[volume] else {
        return;
    };
    let (name, node, repository) = (VOLUMES[volume], it.node(node).id(), repository(it));
    let line = format!("volume restore -fq {name} --snapshot {id} --node {node} {repository}");
    it.clients[volume].restore(*last, || {
        let run = it.type_on(0, &line, WAIT_TIMEOUT);
        assert!(run.code != -1, "the restore does not end: {run}");
        run.code == 0
    });
}

fn back_up_swarm(it: &mut Operator) {
    let name = format!("{:x}.backup", it.dice.number());
    let file = it.node(0).directory().join(name);
    if it.wsw(&format!("swarm backup {}", file.display())).code == 0 {
        it.backup = Some(file);
    }
}

fn restore_swarm(it: &mut Operator) {
    let Some(file) = it.backup.as_ref().filter(|_| it.swarm == Swarm::Small) else {
        return back_up_swarm(it);
    };
    it.type_on(0, "swarm leave --force", WAIT_TIMEOUT).ok();
    it.type_on(
        0,
        &format!("swarm restore {}", file.display()),
        WAIT_TIMEOUT,
    )
    .ok();
    confirm(it);
}

/// Ends the suspensions of a restore one by one. The stack's user changes nothing before it and its stack are
/// confirmed.
fn confirm(it: &mut Operator) {
    let mut names = ["user:ana", "stack:app", "node:*"];
    names.rotate_left(it.dice.below(3));
    for (done, name) in names.iter().enumerate() {
        if names[done..] != ["node:*"] {
            until("the refusal of a suspended user", || {
                let run = it.wsw("stack rm app");
                assert_ne!(run.code, 0, "{run}");
                (run.err.contains("is suspended").then_some(())).ok_or(run.err)
            });
        }
        it.type_on(0, &format!("swarm confirm {name}"), WAIT_TIMEOUT)
            .ok();
    }
    it.type_on(0, "swarm confirm --all", WAIT_TIMEOUT).ok();
}

/// It lasts until the end of the next command.
fn cut(it: &mut Operator) {
    let node = node(it).max(1);
    it.note(&format!("node {node} is cut off"));
    it.net.isolate(node);
}

fn kill_daemon(it: &mut Operator) {
    let node = node(it).max(it.first_victim());
    it.note(&format!("the daemon of node {node} is killed"));
    it.node_mut(node).kill();
    it.node_mut(node).restart();
}

fn lose_power(it: &mut Operator) {
    let node = node(it).max(it.first_victim());
    it.note(&format!("node {node} loses power"));
    it.node_mut(node).lose_power();
    it.node_mut(node).restart();
}
