//! A service that counts on a volume with failover, and clients that record each answer.
//!
//! ```text
//!   client 1 ── worker 1      manager      worker 2 ── client 2
//! ```
//! As a container it is Redis, which syncs each write. As a Wasm task it uses SQLite and may lose nothing.

use super::wait_standby;
use crate::harness::programs::program_images;
use crate::harness::{Cluster, Host, Net, Node, Setup, Workload, guest, until_value};
use parking_lot::Mutex;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use std::time::{Duration, Instant};

const PORT: u16 = 7_000;
/// Pause between the requests of a client.
const INTERVAL: Duration = Duration::from_millis(50);
/// A client ends after this time at the latest.
const MAX_RUN: Duration = Duration::from_secs(600);
const SCHEMA: &str = "create table counter (n); insert into counter values (0);";
const COUNT: &str = "update counter set n = n + 1 returning cast(n as text)";

pub struct Counter {
    pub cluster: Cluster,
    pub net: Net,
    pub workload: Workload,
}

impl Counter {
    /// The volume `data` is on the first worker, and protected.
    pub fn new(workload: Workload, window: &str, setups: [Setup; 2]) -> Self {
        let net = Net::of(5);
        let manager = net.node(0, &[]);
        manager.line("swarm init --availability drain").ok();
        let workers = (1..)
            .zip(setups)
            .map(|(host, setup)| net.node_with(host, setup));
        let cluster = Cluster {
            manager,
            workers: workers.collect(),
        };
        let (manager, home) = (&cluster.manager, &cluster.workers[0]);
        cluster.join(home);
        let create = format!(
            "service create -d --name db --restart-delay 1s --stop-grace-period 1s -l wsw.volume.standby=1s -l wsw.volume.standby.pause=1m -l wsw.volume.failover={window}"
        );
        let program = match workload {
            Workload::Container => {
                let [_, redis, _] = program_images(home.directory());
                // Only the home has it, so the standby needs a pin.
                home.line(&format!("load -q -i {}", redis.display())).ok();
                format!(
                    "-p {PORT}:6379 --mount source=data,target=/data shop/redis redis-server --protected-mode no --dir /data --appendonly yes --appendfsync always"
                )
            }
            Workload::Wasm => {
                let schema = manager.directory().join("schema");
                std::fs::write(&schema, SCHEMA).unwrap();
                manager
                    .line(&format!("config create default.sql {}", schema.display()))
                    .ok();
                let lab = guest("spin_lab");
                format!(
                    "-p {PORT}:80 --config default.sql --container-label wsw.wasm.sqlite=data {}",
                    lab.display()
                )
            }
        };
        manager.line(&format!("{create} {program}")).ok();
        manager.wait_running("db", 1);
        wait_standby(manager, "data", "State", "none");
        cluster.join(&cluster.workers[1]);
        let counter = Self {
            cluster,
            net,
            workload,
        };
        counter.wait_protected(true);
        counter
    }

    pub fn of(workload: Workload) -> Self {
        let window = if workload == Workload::Wasm {
            "0s"
        } else {
            "2m"
        };
        Self::new(workload, window, Default::default())
    }

    pub fn manager(&self) -> &Node {
        &self.cluster.manager
    }

    /// Returns the index of the worker that is the home.
    #[track_caller]
    pub fn wait_protected(&self, is_protected: bool) -> usize {
        let claim = wait_standby(self.manager(), "data", "Protected", is_protected);
        usize::from(claim["NodeID"] != self.cluster.workers[0].id())
    }

    /// Starts the client of a worker. It connects again after `patience` without an answer.
    pub fn client(&self, worker: usize, patience: Duration) -> Counting {
        let address = SocketAddr::new(self.net.hosts[1 + worker].v4.into(), PORT);
        Counting::start(
            self.net.hosts[3 + worker].clone(),
            address,
            self.workload,
            patience,
        )
    }

    /// Leaves a worker with its client alone.
    pub fn cut_off(&self, worker: usize) {
        self.net
            .part(&[1 + worker, 3 + worker], &[0, 2 - worker, 4 - worker]);
    }
}

