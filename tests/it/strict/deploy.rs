//! `wsw deploy`: builds, plans, releases and their rollback.

use crate::harness::gateway::Kind;
use crate::harness::overlay::Container;
use crate::harness::project::Project;
use crate::harness::{
    self, Cluster, Load, Net, Node, Root, Setup, WSW, for_each_kind, guest, newest_docker, require,
    run, run_with_input, sized, until_value, wait_body,
};
use serde_json::Value;
use std::net::SocketAddr;
use wsw_test_support::corrupt::Mutator;

for_each_kind!(
    builds_from_the_changes_and_rolls_back,
    failure_of_the_third_service_restores_all_five,
    jobs_run_in_order_and_once
);

const PORT: u16 = 8080;

/// A manager and a worker that only run tasks of this kind, with the test's thread beside the manager.
fn swarm(kind: Kind) -> (Cluster, Net) {
    let net = Net::of(2);
    let cluster = Cluster::on(&net);
    kind.load(&cluster);
    net.hosts[0].enter_thread();
    (cluster, net)
}

fn spec(node: &Node, service: &str) -> Value {
    node.json(&format!("/services/app_{service}"))["Spec"].clone()
}

/// Reads the size in `web: built in 0.2 s, 1.5kB sent`.
fn sent(output: &str) -> f64 {
    let size = output
        .split(" sent")
        .next()
        .unwrap()
        .rsplit(' ')
        .next()
        .unwrap();
    let digits = size.trim_end_matches(char::is_alphabetic);
    let exponent = ["B", "kB", "MB"]
        .iter()
        .position(|unit| size.strip_prefix(digits) == Some(unit));
    digits.parse::<f64>().unwrap() * 1000_f64.powi(exponent.unwrap() as i32)
}

fn builds_from_the_changes_and_rolls_back(kind: Kind) {
    let (cluster, _net) = swarm(kind);
    let node = &cluster.manager;
    let (base, keys) = match kind {
        Kind::Container => (
            "eon01/infinite",
            "command: httpd -f -h /www, volumes: ['./page:/www/file/page:ro']",
        ),
        Kind::Wasm => (
            "scratch\nCOPY app.wasm /\nENTRYPOINT [\"/app.wasm\"]",
            "platform: wasi/wasm, volumes: ['./page:/page:ro']",
        ),
    };
    let project = Project::new(&format!(
        "services:
  web: {{build: web, {keys}, ports: ['{PORT}:80'], scale: 2, environment: {{TOKEN: $TOKEN}}, secrets: [key], deploy: *fast}}
  other: {{{}, deploy: *fast}}
secrets: {{key: {{environment: KEY}}}}",
        kind.server("other")
    ));
    project.write(".env", "TOKEN=hidden-1\nKEY=hidden-2");
    project.write("page", "one");
    project.write("other", "other");
    project.write(
        "web/Dockerfile",
        format!("FROM {base}\nCOPY source /source"),
    );
    project.write("web/app.wasm", std::fs::read(guest("lab_http")).unwrap());
    let mut random = Mutator::new(1);
    let mut lines: Vec<String> = (0..40_000)
        .map(|_| format!("{:x}\n", random.number()))
        .collect();
    project.write("web/source", lines.concat());

    let planned = run(&mut project.command(node, "--dry-run")).ok();
    assert!(
        planned.contains("+ web") && planned.contains("+ secret key"),
        "{planned}"
    );
    assert_eq!(
        node.line("service ls -q").ok() + &node.line("secret ls -q").ok(),
        ""
    );
    let first = project.deploy(node).ok();
    assert!(
        sent(&first) > 300e3 && first.ends_with("Release 1 of app is complete.\n"),
        "{first}"
    );
    // Without a registry, the worker has got the image from the manager.
    assert_eq!(cluster.placed("app_web").len(), 2);
    let address = SocketAddr::from((node.addr(), PORT));
    wait_body(address, "/file/page", "one");
    let (tasks, before) = (node.running("app_web"), spec(node, "web"));

    let same = project.deploy(node).ok();
    assert!(
        sent(&same) < 1e3 && same.ends_with("Nothing to change.\n"),
        "{same}"
    );
    assert_eq!(
        (node.running("app_web"), node.releases()),
        (tasks, "1 complete".into())
    );

    lines.insert(20_000, "one more line\n".into());
    project.write("web/source", lines.concat());
    project.write(".env", "TOKEN=hidden-3\nKEY=hidden-4");
    project.write("page", "two");
    let other = node.running("app_other");
    let (second, code) = run_with_input(&mut project.command(node, ""), b"y\n");
    let second = String::from_utf8(second).unwrap();
    assert!(code == 0 && sent(&second) < 100e3, "{second}");
    for part in [
        "~ web",
        "image ",
        "environment TOKEN",
        "~ secret key",
        "unchanged",
        "Deploy app as release 2? [y/N]",
    ] {
        assert!(second.contains(part), "{part}: {second}");
    }
    wait_body(address, "/file/page", "two");
    assert_eq!(node.running("app_other"), other);

    // The history keeps what the first release needs.
    node.line("image prune -af").ok();
    let back = node.line("stack rollback app").ok();
    wait_body(address, "/file/page", "one");
    assert_eq!(
        spec(node, "web")["TaskTemplate"]["ContainerSpec"]["Image"],
        before["TaskTemplate"]["ContainerSpec"]["Image"]
    );
    let history = node.line("stack history app").ok();
    assert!(
        history.contains("ada") && history.contains("restores release 1"),
        "{history}"
    );
    let shown = [
        planned,
        first,
        second,
        back,
        history,
        node.json("/wsw/stacks/app/releases").to_string(),
    ];
    assert!(!shown.concat().contains("hidden"), "{shown:?}");
    node.line("stack rollback app 2").ok();
    wait_body(address, "/file/page", "two");
    assert!(
        node.line("stack rollback app 9")
            .failed()
            .contains("no release 9")
    );
    node.line("stack history --prune app").ok();
    assert_eq!(node.releases(), "4 complete");
}

