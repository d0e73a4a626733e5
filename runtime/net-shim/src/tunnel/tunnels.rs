//! Keys and paths to other nodes.
//!
//! Invariants: a secret has one sealer for as long as it is known, so counters go on when a daemon
//! sends the same keys again; a path follows only authentic tunnel packets; keys that no daemon has sent or
//! repeated for [`KEY_TTL`] are deleted, so a removed node loses them even if the daemon is dead.

use super::codec::{OVERHEAD, Opener, Sealer};
use parking_lot::{Mutex, MutexGuard};
use ring::error::Unspecified;
use std::collections::HashMap;
use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use wsw_api::id::NodeId;
use wsw_api::overlay::bypass;
use wsw_api::overlay::tunnel::{ReceiveKeys, SendKeys};

/// Keys per node and direction: those of connections that replace each other.
const MAX_KEYS: usize = 4;
/// Time without a daemon after which keys are deleted.
const KEY_TTL: Duration = Duration::from_secs(24 * 60 * 60);
/// Time without a tunnel packet after which an empty one is sent: NAT mappings last 30 s and longer.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(20);
/// Smallest UDP payload that QUIC guarantees.
const MIN_DATAGRAM: u16 = 1_200;

/// Reason why keys are refused. They change nothing then.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the index belongs to other keys")]
    Index,
    #[error("the secret is in use with another index or cipher")]
    Secret,
    #[error("this process does not have them")]
    Unknown,
    #[error("no key can be derived from the secret")]
    Derivation,
}

impl From<Unspecified> for Refusal {
    fn from(_: Unspecified) -> Self {
        Self::Derivation
    }
}

/// Way to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Path {
    pub addr: SocketAddr,
    /// Longest plaintext of a tunnel packet.
    pub capacity: usize,
}

impl Path {
    fn new(keys: &SendKeys) -> Self {
        Self {
            addr: canonical(keys.addr),
            capacity: usize::from(keys.max_datagram.max(MIN_DATAGRAM)) - OVERHEAD,
        }
    }
}

/// Keys for tunnel packets to a node.
pub struct Sender {
    keys: SendKeys,
    sealer: Mutex<Sealer>,
    state: Mutex<SenderState>,
}

struct SenderState {
    path: Path,
    sent: Duration,
    confirmed: Duration,
    /// Newest receive keys that the path has followed.
    followed: u64,
}

impl Sender {
    /// Its sealer. One packet is sealed under one lock.
    pub fn sealer(&self) -> MutexGuard<'_, Sealer> {
        self.sealer.lock()
    }

    /// Begins to send at this time, and returns the way.
    pub fn begin(&self, now: Duration) -> Path {
        let mut state = self.state.lock();
        state.sent = now;
        state.path
    }
}

/// Keys for tunnel packets from a node.
pub struct Receiver {
    pub peer: NodeId,
    keys: ReceiveKeys,
    opener: Mutex<Opener>,
    confirmed: Mutex<Duration>,
    /// Order in which keys came.
    number: u64,
}

impl Receiver {
    /// Its opener.
    pub fn opener(&self) -> MutexGuard<'_, Opener> {
        self.opener.lock()
    }
}

/// See the module's documentation. All times are those since any fixed moment.
#[derive(Default)]
pub struct Tunnels {
    /// The last one is used; earlier ones only keep their counters.
    senders: HashMap<NodeId, Vec<Arc<Sender>>>,
    receivers: HashMap<u32, Arc<Receiver>>,
    received: u64,
}

