//! UDP flows between nodes: one end of a flow, and the flows of a connection.
//!
//! ```text
//!   datagram of the connection   u64 number of the flow's stream, little endian · bytes
//!   the flow's stream            { u32 length, little endian · bytes }*   datagrams too large for a packet
//! ```
//! Owns: the assignment of received datagrams to flows.
//! Invariants: a flow exists as long as its stream. Its queue is limited, and further datagrams are
//! dropped, as by a full queue in the network.
//! Never: sends a datagram twice.

use super::uses::{Permit, Uses};
use bytes::{BufMut, Bytes, BytesMut};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;
use wsw_net::{Connection, RecvStream, SendStream};

/// Maximum number of datagrams queued for one flow.
const MAX_QUEUE: usize = 64;
/// Bytes that precede a datagram: the stream's number in a packet, the length on the stream.
const NUMBER: usize = 8;
const LENGTH: usize = 4;
/// Maximum size of a datagram.
const MAX_DATAGRAM: usize = 65_535;

/// Flows of one connection, by the number of their stream.
#[derive(Debug, Default)]
pub struct Flows(Mutex<BTreeMap<u64, mpsc::Sender<Bytes>>>);

impl Flows {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, mpsc::Sender<Bytes>>> {
        self.0.lock()
    }

    /// Passes a received datagram to its flow; datagrams of unknown flows are dropped.
    pub fn receive(&self, mut datagram: Bytes) {
        let Some(number) = datagram
            .first_chunk::<NUMBER>()
            .map(|bytes| u64::from_le_bytes(*bytes))
        else {
            return;
        };
        if let Some(queue) = self.lock().get(&number) {
            let _ = queue.try_send(datagram.split_off(NUMBER));
        }
    }
}

/// Connection to another node, with its flows.
#[derive(Debug, Clone)]
pub struct Path {
    pub connection: Connection,
    pub flows: Arc<Flows>,
    pub uses: Arc<Uses>,
}

impl Path {
    pub fn new(connection: Connection) -> Self {
        Self {
            connection,
            flows: Arc::default(),
            uses: Arc::default(),
        }
    }
}

/// This node's end of a flow.
pub struct Flow {
    path: Path,
    number: u64,
    send: SendStream,
    queue: mpsc::Receiver<Bytes>,
    _reading: AbortOnDropHandle<()>,
    _permit: Permit,
}

impl Flow {
    /// Creates the flow over a stream whose request was accepted.
    pub fn new(path: Path, send: SendStream, receive: RecvStream, permit: Permit) -> Self {
        let number = send.number();
        let (sender, queue) = mpsc::channel(MAX_QUEUE);
        path.flows.lock().insert(number, sender.clone());
        let flows = path.flows.clone();
        let reading = tokio::spawn(async move {
            read(receive, sender).await;
            // The flow's queue closes with its stream.
            flows.lock().remove(&number);
        });
        Self {
            path,
            number,
            send,
            queue,
            _reading: AbortOnDropHandle::new(reading),
            _permit: permit,
        }
    }

    /// Sends a datagram. Returns false when the flow is over.
    pub async fn send(&mut self, bytes: &[u8]) -> bool {
        let mut datagram = BytesMut::with_capacity(NUMBER + bytes.len());
        datagram.put_u64_le(self.number);
        datagram.extend_from_slice(bytes);
        match self.path.connection.send_datagram(datagram.freeze()) {
            Ok(true) => true,
            Ok(false) => {
                let mut framed = BytesMut::with_capacity(LENGTH + bytes.len());
                framed.put_u32_le(u32::try_from(bytes.len()).unwrap_or(0));
                framed.extend_from_slice(bytes);
                self.send.write_chunk(framed.freeze()).await.is_ok()
            }
            Err(_) => false,
        }
    }

    /// Waits for the next datagram; none when the flow is over.
    pub async fn next(&mut self) -> Option<Bytes> {
        self.queue.recv().await
    }
}

impl Drop for Flow {
    fn drop(&mut self) {
        self.path.flows.lock().remove(&self.number);
    }
}

async fn read(mut receive: RecvStream, queue: mpsc::Sender<Bytes>) {
    while let Some(datagram) = read_datagram(&mut receive).await {
        // A full queue drops the datagram.
        let _ = queue.try_send(datagram);
    }
}

async fn read_datagram(receive: &mut RecvStream) -> Option<Bytes> {
    let header = read_exactly(receive, LENGTH).await?;
    let length = header
        .first_chunk::<LENGTH>()
        .map(|bytes| u32::from_le_bytes(*bytes) as usize)?;
    if length > MAX_DATAGRAM {
        None
    } else {
        read_exactly(receive, length).await
    }
}

async fn read_exactly(receive: &mut RecvStream, length: usize) -> Option<Bytes> {
    let mut bytes = BytesMut::new();
    while bytes.len() < length {
        bytes.extend_from_slice(&receive.read(length - bytes.len()).await.ok()??);
    }
    Some(bytes.freeze())
}
