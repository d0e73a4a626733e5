//! Spin applications: their manifests, routes, variables, files and calls.

use crate::harness::spin::{Lab, MANIFEST, PASSWORD, application, wait_logged};
use crate::harness::{Cluster, Node, Registry, guest, require};
use serde_json::json;
use std::io::{Read, Write};

/// Sends a request with a head of its own, and returns the whole answer.
fn raw(lab: Lab, path: &str, headers: &str, body: &str) -> String {
    let mut stream = std::net::TcpStream::connect(lab.0).unwrap();
    let length = body.len();
    write!(
        stream,
        "POST {path} HTTP/1.0\r\n{headers}\r\nContent-Length: {length}\r\n\r\n{body}"
    )
    .unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

#[test]
fn components_get_their_own_routes_variables_and_files() {
    let cluster = Cluster::of(1);
    let node = &cluster.manager;
    node.create_secret("password", "secret\n");
    let manifest = application(node, &guest("spin_lab"), MANIFEST);
    let flags = "--constraint node.role==worker --secret password -e SPIN_VARIABLE_GREETING=hi";
    let (lab, warnings) = Lab::create(node, flags, manifest);
    for label in [
        "wsw.wasm.keyvalue=",
        "wsw.wasm.sqlite=",
        "wsw.wasm.allow-outbound=*",
    ] {
        assert!(warnings.contains(label), "{warnings}");
    }
    lab.answers("variable", "login", "hi:secret");
    lab.answers("config", "login", "hi:secret");
    lab.refuses("variable", "own", "Undefined");
    lab.refuses("env", "SPIN_VARIABLE_GREETING", "NotPresent");
    lab.refuses("file", "/index.html", "NotFound");
    lab.answers("users/ann/variable", "own", "only here");
    lab.answers("users/ann/file", "/index.html", "<p>shop");
    lab.answers("users/ann/env", "ROLE", "back");
    lab.answers("users/ann/header", "spin-path-match-user", "ann");
    let forged = raw(
        lab,
        "/users/ann/header",
        "spin-path-info: /etc",
        "spin-path-info",
    );
    assert!(forged.ends_with("\r\n/header"), "{forged}");
    assert!(raw(lab, "/.well-known/spin/health", "Host: shop", "").ends_with("\r\n\r\nOK"));

    // The manifest asks for all of these, and the service grants none.
    lab.refuses("put", "a b", "AccessDenied");
    lab.refuses("sqlite", "select 1", "AccessDenied");
    lab.refuses(
        "fetch",
        &format!("http://{}/health", lab.0),
        "HttpRequestDenied",
    );
    wait_logged(node, "shop", "container label wsw.wasm.sqlite");
}

#[test]
fn the_log_names_the_list_of_the_manifest_that_lacks_a_store() {
    let node = Node::swarm();
    let manifest = application(&node, &guest("spin_lab"), MANIFEST);
    let stores =
        "--container-label wsw.wasm.keyvalue=swarm:shop --container-label wsw.wasm.sqlite=orders";
    let (lab, _) = Lab::create(&node, &format!("{PASSWORD} {stores}"), manifest);
    lab.refuses("users/ann/put", "a b", "AccessDenied");
    wait_logged(&node, "shop", "key_value_stores in spin.toml");
    lab.refuses("users/ann/sqlite", "select 1", "AccessDenied");
    wait_logged(&node, "shop", "sqlite_databases in spin.toml");
}

mod long {
    use super::*;

    #[test]
    fn components_call_each_other_within_one_place() {
        let node = Node::swarm();
        let manifest = application(&node, &guest("spin_lab"), MANIFEST);
        let (lab, _) = Lab::create(
            &node,
            &format!("{PASSWORD} --container-label wsw.wasm.max-instances=1"),
            manifest,
        );
        lab.answers(
            "fetch",
            "http://back.spin.internal/variable own",
            "only here",
        );
        lab.answers("fetch", "http://self.alt/users/bo/env ROLE", "back");
        lab.answers("fetch", "http://:80/users/bo/env ROLE", "back");
        lab.refuses("fetch", "http://none.spin.internal/", "DestinationNotFound");
        lab.refuses("again", "", "LoopDetected");
        wait_logged(&node, "shop", "8 deep at most");
        let posing = raw(lab, "/health", "Host: back.spin.internal", "");
        assert!(posing.contains(" 400 "), "{posing}");
        lab.answers("health", "", "well");
    }

    #[test]
    fn bad_manifests_are_refused_by_their_field() {
        let node = Node::swarm();
        for (old, new, cause) in [
            ("/users/:user/...", "/...", "match the same paths"),
            ("{{ greeting }}", "{{ missing }}", "does not declare"),
            (
                r#"greeting = { default = "hello" }"#,
                "greeting = { required = true }",
                "SPIN_VARIABLE_GREETING",
            ),
            (r#"source = "site""#, r#"source = "..""#, "files: "),
            (
                r#"destination = "/""#,
                r#"destination = "/../up""#,
                "leaves the application",
            ),
            (
                "trigger.http]]\nroute = \"/...\"",
                "trigger.redis]]\nchannel = \"a\"",
                "\"redis\" is not supported",
            ),
            ("key_value_stores", "key_value_store", "key_value_store"),
            ("version = 2", "version = 1", "spin_manifest_version"),
        ] {
            let manifest = application(&node, &guest("spin_lab"), &MANIFEST.replace(old, new));
            let create = format!("service create -d {PASSWORD} {}", manifest.display());
            let error = node.line(&create).failed();
            assert!(error.contains(cause), "{new}: {error}");
        }
        assert_eq!(node.line("service ls -q").ok(), "");
    }

    /// The layers are those of `spin registry push`, which puts a small file into the manifest.
    #[test]
    fn artifact_of_a_registry_runs_with_its_variables_and_files() {
        require!(Registry::PROGRAM);
        let (registry, node) = (Registry::start(), Node::swarm());
        let blob = |kind: &str, content: &[u8]| {
            registry.blob("shop", &format!("application/vnd.{kind}"), content)
        };
        let module = blob(
            "wasm.content.layer.v1+wasm",
            &std::fs::read(guest("spin_lab")).unwrap(),
        );
        let page = blob("wasm.content.layer.v1+data", b"a page");
        let locked = json!({
            "spin_lock_version": 1,
            "metadata": {"name": "shop", "trigger": {"type": "http"}},
            "variables": {"name": {"default": "world"}},
            "triggers": [{"id": "t", "trigger_type": "http", "trigger_config": {"route": "/api/...", "component": "api"}}],
            "components": [{
                "id": "api",
                "source": {"content_type": "application/wasm", "digest": module["digest"]},
                "config": {"greeting": "hello {{ name }}"},
                "files": [{"path": "www/page", "digest": page["digest"]}, {"path": "small", "inline": "aW5saW5l"}],
            }],
        });
        let locked = blob(
            "fermyon.spin.application.v1+config",
            locked.to_string().as_bytes(),
        );
        let config = json!({"architecture": "wasm", "os": "wasip1", "rootfs": {"type": "layers", "diff_ids": []}});
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "config": blob("oci.image.config.v1+json", config.to_string().as_bytes()),
            "layers": [module, page, locked],
        });
        registry.manifest("shop", "1", &manifest);
        let (lab, _) = Lab::create(&node, "", format!("{}/shop:1", registry.host()));
        lab.answers("api/variable", "greeting", "hello world");
        lab.answers("api/file", "/www/page", "a page");
        lab.answers("api/file", "/small", "inline");
        lab.refuses("health", "", "404");
    }

    #[test]
    fn only_trusted_proxies_name_the_client() {
        let node = Node::swarm();
        let (lab, _) = Lab::create(
            &node,
            "--container-label wsw.wasm.trusted-proxies=192.0.2.0/24",
            guest("spin_lab"),
        );
        let claims = "X-Forwarded-For: 198.51.100.7\r\nX-Forwarded-Proto: https";
        let seen = |name: &str| {
            raw(lab, "/header", claims, name)
                .rsplit("\r\n")
                .next()
                .unwrap()
                .to_owned()
        };
        assert_eq!(seen("x-forwarded-for"), "127.0.0.1");
        assert!(seen("x-forwarded-proto").contains("no such header"));
        node.line(
            "service update -q --container-label-add wsw.wasm.trusted-proxies=127.0.0.1 shop",
        )
        .ok();
        assert_eq!(seen("x-forwarded-for"), "198.51.100.7, 127.0.0.1");
        assert_eq!(seen("x-forwarded-proto"), "https");
    }
}
