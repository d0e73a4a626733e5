//! Tests of whole paths: packets through tunnel packets and back.

mod devices;
mod loss;
mod untrusted_peers;

use crate::shared::Shared;
use crate::tests::{network_row, service_row, task_row};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};
use wsw_api::id::NodeId;
use wsw_api::overlay::tunnel::{Cipher, ReceiveKeys, Secret, SendKeys};
use wsw_api::overlay::{Table, TableChange};

pub const OWN: NodeId = NodeId::from_bytes([1; 16]);
pub const OTHER: NodeId = NodeId::from_bytes([2; 16]);
const THIRD: NodeId = NodeId::from_bytes([3; 16]);

/// Longest wait for a state.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Networks 1 and 2. In the first, `.2` is a VIP, `.3` a task of this node, `.4` one of the other, and
/// `.5` one of a third.
fn change() -> TableChange {
    TableChange {
        complete: true,
        networks: vec![
            network_row(1, "front", Some("fd00:1::/96")),
            network_row(2, "back", Some("fd00:2::/96")),
        ],
        services: vec![service_row(1, 1, "web", Some(Ipv4Addr::new(10, 0, 1, 2)))],
        tasks: vec![
            task_row(1, 1, 3, OWN),
            task_row(1, 1, 4, OTHER),
            task_row(1, 1, 5, THIRD),
            task_row(2, 1, 4, OTHER),
        ],
        ..TableChange::default()
    }
}

pub fn table() -> Table {
    let mut table = Table::default();
    table.apply(&change());
    table
}

fn shared() -> Arc<Shared> {
    let shared = Arc::new(Shared::default());
    shared.table_mut().apply(&change());
    shared
}

fn send_keys(peer: NodeId, addr: SocketAddr, secret: u8) -> SendKeys {
    SendKeys {
        peer,
        addr,
        max_datagram: 1_452,
        index: secret.into(),
        cipher: Cipher::Aes128Gcm,
        secret: Secret::new([secret; 32]),
        known: false,
    }
}

fn receive_keys(peer: NodeId, secret: u8) -> ReceiveKeys {
    ReceiveKeys {
        peer,
        index: secret.into(),
        cipher: Cipher::Aes128Gcm,
        secret: Secret::new([secret; 32]),
    }
}

/// Waits for a state.
#[track_caller]
fn until(mut is_reached: impl FnMut() -> bool) {
    let end = Instant::now() + TEST_TIMEOUT;
    while !is_reached() {
        assert!(Instant::now() < end, "the state was not reached");
        std::thread::yield_now();
    }
}
