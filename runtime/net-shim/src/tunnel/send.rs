//! Thread that carries packets from the TUN device to other nodes.
//!
//! Owns: the buffer of tunnel packets that leave together. Tunnel packets for one node are sent at once
//! while they have equal sizes, also when they belong to several packets.

use super::codec::{OVERHEAD, text_mut};
use super::offload::{self, Offload};
use super::packet::Addresses;
use super::port::{Port, is_temporary};
use super::routes::{Cache, next_hop, node_address};
use super::segments::CutPacket;
use super::tunnels::Sender;
use super::{State, wait};
use ring::error::Unspecified;
use rustix::event::PollFlags;
use rustix::io::Errno;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use wsw_api::id::NodeId;

/// Longest packet of the device, with its virtio header.
const MAX_READ: usize = offload::LENGTH + 65_535;
/// Most bytes of one send: the payload of the longest IPv4 packet.
const MAX_SEND: usize = 65_507;
/// Packets that are read before the thread looks at other things.
const MAX_BURST: usize = 256;
/// Time between two looks for silent paths and old keys.
const TICK_INTERVAL: Duration = Duration::from_secs(5);

/// Tunnel packets that leave with one send.
struct Outbox<'a> {
    port: &'a Port,
    buffer: Vec<u8>,
    length: usize,
    addr: Option<SocketAddr>,
    /// Size of each tunnel packet but the last.
    size: usize,
    tunnel_packets: usize,
    state: &'a State,
}

impl Outbox<'_> {
    /// Adds a tunnel packet that `seal` makes. Sends the earlier ones if it cannot leave with them. A
    /// tunnel packet that was not sealed does not leave.
    fn push(
        &mut self,
        addr: SocketAddr,
        size: usize,
        seal: impl FnOnce(&mut [u8]) -> Result<(), Unspecified>,
    ) -> Option<()> {
        let ends_with_shorter = self.length < self.size * self.tunnel_packets;
        let belongs = self.addr == Some(addr)
            && size <= self.size
            && !ends_with_shorter
            && self.length + size <= MAX_SEND
            && self.tunnel_packets < self.port.max_segments();
        if !belongs {
            self.flush();
            self.addr = Some(addr);
            self.size = size;
        }
        let end = self.length + size;
        seal(self.buffer.get_mut(self.length..end)?).ok()?;
        self.length = end;
        self.tunnel_packets += 1;
        Some(())
    }

    /// Sends all tunnel packets.
    fn flush(&mut self) {
        let tunnel_packets = self.tunnel_packets as u64;
        let datagrams = self.buffer.get(..self.length).unwrap_or_default();
        if let Some(addr) = self.addr.take().filter(|_| tunnel_packets > 0) {
            let counters = &self.state.shared.counters;
            match self.port.send(addr, datagrams, self.size) {
                Ok(()) => super::count(&counters.frames_sent, tunnel_packets),
                Err(error) => {
                    tracing::debug!(%addr, %error, "cannot send tunnel packets");
                    super::count(&counters.packets_dropped, tunnel_packets);
                    if Errno::from_io_error(&error) == Some(Errno::MSGSIZE) {
                        self.state.tunnels().narrow(addr);
                    }
                }
            }
        }
        self.length = 0;
        self.tunnel_packets = 0;
    }
}

/// Runs until the state says stop.
pub fn run(state: &State) {
    let mut sending = Sending {
        state,
        routes: Cache::new(),
        outbox: Outbox {
            port: &state.port,
            buffer: vec![0; MAX_SEND],
            length: 0,
            addr: None,
            size: 0,
            tunnel_packets: 0,
            state,
        },
        number: 0,
    };
    let mut buffer = vec![0; MAX_READ];
    let mut next_tick = state.now() + TICK_INTERVAL;
    loop {
        let sources = [(&state.stop, PollFlags::IN), (&state.device, PollFlags::IN)];
        match wait(&sources, TICK_INTERVAL) {
            Ok([false, _]) => {}
            Ok([true, _]) => return,
            Err(error) => {
                tracing::error!(%error, "cannot wait for packets");
                return;
            }
        }
        if let Err(error) = sending.burst(&mut buffer) {
            tracing::error!(%error, "cannot read packets from the device");
            return;
        }
        let now = state.now();
        if now >= next_tick {
            next_tick = now + TICK_INTERVAL;
            sending.tick(now);
        }
    }
}

struct Sending<'a> {
    state: &'a State,
    routes: Cache<(), Option<NodeId>>,
    outbox: Outbox<'a>,
    /// Distinguishes packets that are sent in parts.
    number: u32,
}

impl Sending<'_> {
    /// Sends what waits at the device.
    fn burst(&mut self, buffer: &mut [u8]) -> Result<(), Errno> {
        let now = self.state.now();
        for _ in 0..MAX_BURST {
            let length = match rustix::io::read(&self.state.device, &mut *buffer) {
                // The other end of a device that is no TUN device is closed.
                Ok(0) => return Err(Errno::NODEV),
                Ok(length) => length,
                Err(error) if is_temporary(error) => break,
                Err(error) => return Err(error),
            };
            let read = buffer.get_mut(..length).unwrap_or_default();
            if self.packet(read, now).is_none() {
                super::count(&self.state.shared.counters.packets_dropped, 1);
            }
        }
        self.outbox.flush();
        Ok(())
    }

    /// Seals one packet. None if it has no way.
    fn packet(&mut self, read: &mut [u8], now: Duration) -> Option<()> {
        let (header, packet) = read.split_first_chunk_mut::<{ offload::LENGTH }>()?;
        let offload = Offload::parse(header)?;
        let addresses = Addresses::of(packet)?;
        let state = self.state;
        let node = self.routes.get(state.version(), (), &addresses, || {
            match node_address(&addresses) {
                Some(address) => state.tunnels().peer_at(address),
                None => next_hop(&state.shared.table(), state.node, &addresses),
            }
        })?;
        let sender = Arc::clone(state.tunnels().sender(node)?);
        let path = sender.begin(now);
        self.number = self.number.wrapping_add(1);
        let mut cut = CutPacket::new(offload, packet, path.capacity, self.number)?;
        let mut sealer = sender.sealer();
        while let Some(length) = cut.next_length() {
            self.outbox
                .push(path.addr, length + OVERHEAD, |tunnel_packet| {
                    cut.write(text_mut(tunnel_packet));
                    sealer.seal(tunnel_packet)
                })?;
        }
        Some(())
    }

    fn tick(&mut self, now: Duration) {
        self.state.tunnels_mut().expire(now);
        let silent = self.state.tunnels().silent(now);
        for sender in silent {
            self.keep_alive(&sender, now);
        }
        self.outbox.flush();
    }

    /// Sends an empty tunnel packet.
    fn keep_alive(&mut self, sender: &Sender, now: Duration) {
        let path = sender.begin(now);
        let mut sealer = sender.sealer();
        let sealed = self.outbox.push(path.addr, OVERHEAD, |tunnel_packet| {
            sealer.seal(tunnel_packet)
        });
        if sealed.is_none() {
            tracing::error!(addr = %path.addr, "cannot seal a tunnel packet");
        }
    }
}
