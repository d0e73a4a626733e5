//! Sources while repositories, registries and leaders fail.

use super::sources::{ROUTE, grant, hint, project, wait_page};
use crate::harness::gateway::{Kind, Site, plain};
use crate::harness::git::{GitServer, Repository};
use crate::harness::inbox::Inbox;
use crate::harness::project::FAST;
use crate::harness::{
    Managers, Net, Node, Prerequisite::Program, Root, WAIT_TIMEOUT, free_tcp_port, require, sized,
    until_value, within,
};
use std::time::{Duration, Instant};

fn wait_error(node: &Node, cause: &str) {
    let error = || node.source()["Error"].to_string();
    until_value(cause, error, |it| it.contains(cause));
}

/// A project whose build takes this many seconds for each new page.
fn slow_project(repository: &Repository, seconds: u32) -> String {
    let compose = project(Kind::Container, repository);
    let dockerfile = format!("FROM eon01/infinite\nCOPY page /www/file/\nRUN sleep {seconds}");
    repository.commit(&[
        ("deploy/compose.yaml", &compose),
        ("Dockerfile", &dockerfile),
        ("page", "first"),
    ])
}

#[test]
fn repository_is_down_empty_huge_or_rewritten() {
    require!(Root, Program("git"));
    let (site, repository, port) = (Site::of(1, Kind::Wasm), Repository::new(), free_tcp_port());
    grant(&site);
    let url = format!("git://127.0.0.1:{port}/site#main:deploy");
    site.line(&format!("source add --interval 1s --max-size 1m app {url}"))
        .failed();
    let _server = GitServer::on(repository.directory(), [127, 0, 0, 1].into(), port);
    wait_error(&site, "has no branch or tag");

    repository.write("huge", vec![b'x'; 2 << 20]);
    site.wait_source(&slow_project(&repository, 0), "failed");
    wait_error(&site, "--max-size");

    repository.git("rm -q huge");
    let (registry, good) = (Inbox::start(), "FROM eon01/infinite\nCOPY page /www/file/");
    registry.answer("v2", "429 Too Many Requests");
    let from = format!("FROM {}/base:1", registry.addr());
    site.wait_source(&repository.commit(&[("Dockerfile", &from)]), "retrying");
    let first = site.source()["Since"].clone();
    until_value(
        "another attempt",
        || site.source(),
        |it| it["Since"] != first,
    );

    let replaced = slow_project(&repository, 3);
    site.wait_source(&replaced, "building");
    repository.write("Dockerfile", good);
    repository.write("page", "rewritten");
    repository.git("commit -qa --amend -m rewritten");
    repository.git("reflog expire --expire=now --all");
    repository.git("gc -q --prune=now");
    site.wait_source(&repository.git("rev-parse HEAD"), "current");
    wait_page(&site, "rewritten");
    let checkouts = || {
        std::fs::read_dir(site.data_root().join("sources"))
            .unwrap()
            .count()
    };
    until_value("no checkout", checkouts, |count| *count == 0);
}

/// Kills the leader, and starts it again once there is another one. Returns a manager that has stayed.
fn replace_leader(managers: &mut Managers) -> usize {
    let leader = managers.leader(0);
    managers.nodes[leader].kill();
    let other = managers.others(leader)[0];
    until_value(
        "another leader",
        || managers.leader(other),
        |it| *it != leader,
    );
    managers.nodes[leader].restart();
    managers.wait_settled(other, 3);
    other
}

fn three_managers(repository: &Repository) -> (Managers, GitServer, Net) {
    let net = Net::of(3);
    let managers = Managers::on(&net, 3);
    net.hosts[0].enter_thread();
    let image = crate::harness::containers::infinite(managers.nodes[0].directory());
    for node in &managers.nodes {
        node.line(&format!("load -q -i {}", image.display())).ok();
    }
    let server = GitServer::on(repository.directory(), managers.nodes[0].addr(), 9418);
    let add = format!(
        "source add --interval 1h app {}",
        server.url("#main:deploy")
    );
    grant(&managers.nodes[0]);
    managers.nodes[0].line(&add).ok();
    (managers, server, net)
}

/// Checks that the last release is of the last commit, and that none follows that of a later one.
fn assert_order(node: &Node, commits: &[String]) -> Vec<usize> {
    let history = node.line("stack history app --format {{.Commit}}").ok();
    let place = |short: &str| commits.iter().position(|it| it.starts_with(short)).unwrap();
    let places = Vec::from_iter(history.lines().map(place));
    assert!(places.is_sorted_by(|one, next| one < next), "{places:?}");
    assert_eq!(places.last(), Some(&(commits.len() - 1)));
    places
}

