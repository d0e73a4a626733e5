//! Log drivers with a receiver: `journald`, `syslog`, `fluentd`, `gelf` and `loki`.
//!
//! ```text
//! task ──> local files ──> shipment (position) ──> sender, one per receiver ──> format ──> connection
//! ```
//! Invariants: a task writes its local files and never waits for a receiver. A position is stored
//! only after the receiver has the lines before it, so lines may be repeated, and are lost only when
//! their files rotate away first.
//! Never: writes a log.

mod connection;
mod format;
mod sender;
mod shipment;

pub use shipment::Origin;

use parking_lot::Mutex;
use sender::{Sender, State};
use shipment::Shipment;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use wsw_api::TaskId;
use wsw_api::spec::LogDriver;
use wsw_worker::logs::paths::LOGS;

/// Sends the logs of a node.
#[derive(Debug)]
pub struct Shipper {
    logs: PathBuf,
    hostname: Arc<str>,
    state: Arc<Mutex<State>>,
}

impl Shipper {
    /// Continues with the logs that the previous daemon process was sending.
    pub async fn open(data_root: &Path, hostname: String) -> Arc<Self> {
        let shipper = Arc::new(Self {
            logs: data_root.join(LOGS),
            hostname: hostname.into(),
            state: Arc::default(),
        });
        let logs = shipper.logs.clone();
        let found = tokio::task::spawn_blocking(move || Shipment::load_all(&logs)).await;
        found.into_iter().flatten().for_each(|it| shipper.start(it));
        shipper
    }

    /// Sends the log of a task from its first line on. A container that starts again keeps its
    /// position. `url_file` has the receiver's URL if its password is not to be stored on the disk.
    pub async fn add(
        self: &Arc<Self>,
        task: TaskId,
        driver: LogDriver,
        origin: Origin,
        url_file: Option<PathBuf>,
    ) -> io::Result<()> {
        if self.state.lock().tasks.contains_key(&task) {
            return Ok(());
        }
        let shipper = self.clone();
        // In one piece, even if the caller goes away.
        let added = tokio::task::spawn_blocking(move || {
            shipper.start(Shipment::create(
                &shipper.logs,
                task,
                driver,
                origin,
                url_file,
            )?);
            Ok(())
        });
        added.await?
    }

    /// Gives a log another receiver, or none. A new one gets all lines that the files have.
    pub async fn replace(
        self: &Arc<Self>,
        task: TaskId,
        driver: Option<LogDriver>,
        origin: Origin,
    ) -> io::Result<()> {
        let wanted = wsw_api::log::driver(driver.as_ref())
            .ok()
            .and_then(|it| it.receiver);
        if self.state.lock().tasks.get(&task) == wanted.as_ref() {
            return Ok(());
        }
        self.state.lock().cancelled.insert(task);
        while self.state.lock().tasks.contains_key(&task) {
            tokio::time::sleep(sender::POLL_INTERVAL).await;
        }
        self.state.lock().cancelled.remove(&task);
        match driver {
            Some(driver) => self.add(task, driver, origin, None).await,
            None => Ok(()),
        }
    }

    /// Returns a text for each receiver that gets no lines at the moment.
    pub fn problems(&self) -> Vec<String> {
        self.state.lock().problems.values().cloned().collect()
    }

    fn start(&self, shipment: Shipment) {
        let (mut state, receiver) = (self.state.lock(), shipment.receiver.clone());
        if state.tasks.contains_key(&shipment.task) {
            return;
        }
        state.tasks.insert(shipment.task, receiver.clone());
        if !state.new.contains_key(&receiver) {
            tokio::spawn(
                Sender::new(self.state.clone(), self.hostname.clone(), receiver.clone()).run(),
            );
        }
        state.new.entry(receiver).or_default().push(shipment);
    }
}
