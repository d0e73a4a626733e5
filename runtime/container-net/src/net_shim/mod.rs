//! Daemon's side of the net shim: starting it, adopting that of an earlier daemon process, calling
//! it.
//!
//! ```text
//! NetShim ── control     shim.sock      commands, answers
//!         └─ handovers   shim.sock.fd   published connections
//! ```
//! Invariants: there is at most one process, started with the first command; one that exits is
//! replaced at once, at most one each second; a new process knows nothing, and [`NetShim::process`]
//! announces it. No process is started for a command that only stops something. A process with another
//! version of the contract continues to serve its containers and is replaced once it has none.
//! Never: knows which commands a new process needs.

mod client;
mod process;
#[cfg(test)]
pub(crate) mod tests;

use client::Control;
use process::ShimPaths;
use std::net::SocketAddr;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use wsw_api::overlay::shim::{Answer, CONTRACT, Command, State};
use wsw_api::runtime::{Error, Result};
use wsw_api::shim::{HandoverOutcome, OLDEST_HANDOVER};
use wsw_api::spec::Protocol;
use wsw_api::{ServiceId, TaskId};
use wsw_shim_common::binary::Binary;
use wsw_shim_common::handovers::Handovers;
use wsw_shim_common::seqpacket::Seqpacket;
use wsw_shim_common::shim_process::Process;
use wsw_shim_common::users::User;

/// Least time between the starts of two processes: one that exits at once must not keep the machine
/// busy.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// See the module's documentation.
pub struct NetShim {
    binary: Arc<Binary>,
    user: Option<User>,
    paths: ShimPaths,
    slot: tokio::sync::Mutex<Slot>,
    process: watch::Sender<u64>,
    me: Weak<NetShim>,
}

#[derive(Default)]
struct Slot {
    running: Option<Running>,
    last_start: Option<Instant>,
    /// Reason why the last start failed.
    failure: Option<Error>,
}

impl Slot {
    /// Returns the process while its connection is open.
    fn connected(&mut self) -> Option<&mut Running> {
        self.running
            .as_mut()
            .filter(|running| !running.control.closed().is_cancelled())
    }
}

struct Running {
    control: Arc<Control>,
    process: Process,
    contract: u32,
    /// Opened at its first use and again after it broke.
    handovers: Option<Arc<Handovers>>,
}

impl NetShim {
    /// `directory` is `<exec root>/net`. Starts nothing.
    pub fn new(binary: Arc<Binary>, user: Option<User>, directory: PathBuf) -> Arc<Self> {
        let router = Some(directory.join("router"));
        Self::at(binary, user, ShimPaths { directory, router })
    }

    /// The same for a process that serves no container, and so needs no root.
    pub(crate) fn without_router(
        binary: Arc<Binary>,
        user: Option<User>,
        directory: PathBuf,
    ) -> Arc<Self> {
        let router = None;
        Self::at(binary, user, ShimPaths { directory, router })
    }

    fn at(binary: Arc<Binary>, user: Option<User>, paths: ShimPaths) -> Arc<Self> {
        Arc::new_cyclic(|me| Self {
            binary,
            user,
            paths,
            slot: tokio::sync::Mutex::default(),
            process: watch::Sender::new(0),
            me: me.clone(),
        })
    }

    /// Connects to the process of an earlier daemon and returns its state; none if there is none.
    pub async fn adopt(&self) -> Option<State> {
        let mut slot = self.slot.lock().await;
        let known = slot.connected().map(|running| running.control.clone());
        let state = match known {
            Some(control) => match control.call(Command::State, &[]).await {
                Ok(Answer::State(state)) => state,
                _ => return None,
            },
            None => self.find(&mut slot).await?,
        };
        if state.contract != CONTRACT {
            if !is_used(&state) {
                self.end(&mut slot).await;
                return None;
            }
            tracing::warn!(
                contract = state.contract,
                "the net shim of another version serves the running containers until they exit"
            );
        }
        Some(state)
    }

    /// Sends a command with descriptors, and starts the process if there is none. A refusal is an
    /// error with the shim's reason.
    pub(crate) async fn call(&self, command: Command, descriptors: Vec<OwnedFd>) -> Result<Answer> {
        if only_ends(&command) && self.slot.lock().await.running.is_none() {
            return Ok(Answer::Done);
        }
        let control = self.control(&command).await?;
        match control.call(command, &descriptors).await? {
            Answer::Failed(reason) => Err(Error::Refused(format!("net shim: {reason}"))),
            answer => Ok(answer),
        }
    }

