//! Sockets to containers that are lent to the gateway ([`Handover::loan`]).
//!
//! Invariants: a loan counts as a connection until the gateway closes its lease. A drain of the
//! container is announced by the end of the lease's stream.
//! Never: copies a byte.

use super::bypass::{Bypass, OpenToNode, Request};
use super::services::{OpenConnection, Services, stream};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use wsw_api::NodeId;
use wsw_api::overlay::bypass;
use wsw_api::relay::Opening;
use wsw_api::shim::{Handover, HandoverOutcome, Loan};
use wsw_shim_common::handovers::answer;
use wsw_shim_common::seqpacket::Seqpacket;

/// Time limit for the answer of another node. The gateway asks the daemon then.
const REMOTE_TIMEOUT: Duration = Duration::from_millis(500);

/// Returns the bypass if it leads to a node.
pub type Ways = Arc<dyn Fn(NodeId) -> Option<Arc<Bypass>> + Send + Sync>;

/// What a lent socket keeps in use.
enum Lent {
    Local(OpenConnection),
    Remote { _tunnel: OpenToNode },
}

/// Answers a request for a socket, and returns when the loan is over.
pub(super) async fn lend(
    (services, ways): (&Services, &Ways),
    channel: Arc<Seqpacket>,
    handover: &Handover,
    lease: OwnedFd,
) -> io::Result<()> {
    let (Some((socket, lent)), Ok(mut lease)) =
        (open(services, ways, handover).await, stream(lease))
    else {
        return answer(&channel, handover.seq, HandoverOutcome::None, None).await;
    };
    let taken = HandoverOutcome::Taken;
    answer(&channel, handover.seq, taken, Some(socket.as_fd())).await?;
    drop((socket, channel));
    let (mut returned, mut notice) = lease.split();
    let announce_drain = async {
        if let Lent::Local(open) = &lent {
            open.draining().cancelled().await;
            // Fails if the loan has just ended.
            let _ = notice.shutdown().await;
        }
        std::future::pending().await
    };
    tokio::select! {
        _ = returned.read_u8() => Ok(()),
        never = announce_drain => never,
    }
}

async fn open(services: &Services, ways: &Ways, handover: &Handover) -> Option<(TcpStream, Lent)> {
    let opening = Opening::of(handover, handover.client);
    let Some(Loan::Remote(node)) = handover.loan else {
        let (socket, open) = services.find(&opening).await?;
        return Some((socket, Lent::Local(open)));
    };
    let way = ways(node)?;
    let request = Request {
        node,
        address: (bypass::address(node), bypass::PORT).into(),
        opening,
        limit: REMOTE_TIMEOUT,
    };
    let asked = tokio::time::timeout(request.limit, way.ask(&request)).await;
    let (outcome, socket) = asked.ok()?.ok()?;
    let _tunnel = OpenToNode::count(&way, node);
    (outcome == HandoverOutcome::Taken).then_some((socket, Lent::Remote { _tunnel }))
}
