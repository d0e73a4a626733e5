//! Images that were built or loaded in the swarm, while a registry has another image with the same tag.

use crate::harness::project::Project;
use crate::harness::{Managers, Node, Registry, guest, load_everywhere, require, run};

fn image_of(node: &Node, service: &str) -> String {
    let spec = &node.json(&format!("/services/{service}"))["Spec"];
    let image = &spec["TaskTemplate"]["ContainerSpec"]["Image"];
    image.as_str().unwrap().to_owned()
}

/// Loads a guest under a tag, and returns `TAG@DIGEST`.
fn load(node: &Node, tag: &str, name: &str) -> String {
    load_everywhere([node], name, &guest(name));
    node.line(&format!("tag {name} {tag}")).ok();
    let id = node
        .line(&format!("image inspect -f {{{{.Id}}}} {tag}"))
        .ok();
    format!("{tag}@{}", id.trim())
}

#[test]
fn each_manager_takes_the_image_that_one_has_loaded() {
    require!(Registry::PROGRAM);
    let (managers, registry) = (Managers::of(2), Registry::start());
    let (first, second) = (&managers.nodes[0], &managers.nodes[1]);
    registry.artifact("app", "1", &guest("sum"));
    let tag = format!("{}/app:1", registry.host());
    let loaded = load(first, &tag, "tick");

    second
        .line(&format!("service create -d --name app {tag}"))
        .ok();
    assert_eq!(image_of(second, "app"), loaded);

    let project = Project::new(&format!(
        "services: {{web: {{image: '{tag}', deploy: *fast}}}}"
    ));
    project.deploy(second).ok();
    assert_eq!(image_of(second, "app_web"), loaded);
    let newer = load(first, &tag, "lab_http");
    project.deploy(second).ok();
    assert_eq!(image_of(second, "app_web"), newer);

    project.write("Dockerfile", format!("FROM {tag}\nLABEL a=b\n"));
    let build = format!("build -q --platform wasi/wasm {}", project.path().display());
    let base = "FROM scratch\nCOPY app.wasm /\nENTRYPOINT [\"/app.wasm\"]\n";
    project.write("base/Dockerfile", base);
    project.write("base/app.wasm", std::fs::read(guest("tick")).unwrap());
    first.line(&format!("{build}/base -t {tag}")).ok();
    second.line(&build).ok();
    assert_eq!(registry.requests("GET /v2/app/"), 0);
}

#[test]
fn a_service_keeps_its_image_while_the_manager_with_the_tag_is_away() {
    require!(Registry::PROGRAM);
    let (mut managers, registry) = (Managers::of(3), Registry::start());
    registry.artifact("app", "1", &guest("sum"));
    let tag = format!("{}/app:1", registry.host());
    let on_both = format!("{}/both:1", registry.host());
    load(&managers.nodes[1], &on_both, "sum");
    let [loaded, newer] = [&tag, &on_both].map(|it| load(&managers.nodes[2], it, "tick"));
    let create = format!("service create -d --name both --replicas 0 {on_both}");
    managers.nodes[0].line(&create).ok();
    let create = format!(
        "service create -d --name app --constraint node.id=={}",
        managers.ids[1]
    );
    managers.nodes[0].line(&format!("{create} {tag}")).ok();
    managers.nodes[0].wait_running("app", 1);

    let service = format!("{{image: '{on_both}', deploy: {{replicas: 0}}}}");
    let project = Project::new(&format!("services: {{web: {service}}}"));
    project.deploy(&managers.nodes[0]).ok();

    managers.nodes[2].kill();
    let first = &managers.nodes[0];
    for (service, tag, expected) in [("app", &tag, loaded), ("both", &on_both, newer.clone())] {
        let refusal = first
            .line(&format!("service update -d --image {tag} {service}"))
            .failed();
        assert!(
            refusal.contains("may have built or loaded it does not answer"),
            "{refusal}"
        );
        assert_eq!(image_of(first, service), expected);
    }
    let warned = run(&mut project.command(first, "--yes --pull")).to_string();
    assert!(warned.contains("app_web keeps its image"), "{warned}");
    assert_eq!(image_of(first, "app_web"), newer);
    let refusal = first.line(&format!("service create -d {on_both}")).failed();
    assert!(refusal.contains("add the digest"), "{refusal}");

    project.write("Dockerfile", format!("FROM {on_both}\n"));
    let build = format!("build -q --platform wasi/wasm {}", project.path().display());
    let refusal = first.line(&build).failed();
    assert!(refusal.contains("may have a newer image"), "{refusal}");
}

#[test]
fn a_later_push_replaces_an_image_that_was_pushed() {
    require!(Registry::PROGRAM);
    let (node, registry) = (Node::swarm(), Registry::start());
    let tag = format!("{}/app:1", registry.host());
    let loaded = load(&node, &tag, "tick");
    node.line(&format!("push {tag}")).ok();
    node.line(&format!("service create -d --name app --replicas 0 {tag}"))
        .ok();
    assert_eq!(image_of(&node, "app"), loaded);

    let update = format!("service update -d --image {tag} app");
    let later = registry.artifact("app", "1", &guest("sum"));
    node.line(&update).ok();
    let digest = later["digest"].as_str().unwrap();
    assert_eq!(image_of(&node, "app"), format!("{tag}@{digest}"));

    // Without the registry, the pushed image is not known to be the newer one.
    let service = format!("{{image: '{tag}', deploy: {{replicas: 0}}}}");
    let project = Project::new(&format!("services: {{web: {service}}}"));
    project.deploy(&node).ok();
    drop(registry);
    project.deploy(&node).ok();
    assert_eq!(image_of(&node, "app_web"), format!("{tag}@{digest}"));
    let refusal = node.line(&update).failed();
    assert!(refusal.contains("may have an older image"), "{refusal}");

    load(&node, &tag, "tick");
    node.line(&update).ok();
    assert_eq!(image_of(&node, "app"), loaded);
}

