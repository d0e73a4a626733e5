//! Reader of all logs of a query, in rounds.
//!
//! ```text
//! history: content at the start of the query, merged by time over all tasks   →   following: content added since the last round
//! ```
//! Invariants: a round reads at most about [`Readers::round`] bytes and returns its lines ordered by
//! time. Tasks that the service gets later are included.
//! Never: waits, sends.

use super::Readers;
use super::paths::log_path;
use super::record::LogLine;
use super::source::{Chunk, Source};
use crate::board::holds::Hold;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::io;
use std::sync::Arc;
use wsw_api::access::AUDIT_LOGS;
use wsw_api::log::{Line, Query};
use wsw_api::log_stream::LogSelector;
use wsw_api::{Error, Result, ServiceId, TaskId, Time};

/// Maximum number of bytes read in a round, on a machine with enough memory.
pub const LARGEST_ROUND: usize = 4 * 1024 * 1024;
/// Minimum and maximum number of bytes read from a file at a time. The merge buffers one such chunk
/// per file.
const CHUNK: (usize, usize) = (4 * 1024, 256 * 1024);

/// Result of a round.
pub struct Round {
    pub lines: Vec<Result<Line>>,
    /// The round was full: there is more to read immediately.
    pub more: bool,
}

/// Task that the query covers.
struct TaskInfo {
    service: ServiceId,
    exited: bool,
}

struct Task {
    service: ServiceId,
    source: Source,
    /// Lines that were read but not returned yet.
    lines: VecDeque<Line>,
}

/// See the module's documentation.
pub struct Reader {
    readers: Arc<Readers>,
    selector: LogSelector,
    query: Query,
    tasks: BTreeMap<TaskId, Task>,
    /// Present while the history is merged: the time of each task's next line.
    history: Option<BinaryHeap<Reverse<(Time, TaskId)>>>,
    /// Delays the deletion of logs whose tasks are forgotten.
    hold: Hold,
    /// First task of the next following round, so that a task with much output cannot starve the
    /// others.
    next: Option<TaskId>,
}

impl Reader {
    /// Creates a reader; nothing is read yet.
    pub fn new(readers: Arc<Readers>, selector: LogSelector, query: Query) -> Self {
        let hold = readers.board.holds.read(selector);
        Self {
            readers,
            selector,
            query,
            tasks: BTreeMap::new(),
            history: None,
            hold,
            next: None,
        }
    }

    /// Returns true when the log is complete because its task has exited. The log of a service is
    /// never complete.
    pub fn is_over(&self) -> bool {
        match self.selector {
            LogSelector::Task(id) => self
                .readers
                .board
                .get(id)
                .is_none_or(|row| !row.status.state.is_live()),
            LogSelector::Service(_)
            | LogSelector::Access(_)
            | LogSelector::Audit
            | LogSelector::Source(_) => false,
        }
    }

    /// Reads the next round. Blocking.
    pub fn round(mut self) -> (Self, Round) {
        let mut lines = Vec::new();
        let more = match self.history.take() {
            None if self.next.is_none() && self.tasks.is_empty() => {
                let heap = self.begin(&mut lines);
                self.merge(heap, &mut lines)
            }
            Some(heap) => self.merge(heap, &mut lines),
            None => self.follow(&mut lines),
        };
        (self, Round { lines, more })
    }

    fn selected_tasks(&self) -> Vec<(TaskId, TaskInfo)> {
        let board = &self.readers.board;
        let (service, exited) = (ServiceId::default(), false);
        let without_task = |id| (id, TaskInfo { service, exited });
        match self.selector {
            LogSelector::Task(id) => board
                .get(id)
                .map(|row| {
                    (
                        id,
                        TaskInfo {
                            service: row.service,
                            exited: !row.status.state.is_live(),
                        },
                    )
                })
                .into_iter()
                .collect(),
            LogSelector::Access(id) | LogSelector::Source(id) => vec![without_task(id)],
            LogSelector::Audit => AUDIT_LOGS.map(without_task).into(),
            LogSelector::Service(service) => board
                .of_service(service)
                .into_iter()
                .map(|(id, exited)| (id, TaskInfo { service, exited }))
                .collect(),
        }
    }

    fn open(&self, id: TaskId, query: &Query) -> io::Result<Source> {
        Source::open(log_path(&self.readers.directory, id), query)
    }

    /// Returns lines without an end, after the last round.
    pub fn rest(&mut self) -> Vec<Result<Line>> {
        let ids: Vec<TaskId> = self.tasks.keys().copied().collect();
        let mut lines: Vec<Line> = ids.into_iter().flat_map(|id| self.rest_of(id)).collect();
        lines.sort_by_key(|line| line.time);
        lines.into_iter().map(Ok).collect()
    }

    fn rest_of(&mut self, id: TaskId) -> Vec<Line> {
        let Self {
            tasks,
            query,
            readers,
            ..
        } = self;
        let Some(task) = tasks.get_mut(&id) else {
            return Vec::new();
        };
        let (node, service) = (readers.node, task.service);
        let lines = task
            .source
            .rest()
            .into_iter()
            .filter(|line| is_inside(query, line));
        lines
            .map(|line| Line {
                time: line.time,
                stream: line.stream,
                node,
                service,
                task: id,
                text: line.text,
            })
            .collect()
    }

