//! Downloads of blobs: `images/downloads/<hex>.part`, renamed to `<hex>` when complete and
//! verified.
//!
//! Owns: resuming, size limits, verification, and that each blob is downloaded once, however many
//! pulls need it. A partial download survives a restart of the daemon and is resumed; it is deleted
//! after a day without progress.
//! Invariants: a file without `.part` is verified; its [`Note::Source`] names the last registry that has written to it.

use super::failure::Failure;
use super::http::within;
use super::session::Session;
use crate::digest::Hash;
use crate::limits::check_room;
use crate::notes::Note;
use crate::progress::{Sink, short};
use futures_util::StreamExt;
use parking_lot::Mutex;
use reqwest::header::CONTENT_RANGE;
use reqwest::{Response, StatusCode};
use std::collections::BTreeMap;
use std::io::{self, Read};
use std::num::NonZeroU8;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::io::AsyncWriteExt;
use tokio::sync::Semaphore;
use wsw_api::runtime::{Error, Result};
use wsw_archive::files;

/// Concurrent downloads of all pulls together. docker uses three for each pull.
const AT_ONCE: usize = 6;
/// Connections for one blob, with or without progress. Limits downloads from a registry that
/// disconnects after each megabyte.
const MAX_CONNECTIONS: u32 = 200;
/// Time after which an abandoned partial download is deleted.
const MAX_AGE: Duration = Duration::from_secs(24 * 3_600);
/// Interval between progress messages of one blob.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// Numbers of blobs that are transferred at a time; none for the defaults.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Transfers {
    pub downloads: Option<NonZeroU8>,
    pub uploads: Option<NonZeroU8>,
}

impl Transfers {
    pub(crate) fn downloads_or(self, default: usize) -> usize {
        self.downloads.map_or(default, |most| most.get().into())
    }

    pub(crate) fn uploads_or(self, default: usize) -> usize {
        self.uploads.map_or(default, |most| most.get().into())
    }
}

/// A blob to download.
#[derive(Debug, Clone)]
pub(crate) struct BlobSpec {
    pub digest: String,
    pub size: u64,
}

#[derive(Debug)]
pub(crate) struct Downloads {
    pub(crate) manifests: super::manifests::ManifestCache,
    directory: PathBuf,
    active: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
    pub(crate) slots: Semaphore,
}

impl Downloads {
    /// Opens the directory and deletes expired partial downloads.
    pub(crate) fn open(images: &Path, transfers: Transfers) -> Result<Self> {
        let directory = images.join("downloads");
        files::directory(&directory, 0o700)?;
        let this = Self {
            directory,
            manifests: super::manifests::ManifestCache::open(images)?,
            active: Mutex::default(),
            slots: Semaphore::new(transfers.downloads_or(AT_ONCE)),
        };
        this.expire();
        this.recheck_complete()?;
        Ok(this)
    }

    /// Marks complete downloads of a previous daemon process as partial. After a power failure
    /// their content may not have reached the disk, so they are verified again.
    fn recheck_complete(&self) -> Result<()> {
        for path in std::fs::read_dir(&self.directory)
            .into_iter()
            .flatten()
            .flatten()
            .map(|entry| entry.path())
        {
            if path.extension().is_none() {
                std::fs::rename(&path, path.with_extension("part"))
                    .map_err(|e| Error::io("look at a download", &e))?;
            }
        }
        Ok(())
    }

    /// Deletes expired partial downloads.
    pub(crate) fn expire(&self) {
        for entry in std::fs::read_dir(&self.directory)
            .into_iter()
            .flatten()
            .flatten()
        {
            let changed = entry
                .metadata()
                .and_then(|data| data.modified())
                .unwrap_or(SystemTime::UNIX_EPOCH);
            if SystemTime::now()
                .duration_since(changed)
                .is_ok_and(|age| age > MAX_AGE)
            {
                let _ = std::fs::remove_file(entry.path());
            }
        }
    }

    /// Deletes the complete files of a finished pull. The store has its own links to them.
    pub(crate) fn forget(&self, digests: impl IntoIterator<Item = impl AsRef<str>>) {
        for digest in digests {
            let _ = files::remove(&self.path(digest.as_ref()));
        }
    }

    /// Deletes the partial file of a download that is not needed any more.
    pub(crate) fn discard(&self, digest: &str) {
        let _ = files::remove(&self.path(digest).with_extension("part"));
    }

    pub(crate) fn path(&self, digest: &str) -> PathBuf {
        self.directory.join(digest.trim_start_matches("sha256:"))
    }

