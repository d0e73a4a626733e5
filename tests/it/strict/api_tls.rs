//! The Engine API over TCP with TLS, with certificates of the test: both clients, clients without a
//! certificate, and streams of which one direction closes first.

use crate::harness::containers::infinite;
use crate::harness::{
    Authority, Home, Node, Root, Run, Setup, WSW, clients, free_tcp_port, require, run,
    run_with_input,
};
use std::path::Path;
use std::process::Command;

/// Node that needs certificates, and the directory with those of a client.
struct SecureNode {
    node: Node,
    host: String,
    home: Home,
}

impl SecureNode {
    fn start() -> Self {
        let (home, authority) = (Home::new(), Authority::new());
        let write = |name: &str, text: &str| {
            std::fs::write(home.path().join(name), text).expect("the directory is writable");
        };
        write("ca.pem", &authority.pem);
        for (prefix, name) in [("", "client"), ("server-", "127.0.0.1")] {
            let (certificate, key) = authority.vouch(name);
            write(&format!("{prefix}cert.pem"), &certificate);
            write(&format!("{prefix}key.pem"), &key);
        }
        let host = format!("tcp://127.0.0.1:{}", free_tcp_port());
        let file = |name: &str| home.path().join(name).display().to_string();
        let flags = [
            "-H".to_owned(),
            host.clone(),
            "--tlsverify".into(),
            "--tlscacert".into(),
            file("ca.pem"),
            "--tlscert".into(),
            file("server-cert.pem"),
            "--tlskey".into(),
            file("server-key.pem"),
        ];
        let node = Node::start_with(Setup {
            flags: flags.into(),
            ..Setup::default()
        });
        Self { node, host, home }
    }

    /// Command of a client that has its certificates in `directory`.
    fn client(&self, program: &Path, directory: &Path, words: &[&str]) -> Command {
        let mut command = self.node.client(program, words);
        command
            .env("WSW_HOST", &self.host)
            .env("DOCKER_HOST", &self.host)
            .env("DOCKER_TLS_VERIFY", "1")
            .env("DOCKER_CERT_PATH", directory);
        command
    }

    fn version(&self, program: &Path, directory: &Path) -> Run {
        run(&mut self.client(program, directory, &["version"]))
    }
}

#[test]
fn clients_need_a_certificate() {
    let secured = SecureNode::start();
    let (strange, bare) = (Home::new(), Home::new());
    let other = Authority::new();
    let (certificate, key) = other.vouch("client");
    for (name, text) in [("cert.pem", certificate), ("key.pem", key)] {
        std::fs::write(strange.path().join(name), text).expect("the directory is writable");
    }
    for directory in [&strange, &bare] {
        let (from, to) = (secured.home.path(), directory.path());
        std::fs::copy(from.join("ca.pem"), to.join("ca.pem")).expect("both are writable");
    }
    for client in clients() {
        let shown = secured.version(&client, secured.home.path()).ok();
        assert!(shown.contains("Server"), "{shown}");
        for directory in [&strange, &bare] {
            secured.version(&client, directory.path()).failed();
        }
    }
    // A daemon of another authority is refused.
    std::fs::write(bare.path().join("ca.pem"), &other.pem).expect("the directory is writable");
    let refused = secured.version(Path::new(*WSW), bare.path()).failed();
    assert!(refused.contains("TLS"), "{refused}");
    // Flags instead of variables.
    let file = |name: &str| secured.home.path().join(name).display().to_string();
    let words = [
        "--tlsverify",
        "--tlscacert",
        &file("ca.pem"),
        "--tlscert",
        &file("cert.pem"),
        "--tlskey",
        &file("key.pem"),
        "-H",
        &secured.host,
        "version",
    ];
    for client in clients() {
        run(Command::new(client).args(words)).ok();
    }
}

#[test]
fn the_end_of_the_input_is_passed_on() {
    require!(Root);
    let secured = SecureNode::start();
    let image = infinite(secured.node.directory());
    let load = ["load", "-i", &image.to_string_lossy()];
    secured.node.wsw(&load).ok();
    for client in clients() {
        let words = ["run", "-i", "--rm", "eon01/infinite", "busybox", "cat"];
        let mut command = secured.client(&client, secured.home.path(), &words);
        let (out, code) = run_with_input(&mut command, b"through\n");
        assert_eq!((out.as_slice(), code), (&b"through\n"[..], 0));
    }
}
