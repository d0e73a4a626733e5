//! Transfer of typed frames between a stream and two channels, so that a remote session looks like
//! a local one.
//!
//! Invariants: closing the local channel finishes the stream after all queued frames were delivered.
//! When the stream closes or fails, both channels close; frames that arrived before are still passed on.
//! Both directions have backpressure.

use crate::error::Error;
use crate::frames::{FrameReceiver, FrameSender};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;
use tokio::sync::mpsc;

/// Longest wait for the delivery of the last frames.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Cause of the end of a transfer.
#[derive(Debug)]
pub enum TransferEnd {
    /// The local channel was closed, and its frames were delivered or timed out.
    Local,
    /// The peer finished its stream.
    Remote,
    /// The stream failed.
    Failed(Error),
}

/// Transfers frames until one side closes.
pub async fn carry<Out, In>(
    mut send: FrameSender<Out>,
    mut receive: FrameReceiver<In>,
    mut out: mpsc::Receiver<Out>,
    into: mpsc::Sender<In>,
) -> TransferEnd
where
    Out: Serialize,
    In: DeserializeOwned,
{
    let incoming = async {
        loop {
            match receive.next().await {
                Ok(Some(frame)) => {
                    if into.send(frame).await.is_err() {
                        // The local receiver is gone; only outgoing frames are left.
                        return std::future::pending().await;
                    }
                }
                Ok(None) => return TransferEnd::Remote,
                Err(error) => return TransferEnd::Failed(error),
            }
        }
    };
    let outgoing = async {
        while let Some(frame) = out.recv().await {
            send.send(&frame).await?;
        }
        Ok::<_, Error>(())
    };
    tokio::pin!(incoming);
    let sent = tokio::select! {
        result = &mut incoming => return result,
        sent = outgoing => sent,
    };
    // The last frame of either side can be important: the reason for refusing a session, or a goodbye.
    if let Err(error) = sent {
        let _ = tokio::time::timeout(FLUSH_TIMEOUT, incoming).await;
        return TransferEnd::Failed(error);
    }
    let finished = async {
        tokio::select! {
            _ = send.finish() => {}
            _ = incoming => {}
        }
    };
    let _ = tokio::time::timeout(FLUSH_TIMEOUT, finished).await;
    TransferEnd::Local
}
