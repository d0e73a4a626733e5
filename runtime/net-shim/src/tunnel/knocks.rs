//! Echoes of the leader's [knocks](wsw_api::presence).

use super::port::Port;
use crate::shared::Shared;
use quinn_udp::RecvMeta;
use std::io::{self, IoSliceMut};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use tokio::io::Interest;
use wsw_api::presence::{self, KNOCK_BYTES};
use wsw_shim_common::reactor;

/// Echoes a knock if its node has signed off. Returns false for any other datagram.
pub(super) fn answer(port: &Port, shared: &Shared, meta: &RecvMeta, datagram: &[u8]) -> bool {
    let Some((node, echo)) = presence::echo(datagram) else {
        return false;
    };
    if *shared.signed_off.lock() == Some(node) {
        port.answer(meta, &echo);
    }
    true
}

/// Answers the knocks at a port that has no tunnels, until the process exits.
pub fn serve(socket: OwnedFd, shared: Arc<Shared>) -> io::Result<()> {
    let port = Port::new(socket)?;
    let readable = reactor::register(port.socket().try_clone()?, Interest::READABLE)?;
    tokio::spawn(async move {
        // One byte more, so that a longer datagram is not taken for a knock.
        let (mut datagram, mut meta) = ([0; KNOCK_BYTES + 1], [RecvMeta::default()]);
        loop {
            let receive = |_: &_| port.receive(&mut [IoSliceMut::new(&mut datagram)], &mut meta);
            if readable.async_io(Interest::READABLE, receive).await.is_ok() {
                let received = datagram.get(..meta[0].len).unwrap_or_default();
                answer(&port, &shared, &meta[0], received);
            }
        }
    });
    Ok(())
}
