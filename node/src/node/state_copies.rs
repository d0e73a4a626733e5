//! The copies of the swarm's state that a manager keeps on its own disk: one of each day, one after volumes have got
//! other homes, and one when the last manager leaves.
//!
//! Invariant: no daily copy outlasts its node's role or the unlock key with which it was made. It has the swarm's keys.

use super::Node;
use crate::host;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Weak;
use std::time::Duration;
use std::{fs, io};
use tokio::time::{Instant, sleep, sleep_until};
use wsw_api::id::ClusterId;
use wsw_api::time::HOUR;
use wsw_api::unlock::UnlockKey;
use wsw_api::{Error, Result};
use wsw_archive::files;
use wsw_manager::Manager;
use wsw_planner::backups;
use wsw_settings::{STATE_COPIES, left_swarm};

const DAYS_KEPT: usize = 7;
/// Wait for the first copy, so that it does not compete with the start.
const FIRST_DELAY: Duration = Duration::from_secs(60);
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// Least pause between two looks at the state.
const CHANGE_INTERVAL: Duration = Duration::from_secs(1);
/// File among the daily copies with a digest of their unlock key.
const SEAL: &str = "seal";
/// The copy among them that knows the current homes of volumes.
const LATEST: &str = "latest.backup";

fn daily(data_root: &Path, cluster: ClusterId) -> PathBuf {
    data_root.join(STATE_COPIES).join(cluster.to_string())
}

fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    let directory = path.parent().unwrap_or(path);
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)?;
    files::write_synced(path, content, 0o600)
}

/// Deletes the daily copies of a swarm. Blocking.
pub(super) fn remove(data_root: &Path, cluster: ClusterId) {
    match fs::remove_dir_all(daily(data_root, cluster)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            tracing::warn!(%error, "cannot delete the copies of the state");
        }
        _ => {}
    }
}

fn seal(key: Option<&UnlockKey>) -> io::Result<Vec<u8>> {
    let digest = ring::digest::digest(&ring::digest::SHA256, &serde_json::to_vec(&key)?);
    Ok(digest.as_ref().to_vec())
}

/// Deletes all but the latest copies. That of today stays, whatever dates a wrong clock has given to others.
fn trim(directory: &Path, today: &Path) -> io::Result<()> {
    let all = fs::read_dir(directory)?.flatten().map(|it| it.path());
    let is_earlier = |it: &PathBuf| it != today && !it.ends_with(SEAL) && !it.ends_with(LATEST);
    let mut others = Vec::from_iter(all.filter(is_earlier));
    others.sort();
    others
        .iter()
        .rev()
        .skip(DAYS_KEPT - 1)
        .try_for_each(fs::remove_file)
}

/// Makes the daily copies. Runs until it is dropped.
pub(super) async fn keep(node: Weak<Node>, manager: Manager) {
    let key = || {
        manager
            .store()
            .cluster()
            .and_then(|it| it.unlock_key.clone())
    };
    let (mut applied, mut next, mut sealed_with) =
        (manager.applied(), Instant::now() + FIRST_DELAY, key());
    let mut saved_homes = None;
    loop {
        tokio::select! {
            () = sleep_until(next) => next = Instant::now() + CHECK_INTERVAL,
            Ok(()) = applied.changed() => {
                sleep(CHANGE_INTERVAL).await;
                if key() == sealed_with {
                    continue;
                }
            }
        }
        sealed_with = key();
        let Some(node) = node.upgrade() else { return };
        let homes = Some(backups::homes(&manager.store()));
        let saving = node.save_daily(
            manager.cluster_id(),
            sealed_with.as_ref(),
            homes != saved_homes,
        );
        match Box::pin(saving).await {
            Ok(()) => saved_homes = homes,
            Err(error) => tracing::warn!(
                error = format!("{error:#}"),
                "cannot save a copy of the state"
            ),
        }
    }
}

impl Node {
    async fn save_daily(
        &self,
        cluster: ClusterId,
        key: Option<&UnlockKey>,
        has_new_homes: bool,
    ) -> anyhow::Result<()> {
        let (directory, seal) = (daily(&self.paths.data_root, cluster), seal(key)?);
        if tokio::fs::read(directory.join(SEAL)).await.ok().as_ref() != Some(&seal) {
            remove(&self.paths.data_root, cluster);
        }
        let days = host::now().0 / (24 * HOUR);
        let date =
            (time::OffsetDateTime::UNIX_EPOCH + time::Duration::days(days.try_into()?)).date();
        let today = directory.join(format!("{date}.backup"));
        let is_new_day = !today.exists();
        if !is_new_day && !has_new_homes {
            return Ok(());
        }

        let state = self.backup().await?;
        let save = move || {
            write(&directory.join(SEAL), &seal)?;
            write(&directory.join(LATEST), &state)?;
            if is_new_day {
                write(&today, &state)?;
            }
            trim(&directory, &today)
        };
        Ok(files::blocking(save).await??)
    }

    /// Saves the state before the only manager leaves with it.
    pub(super) async fn save_before_leaving(&self, manager: &Manager) -> Result<()> {
        if manager.store().managers().count() != 1 || !manager.leads() {
            return Ok(());
        }
        let (state, path) = (
            self.backup().await?,
            left_swarm(&self.paths.data_root, &manager.cluster_id().to_string()),
        );
        let target = path.clone();
        files::blocking(move || write(&target, &state))
            .await?
            .map_err(|error| {
                Error::internal(format!(
                    "the swarm's state would be lost, because {} cannot be written: {error}; remove the cause, such as a full disk, and try again",
                    path.display()
                ))
            })
    }
}
