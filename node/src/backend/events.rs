//! Events for `docker events`: those of the cluster, of this node's tasks and standalone containers,
//! and of its images and volumes, merged into one stream.
//!
//! Owns: the merging.
//! Invariants: past events come first, ordered by time; each source keeps a limited number of them,
//! and a reader that is too slow loses the oldest, as with dockerd; a stream continues when the
//! node joins or leaves a swarm or changes its role.
//! Never: creates an event.

use crate::node::Node;
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt};
use std::collections::VecDeque;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, watch};
use wsw_api::Time;
use wsw_api::event::{Event, MAX_BACKLOG, TaskEvent};
use wsw_dockerapi::task_event;
use wsw_manager::Manager;
use wsw_worker::Worker;

/// Streams the events since a moment; without one, only new events.
pub fn merged(node: &Node, since: Option<Time>) -> BoxStream<'static, Event> {
    let (mut past, own) = node.local_events.subscribe();
    let containers = Subscription::new(
        node.standalones.events().subscribe(),
        since,
        |event| event.at,
        task_event,
    );
    past.extend(containers.kept);
    let containers = live(containers.next).map(|event| task_event(&event));
    let mut all = vec![live(own).boxed(), containers.boxed()];
    let mut workers = node.workers.subscribe();
    let (kept, position) = position_after(
        workers
            .borrow_and_update()
            .as_ref()
            .map(|worker| of_tasks(worker, since)),
    );
    all.push(following(workers, position, of_tasks, task_event).boxed());
    past.extend(kept);
    let mut managers = node.managers.subscribe();
    let (kept, position) = position_after(
        managers
            .borrow_and_update()
            .as_ref()
            .map(|manager| of_cluster(manager, since)),
    );
    all.push(following(managers, position, of_cluster, Event::clone).boxed());
    past.extend(kept);
    match since {
        Some(since) => past.retain(|event| event.time >= since),
        None => past.clear(),
    }
    past.sort_by_key(|event| event.time);
    // Events that are available at once are ordered by time across all sources.
    let coming = stream::select_all(all)
        .ready_chunks(MAX_BACKLOG)
        .flat_map(|mut events| {
            events.sort_by_key(|event| event.time);
            stream::iter(events)
        });
    stream::iter(past).chain(coming).boxed()
}

/// Past events of a source, and its receiver for new ones.
struct Subscription<T> {
    kept: Vec<Event>,
    /// Time of the newest past event, wanted or not.
    newest: Time,
    next: broadcast::Receiver<T>,
}

impl<T> Subscription<T> {
    /// Converts only the wanted events: conversion to Docker's form takes far longer than keeping
    /// them.
    fn new(
        (kept, next): (Vec<T>, broadcast::Receiver<T>),
        since: Option<Time>,
        time: fn(&T) -> Time,
        event: impl Fn(&T) -> Event,
    ) -> Self {
        let newest = kept.iter().map(time).max().unwrap_or_default();
        let wanted = kept
            .iter()
            .filter(|one| since.is_some_and(|since| time(one) >= since));
        Self {
            kept: wanted.map(event).collect(),
            newest,
            next,
        }
    }
}

fn of_tasks(worker: &Worker, since: Option<Time>) -> Subscription<TaskEvent> {
    Subscription::new(
        worker.events().subscribe(),
        since,
        |event| event.at,
        task_event,
    )
}

fn of_cluster(manager: &Manager, since: Option<Time>) -> Subscription<Event> {
    Subscription::new(
        manager.events(Some(Time(0))),
        since,
        |event| event.time,
        Event::clone,
    )
}

/// Time up to which a reader has received events, and the receiver for the next ones.
type Position<T> = (Time, Option<broadcast::Receiver<T>>);

/// Splits a subscription into past events and position; without a source the position is now.
fn position_after<T>(subscription: Option<Subscription<T>>) -> (Vec<Event>, Position<T>) {
    match subscription {
        Some(Subscription { kept, newest, next }) => (kept, (newest, Some(next))),
        None => (Vec::new(), (crate::host::now(), None)),
    }
}

/// State of one reader.
struct Follower<S, T> {
    sources: watch::Receiver<Option<S>>,
    current: Option<broadcast::Receiver<T>>,
    /// Events that are to be delivered next.
    missed: VecDeque<Event>,
    /// Time of the last delivered event.
    last: Time,
    /// Time of the last event before the current source. A manager that starts again repeats old
    /// events while it catches up.
    before: Time,
}

/// Streams events from the current source. When the source is replaced, continues with the new one
/// and skips events already sent.
fn following<S, T>(
    sources: watch::Receiver<Option<S>>,
    (last, current): Position<T>,
    subscribe: fn(&S, Option<Time>) -> Subscription<T>,
    event: fn(&T) -> Event,
) -> impl Stream<Item = Event> + Send
where
    S: Send + Sync + 'static,
    T: Clone + Send + 'static,
{
    let begin = Follower {
        sources,
        current,
        missed: VecDeque::new(),
        last,
        before: Time::default(),
    };
    stream::unfold(begin, move |mut at| async move {
        loop {
            if let Some(event) = at.missed.pop_front() {
                at.last = at.last.max(event.time);
                return Some((event, at));
            }
            let received = match &mut at.current {
                Some(current) => current.recv().await,
                None => {
                    at.sources.changed().await.ok()?;
                    Err(RecvError::Closed)
                }
            };
            match received {
                Ok(next) => at
                    .missed
                    .extend(Some(event(&next)).filter(|event| event.time > at.before)),
                Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => {
                    at.before = at.last;
                    let (kept, (_, current)) = position_after(
                        at.sources
                            .borrow_and_update()
                            .as_ref()
                            .map(|source| subscribe(source, Some(at.before))),
                    );
                    at.missed
                        .extend(kept.into_iter().filter(|event| event.time > at.before));
                    at.current = current;
                }
            }
        }
    })
}

fn live<T: Clone + Send + 'static>(
    receiver: broadcast::Receiver<T>,
) -> impl Stream<Item = T> + Send {
    stream::unfold(receiver, |mut receiver| async move {
        loop {
            match receiver.recv().await {
                Ok(event) => return Some((event, receiver)),
                Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return None,
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;
    use wsw_api::event::{Action, Kind};

    #[test]
    fn converts_only_wanted_events() {
        let converted = Cell::new(0);
        let convert = |time: &u64| {
            converted.set(converted.get() + 1);
            Event {
                time: Time(*time),
                kind: Kind::Container,
                action: Action::Start,
                id: String::new(),
                detail: String::new(),
                stack: None,
                attributes: Default::default(),
            }
        };
        let subscribe = |since| {
            Subscription::new(
                ((0..1_000).collect(), broadcast::channel(1).1),
                since,
                |time| Time(*time),
                convert,
            )
        };
        let live = subscribe(None);
        assert_eq!(
            (live.kept.len(), live.newest, converted.get()),
            (0, Time(999), 0)
        );
        let recent = subscribe(Some(Time(990)));
        assert_eq!(
            (recent.kept.len(), recent.newest, converted.get()),
            (10, Time(999), 10)
        );
    }
}
