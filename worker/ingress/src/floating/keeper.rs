//! The loop that keeps the kernel and the link in step with the lease of one address.
//!
//! Invariants: an address is announced only once the kernel has it. It is reported as held only then, too.

use super::{Orders, Rest, Standings};
use futures_util::future::OptionFuture;
use std::io;
use std::net::IpAddr;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use wsw_api::floating::{Assignment, Lease, Standing};
use wsw_api::time::{Nanos, SECOND};
use wsw_api::{NodeId, Time};
use wsw_runtime::floating::{self as kernel, Place, Wire};

/// Seconds after which the kernel removes the address of a dead daemon: about when its node counts as down.
const LIFETIME: u32 = 3;
/// The same for [`Rest::Lingers`].
const RESTART_LIFETIME: u32 = 60;
/// Time between two looks at the interfaces: of a holder, which then renews the address, and of other nodes.
const RENEWAL_INTERVAL: Nanos = SECOND;
const IDLE_INTERVAL: Nanos = 5 * SECOND;
/// Time for which a node that could not add the address leaves it to others.
const FAILURE_PAUSE: Nanos = 30 * SECOND;

pub(super) struct Keeper {
    node: NodeId,
    address: IpAddr,
    is_routed: bool,
    assignment: Option<Assignment>,
    lease: Lease,
    /// None outside of the subnet; the error says why the node cannot take the address.
    place: Result<Option<Place>, String>,
    wire: Option<Wire>,
    /// Index of the interface that has the address.
    added: Option<u32>,
    start: Instant,
    look_at: Time,
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, String> {
    let done = tokio::task::spawn_blocking(work)
        .await
        .map_err(io::Error::other);
    done.flatten().map_err(|error| error.to_string())
}

impl Keeper {
    pub(super) fn new(node: NodeId, address: IpAddr, added: Option<u32>, is_routed: bool) -> Self {
        Self {
            node,
            address,
            is_routed,
            assignment: None,
            lease: Lease::new(added.is_some()),
            place: Ok(None),
            wire: None,
            added,
            start: Instant::now(),
            look_at: Time(0),
        }
    }

    fn now(&self) -> Time {
        Time(
            self.start
                .elapsed()
                .as_nanos()
                .try_into()
                .unwrap_or(u64::MAX),
        )
    }

    /// Runs until the address is none of the swarm's, or the daemon stops. Returns the address.
    pub(super) async fn run(
        mut self,
        mut orders: watch::Receiver<Orders>,
        reports: watch::Sender<Standings>,
    ) -> IpAddr {
        let address = self.address;
        let report = |standing: Option<Standing>| {
            reports.send_if_modified(|all| {
                let before = match &standing {
                    Some(new) => all.insert(address, new.clone()),
                    None => all.remove(&address),
                };
                before != standing
            })
        };
        let rest = loop {
            let current = orders.borrow_and_update().clone();
            match (current.end, current.assignments.get(&address)) {
                (Some(rest), _) => break rest,
                (None, None) if current.is_complete => break Rest::Goes,
                (None, Some(new)) => self.assign(*new),
                (None, None) => {}
            }
            let wake = self.step(current.has_leader).await;
            report(self.standing(current.is_leaving));
            let link = self
                .wire
                .as_ref()
                .zip(self.place.as_ref().ok().and_then(Option::as_ref));
            tokio::select! {
                biased;
                changed = orders.changed() => if changed.is_err() { return address },
                () = sleep_until(self.start + Duration::from_nanos(wake.0)) => {}
                Some(heard) = OptionFuture::from(link.map(|(wire, place)| wire.hear(place))) => {
                    self.lease.hear(heard, current.has_leader, self.now());
                }
            }
        };
        let index = self.added.filter(|_| rest != Rest::Goes);
        let seconds = (rest == Rest::Lingers).then_some(RESTART_LIFETIME);
        if let Err(error) = self.set(index, seconds).await {
            tracing::warn!(%address, error, "cannot change a floating address");
        }
        report(None);
        address
    }

    fn assign(&mut self, new: Assignment) {
        let (before, now) = (self.assignment.replace(new), self.now());
        if before != Some(new) {
            self.lease.assign(new.duty(before.as_ref(), self.node), now);
        }
        if std::mem::replace(&mut self.is_routed, new.is_routed) != new.is_routed {
            self.look_at = now;
        }
    }

    /// Does what is due; returns the time of the next step.
    async fn step(&mut self, has_leader: bool) -> Time {
        let is_due = self.look_at <= self.now();
        if is_due {
            self.place = self.look().await;
            self.look_at = self.now().after(IDLE_INTERVAL);
        }
        let now = self.now();
        let index = self
            .place
            .as_ref()
            .ok()
            .and_then(|place| Some(place.as_ref()?.index));
        let packets = index.map(|_| self.lease.step(has_leader, now));
        if index.is_none() {
            self.lease.lose_link();
        }
        if !self.lease.is_idle() && self.place.is_ok() {
            self.look_at = self.look_at.min(now.after(RENEWAL_INTERVAL));
        }
        let wanted = index.filter(|_| self.lease.holds());
        if (wanted != self.added || (is_due && wanted.is_some()))
            && let Err(error) = self.set(wanted, Some(LIFETIME)).await
        {
            tracing::error!(address = %self.address, error, "cannot change a floating address");
            self.lease.lose_link();
            (self.place, self.look_at) = (Err(error), now.after(FAILURE_PAUSE));
            return self.look_at;
        }
        if let Some(Err(error)) = self
            .wire
            .as_ref()
            .zip(packets)
            .map(|(wire, it)| wire.send(it))
        {
            tracing::debug!(address = %self.address, %error, "cannot send a probe or an announcement");
        }
        let next = self.lease.next().filter(|_| index.is_some());
        next.map_or(self.look_at, |at| at.min(self.look_at))
    }

    async fn look(&mut self) -> Result<Option<Place>, String> {
        let (node, address, is_routed) = (self.node, self.address, self.is_routed);
        let place =
            blocking(move || kernel::place(node, address, is_routed).map_err(io::Error::other))
                .await?;
        match &place {
            Some(place) if self.wire.as_ref().is_some_and(|wire| wire.is_at(place)) => {}
            Some(place) => {
                self.wire = Wire::open(place, address).map_err(|error| error.to_string())?
            }
            None => self.wire = None,
        }
        Ok(place)
    }

    /// Puts the address on this interface, and on no other.
    async fn set(&mut self, index: Option<u32>, seconds: Option<u32>) -> Result<(), String> {
        let (node, address, before) = (self.node, self.address, self.added.take());
        blocking(move || {
            if before.is_some() && before != index {
                kernel::remove(node, address)?;
            }
            index.map_or(Ok(()), |index| kernel::put(node, address, index, seconds))
        })
        .await?;
        match (before, index) {
            (None, Some(_)) => tracing::info!(%address, "floating address taken"),
            (Some(_), None) => tracing::info!(%address, "floating address given up"),
            _ => {}
        }
        self.added = index;
        Ok(())
    }

    fn standing(&self, is_leaving: bool) -> Option<Standing> {
        let holds = self.added.is_some();
        match (&self.place, self.lease.rival()) {
            _ if is_leaving => holds.then_some(Standing::Leaving),
            (Err(why), _) => Some(Standing::Unable(why.clone())),
            (Ok(None), _) => None,
            (_, Some(rival)) => Some(Standing::Conflict {
                rival: rival.map(|byte| format!("{byte:02x}")).join(":"),
                holds,
            }),
            _ if holds => Some(Standing::Holds),
            _ => Some(Standing::Able),
        }
    }
}