/// A value that the service has acknowledged.
#[derive(Debug, Clone, Copy)]
pub struct Answer {
    pub asked: Instant,
    pub at: Instant,
    pub value: u64,
}

#[derive(Default)]
struct Record {
    answers: Mutex<Vec<Answer>>,
    failures: Mutex<Vec<String>>,
    is_over: AtomicBool,
}

/// A client that counts over one connection as long as that lasts.
pub struct Counting(Arc<Record>);

fn count(stream: &mut BufReader<TcpStream>, workload: Workload) -> std::io::Result<u64> {
    let request = match workload {
        Workload::Container => "INCR n\r\n".to_owned(),
        Workload::Wasm => {
            format!(
                "POST /sqlite HTTP/1.1\r\nHost: db\r\nContent-Length: {}\r\n\r\n{COUNT}",
                COUNT.len()
            )
        }
    };
    stream.get_mut().write_all(request.as_bytes())?;
    let mut line = || {
        let mut text = String::new();
        stream
            .read_line(&mut text)
            .map(|_| text.trim().to_lowercase())
    };
    let mut text = line()?;
    if text == "http/1.1 200 ok" {
        let mut length = None;
        while let Some(header) = Some(line()?).filter(|it| !it.is_empty()) {
            length = length.or_else(|| header.strip_prefix("content-length: ")?.parse().ok());
        }
        text.clear();
        match length {
            Some(length) => drop(stream.take(length).read_to_string(&mut text)?),
            // Size, chunk, last size, end.
            None => text.clone_from(&[line()?, line()?, line()?, line()?][1]),
        }
    }
    (text.trim_start_matches(':').parse())
        .map_err(|_| std::io::Error::other(format!("answer {text:?}")))
}

impl Counting {
    fn start(host: Host, address: SocketAddr, workload: Workload, patience: Duration) -> Self {
        let (record, begun) = (Arc::new(Record::default()), Instant::now());
        let own = record.clone();
        let goes_on = move |own: &Record| !own.is_over.load(Relaxed) && begun.elapsed() < MAX_RUN;
        let connection = move |own: &Record| {
            let stream = TcpStream::connect_timeout(&address, patience)?;
            stream.set_read_timeout(Some(patience))?;
            let mut stream = BufReader::new(stream);
            while goes_on(own) {
                let (asked, value, at) = (
                    Instant::now(),
                    count(&mut stream, workload)?,
                    Instant::now(),
                );
                own.answers.lock().push(Answer { asked, at, value });
                std::thread::sleep(INTERVAL);
            }
            std::io::Result::Ok(())
        };
        std::thread::spawn(move || {
            host.enter_thread();
            while goes_on(&own) {
                let failure = connection(&own).err();
                own.failures.lock().extend(failure.map(|it| it.to_string()));
                std::thread::sleep(INTERVAL);
            }
        });
        Self(record)
    }

    /// Waits for the first answer to a request that was sent after a moment.
    #[track_caller]
    pub fn first_after(&self, moment: Instant) -> Answer {
        let first = || {
            let answer = self
                .0
                .answers
                .lock()
                .iter()
                .find(|it| it.asked > moment)
                .copied();
            (answer, self.0.failures.lock().last().cloned())
        };
        until_value("an answer", first, |(answer, _)| answer.is_some())
            .0
            .unwrap()
    }

    #[track_caller]
    pub fn next(&self) -> Answer {
        self.first_after(Instant::now())
    }

    pub fn last(&self) -> Answer {
        *self.0.answers.lock().last().unwrap()
    }

    /// Returns the failures since the last call.
    pub fn failures(&self) -> Vec<String> {
        std::mem::take(&mut self.0.failures.lock())
    }

    /// Waits until it has had no answer for some time, and returns the last one.
    #[track_caller]
    pub fn wait_silence(&self) -> Answer {
        until_value(
            "silence",
            || self.last(),
            |last| last.at.elapsed() > Duration::from_secs(6),
        )
    }
}

impl Drop for Counting {
    fn drop(&mut self) {
        self.0.is_over.store(true, Relaxed);
    }
}