    /// Runs `work` while no other task downloads the same blob.
    pub(crate) async fn exclusively<T>(&self, want: &BlobSpec, work: impl Future<Output = T>) -> T {
        let lock = self
            .active
            .lock()
            .entry(want.digest.clone())
            .or_default()
            .clone();
        let part = self.path(&want.digest).with_extension("part");
        crate::meter::note(part.clone(), want.size, false);
        let held = lock.lock().await;
        let done = work.await;
        crate::meter::note(part, want.size, true);
        drop(held);
        let mut active = self.active.lock();
        // Only this function and the map hold the lock: nobody else waits.
        if Arc::strong_count(&lock) <= 2 {
            active.remove(&want.digest);
        }
        done
    }

    /// Downloads one blob to `target`, which becomes a hard link. `stored` is a file to take instead, if it exists.
    /// The caller works [`Self::exclusively`].
    pub(crate) async fn fetch(
        &self,
        session: &Session,
        stored: Option<PathBuf>,
        want: &BlobSpec,
        target: &Path,
        sink: &Sink,
    ) -> Result<(), Failure> {
        let (id, whole) = (short(&want.digest), self.path(&want.digest));
        // In this order, because another pull may be moving the file from the first to the second
        // path.
        for known in [Some(&whole), stored.as_ref()].into_iter().flatten() {
            if std::fs::hard_link(known, target).is_ok() {
                sink.layer(&id, "Already exists").await;
                return Ok(());
            }
        }
        let _slot = self
            .slots
            .acquire()
            .await
            .map_err(|_| Error::Temporary("the image store is closed".into()))?;
        self.check_room(want.size)?;
        self.download(session, want, &whole, &id, sink).await?;
        sink.layer(&id, "Download complete").await;
        std::fs::hard_link(&whole, target).map_err(|e| Error::io("keep a blob", &e))?;
        Ok(())
    }

    pub(crate) fn check_room(&self, size: u64) -> Result<()> {
        check_room(&self.directory, size)
    }

    async fn download(
        &self,
        session: &Session,
        want: &BlobSpec,
        whole: &Path,
        id: &str,
        sink: &Sink,
    ) -> Result<(), Failure> {
        let part = whole.with_extension("part");
        let policy = session.transport().policy;
        let mut fruitless = 0;
        // A partial download of a previous daemon process may be damaged. If verification fails,
        // download it again once.
        let mut doubtful = std::fs::metadata(&part).is_ok_and(|data| data.len() > 0);
        for _ in 0..MAX_CONNECTIONS {
            let mut have = PartialBlob::open(part.clone(), want).await?;
            Note::Source.write(&part, session.source().as_note());
            let before = have.size;
            let failure = if before == want.size {
                None
            } else {
                download_part(session, want, &mut have, id, sink)
                    .await
                    .err()
            };
            match failure {
                None => match finish(have, want, &part, whole).await {
                    Err(failure) if doubtful => {
                        tracing::debug!(blob = want.digest, %failure, "discarding a damaged partial download");
                        doubtful = false;
                    }
                    done => return done,
                },
                Some(failure) if failure.may_pass() || is_range_refused(&failure) => {
                    if is_range_refused(&failure) {
                        have.restart().await?;
                    }
                    fruitless = if have.size > before { 1 } else { fruitless + 1 };
                    let Some(pause) = policy.next_pause(fruitless, failure.retry_after()) else {
                        return Err(failure);
                    };
                    tracing::debug!(blob = want.digest, %failure, at = have.size, "resuming an interrupted download");
                    sink.layer(id, "Retrying").await;
                    tokio::time::sleep(pause).await;
                }
                Some(failure) => {
                    // The content cannot be trusted, or the disk is full. The next attempt starts
                    // from the beginning.
                    let _ = files::remove(&part);
                    return Err(failure);
                }
            }
        }
        Err(Failure::Network(format!(
            "blob {}: the registry broke off {MAX_CONNECTIONS} times",
            want.digest
        )))
    }
}

fn is_range_refused(failure: &Failure) -> bool {
    failure.status() == Some(StatusCode::RANGE_NOT_SATISFIABLE)
}

/// The downloaded beginning of a blob.
pub(crate) struct PartialBlob {
    file: tokio::fs::File,
    hash: Hash,
    pub(crate) size: u64,
    /// Expected digest.
    digest: String,
}

