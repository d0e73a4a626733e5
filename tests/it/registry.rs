//! Images from a real registry: pulled, run, pinned by digest, saved and pushed, with and without a
//! login.

use crate::harness::{self, Comparison, Node, Registry, WSW, guest, require, run, until};
use serde_json::json;
use std::path::Path;

/// Writes docker's configuration file for the node's clients, with credentials for one registry.
fn log_in(node: &Node, host: &str, auth: &str) {
    let directory = node.directory().join("docker");
    std::fs::create_dir_all(&directory).expect("the directory is writable");
    std::fs::write(
        directory.join("config.json"),
        json!({"auths": {host: {"auth": auth}}}).to_string(),
    )
    .expect("the directory is writable");
}

#[test]
fn a_service_runs_an_image_from_a_registry() {
    require!(Registry::PROGRAM);
    let (node, registry) = (Node::swarm(), Registry::start());
    let pushed = registry.artifact("team/sum", "1.0", &guest("sum"));
    let image = format!("{}/team/sum:1.0", registry.host());
    // The client resolves the digest through the daemon, and the node pulls the image.
    node.line(&format!(
        "service create -d --name once --restart-condition none {image} 1 41"
    ))
    .ok();
    let service = node.json("/services/once");
    let digest = pushed["digest"].as_str().expect("it has one");
    assert_eq!(
        service["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"],
        format!("{image}@{digest}")
    );
    assert_eq!(
        service["Spec"]["TaskTemplate"]["Placement"]["Platforms"][0]["OS"],
        "wasi"
    );
    node.wait_task("once", "complete");
    assert_eq!(node.wsw(&["service", "logs", "--raw", "once"]).ok(), "42\n");
    // The image has a digest and no tag until the tag is pulled.
    let listed = node.json("/images/json");
    assert_eq!(
        (
            listed[0]["RepoTags"].clone(),
            listed[0]["RepoDigests"].clone()
        ),
        (
            json!([]),
            json!([format!("{}/team/sum@{digest}", registry.host())])
        )
    );
    let message = node.wsw(&["pull", &image]).ok();
    assert!(
        message.contains(&format!("Digest: {digest}\nStatus: "))
            && message.ends_with(&format!("{image}\n")),
        "{message}"
    );
    assert_eq!(node.json("/images/json")[0]["RepoTags"], json!([image]));
    // Without the registry the local image is used, even for a tag.
    drop(registry);
    node.line(&format!(
        "service create -d --no-resolve-image --name again --restart-condition none \
         {image} 2 2"
    ))
    .ok();
    node.wait_task("again", "complete");
}

/// Module that imports two functions which no node has.
const UNSERVED: &str = r#"(module (import "mail" "send" (func)) (import "mail" "read" (func)) (func (export "_start")))"#;

#[test]
fn unserved_imports_are_refused_before_a_service_exists() {
    require!(Registry::PROGRAM, Registry::LOGIN);
    const REASON: &str = "it imports `mail::send`, `mail::read`, which are not served here";
    let (node, registry) = (Node::swarm(), Registry::with_login());
    let component = node.directory().join("mail.wasm");
    let bytes = wat::parse_str(UNSERVED).expect("it is WAT");
    std::fs::write(&component, bytes).expect("the directory is writable");
    registry.artifact("team/mail", "1", &component);
    registry.artifact("team/tick", "1", &guest("tick"));
    log_in(&node, &registry.host(), "d2VuZHk6czNjcmV0LXBhc3M=");
    let image = |name: &str| format!("{}/team/{name}:1", registry.host());
    let (mail, tick) = (image("mail"), image("tick"));
    let create = ["service", "create", "--with-registry-auth", "--name"];
    let refused = [&create[..], &["mail", &mail]].concat();
    let ours = Path::new(*WSW).to_owned();
    for program in std::iter::once(ours).chain(harness::docker_clients()) {
        let message = run(&mut node.client(&program, &refused)).failed();
        assert!(message.contains(REASON), "{}: {message}", program.display());
    }
    assert_eq!(node.json("/services"), json!([]), "nothing was made of it");
    // An update is refused in the same way, and the service continues.
    node.wsw(&[&create[..], &["web", &tick]].concat()).ok();
    let spec = || node.json("/services/web")["Spec"].clone();
    let before = spec();
    let update = ["service", "update", "--with-registry-auth", "--image"];
    let message = node.wsw(&[&update[..], &[&mail, "web"]].concat()).failed();
    assert!(message.contains(REASON), "{message}");
    assert_eq!(spec(), before);
    // Without a digest, the image is not looked up until a task needs it.
    node.line(&format!(
        "service create -d --with-registry-auth --no-resolve-image --restart-condition none \
         --name late {mail}"
    ))
    .ok();
    let task = node.wait_task("late", "rejected");
    let reason = task["Status"]["Err"].as_str().unwrap_or_default();
    assert!(reason.contains(REASON), "{reason}");
}

