//! Starts the moves, restores and backups that claims ask of this node.

use super::volume_backups::Users;
use super::{Node, volume_moves};
use std::sync::{Arc, Weak};
use wsw_api::volume::MoveProgress;
use wsw_runtime::volumes::{BackupJob, Outgoing, Volumes};

/// Starts each job in a task of its own, as long as the node exists.
pub(super) async fn keep(node: Weak<Node>, volumes: Volumes) {
    loop {
        let (moves, backups) = volumes.jobs().await;
        let Some(node) = node.upgrade() else { return };
        for moving in moves {
            tokio::spawn(run_move(node.clone(), moving));
        }
        for job in backups {
            tokio::spawn(run_backup(node.clone(), job));
        }
    }
}

async fn run_move(node: Arc<Node>, moving: Outgoing) {
    let (containers, volumes) = (node.containers(), node.runtime.volumes());
    let mut users = moving.users.iter().filter_map(|id| containers.task(*id));
    let done = match (users.find_map(|task| task.standalone), &moving.restore) {
        (Some(user), _) => Err(format!("the standalone container {} uses it", user.name)),
        (None, Some((repository, snapshot))) => {
            // The data is worth having back even if the image is not at hand.
            if let Err(error) = Box::pin(node.runtime.fetch_images(&moving.name)).await {
                tracing::warn!(volume = moving.name, %error, "cannot fetch an image for a restore");
            }
            volumes.restore(&moving, repository, snapshot).await
        }
        (None, None) => volume_moves::send(&node, &moving).await,
    };
    if let Err(reason) = done {
        let volume = &moving.name;
        tracing::warn!(volume, reason, "the move or restore of a volume has failed");
        volumes.report_move(&moving, MoveProgress::failed(&reason));
    }
}

async fn run_backup(node: Arc<Node>, job: BackupJob) {
    let users = Users(node.containers());
    // Before that, tasks of a previous daemon process are not known as users.
    users.0.execs_adopted().await;
    node.runtime.volumes().back_up(job, &users).await;
}
