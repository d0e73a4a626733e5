//! The socket with which a node hears and sends the frames about one address on one link.
//!
//! Invariant: the kernel passes on no other frames, so the traffic of the link costs the daemon nothing.

use super::Place;
use super::frames::{self, ARP, ARP_SENDER, ARP_TARGET, ICMPV6, IPV6, NEXT_HEADER, TARGET};
use libc::{BPF_ABS, BPF_B, BPF_JEQ, BPF_JMP, BPF_LD, BPF_RET, BPF_W};
use rustix::net::{RecvFlags, SendFlags};
use socket2::{Domain, SockFilter, Socket, Type};
use std::io;
use std::net::IpAddr;
use std::os::fd::{AsRawFd, OwnedFd};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use wsw_api::floating::{Heard, Packets};
use wsw_shim_common::reactor::register;

/// The part of a frame that is read.
const HEAD: usize = 128;

pub struct Wire {
    socket: AsyncFd<OwnedFd>,
    address: IpAddr,
    index: u32,
    mac: [u8; 6],
}

fn filter(address: IpAddr) -> [SockFilter; 6] {
    let load =
        |size: u32, at: usize| SockFilter::new((BPF_LD | size | BPF_ABS) as u16, 0, 0, at as u32);
    // The jumps skip this many instructions.
    let compare = |value, if_equal, otherwise| {
        SockFilter::new((BPF_JMP | BPF_JEQ) as u16, if_equal, otherwise, value)
    };
    let [pass, drop] = [HEAD as u32, 0].map(|bytes| SockFilter::new(BPF_RET as u16, 0, 0, bytes));
    match address {
        IpAddr::V4(own) => [
            load(BPF_W, ARP_SENDER),
            compare(own.to_bits(), 2, 0),
            load(BPF_W, ARP_TARGET),
            compare(own.to_bits(), 0, 1),
            pass,
            drop,
        ],
        IpAddr::V6(own) => [
            load(BPF_B, NEXT_HEADER),
            compare(ICMPV6.into(), 0, 3),
            load(BPF_W, TARGET + 12),
            compare(own.to_bits() as u32, 0, 1),
            pass,
            drop,
        ],
    }
}

impl Wire {
    /// None for a place without a link.
    pub fn open(place: &Place, address: IpAddr) -> io::Result<Option<Self>> {
        let Some((link, mac)) = place.link.and_then(|it| Some((it, it.addr()?))) else {
            return Ok(None);
        };
        let protocol = if address.is_ipv4() { ARP } else { IPV6 };
        let socket = Socket::new(
            Domain::PACKET,
            Type::RAW.nonblocking(),
            Some(i32::from(protocol.to_be()).into()),
        )?;
        socket.attach_filter(&filter(address))?;
        nix::sys::socket::bind(socket.as_raw_fd(), &link)?;
        Ok(Some(Self {
            socket: register(socket.into(), Interest::READABLE)?,
            address,
            index: place.index,
            mac,
        }))
    }

    pub fn is_at(&self, place: &Place) -> bool {
        (self.index, Some(self.mac)) == (place.index, place.link.and_then(|it| it.addr()))
    }

    pub fn send(&self, packets: Packets) -> io::Result<()> {
        let probe = packets.probe.then(|| frames::probe(self.mac, self.address));
        let announcement =
            (packets.announcement).then(|| frames::announcement(self.mac, self.address));
        for frame in probe.into_iter().chain(announcement) {
            rustix::net::send(&self.socket, &frame, SendFlags::empty())?;
        }
        Ok(())
    }

    /// Waits for a frame of another machine.
    pub async fn hear(&self, place: &Place) -> Heard {
        let mut frame = [0; HEAD];
        loop {
            let receive = |socket: &OwnedFd| {
                Ok(rustix::net::recv(socket, &mut frame[..], RecvFlags::empty())?.0)
            };
            // An interface that goes down causes one error.
            if let Ok(length) = self.socket.async_io(Interest::READABLE, receive).await
                && let Some((sender, heard)) = frames::read(&frame[..length], self.address)
                && !place.own.contains(&sender)
            {
                return heard;
            }
            tokio::task::yield_now().await;
        }
    }
}