#[test]
fn missing_images_are_reported_as_in_docker() {
    require!(Registry::PROGRAM);
    let (node, registry) = (Node::swarm(), Registry::start());
    registry.artifact("team/sum", "1.0", &guest("sum"));
    let host = registry.host();
    let message = node.wsw(&["pull", &format!("{host}/team/sum:2")]).failed();
    assert!(
        message.contains(&format!(
            "manifest for {host}/team/sum:2 not found: manifest unknown"
        )),
        "{message}"
    );
    let warned = node.line(&format!(
        "service create -d --name ghost --restart-condition none {host}/team/sum:2"
    ));
    assert!(
        warned.code == 0 && warned.err.contains("could not be accessed on a registry"),
        "{warned}"
    );
    let task = node.wait_task("ghost", "rejected");
    let reason = task["Status"]["Err"].as_str().unwrap_or_default();
    assert!(
        reason.contains(&format!("No such image: {host}/team/sum:2")),
        "{reason}"
    );
    for (given, expected) in [
        ("Up/per", "must be lowercase"),
        ("-x", "unknown shorthand"),
        (":", "invalid reference format"),
    ] {
        let message = node.wsw(&["pull", given]).failed();
        assert!(message.contains(expected), "{given}: {message}");
    }
}

#[test]
fn selects_the_wasm_image_of_an_index() {
    require!(Registry::PROGRAM);
    let (node, registry) = (Node::swarm(), Registry::start());
    let wasm = registry.artifact("multi", "wasm-only", &guest("sum"));
    let layer = registry.blob(
        "multi",
        "application/vnd.oci.image.layer.v1.tar",
        &[0; 1024],
    );
    let config = registry.blob(
        "multi",
        "application/vnd.oci.image.config.v1+json",
        json!({"architecture": "amd64", "os": "linux"})
            .to_string()
            .as_bytes(),
    );
    let linux = json!({"schemaVersion": 2, "mediaType": "application/vnd.oci.image.manifest.v1+json", "config": config, "layers": [layer]});
    let mut linux = registry.manifest("multi", "", &linux);
    linux["platform"] = json!({"os": "linux", "architecture": "amd64"});
    let mut entry = wasm.clone();
    entry["platform"] = json!({"os": "wasip2", "architecture": "wasm"});
    let index = json!({"schemaVersion": 2, "mediaType": "application/vnd.oci.image.index.v1+json", "manifests": [linux, entry]});
    let index = registry.manifest("multi", "all", &index);
    let image = format!("{}/multi:all", registry.host());
    node.wsw(&["pull", &image]).ok();
    let found = node.json(&format!("/images/{image}/json"));
    assert_eq!(
        (found["Id"].clone(), found["Os"].clone()),
        (wasm["digest"].clone(), json!("wasi"))
    );
    assert_eq!(
        found["RepoDigests"],
        json!([format!(
            "{}/multi@{}",
            registry.host(),
            index["digest"].as_str().expect("a digest")
        )])
    );
    // The digest of the index refers to the same image, without a request to the registry.
    let pinned = format!("{image}@{}", index["digest"].as_str().expect("a digest"));
    drop(registry);
    node.wsw(&[
        "service",
        "create",
        "-d",
        "--no-resolve-image",
        "--name",
        "once",
        "--restart-condition",
        "none",
        &pinned,
        "40",
        "2",
    ])
    .ok();
    node.wait_task("once", "complete");
}

