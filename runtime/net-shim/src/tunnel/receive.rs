//! Thread that carries tunnel packets of other nodes to the TUN device.
//!
//! Invariant: the device gets only packets that [`is_allowed`] admits. Nothing of a tunnel packet is used
//! before its tag was checked, but the index and the counter that select the key.

use super::codec::{HEADER, Header, OpenedPacket, QUIC_BIT};
use super::join::{Joiner, Packet, Write, write_alone};
use super::packet::{Addresses, Headers};
use super::parts::Parts;
use super::port::is_temporary;
use super::routes::{Cache, is_allowed};
use super::segments::{KIND, PART, PARTIAL_CHECKSUM};
use super::tunnels::Receiver;
use super::{State, count, wait};
use quinn_udp::RecvMeta;
use rustix::event::PollFlags;
use std::io::{self, IoSlice, IoSliceMut};
use std::sync::Arc;
use std::time::Duration;
use wsw_api::id::NodeId;

/// Longest chain of datagrams that the kernel joins.
const BUFFER: usize = 65_536;
/// Chains that are received at once.
const BUFFERS: usize = 8;
/// Receptions before the thread looks at other things.
const MAX_BURST: usize = 64;
/// Wait for the next look while the device is idle.
const TICK_INTERVAL: Duration = Duration::from_secs(60);

/// Runs until the state says stop.
pub fn run(state: &State) {
    let mut receiving = Receiving {
        state,
        routes: Cache::new(),
        parts: Parts::default(),
        now: state.now(),
        recent: None,
        tunnel_packets: 0,
    };
    let mut buffer = vec![0; BUFFER * BUFFERS];
    loop {
        let sources = [
            (&state.stop, PollFlags::IN),
            (state.port.socket(), PollFlags::IN),
        ];
        match wait(&sources, TICK_INTERVAL) {
            Ok([false, _]) => {}
            Ok([true, _]) => return,
            Err(error) => {
                tracing::error!(%error, "cannot wait for tunnel packets");
                return;
            }
        }
        receiving.now = state.now();
        for _ in 0..MAX_BURST {
            match receiving.batch(&mut buffer) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                // An error of an earlier send, which the kernel reports once.
                Err(error) => tracing::debug!(%error, "cannot receive tunnel packets"),
            }
        }
    }
}

struct Receiving<'s> {
    state: &'s State,
    routes: Cache<NodeId, bool>,
    parts: Parts,
    now: Duration,
    /// Index and keys of the last tunnel packet, within one batch.
    recent: Option<(u32, Arc<Receiver>)>,
    /// Authentic tunnel packets of this batch.
    tunnel_packets: u64,
}

