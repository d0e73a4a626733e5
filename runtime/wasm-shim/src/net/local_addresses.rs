//! Recognises the addresses of this machine.
//!
//! Owns: the check. Binding a datagram socket to an address succeeds only for a local one. This
//! works inside the sandbox (no netlink, no files) and covers interfaces that appear later. Where
//! `ip_nonlocal_bind` permits binding foreign addresses, the check uses the route instead: a local
//! address is its own source address.

use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket},
    time::{Duration, Instant},
};

/// Size and lifetime of the cache: a guest that sends many datagrams uses few addresses.
const MAX_CACHED: usize = 1_024;
const CACHE_TTL: Duration = Duration::from_secs(5);
/// Documentation addresses (RFC 5737, RFC 3849), which no machine has.
const FOREIGN: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)),
    IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1)),
];

/// Check with its cache.
pub struct LocalAddresses {
    /// Any address can be bound; one flag each for IPv4 and IPv6.
    binds_all: [bool; 2],
    cache: Mutex<BTreeMap<IpAddr, (Instant, bool)>>,
}

impl LocalAddresses {
    pub fn new() -> Self {
        Self {
            binds_all: FOREIGN.map(binds),
            cache: Mutex::default(),
        }
    }

    pub fn is_local(&self, address: IpAddr) -> bool {
        let (address, now) = (address.to_canonical(), Instant::now());
        if let Some((at, own)) = self.cache.lock().get(&address)
            && now.duration_since(*at) < CACHE_TTL
        {
            return *own;
        }
        let own = if self.binds_all[usize::from(address.is_ipv6())] {
            is_source(address)
        } else {
            binds(address)
        };
        let mut cache = self.cache.lock();
        if cache.len() >= MAX_CACHED {
            cache.clear();
        }
        cache.insert(address, (now, own));
        own
    }
}

fn binds(address: IpAddr) -> bool {
    UdpSocket::bind((address, 0)).is_ok()
}

fn is_source(address: IpAddr) -> bool {
    let any: IpAddr = if address.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let source = UdpSocket::bind((any, 0)).and_then(|socket| {
        socket
            .connect((address, 9))
            .and_then(|()| socket.local_addr())
    });
    source.is_ok_and(|source| source.ip() == address)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognises_local_addresses() {
        let own = LocalAddresses::new();
        assert!(
            own.is_local(Ipv4Addr::LOCALHOST.into())
                && own.is_local("::ffff:127.0.0.1".parse().unwrap())
        );
        assert!(!own.is_local("198.51.100.7".parse().unwrap()));
        assert!(
            is_source(Ipv4Addr::LOCALHOST.into()) && !is_source("198.51.100.7".parse().unwrap())
        );
    }
}
