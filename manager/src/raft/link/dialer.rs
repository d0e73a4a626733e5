//! New connections to other managers: address, handshake and hello.
//!
//! Invariant: the peer is the node that the state names, has a manager's certificate, and belongs
//! to the same incarnation of the cluster.

use crate::raft::machine::View;
use crate::raft::timing;
use crate::raft::transport::{Lane, Ports};
use crate::raft::types::RaftId;
use crate::raft::wire::{Hello, MAX_REPLY, MAX_REQUEST};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;
use wsw_api::spec::NodeRole;
use wsw_net::{Close, Connection, Error, ExpectedPeer, FrameReceiver, FrameSender, Protocol};

/// Timeout of one connection attempt: a handshake takes two round trips, and a lost first packet is
/// sent again within this time.
const DIAL_TIMEOUT: Duration = Duration::from_secs(1);

/// Address and expected identity of a manager.
#[derive(Debug, Clone, Copy)]
struct Target {
    addr: SocketAddr,
    expected: ExpectedPeer,
}

pub(super) struct Dialer {
    pub view: Arc<View>,
    /// None until the node is on the network.
    pub ports: watch::Sender<Option<Ports>>,
}

impl Dialer {
    /// Looks up a manager's address and node id in the state.
    fn target(&self, to: RaftId, fallback: &str) -> Result<Target, Error> {
        let store = self.view.store();
        let known = store.managers().find_map(|node| {
            node.manager
                .as_ref()
                .filter(|manager| manager.raft_id == to)
                .map(|manager| (node.id, &manager.addr))
        });
        let (expected, addr) = known.map_or((ExpectedPeer::Manager, fallback), |(node, addr)| {
            (ExpectedPeer::Node(node), addr.as_str())
        });
        let addr = addr
            .parse()
            .map_err(|_| Error::Lost(format!("{addr:?} is not an address")))?;
        Ok(Target { addr, expected })
    }

    /// Connects to a member of the Raft group, with a timeout.
    pub(super) async fn dial(
        &self,
        to: RaftId,
        fallback: &str,
        lane: Lane,
    ) -> Result<Connection, Error> {
        let hello = self.hello(self.target(to, fallback)?, Some(to), lane);
        timeout(DIAL_TIMEOUT + timing::slack(), hello)
            .await
            .unwrap_or_else(|_| Err(Error::Lost("nobody answers".into())))
    }

    /// Connects to whichever manager has this address.
    pub(super) async fn dial_at(&self, addr: SocketAddr) -> Result<Connection, Error> {
        let expected = ExpectedPeer::Manager;
        self.hello(Target { addr, expected }, None, Lane::Bulk)
            .await
    }

    async fn hello(
        &self,
        target: Target,
        to: Option<RaftId>,
        lane: Lane,
    ) -> Result<Connection, Error> {
        let mut ports = self.ports.subscribe();
        let ports = ports
            .wait_for(Option::is_some)
            .await
            .ok()
            .and_then(|ports| ports.clone());
        let ports = ports.ok_or_else(|| Error::Lost("this node is not on the network".into()))?;
        let endpoint = if lane == Lane::Control {
            &ports.control
        } else {
            &ports.bulk
        };
        let connection = endpoint
            .dial(target.addr, target.expected, Protocol::Raft)
            .await?;
        if connection
            .peer()
            .is_none_or(|peer| peer.role != NodeRole::Manager)
        {
            connection.close(Close::Refused, "a manager's certificate is needed");
            return Err(Error::Untrusted(
                target.addr,
                "its certificate is not a manager's".into(),
            ));
        }
        let incarnation = self.view.incarnation();
        let (send, receive) = connection.open().await?;
        let mut sender = FrameSender::<Hello>::new(send, MAX_REQUEST);
        sender.send(&Hello { incarnation, to }).await?;
        let theirs = FrameReceiver::<Hello>::new(receive, MAX_REPLY)
            .only()
            .await?;
        if let Err(refusal) = self.view.meet(theirs.incarnation) {
            connection.close(Close::Refused, &refusal);
            return Err(Error::Refused(refusal));
        }
        Ok(connection)
    }
}