fn new_leader_replaces_only_what_a_commit_changes(kind: Kind) {
    require!(Root, Program("git"));
    let repository = Repository::new();
    // A file outside of the project is named by its whole path, and these managers have different data roots.
    let compose = project(kind, &repository).replace("../page", "./page");
    if kind == Kind::Container {
        let built = "FROM eon01/infinite AS built\nCOPY page /\nRUN head -c 8 /dev/urandom >>/page";
        let dockerfile = format!("{built}\nFROM eon01/infinite\nCOPY --from=built /page /www/");
        repository.write("Dockerfile", dockerfile);
    }
    let page = |text| [("page", text), ("deploy/page", text)];
    repository.write("deploy/compose.yaml", compose);
    repository.commit(&page("one"));
    let (mut managers, _server, _net) = three_managers(&repository);
    let other = replace_leader(&mut managers);
    let node = &managers.nodes[other];

    repository.commit(&[("README", "words")]);
    node.line("source sync app").ok();
    assert_eq!(node.releases(), "1 complete");
    repository.commit(&page("two"));
    node.line("source sync app").ok();
    assert_eq!(node.releases(), "1 complete, 2 complete");
}

crate::harness::for_each_kind!(new_leader_replaces_only_what_a_commit_changes);

mod long {
    use super::*;

    #[test]
    fn last_of_twenty_pushes_runs_although_the_leader_is_killed() {
        require!(Root, Program("git"));
        let repository = Repository::new();
        let mut commits = vec![slow_project(&repository, 0)];
        let (mut managers, _server, _net) = three_managers(&repository);
        let (leader, begun) = (managers.leader(0), Instant::now());
        let other = managers.others(leader)[0];
        let path = managers.nodes[other].source()["Webhook"].clone();
        let call = format!(
            "POST {} HTTP/1.1\r\nHost: any\r\n\r\n",
            path.as_str().unwrap()
        );
        for number in 1..=20 {
            commits.push(repository.commit(&[("page", &number.to_string())]));
            let mut client = plain(managers.nodes[other].addr());
            client.send(&call);
            assert_eq!(client.answer().0, 202);
            if number == 12 {
                managers.nodes[leader].kill();
            }
            let next = begun + number * Duration::from_millis(500);
            std::thread::sleep(next.saturating_duration_since(Instant::now()));
        }
        managers.nodes[leader].restart();
        let node = &managers.nodes[other];
        node.wait_source(&commits[20], "current");
        wait_page(node, "20");
        println!("released the commits {:?}", assert_order(node, &commits));
    }

    #[test]
    fn leader_is_killed_at_each_step() {
        require!(Root, Program("git"));
        let repository = Repository::new();
        let mut commits = vec![slow_project(&repository, 2)];
        let (mut managers, _server, _net) = three_managers(&repository);
        let has_logged = |node: &Node, text: &str| node.line("source logs app").out.contains(text);
        let steps: [&dyn Fn(&Node) -> bool; 5] = [
            &|_| true,
            &|node| node.source()["State"] == "building",
            &|node| node.source()["State"] == "building" && has_logged(node, "RUN sleep"),
            &|node| node.source()["State"] == "deploying",
            &|node| node.source()["State"] == "current",
        ];
        for (number, is_there) in steps.iter().enumerate() {
            let commit = repository.commit(&[("page", &number.to_string())]);
            let node = &managers.nodes[0];
            hint(node);
            let is_own = || number == 0 || node.source()["Commit"] == commit;
            assert!(within(WAIT_TIMEOUT, || is_own() && is_there(node)));
            let other = replace_leader(&mut managers);
            managers.nodes[other].wait_source(&commit, "current");
            wait_page(&managers.nodes[other], &number.to_string());
            commits.push(commit);
            assert_eq!(
                assert_order(&managers.nodes[other], &commits).len(),
                commits.len()
            );
        }
    }

    /// Prints the figure of the manual: the project has no build, and its checkout is counted.
    #[test]
    fn time_from_webhook_to_release() {
        require!(Root, Program("git"));
        let (site, repository) = (Site::of(1, Kind::Wasm), Repository::new());
        Kind::Wasm.load(&site.cluster);
        let server = GitServer::start(repository.directory());
        let push = |number: usize| {
            let web = format!(
                "image: lab, labels: {{{ROUTE}}}, environment: [N={number}], deploy: *fast"
            );
            repository.commit(&[(
                "compose.yaml",
                &format!("{FAST}services: {{web: {{{web}}}}}"),
            )])
        };
        push(0);
        grant(&site);
        site.line(&format!("source add --interval 1h app {}", server.url("")))
            .ok();
        let mut times = Vec::from_iter((1..=sized(5, 21)).map(|number| {
            let (commit, called) = (push(number), hint(&site));
            until_value(
                "the release",
                || site.source(),
                |it| it["Release"] == number + 1,
            );
            let time = called.elapsed();
            site.wait_source(&commit, "current");
            time
        }));
        times.sort();
        println!(
            "median {:?}, at most {:?}",
            times[times.len() / 2],
            times.last()
        );
    }
}
