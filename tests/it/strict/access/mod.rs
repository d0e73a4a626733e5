//! Users, grants and the audit log. The stack `shop` is the user's own, and `blog` that of others.

mod audit;
mod clients;
mod grants;
mod images;
mod login;
mod paths;
mod routes;
mod users;

use crate::harness::gateway::Kind;
use crate::harness::team::Member;
use crate::harness::{Cluster, Net, Node, Run, run};

const STACK: &str = "com.docker.stack.namespace";

/// A swarm with the stacks `shop` and `blog`, and with the test's thread beside its manager.
struct Team {
    cluster: Cluster,
    kind: Kind,
    /// Of the port for users.
    address: String,
    _net: Net,
}

impl std::ops::Deref for Team {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.cluster.manager
    }
}

impl Team {
    fn of(nodes: usize, kind: Kind) -> Self {
        let net = Net::of(nodes);
        let cluster = Cluster::on(&net);
        kind.load(&cluster);
        net.hosts[0].enter_thread();
        for stack in ["shop", "blog"] {
            let line = format!("stack grant {stack} --host {stack}.localhost");
            cluster.manager.line(&line).ok();
        }
        Self {
            address: cluster.manager.serve_users(),
            cluster,
            kind,
            _net: net,
        }
    }

    /// An image whose tasks keep running.
    fn image(&self) -> &'static str {
        match self.kind {
            Kind::Container => "eon01/infinite",
            Kind::Wasm => "lab",
        }
    }

    /// The command that creates the service `STACK_NAME` with these flags.
    fn create(&self, name: &str, flags: &str) -> String {
        let stack = name.split('_').next().unwrap();
        let line = format!(
            "service create -d --no-resolve-image --name {name} -l {STACK}={stack} --stop-grace-period 0s {flags} {}",
            self.image()
        );
        line.replace("  ", " ")
    }

    /// Gives a stack one object of each kind, unless it has them.
    fn furnish(&self, stack: &str) {
        let label = format!("--label {STACK}={stack}");
        let flags = format!(
            "--secret {stack}_key --config {stack}_page --network {stack}_net -e TOKEN=hidden-{stack} \
             --mount src={stack}_data,dst=/data -l wsw.http.route={stack}.localhost --restart-delay 0s"
        );
        for line in [
            format!("network create -d overlay {label} {stack}_net"),
            format!("secret create {label} {stack}_key /etc/passwd"),
            format!("config create {label} {stack}_page /etc/passwd"),
            format!("kv set {stack}_store key value"),
            format!("tag {} {stack}-app", self.image()),
            format!("stack grant {stack} --own image:{stack}-app"),
            self.create(&format!("{stack}_web"), &flags),
        ] {
            let run = self.line(&line);
            assert!(run.code == 0 || run.err.contains("exist"), "{run}");
        }
    }
}

/// Deploys a project from the user's directory.
fn deploy(member: &Member, stack: &str, file: &str) -> Run {
    let settings =
        "x-fast: &fast {update_config: {monitor: 200ms}, rollback_config: {monitor: 200ms}}";
    let path = member.directory().join("compose.yaml");
    std::fs::write(path, format!("name: {stack}\n{settings}\n{file}")).unwrap();
    let mut command = member.command("deploy --yes");
    run(command.current_dir(member.directory()))
}

/// Checks that a command fails with these words.
#[track_caller]
fn refused(run: Run, words: &str) -> String {
    let (shown, text) = (run.to_string(), run.failed());
    assert!(text.contains(words), "expected {words:?}:\n{shown}");
    text
}
