//! Tests of the tunnels between two nodes with real connections and recorded keys.

use crate::fixture::{NoTasks, node_id};
use crate::relay::{Relay, Shims};
use crate::routes::RouteChange;
use crate::tunnels::{Server, Tunnels};
use async_trait::async_trait;
use parking_lot::Mutex;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair,
};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use wsw_api::overlay::TableChange;
use wsw_api::overlay::tunnel::{Answer, Cipher, MAX_TUNNEL_FRAME, Offer, ReceiveKeys, SendKeys};
use wsw_api::session::PeerNode;
use wsw_api::spec::NodeRole;
use wsw_api::{ClusterId, NodeId};
use wsw_net::{
    Credentials, Endpoint, Error, ExpectedPeer, FrameReceiver, FrameSender, Gate, Handler,
    Handlers, Peer, Protocol,
};
use wsw_runtime::{Overlay, Result, ServiceDialer};

/// Time limit for any state.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);
const ROLE: &str = "swarm-worker";

/// Certificate authority of one cluster.
struct Authority {
    key: KeyPair,
}

impl Authority {
    fn root() -> CertificateParams {
        let mut params = CertificateParams::new(Vec::<String>::new()).unwrap();
        params.distinguished_name = DistinguishedName::new();
        params
            .distinguished_name
            .push(DnType::CommonName, "swarm-ca");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params
    }

    fn issue(&self, node: NodeId) -> Credentials {
        let cluster = ClusterId::from_bytes([1; 16]);
        let names = [node.to_string(), ROLE.to_owned()];
        let mut params = CertificateParams::new(names).unwrap();
        params.distinguished_name = DistinguishedName::new();
        for (kind, value) in [
            (DnType::OrganizationName, cluster.to_string()),
            (DnType::OrganizationalUnitName, ROLE.to_owned()),
            (DnType::CommonName, node.to_string()),
        ] {
            params.distinguished_name.push(kind, value);
        }
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let key = KeyPair::generate().unwrap();
        let root = Self::root();
        let issuer = Issuer::from_params(&root, &self.key);
        let certificate = params.signed_by(&key, &issuer).unwrap();
        let root = root.self_signed(&self.key).unwrap();
        Credentials::from_pem(&root.pem(), &certificate.pem(), &key.serialize_pem()).unwrap()
    }
}

/// Keys that a net shim has.
#[derive(Debug, Clone, Default)]
struct Keys {
    receive: BTreeMap<u32, ReceiveKeys>,
    send: Vec<SendKeys>,
    forgotten: Vec<NodeId>,
}

/// Recorder in place of the runtime's overlay networks.
struct Recorder {
    keys: watch::Sender<Keys>,
    process: watch::Sender<u64>,
    other: OnceLock<Weak<Recorder>>,
    /// Tunnel packets that the other node could not have opened.
    unreadable: Mutex<Vec<SendKeys>>,
}

impl Recorder {
    fn new() -> Arc<Self> {
        Arc::new(Self {
            keys: watch::Sender::default(),
            process: watch::Sender::new(1),
            other: OnceLock::new(),
            unreadable: Mutex::default(),
        })
    }

    /// Waits for a state and returns the keys.
    async fn until(&self, what: &str, is_reached: impl Fn(&Keys) -> bool) -> Keys {
        let mut keys = self.keys.subscribe();
        let reached = tokio::time::timeout(TEST_TIMEOUT, keys.wait_for(is_reached)).await;
        reached
            .unwrap_or_else(|_| panic!("{what}"))
            .unwrap()
            .clone()
    }
}

#[async_trait]
impl Overlay for Recorder {
    fn update(&self, _: TableChange) {}
    fn listen(&self, _: NodeId, _: SocketAddr) {}
    fn set_nodes(&self, _: BTreeMap<NodeId, IpAddr>) {}
    fn shares_port(&self, _: SocketAddr) -> bool {
        false
    }
    async fn receive(&self, keys: ReceiveKeys) -> Result<()> {
        self.keys.send_modify(|all| {
            all.receive.insert(keys.index, keys);
        });
        Ok(())
    }
    async fn send(&self, keys: SendKeys) -> Result<()> {
        let other = self.other.get().and_then(Weak::upgrade).unwrap();
        let can_open = other
            .keys
            .borrow()
            .receive
            .get(&keys.index)
            .is_some_and(|own| (&own.secret, own.cipher) == (&keys.secret, keys.cipher));
        if !can_open {
            self.unreadable.lock().push(keys.clone());
        }
        self.keys.send_modify(|all| all.send.push(keys));
        Ok(())
    }
    fn process(&self) -> watch::Receiver<u64> {
        self.process.subscribe()
    }
    async fn forget(&self, node: NodeId) {
        self.keys.send_modify(|all| all.forgotten.push(node));
    }
    fn set_dialer(&self, _: Arc<dyn ServiceDialer>) {}
}

struct Everybody;

impl Gate for Everybody {
    fn admit(&self, _: &Peer, _: Protocol) -> std::result::Result<(), Error> {
        Ok(())
    }
}

/// One node whose net shim is a recorder.
struct Node {
    id: NodeId,
    relay: Arc<Relay>,
    shim: Arc<Recorder>,
    tunnels: Arc<Tunnels>,
    endpoint: Endpoint,
    keeping: Option<AbortOnDropHandle<()>>,
}

