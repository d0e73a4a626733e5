//! Raft's log: openraft's `RaftLogStorage` over segment files.
//!
//! Owns: the log in the `raft/` directory. An appended entry is readable at once and acknowledged
//! after the sync.
//! Never: writes files itself (`writer`).

use super::disk::Directory;
use super::index::{Index, IndexedSegment, read_pieces};
use super::segment::{EXTENSION, Segment};
use super::space::Space;
use super::stored::{State, StoredId, StoredVote};
use super::synced::Mark;
use super::types::{LogId, RaftEntry, Types, Vote};
use super::writer::{MAX_QUEUED, Op, ResultSender, Writer};
use futures_util::Stream;
use openraft::alias::{JoinHandleOf, MpscSenderOf};
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use openraft::type_config::async_runtime::{AsyncRuntime, MpscSender};
use openraft::{LogState, OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use std::any::Any;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::JoinHandle;
use tracing::{info, warn};

/// Encoded size limit of one read: a message to a follower, or a batch for the state machine.
pub const MAX_READ_BYTES: usize = 4 * 1024 * 1024;

/// Log of one manager. Clones share it.
pub struct LogStore<RT: AsyncRuntime> {
    index: Arc<Mutex<Index>>,
    operations: Operations<RT>,
}

/// Channel to the writer.
enum Operations<RT: AsyncRuntime> {
    Thread(SyncSender<Op<RT>>),
    Task(MpscSenderOf<Types<RT>, Op<RT>>),
}

impl<RT: AsyncRuntime> Clone for Operations<RT> {
    fn clone(&self) -> Self {
        match self {
            Self::Thread(sender) => Self::Thread(sender.clone()),
            Self::Task(sender) => Self::Task(sender.clone()),
        }
    }
}

impl<RT: AsyncRuntime> Clone for LogStore<RT> {
    fn clone(&self) -> Self {
        Self {
            index: self.index.clone(),
            operations: self.operations.clone(),
        }
    }
}

/// Handle of the writer, which exits when all clones of the log are dropped.
pub enum WriterHandle<RT: AsyncRuntime> {
    Thread(JoinHandle<()>),
    /// In a mutex only because the handle is not `Sync`.
    Task(Mutex<JoinHandleOf<Types<RT>, ()>>),
}

impl<RT: AsyncRuntime> WriterHandle<RT> {
    /// Waits for the end of a writer thread. Blocks; does not wait for a task.
    pub fn join(self) {
        if let Self::Thread(thread) = self
            && thread.join().is_err()
        {
            warn!("log writer panicked");
        }
    }

    /// Waits for the end of the writer.
    pub async fn end(self) -> io::Result<()> {
        let panicked = match self {
            Self::Thread(thread) => {
                Types::<RT>::spawn_blocking(move || thread.join().is_err()).await?
            }
            Self::Task(task) => task.into_inner().await.is_err(),
        };
        if panicked {
            warn!("log writer panicked");
        }
        Ok(())
    }
}

impl<RT: AsyncRuntime> LogStore<RT> {
    /// Opens the log of a directory, or creates it.
    pub fn open(directory: &Directory, space: Arc<Space>) -> io::Result<(Self, WriterHandle<RT>)> {
        let lock = hold(directory)?;
        directory.remove_temporary()?;
        let mut listed = Vec::new();
        let paths = directory.with_extension(EXTENSION)?;
        let mark = Mark::read(directory);
        let (mut sealed, mut sequence) = (true, 0);
        for (position, path) in paths.iter().enumerate() {
            let opened = Segment::open(directory, path, position + 1 == paths.len(), mark)?;
            if opened.cut > 0 {
                info!(path = %path.display(), bytes = opened.cut, "removed an incomplete write from the end of the log");
            }
            (sealed, sequence) = (opened.sealed, opened.segment.sequence + 1);
            listed.push(IndexedSegment {
                segment: Arc::new(opened.segment),
                contents: opened.contents,
                end: opened.end,
            });
        }
        if let Some(mark) = mark.filter(|mark| mark.sequence >= sequence) {
            return Err(mark.lost(&Segment::path(directory, mark.sequence), 0));
        }
        if sealed {
            let state = listed
                .last()
                .map_or(State::default(), |newest| newest.contents.state);
            let (segment, end) = Segment::create(directory, sequence, &state)?;
            listed.push(IndexedSegment {
                segment: Arc::new(segment),
                contents: super::segment::Contents {
                    state,
                    ..Default::default()
                },
                end,
            });
        }
        let index = Index::assemble(listed)?;
        let Some((active, end)) = index
            .active()
            .map(|active| (active.segment.clone(), active.end))
        else {
            return Err(io::Error::other("the log has no segment"));
        };
        let index = Arc::new(Mutex::new(index));
        let writer = Writer::new(directory.clone(), index.clone(), space, active, end);
        if directory.disk.pace().is_some() {
            let (operations, queue) = Types::<RT>::mpsc(MAX_QUEUED);
            let task = Types::<RT>::spawn(async move {
                writer.run_here::<RT>(queue).await;
                drop(lock);
            });
            return Ok((
                Self {
                    index,
                    operations: Operations::Task(operations),
                },
                WriterHandle::Task(Mutex::new(task)),
            ));
        }
        let (operations, queue) = sync_channel(MAX_QUEUED);
        let thread = std::thread::Builder::new()
            .name("raft-log".into())
            .spawn(move || {
                writer.run(&queue);
                drop(lock);
            })?;
        Ok((
            Self {
                index,
                operations: Operations::Thread(operations),
            },
            WriterHandle::Thread(thread),
        ))
    }

    /// Writes and syncs everything, then refuses further operations.
    pub async fn close(&self) -> io::Result<()> {
        self.submit(Op::Close).await
    }

    /// Returns the size of the log after an entry.
    pub fn bytes_after(&self, index: Option<u64>) -> u64 {
        self.index.lock().bytes_after(index)
    }

    /// Returns the last entry before the newest `bytes` of the log.
    pub fn before_newest(&self, bytes: u64) -> Option<u64> {
        self.index.lock().before_newest(bytes)
    }

    /// Reports whether purging up to this entry frees a whole segment.
    pub fn purge_is_worth(&self, upto: u64) -> bool {
        self.index.lock().frees(upto)
    }

    async fn submit(&self, op: impl FnOnce(ResultSender<RT>) -> Op<RT>) -> io::Result<()> {
        let (done, answer) = Types::<RT>::oneshot();
        self.send(op(done)).await?;
        answer.await.map_err(|_| closed())?
    }

    /// Returns the last vote, committed and purged entry.
    pub fn state(&self) -> State {
        self.index.lock().state
    }

    /// Queues an operation. Blocks while the queue is full.
    async fn send(&self, op: Op<RT>) -> io::Result<()> {
        match &self.operations {
            Operations::Thread(sender) => sender.send(op).map_err(|_| closed()),
            Operations::Task(sender) => sender.send(op).await.map_err(|_| closed()),
        }
    }

    /// Reads entries from `from` on, up to a size limit.
    pub fn read(&self, from: u64, to: u64, bytes: usize) -> io::Result<Vec<RaftEntry>> {
        let pieces = self.index.lock().pieces(from, to, bytes);
        read_pieces(pieces)
    }
}

fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "the log is closed")
}