    /// Returns the state of the running process; none without one.
    pub async fn state(&self) -> Option<State> {
        let mut slot = self.slot.lock().await;
        let control = slot.connected()?.control.clone();
        drop(slot);
        match control.call(Command::State, &[]).await {
            Ok(Answer::State(state)) => Some(state),
            _ => None,
        }
    }

    /// Number of the process: it rises when a new one had to be started, and then everything has to
    /// be sent again.
    pub(crate) fn process(&self) -> watch::Receiver<u64> {
        self.process.subscribe()
    }

    /// Offers a published connection to the service's containers. None if the process has exited
    /// without taking it; the next one may have it then.
    pub(crate) async fn handover(
        &self,
        (service, task): (ServiceId, Option<TaskId>),
        port: u16,
        client: SocketAddr,
        conn: BorrowedFd<'_>,
    ) -> Result<Option<HandoverOutcome>> {
        let Some(handovers) = self.handovers().await else {
            // Nothing was sent yet.
            if let Err(error) = self.ensure().await {
                tracing::debug!(%error, "no net shim for a connection");
            }
            return Ok(None);
        };
        let port = (Protocol::Tcp, port);
        let offered = handovers.offer_to(service, task, port, client, conn);
        let outcome = offered.await?;
        if outcome.is_none() {
            self.abandon(&handovers).await;
        }
        Ok(outcome)
    }

    /// Closes the connections to a process that has closed its channel: it has closed, too, but the other
    /// connection may report that later.
    async fn abandon(&self, broken: &Arc<Handovers>) {
        let mut slot = self.slot.lock().await;
        let is_current = |running: &&mut Running| {
            let current = running.handovers.as_ref();
            current.is_some_and(|current| Arc::ptr_eq(current, broken))
        };
        if let Some(running) = slot.connected().filter(is_current) {
            running.control.close();
        }
    }

    /// Stops the process. The next command starts another one.
    pub(crate) async fn close(&self) {
        let mut slot = self.slot.lock().await;
        // Nothing is left to be started again.
        slot.failure = None;
        self.end(&mut slot).await;
    }

    /// Opens a further channel for connections; none without a process.
    pub fn open_channel(&self) -> Option<Seqpacket> {
        Seqpacket::connect(&self.paths.handover()).ok()
    }

    /// Returns the channel for connections; none without a process.
    async fn handovers(&self) -> Option<Arc<Handovers>> {
        let mut slot = self.slot.lock().await;
        let running = slot.connected()?;
        let open = running.handovers.as_ref();
        if let Some(handovers) = open.filter(|handovers| !handovers.is_closed()) {
            return Some(handovers.clone());
        }
        match Handovers::connect(&self.paths.handover()) {
            Ok(handovers) => {
                // A net shim outlives several versions of the daemon.
                let handovers = Arc::new(handovers.speaking(OLDEST_HANDOVER));
                Some(running.handovers.insert(handovers).clone())
            }
            Err(error) => {
                tracing::warn!(%error, "cannot hand connections over to the net shim");
                running.control.close();
                None
            }
        }
    }

    /// Returns the connection for a command.
    async fn control(&self, command: &Command) -> Result<Arc<Control>> {
        self.ensure().await?;
        let mut slot = self.slot.lock().await;
        let Some(running) = slot.connected() else {
            return Err(exited());
        };
        let control = running.control.clone();
        if running.contract == CONTRACT || is_in_all_contracts(command) {
            return Ok(control);
        }
        let state = control.call(Command::State, &[]).await?;
        if matches!(&state, Answer::State(state) if is_used(state)) {
            return Err(Error::Temporary(
                "the net shim of another version serves containers; it is replaced when they have ended"
                    .into(),
            ));
        }
        self.end(&mut slot).await;
        drop(slot);
        self.ensure().await?;
        let mut slot = self.slot.lock().await;
        let running = slot.connected().ok_or_else(exited)?;
        Ok(running.control.clone())
    }

    /// Starts a process if there is none. Continues when the caller gives up, so that no process is
    /// left half started.
    async fn ensure(&self) -> Result<()> {
        if self.slot.lock().await.connected().is_some() {
            return Ok(());
        }
        let this = self.me.upgrade().ok_or_else(exited)?;
        let starting = tokio::spawn(async move { this.revive().await });
        starting.await.map_err(|_| exited())?
    }

