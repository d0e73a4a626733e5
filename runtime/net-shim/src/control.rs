//! Control socket: commands of the daemon (`wsw_api::overlay::shim`).
//!
//! Invariants: each message has one response, in order; a large state has several, and `Drain` and
//! `Bypass` are answered later. A command that fails changes nothing. All state belongs to the process, so it
//! stays when a connection closes, except for the parts of an incomplete change.

#[cfg(test)]
mod tests;

use crate::dns::Resolvers;
use crate::forward::{Bypass, BypassRequest, Services};
use crate::shared::Shared;
use crate::tunnel::{Refusal, Transport, knocks};
use parking_lot::{Mutex, MutexGuard};
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UnixListener;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use wsw_api::id::{NodeId, ServiceId, TaskId};
use wsw_api::overlay::shim::{
    Answer, CONTRACT, Command, MAX_MESSAGE, MAX_STATE_ENTRIES, REVISION, Request, Response,
    SERVER_SOCKETS, State,
};
use wsw_api::overlay::{TableChange, bypass};
use wsw_api::shim::HandoverOutcome;
use wsw_shim_common::listener;
use wsw_shim_common::seqpacket::{Message, Seqpacket};

/// Unfinished `Drain` commands: more than a node has containers.
const MAX_DRAINS: usize = 4_096;
/// Rows of an incomplete change: several times the table of a large swarm.
const MAX_PART_ROWS: usize = 1_000_000;

/// See the module's documentation.
pub struct Control {
    shared: Arc<Shared>,
    services: Arc<Services>,
    bypass: Arc<Bypass>,
    resolvers: Resolvers,
    /// Node whose packets are carried.
    carrier: Mutex<Option<(NodeId, Transport)>>,
    drains: Arc<Semaphore>,
    exit: CancellationToken,
}

impl Control {
    /// Creates the state of a process that carries nothing yet.
    pub fn new(shared: Arc<Shared>, services: Arc<Services>) -> Arc<Self> {
        Arc::new(Self {
            resolvers: Resolvers::new(shared.clone()),
            bypass: Bypass::new(services.clone()),
            shared,
            services,
            carrier: Mutex::default(),
            drains: Arc::new(Semaphore::new(MAX_DRAINS)),
            exit: CancellationToken::new(),
        })
    }

    /// Serves daemons until the command `Exit`.
    pub async fn serve(self: Arc<Self>, listener: OwnedFd) -> io::Result<()> {
        let serve = |connection| {
            let control = self.clone();
            async move { control.serve_connection(connection).await }
        };
        let socket = UnixListener::from_std(listener.into())?;
        tokio::select! {
            () = listener::serve(socket, "control", serve) => Ok(()),
            () = self.exit.cancelled() => Ok(()),
        }
    }

    /// Answers the requests of one connection until it closes.
    async fn serve_connection(&self, connection: Seqpacket) -> io::Result<()> {
        let connection = Arc::new(connection);
        let mut parts = None;
        while let Some(message) = connection.receive_message(MAX_MESSAGE).await? {
            let seq = sequence_number(&message.bytes);
            let (command, descriptors) = match decode(message) {
                Ok(decoded) => decoded,
                Err(reason) => {
                    respond(&connection, seq, Answer::Failed(reason)).await?;
                    continue;
                }
            };
            let is_exit = matches!(command, Command::Exit);
            let result = match command {
                Command::Drain {
                    service,
                    task,
                    limit_ms,
                } => {
                    let limit = Duration::from_millis(limit_ms);
                    match self.drain(&connection, seq, (service, task), limit) {
                        Ok(()) => continue,
                        Err(reason) => Err(reason),
                    }
                }
                Command::Bypass {
                    node,
                    opening,
                    limit_ms,
                } => {
                    let request = BypassRequest {
                        node,
                        address: (bypass::address(node), bypass::PORT).into(),
                        opening,
                        limit: Duration::from_millis(limit_ms),
                    };
                    match self.offer(&connection, seq, request, descriptors) {
                        Some(result) => result,
                        None => continue,
                    }
                }
                Command::TablePart(change) => collect(&mut parts, change),
                Command::Table(change) => {
                    let collected = collect(&mut parts, change);
                    let whole = parts.take().unwrap_or_default();
                    collected.inspect(|_| self.apply(&whole))
                }
                Command::State => {
                    let mut states = self.state().split(MAX_STATE_ENTRIES);
                    let last = states.pop().unwrap_or_default();
                    for part in states {
                        respond(&connection, seq, Answer::StatePart(part)).await?;
                    }
                    Ok(Answer::State(last))
                }
                command => self.execute(command, descriptors).await,
            };
            let answer = result.unwrap_or_else(Answer::Failed);
            let responded = respond(&connection, seq, answer).await;
            if is_exit {
                self.exit.cancel();
            }
            responded?;
        }
        Ok(())
    }

