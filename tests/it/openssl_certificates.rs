//! Certificates that `openssl` makes by default and Docker accepts: a self-signed one, which is
//! marked as a CA, and a client's of version 1.

use crate::harness::{
    Home, Node, Prerequisite, Proxy, Registry, Setup, clients, free_tcp_port, guest, require, run,
};
use std::process::Command;

const OPENSSL: Prerequisite<'static> = Prerequisite::Program("openssl");

/// Makes `ca.pem` with `ca.key` for a server, and `cert.pem` with `key.pem` for a client.
fn certificates() -> Home {
    let home = Home::new();
    let openssl = |line: &str| {
        run(Command::new("openssl")
            .args(line.split(' '))
            .current_dir(home.path()))
    };
    let new = "req -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256";
    let names = "subjectAltName=IP:127.0.0.1,DNS:reg.example";
    openssl(&format!(
        "{new} -x509 -subj /CN=server -addext {names} -keyout ca.key -out ca.pem"
    ))
    .ok();
    openssl(&format!("{new} -subj /CN=client -keyout key.pem -out csr")).ok();
    // Since OpenSSL 3.2, version 1 needs a flag.
    let sign = "-in csr -CA ca.pem -CAkey ca.key -set_serial 2 -out cert.pem";
    openssl(&format!("req -x509v1 -config /dev/null {sign}"));
    if !home.path().join("cert.pem").exists() {
        openssl(&format!("x509 -req {sign}")).ok();
    }
    assert!(
        openssl("x509 -text -in cert.pem")
            .ok()
            .contains("Version: 1")
    );
    home
}

fn read(home: &Home, name: &str) -> String {
    std::fs::read_to_string(home.path().join(name)).unwrap()
}

#[test]
fn the_api_accepts_them() {
    require!(OPENSSL);
    let (own, other) = (certificates(), certificates());
    std::fs::write(other.path().join("ca.pem"), read(&own, "ca.pem")).unwrap();
    let flags = |home: &Home, host: &str, certificate: &str, key: &str| {
        let directory = home.path().display();
        vec![
            format!("--host={host}"),
            "--tlsverify".to_owned(),
            format!("--tlscacert={directory}/ca.pem"),
            format!("--tlscert={directory}/{certificate}"),
            format!("--tlskey={directory}/{key}"),
        ]
    };
    let host = format!("tcp://127.0.0.1:{}", free_tcp_port());
    let _node = Node::start_with(Setup {
        flags: flags(&own, &host, "ca.pem", "ca.key"),
        ..Setup::default()
    });
    for client in clients() {
        let version = |home: &Home| {
            let flags = flags(home, &host, "cert.pem", "key.pem");
            run(Command::new(&client).args(flags).arg("version"))
        };
        version(&own).ok();
        version(&other).failed();
    }
}

#[test]
fn pulls_accept_them() {
    require!(OPENSSL, Registry::PROGRAM);
    let (own, other, proxy) = (certificates(), certificates(), Proxy::start());
    let (registry, authority) = (Registry::start(), read(&own, "ca.pem"));
    registry.artifact("sum", "1", &guest("sum"));
    let registry = registry.with_certificate(&authority, &read(&own, "ca.key"), Some(&authority));
    proxy.route("reg.example:443", registry.port());
    let node = Node::start_with(Setup {
        proxy: Some(proxy.address()),
        flags: vec![format!("--registry-certs={}", own.path().display())],
        ..Setup::default()
    });
    let directory = own.path().join("reg.example");
    std::fs::create_dir(&directory).unwrap();
    let put = |name: &str, text: &str| std::fs::write(directory.join(name), text).unwrap();
    put("me.cert", &read(&own, "cert.pem"));
    put("me.key", &read(&own, "key.pem"));
    put("ca.crt", &read(&other, "ca.pem"));
    let message = node.line("pull reg.example/sum:1").failed();
    assert!(message.contains("signed by unknown authority"), "{message}");
    put("ca.crt", &authority);
    node.line("pull reg.example/sum:1").ok();
}