#[test]
fn images_can_be_tagged_pushed_and_removed() {
    require!(Registry::PROGRAM);
    let (node, registry) = (Node::swarm(), Registry::start());
    let tar = harness::image_tar(node.directory(), "sum", &guest("sum"));
    node.wsw(&["load", "-i", &tar.to_string_lossy()]).ok();
    let target = format!("{}/copies/sum:7", registry.host());
    assert_eq!(node.wsw(&["tag", "sum", &target]).ok(), "");
    let message = node.wsw(&["push", &target]).ok();
    assert!(
        message.contains(&format!(
            "The push refers to repository [{}/copies/sum]",
            registry.host()
        )) && message.contains("7: digest: sha256:"),
        "{message}"
    );
    assert!(
        node.wsw(&["push", &target])
            .ok()
            .contains("Layer already exists")
    );
    let saved = node
        .directory()
        .join("saved.tar")
        .to_string_lossy()
        .into_owned();
    assert_eq!(node.wsw(&["save", "-o", &saved, "sum", &target]).ok(), "");
    let digest = node.json("/images/sum/json")["Id"].clone();
    let history = node.wsw(&["history", "-q", "--no-trunc", "sum"]).ok();
    assert_eq!(history.trim(), digest.as_str().expect("it has one"));
    assert_eq!(
        node.wsw(&["rmi", &target]).ok(),
        format!("Untagged: {target}\n")
    );
    let gone = node.wsw(&["rmi", "sum"]).ok();
    assert_eq!(
        gone,
        format!(
            "Untagged: sum:latest\nDeleted: {}\n",
            digest.as_str().expect("it has one")
        )
    );
    assert_eq!(node.wsw(&["image", "ls", "-q"]).ok(), "");
    // Both archive and registry return the same image.
    let message = node.wsw(&["load", "-i", &saved]).ok();
    assert!(
        message.contains("sum:latest") && message.contains(&target),
        "{message}"
    );
    assert_eq!(node.json("/images/sum/json")["Id"], digest);
    node.wsw(&["rmi", "-f", digest.as_str().expect("it has one")])
        .ok();
    node.wsw(&["pull", "-q", &target]).ok();
    assert_eq!(node.json(&format!("/images/{target}/json"))["Id"], digest);
    // A tag that moves leaves an untagged image, which `prune` removes.
    registry.artifact("copies/sum", "7", &guest("tick"));
    node.wsw(&["pull", "-q", &target]).ok();
    assert_eq!(node.json("/images/json").as_array().map(Vec::len), Some(2));
    let pruned = node.wsw(&["image", "prune", "-f"]).ok();
    assert!(
        pruned.contains(&format!(
            "deleted: {}",
            digest.as_str().expect("it has one")
        )) && pruned.contains("Total reclaimed space: "),
        "{pruned}"
    );
    let images = until("one image to be left", || {
        match node.json("/images/json").as_array() {
            Some(images) if images.len() == 1 => Ok(images.clone()),
            other => Err(format!("{other:?}")),
        }
    });
    assert_eq!(images[0]["RepoTags"], json!([target]));
}

mod long {
    use super::*;

    #[test]
    fn all_tags_can_be_pushed_and_pulled() {
        require!(Registry::PROGRAM);
        let (node, registry) = (Node::swarm(), Registry::start());
        let repository = format!("{}/many/app", registry.host());
        for (name, tags) in [("sum", &["1", "1.0", "latest"][..]), ("tick", &["2"])] {
            let tar = harness::image_tar(node.directory(), name, &guest(name));
            node.wsw(&["load", "-i", &tar.to_string_lossy()]).ok();
            for tag in tags {
                node.wsw(&["tag", name, &format!("{repository}:{tag}")])
                    .ok();
            }
        }
        let first = node.wsw(&["push", "-a", &repository]).ok();
        let digests = |message: &str| {
            message
                .lines()
                .filter(|line| line.contains(": digest: sha256:"))
                .map(|line| line.split(':').next().unwrap_or_default().to_owned())
                .collect::<Vec<_>>()
        };
        assert_eq!(digests(&first), ["1", "1.0", "2", "latest"], "{first}");
        assert_eq!(
            first.matches("The push refers to repository").count(),
            1,
            "{first}"
        );
        let docker = harness::docker_clients().remove(0);
        // Everything exists now, so that the output is deterministic and the same for both clients.
        let mut comparison = Comparison::new(&docker).once().exact();
        let mut same = |words: &[&str]| comparison.words(&node, words).out;
        same(&["push", "-a", &repository]);
        same(&["push", "-q", "-a", &repository]);
        same(&["push", "-q", &repository]);
        same(&["push", &repository]);
        same(&["push", &format!("{repository}:1.0")]);
        same(&["push", "-a", &format!("{repository}:1.0")]);
        same(&["push", &format!("{repository}:nosuch")]);
        same(&["push", "-a", &format!("{repository}/nosuch")]);
        node.wsw(&["image", "prune", "-a", "-f"]).ok();
        assert_eq!(node.json("/images/json"), json!([]));
        // Layers arrive in any order, so the lines are sorted.
        let sorted = |message: &str| {
            let mut lines: Vec<_> = message.lines().map(str::to_owned).collect();
            lines.sort();
            lines
        };
        let ours = node.wsw(&["pull", "-a", &repository]).ok();
        node.wsw(&["image", "prune", "-a", "-f"]).ok();
        let theirs = run(&mut node.client(&docker, &["pull", "-a", &repository])).ok();
        assert_eq!(sorted(&ours), sorted(&theirs));
        let tags = node.json("/images/json");
        let mut tags: Vec<_> = tags
            .as_array()
            .into_iter()
            .flatten()
            .flat_map(|image| image["RepoTags"].as_array().cloned().unwrap_or_default())
            .collect();
        tags.sort_by_key(ToString::to_string);
        assert_eq!(
            tags,
            ["1", "1.0", "2", "latest"].map(|tag| json!(format!("{repository}:{tag}")))
        );
        same(&["pull", "-a", &repository]);
        same(&["pull", "-q", &repository]);
        same(&["pull", "-a", "-q", &repository]);
        same(&["pull", "-a", &format!("{repository}:1")]);
        same(&[
            "pull",
            "--platform",
            "wasi/wasm",
            &format!("{repository}:1"),
        ]);
        same(&["pull", "--platform", "a/b/c/d", &format!("{repository}:1")]);
        same(&["pull", &format!("{repository}/nosuch")]);
        same(&["pull", "-a", &format!("{repository}/nosuch")]);
        comparison.finish();
    }
}

