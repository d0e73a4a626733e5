//! Published connections to containers while daemons restart: none may break. Requires root.

use crate::harness::containers::node_with_image;
use crate::harness::overlay::{create_server, net_shim, tun};
use crate::harness::{
    Cluster, Net, Root, WAIT_TIMEOUT, free_tcp_port, kill, require, sized, until, until_value,
};
use rustix::process::Signal;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};

/// Published port of the service on another node.
const PORT: u16 = 9_000;

/// Open connection to a published port whose server sends everything back.
struct Echo(BufReader<TcpStream>);

impl Echo {
    fn open(port: u16) -> Result<Self, String> {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port));
        let stream = stream.map_err(|error| error.to_string())?;
        let limited = stream.set_read_timeout(Some(WAIT_TIMEOUT));
        limited.map_err(|error| error.to_string())?;
        let mut echo = Self(BufReader::new(stream));
        echo.say("hello\n")?;
        Ok(echo)
    }

    fn say(&mut self, line: &str) -> Result<(), String> {
        let sent = self.0.get_mut().write_all(line.as_bytes());
        sent.map_err(|error| error.to_string())?;
        let mut answer = String::new();
        let received = self.0.read_line(&mut answer);
        received.map_err(|error| error.to_string())?;
        if answer == line {
            Ok(())
        } else {
            Err(format!("{line:?} came back as {answer:?}"))
        }
    }
}

#[test]
fn published_connections_outlive_the_daemon() {
    require!(Root);
    let mut node = node_with_image();
    let ports = [free_tcp_port(), free_tcp_port()];
    let [shared, own] = ports;
    let flags = format!("-p {shared}:90 -p mode=host,target=90,published={own}");
    create_server(&node, "echo", &flags);
    let mut open: Vec<Echo> = Vec::new();
    for round in 0..3 {
        // Each round adds connections that the next restarts must not break, either.
        open.extend(ports.map(|port| until("an echo", || Echo::open(port))));
        node.kill();
        let mut speak = |text: &str| {
            for echo in &mut open {
                let answer = echo.say(text);
                answer.unwrap_or_else(|error| panic!("round {round}, {text:?}: {error}"));
            }
        };
        speak("without a daemon\n");
        node.restart();
        speak("with a daemon\n");
    }
}

/// Connection that sends lines without a pause, until it breaks or is dropped.
struct Talker {
    lines: Arc<AtomicUsize>,
    thread: JoinHandle<Result<(), String>>,
}

impl Talker {
    fn start(mut echo: Echo) -> Self {
        let lines = Arc::<AtomicUsize>::default();
        let counter = Arc::downgrade(&lines);
        let thread = thread::spawn(move || {
            while let Some(lines) = counter.upgrade() {
                // Longer than a frame.
                let number = lines.load(Ordering::Relaxed);
                echo.say(&format!("{number:5000}\n"))?;
                lines.fetch_add(1, Ordering::Relaxed);
            }
            Ok(())
        });
        Self { lines, thread }
    }

    /// Waits for further answers.
    #[track_caller]
    fn wait_more(&self, when: &str) {
        let before = self.lines.load(Ordering::Relaxed);
        let now = || {
            (
                self.lines.load(Ordering::Relaxed),
                self.thread.is_finished(),
            )
        };
        let (_, is_broken) = until_value(when, now, |(lines, is_broken)| {
            *is_broken || *lines > before + 1
        });
        assert!(!is_broken, "broken {when}");
    }
}

/// Starts two nodes. The worker has the only task of the service at [`PORT`]; the calling thread is
/// on the manager's host afterwards.
fn client_and_server_apart(net: &Net, flags: &str) -> Cluster {
    let cluster = Cluster::on(net);
    cluster.set_heartbeat("1m");
    cluster.manager.line("network create -d overlay back").ok();
    let flags = format!("-p {PORT}:90 --constraint node.role==worker {flags}");
    create_server(&cluster.manager, "echo", &flags);
    net.hosts[0].enter_thread();
    cluster
}

mod long {
    use super::*;

    #[test]
    fn connections_to_another_node_outlive_both_daemons() {
        require!(Root, tun());
        let net = Net::of(2);
        let mut cluster = client_and_server_apart(&net, "--replicas 1");
        let open = || until("an echo", || Echo::open(PORT));
        let talker = Talker::start(open());
        let mut quiet = Vec::new();
        for round in 0..sized(4, 20) {
            quiet.push(open());
            let node = match round % 2 {
                0 => &mut cluster.manager,
                _ => &mut cluster.workers[0],
            };
            // A daemon that is stopped in order cleans up; the manager's has no containers.
            match round / 2 % 2 {
                0 => node.kill(),
                _ => assert_eq!(node.terminate(), Some(0)),
            }
            talker.wait_more(&format!("in round {round} without a daemon"));
            node.restart();
            talker.wait_more(&format!("in round {round} with a daemon"));
        }
        quiet.push(open());

        // Once the way is known, new connections need no daemon on the container's node.
        cluster.workers[0].kill();
        quiet.push(open());
        cluster.manager.kill();
        for (number, echo) in quiet.iter_mut().enumerate() {
            let answer = echo.say("without daemons\n");
            answer.unwrap_or_else(|error| panic!("connection {number}: {error}"));
        }
        drop((talker, quiet));
        cluster.manager.restart();
        cluster.workers[0].restart();
    }

    #[test]
    fn connections_to_another_node_use_its_next_net_shim() {
        require!(Root, tun());
        let net = Net::of(2);
        // Both nodes have the rules of an overlay network.
        let mut cluster = client_and_server_apart(&net, "--network back");
        create_server(&cluster.manager, "other", "--mode global --network back");
        let open = || until("an echo", || Echo::open(PORT));
        let mut echo = open();
        for node in cluster.nodes() {
            kill(net_shim(node).expect("it runs"), Signal::KILL);
            let error = echo.say("to a net shim that has ended\n").unwrap_err();
            assert!(!error.contains("temporarily unavailable"), "it hangs");
            echo = open();
        }
        cluster.manager.kill();
        cluster.workers[0].kill();
        echo.say("without daemons\n").unwrap();
        cluster.manager.restart();
        cluster.workers[0].restart();
    }
}
