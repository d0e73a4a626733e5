//! Clients that attach to a container before it runs (`docker run` attaches, then starts).
//!
//! Owns: their streams until the container is prepared, and the copying from then on.
//! Invariants: a client that attached before the start gets the output from its first byte. Clients
//! that wait for a container that is removed, or whose start fails, see the end of the output.
//! Never: keeps output for a client that attaches later.

use crate::logs::Readers;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use tokio::sync::mpsc;
use wsw_api::log::Stream;
use wsw_api::{Error, Result, TaskId, Time};
use wsw_runtime::{AttachStreams, Controller};

/// Clients that may wait for one container. `docker run` needs one; each costs two small queues.
const MAX_CLIENTS: usize = 64;
/// Chunks that are queued between a client and its container; a full queue slows the sender down.
const MAX_CHUNKS: usize = 16;

/// Our ends of a waiting client's streams.
#[derive(Debug)]
pub struct Client {
    /// None for a client without input.
    input: Option<mpsc::Receiver<Bytes>>,
    output: mpsc::Sender<(Stream, Bytes)>,
}

#[derive(Debug, Default)]
struct Inner {
    waiting: Vec<Client>,
    /// The container is prepared: clients attach to it directly.
    is_open: bool,
}

/// Waiting clients of one container.
#[derive(Debug, Default)]
pub struct Clients(Mutex<Inner>);

impl Clients {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock()
    }

    /// Adds a client. Returns none when the container can be attached to directly.
    pub fn add(&self, has_input: bool) -> Result<Option<AttachStreams>> {
        let mut inner = self.lock();
        if inner.is_open {
            return Ok(None);
        }
        inner.waiting.retain(|client| !client.output.is_closed());
        if inner.waiting.len() >= MAX_CLIENTS {
            return Err(Error::unavailable(format!(
                "{MAX_CLIENTS} clients wait for the start of this container already"
            )));
        }
        let (input, from_client) = mpsc::channel(MAX_CHUNKS);
        let (to_client, output) = mpsc::channel(MAX_CHUNKS);
        inner.waiting.push(Client {
            input: has_input.then_some(from_client),
            output: to_client,
        });
        Ok(Some(AttachStreams {
            input: has_input.then_some(input),
            output,
        }))
    }

    /// Returns the waiting clients of a prepared container. Later ones attach directly.
    pub fn open(&self) -> Vec<Client> {
        let mut inner = self.lock();
        inner.is_open = true;
        std::mem::take(&mut inner.waiting)
    }

    /// Ends a run, or an attempt to start one: later clients wait for the next.
    pub fn close(&self) {
        let mut inner = self.lock();
        inner.is_open = false;
        inner.waiting.clear();
    }
}

/// Connects waiting clients with a prepared container. Those that remain belong to a Wasm task, which
/// has no streams ([`follow_log`] serves them), or are refused until the container runs.
pub async fn connect(
    controller: &dyn Controller,
    clients: &mut Vec<Client>,
) -> wsw_runtime::Result<()> {
    let Some(container) = controller.interactive()? else {
        return Ok(());
    };
    while let Some(client) = clients.last() {
        let streams = container.attach(client.input.is_some()).await?;
        if let Some(client) = clients.pop() {
            client.copy(streams);
        }
    }
    Ok(())
}

/// Connects the waiting clients that have input with a Wasm task, before its start. Those that remain
/// need [`follow_log`].
pub fn connect_guest(controller: &dyn Controller, clients: &mut Vec<Client>, ends: bool) {
    for mut client in std::mem::take(clients) {
        if client.input.is_some()
            && let Some(input) = controller.guest_input(ends)
        {
            client.copy_input(Some(input));
            if let Some(output) = controller.guest_output() {
                client.copy(AttachStreams {
                    input: None,
                    output,
                });
                continue;
            }
        }
        clients.push(client);
    }
}

/// Sends the log of a run that has just started to the waiting clients of a Wasm task.
pub fn follow_log(readers: &Arc<Readers>, task: TaskId, started: Time, clients: Vec<Client>) {
    for client in clients {
        readers.follow(task, started, client.output);
    }
}

impl Client {
    fn copy_input(&mut self, to: Option<mpsc::Sender<Bytes>>) {
        if let (Some(mut from), Some(to)) = (self.input.take(), to) {
            tokio::spawn(async move {
                while let Some(chunk) = from.recv().await {
                    if to.send(chunk).await.is_err() {
                        return;
                    }
                }
            });
        }
    }

    /// Copies both directions in the background, each until one of its ends is closed.
    fn copy(mut self, streams: AttachStreams) {
        self.copy_input(streams.input);
        let (mut from, output) = (streams.output, self.output);
        tokio::spawn(async move {
            loop {
                let chunk = tokio::select! {
                    chunk = from.recv() => chunk,
                    () = output.closed() => None,
                };
                let Some(chunk) = chunk else { return };
                if output.send(chunk).await.is_err() {
                    return;
                }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn limits_waiting_clients() {
        let clients = Clients::default();
        let mut waiting: Vec<_> = (0..MAX_CLIENTS)
            .map(|_| clients.add(true).unwrap().unwrap())
            .collect();
        let full = clients.add(false).unwrap_err();
        assert!(full.message.starts_with("64 clients wait"), "{full}");
        waiting.pop();
        let mut last = clients.add(false).unwrap().unwrap();
        assert!(last.input.is_none());
        clients.close();
        assert!(last.output.recv().await.is_none(), "its output has ended");
    }

    #[test]
    fn prepared_containers_are_attached_to_directly() {
        let clients = Clients::default();
        let _streams = clients.add(true).unwrap();
        assert_eq!(clients.open().len(), 1);
        assert!(clients.add(true).unwrap().is_none());
        clients.close();
        assert!(clients.add(true).unwrap().is_some());
    }
}
