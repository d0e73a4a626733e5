//! Commands of the daemon (`wsw_api::gateway::shim`).
//!
//! Invariant: all state belongs to the process, so it stays when a daemon disconnects.

use crate::accept::{Acceptor, Listening};
use crate::shared::Shared;
use parking_lot::Mutex;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use wsw_api::gateway::shim::{Answer, Command, Counts, State};
use wsw_shim_common::seqpacket::Seqpacket;

pub struct Control {
    shared: Arc<Shared>,
    build: String,
    acceptor: Arc<Acceptor>,
    listening: Mutex<Vec<Listening>>,
}

impl Control {
    pub fn new(shared: Arc<Shared>, build: String) -> io::Result<Self> {
        Ok(Self {
            acceptor: Acceptor::new(shared.clone())?,
            shared,
            build,
            listening: Mutex::default(),
        })
    }

    /// Answers one daemon until it disconnects.
    pub async fn serve(self: Arc<Self>, daemon: Seqpacket) -> io::Result<()> {
        loop {
            let received = match daemon.receive_value().await {
                Err(error) if error.kind() == io::ErrorKind::InvalidData => Err(error),
                other => match other? {
                    Some(received) => Ok(received),
                    None => return Ok(()),
                },
            };
            // The answer to `Retire` is sent before the process exits.
            let _busy = self.shared.open.token();
            let result = received.and_then(|(command, given)| self.execute(command, given));
            let failed = |error: io::Error| (Answer::Failed(error.to_string()), Vec::new());
            let (answer, sockets) = result.unwrap_or_else(failed);
            let sockets: Vec<_> = sockets.iter().map(AsFd::as_fd).collect();
            daemon.send_value(&answer, &sockets).await?;
        }
    }

    fn execute(
        &self,
        command: Command,
        mut given: Vec<OwnedFd>,
    ) -> io::Result<(Answer, Vec<OwnedFd>)> {
        let (shared, mut sockets) = (&self.shared, Vec::new());
        let answer = match command {
            Command::State => Answer::State(State {
                build: self.build.clone(),
                channels: shared.channels.open(),
            }),
            Command::Listeners => {
                let listening = self.listening.lock();
                let copies = listening.iter().map(|it| it.socket.try_clone());
                sockets = copies.collect::<io::Result<_>>()?;
                Answer::Listeners(listening.iter().map(|it| it.listener).collect())
            }
            Command::Retire => {
                self.listening.lock().clear();
                shared.retiring.cancel();
                shared.open.close();
                Answer::Done
            }
            Command::Rows { complete, rows } => {
                shared.table.write().apply(complete, rows);
                Answer::Done
            }
            Command::Listen(listeners) => {
                let listen = |(listener, socket)| self.acceptor.listen(listener, socket);
                let all = listeners.into_iter().zip(given).map(listen);
                *self.listening.lock() = all.collect::<io::Result<_>>()?;
                Answer::Done
            }
            Command::Channel { channel, contract } => {
                let socket = given.pop().ok_or(io::ErrorKind::InvalidInput)?;
                shared.channels.set(channel, socket.try_into()?, contract);
                Answer::Done
            }
            Command::Served(services) => {
                let table = shared.table.read();
                let served = |id| Some((id, table.service(id)?.served()));
                Answer::Served(services.into_iter().filter_map(served).collect())
            }
            Command::Requests => Answer::Requests(shared.table.read().requests()),
            Command::Counts => Answer::Counts(Counts {
                connections: self.acceptor.connections(),
                retries: shared.retries.load(Relaxed),
                unrouted: shared.unrouted.load(Relaxed),
                routes: shared.table.read().counts(),
            }),
        };
        Ok((answer, sockets))
    }
}
