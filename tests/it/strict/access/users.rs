//! What users see and may do with `wsw`, and the end of their access.

use super::{Team, deploy, refused};
use crate::harness::gateway::Kind;
use crate::harness::team::Member;
use crate::harness::{
    Follow, Managers, Node, Root, for_each_kind, guest_path, overlay::tun, require, run, until,
    until_value,
};
use std::os::unix::fs::PermissionsExt;

for_each_kind!(roles_see_and_change_their_own_stack);

fn roles_see_and_change_their_own_stack(kind: Kind) {
    require!(tun());
    let team = Team::of(2, kind);
    // The manager passes the requests for tasks on.
    team.cluster.set_availability(&team, "drain");
    let [view, operate] =
        ["view", "operate"].map(|role| team.user(&format!("{role} --role {role} --stack shop")));
    let events = Follow::start(&mut view.command("events --since 1h"));
    for stack in ["blog", "shop"] {
        team.furnish(stack);
        team.wait_running(&format!("{stack}_web"), 1);
    }
    let lists = "service ls,stack ls,network ls,secret ls,config ls,volume ls --cluster,kv ls,route ls,\
                 stack grants,images,node ps,service inspect shop_web,stack ps shop,info,alert ls";
    for line in lists.split(',') {
        let listed = view.wsw(line).ok();
        assert!(!listed.contains("blog"), "{line}: {listed}");
        assert!(!listed.contains("hidden-"), "{line}: {listed}");
    }
    let mut curl = view.client("curl".as_ref(), "-sN --noproxy * --cacert");
    curl.arg(view.pem("ca.pem"));
    curl.arg("--cert").arg(view.pem("cert.pem"));
    curl.arg("--key").arg(view.pem("key.pem"));
    let file = view.directory().join("picture");
    curl.arg("-o").arg(&file);
    let _picture = Follow::start(curl.arg(format!("https://{}/wsw/picture", team.address)));
    let picture =
        || String::from_utf8_lossy(&std::fs::read(&file).unwrap_or_default()).into_owned();
    until_value("the dashboard's picture", picture, |it| {
        it.contains("shop_web")
    });
    assert!(view.wsw("service ls").ok().contains("shop_web"));
    let inspected = operate.wsw("service inspect shop_web").ok();
    assert!(inspected.contains("TOKEN=hidden-shop"), "{inspected}");
    view.wsw("service logs shop_web").ok();
    refused(view.wsw("logs --details shop_web.1"), "role operate");
    refused(view.wsw("service logs blog_web"), "blog_web");
    refused(view.wsw("service scale -d shop_web=0"), "role operate");
    refused(
        operate.wsw("service update -d --env-add A=b shop_web"),
        "role deploy",
    );
    refused(operate.wsw("service scale -d blog_web=0"), "not found");
    refused(
        operate.wsw("node update --availability active self"),
        "role admin",
    );
    operate.wsw("service restart shop_web").ok();
    operate.wsw("service rollback -d shop_web").ok();
    operate.wsw("service scale shop_web=0").ok();
    events.line("the last change", |line| {
        assert!(!line.contains("blog"), "{line}");
        line.contains("replicas.new=0")
    });
    assert!(!picture().contains("blog"), "{}", picture());
}

#[test]
fn removal_ends_streams_and_execs() {
    require!(Root, tun());
    let team = Team::of(2, Kind::Container);
    team.cluster.set_availability(&team, "drain");
    team.line(&team.create("shop_web", "")).ok();
    team.wait_running("shop_web", 1);
    for change in ["user rm ana", "user update ana --role view"] {
        let ana = team.user("ana --role operate --stack shop");
        let mut exec = ana.command("service exec shop_web sh -c");
        let exec = Follow::start(exec.arg("echo inside; sleep 600"));
        let events = Follow::start(&mut ana.command("events --since 1h"));
        exec.line("the command", |line| line == "inside");
        events.line("the service", |line| line.contains("shop_web"));
        team.line(change).ok();
        assert_ne!(exec.end(), 0);
        events.end();
        let words = if change == "user rm ana" {
            "removed"
        } else {
            "role operate"
        };
        refused(ana.wsw("service exec shop_web true"), words);
    }
}

