//! What the keys of a project become.

use serde_json::{Value, json};
use wsw_test_support::corrupt::{Mutator, cases};

use super::{Stack, stack};
use crate::{compose::project::tests::project, request::part};

fn translate(text: &str, node: Option<&str>) -> Result<Stack, String> {
    let (_directory, loaded) = project(&[("compose.yaml", text.as_bytes()), ("file", b"content")]);
    stack(&loaded?, &[], node, &Default::default())
}

/// Translates the keys of one service. Returns its spec.
fn spec(keys: &str) -> Result<Value, String> {
    let text = format!("services: {{web: {{image: web, {keys}}}}}\nvolumes: {{data: }}");
    Ok(part(&translate(&text, None)?.request)["Services"][0]["Spec"].take())
}

#[test]
fn keys_become_fields_and_labels() {
    let container = |path: &str| format!("/TaskTemplate/ContainerSpec/{path}");
    let task = |path: &str| format!("/TaskTemplate/{path}");
    for (keys, path, expected) in [
        (
            "cpus: 0.5",
            task("Resources/Limits/NanoCPUs"),
            json!(500_000_000),
        ),
        (
            "cpu_quota: 25000",
            task("Resources/Limits/NanoCPUs"),
            json!(250_000_000),
        ),
        (
            "mem_limit: 1m",
            task("Resources/Limits/MemoryBytes"),
            json!(1 << 20),
        ),
        ("pids_limit: 9", task("Resources/Limits/Pids"), json!(9)),
        ("scale: 0", "/Mode/Replicated/Replicas".into(), json!(0)),
        (
            "restart: no",
            task("RestartPolicy/Condition"),
            json!("none"),
        ),
        (
            "restart: 'on-failure:3'",
            task("RestartPolicy/MaxAttempts"),
            json!(3),
        ),
        (
            "platform: linux/arm/v7",
            task("Placement/Platforms/0/Architecture"),
            json!("arm"),
        ),
        (
            "container_name: shop",
            task("Networks/0/Aliases"),
            json!(["shop", "web"]),
        ),
        (
            "dns_opt: [use-vc]",
            container("DNSConfig/Options"),
            json!(["use-vc"]),
        ),
        (
            "extra_hosts: ['a:::1']",
            container("Hosts"),
            json!(["::1 a"]),
        ),
        (
            "environment: [UNSET, 'A={{.Task.Slot}}', 'B={{b}}']",
            container("Env"),
            json!(["A={{.Task.Slot}}", "B={{\"{{\"}}b}}", "UNSET"]),
        ),
        ("entrypoint: []", container("Command"), json!([""])),
        (
            "runtime: nvidia",
            container("Labels/wsw.gpus"),
            json!("all"),
        ),
        ("cpuset: '0'", container("Labels/wsw.cpuset"), json!("0")),
        ("network_mode: none", task("Networks"), json!([])),
        (
            "tmpfs: '/a:exec'",
            container("Labels/wsw.tmpfs.~1a"),
            json!("exec"),
        ),
        (
            "volumes: ['./file:/a']",
            container("Mounts/0/VolumeOptions/Subpath"),
            json!("file"),
        ),
        ("gpus: all", container("Labels/wsw.gpus"), json!("all")),
        (
            "deploy: {resources: {reservations: {devices: [{capabilities: [gpu], device_ids: ['0', '2']}]}}}",
            container("Labels/wsw.gpus"),
            json!("device=0,2"),
        ),
        (
            "devices: [/dev/a, a.com/b=c]",
            container("Labels/wsw.devices"),
            json!("/dev/a:/dev/a:rwm,a.com/b=c"),
        ),
        (
            "security_opt: ['seccomp:./file']",
            container("Privileges/Seccomp/Mode"),
            json!("custom"),
        ),
        (
            "volumes: ['./file:/a:ro']",
            container("Configs/0/File/Name"),
            json!("/a"),
        ),
        (
            "volumes: ['/srv:/a']",
            container("Mounts/0/BindOptions/CreateMountpoint"),
            json!(true),
        ),
        (
            "labels: [wsw.http.port=80]",
            "/Labels/wsw.http.port".into(),
            json!("80"),
        ),
        (
            "ports: ['127.0.0.1:81:80', '[::1]:81:80']",
            "/Labels/wsw.publish.81".into(),
            json!("127.0.0.1,::1"),
        ),
        (
            "ports: ['127.0.0.1::80']",
            "/Labels/wsw.publish.80".into(),
            json!("127.0.0.1"),
        ),
        (
            "ports: ['0.0.0.0:81:80']",
            "/Labels/wsw.publish.81".into(),
            json!("0.0.0.0/0"),
        ),
        (
            "user: a",
            "/UpdateConfig/Order".into(),
            json!("start-first"),
        ),
        ("volumes: ['data:/a']", "/UpdateConfig".into(), Value::Null),
    ] {
        let spec = spec(keys).unwrap();
        assert_eq!(
            spec.pointer(&path).unwrap_or(&Value::Null),
            &expected,
            "{keys}: {spec}"
        );
    }
}

