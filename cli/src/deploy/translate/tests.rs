//! What the keys of a project become.

use serde_json::{Value, json};
use wsw_test_support::corrupt::{Mutator, cases};

use super::{Stack, stack};
use crate::{
    compose::project::tests::{checkout, project},
    request::part,
};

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
        (
            "runtime: io.containerd.runsc.v1",
            container("Labels/wsw.runtime"),
            json!("io.containerd.runsc.v1"),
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
        ("blkio_config: {weight: 10}", "blkio_config"),
        ("storage_opt: {size: 1G}", "storage_opt"),
        ("userns_mode: keep-id", "userns_mode"),
        (
            "labels: [wsw.http.allow=::1], deploy: {labels: [wsw.http.allow=::/0]}",
            "labels",
        ),
        (
            "labels: [wsw.security-opt=no-new-privileges], security_opt: ['label:disable']",
            "security_opt",
        ),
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

/// Translates the service `vpn` with the sidecars `a` and `b`. Returns the labels of routes that `vpn` gets.
fn routes([vpn, a, b]: [&str; 3]) -> Result<String, String> {
    let text = format!(
        "services:
  vpn: {{image: a, container_name: tunnel, {vpn}}}
  a: {{image: b, network_mode: 'container:tunnel', {a}}}
  b: {{image: b, network_mode: 'service:a', {b}}}"
    );
    let request = translate(&text, None)?.request;
    let [a, b, vpn] = [0, 1, 2].map(|at| {
        let labels = request.services()[at].spec().labels().iter();
        let labels = labels.filter(|it| super::routes::is_routing(it.0));
        Vec::from_iter(labels.map(|(name, value)| format!("{name}={value}\n"))).concat()
    });
    assert_eq!(a + &b, "");
    let joined = request.services()[0].spec().task().container().labels();
    assert_eq!(joined["wsw.network-mode"], "service:app_vpn");
    Ok(vpn)
}

#[test]
fn routes_of_sidecars_keep_their_ports_and_guards() {
    let moved = routes([
        "labels: [wsw.http.route=vpn.test]",
        "labels: [wsw.http.port=7001, wsw.http.lan.route=a.test], deploy: {labels: [wsw.http.lan.allow=::1]}",
        "labels: [wsw.http.route=b.test, wsw.http.tls=off]",
    ]);
    expect_test::expect![[r"
        wsw.http.a.lan.allow=::1
        wsw.http.a.lan.port=7001
        wsw.http.a.lan.route=a.test
        wsw.http.b.port=80
        wsw.http.b.route=b.test
        wsw.http.b.tls=off
        wsw.http.route=vpn.test
    "]]
    .assert_eq(&moved.unwrap());
}

#[test]
fn routers_of_sidecars_keep_their_load_balancers() {
    let moved = routes([
        "labels: [traefik.enable=false, traefik.http.routers.vpn.rule=V]",
        "labels: [traefik.enable=true, traefik.http.routers.a.rule=A, traefik.http.services.one.loadBalancer.server.port=1]",
        "labels: [traefik.enable=true, traefik.http.routers.b.rule=B], expose: [2]",
    ]);
    expect_test::expect![[r"
        traefik.enable=true
        traefik.http.routers.a.rule=A
        traefik.http.routers.a.service=one
        traefik.http.routers.b.rule=B
        traefik.http.routers.b.service=app_b
        traefik.http.services.app_b.loadbalancer.server.port=2
        traefik.http.services.one.loadbalancer.server.port=1
    "]]
    .assert_eq(&moved.unwrap());
}

#[test]
fn routes_that_would_get_the_settings_of_another_service_are_refused() {
    let router = |name: &str, more: &str| {
        format!("expose: [1], labels: [traefik.http.routers.{name}.rule=A, {more}]")
    };
    let guard =
        |range: &str| format!("traefik.http.middlewares.lan.ipallowlist.sourcerange={range}");
    for (keys, why) in [
        (
            ["ports: ['81:81']", "labels: [wsw.http.route=a.test]", ""],
            "wsw.http.port is missing",
        ),
        (
            [
                "labels: [wsw.http.route=a.test]",
                "labels: [wsw.http.allow=::1]",
                "",
            ],
            "wsw.http.route is missing",
        ),
        (
            [
                "labels: [wsw.http.a.route=v.test]",
                "labels: [wsw.http.route=a.test]",
                "",
            ],
            "defines wsw.http.a",
        ),
        (
            ["", &router("web", ""), &router("web", "")],
            "defines traefik.http.routers.web",
        ),
        (
            [
                "",
                &router("a", &guard("::1")),
                &router("b", &guard("::/0")),
            ],
            "middlewares.lan",
        ),
        (
            ["", &router("a", "traefik.enable=true"), &router("b", "")],
            "label traefik.enable",
        ),
        (
            ["", &router("a", "wsw.http.tls=internal"), &router("b", "")],
            "label wsw.http.tls",
        ),
        (
            ["expose: [1]", "labels: [traefik.http.routers.a.rule=A]", ""],
            "server.port is missing",
        ),
    ] {
        let error = routes(keys).unwrap_err();
        assert!(error.contains(why), "{keys:?}: {error}");
    }
}

#[test]
fn a_private_file_stays_private() {
    use std::os::unix::fs::PermissionsExt;
    for (mode, keys, expected) in [
        (0o644, "secrets: [key]", (Some("0"), 0o444)),
        (0o600, "secrets: [key]", (None, 0o600)),
        (0o640, "secrets: [key], user: '70:70'", (Some("70"), 0o640)),
        (
            0o600,
            "secrets: [{source: key, uid: '5'}]",
            (Some("5"), 0o600),
        ),
        (
            0o600,
            "secrets: [{source: key, mode: 0444}]",
            (Some("0"), 0o444),
        ),
    ] {
        let text =
            format!("services: {{web: {{image: web, {keys}}}}}\nsecrets: {{key: {{file: key}}}}");
        let (directory, loaded) = project(&[("compose.yaml", text.as_bytes()), ("key", b"word")]);
        std::fs::set_permissions(
            directory.path().join("key"),
            PermissionsExt::from_mode(mode),
        )
        .unwrap();
        let request = stack(&loaded.unwrap(), &[], None, &Default::default())
            .unwrap()
            .request;
        let file = request.services()[0].spec().task().container().secrets()[0].file();
        let own = crate::platform::user().to_string();
        assert_eq!(
            (file.uid(), file.mode()),
            (expected.0.unwrap_or(&own), expected.1),
            "{keys}"
        );
    }
}

/// Translates a source's checkout with placeholders. Returns the variables of its service, and its secrets.
fn with_env_secret(keys: &str, more: &str, ignored: &str) -> Result<String, String> {
    use base64::{Engine, engine::general_purpose::STANDARD};
    let text = format!("services: {{web: {{image: web, {keys}}}}}\n{more}");
    let files: [(&str, &[u8]); 5] = [
        ("compose.yaml", text.as_bytes()),
        (".env", b"WORD=changeme\nURL=db:${WORD}\n"),
        ("api/config/.env", b"WORD=changeme\n"),
        ("Dockerfile", b"FROM scratch"),
        (".dockerignore", ignored.as_bytes()),
    ];
    let (_directory, loaded) = checkout(&files, Some(b"WORD='real'\nMORE=1"));
    let request = stack(&loaded?, &[], None, &Default::default())?.request;
    let variables = request.services()[0]
        .spec()
        .task()
        .container()
        .env()
        .join(" ");
    let secrets = request
        .secrets()
        .iter()
        .flat_map(|it| STANDARD.decode(it.data()).unwrap());
    Ok(variables + &String::from_utf8(secrets.collect()).unwrap())
}

#[test]
fn the_secret_of_a_source_counts_wherever_dot_env_is_read() {
    let file = "WORD='real'\nMORE=1\nURL=db:${WORD}\n";
    for (keys, more, expected) in [
        ("env_file: .env", "", "MORE=1 URL=db:real WORD=real"),
        (
            "env_file: [{path: .env, format: raw}]",
            "",
            "MORE=1 URL=db:${WORD} WORD=real",
        ),
        ("env_file: api/config/.env", "", "WORD=real"),
        (
            "env_file: [{path: none/.env, required: false}]",
            "",
            "MORE=1 WORD=real",
        ),
        ("secrets: [a]", "secrets: {a: {file: .env}}", file),
        ("volumes: ['./.env:/app/.env']", "", file),
        ("build: .", "", ""),
    ] {
        assert_eq!(
            with_env_secret(keys, more, "**/.env").unwrap(),
            expected,
            "{keys}"
        );
    }
    for (keys, more) in [
        ("configs: [a]", "configs: {a: {file: .env}}"),
        ("volumes: ['.:/app:ro']", ""),
        ("volumes: ['./api:/app']", ""),
        ("build: .", ""),
    ] {
        let error = with_env_secret(keys, more, "").unwrap_err();
        assert!(
            error.contains("--env-secret") && !error.contains("real"),
            "{keys}: {error}"
        );
    }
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
