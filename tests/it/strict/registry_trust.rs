//! Trust in registries: private certificate authorities, client certificates, and
//! `--insecure-registry`. A proxy gives the real registries names such as `reg.example`, because
//! loopback is always trusted.

use crate::harness::{Authority, Node, Proxy, Registry, Setup, WSW, guest, require};
use serde_json::json;
use tempfile::TempDir;

const PORT: u16 = 5000;

/// Starts a swarm behind a proxy. Returns the directory for registry certificates.
fn node(proxy: &Proxy, flags: &[&str]) -> (Node, TempDir) {
    let certs = tempfile::Builder::new()
        .prefix("c")
        .rand_bytes(5)
        .tempdir()
        .expect("there is a temporary directory");
    let mut all = vec![
        "--registry-certs".to_owned(),
        certs.path().display().to_string(),
    ];
    all.extend(flags.iter().map(|flag| (*flag).to_owned()));
    let node = Node::swarm_with(Setup {
        proxy: Some(proxy.address()),
        flags: all,
        ..Setup::default()
    });
    (node, certs)
}

/// Writes a file to the certificate directory of a registry.
fn put(certs: &TempDir, host: &str, name: &str, text: &str) {
    let directory = certs.path().join(host);
    std::fs::create_dir_all(&directory).expect("the directory is writable");
    std::fs::write(directory.join(name), text).expect("the directory is writable");
}

#[test]
fn a_private_authority_applies_to_one_registry() {
    require!(Registry::PROGRAM);
    let (proxy, authority, registry) = (Proxy::start(), Authority::new(), Registry::start());
    registry.artifact("team/sum", "1", &guest("sum"));
    let registry = registry.with_tls(&authority, "reg.example", false);
    let host = format!("reg.example:{PORT}");
    proxy.route(&host, registry.port());
    proxy.route(&format!("other.example:{PORT}"), registry.port());
    let (node, certs) = node(&proxy, &[]);
    let image = format!("{host}/team/sum:1");
    let unknown = |host: &str| {
        format!(
            "Error response from daemon: Get \"https://{host}/v2/\": tls: failed to verify certificate: x509: certificate signed by unknown authority\n"
        )
    };
    assert_eq!(node.wsw(&["pull", &image]).failed(), unknown(&host));
    assert_eq!(
        node.wsw(&["login", "-u", "u", "-p", "p", &host])
            .failed()
            .lines()
            .last()
            .map(|line| format!("{line}\n")),
        Some(unknown(&host))
    );
    // New certificates apply to the next pull without a restart.
    put(&certs, &host, "ca.crt", &authority.pem);
    node.wsw(&["pull", &image]).ok();
    node.wsw(&["tag", &image, &format!("{host}/copies/sum:2")])
        .ok();
    node.wsw(&["push", &format!("{host}/copies/sum:2")]).ok();
    node.wsw(&["rmi", "-f", &image]).ok();
    node.line(&format!(
        "service create -d --name once --restart-condition none {host}/copies/sum:2 1 41"
    ))
    .ok();
    node.wait_task("once", "complete");
    // The authority is trusted for this registry only.
    let other = format!("other.example:{PORT}");
    assert_eq!(
        node.wsw(&["pull", &format!("{other}/team/sum:1")]).failed(),
        unknown(&other)
    );
    put(&certs, &other, "ca.crt", &authority.pem);
    let message = node.wsw(&["pull", &format!("{other}/team/sum:1")]).failed();
    assert!(
        message.contains("x509: certificate is valid for reg.example, not other.example"),
        "{message}"
    );
    put(&certs, &other, "ca.crt", "nothing");
    let message = node.wsw(&["pull", &format!("{other}/team/sum:1")]).failed();
    assert!(
        message.contains("ca.crt: it holds no certificate"),
        "{message}"
    );
}

#[test]
fn sends_a_client_certificate_if_required() {
    require!(Registry::PROGRAM);
    let (proxy, authority, registry) = (Proxy::start(), Authority::new(), Registry::start());
    registry.artifact("team/sum", "1", &guest("sum"));
    let registry = registry.with_tls(&authority, "reg.example", true);
    let host = format!("reg.example:{PORT}");
    proxy.route(&host, registry.port());
    let (node, certs) = node(&proxy, &[]);
    let image = format!("{host}/team/sum:1");
    put(&certs, &host, "ca.crt", &authority.pem);
    let message = node.wsw(&["pull", &image]).failed();
    assert!(message.contains(&host), "{message}");
    let (certificate, key) = authority.vouch("node.example");
    put(&certs, &host, "me.cert", &certificate);
    let message = node.wsw(&["pull", &image]).failed();
    assert!(message.contains("missing key me.key for client certificate me.cert. CA certificates must use the extension .crt"), "{message}");
    put(&certs, &host, "me.key", &key);
    node.wsw(&["pull", &image]).ok();
    assert_eq!(node.json("/images/json")[0]["RepoTags"], json!([image]));
    let copy = format!("{host}/copies/sum:1");
    node.wsw(&["tag", &image, &copy]).ok();
    assert!(
        node.wsw(&["push", &copy])
            .ok()
            .contains("1: digest: sha256:")
    );
}

#[test]
fn only_listed_registries_may_be_insecure() {
    require!(Registry::PROGRAM);
    let (proxy, plain, encrypted) = (Proxy::start(), Registry::start(), Registry::start());
    plain.artifact("team/sum", "1", &guest("sum"));
    encrypted.artifact("team/sum", "1", &guest("sum"));
    let encrypted = encrypted.with_tls(&Authority::new(), "nobody.example", false);
    let (named, within, outside) = (
        format!("reg.example:{PORT}"),
        format!("192.0.2.7:{PORT}"),
        format!("198.51.100.7:{PORT}"),
    );
    let tls = "reg.example:5001";
    for host in [&named, &within, &outside] {
        proxy.route(host, plain.port());
    }
    proxy.route(tls, encrypted.port());
    let (node, _certs) = node(
        &proxy,
        &[
            "--insecure-registry",
            "reg.example",
            "--insecure-registry",
            "192.0.2.0/24",
        ],
    );
    let pull = |host: &str| node.wsw(&["pull", &format!("{host}/team/sum:1")]);
    pull(&named).ok();
    pull(&within).ok();
    pull(tls).ok();
    let message = pull(&outside).failed();
    assert_eq!(
        message,
        format!(
            "Error response from daemon: Get \"https://{outside}/v2/\": http: server gave HTTP response to HTTPS client\n"
        )
    );
    node.line(&format!("tag {named}/team/sum:1 {tls}/copies/sum:1"))
        .ok();
    node.wsw(&["push", &format!("{tls}/copies/sum:1")]).ok();
    for wrong in ["http://reg.example", "10.0.0.0/40", ""] {
        let other = tempfile::tempdir().expect("there is a temporary directory");
        let path = |name: &str| other.path().join(name).display().to_string();
        let mut command = std::process::Command::new(*WSW);
        command.args([
            "daemon",
            "-H",
            &format!("unix://{}", path("s")),
            "--data-root",
            &path("d"),
            "--exec-root",
            &path("e"),
            "--insecure-registry",
            wrong,
        ]);
        let message = crate::harness::run(&mut command).failed();
        assert!(
            message.contains("--insecure-registry") && message.contains("HOST:PORT"),
            "{wrong:?}: {message}"
        );
    }
}