#[test]
fn other_keys_are_refused_by_name() {
    for (keys, key) in [
        ("network_mode: 'container:a'", "network_mode"),
        ("volumes_from: ['container:a']", "volumes_from"),
        ("provider: {type: a}", "provider.type"),
        ("models: [a]", "models"),
        ("post_start: [{user: a}]", "post_start"),
        ("pid: 'container:a'", "pid"),
        ("runtime: kata", "runtime"),
        ("tmpfs: '/a:colour'", "tmpfs"),
        ("ports: ['127.0.0.1:53:53/udp', '53:53']", "ports"),
        (
            "build: {additional_contexts: {a: 'oci-layout://a'}}",
            "build.additional_contexts.a",
        ),
    ] {
        let error = spec(keys).unwrap_err();
        assert!(
            error.starts_with(&format!("services.web.{key}: ")),
            "{keys}: {error}"
        );
    }
    let warnings = translate("services: {web: {image: web, develop: {watch: [a]}}}", None)
        .unwrap()
        .warnings;
    assert_eq!(
        warnings,
        ["services.web.develop: this key has no effect in a swarm"]
    );
}

#[test]
fn paths_within_each_other_share_a_volume() {
    let mounts = "['./a/b/c:/c', './a/b:/b:ro', './a:/a', '.:/all:ro', '../up:/up']";
    let stack = translate(
        &format!("services: {{web: {{image: web, volumes: {mounts}}}}}"),
        None,
    )
    .unwrap();
    let names: Vec<&str> = stack.paths.iter().map(|it| it.name.as_str()).collect();
    assert_eq!(names, ["./a", "../up"]);
    let mounts = stack.request.services()[0]
        .spec()
        .task()
        .container()
        .mounts();
    let of_first = mounts
        .iter()
        .filter(|it| it.source() == stack.paths[0].volume);
    let shown: Vec<_> = of_first
        .map(|it| (it.target(), it.volume().subpath(), it.read_only()))
        .collect();
    assert_eq!(
        shown,
        [
            ("/c", "b/c", false),
            ("/b", "b", true),
            ("/a", "", false),
            ("/all/a", "", true)
        ]
    );
}

#[test]
fn routes_of_a_follower_go_to_its_partner() {
    let text = "services:
  vpn: {image: a, container_name: tunnel}
  web: {image: b, network_mode: 'container:tunnel', labels: [wsw.http.port=81]}";
    let services = part(&translate(text, None).unwrap().request)["Services"].take();
    let [vpn, web] = [0, 1].map(|at| &services[at]["Spec"]);
    assert_eq!(
        (
            &vpn["Labels"]["wsw.http.port"],
            &web["Labels"]["wsw.http.port"]
        ),
        (&json!("81"), &Value::Null)
    );
    assert_eq!(
        web["TaskTemplate"]["ContainerSpec"]["Labels"]["wsw.network-mode"],
        "service:app_vpn"
    );
}

#[test]
fn equal_builds_are_one_and_large_stacks_get_a_large_network() {
    let stack = translate(
        "services: {a: {build: ., scale: 300}, b: {build: .}, c: {build: {target: c}}}",
        None,
    )
    .unwrap();
    let images: Vec<_> = stack.builds.iter().map(|it| it.images.join(" ")).collect();
    assert_eq!(images, ["app-a:latest app-b:latest", "app-c:latest"]);
    assert_eq!(
        part(&stack.request)["Networks"][0]["Labels"]["wsw.network.prefix-length"],
        "22"
    );
}

#[test]
fn corrupted_projects_are_translated_or_refused() {
    let text = include_bytes!("../../../../tests/it/projects/keys/compose.yaml");
    let mut valid = project(&[("compose.yaml", text)]).1.unwrap().model;
    // Keys that end the translation early.
    for path in [
        "services/cache",
        "services/web/links",
        "services/web/depends_on",
        "services/web/annotations",
        "services/web/build/secrets",
        "networks/back/driver_opts",
    ] {
        crate::compose::project::take(&mut valid, path);
    }
    valid["secrets"]["key"]["file"] = "file".into();
    let (mut mutator, mut accepted) = (Mutator::new(1), 0);
    for _ in cases(1_500) {
        accepted += usize::from(translate(&mutator.json(&valid).to_string(), Some("node")).is_ok());
        let _ = project(&[("compose.yaml", &mutator.mutant(text))]);
    }
    assert!(
        accepted > 0,
        "{:?}",
        translate(&valid.to_string(), Some("node")).err()
    );
}