fn failure_of_the_third_service_restores_all_five(kind: Kind) {
    let (cluster, _net) = swarm(kind);
    let node = &cluster.manager;
    let file = |third: &str, more: &str| {
        let service = |at: u16| {
            let keys = if at == 3 {
                third.to_owned()
            } else {
                format!("{}, deploy: *fast", kind.server("page"))
            };
            let after = if at > 1 {
                format!("s{}: {{condition: service_healthy}}", at - 1)
            } else {
                String::new()
            };
            format!(
                "  s{at}: {{{keys}, ports: ['{}:80'], depends_on: {{{after}}}}}\n",
                PORT + at
            )
        };
        format!(
            "services:\n{}{more}",
            (1..=5).map(service).collect::<String>()
        )
    };
    let server = format!("{}, deploy: *fast", kind.server("page"));
    let project = Project::new(&file(&server, &format!("  old: {{{server}}}")));
    project.write("page", "one");
    project.deploy(node).ok();
    let names = ["s1", "s2", "s3", "s4", "s5", "old"];
    let tasks = || {
        names.map(|name| {
            spec(node, name)["TaskTemplate"]["ContainerSpec"]["Configs"][0]["ConfigID"].clone()
        })
    };
    let (before, old) = (tasks(), node.running("app_old"));
    let addresses = (1..=5).map(|at| SocketAddr::from((node.addr(), PORT + at)));
    addresses
        .clone()
        .for_each(|address| wait_body(address, "/file/page", "one"));
    // The failing task of the third service would count as a server while it runs, so that one has a
    // health check, as a real service would.
    let check = match kind {
        Kind::Container => "healthcheck: {test: wget -q -O - 127.0.0.1/file/page, interval: 1s}, ",
        Kind::Wasm => "",
    };
    let served = addresses
        .clone()
        .filter(|it| kind == Kind::Container || it.port() != PORT + 3);
    let loads: Vec<Load> = served
        .map(|it| Load::at(it, "/file/page", 1, |body| ["one", "two"].contains(&body)))
        .collect();

    project.write("page", "two");
    let failing = format!(
        "{}, {check}deploy: {{update_config: {{monitor: 2m}}, rollback_config: {{monitor: 200ms}}}}",
        kind.failing()
    );
    project.compose(&file(&failing, &format!("  new: {{{server}}}")));
    let failed = project.deploy(node);
    assert_eq!(failed.code, 1, "{failed}");
    for part in [
        "s3 failed: ",
        "exit (1)",
        "/missing",
        "Release 2 of app was rolled back.",
    ] {
        assert!(failed.err.contains(part), "{part}: {failed}");
    }
    for load in loads {
        let (answered, failures) = load.end();
        assert!(
            answered > 0 && failures.is_empty(),
            "of {answered}: {failures:#?}"
        );
    }
    assert_eq!((tasks(), node.running("app_old")), (before, old));
    addresses.for_each(|address| wait_body(address, "/file/page", "one"));
    assert_eq!(
        node.line("stack services -q app").ok().lines().count(),
        names.len()
    );
    assert_eq!(node.releases(), "1 complete, 2 rolled back");
}

