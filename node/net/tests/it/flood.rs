//! Many connections of untrusted peers and garbage packets do not affect members.

use crate::fixture::{Authority, WORKER, addr, echo, manager, soon};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use wsw_net::{Endpoint, ExpectedPeer, Protocol, dial_unknown};

/// Number of concurrent untrusted peers: above the limits for handshakes and joins.
const PEERS: usize = 200;

#[tokio::test(flavor = "multi_thread")]
async fn members_are_served_during_a_flood() {
    let authority = Authority::new(1);
    let (endpoint, at, _) = manager(&authority);
    let worker = Endpoint::dialler(addr(), authority.issue(2, &WORKER)).unwrap();
    let member = soon(
        "a dial",
        worker.dial(at, ExpectedPeer::Manager, Protocol::Session),
    )
    .await
    .unwrap();
    let over = Arc::new(AtomicBool::new(false));
    let rubbish = {
        let over = over.clone();
        std::thread::spawn(move || {
            let socket = std::net::UdpSocket::bind(addr()).unwrap();
            let mut state = 1_u64;
            while !over.load(Ordering::Relaxed) {
                state = state
                    .wrapping_mul(6_364_136_223_846_793_005)
                    .wrapping_add(1_442_695_040_888_963_407);
                let bytes: Vec<u8> = (0..1_200_u32)
                    .map(|at| (state >> (at % 57)) as u8 ^ at as u8)
                    .collect();
                let _ = socket.send_to(&bytes, at);
                std::thread::yield_now();
            }
        })
    };
    let peers: Vec<_> = (0..PEERS)
        .map(|_| {
            tokio::spawn(async move {
                // Kept open: a joining peer occupies its slot as long as possible.
                let joined = dial_unknown(at, Arc::new(|_: &[u8; 32]| true)).await;
                if let Ok((connection, _)) = &joined {
                    let _ = echo(connection, b"anybody home?").await;
                }
            })
        })
        .collect();
    for round in 0..50_u8 {
        assert_eq!(
            soon("an echo in the flood", echo(&member, &[round]))
                .await
                .unwrap(),
            [round]
        );
    }
    for peer in peers {
        soon("an untrusted peer to stop", peer).await.unwrap();
    }
    over.store(true, Ordering::Relaxed);
    rubbish.join().unwrap();
    let again = soon(
        "a dial after the flood",
        worker.dial(at, ExpectedPeer::Manager, Protocol::Session),
    )
    .await
    .unwrap();
    assert_eq!(soon("an echo", echo(&again, b"x")).await.unwrap(), b"x");
    assert!(endpoint.accepted() >= 2);
}