    /// Executes a command that is answered at once.
    async fn execute(
        &self,
        command: Command,
        mut descriptors: Vec<OwnedFd>,
    ) -> Result<Answer, String> {
        match command {
            Command::Carry { node } => self.carry(node, exactly(descriptors)?)?,
            Command::Receive(keys) => self.with_transport(|transport| transport.receive(keys))?,
            Command::Send(keys) => self.with_transport(|transport| transport.send(keys))?,
            Command::Forget(node) => {
                if let Some((_, transport)) = &*self.carrier() {
                    transport.forget(node);
                }
            }
            Command::Resolve(resolver) => {
                let inside = descriptors.split_off(descriptors.len().min(2));
                let [udp, tcp] = exactly(descriptors)?;
                self.resolvers
                    .serve(resolver, udp, tcp, inside)
                    .map_err(|error| format!("DNS server: {error}"))?;
            }
            Command::StopResolving(task) => self.resolvers.stop(task).await,
            Command::Served(services) => {
                let asked = services.get(..MAX_STATE_ENTRIES).unwrap_or(&services);
                return Ok(Answer::Served(self.services.served(asked)));
            }
            Command::AcceptBypass => {
                let [listener] = exactly(descriptors)?;
                let listening = self.bypass.listen(listener);
                listening.map_err(|error| format!("connections of other nodes: {error}"))?;
            }
            Command::SignedOff(node) => *self.shared.signed_off.lock() = node,
            Command::AwaitKnocks => {
                let [socket] = exactly(descriptors)?;
                let serving = knocks::serve(socket, self.shared.clone());
                serving.map_err(|error| format!("knocks: {error}"))?;
            }
            Command::Admit(target) => self.services.admit(target),
            Command::Dismiss { service, task } => self.services.dismiss(service, task),
            // The connection handles the first five; the process exits after the response.
            Command::State
            | Command::Table(_)
            | Command::TablePart(_)
            | Command::Drain { .. }
            | Command::Bypass { .. }
            | Command::Exit => {}
        }
        Ok(Answer::Done)
    }

    /// Carries packets on another device and port. Keys of the same node stay.
    fn carry(&self, node: NodeId, [device, socket]: [OwnedFd; 2]) -> Result<(), String> {
        let mut carrier = self.carrier();
        let known = carrier.as_ref().filter(|(known, _)| *known == node);
        let before = known.map(|(_, transport)| transport);
        let transport = Transport::start(node, device, socket, self.shared.clone(), before)
            .map_err(|error| format!("carry packets: {error}"))?;
        *carrier = Some((node, transport));
        Ok(())
    }

    fn apply(&self, change: &TableChange) {
        self.shared.table_mut().apply(change);
        if let Some((_, transport)) = &*self.carrier() {
            transport.table_changed(change);
        }
    }

    /// Begins to drain a target; the response follows when it is done.
    fn drain(
        &self,
        connection: &Arc<Seqpacket>,
        seq: u64,
        (service, task): (ServiceId, TaskId),
        limit: Duration,
    ) -> Result<(), String> {
        let permit = self.drains.clone().try_acquire_owned();
        let permit = permit.map_err(|_| "too many containers are being drained".to_owned())?;
        let (services, connection) = (self.services.clone(), connection.clone());
        tokio::spawn(async move {
            services.drain(service, task, limit).await;
            if let Err(error) = respond(&connection, seq, Answer::Done).await {
                tracing::debug!("control: the daemon left before a container was drained: {error}");
            }
            drop(permit);
        });
        Ok(())
    }

