//! The images that the leader asks this node to fetch ahead, and the answers that are not sent yet.
//!
//! Invariants: a fetch lasts as long as its row. Each list of rows is answered in full, since it may come from a new
//! leader.

use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, Semaphore};
use tokio_util::task::AbortOnDropHandle;
use wsw_api::fetch::{Fetch, FetchKey, FetchProgress};
use wsw_api::runtime::Error;
use wsw_api::session::MAX_FETCH_REPORTS;
use wsw_runtime::Executor;

/// Rows that are fetched at a time.
const AT_ONCE: usize = 16;
/// Pause after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(30);
/// Attempts after a failure that may pass, before the leader hears of it and ends the release.
const SILENT_RETRIES: u32 = 4;

#[derive(Debug)]
struct Row {
    fetch: Arc<Fetch>,
    progress: FetchProgress,
    _work: AbortOnDropHandle<()>,
}

#[derive(Debug, Default)]
struct State {
    rows: BTreeMap<FetchKey, Row>,
    unsent: BTreeSet<FetchKey>,
}

#[derive(Debug)]
pub struct Fetches {
    state: Mutex<State>,
    turns: Arc<Semaphore>,
    /// Notified when there is an answer to send.
    pub answered: Notify,
}

impl Default for Fetches {
    fn default() -> Self {
        Self {
            state: Mutex::default(),
            turns: Arc::new(Semaphore::new(AT_ONCE)),
            answered: Notify::new(),
        }
    }
}

impl Fetches {
    /// Replaces the rows.
    pub fn set(self: &Arc<Self>, wanted: Vec<Arc<Fetch>>, executor: &Arc<dyn Executor>) {
        let mut state = self.state.lock();
        let mut earlier = std::mem::take(&mut state.rows);
        for fetch in wanted {
            let known = earlier.remove(&fetch.key).filter(|it| it.fetch == fetch);
            let row = known.unwrap_or_else(|| Row {
                progress: FetchProgress::BEGUN,
                _work: self.spawn(fetch.clone(), executor.clone()),
                fetch,
            });
            state.rows.insert(row.fetch.key.clone(), row);
        }

        let answered = state
            .rows
            .iter()
            .filter(|it| it.1.progress != FetchProgress::BEGUN);
        state.unsent = answered.map(|it| it.0.clone()).collect();
    }

    fn spawn(
        self: &Arc<Self>,
        fetch: Arc<Fetch>,
        executor: Arc<dyn Executor>,
    ) -> AbortOnDropHandle<()> {
        let (this, turns) = (Arc::downgrade(self), self.turns.clone());
        AbortOnDropHandle::new(tokio::spawn(async move {
            let report = |progress| {
                this.upgrade()
                    .iter()
                    .for_each(|it| it.report(&fetch, &progress))
            };
            for retries in 0.. {
                let turn = turns.acquire().await;
                match executor.fetch(&fetch, &report).await {
                    Ok(()) => return report(FetchProgress::Ready),
                    Err(error @ Error::Temporary(_)) if retries < SILENT_RETRIES => {
                        tracing::warn!(service = fetch.key.service, %error, "cannot fetch an image yet");
                    }
                    Err(error) => report(FetchProgress::Failed(wsw_api::volume::cut(
                        &error.to_string(),
                    ))),
                }
                drop(turn);
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }))
    }

    fn report(&self, fetch: &Fetch, progress: &FetchProgress) {
        let mut state = self.state.lock();
        let row = state.rows.get_mut(&fetch.key);
        if let Some(row) = row.filter(|it| *it.fetch == *fetch && it.progress != *progress) {
            row.progress = progress.clone();
            state.unsent.insert(fetch.key.clone());
            self.answered.notify_one();
        }
    }

    pub fn has_answers(&self) -> bool {
        !self.state.lock().unsent.is_empty()
    }

    /// Takes the answers for one frame.
    pub fn take_answers(&self) -> Vec<(FetchKey, FetchProgress)> {
        let State { rows, unsent } = &mut *self.state.lock();
        let keys = std::iter::from_fn(|| unsent.pop_first()).take(MAX_FETCH_REPORTS);
        let answer = |key| Some((rows.get(&key)?.progress.clone(), key));
        keys.filter_map(answer)
            .map(|(progress, key)| (key, progress))
            .collect()
    }

    pub fn images(&self) -> Vec<String> {
        let state = self.state.lock();
        state.rows.keys().flat_map(|it| it.images.clone()).collect()
    }
}