impl PartialBlob {
    pub(crate) async fn open(path: PathBuf, want: &BlobSpec) -> Result<Self> {
        let (limit, mut hash) = (want.size, Hash::like(&want.digest));
        let opened = files::blocking(move || {
            let mut file = std::fs::OpenOptions::new()
                .read(true)
                .write(true)
                .create(true)
                .truncate(false)
                .open(path)?;
            let (mut size, mut buffer) = (0_u64, vec![0_u8; 64 * 1024]);
            loop {
                let read = file.read(&mut buffer)?;
                hash.update(buffer.get(..read).unwrap_or_default());
                size += read as u64;
                if read == 0 || size > limit {
                    return Ok((file, hash, size));
                }
            }
        });
        let (file, hash, size) = opened
            .await?
            .map_err(|e: io::Error| Error::io("write a download", &e))?;
        let mut this = Self {
            file: tokio::fs::File::from_std(file),
            hash,
            size,
            digest: want.digest.clone(),
        };
        if size > limit {
            this.restart().await?;
        }
        Ok(this)
    }

    async fn restart(&mut self) -> Result<()> {
        use tokio::io::AsyncSeekExt;
        (self.hash, self.size) = (Hash::like(&self.digest), 0);
        let cleared = async {
            self.file.set_len(0).await?;
            self.file.rewind().await
        };
        cleared
            .await
            .map(drop)
            .map_err(|e| Error::io("write a download", &e))
    }

    /// Makes the written bytes visible to other readers of the file.
    pub(crate) async fn flush(&mut self) -> Result<()> {
        self.file
            .flush()
            .await
            .map_err(|e| Error::io("write a download", &e))
    }

    pub(crate) async fn add(&mut self, piece: &[u8]) -> Result<()> {
        self.file
            .write_all(piece)
            .await
            .map_err(|e| Error::io("write a download", &e))?;
        self.hash.update(piece);
        self.size += piece.len() as u64;
        Ok(())
    }
}

/// Downloads over one connection until the blob is complete or the connection closes.
async fn download_part(
    session: &Session,
    want: &BlobSpec,
    have: &mut PartialBlob,
    id: &str,
    sink: &Sink,
) -> Result<(), Failure> {
    let answer = session.blob(&want.digest, have.size).await?;
    let lies = |sent: u64| {
        Failure::Own(Error::Invalid(format!(
            "blob {}: the registry sends {sent} bytes, the manifest says {}",
            want.digest, want.size
        )))
    };
    if have.size > 0
        && (answer.status() != StatusCode::PARTIAL_CONTENT || starts_at(&answer) != Some(have.size))
    {
        have.restart().await?;
    }
    if let Some(length) = answer
        .content_length()
        .filter(|length| have.size + length != want.size)
    {
        return Err(lies(have.size + length));
    }
    let (mut stream, mut reported) = (answer.bytes_stream(), std::time::Instant::now());
    let broke_off = |why: &str| Err(Failure::Network(format!("blob {}: {why}", want.digest)));
    let stall = session.transport().policy.stall;
    let result = loop {
        let piece = match within(stall, stream.next()).await {
            Ok(None) => break Ok(()),
            Ok(Some(Ok(piece))) => piece,
            Ok(Some(Err(error))) => break broke_off(&super::error_text::chain(&error)),
            Err(why) => break broke_off(why),
        };
        if have.size + piece.len() as u64 > want.size {
            return Err(lies(have.size + piece.len() as u64));
        }
        have.add(&piece).await?;
        if reported.elapsed() >= PROGRESS_INTERVAL {
            reported = std::time::Instant::now();
            sink.figures(id, "Downloading", have.size, want.size);
        }
    };
    have.file
        .flush()
        .await
        .map_err(|e| Error::io("write a download", &e))?;
    result?;
    match have.size {
        size if size == want.size => Ok(()),
        size => Err(Failure::Network(format!(
            "blob {}: the connection ended after {size} of {} bytes",
            want.digest, want.size
        ))),
    }
}

/// Position of the first byte of a partial response.
fn starts_at(answer: &Response) -> Option<u64> {
    let text = answer.headers().get(CONTENT_RANGE)?.to_str().ok()?;
    text.strip_prefix("bytes ")?.split('-').next()?.parse().ok()
}

/// Verifies a complete download and renames it.
pub(crate) async fn finish(
    mut have: PartialBlob,
    want: &BlobSpec,
    part: &Path,
    whole: &Path,
) -> Result<(), Failure> {
    have.file
        .flush()
        .await
        .map_err(|e| Error::io("write a download", &e))?;
    let found = have.hash.finish();
    if found != want.digest {
        let _ = files::remove(part);
        return Err(Error::Invalid(format!(
            "filesystem layer verification failed for digest {}: what came is {found}",
            want.digest
        ))
        .into());
    }
    std::fs::rename(part, whole).map_err(|e| Error::io("keep a download", &e))?;
    Ok(())
}
