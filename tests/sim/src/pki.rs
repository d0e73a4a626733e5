//! Certificates of the simulated cluster.
//!
//! Owns: the cluster's root, the root that may follow it, and the nodes' private keys. They are
//! files, not made by chance: a node's id follows from its key, and a seed must make the same
//! history each time. The certificates are issued by the simulated managers.
//! Never: used outside of tests.

use crate::chance;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::id::{ClusterId, NodeId};
use wsw_api::spec::NodeRole;
use wsw_api::time::{SECOND, Time};
use wsw_api::trust::{JoinTokens, RootRotation};
use wsw_manager::PeerClaims;
use wsw_manager::identity::{Identity, Secret, ca, token};
use wsw_net::{Credentials, Error, Peer};

const ROOT: (&str, &str) = (
    include_str!("../pki/root.crt"),
    include_str!("../pki/root.key"),
);
const NEXT: (&str, &str) = (
    include_str!("../pki/next.crt"),
    include_str!("../pki/next.key"),
);
/// The next root's key, signed by the first root.
const CROSS: &str = include_str!("../pki/cross.crt");
const NODES: &str = include_str!("../pki/nodes.key");
const END_OF_KEY: &str = "-----END PRIVATE KEY-----\n";

/// The cluster's first root.
pub fn root() -> ca::Root {
    ca::Root::from_pem(ROOT.0, ROOT.1).unwrap()
}

/// Private key of a host.
pub fn key(host: usize) -> String {
    let keys = NODES.split_inclusive(END_OF_KEY);
    keys.map(str::to_owned).nth(host).unwrap()
}

/// Id of the node with this key.
pub fn node(key: &str) -> NodeId {
    let request = ca::request_again(key).unwrap();
    ca::Request::read(&request).unwrap().node()
}

/// Join tokens for the cluster with this root.
pub fn tokens(root: &str) -> JoinTokens {
    JoinTokens {
        worker: token::make(root, chance::id()),
        manager: token::make(root, chance::id()),
    }
}

/// Replacement of the first root by the next one.
pub fn rotation() -> RootRotation {
    RootRotation {
        root_ca: NEXT.0.to_owned(),
        root_key: NEXT.1.to_owned(),
        cross_signed: CROSS.to_owned(),
        issuer: ca::Root::from_pem(NEXT.0, NEXT.1)
            .unwrap()
            .issuer()
            .unwrap(),
        join_tokens: tokens(NEXT.0),
    }
}

/// Identity of the node that makes the cluster.
pub fn first(key: String, cluster: ClusterId, now: Time) -> Identity {
    let request = ca::Request::read(&ca::request_again(&key).unwrap()).unwrap();
    let node = request.node();
    let certificate = root()
        .sign(
            &request,
            node,
            cluster,
            NodeRole::Manager,
            (now, now, ca::NODE_TTL),
        )
        .unwrap();
    Identity::new(node, cluster, ROOT.0.to_owned(), certificate, Secret(key)).unwrap()
}

/// Identity that a host shows to others now.
#[derive(Clone, Default)]
pub struct ShownIdentity(Arc<Mutex<Option<(Identity, Peer)>>>);

impl ShownIdentity {
    /// Shows this identity from now on.
    pub fn set(&self, identity: &Identity) {
        let peer = credentials(identity, identity).unwrap().own().clone();
        *self.0.lock() = Some((identity.clone(), peer));
    }

    /// Identity and certificate; none before the host has joined.
    pub fn get(&self) -> Option<(Identity, Peer)> {
        self.0.lock().clone()
    }

    /// The certificate as a manager's gate sees it.
    pub fn claims(&self) -> Option<PeerClaims> {
        let (_, peer) = self.get()?;
        let validity = validity(&peer);
        Some(PeerClaims {
            node: peer.node,
            role: peer.role,
            issued: Time(validity.issued() * SECOND),
        })
    }
}

fn validity(peer: &Peer) -> wsw_api::trust::Validity {
    let seconds = |at: std::time::SystemTime| {
        at.duration_since(std::time::UNIX_EPOCH)
            .unwrap_or_default()
            .as_secs()
    };
    wsw_api::trust::Validity {
        from: seconds(peer.from),
        until: seconds(peer.expires),
    }
}

/// The certificate of one node with the root that another one trusts.
fn credentials(trusting: &Identity, shown: &Identity) -> Result<Credentials, Error> {
    Credentials::from_pem(&trusting.root, &shown.certificate, &shown.key.0)
}

thread_local! {
    /// Verified pairs: most connections repeat one.
    static VERIFIED: std::cell::RefCell<BTreeMap<(String, String), Result<(), Error>>> =
        const { std::cell::RefCell::new(BTreeMap::new()) };
}

/// Verifies the certificates of both sides of a connection, as their handshake would.
pub fn handshake(one: &Identity, other: &Identity) -> Result<(), Error> {
    verify(one, other).and_then(|()| verify(other, one))
}

fn verify(trusting: &Identity, shown: &Identity) -> Result<(), Error> {
    let pair = (trusting.root.clone(), shown.certificate.clone());
    if let Some(known) = VERIFIED.with_borrow(|verified| verified.get(&pair).cloned()) {
        return known;
    }
    let outcome = credentials(trusting, shown).and_then(|credentials| credentials.check());
    VERIFIED.with_borrow_mut(|verified| verified.insert(pair, outcome.clone()));
    outcome
}