impl Node {
    fn new(authority: &Authority, number: u8) -> Self {
        let id = node_id(number);
        let relay = Relay::new(id, 1 << 30, Box::new(Shims(Arc::new(NoTasks::default()))));
        let shim = Recorder::new();
        let tunnels = Tunnels::new(relay.clone(), shim.clone());
        let server: Arc<dyn Handler> = Arc::new(Server(Some(tunnels.clone())));
        let handlers = Handlers::from([(Protocol::Frames, server)]);
        let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let credentials = authority.issue(id);
        let endpoint = Endpoint::listen(addr, credentials, handlers, Arc::new(Everybody)).unwrap();
        Self {
            id,
            relay,
            shim,
            tunnels,
            endpoint,
            keeping: None,
        }
    }

    /// Tells this node about another one.
    fn add_member(&self, member: &Self) {
        let row = PeerNode {
            node: member.id,
            addr: member.endpoint.addr().unwrap(),
            role: NodeRole::Worker,
        };
        self.relay.routes().apply(&RouteChange {
            peers: vec![row],
            ..RouteChange::default()
        });
    }

    fn keep_tunnel(&mut self, other: NodeId) {
        let wanted = watch::Sender::new(BTreeSet::from([other]));
        let keeping = self
            .tunnels
            .clone()
            .keep(self.endpoint.clone(), wanted.subscribe());
        self.keeping = Some(AbortOnDropHandle::new(tokio::spawn(keeping)));
    }
}

/// Two nodes that know each other and want a tunnel.
fn pair() -> [Node; 2] {
    let authority = Authority {
        key: KeyPair::generate().unwrap(),
    };
    let mut nodes = [1, 2].map(|number| Node::new(&authority, number));
    let [one, two] = &nodes;
    one.shim.other.set(Arc::downgrade(&two.shim)).unwrap();
    two.shim.other.set(Arc::downgrade(&one.shim)).unwrap();
    one.add_member(two);
    two.add_member(one);
    let [one, two] = &mut nodes;
    one.keep_tunnel(two.id);
    two.keep_tunnel(one.id);
    nodes
}

/// Checks that no node sent under keys that the other one did not have.
fn check_readable(nodes: &[Node; 2]) {
    for node in nodes {
        assert_eq!(*node.shim.unreadable.lock(), []);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_agree_on_keys() {
    let nodes = pair();
    let [one, two] = &nodes;
    let mut secrets = Vec::new();
    for (node, other) in [(one, two), (two, one)] {
        let has_size = |keys: &Keys| keys.send.iter().any(|keys| keys.max_datagram > 1_200);
        let keys = node.shim.until("the path's packet size", has_size).await;
        let (first, last) = (&keys.send[0], &keys.send[keys.send.len() - 1]);
        assert_eq!(
            (first.peer, first.addr),
            (other.id, other.endpoint.addr().unwrap())
        );
        assert_eq!((first.index, &first.secret), (last.index, &last.secret));
        assert!(!first.known && keys.send[1..].iter().all(|keys| keys.known));
        secrets.push(*first.secret.reveal());
    }
    assert_ne!(secrets[0], secrets[1], "one per direction");
    check_readable(&nodes);
}

#[tokio::test(flavor = "multi_thread")]
async fn new_net_shim_gets_new_keys() {
    let nodes = pair();
    let [one, two] = &nodes;
    let has_keys = |keys: &Keys| !keys.send.is_empty();
    let before = tokio::join!(
        one.shim.until("keys", has_keys),
        two.shim.until("keys", has_keys)
    );
    // The recorder keeps the old keys: until a node learns of the new process, it may still update
    // their packet size.
    two.shim.process.send_replace(2);
    for (node, before) in [(one, before.0), (two, before.1)] {
        let old = &before.send[0].secret;
        let is_new = |keys: &Keys| keys.send.last().is_some_and(|keys| keys.secret != *old);
        node.shim.until("new keys", is_new).await;
    }
    check_readable(&nodes);
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_of_a_removed_node_are_deleted() {
    let nodes = pair();
    let [one, two] = &nodes;
    one.shim.until("keys", |keys| !keys.send.is_empty()).await;
    one.relay.routes().apply(&RouteChange {
        removed_peers: vec![two.id],
        ..RouteChange::default()
    });
    let is_forgotten = |keys: &Keys| keys.forgotten == [two.id];
    let before = one.shim.until("the removal", is_forgotten).await;
    // The removed node does not know it yet.
    let at = one.endpoint.addr().unwrap();
    let dial = two
        .endpoint
        .dial(at, ExpectedPeer::Node(one.id), Protocol::Frames);
    let connection = dial.await.unwrap();
    let (send, receive) = connection.open().await.unwrap();
    let offer = Offer {
        index: 1,
        ciphers: vec![Cipher::ChaCha20Poly1305],
    };
    let mut offers = FrameSender::<Offer>::new(send, MAX_TUNNEL_FRAME);
    offers.send(&offer).await.unwrap();
    let answer = FrameReceiver::<Answer>::new(receive, MAX_TUNNEL_FRAME)
        .only()
        .await;
    assert!(answer.is_err(), "{answer:?}");
    let refused = connection.closed().await;
    assert!(matches!(refused, Error::Busy(_)), "{refused:?}");
    let after = one.shim.keys.borrow().clone();
    assert_eq!((after.receive, after.send), (before.receive, before.send));
}