/// Locks the directory until the writer exits. Two writers would destroy the log.
fn hold(directory: &Directory) -> io::Result<Box<dyn Any + Send>> {
    let lock = directory.disk.lock(&directory.path.join("lock"));
    lock.map_err(|err| {
        io::Error::new(
            io::ErrorKind::WouldBlock,
            format!("the log in {} is in use: {err}", directory.path.display()),
        )
    })
}

fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(from) => *from,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(to) => *to,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}

impl<RT: AsyncRuntime> RaftLogReader<Types<RT>> for LogStore<RT> {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<RaftEntry>> {
        let (from, to) = bounds(&range);
        self.read(from, to, usize::MAX)
    }

    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<RaftEntry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (from, to) = bounds(&range);
        let start = (self.clone(), from, Vec::new().into_iter());
        let stream =
            futures_util::stream::try_unfold(start, move |(log, mut from, mut ready)| async move {
                if ready.len() == 0 && from < to {
                    ready = log.read(from, to, MAX_READ_BYTES)?.into_iter();
                }
                let next: Option<RaftEntry> = ready.next();
                Ok(next.map(|entry| {
                    from = entry.log_id.index + 1;
                    (entry, (log, from, ready))
                }))
            });
        Box::pin(stream)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.index.lock().state.vote.map(StoredVote::vote))
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> io::Result<Vec<RaftEntry>> {
        self.read(start, end, MAX_READ_BYTES)
    }
}

impl<RT: AsyncRuntime> RaftLogStorage<Types<RT>> for LogStore<RT> {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types<RT>>> {
        let index = self.index.lock();
        Ok(LogState {
            last_purged_log_id: index.state.purged.map(StoredId::log_id),
            last_log_id: index.last.map(StoredId::log_id),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let vote = StoredVote::of(vote);
        self.submit(|done| Op::Vote(vote, done)).await?;
        self.index.lock().state.vote = Some(vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        let Some(id) = committed.as_ref().map(StoredId::of) else {
            return Ok(());
        };
        self.index.lock().state.committed = Some(id);
        self.send(Op::Committed(id)).await
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.index.lock().state.committed.map(StoredId::log_id))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types<RT>>) -> io::Result<()>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<RaftEntry> = entries.into_iter().collect();
        {
            let mut index = self.index.lock();
            entries
                .iter()
                .try_for_each(|entry| index.append(entry.clone()))?;
        }
        self.send(Op::Append { entries, callback }).await
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        let last = last_log_id.as_ref().map(StoredId::of);
        let from = last.map_or(0, |last| last.index() + 1);
        self.index.lock().truncate(from, last);
        self.submit(|done| Op::Truncate(from, done)).await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        let purged = StoredId::of(&log_id);
        self.index.lock().purge(purged);
        self.submit(|done| Op::Purge(purged, done)).await
    }
}
