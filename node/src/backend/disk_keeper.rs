//! The keeper of the disk. When free space falls below the [headroom](Space::headroom), what can be made again gives
//! way: the build cache, then compiled code, then unused images. Old logs go last, and only near the reserve.
//!
//! Never: deletes a volume, an image with a tag, or the log that a task writes to.

use super::DaemonBackend;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use wsw_api::time::{HOUR, MINUTE, Nanos};
use wsw_archive::files;
use wsw_archive::space::Space;
use wsw_worker::logs::paths;

/// Interval at which unused images are removed while there is room; each stays for an hour anyway.
const SWEEP_INTERVAL: Duration = Duration::from_secs(600);
/// Time that an image without a tag is kept after its last use: long enough for a rollback, a restart, or a stack
/// that is removed and deployed again.
const UNUSED_FOR: Nanos = HOUR;
/// The same on a disk that is short of space.
const SHORT_GRACE: Nanos = MINUTE;
/// Bytes a second at which a disk may fill up. The next look comes before that could use the headroom.
const FASTEST_WRITER: u64 = 200 << 20;
const LOOK_INTERVALS: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(30));
/// A disk that stays short is searched again after this time, or when this part of its reserve has been written.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
const RETRY_FRACTION: u64 = 4;

fn is_short(path: &Path) -> bool {
    Space::of(path).is_ok_and(|it| it.free < it.headroom())
}

/// Returns the time until the next look at a disk. Below the headroom, the reserve is the next mark.
fn rest(space: Space) -> Duration {
    let spare = space.free.checked_sub(space.headroom());
    let spare = spare.unwrap_or_else(|| space.free.saturating_sub(space.reserve()) / 2);
    Duration::from_secs(spare / FASTEST_WRITER).clamp(LOOK_INTERVALS.0, LOOK_INTERVALS.1)
}

impl DaemonBackend {
    /// Keeps the disk, as long as the backend exists.
    pub fn keep_disk(self: &Arc<Self>) {
        let backend = Arc::downgrade(self);
        tokio::spawn(async move {
            // The tasks of the previous daemon process need their images and their code.
            backend.upgrade()?.node.containers().execs_adopted().await;
            let (mut swept, mut searched) = (Instant::now(), None::<(Instant, u64)>);
            while let Some(backend) = backend.upgrade() {
                let root = &backend.node.paths.data_root;
                let space = Space::of(root).ok();
                let is_due = |space: &Space| {
                    let has_shrunk = |free: u64| {
                        free.saturating_sub(space.free) >= space.reserve() / RETRY_FRACTION
                    };
                    space.free < space.headroom()
                        && searched.is_none_or(|(at, free)| {
                            at.elapsed() >= RETRY_INTERVAL || has_shrunk(free)
                        })
                };
                if let Some(space) = space.filter(is_due) {
                    Box::pin(backend.make_room(space)).await;
                    searched = Space::of(root)
                        .ok()
                        .map(|it| (Instant::now(), it.free.min(it.headroom())));
                } else if swept.elapsed() >= SWEEP_INTERVAL {
                    Box::pin(backend.sweep(UNUSED_FOR)).await;
                    swept = Instant::now();
                }
                drop(backend);
                sleep(space.map_or(LOOK_INTERVALS.1, rest)).await;
            }
            Some(())
        });
    }

    async fn make_room(&self, space: Space) {
        let root = &self.node.paths.data_root;
        if root.join("build").exists()
            && let Ok(builder) = self.node.builder().await
            && let Err(error) = builder.give_way(space.headroom()).await
        {
            tracing::warn!(%error, "cannot shrink the build cache");
        }
        if is_short(root) {
            self.node.runtime.images().prune_code(None);
        }
        if is_short(root) {
            self.sweep(SHORT_GRACE).await;
        }
        let logs = root.join(paths::LOGS);
        // An error means that the daemon is shutting down.
        let _ = files::blocking(move || remove_old_logs(&logs)).await;
    }
}

/// Deletes the oldest parts of logs until the disk has twice its reserve. Blocking.
fn remove_old_logs(logs: &Path) {
    let is_tight = || Space::of(logs).is_ok_and(|it| it.free < 2 * it.reserve());
    if !is_tight() {
        return;
    }
    let parts = paths::old_parts(logs);
    for part in parts.iter().take_while(|_| is_tight()) {
        if std::fs::remove_file(part).is_ok() {
            tracing::info!(log = %part.display(), "deleted an old part of a log for its space");
        }
    }
}
