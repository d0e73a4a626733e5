//! Twenty thousand concurrent connections to a published port: each is served or rejected, none
//! hangs, and all resources are released.
//!
//! The clients run in processes of their own (this binary again), each with as many file
//! descriptors as the machine allows.

use crate::harness::{
    self, Client, Node, WAIT_TIMEOUT, free_tcp_port, guest_path, lab, memory_kib, shims_below,
    until, until_value,
};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

/// Environment variable with the arguments of a client process: port, number of connections, first
/// client.
const WORDS: &str = "WSW_TEST_CROWD";
const PROCESSES: usize = 2;
const CONNECTIONS: usize = 10_000;
/// File descriptors of a client process that are not used for connections.
const MARGIN: usize = 256;
/// Number of loopback addresses that a process connects from.
const SOURCES: usize = 16;
/// Connections that one process opens concurrently.
const OPENING: usize = 512;
/// Consecutive requests of a busy connection.
const REQUESTS: usize = 5;
/// Memory limit of daemon and shim under this load. A connection costs a shim built for debugging
/// about 30 KiB.
const MEMORY_KIB: u64 = 1 << 20;

/// Outcomes of a process's connections. Each connection counts in one of them.
#[derive(Default)]
struct Counts {
    /// Every request got a response.
    served: AtomicUsize,
    /// Closed after at least one response, because others needed the connection's slot.
    closed: AtomicUsize,
    /// Closed before any response.
    refused: AtomicUsize,
    /// Open without sending a request.
    silent: AtomicUsize,
    /// Truncated or wrong response.
    broken: AtomicUsize,
    /// Neither a response nor the end of the connection within the time limit.
    hung: AtomicUsize,
}

fn add(count: &AtomicUsize) {
    count.fetch_add(1, Ordering::Relaxed);
}

/// Runs the clients of one process. An ordinary test run does nothing here.
#[test]
fn clients() {
    let Ok(words) = std::env::var(WORDS) else {
        return;
    };
    let numbers: Vec<usize> = words
        .split(' ')
        .map(|word| word.parse().expect("a number"))
        .collect();
    let [port, connections, first] = numbers[..] else {
        panic!("{WORDS}={words}")
    };
    let limit = getrlimit(Resource::Nofile);
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: limit.maximum,
            maximum: limit.maximum,
        },
    )
    .expect("up to the hard limit anyone may");
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime");
    runtime.block_on(async {
        let (counts, opening) = (
            Arc::new(Counts::default()),
            Arc::new(tokio::sync::Semaphore::new(OPENING)),
        );
        let mut clients = tokio::task::JoinSet::new();
        for number in 0..connections {
            let source = SocketAddr::from((
                Ipv4Addr::new(
                    127,
                    0,
                    1,
                    u8::try_from(1 + first + number % SOURCES).expect("few sources"),
                ),
                0,
            ));
            let (counts, opening) = (counts.clone(), opening.clone());
            clients.spawn(async move { client(number, source, port, &opening, &counts).await });
        }
        let _open = clients.join_all().await;
        let Counts {
            served,
            closed,
            refused,
            silent,
            broken,
            hung,
        } = &*counts;
        let numbers = [served, closed, refused, silent, broken, hung]
            .map(|count| count.load(Ordering::Relaxed).to_string());
        println!("\ncrowd {}", numbers.join(" "));
        // Keeps the connections open until this process is killed or its parent exits.
        let _ = std::io::stdin().read_line(&mut String::new());
    });
}

/// Runs one connection and returns it if it is still open.
async fn client(
    number: usize,
    source: SocketAddr,
    port: usize,
    opening: &tokio::sync::Semaphore,
    counts: &Counts,
) -> Option<TcpStream> {
    let permit = opening.acquire().await.expect("open");
    let opened = tokio::time::timeout(WAIT_TIMEOUT, async {
        let socket = TcpSocket::new_v4()?;
        socket.bind(source)?;
        socket
            .connect(SocketAddr::from((
                Ipv4Addr::LOCALHOST,
                u16::try_from(port).expect("a port"),
            )))
            .await
    });
    let mut stream = match opened.await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) if error.kind() == std::io::ErrorKind::ConnectionReset => {
            add(&counts.refused);
            return None;
        }
        Ok(Err(error)) => panic!("{error}"),
        Err(_) => {
            add(&counts.hung);
            return None;
        }
    };
    drop(permit);
    // A quarter of the connections sends nothing, a quarter several requests, the rest one.
    let requests = match number % 4 {
        0 => 0,
        1 => REQUESTS,
        _ => 1,
    };
    for done in 0..requests {
        match tokio::time::timeout(WAIT_TIMEOUT, exchange(&mut stream)).await {
            Ok(Answer::Right) => {}
            Ok(Answer::End) => {
                add(if done == 0 {
                    &counts.refused
                } else {
                    &counts.closed
                });
                return None;
            }
            Ok(Answer::Wrong(text)) => {
                eprintln!("{text:?}");
                add(&counts.broken);
                return None;
            }
            Err(_) => {
                add(&counts.hung);
                return None;
            }
        }
    }
    add(if requests == 0 {
        &counts.silent
    } else {
        &counts.served
    });
    Some(stream)
}

enum Answer {
    Right,
    End,
    Wrong(String),
}