#[test]
fn certificates_end_and_the_last_administrator_stays() {
    let node = Node::swarm();
    refused(node.line("user create ana --role admin"), "--api-port");
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    refused(
        node.line(&format!("swarm update --api-port {port}")),
        "in use",
    );
    node.serve_users();
    for (flags, words) in [
        ("a/b --role admin", "name:"),
        ("ana --role boss", "--role"),
        ("ana --role deploy", "--stack"),
        ("ana --role deploy --stack shop", "wsw stack grant shop"),
        ("ana --role admin --expires soon", "--expires"),
        ("ana --role admin --claim a=b", "--issuer"),
    ] {
        refused(node.line(&format!("user create {flags}")), words);
    }
    let ana = node.user("ana --role admin --expires 90d");
    for file in [ana.file(), ana.pem("key.pem")] {
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o077, 0);
    }
    refused(node.line("user create ana --role admin"), "already exists");
    refused(ana.wsw("user rm ana"), "last administrator");
    assert!(ana.wsw("user whoami").ok().contains("User: ana\n"));

    let renewed = node.context("user renew ana");
    renewed.import(crate::harness::WSW.as_ref());
    refused(ana.wsw("node ls"), "removed");
    let last = node.audit(&["--user", "ana"]).pop().unwrap();
    assert!(last["Reason"].to_string().contains("removed"), "{last}");
    assert!(renewed.wsw("user whoami").ok().contains("Expires: "));
    // The answer passes a connection that its own request revokes.
    assert!(
        renewed
            .wsw("user renew ana")
            .ok()
            .contains("BEGIN CERTIFICATE")
    );
    node.line("user rm ana").ok();
    node.user("ana --role admin");
    refused(renewed.wsw("node ls"), "removed");

    let brief = node.user("bob --role admin --expires 1s");
    until_value("the end", || brief.wsw("node ls").code, |code| *code != 0);
    refused(brief.wsw("node ls"), "expired");
    // A certificate of another swarm.
    let other = Node::swarm();
    other.serve_users();
    let (eve, host) = (
        other.user("eve --role admin"),
        node.user("cat --role admin"),
    );
    for name in ["cert.pem", "key.pem"] {
        std::fs::copy(eve.pem(name), host.pem(name)).unwrap();
    }
    host.wsw("node ls").failed();
    node.line("swarm update --api-port 0").ok();
    node.line("node ls").ok();
}

#[test]
fn one_address_has_few_connections_without_a_user() {
    let node = Node::swarm();
    let address = node.serve_users();
    let ana = node.user("ana --role admin");
    until("a connection to be closed at once", || {
        let silent = Vec::from_iter((0..200).map(|_| std::net::TcpStream::connect(&address)));
        let is_refused = ana.wsw("node ls").code != 0;
        is_refused
            .then_some(())
            .ok_or(format!("{} are open", silent.len()))
    });
    until_value("their slots", || ana.wsw("node ls").code, |code| *code == 0);
}

#[test]
fn a_release_of_a_user_outlives_its_leader() {
    let mut managers = Managers::of(3);
    let leader = managers.leader(0);
    let at = managers.others(leader)[0];
    let node = &managers.nodes[at];
    node.line("stack grant shop").ok();
    node.serve_users();
    let ana = node.user("ana --role deploy --stack shop");
    std::fs::copy(guest_path("tick"), ana.directory().join("app.wasm")).unwrap();
    let dockerfile = "FROM scratch\nCOPY app.wasm /\nENTRYPOINT [\"/app.wasm\"]";
    std::fs::write(ana.directory().join("Dockerfile"), dockerfile).unwrap();
    let constraint = format!("placement: {{constraints: ['node.id=={}']}}", node.id());
    let file = format!(
        "services:
  one: &one {{build: ., platform: wasi/wasm, deploy: {{update_config: {{monitor: 3s}}, {constraint}}}}}
  two: {{<<: *one, depends_on: [one]}}"
    );
    let history = |member: &Member| {
        let mut command = member.command("stack history shop --format");
        run(command.arg("{{.Number}} {{.State}} {{.User}}")).out
    };
    let deployed = std::thread::scope(|scope| {
        let deploying = scope.spawn(|| deploy(&ana, "shop", &file));
        until("the release to begin", || match history(&ana) {
            shown if shown.starts_with("1 ") || deploying.is_finished() => Ok(()),
            shown => Err(shown),
        });
        managers.nodes[leader].kill();
        deploying.join().unwrap()
    });
    deployed.ok();
    assert_eq!(history(&ana), "1 complete ana\n");

    // The safeguard for the quorum also holds for a user's write.
    let node = &managers.nodes[at];
    let boss = node.user("boss --role admin");
    until_value(
        "the dead manager",
        || node.line("node ls").out,
        |it| it.contains("Unreachable"),
    );
    refused(boss.wsw(&format!("node demote {}", node.id())), "quorum");
}