mod strict {
    use super::*;

    #[test]
    fn credentials_appear_in_no_output() {
        require!(Registry::PROGRAM, Registry::LOGIN);
        let (node, registry) = (Node::swarm(), Registry::with_login());
        registry.artifact("private/sum", "1", &guest("sum"));
        let image = format!("{}/private/sum:1", registry.host());
        let message = node.wsw(&["pull", &image]).failed();
        assert!(
            message.contains("pull access denied for")
                && message.contains("may require 'docker login'"),
            "{message}"
        );
        log_in(&node, &registry.host(), "d2VuZHk6d3Jvbmc=");
        assert!(
            node.wsw(&["pull", &image])
                .failed()
                .contains("pull access denied")
        );
        let mut command = node.client(
            Path::new(*WSW),
            &[
                "login",
                "-u",
                "wendy",
                "-p",
                "s3cret-pass",
                &registry.host(),
            ],
        );
        assert!(run(&mut command).ok().contains("Login Succeeded"));
        node.line(&format!(
            "service create -d --with-registry-auth --name once --restart-condition none \
         {image} 1 41"
        ))
        .ok();
        node.wait_task("once", "complete");
        node.wsw(&["pull", "-q", &image]).ok();
        // Stock docker clients read the same file.
        for docker in harness::docker_clients() {
            run(&mut node.client(&docker, &["pull", &image])).ok();
        }
        let shown = [
            node.wsw(&["service", "inspect", "once"]).ok(),
            node.api("GET", "/tasks", &[]).body,
            node.log(),
        ]
        .concat();
        for secret in ["s3cret-pass", "wendy", "d2VuZHk6", "czNjcmV0"] {
            assert!(!shown.contains(secret), "{secret} is shown");
        }
        let on_disk = std::process::Command::new("grep")
            .args(["-rlaE", "s3cret-pass|czNjcmV0"])
            .arg(node.directory().join("d"))
            .output()
            .expect("grep runs");
        assert_eq!(
            String::from_utf8_lossy(&on_disk.stdout),
            "",
            "the credentials lie on the disk"
        );
        assert!(
            node.wsw(&["logout", &registry.host()])
                .ok()
                .starts_with("Removing login credentials for")
        );
        assert!(
            node.wsw(&["pull", &image])
                .failed()
                .contains("pull access denied")
        );
    }
}

#[test]
fn one_off_task_pulls_with_the_login_of_its_service() {
    require!(Registry::PROGRAM, Registry::LOGIN);
    let (node, registry) = (Node::swarm(), Registry::with_login());
    registry.artifact("team/sum", "1", &guest("sum"));
    log_in(&node, &registry.host(), "d2VuZHk6czNjcmV0LXBhc3M=");
    let flags = "-d --with-registry-auth --replicas 0 --name tools";
    node.line(&format!(
        "service create {flags} {}/team/sum:1",
        registry.host()
    ))
    .ok();

    assert!(node.line("service run tools 1 41").ok().contains("42"));
}