async fn exchange(stream: &mut TcpStream) -> Answer {
    let mut text = Vec::new();
    if stream
        .write_all(b"GET /request HTTP/1.1\r\nHost: crowd\r\n\r\n")
        .await
        .is_ok()
    {
        let mut piece = [0; 1024];
        while let Ok(read @ 1..) = stream.read(&mut piece).await {
            text.extend_from_slice(&piece[..read]);
            let shown = String::from_utf8_lossy(&text);
            if shown.starts_with("HTTP/1.1 200 ")
                && shown.ends_with("/request crowd\n\r\n0\r\n\r\n")
            {
                return Answer::Right;
            }
            // The queue is full: the connection stays open and the client may retry.
            if shown.starts_with("HTTP/1.1 503 ")
                && shown.contains("\r\nretry-after: ")
                && shown.ends_with("\n")
                && !shown.ends_with("\r\n")
            {
                return Answer::Right;
            }
        }
    }
    if text.is_empty() {
        Answer::End
    } else {
        Answer::Wrong(String::from_utf8_lossy(&text).into_owned())
    }
}

/// Handle of a client process.
struct Crowd {
    child: Child,
    lines: Box<dyn Iterator<Item = Vec<usize>>>,
}

impl Crowd {
    fn start(port: u16, connections: usize, first: usize) -> Self {
        let mut command = Command::new(std::env::current_exe().expect("this binary"));
        command
            .args([
                "--exact",
                "strict::many_connections::clients",
                "--nocapture",
                "--test-threads=1",
            ])
            .env(WORDS, format!("{port} {connections} {first}"));
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("it starts");
        let lines = BufReader::new(child.stdout.take().expect("it is piped"))
            .lines()
            .map_while(Result::ok);
        let numbers = |line: String| {
            Some(
                line.strip_prefix("crowd ")?
                    .split(' ')
                    .filter_map(|word| word.parse().ok())
                    .collect(),
            )
        };
        Self {
            child,
            lines: Box::new(lines.filter_map(numbers)),
        }
    }

    fn counts(&mut self) -> Vec<usize> {
        self.lines.next().expect("the clients end in order")
    }
}

impl Drop for Crowd {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn descriptors(pid: i32) -> usize {
    std::fs::read_dir(format!("/proc/{pid}/fd")).map_or(0, Iterator::count)
}

/// Waits until no process has more file descriptors than its limit, besides a few for log files.
fn wait_for_descriptors(pids: [i32; 2], limits: [usize; 2]) {
    until_value(
        &format!("at most {limits:?} descriptors"),
        || pids.map(descriptors),
        |now| {
            now.iter()
                .zip(limits)
                .all(|(now, limit)| *now <= limit + 16)
        },
    );
}

mod long {
    use super::*;

    #[test]
    fn serves_twenty_thousand_concurrent_connections() {
        let node = Node::swarm();
        let port = lab(&node, &[]);
        assert_eq!(Client::connect(port).get("/request").0, 200);
        let shims = shims_below(node.directory());
        let [shim] = shims[..] else {
            panic!("{shims:?}")
        };
        let watched = [node.pid(), shim];
        let before = watched.map(descriptors);

        let hard = getrlimit(Resource::Nofile)
            .maximum
            .map_or(usize::MAX, |limit| limit as usize);
        let each = CONNECTIONS.min(hard.saturating_sub(MARGIN));
        // The shim accepts half as many connections as it has file descriptors, at most 10,000.
        let slots = 10_000.min(hard.saturating_sub(512) / 2);
        let done = Arc::new(AtomicBool::new(false));
        let (pinging, socket) = (Arc::clone(&done), node.socket());
        let pinger = std::thread::spawn(move || {
            let mut pings = 0;
            while !pinging.load(Ordering::Relaxed) {
                let answer =
                    harness::over_unix(&socket, "GET", "/_ping", &[]).expect("the daemon answers");
                assert_eq!(answer.status, 200);
                pings += 1;
            }
            pings
        });
        let mut crowds: Vec<_> = (0..PROCESSES)
            .map(|number| Crowd::start(port, each, number * SOURCES))
            .collect();
        let mut sums = [0; 6];
        for crowd in &mut crowds {
            crowd
                .counts()
                .iter()
                .zip(&mut sums)
                .for_each(|(count, sum)| *sum += count);
        }
        let [served, closed, refused, silent, broken, hung] = sums;
        let memory = watched.map(memory_kib);
        eprintln!(
            "{served} served, {closed} ended between answers, {refused} refused, {silent} silent, {broken} broken, {hung} hung; {memory:?} KiB"
        );
        assert_eq!(
            (sums.iter().sum::<usize>(), broken, hung),
            (PROCESSES * each, 0, 0)
        );
        assert!(
            served > slots / 2,
            "most of the places are for those who ask"
        );
        assert!(memory.iter().all(|kib| *kib < MEMORY_KIB), "{memory:?} KiB");
        // During the load a new service responds. So does the loaded one to one more client, after
        // closing another connection.
        let other = free_tcp_port();
        let hello = guest_path("hello_http");
        node.line(&format!(
            "service create --name hello -p {other}:80 {hello}"
        ))
        .ok();
        for _ in 0..20 {
            assert_eq!(
                harness::get(other, "/").map(|answer| answer.status),
                Ok(200)
            );
        }
        until("one more client to be served", || {
            match harness::get(port, "/request") {
                Ok(answer) if answer.status == 200 => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
        // Only the server knows how many connections are open. With a full backlog, the kernel leaves
        // handshakes incomplete, and silent clients do not notice that.
        wait_for_descriptors(watched, [before[0], before[1] + slots]);
        drop(crowds);
        wait_for_descriptors(watched, before);
        done.store(true, Ordering::Relaxed);
        let pings: usize = pinger.join().expect("each ping was answered");
        assert!(pings > 0);
        harness::stays(
            "the port to be served",
            Duration::from_millis(500),
            || match harness::get(port, "/request") {
                Ok(answer) if answer.status == 200 => Ok(()),
                other => Err(format!("{other:?}")),
            },
        );
    }
}