fn jobs_run_in_order_and_once(kind: Kind) {
    let cluster = Cluster::of(0);
    kind.load(&cluster);
    let node = &cluster.manager;
    let file = |migration: &str, version: u8| {
        format!(
            "services:
  migrate: {{{migration}, environment: [V={version}]}}
  once: {{{}, restart: 'no'}}
  web: {{{}, environment: [V={version}], depends_on: {{migrate: {{condition: service_completed_successfully}}}}, deploy: *fast}}
  debug: {{{}, profiles: [debug], deploy: *fast}}",
            kind.ending(),
            kind.server("page"),
            kind.server("page")
        )
    };
    let project = Project::new(&file(kind.ending(), 1));
    project.write("page", "one");
    run(&mut project.command(node, "--yes --profile debug")).ok();
    let states = |service: &str| {
        node.tasks(service)
            .iter()
            .map(|it| it["Status"]["State"].to_string())
            .collect::<String>()
    };
    assert_eq!(
        [states("app_migrate"), states("app_once")],
        ["\"complete\"", "\"complete\""]
    );
    assert!(
        node.tasks("app_migrate")[0]["Status"]["Timestamp"].as_str()
            <= node.tasks("app_web")[0]["Status"]["Timestamp"].as_str()
    );
    // A service of another profile stays, and so does a job that has run.
    assert!(project.deploy(node).ok().ends_with("Nothing to change.\n"));

    let web = node.running("app_web");
    project.compose(&file(kind.failing(), 2));
    let failed = project.deploy(node).failed();
    assert!(
        failed.contains("migrate failed") && failed.contains("/missing"),
        "{failed}"
    );
    assert_eq!(node.running("app_web"), web);

    project.compose(&file(kind.ending(), 3));
    project.deploy(node).ok();
    let ids = || {
        node.tasks("app_migrate")
            .iter()
            .map(|it| it["ID"].to_string())
            .collect::<Vec<_>>()
    };
    let runs = ids();
    let back = node.line("stack rollback app");
    assert!(
        back.code == 0 && back.err.contains("The job migrate may have changed data"),
        "{back}"
    );
    assert!(
        ids().iter().all(|id| runs.contains(id)),
        "the job ran again"
    );
}