impl Receiving<'_> {
    /// Receives datagrams once and writes their packets.
    fn batch(&mut self, buffer: &mut [u8]) -> io::Result<()> {
        let mut received = [RecvMeta::default(); BUFFERS];
        let mut chunks = buffer.chunks_exact_mut(BUFFER);
        let mut slices: [IoSliceMut<'_>; BUFFERS] =
            std::array::from_fn(|_| IoSliceMut::new(chunks.next().unwrap_or_default()));
        let number = self.state.port.receive(&mut slices, &mut received)?;
        let state = self.state;
        let mut write = |slices: &[IoSlice<'_>]| write_packet(state, slices);
        let mut joiner = Joiner::default();
        let chains = buffer.chunks_exact_mut(BUFFER).zip(received).take(number);
        for (bytes, meta) in chains {
            let bytes = bytes.get_mut(..meta.len).unwrap_or_default();
            if super::knocks::answer(&state.port, &state.shared, &meta, bytes) {
                continue;
            }
            let mut newest = None;
            for tunnel_packet in bytes.chunks_mut(meta.stride.max(1)) {
                newest = self
                    .handle(tunnel_packet, &mut joiner, &mut write)
                    .or(newest);
            }
            if let Some(receiver) = newest {
                state.tunnels().follow(&receiver, meta.addr);
            }
        }
        joiner.flush(&mut write);
        self.recent = None;
        let tunnel_packets = std::mem::take(&mut self.tunnel_packets);
        count(&state.shared.counters.frames_received, tunnel_packets);
        Ok(())
    }

    /// Takes one datagram. Returns its keys if it is the newest tunnel packet under them.
    fn handle<'a>(
        &mut self,
        tunnel_packet: &'a mut [u8],
        joiner: &mut Joiner<'a>,
        write: Write<'_>,
    ) -> Option<Arc<Receiver>> {
        if tunnel_packet
            .first()
            .is_none_or(|first| first & QUIC_BIT != 0)
        {
            return None;
        }
        let counters = &self.state.shared.counters;
        let Some((receiver, opened)) = self.open(tunnel_packet) else {
            count(&counters.frames_rejected, 1);
            return None;
        };
        self.tunnel_packets += 1;
        let text = tunnel_packet
            .get_mut(..HEADER + opened.length)
            .unwrap_or_default();
        let is_refused =
            opened.length > 0 && self.text(receiver.peer, text, joiner, write).is_none();
        if is_refused {
            count(&counters.packets_rejected, 1);
        }
        opened.is_newest.then_some(receiver)
    }

    /// Opens a tunnel packet in place.
    fn open(&mut self, tunnel_packet: &mut [u8]) -> Option<(Arc<Receiver>, OpenedPacket)> {
        let header = Header::parse(tunnel_packet)?;
        let recent = self.recent.take();
        let receiver = match recent.filter(|(index, _)| *index == header.index) {
            Some((_, receiver)) => receiver,
            None => Arc::clone(self.state.tunnels().receiver(header.index)?),
        };
        self.recent = Some((header.index, Arc::clone(&receiver)));
        let opened = receiver.opener().open(header, tunnel_packet).ok()?;
        Some((receiver, opened))
    }

    /// Takes an opened tunnel packet that is not empty. None if its packet is not admitted.
    fn text<'a>(
        &mut self,
        peer: NodeId,
        tunnel_packet: &'a mut [u8],
        joiner: &mut Joiner<'a>,
        write: Write<'_>,
    ) -> Option<()> {
        let kind = *tunnel_packet.get(HEADER)?;
        if kind & !(PARTIAL_CHECKSUM | PART) != 0 {
            return None;
        }
        if kind & PART != 0 {
            let text = tunnel_packet.get(HEADER..)?;
            let Some(mut joined) = self.parts.add(peer, text, self.now).ok()? else {
                return Some(());
            };
            let is_partial = joined.is_partial;
            let packet = joined.packet()?;
            let headers = self.admit(peer, packet.get(), is_partial)?;
            joiner.flush(write);
            write_alone(packet, &headers, is_partial, write);
            return Some(());
        }
        let is_partial = kind & PARTIAL_CHECKSUM != 0;
        let packet = Packet::new(tunnel_packet, HEADER + KIND)?;
        let headers = self.admit(peer, packet.get(), is_partial)?;
        joiner.push(packet, headers, is_partial, write);
        Some(())
    }

    /// Checks a packet of another node.
    fn admit(&mut self, peer: NodeId, packet: &[u8], is_partial: bool) -> Option<Headers> {
        let headers = Headers::parse(packet)?;
        if is_partial && headers.transport.is_none() {
            return None;
        }
        let addresses = Addresses::of(packet)?;
        let state = self.state;
        let is_allowed = self.routes.get(state.version(), peer, &addresses, || {
            is_allowed(&state.shared.table(), state.node, peer, &addresses)
        });
        is_allowed.then_some(headers)
    }
}

fn write_packet(state: &State, slices: &[IoSlice<'_>]) {
    let mut result = rustix::io::writev(&state.device, slices);
    if matches!(result, Err(error) if is_temporary(error)) {
        result = rustix::io::writev(&state.device, slices);
    }
    if let Err(error) = result {
        tracing::debug!(%error, "the device refused a packet");
        count(&state.shared.counters.packets_dropped, 1);
    }
}
