//! Certificates and the connections that they permit.

use crate::fixture::{
    Authority, Claim, MANAGER, WORKER, addr, echo, handlers, manager, node_id, soon,
};
use std::sync::Arc;
use wsw_api::spec::NodeRole;
use wsw_net::{Endpoint, Error, ExpectedPeer, Protocol};

#[tokio::test(flavor = "multi_thread")]
async fn members_authenticate_each_other() {
    let authority = Authority::new(1);
    let (_manager, at, _) = manager(&authority);
    let worker = Endpoint::dialler(addr(), authority.issue(2, &WORKER)).unwrap();
    for whom in [ExpectedPeer::Manager, ExpectedPeer::Node(node_id(1))] {
        let connection = soon("a dial", worker.dial(at, whom, Protocol::Session))
            .await
            .unwrap();
        let peer = connection.peer().unwrap();
        assert_eq!((peer.node, peer.role), (node_id(1), NodeRole::Manager));
        assert_eq!(
            soon("an echo", echo(&connection, b"hello")).await.unwrap(),
            b"hello"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn certificate_must_match_the_expected_peer() {
    let authority = Authority::new(1);
    let gate = Arc::new(crate::fixture::List::default());
    let impostor = Endpoint::listen(
        addr(),
        authority.issue(3, &WORKER),
        handlers(&Protocol::ALL),
        gate,
    )
    .unwrap();
    let at = impostor.addr().unwrap();
    let worker = Endpoint::dialler(addr(), authority.issue(2, &WORKER)).unwrap();
    for whom in [ExpectedPeer::Manager, ExpectedPeer::Node(node_id(4))] {
        let refused = soon("a dial", worker.dial(at, whom, Protocol::Session))
            .await
            .unwrap_err();
        assert!(matches!(refused, Error::Untrusted(..)), "{refused:?}");
    }
    assert!(
        soon(
            "a dial",
            worker.dial(at, ExpectedPeer::Node(node_id(3)), Protocol::Blob)
        )
        .await
        .is_ok()
    );
}

/// A TLS 1.3 client finishes its handshake before the server has verified its certificate, so the
/// refusal only shows with the first stream.
async fn refused(authority: &Authority, at: std::net::SocketAddr, claim: &Claim) -> Error {
    let dialler = Endpoint::dialler(addr(), authority.issue(2, claim)).unwrap();
    match soon(
        "a dial",
        dialler.dial(at, ExpectedPeer::Manager, Protocol::Session),
    )
    .await
    {
        Err(error) => error,
        Ok(connection) => soon("an echo", echo(&connection, b"let me in"))
            .await
            .unwrap_err(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_certificates_are_refused() {
    let authority = Authority::new(1);
    let (endpoint, at, _) = manager(&authority);
    let hours = time::Duration::hours;
    let expired = Claim {
        from: hours(-3),
        until: hours(-2),
        ..WORKER
    };
    let too_early = Claim {
        from: hours(2),
        until: hours(3),
        ..WORKER
    };
    for claim in [&expired, &too_early] {
        let error = refused(&authority, at, claim).await;
        assert!(
            !matches!(error, Error::Busy(_) | Error::Unreachable(..)),
            "{error:?}"
        );
    }
    // The same names with another root.
    assert!(!matches!(
        refused(&Authority::new(1), at, &MANAGER).await,
        Error::Busy(_) | Error::Unreachable(..)
    ));
    let member = Endpoint::dialler(addr(), authority.issue(2, &WORKER)).unwrap();
    let connection = soon(
        "a dial",
        member.dial(at, ExpectedPeer::Manager, Protocol::Session),
    )
    .await
    .unwrap();
    assert_eq!(
        soon("an echo", echo(&connection, b"still here"))
            .await
            .unwrap(),
        b"still here"
    );
    assert_eq!(endpoint.accepted(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_certificate_ends_its_connection() {
    let authority = Authority::new(1);
    let (_manager, at, _) = manager(&authority);
    let brief = Claim {
        until: time::Duration::seconds(3),
        ..WORKER
    };
    let worker = Endpoint::dialler(addr(), authority.issue(2, &brief)).unwrap();
    let connection = soon(
        "a dial",
        worker.dial(at, ExpectedPeer::Manager, Protocol::Session),
    )
    .await
    .unwrap();
    assert_eq!(
        soon("an echo", echo(&connection, b"x")).await.unwrap(),
        b"x"
    );
    assert_eq!(
        soon("the end", connection.closed()).await,
        Error::Refused("the certificate has expired".into())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn gate_refuses_and_closes_connections() {
    let authority = Authority::new(1);
    let (endpoint, at, gate) = manager(&authority);
    let worker = Endpoint::dialler(addr(), authority.issue(2, &WORKER)).unwrap();
    let other = Endpoint::dialler(addr(), authority.issue(3, &WORKER)).unwrap();
    let connection = soon(
        "a dial",
        worker.dial(at, ExpectedPeer::Manager, Protocol::Session),
    )
    .await
    .unwrap();
    let kept = soon(
        "a dial",
        other.dial(at, ExpectedPeer::Manager, Protocol::Session),
    )
    .await
    .unwrap();
    assert!(
        soon("an echo", echo(&connection, b"x")).await.is_ok()
            && soon("an echo", echo(&kept, b"x")).await.is_ok()
    );
    gate.0.lock().push(node_id(2));
    endpoint.recheck();
    let removed = Error::Refused(format!("node {} was removed", node_id(2)));
    assert_eq!(soon("the end", connection.closed()).await, removed);
    let again = soon(
        "a dial",
        worker.dial(at, ExpectedPeer::Manager, Protocol::Blob),
    )
    .await
    .unwrap();
    assert_eq!(soon("the end", again.closed()).await, removed);
    assert!(soon("an echo", echo(&kept, b"x")).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn unserved_protocols_are_refused_with_the_reason() {
    let authority = Authority::new(1);
    let gate = Arc::new(crate::fixture::List::default());
    let quiet = Endpoint::listen(
        addr(),
        authority.issue(1, &MANAGER),
        handlers(&[Protocol::Blob]),
        gate,
    )
    .unwrap();
    let worker = Endpoint::dialler(addr(), authority.issue(2, &WORKER)).unwrap();
    let connection = soon(
        "a dial",
        worker.dial(
            quiet.addr().unwrap(),
            ExpectedPeer::Manager,
            Protocol::Session,
        ),
    )
    .await
    .unwrap();
    assert_eq!(
        soon("the end", connection.closed()).await,
        Error::Refused("this node is not a manager".into())
    );
}