#[test]
fn a_failing_registry_takes_no_digest_away() {
    require!(Registry::PROGRAM);
    let (managers, registry) = (Managers::of(2), Registry::start());
    let [pushed, elsewhere] = ["app", "other"].map(|it| format!("{}/{it}:1", registry.host()));
    registry.artifact("other", "1", &guest("tick"));
    for (manager, name) in managers.nodes.iter().zip(["tick", "sum"]) {
        load(manager, &pushed, name);
        manager.line(&format!("push {pushed}")).ok();
    }
    let services = [("app", &pushed), ("other", &elsewhere)];
    for (name, tag) in services {
        let create = format!("service create -d --name {name} --replicas 0 {tag}");
        managers.nodes[1].line(&create).ok();
    }

    drop(registry);
    for (name, tag) in services {
        let update = format!("service update -d --image {tag} {name}");
        let refusal = managers.nodes[0].line(&update).failed();
        assert!(refusal.contains("add the digest"), "{refusal}");
    }
}

#[test]
fn an_image_that_is_never_pulled_stays() {
    require!(Registry::PROGRAM);
    let (node, registry) = (Node::swarm(), Registry::start());
    let pulled = registry.artifact("app", "1", &guest("tick"));
    let tag = format!("{}/app:1", registry.host());
    node.line(&format!("pull {tag}")).ok();
    registry.artifact("app", "1", &guest("sum"));

    let service = format!("{{image: '{tag}', pull_policy: never, deploy: *fast}}");
    Project::new(&format!("services: {{web: {service}}}"))
        .deploy(&node)
        .ok();
    let digest = pulled["digest"].as_str().unwrap();
    assert_eq!(image_of(&node, "app_web"), format!("{tag}@{digest}"));
}

#[test]
fn a_later_image_counts_although_the_service_has_changed_since() {
    require!(Registry::PROGRAM);
    let (managers, registry) = (Managers::of(2), Registry::start());
    let (first, second) = (&managers.nodes[0], &managers.nodes[1]);
    let tag = format!("{}/app:1", registry.host());
    let push = |name: &str| {
        let image = load(first, &tag, name);
        first.line(&format!("push -q {tag}")).ok();
        image
    };
    let older = push("tick");
    first
        .line(&format!("service create -d --replicas 0 --name app {tag}"))
        .ok();
    let newer = push("sum");
    first.line("service update -d --label-add a=b app").ok();
    drop(registry);

    let update = format!("service update -d --image {tag} app");
    second.line(&update).ok();
    assert_eq!(image_of(second, "app"), newer);

    // The tag may have gone back too.
    second.line("service rollback -d app").ok();
    let refusal = first.line(&update).failed();
    assert!(refusal.contains("add the digest"), "{refusal}");
    assert_eq!(image_of(first, "app"), older);
}

#[test]
fn a_service_keeps_its_digest_when_the_registry_denies_the_tag() {
    require!(Registry::PROGRAM);
    let (node, registry) = (Node::swarm(), Registry::start());
    let tag = format!("{}/app:1", registry.host());
    let pulled = registry.artifact("app", "1", &guest("tick"));
    let digest = pulled["digest"].as_str().unwrap();
    node.line(&format!("pull {tag}")).ok();
    node.line(&format!("service create -d --replicas 0 --name app {tag}"))
        .ok();

    let manifest = format!("/v2/app/manifests/{digest}");
    registry.ask("DELETE", &manifest, "", &[]).unwrap();
    node.line(&format!("service update -d --image {tag} app"))
        .ok();
    assert_eq!(image_of(&node, "app"), format!("{tag}@{digest}"));
}

#[test]
fn a_failing_registry_brings_no_older_image_back() {
    require!(Registry::PROGRAM);
    let (managers, registry) = (Managers::of(2), Registry::start());
    let tag = format!("{}/app:1", registry.host());
    registry.artifact("app", "1", &guest("tick"));
    managers.nodes[0].line(&format!("pull {tag}")).ok();
    let later = registry.artifact("app", "1", &guest("sum"));
    let service = format!("{{image: '{tag}', deploy: {{replicas: 0}}}}");
    let project = Project::new(&format!("services: {{web: {service}}}"));
    project.deploy(&managers.nodes[1]).ok();

    let digest = later["digest"].as_str().unwrap();
    let check = || {
        for manager in &managers.nodes {
            run(&mut project.command(manager, "--yes --pull")).ok();
            assert_eq!(image_of(manager, "app_web"), format!("{tag}@{digest}"));
            let create = format!("service create -d --replicas 0 {tag}");
            let refusal = manager.line(&create).failed();
            assert!(refusal.contains("may have an older image"), "{refusal}");
        }
    };

    // The registry denies the tag, and then does not answer at all.
    let manifest = format!("/v2/app/manifests/{digest}");
    registry.ask("DELETE", &manifest, "", &[]).unwrap();
    check();
    drop(registry);
    check();
}
