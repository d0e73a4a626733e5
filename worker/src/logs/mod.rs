//! Reader for the logs of this node's tasks: files in the format of `api::log`, merged by time and
//! optionally followed.
//!
//! ```text
//! paths    location of a task's files                                       files   files of one log, newest first
//! record   one record's bytes → time, stream, part or end of a line         source  one task's files, read in chunks
//! tail     position in the files at which a query starts                    reader  all sources of a query, in rounds
//! ```
//! Invariants: no file stays open between rounds, because a service may have 10,000 tasks on a
//! node. Memory is limited by the size of rounds and chunks. A client that does not read its lines
//! only stops its own query.
//! Never: writes or deletes a log.

pub mod files;
pub mod paths;
mod reader;
pub mod record;
pub mod source;
mod tail;

use crate::board::Board;
use crate::clock;
use bytes::Bytes;
use reader::Reader;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use wsw_api::log::{Line, Query, Stream};
use wsw_api::log_stream::LogSelector;
use wsw_api::{Error, NodeId, Result, TaskId, Time};

/// Lines buffered for one client.
const MAX_LINES: usize = 256;
/// Maximum number of concurrent queries; each occupies a blocking thread during its rounds.
const MAX_READERS: usize = 128;
/// Pause of a follower after a round without new lines…
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// … or this multiple of the round's duration, so that following thousands of files takes at most a
/// tenth of a core.
const POLL_FACTOR: u32 = 10;

/// Stream of lines. It ends with the query; dropping it ends the query.
pub type Logs = ReceiverStream<Result<Line>>;

/// State shared by all log readers of a worker.
#[derive(Debug)]
pub struct Readers {
    pub node: NodeId,
    pub directory: PathBuf,
    pub board: Arc<Board>,
    slots: Arc<Semaphore>,
    /// Bytes that a query reads at a time.
    round: usize,
}

impl Readers {
    /// Creates the readers for logs below this directory.
    pub fn new(node: NodeId, directory: PathBuf, board: Arc<Board>) -> Self {
        Self {
            node,
            directory,
            board,
            slots: Arc::new(Semaphore::new(MAX_READERS)),
            round: reader::LARGEST_ROUND,
        }
    }

    /// Limits the bytes that each query reads at a time: less on small machines.
    pub fn with_round(self, bytes: usize) -> Self {
        Self {
            round: bytes.min(reader::LARGEST_ROUND),
            ..self
        }
    }

    /// Sends a task's output from `since` on to an attached client.
    pub fn follow(
        self: &Arc<Self>,
        task: TaskId,
        since: Time,
        client: mpsc::Sender<(Stream, Bytes)>,
    ) {
        let query = Query {
            follow: true,
            stdout: true,
            stderr: true,
            tail: None,
            since: Some(since),
            until: None,
        };
        let mut lines = self.read(LogSelector::Task(task), query).into_inner();
        tokio::spawn(async move {
            loop {
                let line = tokio::select! {
                    line = lines.recv() => line,
                    () = client.closed() => None,
                };
                let Some(Ok(line)) = line else { return };
                if client
                    .send((line.stream, Bytes::from(line.text)))
                    .await
                    .is_err()
                {
                    return;
                }
            }
        });
    }

    /// Starts a query.
    pub fn read(self: &Arc<Self>, selector: LogSelector, query: Query) -> Logs {
        let (lines, stream) = mpsc::channel(MAX_LINES);
        match Arc::clone(&self.slots).try_acquire_owned() {
            Ok(permit) => {
                let readers = Arc::clone(self);
                tokio::spawn(async move {
                    run(readers, selector, query, lines).await;
                    drop(permit);
                });
            }
            // Cannot fail: the channel is new.
            Err(_) => drop(lines.try_send(Err(Error::unavailable(format!(
                "{MAX_READERS} log readers are at work already; end one or try again later"
            ))))),
        }
        ReceiverStream::new(stream)
    }
}

async fn run(
    readers: Arc<Readers>,
    selector: LogSelector,
    query: Query,
    lines: mpsc::Sender<Result<Line>>,
) {
    let follow = query.follow;
    let until = query.until;
    // In the log of a service, the next line may be that of another task.
    let complete = move |mut line: Line| {
        let is_last = !line.text.ends_with(b"\n") && line.text.len() < record::MAX_JOINED;
        if is_last && matches!(selector, LogSelector::Service(_)) {
            line.text.push(b'\n');
        }
        line
    };
    let mut reader = Reader::new(readers, selector, query);
    loop {
        let begun = Instant::now();
        // Asked before the round: what was written until then is in it.
        let over = !follow || reader.is_over() || until.is_some_and(|until| clock::wall() > until);
        let (back, round) = match tokio::task::spawn_blocking(move || reader.round()).await {
            Ok(answer) => answer,
            Err(error) => {
                return drop(
                    lines
                        .send(Err(Error::internal(format!(
                            "the log reader failed: {error}"
                        ))))
                        .await,
                );
            }
        };
        reader = back;
        let took = begun.elapsed();
        for line in round.lines {
            if lines.send(line.map(complete)).await.is_err() {
                return;
            }
        }
        if round.more {
            continue;
        }
        if over {
            for line in reader.rest() {
                if lines.send(line.map(complete)).await.is_err() {
                    return;
                }
            }
            return;
        }
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL.max(took * POLL_FACTOR)) => {}
            () = lines.closed() => return,
        }
    }
}