    fn begin(&mut self, out: &mut Vec<Result<Line>>) -> BinaryHeap<Reverse<(Time, TaskId)>> {
        for (id, wanted) in self.selected_tasks() {
            match self.open(id, &self.query) {
                Ok(source) => drop(self.tasks.insert(
                    id,
                    Task {
                        service: wanted.service,
                        source,
                        lines: VecDeque::new(),
                    },
                )),
                Err(error) => out.push(Err(unreadable(id, &error))),
            }
        }
        let ids: Vec<TaskId> = self.tasks.keys().copied().collect();
        ids.into_iter()
            .filter_map(|id| self.refill(id, out).map(|time| Reverse((time, id))))
            .collect()
    }

    /// Returns the time of the task's next line, reading from its file if necessary.
    fn refill(&mut self, id: TaskId, out: &mut Vec<Result<Line>>) -> Option<Time> {
        let size = (self.readers.round / self.tasks.len().max(1)).clamp(CHUNK.0, CHUNK.1);
        loop {
            if let Some(line) = self.tasks.get(&id)?.lines.front() {
                return Some(line.time);
            }
            if self.read(id, size, out)? == 0 {
                return None;
            }
        }
    }

    /// Reads one chunk of a task's log. Returns the number of bytes; none if the file cannot be
    /// read.
    fn read(&mut self, id: TaskId, size: usize, out: &mut Vec<Result<Line>>) -> Option<usize> {
        let Self {
            tasks,
            query,
            readers,
            ..
        } = self;
        let task = tasks.get_mut(&id)?;
        match task.source.read(size, query) {
            Ok(Chunk { lines, bytes }) => {
                // As in docker, the first line after `until` ends the log.
                if lines
                    .iter()
                    .any(|line| query.until.is_some_and(|until| line.time > until))
                {
                    task.source.stop();
                }
                let inside = lines.into_iter().filter(|line| is_inside(query, line));
                let (node, service) = (readers.node, task.service);
                task.lines.extend(inside.map(|line| Line {
                    time: line.time,
                    stream: line.stream,
                    node,
                    service,
                    task: id,
                    text: line.text,
                }));
                Some(bytes)
            }
            Err(error) => {
                tasks.remove(&id);
                out.push(Err(unreadable(id, &error)));
                None
            }
        }
    }

    fn merge(
        &mut self,
        mut heap: BinaryHeap<Reverse<(Time, TaskId)>>,
        out: &mut Vec<Result<Line>>,
    ) -> bool {
        let mut bytes = 0;
        while bytes < self.readers.round {
            let Some(Reverse((_, id))) = heap.pop() else {
                if self.query.follow {
                    self.tasks
                        .values_mut()
                        .for_each(|task| task.source.follow());
                }
                self.next = Some(TaskId::default());
                // Lines written while the history was returned, possibly over many rounds, are read
                // before the query can end.
                return self.query.follow;
            };
            if let Some(line) = self
                .tasks
                .get_mut(&id)
                .and_then(|task| task.lines.pop_front())
            {
                bytes += line.text.len() + size_of::<Line>();
                out.push(Ok(line));
            }
            heap.extend(self.refill(id, out).map(|time| Reverse((time, id))));
        }
        self.history = Some(heap);
        true
    }

    fn follow(&mut self, out: &mut Vec<Result<Line>>) -> bool {
        // Determined before reading: the log of an exited task is complete by now.
        let leaving = self.hold.pending_removals();
        let wanted: BTreeMap<TaskId, TaskInfo> = self.selected_tasks().into_iter().collect();
        // The logs of tasks added later are read from their beginning.
        let whole = Query {
            tail: None,
            ..self.query.clone()
        };
        for (id, TaskInfo { service, .. }) in &wanted {
            if !self.tasks.contains_key(id) {
                match self.open(*id, &whole) {
                    Ok(mut source) => {
                        source.follow();
                        drop(self.tasks.insert(
                            *id,
                            Task {
                                service: *service,
                                source,
                                lines: VecDeque::new(),
                            },
                        ));
                    }
                    Err(error) => out.push(Err(unreadable(*id, &error))),
                }
            }
        }
        let first = self.next.unwrap_or_default();
        let ids: Vec<TaskId> = self
            .tasks
            .range(first..)
            .chain(self.tasks.range(..first))
            .map(|(id, _)| *id)
            .collect();
        let mut bytes = 0;
        let mut fresh = Vec::new();
        let mut stopped_at = None;
        for id in ids {
            if bytes >= self.readers.round {
                stopped_at = Some(id);
                break;
            }
            let taken = self.read(id, CHUNK.1, out).unwrap_or_default();
            bytes += taken;
            fresh.extend(
                self.tasks
                    .get_mut(&id)
                    .into_iter()
                    .flat_map(|task| task.lines.drain(..)),
            );
            if taken > 0 || wanted.get(&id).is_some_and(|task| !task.exited) {
                continue;
            }
            fresh.extend(self.rest_of(id));
            if leaving.contains(&id) {
                self.hold.finish(id);
            }
            if !wanted.contains_key(&id) {
                self.tasks.remove(&id);
            }
        }
        // Tasks whose logs cannot be read.
        leaving
            .iter()
            .filter(|id| !self.tasks.contains_key(id))
            .for_each(|id| self.hold.finish(*id));
        fresh.sort_by_key(|line| line.time);
        out.extend(fresh.into_iter().map(Ok));
        self.next = Some(stopped_at.unwrap_or_default());
        bytes > 0
    }
}

fn is_inside(query: &Query, line: &LogLine) -> bool {
    query.since.is_none_or(|since| line.time >= since)
        && query.until.is_none_or(|until| line.time <= until)
}

fn unreadable(task: TaskId, error: &io::Error) -> Error {
    Error::internal(format!("cannot read the log of task {task}: {error}"))
}
