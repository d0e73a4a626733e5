//! Images of builds, containers and services in a swarm: a worker never decides what a name means.

use crate::harness::{Cluster, Node, Run, guest, until_value};

/// Nothing listens at its registry.
const NAME: &str = "127.0.0.1:1/base:1";

fn build(node: &Node, dockerfile: &str, flags: &str) -> Run {
    let context = node.directory().join("context");
    std::fs::create_dir_all(&context).expect("the directory is writable");
    std::fs::copy(guest("tick"), context.join("app.wasm")).expect("the guest is built");
    std::fs::write(context.join("Dockerfile"), dockerfile).expect("the directory is writable");
    node.line(&format!(
        "build --platform wasi/wasm {flags} {}",
        context.display()
    ))
}

mod strict {
    use super::*;

    #[test]
    fn nothing_takes_a_workers_image_by_name() {
        let cluster = Cluster::of(2);
        let (manager, worker, other) = (&cluster.manager, &cluster.workers[0], &cluster.workers[1]);
        let base = "FROM scratch\nCOPY app.wasm /\nENTRYPOINT [\"/app.wasm\"]\n";
        let id = build(worker, base, &format!("-q -t {NAME}")).ok();
        let events = || {
            worker.line(
        "events --since 1 --until 0s -f type=image --format {{.Action}},{{.Actor.Attributes.name}}",
    ).ok()
        };
        let expected = format!("tag,{NAME}\ncreate,{id}");
        until_value("the build's events", events, |text| *text == expected);
        let on_top = format!("FROM {NAME}\nLABEL a=b\n");
        let refused = |node: &Node, flags: &str| {
            let error = build(node, &on_top, flags).failed();
            assert!(error.contains("127.0.0.1:1"), "{error}");
        };
        refused(manager, "-q");

        let pinned = format!("{NAME}@{}", id.trim());
        let error = manager.line(&format!("run --rm {NAME}")).failed();
        assert!(error.contains(&pinned), "{error}");
        let flags = "--name app --constraint node.role==manager --restart-condition none";
        manager
            .line(&format!("service create -d {flags} {NAME}"))
            .ok();
        let errors = || manager.line("service ps --no-trunc app").out;
        until_value("the task's refusal", errors, |text| text.contains(&pinned));

        // A service takes the image by its digest, and its task says from where.
        manager
            .line(&format!("service update -d --image {pinned} app"))
            .ok();
        let messages = || {
            let tasks = manager.line("service ps -q app").ok().replace('\n', " ");
            manager
                .line(&format!("inspect -f {{{{.Status.Message}}}} {tasks}"))
                .out
        };
        let origin = format!("started with the image from node {}", worker.id());
        until_value("the image's origin", messages, |text| {
            text.contains(&origin)
        });
        // The manager's copy has no tag until a user of the manager gives it one.
        refused(manager, "-q");
        refused(other, "-q");
        manager.wsw(&["tag", &pinned, NAME]).ok();
        build(manager, &on_top, "-q").ok();
        refused(other, "--pull");
        build(other, &on_top, "-q").ok();
    }
}
