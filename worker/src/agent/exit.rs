//! The ways in which the agent ends: with the daemon, with the machine, and when the node leaves the swarm.
//! Also the end of its work when the node is removed.

use super::AgentLoop;
use std::time::Duration;
use tokio::sync::oneshot;
use wsw_api::feature::Feature;
use wsw_api::session::{Assignments, Goodbye, WorkerFrame};
use wsw_ingress::ports;

/// Time limit for sending the last frame to a leader that does not read.
const GOODBYE_TIMEOUT: Duration = Duration::from_secs(1);
/// Time limit for stopping all tasks when the node leaves: SIGKILL takes effect at once or not at
/// all.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(30);
/// Time limit for the last write when the daemon stops.
const LAST_WRITE_TIMEOUT: Duration = Duration::from_secs(5);

impl AgentLoop {
    async fn goodbye(&mut self, why: Goodbye) {
        let Some(link) = self.link.take() else { return };
        if tokio::time::timeout(GOODBYE_TIMEOUT, link.tx.send(WorkerFrame::Goodbye(why)))
            .await
            .is_err()
        {
            tracing::debug!("leader did not receive the goodbye in time");
        }
        self.agent.connected.send_replace(false);
    }

    /// Applies what the leader would assign to a node that it has removed: nothing. The tasks stop, and
    /// what was stored for them is deleted.
    pub(super) fn removed(&mut self) {
        if std::mem::replace(&mut self.is_removed, true) {
            return;
        }
        tracing::warn!("this node was removed from the swarm; stopping its tasks");
        let mut nothing = Assignments {
            complete: true,
            ..Assignments::default()
        };
        nothing.networks.complete = true;
        self.assign(nothing);
    }

    pub(super) async fn stop(mut self, done: oneshot::Sender<()>) {
        self.goodbye(Goodbye::Restarting).await;
        self.agent.gateway.stop().await;
        self.agent.tasks.store_dependencies();
        // A failed write is repaired by the next daemon process with its first change.
        let _ = tokio::time::timeout(LAST_WRITE_TIMEOUT, self.last_write()).await;
        self.agent.ingress.stop().await;
        let _ = done.send(());
    }

    /// Published ports stay open meanwhile: they lead to other nodes, too.
    pub(super) async fn shut_down(mut self, done: oneshot::Sender<()>) {
        let is_known =
            (self.link.as_ref()).is_some_and(|link| link.session.knows(Feature::Shutdown));
        self.goodbye(if is_known {
            Goodbye::ShuttingDown
        } else {
            Goodbye::Restarting
        })
        .await;
        let tasks = &mut self.agent.tasks;
        tasks.store_dependencies();
        let grace = tasks.stop_all();
        if tokio::time::timeout(grace.saturating_add(LEAVE_TIMEOUT), tasks.store_exits())
            .await
            .is_err()
        {
            tracing::error!("tasks did not exit in time");
        }
        let _ = tokio::time::timeout(LAST_WRITE_TIMEOUT, self.last_write()).await;
        self.agent.gateway.retire().await;
        self.agent.ingress.stop().await;
        let _ = done.send(());
    }

    async fn last_write(&mut self) {
        let tasks = &mut self.agent.tasks;
        tasks.start_write();
        while tasks.disk.is_writing() {
            let written = tasks.disk.write_done().await;
            if written.error.is_some() {
                return;
            }
            tasks.start_write();
        }
    }

    pub(super) async fn leave(mut self, done: oneshot::Sender<()>) {
        self.goodbye(Goodbye::Leaving).await;
        self.agent.ingress.set(ports::Table::default());
        self.agent.gateway.retire().await;
        let tasks = &mut self.agent.tasks;
        let limit = tasks.longest_grace().saturating_add(LEAVE_TIMEOUT);
        // The rest is killed.
        let _ = tokio::time::timeout(limit, tasks.stop_writers()).await;
        tasks.kill_all();
        if tokio::time::timeout(LEAVE_TIMEOUT, tasks.drivers_done())
            .await
            .is_err()
        {
            tracing::error!("tasks did not exit in time; the next start stops them");
        }
        let _ = tokio::time::timeout(LAST_WRITE_TIMEOUT, self.last_write()).await;
        self.agent.ingress.stop().await;
        self.agent.tasks.wipe().await;
        let _ = done.send(());
    }
}
