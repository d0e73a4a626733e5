//! The gateway's channel to the daemon: connections that no shim has taken, wake-ups and webhooks.
//!
//! Wasm tasks of other nodes are always reached this way. For containers it makes the tunnel that the
//! net shim then uses by itself.

use super::Shared;
use crate::relay::{Delivery, RelayedConnection, copy_both_ways};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use tokio::net::TcpStream;
use wsw_api::gateway::CLIENT;
use wsw_api::gateway::shim::{Wake, Webhook};
use wsw_api::relay::Opening;
use wsw_api::shim::{Handover, HandoverOutcome, Loan, MAX_HANDOVER};
use wsw_shim_common::handovers::answer;
use wsw_shim_common::seqpacket::Seqpacket;

/// Serves the channel until the gateway closes it. The gateway limits its unanswered handovers, and
/// the relay its connections.
pub(super) async fn serve(shared: Arc<Shared>, channel: Seqpacket) {
    let channel = Arc::new(channel);
    while let Ok(Some(mut message)) = channel.receive_message(MAX_HANDOVER).await {
        let Some(connection) = message.descriptors.pop() else {
            if let Ok(Wake(service)) = rmp_serde::from_slice(&message.bytes) {
                shared.context.waking.request(service);
            } else if let Ok(Webhook { source }) = rmp_serde::from_slice(&message.bytes) {
                shared.context.waking.call_webhook(source);
            }
            continue;
        };
        let Ok(handover) = rmp_serde::from_slice::<Handover>(&message.bytes) else {
            return;
        };
        let (shared, channel) = (shared.clone(), channel.clone());
        tokio::spawn(async move {
            if let Err(error) = take(&shared, &channel, &handover, connection).await {
                tracing::debug!(%error, "connection of the gateway failed");
            }
        });
    }
}

async fn take(
    shared: &Shared,
    channel: &Seqpacket,
    handover: &Handover,
    connection: OwnedFd,
) -> io::Result<()> {
    let (context, offered) = (&shared.context, connection.as_fd());
    let delivered = match (handover.loan, handover.task) {
        (Some(Loan::Remote(node)), _) => {
            let opening = Opening::of(handover, CLIENT);
            context.relay.deliver(node, &opening, offered).await
        }
        (_, Some(task)) => (context.handover)
            .handover_to(task, handover.service, handover.port, CLIENT, offered)
            .await
            .map(Delivery::Final),
        (_, None) => Ok(Delivery::Final(HandoverOutcome::None)),
    };
    let (outcome, relayed) = match delivered {
        Ok(Delivery::Final(outcome)) => (outcome, None),
        Ok(Delivery::Relayed(relayed)) => (HandoverOutcome::Taken, Some(relayed)),
        Err(_) => (HandoverOutcome::None, None),
    };
    if outcome == HandoverOutcome::Taken {
        shared.fell_back.notify_one();
    }
    answer(channel, handover.seq, outcome, None).await?;
    if let Some(RelayedConnection {
        send,
        receive,
        permit,
        ..
    }) = relayed
    {
        copy_both_ways(TcpStream::from_std(connection.into())?, send, receive).await;
        drop(permit);
    }
    Ok(())
}
