//! Published ports: request routing while replicas change, conflicts between services, and ports
//! used by other processes.

use crate::harness::{self, Node, free_tcp_port, guest, guest_path, until};
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, Ordering};

fn hello(node: &Node, name: &str, port: u16, replicas: &str, more: &[&str]) {
    let (publish, guest) = (format!("{port}:80"), guest_path("hello_http"));
    node.line_with(
        &format!("service create --name {name} --replicas {replicas} -p {publish}"),
        &[more, &[&guest]],
    )
    .ok();
}

/// The service remains, the reason is displayed, and the daemon retries.
#[test]
fn an_occupied_port_is_retried() {
    let node = Node::swarm();
    let port = free_tcp_port();
    let other = TcpListener::bind(("0.0.0.0", port)).expect("it was free");
    let publish = format!("{port}:80");
    node.line(&format!(
        "service create -d --name hello -p {publish} {}",
        guest("hello_http").display()
    ))
    .ok();
    until("the reason to show", || {
        let tasks = node.wsw(&["service", "ps", "--no-trunc", "hello"]).ok();
        let inspected = node.wsw(&["node", "inspect", "self"]).ok();
        let both = [&tasks, &inspected]
            .iter()
            .all(|text| text.contains(&port.to_string()));
        if both {
            Ok(())
        } else {
            Err(format!("{tasks}\n{inspected}"))
        }
    });
    assert!(
        node.wsw(&["service", "ls"]).ok().contains("hello"),
        "the service stays"
    );
    drop(other);
    until("the port to be served", || {
        harness::get(port, "/").and_then(|answer| {
            if answer.status == 200 {
                Ok(())
            } else {
                Err(format!("{answer:?}"))
            }
        })
    });
}

#[test]
fn one_port_belongs_to_one_service() {
    let node = Node::swarm();
    let port = free_tcp_port();
    hello(&node, "first", port, "1", &[]);
    let second = node
        .line(&format!(
            "service create --name second -p {port}:80 {}",
            guest("hello_http").display()
        ))
        .failed();
    assert!(
        second.contains(&format!(
            "port '{port}' is already in use by service 'first'"
        )),
        "{second}"
    );
    // The port is available again after its service was removed.
    node.wsw(&["service", "rm", "first"]).ok();
    hello(&node, "second", port, "1", &[]);
    until("the second service to answer", || {
        let answer = harness::get(port, "/")?;
        if answer.body.contains("second.1.") {
            Ok(())
        } else {
            Err(format!("{answer:?}"))
        }
    });
}

/// Without replicas clients get an error or a closed connection instead of waiting.
#[test]
fn without_replicas_clients_get_an_error() {
    let node = Node::swarm();
    let port = free_tcp_port();
    hello(&node, "hello", port, "1", &[]);
    node.wsw(&["service", "scale", "hello=0"]).ok();
    until("the port to say no", || match harness::get(port, "/") {
        Err(_) => Ok(()),
        Ok(answer) if answer.status == 503 => Ok(()),
        Ok(answer) => Err(format!("{answer:?}")),
    });
    node.wsw(&["service", "scale", "hello=1"]).ok();
    until("it to answer again", || harness::get(port, "/"));
}

/// A port published without a number gets one of Swarm's dynamic range.
#[test]
fn dynamic_ports_are_assigned() {
    let node = Node::swarm();
    node.line(&format!(
        "service create --name hello -p 80 {}",
        guest("hello_http").display()
    ))
    .ok();
    let ports = node.wsw(&["service", "ls", "--format", "{{.Ports}}"]).ok();
    let port: u16 = ports
        .trim()
        .strip_prefix("*:")
        .and_then(|rest| rest.strip_suffix("->80/tcp")?.parse().ok())
        .unwrap_or_else(|| panic!("{ports:?}"));
    assert!((30_000..=32_767).contains(&port), "{port}");
    until("it to answer", || harness::get(port, "/"));
}

#[test]
fn clients_wait_for_free_file_descriptors() {
    let node = Node::swarm();
    let port = free_tcp_port();
    hello(&node, "hello", port, "1", &[]);
    until("the port to be served", || harness::get(port, "/"));
    let daemon = Pid::from_raw(node.pid()).expect("a pid is positive");
    // Open descriptors remain, but no new ones can be opened. The hard limit stays, so that the
    // soft one can be raised again.
    let none = Rlimit {
        current: Some(3),
        maximum: getrlimit(Resource::Nofile).maximum,
    };
    let before = prlimit(Some(daemon), Resource::Nofile, none).expect("it is a child process");
    let client = std::thread::spawn(move || harness::get(port, "/"));
    until(
        "the daemon to have no descriptor for a client",
        || match node.log() {
            log if log.contains("accept failed") => Ok(()),
            log => Err(log.lines().last().unwrap_or_default().to_owned()),
        },
    );
    prlimit(Some(daemon), Resource::Nofile, before).expect("it is a child process");
    let answer = client
        .join()
        .expect("a client does not panic")
        .expect("it waited, and was answered");
    assert_eq!(answer.status, 200);
    assert_eq!(node.wait_running("hello", 1).len(), 1);
}

mod strict {
    use super::*;

    /// No request fails while the service is scaled up and down.
    #[test]
    fn scaling_loses_no_request() {
        let node = Node::swarm();
        let port = free_tcp_port();
        hello(&node, "hello", port, "4", &[]);
        let done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let clients: Vec<_> = ["/", "/wait/300", "/wait/50"]
                .into_iter()
                .map(|path| {
                    let done = &done;
                    scope.spawn(move || {
                        let mut answers = 0_usize;
                        while !done.load(Ordering::Relaxed) {
                            let answer = harness::get(port, path)?;
                            if answer.status != 200 {
                                return Err(format!("{path} after {answers} answers: {answer:?}"));
                            }
                            answers += 1;
                        }
                        Ok(answers)
                    })
                })
                .collect();
            for replicas in ["1", "4", "2", "5", "1"] {
                node.wsw(&["service", "scale", &format!("hello={replicas}")])
                    .ok();
            }
            done.store(true, Ordering::Relaxed);
            for client in clients {
                let answers = client.join().expect("the client does not panic");
                assert!(
                    answers.as_ref().is_ok_and(|count| *count > 0),
                    "{answers:?}"
                );
            }
        });
    }
}
