//! Clients that write continuously and record which writes were acknowledged.
//!
//! Invariants: one write sets two labels of a service in one request. At the end all acknowledged
//! writes are present, and of every other write both labels or none.

use super::http::over_unix;
use super::node::Node;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

/// Pause between two writes of a client.
const WRITE_INTERVAL: Duration = Duration::from_millis(25);
/// Number of label pairs per client, which are then overwritten. It limits the service's size,
/// which must fit into one log entry.
const LABELS: usize = 400;

/// One client per socket. Each client uses one manager only.
pub struct Recorder {
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicUsize>,
    clients: Vec<JoinHandle<Vec<Record>>>,
}

/// Latest writes to one pair of labels: the last acknowledged one, and later ones with unknown
/// outcome.
#[derive(Debug, Clone, Default)]
struct Record {
    acknowledged: Option<usize>,
    unknown: Vec<usize>,
}

impl Recorder {
    /// Starts the clients.
    pub fn start(service: &str, sockets: Vec<PathBuf>) -> Self {
        let (stop, acknowledged) = (
            Arc::new(AtomicBool::new(false)),
            Arc::new(AtomicUsize::new(0)),
        );
        let client = |(index, socket): (usize, PathBuf)| {
            let (stop, acknowledged, service) =
                (stop.clone(), acknowledged.clone(), service.to_owned());
            std::thread::spawn(move || {
                let mut records = vec![Record::default(); LABELS];
                for number in 0.. {
                    if stop.load(Ordering::Acquire) {
                        break;
                    }
                    let record = &mut records[number % LABELS];
                    if write(&socket, &service, index, number).unwrap_or(false) {
                        *record = Record {
                            acknowledged: Some(number),
                            unknown: Vec::new(),
                        };
                        acknowledged.fetch_add(1, Ordering::AcqRel);
                    } else {
                        record.unknown.push(number);
                    }
                    std::thread::sleep(WRITE_INTERVAL);
                }
                records
            })
        };
        let clients = sockets.into_iter().enumerate().map(client).collect();
        Self {
            stop,
            acknowledged,
            clients,
        }
    }

    /// Number of acknowledged writes so far.
    pub fn acknowledged(&self) -> usize {
        self.acknowledged.load(Ordering::Acquire)
    }

    /// Waits until more writes are acknowledged.
    #[track_caller]
    pub fn goes_on(&self) {
        let before = self.acknowledged();
        super::wait::until("writes to be acknowledged", || {
            if self.acknowledged() > before + 5 {
                Ok(())
            } else {
                Err("none were".into())
            }
        });
    }

    /// Stops the clients and checks on a manager that every acknowledged write is present and none
    /// is partial. Returns the number of acknowledged writes.
    #[track_caller]
    pub fn check(self, at: &Node, service: &str) -> usize {
        self.stop.store(true, Ordering::Release);
        let clients: Vec<Vec<Record>> = self
            .clients
            .into_iter()
            .map(|client| client.join().expect("a client does not panic"))
            .collect();
        let labels = at.json(&format!("/services/{service}"))["Spec"]["Labels"].clone();
        for (index, records) in clients.iter().enumerate() {
            for (slot, record) in records.iter().enumerate() {
                let found = ["a", "b"].map(|half| {
                    labels[format!("{half}{index}.{slot}")]
                        .as_str()
                        .map(str::to_owned)
                });
                let right = |number: &usize| {
                    found
                        .iter()
                        .all(|found| found.as_deref() == Some(&number.to_string()))
                };
                let allowed = record.acknowledged.iter().chain(&record.unknown).any(right);
                let nothing = record.acknowledged.is_none() && found.iter().all(Option::is_none);
                assert!(
                    allowed || nothing,
                    "client {index}, labels {slot}: {record:?}, found {found:?}"
                );
            }
        }
        self.acknowledged.load(Ordering::Acquire)
    }
}

/// Sets one pair of labels. Returns false if the request was rejected, and nothing if the outcome
/// is unknown.
fn write(socket: &Path, service: &str, index: usize, number: usize) -> Option<bool> {
    let found = over_unix(socket, "GET", &format!("/services/{service}"), &[])
        .ok()
        .filter(|answer| answer.status == 200)?
        .json();
    let mut spec = found["Spec"].clone();
    for half in ["a", "b"] {
        spec["Labels"][format!("{half}{index}.{}", number % LABELS)] = number.to_string().into();
    }
    let path = format!(
        "/services/{service}/update?version={}",
        found["Version"]["Index"]
    );
    Some(
        over_unix(socket, "POST", &path, spec.to_string().as_bytes())
            .ok()?
            .status
            == 200,
    )
}
