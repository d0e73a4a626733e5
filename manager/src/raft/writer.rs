//! Writer of the log: the only code that changes its files. It runs on a thread of its own or, in a
//! simulation, as a task.
//!
//! Owns: the active segment and the order of writes. Queued operations share one write and one sync
//! (group commit), and each is answered after that sync.
//! Invariants: a segment is sealed and synced before the next one is created. A failed write is cut
//! off again. After a failed sync nothing more is written, because the page cache can no longer be
//! trusted; the log is then reopened. A full disk first releases the reserve (`space`), and only
//! then fails a write.

use super::disk::{Directory, Handle};
use super::index::Index;
use super::record::{self, Kind};
use super::segment::Segment;
use super::space::Space;
use super::stored::{self, State, StoredId, StoredVote};
use super::synced::Mark;
use super::timing::{self, Source};
use super::types::{RaftEntry, Types};
use crate::files;
use openraft::alias::{MpscReceiverOf, OneshotSenderOf};
use openraft::storage::IOFlushed;
use openraft::type_config::TypeConfigExt;
use openraft::type_config::async_runtime::{AsyncRuntime, MpscReceiver, OneshotSender};
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use tracing::{error, warn};

/// Capacity of the queue. When it is full, the disk is seconds behind.
pub const MAX_QUEUED: usize = 4_096;
/// Size limit of one write and sync.
const MAX_BATCH_BYTES: usize = 4 * 1024 * 1024;

/// Channel for the result of an operation.
pub type ResultSender<RT> = OneshotSenderOf<Types<RT>, io::Result<()>>;

/// Operation of the writer.
pub enum Op<RT: AsyncRuntime> {
    Append {
        entries: Vec<RaftEntry>,
        callback: IOFlushed<Types<RT>>,
    },
    Vote(StoredVote, ResultSender<RT>),
    /// Written together with the next operation that is synced.
    Committed(StoredId),
    /// Removes the entries from this index on.
    Truncate(u64, ResultSender<RT>),
    Purge(StoredId, ResultSender<RT>),
    /// Writes everything, then stops the writer.
    Close(ResultSender<RT>),
}

/// Change of the index that follows from a completed write.
enum Effect {
    Entry {
        index: u64,
        offset: u64,
        bytes: usize,
    },
    Truncated(u64),
    Stated(State),
}

/// Operations that are written and synced together.
#[derive(Default)]
struct Batch {
    bytes: Vec<u8>,
    effects: Vec<Effect>,
    purged: Option<u64>,
}

/// State of the writer.
pub struct Writer {
    directory: Directory,
    index: Arc<Mutex<Index>>,
    space: Arc<Space>,
    active: Arc<Segment>,
    /// Length of the active segment that is synced.
    end: u64,
    state: State,
    /// Set while `state.committed` is newer than the last state record.
    stale: bool,
    failed: Option<String>,
    /// File of the [`Mark`].
    mark: Option<Box<dyn Handle>>,
}

impl Writer {
    /// Continues at offset `end` of the active segment.
    pub fn new(
        directory: Directory,
        index: Arc<Mutex<Index>>,
        space: Arc<Space>,
        active: Arc<Segment>,
        end: u64,
    ) -> Self {
        let state = index.lock().state;
        Self {
            directory,
            index,
            space,
            active,
            end,
            state,
            stale: false,
            failed: None,
            mark: None,
        }
    }

    /// Runs until the log is closed or all senders are dropped.
    pub fn run<RT: AsyncRuntime>(mut self, operations: &Receiver<Op<RT>>) {
        while let Ok(first) = operations.recv() {
            let begun = std::time::Instant::now();
            if self.write_queued(first, || operations.try_recv().ok()) {
                return;
            }
            // A vote needs a sync, and has more than two heartbeat intervals for it.
            timing::record(Source::Disk, begun.elapsed() / 2);
        }
    }

    /// Runs as a task, with the write duration of the directory's disk.
    pub async fn run_here<RT: AsyncRuntime>(
        mut self,
        mut operations: MpscReceiverOf<Types<RT>, Op<RT>>,
    ) {
        while let Some(first) = operations.recv().await {
            Types::<RT>::sleep(self.directory.disk.pace().unwrap_or_default()).await;
            if self.write_queued(first, || operations.try_recv().ok()) {
                return;
            }
        }
    }

    /// Writes, syncs and answers everything that is queued. Returns true after a close.
    fn write_queued<RT: AsyncRuntime>(
        &mut self,
        first: Op<RT>,
        mut next: impl FnMut() -> Option<Op<RT>>,
    ) -> bool {
        let mut waiting = vec![first];
        let mut batch = Batch::default();
        let mut built = self
            .begin(&mut batch)
            .and_then(|()| self.add(&mut batch, &waiting[0]));
        while built.is_ok()
            && batch.bytes.len() < MAX_BATCH_BYTES
            && !matches!(waiting.last(), Some(Op::Close(_)))
        {
            let Some(next) = next() else { break };
            built = self.add(&mut batch, &next);
            waiting.push(next);
        }
        let closing = matches!(waiting.last(), Some(Op::Close(_)));
        let result = built.and_then(|()| self.commit(batch, closing));
        if let Err(err) = &result {
            self.fail(err);
        }
        waiting.into_iter().for_each(|op| answer(op, &result));
        closing
    }

    /// Starts a new segment if the active one is full.
    fn begin(&mut self, batch: &mut Batch) -> io::Result<()> {
        if let Some(failed) = &self.failed {
            return Err(io::Error::other(format!(
                "the log was closed by an earlier error: {failed}"
            )));
        }
        if self.end >= self.directory.sizes.segment {
            self.roll()?;
        }
        batch.bytes.reserve(4096);
        Ok(())
    }

