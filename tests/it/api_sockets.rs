//! Sockets of the Engine API: passed by a service manager, on loopback, and several at once.

use crate::harness::{Home, WSW, free_tcp_port, free_udp_port, over_unix, run, until};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// Starts a daemon as systemd does, with the listening socket as file descriptor 3.
fn activated(directory: &Path, listener: &UnixListener, hosts: &[&str]) -> Child {
    let socket = OwnedFd::from(listener.try_clone().expect("a socket can be shared"));
    let mut command = Command::new("sh");
    command.args([
        "-c",
        r#"exec 3<&0 </dev/null; export LISTEN_PID=$$ LISTEN_FDS=1; exec "$@""#,
        "sh",
        *WSW,
        "daemon",
    ]);
    command
        .arg("--data-root")
        .arg(directory.join("d"))
        .arg("--exec-root")
        .arg(directory.join("e"));
    command
        .args(["--listen-addr", &format!("127.0.0.1:{}", free_udp_port())])
        .args(hosts.iter().flat_map(|host| ["-H", host]));
    let log = std::fs::OpenOptions::new()
        .create(true)
        .append(true)
        .open(directory.join("log"))
        .expect("the directory is writable");
    command
        .stdin(Stdio::from(socket))
        .stdout(Stdio::null())
        .stderr(log)
        .spawn()
        .expect("there is a shell")
}

fn answers(directory: &Path, socket: &str) {
    until(&format!("{socket} to answer"), || {
        match over_unix(&directory.join(socket), "GET", "/_ping", &[]) {
            Ok(answer) if answer.status == 200 => Ok(()),
            other => Err(format!(
                "{other:?}; {}",
                std::fs::read_to_string(directory.join("log")).unwrap_or_default()
            )),
        }
    });
}

#[test]
fn rejects_unavailable_sockets_by_name() {
    let home = Home::new();
    let directory = home.path();
    let roots = [directory.join("d"), directory.join("e")].map(|root| root.display().to_string());
    for (host, reason) in [
        ("fd://", "no sockets found via socket activation"),
        ("fd://7", "no such socket"),
        ("tcp://0.0.0.0:2375", "has no TLS"),
        ("tcp://192.0.2.1", "has no TLS"),
        ("ssh://somewhere", "listens on unix://"),
    ] {
        let message = run(Command::new(*WSW).args([
            "daemon",
            "--data-root",
            &roots[0],
            "--exec-root",
            &roots[1],
            "-H",
            host,
        ]))
        .failed();
        assert!(
            message.contains(&format!("-H {host}")) && message.contains(reason),
            "{message}"
        );
    }
}

mod strict {
    use super::*;

    #[test]
    fn a_passed_socket_outlives_the_daemon() {
        let home = Home::new();
        let directory = home.path();
        let listener = UnixListener::bind(directory.join("s")).expect("the directory is writable");
        // A container with a bind mount sees the same socket under another name.
        std::fs::hard_link(directory.join("s"), directory.join("mounted"))
            .expect("both are in one directory");
        let port = free_tcp_port().to_string();
        let (tcp, second) = (
            format!("tcp://127.0.0.1:{port}"),
            format!("unix://{}", directory.join("second").display()),
        );
        let mut daemon = activated(directory, &listener, &["fd://", &tcp, &second]);
        answers(directory, "mounted");
        answers(directory, "second");
        let wsw = |words: &[&str]| run(Command::new(*WSW).args(words));
        assert!(wsw(&["-H", &tcp, "version"]).ok().contains("Server"));
        // The peer process of the socket is the daemon, not the process that created it.
        let host = format!("unix://{}", directory.join("s").display());
        wsw(&["-H", &host, "down"]).ok();
        assert!(daemon.wait().expect("it is a child process").success());
        assert!(!directory.join("second").exists() && directory.join("s").exists());
        assert!(
            wsw(&["-H", &second, "version"])
                .failed()
                .contains("Cannot connect")
        );

        let mut daemon = activated(directory, &listener, &["fd://3"]);
        answers(directory, "mounted");
        daemon.kill().expect("it is a child process");
        daemon.wait().expect("it is a child process");
    }
}
