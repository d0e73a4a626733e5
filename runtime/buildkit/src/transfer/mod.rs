//! Files of a client: `FileSync/DiffCopy`, and archives from its standard input: `Upload/Pull`. Files
//! for a client: `FileSend/DiffCopy`.
//!
//! Owns: the calls with their metadata, and the threads that write the files.
//! Invariants: files are written only below the given directory; a transfer that is over its limits is
//! stopped, and its error names the limit.

mod receive;
mod send;
mod upload;

pub use receive::{Limits, TransferSummary};
pub use send::{pieces, send_archive, send_directory, send_image};
pub use upload::unpack;

use crate::Directory;
use crate::grpc::{Channel, Code, Status, encode};
use crate::messages::session::Packet;
use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use receive::{Receiver, WINDOW};
use std::path::PathBuf;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use wsw_archive::Root;

const DIFF_COPY: &str = "/moby.filesync.v1.FileSync/DiffCopy";
/// Received packets that are not written yet; clients send 32 KiB in each.
const QUEUE: usize = 32;

/// Files to transfer.
#[derive(Debug, Clone, Copy)]
pub struct Selection<'a> {
    /// Name of a directory that the client offers.
    pub source: &'a str,
    /// The only files to send, with the targets of links among them; empty for all files.
    pub only: &'a [String],
    /// Patterns of `.dockerignore`.
    pub exclude: &'a [String],
    pub limits: Limits,
}

/// Transfers files into the directory `target`, which is created below `parent`.
pub async fn fetch(
    channel: &Channel,
    selection: Selection<'_>,
    parent: &Directory,
    target: PathBuf,
) -> Result<TransferSummary, Status> {
    let metadata = metadata(selection)?;
    let (packets, mut received) = mpsc::channel::<Packet>(QUEUE);
    // One slot for each request and one for the last packet, so that sending never waits.
    let (replies, sent) = mpsc::channel(WINDOW + 1);
    let (parent, limits) = (parent.clone(), selection.limits);
    let writer = tokio::task::spawn_blocking(move || -> Result<TransferSummary, String> {
        // Keeps the directory as long as this thread writes to it.
        let _parent = parent;
        let tree = std::fs::create_dir(&target).and_then(|()| Root::open(&target));
        let tree = tree.map_err(|error| format!("build directory: {error}"))?;
        let mut receiver = Receiver::new(tree, limits);
        let mut answers = Vec::new();
        while let Some(packet) = received.blocking_recv() {
            let end = receiver.handle(packet, &mut answers)?;
            for answer in answers.drain(..) {
                // Fails when the client has gone, which the reading side reports.
                let _ = replies.blocking_send(encode(&answer));
            }
            if let Some(summary) = end {
                return Ok(summary);
            }
        }
        Err("the client ended the transfer too early".to_owned())
    });
    let read = read(channel, metadata, sent, packets).await;
    let written = writer
        .await
        .map_err(|error| Status::new(Code::INTERNAL, format!("a fault in the daemon: {error}")))?;
    // A failed connection is the reason for a transfer that stopped too early.
    written.or_else(|error| read.and(Err(Status::failed(error))))
}

/// Passes packets on until the client has sent all or the writer has finished.
async fn read(
    channel: &Channel,
    metadata: HeaderMap,
    sent: mpsc::Receiver<bytes::Bytes>,
    packets: mpsc::Sender<Packet>,
) -> Result<(), Status> {
    let replies = ReceiverStream::new(sent);
    let mut answers = channel.stream(DIFF_COPY, metadata, replies).await?;
    loop {
        let packet = tokio::select! {
            packet = answers.next::<Packet>() => packet?,
            () = packets.closed() => None,
        };
        let Some(packet) = packet else {
            return Ok(());
        };
        let is_last = packet.kind == Packet::FINISH;
        if packets.send(packet).await.is_err() {
            return Ok(());
        }
        if is_last {
            break;
        }
    }
    // The client's status follows.
    answers.next::<Packet>().await.map(drop)
}

fn metadata(selection: Selection<'_>) -> Result<HeaderMap, Status> {
    let source = [selection.source.to_owned()];
    let mut headers = HeaderMap::new();
    for (name, values) in [
        ("dir-name", &source[..]),
        ("followpaths", selection.only),
        ("exclude-patterns", selection.exclude),
    ] {
        add(&mut headers, name, values)
            .ok_or_else(|| Status::failed(format!("{name} has a value that cannot be sent")))?;
    }
    Ok(headers)
}

/// Adds the values of a key. If one has characters that headers cannot contain, all are encoded,
/// which a further header says.
fn add(headers: &mut HeaderMap, name: &'static str, values: &[String]) -> Option<()> {
    let is_plain = |value: &String| value.bytes().all(|byte| (b' '..=b'~').contains(&byte));
    let encoded = !values.iter().all(is_plain);
    for value in values {
        let value = if encoded {
            utf8_percent_encode(value, NON_ALPHANUMERIC).to_string()
        } else {
            value.clone()
        };
        headers.append(name, HeaderValue::try_from(value).ok()?);
    }
    if encoded {
        let mark = HeaderName::try_from(format!("{name}-encoded")).ok()?;
        headers.insert(mark, HeaderValue::from_static("1"));
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodes_patterns_only_where_needed() {
        let values = |patterns: &[&str]| {
            let patterns: Vec<String> = patterns.iter().map(|&pattern| pattern.into()).collect();
            let mut headers = HeaderMap::new();
            add(&mut headers, "exclude-patterns", &patterns).unwrap();
            let sent = headers.get_all("exclude-patterns").iter();
            let sent: Vec<_> = sent
                .map(|value| value.to_str().unwrap().to_owned())
                .collect();
            (sent, headers.contains_key("exclude-patterns-encoded"))
        };
        let plain = ["**/*.o".to_owned(), "!a%b".to_owned()];
        assert_eq!(values(&["**/*.o", "!a%b"]), (plain.to_vec(), false));
        let encoded = ["%2A%2Eo".to_owned(), "%C3%BC".to_owned()];
        assert_eq!(values(&["*.o", "ü"]), (encoded.to_vec(), true));
    }
}
