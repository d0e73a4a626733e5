//! Releases for a node that is offline. Requires root.

use crate::harness::gateway::{Kind, Site};
use crate::harness::project::Project;
use crate::harness::{for_each_kind, run, until_value};

for_each_kind!(
    offline_node_is_pending_and_goes_back_alone,
    release_whose_files_a_returning_node_refuses_is_not_complete
);

fn offline_node_is_pending_and_goes_back_alone(kind: Kind) {
    let (site, project) = (Site::of(2, kind), Project::new(""));
    kind.load(&site.cluster);
    project.write("page", "one");
    let write = |keys: &str| {
        let settings = "{mode: global, placement: {constraints: [node.role==worker]}, restart_policy: {delay: 100ms}}";
        project.compose(&format!(
            "services: {{till: {{{keys}, stop_grace_period: 1s, labels: {{wsw.offline: keep}}, deploy: {settings}}}}}"
        ));
    };
    let good = kind.server("page");
    write(&good);
    project.deploy(&site).ok();

    site.cluster.set_heartbeat("1s");
    site.net.isolate(1);
    site.cluster
        .wait_state(&site.cluster.workers[0].id(), "down");
    site.cluster.set_heartbeat("10s");
    write(&format!("{good}, environment: [V=2]"));
    project.deploy(&site).ok();
    write(kind.failing());
    let said = project.deploy(&site).ok();
    assert!(
        said.contains("Release 3 of app is pending: app_till: waits for"),
        "{said}"
    );
    site.wait_release("2 superseded, 3 pending");

    site.net.heal();
    site.wait_release("3 partly rolled back");
    let failing_tasks = || {
        let tasks = site.tasks("app_till").into_iter();
        let wanted = tasks.filter(|it| it["DesiredState"] == "running");
        Vec::from_iter(wanted.map(|it| it["Spec"].to_string().contains("/missing")))
    };
    until_value("only the earlier version", failing_tasks, |it| {
        it == &[false]
    });
    site.wait_running("app_till", 1);
    let problems = site.line("service why app_till").out;
    assert!(problems.contains("keeps its earlier version"), "{problems}");

    let again = project.deploy(&site).failed();
    assert!(
        again.contains("Release 3 of app is partly rolled back"),
        "{again}"
    );

    write(&format!("{good}, environment: [V=4]"));
    project.deploy(&site).ok();
    site.wait_release("3 partly rolled back, 4 complete");
    let back = site.line("stack rollback --dry-run app").ok();
    assert!(back.starts_with("Going back to release 2 ("), "{back}");
}

fn release_whose_files_a_returning_node_refuses_is_not_complete(kind: Kind) {
    let (site, project) = (Site::of(2, kind), Project::new(""));
    kind.load(&site.cluster);
    let works = match kind {
        Kind::Container => "image: eon01/infinite, stop_signal: SIGKILL",
        Kind::Wasm => "image: files, command: wait",
    };
    let settings =
        "{placement: {constraints: [node.role==worker]}, restart_policy: {delay: 100ms}}";
    project.compose(&format!(
        "services: {{till: {{{works}, volumes: ['./photos:/photos'], deploy: {settings}}}}}"
    ));
    let photos = ["photos/a", "photos/b", "photos/c"].map(|it| project.write(it, "photo"));
    run(&mut project.over_ssh(&site, "--yes")).ok();

    let worker = &site.cluster.workers[0];
    site.cluster.set_heartbeat("1s");
    site.net.isolate(1);
    site.cluster.wait_state(&worker.id(), "down");
    site.cluster.set_heartbeat("10s");
    photos[1..]
        .iter()
        .for_each(|it| std::fs::remove_file(it).unwrap());
    run(&mut project.over_ssh(&site, "--yes")).ok();
    site.wait_release("2 pending");

    site.net.heal();
    site.wait_release("2 partly rolled back");
    site.wait_running("app_till", 1);
    let volume = site.line("volume ls --cluster -q").ok();
    let kept = std::fs::read_dir(worker.volume(volume.trim()));
    assert_eq!(kept.unwrap().count(), 3);
}
