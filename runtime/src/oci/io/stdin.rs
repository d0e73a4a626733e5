//! Standard input of a container that keeps it open (`OpenStdin`): a FIFO in its bundle.
//!
//! Owns: a writing end for each attached client. The shim holds the FIFO open too, so the container
//! reads no end of file when a client or the daemon exits, unless its settings say that the first
//! client closes the input.
//! Invariant: a FIFO is written to, and closed, only while the shim reads it.

use crate::fifo::{PIECES, write};
use crate::oci::bundle;
use crate::oci::shim::client::Shim;
use bytes::Bytes;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::{mpsc, watch};
use wsw_api::runtime::{Error, Result};

pub(crate) const NAME: &str = "stdin";

/// Process that reads the input.
#[derive(Clone, Default)]
pub(crate) enum Reader {
    #[default]
    NotStarted,
    Started(Arc<Shim>),
    Exited,
}

/// Opens the input for a client, which may send before the container starts. Dropping the sender closes
/// the client's input, and that of the task `ends` if there is one.
pub(crate) fn open(
    bundle: &Path,
    mut reader: watch::Receiver<Reader>,
    ends: Option<String>,
) -> mpsc::Sender<Bytes> {
    let (send, pieces) = mpsc::channel(PIECES);
    let path = bundle.join(NAME);
    tokio::spawn(async move {
        let is_decided = |reader: &Reader| !matches!(reader, Reader::NotStarted);
        // An error means that the container is gone.
        if reader.wait_for(is_decided).await.is_err() {
            return;
        }
        let decided = reader.borrow().clone();
        let Reader::Started(shim) = decided else {
            return;
        };
        write(path, pieces, ends.is_some()).await;
        if let Some(id) = ends
            && let Err(refusal) = shim.close_io(&id, "").await
        {
            tracing::debug!(task = %id, error = %Error::from(refusal), "cannot close the input of a container");
        }
    });
    send
}

/// Creates the FIFO.
pub(crate) fn make(bundle: &Path) -> Result<()> {
    bundle::fifo(bundle, NAME).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn client_of_an_unstarted_container_is_released() {
        let dir = tempfile::tempdir().unwrap();
        let state = watch::Sender::new(Reader::NotStarted);
        let send = open(dir.path(), state.subscribe(), None);
        send.send(Bytes::from_static(b"early")).await.unwrap();
        assert!(!send.is_closed());
        state.send_replace(Reader::Exited);
        send.closed().await;
    }
}