    /// Begins to offer a published connection to another node. Returns the result if it is known at
    /// once; otherwise the response follows.
    fn offer(
        &self,
        connection: &Arc<Seqpacket>,
        seq: u64,
        request: BypassRequest,
        descriptors: Vec<OwnedFd>,
    ) -> Option<Result<Answer, String>> {
        let client = match exactly(descriptors) {
            Ok([client]) => client,
            Err(reason) => return Some(Err(reason)),
        };
        let Some(bypass) = self.bypass_to(request.node) else {
            return Some(Ok(Answer::Bypassed(None)));
        };
        let Some(permit) = self.bypass.reserve() else {
            return Some(Ok(Answer::Bypassed(Some(HandoverOutcome::Full))));
        };
        let connection = connection.clone();
        tokio::spawn(async move {
            let outcome = bypass.offer(&request, client, permit).await;
            if let Err(error) = respond(&connection, seq, Answer::Bypassed(outcome)).await {
                tracing::debug!("control: the daemon left before a node had answered: {error}");
            }
        });
        None
    }

    /// Returns the bypass if there is a tunnel to the node.
    pub fn bypass_to(&self, node: NodeId) -> Option<Arc<Bypass>> {
        let carrier = self.carrier();
        let (_, transport) = carrier.as_ref()?;
        transport.reaches(node).then(|| self.bypass.clone())
    }

    fn state(&self) -> State {
        let (carries, tunnels) = match &*self.carrier() {
            Some((node, transport)) if transport.is_running() => (Some(*node), transport.tunnels()),
            _ => (None, Vec::new()),
        };
        State {
            contract: CONTRACT,
            revision: REVISION,
            carries,
            resolvers: self.resolvers.tasks(),
            targets: self.services.targets(),
            tunnels,
            counters: self.shared.counters.read(),
            bypass: Some(self.bypass.state()),
        }
    }

    fn with_transport(
        &self,
        action: impl FnOnce(&Transport) -> Result<(), Refusal>,
    ) -> Result<(), String> {
        let carrier = self.carrier();
        let (_, transport) = carrier
            .as_ref()
            .ok_or("keys without a device: `Carry` comes first")?;
        action(transport).map_err(|refusal| format!("keys refused: {refusal}"))
    }

    fn carrier(&self) -> MutexGuard<'_, Option<(NodeId, Transport)>> {
        self.carrier.lock()
    }
}

/// Adds rows to an incomplete change. Rows that replace the whole table replace earlier parts, too.
fn collect(parts: &mut Option<TableChange>, next: TableChange) -> Result<Answer, String> {
    match parts {
        Some(parts) if !next.complete => {
            if parts.rows().saturating_add(next.rows()) > MAX_PART_ROWS {
                return Err("the change has too many rows".to_owned());
            }
            parts.extend(next);
        }
        _ => *parts = Some(next),
    }
    Ok(Answer::Done)
}

/// Number of a request, also of one that is cut or has an unknown command; 0 if there is none.
fn sequence_number(message: &[u8]) -> u64 {
    // A map whose first key is `seq`. Bytes behind the number are ignored.
    let number = message
        .get(1..)
        .and_then(|map| map.strip_prefix(b"\xa3seq"));
    number
        .and_then(|number| rmp_serde::from_slice(number).ok())
        .unwrap_or_default()
}

/// Decodes a command and checks the number of its descriptors.
fn decode(message: Message) -> Result<(Command, Vec<OwnedFd>), String> {
    if message.is_truncated {
        return Err("the message is too large".to_owned());
    }
    let request: Request = rmp_serde::from_slice(&message.bytes)
        .map_err(|error| format!("the message is not a known command: {error}"))?;
    let wanted = match &request.command {
        Command::Resolve(resolver) => 2 + resolver.own.servers.len() * SERVER_SOCKETS,
        Command::Carry { .. } => 2,
        Command::AcceptBypass | Command::Bypass { .. } | Command::AwaitKnocks => 1,
        _ => 0,
    };
    let count = message.descriptors.len();
    if count != wanted {
        return Err(format!("{count} descriptors instead of {wanted}"));
    }
    Ok((request.command, message.descriptors))
}

fn exactly<const N: usize>(descriptors: Vec<OwnedFd>) -> Result<[OwnedFd; N], String> {
    <[OwnedFd; N]>::try_from(descriptors)
        .map_err(|descriptors| format!("{} descriptors instead of {N}", descriptors.len()))
}

async fn respond(connection: &Seqpacket, seq: u64, answer: Answer) -> io::Result<()> {
    let response = Response { seq, answer };
    let message = rmp_serde::to_vec_named(&response).map_err(io::Error::other)?;
    connection.send(&message, &[]).await
}