impl Tunnels {
    /// Adds keys for tunnel packets from a node, or confirms them.
    pub fn receive(&mut self, keys: ReceiveKeys, now: Duration) -> Result<(), Refusal> {
        if let Some(known) = self.receivers.get(&keys.index) {
            if known.keys != keys {
                // Replacing them would cut off a node, or open a replay window again.
                return Err(Refusal::Index);
            }
            *known.confirmed.lock() = now;
            return Ok(());
        }
        let opener = Opener::new(keys.cipher, &keys.secret)?;
        self.received += 1;
        let peer = keys.peer;
        let receiver = Receiver {
            peer,
            opener: Mutex::new(opener),
            confirmed: Mutex::new(now),
            number: self.received,
            keys,
        };
        self.receivers
            .insert(receiver.keys.index, Arc::new(receiver));
        let of_peer = self.receivers.values().filter(|other| other.peer == peer);
        let mut numbers: Vec<u64> = of_peer.map(|other| other.number).collect();
        numbers.sort_unstable_by(|a, b| b.cmp(a));
        if let Some(oldest) = numbers.get(MAX_KEYS) {
            self.receivers.retain(|_, other| other.number != *oldest);
        }
        Ok(())
    }

    /// Adds keys for tunnel packets to a node, or confirms them. They are used from now on.
    pub fn send(&mut self, keys: SendKeys, now: Duration) -> Result<(), Refusal> {
        let peer = keys.peer;
        let last = self.sender(peer);
        let state = SenderState {
            path: Path::new(&keys),
            sent: now,
            confirmed: now,
            followed: last.map_or(0, |sender| sender.state.lock().followed),
        };
        let mut known = self.senders.get(&peer).into_iter().flatten();
        let sender = match known.find(|sender| sender.keys.secret == keys.secret) {
            Some(sender) => {
                if (sender.keys.index, sender.keys.cipher) != (keys.index, keys.cipher) {
                    // A second sealer would repeat nonces.
                    return Err(Refusal::Secret);
                }
                *sender.state.lock() = state;
                Arc::clone(sender)
            }
            None if keys.known => return Err(Refusal::Unknown),
            None => Arc::new(Sender {
                sealer: Mutex::new(Sealer::new(keys.index, keys.cipher, &keys.secret)?),
                state: Mutex::new(state),
                keys,
            }),
        };
        let senders = self.senders.entry(peer).or_default();
        senders.retain(|other| !Arc::ptr_eq(other, &sender));
        senders.push(sender);
        if senders.len() > MAX_KEYS {
            senders.remove(0);
        }
        Ok(())
    }

    /// Deletes all keys of a node.
    pub fn forget(&mut self, peer: NodeId) {
        self.senders.remove(&peer);
        self.receivers.retain(|_, receiver| receiver.peer != peer);
    }

    /// Nodes that tunnel packets can be sent to.
    pub fn peers(&self) -> Vec<NodeId> {
        let mut peers: Vec<_> = self.senders.keys().copied().collect();
        peers.sort_unstable();
        peers
    }

    /// Node with this address of its own, if tunnel packets can be sent to it.
    pub fn peer_at(&self, address: Ipv6Addr) -> Option<NodeId> {
        let mut peers = self.senders.keys().copied();
        peers.find(|peer| bypass::address(*peer) == address)
    }

    /// Keys for tunnel packets to a node.
    pub fn sender(&self, peer: NodeId) -> Option<&Arc<Sender>> {
        self.senders.get(&peer)?.last()
    }

    /// Keys for tunnel packets with this index.
    pub fn receiver(&self, index: u32) -> Option<&Arc<Receiver>> {
        self.receivers.get(&index)
    }

    /// Sends to the address from which the newest authentic tunnel packet of a node came. Tunnel
    /// packets under earlier keys no longer count once one under later keys has arrived: somebody may
    /// have held them back.
    pub fn follow(&self, from: &Receiver, addr: SocketAddr) {
        let Some(sender) = self.sender(from.peer) else {
            return;
        };
        let mut state = sender.state.lock();
        if from.number >= state.followed {
            state.followed = from.number;
            state.path.addr = canonical(addr);
        }
    }

    /// Sends tunnel packets of the smallest size to an address, because the interface refused longer
    /// ones. The next keys set the size again.
    pub fn narrow(&self, addr: SocketAddr) {
        for sender in self.senders.values().filter_map(|senders| senders.last()) {
            let path = &mut sender.state.lock().path;
            if path.addr == addr {
                path.capacity = usize::from(MIN_DATAGRAM) - OVERHEAD;
            }
        }
    }

