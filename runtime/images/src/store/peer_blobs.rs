//! One blob from other nodes of the swarm.
//!
//! Invariants: an interrupted transfer is resumed, possibly from another peer; a peer that sent wrong
//! content is not asked again for that blob.

use super::peers::{BlobReader, MAX_DAMAGED, Peers};
use crate::blobs::Blobs;
use crate::notes::Note;
use crate::registry::downloads::{BlobSpec, Downloads, PartialBlob, finish};
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use wsw_api::runtime::{Error, Result};

/// Consecutive attempts without progress before the registry is asked instead. Each attempt asks
/// all peers.
const FRUITLESS: u32 = 3;
/// Pause between attempts. A restarting manager is back within a few of them.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Attempts for one blob, with or without progress.
const MAX_TRIES: u32 = 100;
/// Attempts for one blob while all peers that have it are busy. This is ten minutes, in which a
/// large blob reaches hundreds of nodes.
const MAX_BUSY: u32 = 1_200;
/// Bytes read at a time.
const PIECE: usize = 64 << 10;

impl Downloads {
    /// Copies one blob to `target` from peers. Returns false if no peer has it.
    pub(crate) async fn fetch_from(
        &self,
        peers: &dyn Peers,
        blobs: &Blobs,
        want: &BlobSpec,
        target: &Path,
    ) -> Result<bool> {
        self.exclusively(want, self.copy_once(peers, blobs, want, target))
            .await
    }

    async fn copy_once(
        &self,
        peers: &dyn Peers,
        blobs: &Blobs,
        want: &BlobSpec,
        target: &Path,
    ) -> Result<bool> {
        let whole = self.path(&want.digest);
        let known = [&whole, &blobs.path(&want.digest)]
            .into_iter()
            .any(|known| std::fs::hard_link(known, target).is_ok());
        if known {
            return Ok(true);
        }
        let _slot = self
            .slots
            .acquire()
            .await
            .map_err(|_| Error::Temporary("the image store is closed".into()))?;
        self.check_room(want.size)?;
        let part = whole.with_extension("part");
        // A registry may have begun the file, but it is not the source of what follows.
        Note::Source.remove(&part);
        let (mut avoid, mut suspects) = (BTreeSet::new(), BTreeSet::new());
        let mut last = String::new();
        for _ in 0..MAX_DAMAGED {
            // If several peers contributed to damaged content, try each of them without the others.
            suspects.pop_first();
            let (mut left_out, mut sources) = (&avoid | &suspects, BTreeSet::new());
            let came = copy(peers, want, &part, &mut left_out, &mut sources).await;
            avoid.extend(left_out.difference(&suspects).cloned());
            match came {
                Ok(true) => {}
                Ok(false) | Err(_) if !suspects.is_empty() => continue,
                none => return none,
            }
            let have = PartialBlob::open(part.clone(), want).await?;
            match finish(have, want, &part, &whole).await {
                Ok(()) => {
                    std::fs::hard_link(&whole, target).map_err(|e| Error::io("keep a blob", &e))?;
                    return Ok(true);
                }
                Err(failure) => last = failure.to_string(),
            }
            tracing::warn!(blob = want.digest, peers = ?sources, reason = last, "peers returned a damaged blob");
            let whose = if sources.len() > 1 {
                &mut suspects
            } else {
                &mut avoid
            };
            whose.extend(sources);
        }
        Err(Error::Temporary(last))
    }
}

/// Completes a partial blob while there is progress. Peers with a wrong size are added to `avoid`,
/// peers that sent data to `sources`.
async fn copy(
    peers: &dyn Peers,
    want: &BlobSpec,
    part: &Path,
    avoid: &mut BTreeSet<String>,
    sources: &mut BTreeSet<String>,
) -> Result<bool> {
    let (mut fruitless, mut busy) = (0, 0);
    let mut last = String::new();
    let mut tries = 0;
    while tries < MAX_TRIES && busy < MAX_BUSY {
        tries += 1;
        let mut have = PartialBlob::open(part.to_owned(), want).await?;
        let before = have.size;
        if before == want.size {
            return Ok(true);
        }
        match peers.open(&want.digest, before, avoid).await {
            Ok(None) => return Ok(false),
            Ok(Some(given)) if given.size != want.size => {
                tracing::warn!(
                    peer = given.from,
                    blob = want.digest,
                    size = given.size,
                    wanted = want.size,
                    "peer returned a blob of the wrong size"
                );
                avoid.insert(given.from);
                continue;
            }
            Ok(Some(given)) => {
                sources.insert(given.from);
                if let Err(error) = append(given.bytes, want, &mut have).await? {
                    last = error.to_string();
                }
            }
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
                (busy, tries) = (busy + 1, tries - 1);
                last = error.to_string();
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }
            Err(error) => last = error.to_string(),
        }
        fruitless = if have.size > before { 0 } else { fruitless + 1 };
        if fruitless >= FRUITLESS {
            break;
        }
        have.flush().await?;
        if have.size < want.size {
            tracing::debug!(
                blob = want.digest,
                at = have.size,
                reason = last,
                "resuming a transfer from a peer"
            );
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
    Err(Error::Temporary(format!("blob {}: {last}", want.digest)))
}

/// Reads from one peer until the end. The outer error is local, the inner one the peer's.
async fn append(
    mut reader: BlobReader,
    want: &BlobSpec,
    have: &mut PartialBlob,
) -> Result<io::Result<()>> {
    let mut buffer = vec![0; PIECE];
    loop {
        let room = usize::try_from(want.size - have.size)
            .unwrap_or(PIECE)
            .min(PIECE);
        if room == 0 {
            return Ok(Ok(()));
        }
        match reader
            .read(buffer.get_mut(..room).unwrap_or_default())
            .await
        {
            Ok(0) => {
                return Ok(Err(io::Error::new(
                    io::ErrorKind::UnexpectedEof,
                    format!("it broke off after {} of {} bytes", have.size, want.size),
                )));
            }
            Ok(read) => have.add(buffer.get(..read).unwrap_or_default()).await?,
            Err(error) => return Ok(Err(error)),
        }
    }
}
