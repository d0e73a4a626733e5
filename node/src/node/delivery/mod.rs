//! The leader's work for sources and followed tags.
//!
//! ```text
//! timer, webhook, user ──> source ──git──> attempt ──> checkout ──> child: wsw deploy ──API──> release
//! schedule ──────────────> images ──registry──> backups ─────────────────────────────────────> release
//! ```
//! Owns: one task for each source that is not paused, while this manager leads.
//! Never: reads a project in the daemon, since its files can name any path.

mod checkout;
mod child;
mod default_branch;
mod images;
mod log;
mod source;

pub use child::confine;

use super::Node;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore};
use tokio_util::task::AbortOnDropHandle;
use wsw_api::id::SourceId;
use wsw_api::outside::Outside;
use wsw_api::source::{Settings, Source};
use wsw_manager::Manager;

/// Repositories that are asked at a time.
const MAX_REQUESTS: usize = 8;
/// Interval of checks that this manager still leads, and least pause between two looks at the state.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const CHANGE_INTERVAL: Duration = Duration::from_millis(50);

/// What the tasks of all sources share.
struct Shared {
    node: Weak<Node>,
    manager: Manager,
    requests: Semaphore,
    /// One build at a time, so that tasks keep most of the machine.
    builds: Semaphore,
}

/// The task of one source.
struct Follower {
    /// As the task has found them; it is replaced when they change.
    settings: Settings,
    /// Version of the source that was seen last.
    version: u64,
    hint: Arc<Notify>,
    _task: AbortOnDropHandle<()>,
}

/// Runs until it is dropped.
pub(super) async fn keep(node: Weak<Node>, manager: Manager) {
    let shared = Arc::new(Shared {
        node,
        manager,
        requests: Semaphore::new(MAX_REQUESTS),
        builds: Semaphore::new(1),
    });
    tokio::join!(keep_sources(&shared), images::keep(&shared));
}

async fn keep_sources(shared: &Arc<Shared>) -> Option<()> {
    let manager = &shared.manager;
    checkout::remove_all(&shared.node.upgrade()?.paths).await;
    let (mut applied, mut webhooks) = (manager.applied(), manager.webhooks());
    let (mut followers, mut logs) = (BTreeMap::<SourceId, Follower>::new(), None);
    loop {
        applied.mark_unchanged();
        let view = manager.store();
        let all = log::wanted(&view);
        if view.cluster().is_some() && logs.as_ref() != Some(&all) {
            log::remove_others(&shared.node.upgrade()?.paths, &all);
        }
        let (has_sources, leads) = (
            view.sources().len() > 0,
            manager.leads() && view.allows(Outside::Sources),
        );
        logs = view.cluster().map(|_| all);
        let mut earlier = std::mem::take(&mut followers);
        for source in view.sources().filter(|source| leads && !source.is_paused) {
            let follower = Follower::of(shared, source, earlier.remove(&source.id));
            followers.insert(source.id, follower);
        }
        drop((earlier, view));
        tokio::time::sleep(CHANGE_INTERVAL).await;
        tokio::select! {
            changed = applied.changed() => changed.ok()?,
            () = tokio::time::sleep(CHECK_INTERVAL), if has_sources => {}
            Ok(first) = webhooks.recv() => {
                let called = [first].into_iter().chain(std::iter::from_fn(|| webhooks.try_recv().ok()));
                called.filter_map(|id| followers.get(&id)).for_each(|it| it.hint.notify_one());
            }
        }
    }
}

impl Follower {
    /// Keeps the task that the source has, and wakes it for a user's request; or starts another one.
    fn of(shared: &Arc<Shared>, source: &Source, known: Option<Self>) -> Self {
        // The task itself stores the first keys of a server.
        let settings = Settings {
            known_hosts: String::new(),
            ..source.settings.clone()
        };
        if let Some(mut known) = known.filter(|known| known.settings == settings) {
            let is_new = std::mem::replace(&mut known.version, source.version) != source.version;
            if is_new && source.request.is_some() {
                known.hint.notify_one();
            }
            return known;
        }
        let hint = Arc::new(Notify::new());
        let task = source::follow(
            shared.clone(),
            (source.stack.clone(), source.id),
            hint.clone(),
        );
        Self {
            settings,
            version: source.version,
            hint,
            _task: AbortOnDropHandle::new(tokio::spawn(task)),
        }
    }
}