    /// Nodes that have got nothing for a while.
    pub fn silent(&self, now: Duration) -> Vec<Arc<Sender>> {
        let current = self.senders.values().filter_map(|senders| senders.last());
        let is_silent = |sender: &&Arc<Sender>| {
            now.saturating_sub(sender.state.lock().sent) >= KEEP_ALIVE_INTERVAL
        };
        current.filter(is_silent).cloned().collect()
    }

    /// Deletes keys that no daemon has confirmed for too long.
    pub fn expire(&mut self, now: Duration) {
        let is_current = |confirmed| now.saturating_sub(confirmed) < KEY_TTL;
        self.receivers
            .retain(|_, receiver| is_current(*receiver.confirmed.lock()));
        self.senders.retain(|_, senders| {
            senders.retain(|sender| is_current(sender.state.lock().confirmed));
            !senders.is_empty()
        });
    }
}

/// Address without the IPv6 form of IPv4 addresses, which sockets of both families report.
fn canonical(addr: SocketAddr) -> SocketAddr {
    match addr.ip().to_canonical() {
        four if four.is_ipv4() => SocketAddr::new(four, addr.port()),
        _ => addr,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wsw_api::overlay::tunnel::{Cipher, Secret};

    const PEER: NodeId = NodeId::from_bytes([1; 16]);
    const HOUR: Duration = Duration::from_secs(60 * 60);

    fn receive_keys(index: u32) -> ReceiveKeys {
        ReceiveKeys {
            peer: PEER,
            index,
            cipher: Cipher::Aes128Gcm,
            secret: Secret::new([index as u8; 32]),
        }
    }

    fn send_keys(index: u32, addr: &str) -> SendKeys {
        SendKeys {
            peer: PEER,
            addr: addr.parse().unwrap(),
            max_datagram: 1_452,
            index,
            cipher: Cipher::Aes128Gcm,
            secret: Secret::new([index as u8; 32]),
            known: false,
        }
    }

    fn counter(tunnels: &Tunnels) -> u64 {
        let mut tunnel_packet = [0; OVERHEAD];
        let sender = tunnels.sender(PEER).unwrap();
        sender.sealer().seal(&mut tunnel_packet).unwrap();
        super::super::codec::Header::parse(&tunnel_packet)
            .unwrap()
            .counter
    }

    #[test]
    fn counters_continue_when_keys_are_repeated() {
        let mut tunnels = Tunnels::default();
        let [first, second] = [1, 2].map(|index| send_keys(index, "10.9.0.1:1"));
        tunnels.send(first.clone(), HOUR).unwrap();
        assert_eq!([counter(&tunnels), counter(&tunnels)], [0, 1]);
        tunnels.send(first.clone(), HOUR).unwrap();
        assert_eq!(counter(&tunnels), 2);
        tunnels.send(second, HOUR).unwrap();
        assert_eq!(counter(&tunnels), 0);
        tunnels.send(first.clone(), HOUR).unwrap();
        assert_eq!(counter(&tunnels), 3);
        let other_index = SendKeys { index: 9, ..first };
        assert_eq!(tunnels.send(other_index, HOUR), Err(Refusal::Secret));
        assert_eq!(counter(&tunnels), 4);
    }

    #[test]
    fn keys_of_earlier_processes_are_refused() {
        let mut tunnels = Tunnels::default();
        let first = send_keys(1, "10.9.0.1:1");
        let known = SendKeys {
            max_datagram: 1_300,
            known: true,
            ..first.clone()
        };
        assert_eq!(tunnels.send(known.clone(), HOUR), Err(Refusal::Unknown));
        assert!(tunnels.peers().is_empty());
        tunnels.send(first, HOUR).unwrap();
        assert_eq!(counter(&tunnels), 0);
        tunnels.send(known.clone(), HOUR).unwrap();
        assert_eq!(counter(&tunnels), 1);
        let path = tunnels.sender(PEER).unwrap().begin(HOUR);
        assert_eq!(path.capacity, 1_300 - OVERHEAD);
        tunnels.forget(PEER);
        assert_eq!(tunnels.send(known, HOUR), Err(Refusal::Unknown));
    }

    #[test]
    fn indexes_in_use_keep_their_keys() {
        let mut tunnels = Tunnels::default();
        tunnels.receive(receive_keys(1), HOUR).unwrap();
        let foreign = ReceiveKeys {
            peer: NodeId::from_bytes([2; 16]),
            ..receive_keys(1)
        };
        assert_eq!(tunnels.receive(foreign, HOUR), Err(Refusal::Index));
        assert_eq!(tunnels.receiver(1).unwrap().peer, PEER);
    }

    #[test]
    fn newest_receive_keys_stay() {
        let mut tunnels = Tunnels::default();
        for index in 1..=6 {
            tunnels.receive(receive_keys(index), HOUR).unwrap();
        }
        let known: Vec<u32> = (0..9)
            .filter(|index| tunnels.receiver(*index).is_some())
            .collect();
        assert_eq!(known, [3, 4, 5, 6]);
        tunnels.forget(PEER);
        assert!(tunnels.receivers.is_empty());
    }

    #[test]
    fn unconfirmed_keys_end_after_a_day() {
        let mut tunnels = Tunnels::default();
        for index in [1, 2] {
            tunnels.receive(receive_keys(index), HOUR).unwrap();
        }
        tunnels.send(send_keys(1, "10.9.0.1:1"), HOUR).unwrap();
        tunnels.receive(receive_keys(2), HOUR * 2).unwrap();
        tunnels.expire(HOUR * 25);
        assert!(tunnels.receiver(1).is_none() && tunnels.receiver(2).is_some());
        assert!(tunnels.peers().is_empty());
    }

    #[test]
    fn silent_paths_are_kept_open() {
        let mut tunnels = Tunnels::default();
        let start = HOUR;
        tunnels.send(send_keys(1, "10.9.0.1:1"), start).unwrap();
        assert!(tunnels.silent(start + KEEP_ALIVE_INTERVAL / 2).is_empty());
        let silent = tunnels.silent(start + KEEP_ALIVE_INTERVAL);
        assert_eq!(silent.len(), 1);
        silent[0].begin(start + KEEP_ALIVE_INTERVAL);
        assert!(tunnels.silent(start + KEEP_ALIVE_INTERVAL).is_empty());
    }

    #[test]
    fn paths_follow_their_node() {
        let mut tunnels = Tunnels::default();
        for index in [1, 2] {
            tunnels.receive(receive_keys(index), HOUR).unwrap();
        }
        tunnels.send(send_keys(1, "10.9.0.1:1"), HOUR).unwrap();
        let follow = |tunnels: &Tunnels, index, addr: &str| {
            let receiver = tunnels.receiver(index).unwrap();
            tunnels.follow(receiver, addr.parse().unwrap());
            tunnels.sender(PEER).unwrap().begin(HOUR)
        };
        let path = follow(&tunnels, 1, "[::ffff:10.9.0.2]:7");
        assert_eq!(path.addr, "10.9.0.2:7".parse().unwrap());
        assert_eq!(path.capacity, 1_452 - OVERHEAD);
        let path = follow(&tunnels, 2, "10.9.0.3:7");
        assert_eq!(path.addr, "10.9.0.3:7".parse().unwrap());
        // Tunnel packets under the earlier keys come too late, also after a change of the sending keys.
        tunnels.send(send_keys(3, "10.9.0.4:1"), HOUR).unwrap();
        let path = follow(&tunnels, 1, "10.9.0.2:7");
        assert_eq!(path.addr, "10.9.0.4:1".parse().unwrap());
    }
}