#[test]
fn mounts_files_of_the_project() {
    require!(Root);
    let cluster = Cluster::of(1);
    cluster.load_infinite();
    let node = &cluster.manager;
    let project = Project::new(
        "services:
  site: {image: eon01/infinite, scale: 2, volumes: ['./site:/site:ro', './empty:/empty:ro'], environment: {TEXT: '{{ name }}'}, deploy: *fast}
  writer: {image: eon01/infinite, volumes: ['./data:/data'], deploy: *fast}
  built:
    build: {dockerfile_inline: \"FROM eon01/infinite\\nCOPY . /context\\nRUN --mount=type=secret,id=token cat /run/secrets/token > /token\", context: site, secrets: [token]}
    deploy: *fast
secrets: {token: {file: token}}",
    );
    project.write("site/pages/index.html", "one");
    project.write("empty", "");
    project.write("token", "for the build");
    project.deploy(node).ok();
    let outputs = |service: &str, line: &str| -> Vec<String> {
        let of_node = |node: &Node| {
            let ids = node
                .line(&format!("ps -q --filter name=app_{service}"))
                .ok();
            ids.lines()
                .map(|id| node.wsw(&["exec", id, "sh", "-c", line]).out)
                .collect::<Vec<_>>()
        };
        cluster.nodes().flat_map(of_node).collect()
    };
    assert_eq!(
        outputs("site", "cat /empty /site/pages/index.html; echo $TEXT"),
        ["one{{ name }}\n"; 2]
    );
    assert_eq!(
        outputs("built", "ls -A /context; cat /token"),
        ["pages\nfor the build"]
    );
    assert_eq!(node.line("secret ls -q").ok(), "");
    outputs("writer", "echo kept > /data/file");
    assert_eq!(
        std::fs::read_to_string(project.path().join("data/file")).unwrap(),
        "kept\n"
    );
    assert!(project.deploy(node).ok().ends_with("Nothing to change.\n"));

    project.write("site/pages/index.html", "two");
    run(&mut project.command(node, "--yes site")).ok();
    until_value(
        "the new files",
        || outputs("site", "cat /site/pages/index.html"),
        |all| *all == ["two"; 2],
    );
    assert_eq!(outputs("built", "cat /context/pages/index.html"), ["one"]);
    // The leader removes the earlier version of the files at the same time.
    node.line("stack rm --detach=false app").ok();
}

#[test]
fn deploys_over_ssh() {
    require!(Root);
    let cluster = Cluster::of(0);
    cluster.load_infinite();
    let node = &cluster.manager;
    let project =
        Project::new("services: {web: {build: ., volumes: ['./data:/data'], deploy: *fast}}");
    project.write("Dockerfile", "FROM eon01/infinite\nCOPY Dockerfile /sent");
    let path = format!(
        "{}:/usr/bin:/bin",
        crate::harness::ssh::programs(node, &["wsw"]).display()
    );
    let deploy = || {
        let mut command = node.client(
            WSW.as_ref(),
            &["-H", "ssh://root@example.com", "deploy", "-y"],
        );
        run(command.current_dir(project.path()).env("PATH", &path))
    };
    deploy().ok();
    assert!(
        Container::only(node, "app_web")
            .run(&["cat", "/sent"])
            .ok()
            .contains("COPY")
    );
}

/// A manager, and a worker that takes itself for another architecture. Returns that, too.
pub(crate) fn mixed_swarm() -> (Cluster, &'static str) {
    let other = if harness::containers::architecture() == "s390x" {
        "amd64"
    } else {
        "s390x"
    };
    let mut cluster = Cluster::of(0);
    let worker = Cluster::apart_of(Setup {
        env: vec![("WSW_ARCHITECTURE".into(), other.into())],
        ..Setup::default()
    });
    cluster.join(&worker);
    cluster.workers.push(worker);
    cluster.wait_states(&["ready"], 2);
    (cluster, other)
}

/// Writes a Dockerfile that needs no base image, and runs this command.
pub(crate) fn write_system(project: &Project, command: &str) {
    project.write("system.tar", harness::containers::system());
    project.write("Dockerfile", format!("FROM scratch\nADD system.tar /\nARG TARGETARCH\nRUN {command}\nSTOPSIGNAL KILL\nCMD [\"sleep\", \"1000\"]"));
}

mod long {
    use super::*;

    #[test]
    fn deploys_200_services() {
        let node = Node::swarm();
        harness::load_everywhere([&node], "tick", &guest("tick"));
        // More than one entry of the log holds.
        let (padding, running) = ("x".repeat(8_000), sized(10, 200));
        let file = |version: u8| {
            let service = |at| {
                format!(
                    "  s{at}: {{image: tick, scale: {}, environment: [A={padding}, V={version}], deploy: *fast}}\n",
                    u8::from(at < running)
                )
            };
            format!("services:\n{}", (0..200).map(service).collect::<String>())
        };
        let project = Project::new(&file(1));
        assert!(project.deploy(&node).ok().contains("200 of 200 services"));
        project.compose(&file(2));
        project.deploy(&node).ok();
        assert_eq!(
            spec(&node, "s199")["TaskTemplate"]["ContainerSpec"]["Env"][1],
            "V=2"
        );
        node.wait_running("app_s0", 1);
        node.line("stack rm app").ok();
        until_value("the history to go", || node.releases(), String::is_empty);
    }

    #[test]
    fn builds_for_each_architecture_of_the_swarm() {
        require!(Root);
        let (cluster, other) = mixed_swarm();
        let (node, own) = (&cluster.manager, harness::containers::architecture());
        let project = Project::new("services: {web: {build: ., scale: 2, deploy: *fast}}");
        write_system(&project, "echo $TARGETARCH > /architecture");
        project.deploy(node).ok();
        for (node, architecture) in cluster.nodes().zip([own, other]) {
            let id = node.line("ps -q").ok();
            assert_eq!(
                node.wsw(&["exec", id.trim(), "cat", "/architecture"])
                    .ok()
                    .trim(),
                architecture
            );
        }
        assert!(project.deploy(node).ok().ends_with("Nothing to change.\n"));

        harness::link_plugins(&node.directory().join("docker"), &[harness::buildx()]);
        for (client, name) in [(newest_docker(), "stock"), ((*WSW).into(), "own")] {
            let platforms = format!("linux/{own},linux/{other}");
            run(node
                .client(
                    &client,
                    &["build", "--platform", &platforms, "-t", name, "."],
                )
                .current_dir(project.path()))
            .ok();
            let found = node.json(&format!("/distribution/{name}/json"))["Platforms"].to_string();
            assert!(found.contains(own) && found.contains(other), "{found}");
        }

        // An image without a name belongs to the stack for which the other node has built it.
        node.serve_users();
        let [ana, eve] = [("ana", "shop"), ("eve", "blog")].map(|(name, stack)| {
            node.line(&format!("stack grant {stack}")).ok();
            node.user(&format!("{name} --role deploy --stack {stack}"))
        });
        write_system(&project, "echo shop > /owner");
        let mut build = ana.command(&format!("build -q --platform linux/{other} ."));
        let id = run(build.current_dir(project.path())).ok();
        let create = |name: &str| {
            let flags = "-d --no-resolve-image --replicas 0";
            format!("service create {flags} --name {name} {}", id.trim())
        };
        ana.wsw(&create("shop_web")).ok();
        let refused = eve.wsw(&create("blog_web")).failed();
        assert!(refused.contains("has no image with the ID"), "{refused}");
    }
}