    fn roll(&mut self) -> io::Result<()> {
        let seal = match self.index.lock().active() {
            Some(active) => self.active.seal_bytes(&active.contents, self.end)?,
            None => Vec::new(),
        };
        self.write(&seal)?;
        let create = || Segment::create(&self.directory, self.active.sequence + 1, &self.state);
        let (segment, end) = match create() {
            Err(err) if files::is_full(&err) && self.space.release() => create()?,
            created => created?,
        };
        self.active = Arc::new(segment);
        self.end = end;
        self.stale = false;
        self.index.lock().push(self.active.clone(), end, self.state);
        Ok(())
    }

    /// Adds the records of an operation to the batch.
    fn add<RT: AsyncRuntime>(&mut self, batch: &mut Batch, op: &Op<RT>) -> io::Result<()> {
        match op {
            Op::Append { entries, .. } => {
                if self.stale {
                    self.add_state(batch)?;
                }
                for entry in entries {
                    let start = batch.bytes.len();
                    let index = entry.log_id.index;
                    self.add_record(batch, Kind::Entry, index, |out| {
                        stored::write_entry(out, entry)
                    })?;
                    batch.effects.push(Effect::Entry {
                        index,
                        offset: self.end + start as u64,
                        bytes: batch.bytes.len() - start,
                    });
                }
                Ok(())
            }
            Op::Vote(vote, _) => {
                self.state.vote = Some(*vote);
                self.add_state(batch)
            }
            Op::Committed(id) => {
                self.state.committed = Some(*id);
                self.stale = true;
                Ok(())
            }
            Op::Truncate(from, _) => {
                self.add_record(batch, Kind::Truncate, *from, |_| Ok(()))?;
                batch.effects.push(Effect::Truncated(*from));
                Ok(())
            }
            Op::Purge(id, _) => {
                self.state.purged = Some(*id);
                batch.purged = Some(id.index());
                self.add_state(batch)
            }
            Op::Close(_) if self.stale => self.add_state(batch),
            Op::Close(_) => Ok(()),
        }
    }

    fn add_state(&mut self, batch: &mut Batch) -> io::Result<()> {
        let state = self.state;
        self.add_record(batch, Kind::State, 0, |out| stored::write(out, &state))?;
        batch.effects.push(Effect::Stated(state));
        self.stale = false;
        Ok(())
    }

    fn add_record(
        &self,
        batch: &mut Batch,
        kind: Kind,
        index: u64,
        body: impl FnOnce(&mut Vec<u8>) -> io::Result<()>,
    ) -> io::Result<()> {
        record::write(
            &mut batch.bytes,
            &self.active.key,
            (self.directory.key.id, kind, index, self.end),
            body,
        )
    }

    /// Writes and syncs the batch, then updates the index.
    fn commit(&mut self, batch: Batch, closing: bool) -> io::Result<()> {
        if !batch.bytes.is_empty() {
            self.write(&batch.bytes)?;
            self.end += batch.bytes.len() as u64;
            let mark = Mark {
                sequence: self.active.sequence,
                end: self.end,
            };
            // An older mark is still true.
            let _ = mark.write(&self.directory, &mut self.mark);
        } else if closing {
            self.active.file.sync()?;
        }
        let mut index = self.index.lock();
        for effect in batch.effects {
            match effect {
                Effect::Entry {
                    index: at,
                    offset,
                    bytes,
                } => index.written(at, u32::try_from(offset).unwrap_or(u32::MAX), bytes),
                Effect::Truncated(from) => index.truncated(from),
                Effect::Stated(state) => index.stated(state),
            }
        }
        index.grown(self.end);
        let dead = batch
            .purged
            .map(|purged| index.take_dead(purged))
            .unwrap_or_default();
        drop(index);
        for segment in dead {
            if let Err(err) = self.directory.disk.remove(&segment.path) {
                warn!(path = %segment.path.display(), %err, "purged log segment not removed; the next start removes it");
            }
        }
        Ok(())
    }

    /// Writes at the synced end and syncs. A full disk releases the reserve first. On an error the
    /// file is truncated to the synced end.
    fn write(&self, bytes: &[u8]) -> io::Result<()> {
        let written = match self.active.file.write_at(bytes, self.end) {
            Err(err) if files::is_full(&err) && self.space.release() => {
                self.active.file.write_at(bytes, self.end)
            }
            written => written,
        };
        let synced = written.and_then(|()| self.active.file.sync());
        if synced.is_err()
            && let Err(err) = self.active.file.set_length(self.end)
        {
            warn!(path = %self.active.path.display(), %err, "truncating the log failed; the next start repeats it");
        }
        synced
    }

    fn fail(&mut self, err: &io::Error) {
        if self.failed.is_none() {
            error!(path = %self.active.path.display(), %err, "writing the log failed");
            self.failed = Some(err.to_string());
            if files::is_full(err) {
                self.space.release();
            }
        }
    }
}

fn answer<RT: AsyncRuntime>(op: Op<RT>, result: &io::Result<()>) {
    let result = match result {
        Ok(()) => Ok(()),
        Err(err) => Err(io::Error::new(err.kind(), err.to_string())),
    };
    match op {
        Op::Append { callback, .. } => callback.io_completed(result),
        Op::Vote(_, done) | Op::Truncate(_, done) | Op::Purge(_, done) | Op::Close(done) => {
            let _ = done.send(result);
        }
        Op::Committed(_) => {}
    }
}
