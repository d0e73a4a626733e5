//! The planned absence of a home or of a standby: a stop of the daemon, a shutdown, or the exit from the swarm.
//!
//! A home tells its standby first that it is about to go. Once its tasks are stopped or fenced, it sends a last
//! snapshot, and says that this was the last one.
//! Invariant: a standby takes over from a home that has signed off with all changes, or not at all.

use super::super::{State, Volumes};
use super::{Refusal, Shipping};
use std::io;
use std::time::Duration;
use wsw_api::NodeId;
use wsw_api::id::JobId;
use wsw_api::presence::Goodbye;
use wsw_api::time::Nanos;
use wsw_api::volume::lease::Parting;

/// Wait for the standbys to note that the home goes.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(2);
/// Wait for the leader to end the protection.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// Waits for the last changes. A daemon that stops may be back in a moment; systemd allows 90 seconds for a shutdown.
const LAST_CHANGES_TIMEOUT: Duration = Duration::from_secs(60);
const RESTART_TIMEOUT: Duration = Duration::from_secs(5);

/// How far a home has come with one standby.
#[derive(Debug, Default)]
pub(super) struct Farewell {
    /// What the standby is to note, and what it has noted.
    pub parting: Option<Parting>,
    noted: Option<Parting>,
    /// The fences are to stay closed. The standby then waits this long for the home.
    pub sealed: Option<Nanos>,
    /// Ticket of the last snapshot.
    pub ticket: Option<u64>,
    /// The home gives up the protection instead.
    pub is_releasing: bool,
}

impl State {
    fn shippings(&mut self) -> impl Iterator<Item = &mut Shipping> {
        self.standbys.shipping.values_mut()
    }

    /// Takes the next step with a standby whose fences are closed for good.
    pub(super) fn send_last_changes(&mut self, id: JobId) -> Option<()> {
        let own = &self.standbys.shipping.get(&id)?.farewell;
        let (wait, ticket) = (own.sealed?, own.ticket);
        let ticket = ticket.or_else(|| self.ask_standby(id, true))?;
        let own = self.standbys.shipping.get_mut(&id)?;
        own.farewell.ticket = Some(ticket);
        if own.done >= ticket {
            own.farewell.parting = Some(Parting::Completed(wait));
        }
        Some(())
    }
}

impl Volumes {
    /// Tells the standbys that this node goes, and notes it for its own copies. If the tasks run on, or a standby does
    /// not answer, the protection ends instead. [`Self::hand_over`] follows.
    pub async fn sign_off(&self, why: Goodbye) {
        let replicas = Vec::from_iter(self.lock().standbys.replicas.values().cloned());
        for replica in replicas {
            if let Err(error) = replica.sign_off() {
                tracing::warn!(%error, "cannot note that a standby goes");
            }
        }

        for own in self.lock().shippings() {
            own.farewell.parting = own.standby.knows_partings.then_some(Parting::Announced);
        }
        self.signals.replicated.notify_waiters();
        let is_noted = |own: &mut Shipping| own.farewell.noted == own.farewell.parting;
        self.await_standbys(ANNOUNCE_TIMEOUT, |state| state.shippings().all(is_noted))
            .await;

        for own in self.lock().shippings() {
            own.farewell.is_releasing = why == Goodbye::Restarting || own.farewell.noted.is_none();
        }
        self.signals.standbys.notify_one();
        let is_released = |state: &mut State| {
            let armed = state.armed_standbys();
            (state.shippings())
                .all(|it| !it.farewell.is_releasing || !armed.contains(&it.standby.id))
        };
        if !self.await_standbys(RELEASE_TIMEOUT, is_released).await {
            tracing::warn!(
                "no leader has ended the protection of volumes; their tasks are silent until the daemon returns"
            );
        }
    }

    /// Closes the fences for good, and sends the last changes. Tasks that run on without a fence have no last ones.
    pub async fn hand_over(&self, why: Goodbye) {
        {
            let mut state = self.lock();
            let armed = state.armed_standbys();
            for own in state.shippings().filter(|it| it.farewell.noted.is_some()) {
                let window = own.standby.window.unwrap_or_default();
                own.farewell.sealed = match why {
                    Goodbye::Restarting => armed.contains(&own.standby.id).then_some(window),
                    Goodbye::ShuttingDown => Some(window),
                    Goodbye::Leaving => Some(0),
                };
            }
        }
        self.signals.standbys.notify_one();

        let is_open = |own: &Shipping| {
            own.farewell.sealed.is_some()
                && !matches!(own.farewell.noted, Some(Parting::Completed(_)))
        };
        let limit = match why {
            Goodbye::Restarting => RESTART_TIMEOUT,
            Goodbye::ShuttingDown | Goodbye::Leaving => LAST_CHANGES_TIMEOUT,
        };
        let is_reachable =
            |own: &Shipping| own.is_connected && !matches!(own.refusal, Some(Refusal::Silent(_)));
        let is_over =
            |state: &mut State| !state.shippings().any(|it| is_open(it) && is_reachable(it));
        self.await_standbys(limit, is_over).await;
        for own in self.lock().shippings().filter(|it| is_open(it)) {
            tracing::warn!(volumes = ?own.standby.volumes, "the standby lacks the last changes, so it will not take over by itself");
        }
    }

    /// Returns what a standby is to note with its next lease.
    pub fn parting(&self, id: JobId) -> Option<Parting> {
        self.lock().standbys.shipping.get(&id)?.farewell.parting
    }

    /// Records what a standby has noted, and waits until there is more to tell it, or for the limit.
    pub async fn rest_after(&self, id: JobId, noted: Option<Parting>, limit: Duration) {
        if let Some(own) = self.lock().standbys.shipping.get_mut(&id) {
            own.farewell.noted = noted;
        }
        self.signals.replicated.notify_waiters();
        let has_news = |state: &mut State| {
            (state.standbys.shipping.get(&id)).is_some_and(|it| it.farewell.parting != noted)
        };
        self.await_standbys(limit, has_news).await;
    }

    /// Answers a node's request for a lease, after its parting is on disk. Blocking.
    pub fn grant_lease(
        &self,
        id: JobId,
        to: NodeId,
        parting: Option<Parting>,
    ) -> io::Result<Result<(), Refusal>> {
        let replica = self.lock().standbys.replicas.get(&id).cloned();
        replica.map_or(Ok(Err(Refusal::NoCopy)), |it| it.grant(to, parting))
    }
}