    /// Connects to the process again, or replaces it if it has exited.
    async fn revive(&self) -> Result<()> {
        let mut slot = self.slot.lock().await;
        if slot.connected().is_some() {
            return Ok(());
        }
        let lost = slot.running.take();
        // The process may have closed nothing but the connection.
        if self.find(&mut slot).await.is_some() {
            return Ok(());
        }
        if let Some(lost) = lost {
            let how = lost.process.terminate().await;
            let log = self.paths.log_tail();
            tracing::error!(
                how,
                log,
                "the net shim has exited, which closed all connections"
            );
        }
        self.start(&mut slot).await
    }

    async fn start(&self, slot: &mut Slot) -> Result<()> {
        let next = slot.last_start.map(|last| last + RESTART_DELAY);
        if let Some(next) = next.filter(|next| *next > Instant::now()) {
            if let Some(failure) = &slot.failure {
                return Err(failure.clone());
            }
            tokio::time::sleep_until(next).await;
        }
        let started = process::start(&self.binary, self.user, &self.paths).await;
        slot.last_start = Some(Instant::now());
        slot.failure = started.as_ref().err().cloned();
        let (control, process) = started?;
        tracing::info!(pid = control.pid(), "net shim started");
        self.attach(slot, control, process, CONTRACT);
        self.process.send_modify(|number| *number += 1);
        Ok(())
    }

    /// Connects to a running process; none if nothing listens. A process that does not answer is
    /// killed.
    async fn find(&self, slot: &mut Slot) -> Option<State> {
        let control = Control::connect(&self.paths.socket()).ok()?;
        let process = control.pid().map_or(Process::None, Process::adopt);
        match control.call(Command::State, &[]).await {
            Ok(Answer::State(state)) => {
                self.attach(slot, control, process, state.contract);
                Some(state)
            }
            other => {
                let how = process.terminate().await;
                tracing::warn!(?other, how, "the net shim did not answer");
                None
            }
        }
    }

    /// Keeps a connected process, and replaces it when it exits.
    fn attach(&self, slot: &mut Slot, control: Control, process: Process, contract: u32) {
        let closed = control.closed().clone();
        let me = self.me.clone();
        tokio::spawn(async move {
            closed.cancelled().await;
            while let Some(this) = me.upgrade() {
                let Err(error) = this.replace().await else {
                    return;
                };
                tracing::warn!(%error, "cannot replace the net shim");
                drop(this);
                tokio::time::sleep(RESTART_DELAY).await;
            }
        });
        slot.running = Some(Running {
            control: Arc::new(control),
            process,
            contract,
            handovers: None,
        });
    }

    /// Starts a new process unless the old one was stopped on purpose.
    async fn replace(&self) -> Result<()> {
        let is_wanted = {
            let slot = self.slot.lock().await;
            slot.running.is_some() || slot.failure.is_some()
        };
        if is_wanted {
            self.revive().await
        } else {
            Ok(())
        }
    }

    /// Stops the process, if there is one.
    async fn end(&self, slot: &mut Slot) {
        let Some(running) = slot.running.take() else {
            return;
        };
        // The end of the connection is an answer, too.
        let _ = running.control.call(Command::Exit, &[]).await;
        running.process.terminate().await;
        self.paths.remove_sockets();
    }
}

fn exited() -> Error {
    Error::Temporary("the net shim has ended".into())
}

/// Returns true if containers or clients need this process.
fn is_used(state: &State) -> bool {
    !state.targets.is_empty() || !state.resolvers.is_empty() || !state.bypassed().is_empty()
}

/// Returns true for commands that processes of all versions understand: those that end the service
/// for containers.
fn is_in_all_contracts(command: &Command) -> bool {
    let is_newer = matches!(
        command,
        Command::Forget(_) | Command::Served(_) | Command::SignedOff(_)
    );
    matches!(command, Command::State) || (only_ends(command) && !is_newer)
}

/// Returns true for commands without an effect on a new process.
fn only_ends(command: &Command) -> bool {
    matches!(
        command,
        Command::Forget(_)
            | Command::StopResolving(_)
            | Command::Dismiss { .. }
            | Command::Drain { .. }
            | Command::Exit
            | Command::Served(_)
            | Command::SignedOff(None)
    )
}
