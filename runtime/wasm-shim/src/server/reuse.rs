//! State of an instance that serves several requests: when it takes another one, and when it is
//! retired.
//!
//! ```text
//! serving ──last request, leak, timeout, client gone──► retired: takes no further request
//! retired ──nobody waits for a response any more──────► over: dropped
//! serving or retired ──computes on after a timeout────► over: its other requests fail
//! ```
//! Invariants: a request enters only an instance that waits for events, so one that computes for a
//! long time delays the requests that it already has and no others. A client that disconnects never
//! aborts the requests of others.
//! Never: reads a clock; the caller passes the time.

use std::time::{Duration, Instant};

/// Requests that an instance of WASI 0.3 serves before it is replaced, unless a label sets another
/// number. Its toolchains build components for several requests, and `wasmtime serve` uses the same
/// number.
pub const SERVICE_REQUESTS: u32 = 128;
/// Requests that such an instance serves at once. They share one thread.
const SERVICE_AT_ONCE: u32 = 16;
/// Growth of an instance's memory since its first response after which it is replaced, because it
/// probably leaks.
const MAX_GROWTH: u64 = 64 << 20;
/// Time for which an instance may compute without a pause before a timeout stops it. Its other
/// requests would time out, too.
const STUCK_TIMEOUT: Duration = Duration::from_secs(1);

/// Requests of one instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// In total.
    pub requests: u32,
    pub at_once: u32,
}

impl Limits {
    pub const SINGLE: Self = Self {
        requests: 1,
        at_once: 1,
    };

    /// Returns the limits of a server of WASI 0.3.
    pub fn of_service(requests: Option<u32>) -> Self {
        Self {
            requests: requests.unwrap_or(SERVICE_REQUESTS),
            at_once: SERVICE_AT_ONCE,
        }
    }

    /// Returns the limits of a server of WASI 0.2, whose functions run one at a time; `None` if each
    /// request gets an instance of its own.
    pub fn of_http(requests: Option<u32>) -> Option<Self> {
        requests
            .filter(|requests| *requests > 1)
            .map(|requests| Self {
                requests,
                at_once: 1,
            })
    }
}

/// End of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestEnd {
    Answered,
    TimedOut,
    /// The client has disconnected before the end of the response.
    Gone,
}

/// Requests and state of one instance.
#[derive(Debug, Default)]
pub struct Occupancy {
    /// Requests whose client still waits.
    active: u32,
    served: u32,
    computes_since: Option<Instant>,
    /// Had a request since the last call of [`Self::rest`].
    used: bool,
    retired: bool,
    /// The guest still works on a request that nobody waits for.
    abandoned: bool,
    over: bool,
    /// Memory after the first response.
    memory: Option<u64>,
}

impl Occupancy {
    /// Adds a request, if the instance can take one.
    pub fn enter(&mut self, limits: Limits, now: Instant) -> bool {
        if self.retired || self.computes_since.is_some() || self.active >= limits.at_once {
            return false;
        }
        self.active += 1;
        self.served += 1;
        self.used = true;
        self.retired = self.served >= limits.requests;
        self.computes_since = Some(now);
        true
    }

    /// Removes a request.
    pub fn leave(&mut self, left: RequestEnd, now: Instant) {
        self.active = self.active.saturating_sub(1);
        let computes = |since| now.saturating_duration_since(since) >= STUCK_TIMEOUT;
        if left != RequestEnd::Answered {
            self.retired = true;
            self.abandoned = true;
        }
        if left == RequestEnd::TimedOut && self.computes_since.is_some_and(computes) {
            self.over = true;
        }
        self.over |= self.abandoned && self.active == 0;
    }

    /// The guest begins to compute, or to wait in a call that blocks its instance.
    pub fn computes(&mut self, now: Instant) {
        self.computes_since.get_or_insert(now);
    }

    /// The guest waits for an event.
    pub fn waits(&mut self) {
        self.computes_since = None;
    }

    /// Compares the instance's memory after a response with that after its first one.
    pub fn answered(&mut self, memory: u64) {
        let first = *self.memory.get_or_insert(memory);
        self.retired |= memory.saturating_sub(first) > MAX_GROWTH;
    }

    /// Takes no further request.
    pub fn retire(&mut self) {
        self.retired = true;
    }

    /// Called at intervals. An instance without a request in a whole interval is over.
    pub fn rest(&mut self) {
        let was_used = std::mem::take(&mut self.used);
        if self.active == 0 && !was_used {
            self.retired = true;
            self.over = true;
        }
    }

    pub const fn is_retired(&self) -> bool {
        self.retired
    }

    /// Returns true when no client waits and none will come.
    pub const fn is_empty(&self) -> bool {
        self.retired && self.active == 0
    }

    /// Returns true when the instance has to be dropped.
    pub const fn is_over(&self) -> bool {
        self.over
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits = Limits {
        requests: 4,
        at_once: 2,
    };

    fn state(occupancy: &Occupancy) -> (bool, bool, bool) {
        (
            occupancy.is_retired(),
            occupancy.is_empty(),
            occupancy.is_over(),
        )
    }

    #[test]
    fn instances_end_after_their_last_request() {
        let (mut one, now) = (Occupancy::default(), Instant::now());
        assert!(one.enter(LIMITS, now));
        assert!(!one.enter(LIMITS, now), "it computes");
        one.waits();
        assert!(one.enter(LIMITS, now));
        one.waits();
        assert!(!one.enter(LIMITS, now), "two at once");
        one.leave(RequestEnd::Answered, now);
        assert!(one.enter(LIMITS, now));
        one.waits();
        one.leave(RequestEnd::Answered, now);
        assert_eq!(state(&one), (false, false, false));
        assert!(one.enter(LIMITS, now));
        one.waits();
        assert_eq!(state(&one), (true, false, false));
        one.leave(RequestEnd::Answered, now);
        assert!(!one.enter(LIMITS, now));
        one.leave(RequestEnd::Answered, now);
        // Work after the last response may finish by itself.
        assert_eq!(state(&one), (true, true, false));
    }

    #[test]
    fn timeouts_spare_others_unless_it_computes() {
        for (computes, ends) in [(Duration::ZERO, false), (STUCK_TIMEOUT, true)] {
            let (mut one, now) = (Occupancy::default(), Instant::now());
            assert!(one.enter(LIMITS, now));
            one.waits();
            assert!(one.enter(LIMITS, now));
            one.leave(RequestEnd::TimedOut, now + computes);
            assert_eq!(state(&one), (true, false, ends));
            one.leave(RequestEnd::Answered, now + computes);
            assert_eq!(state(&one), (true, true, true));
        }
    }

    #[test]
    fn disconnected_clients_end_nobody_else() {
        let (mut one, now) = (Occupancy::default(), Instant::now());
        assert!(one.enter(LIMITS, now));
        one.waits();
        assert!(one.enter(LIMITS, now));
        one.leave(RequestEnd::Gone, now + 2 * STUCK_TIMEOUT);
        assert_eq!(state(&one), (true, false, false));
        one.leave(RequestEnd::Answered, now);
        assert_eq!(state(&one), (true, true, true));
    }

    #[test]
    fn leaking_and_idle_instances_are_retired() {
        let (mut one, now) = (Occupancy::default(), Instant::now());
        one.answered(100 << 20);
        one.answered((100 << 20) + MAX_GROWTH);
        assert!(!one.is_retired());
        one.answered((100 << 20) + MAX_GROWTH + 1);
        assert!(one.is_retired());
        let mut idle = Occupancy::default();
        assert!(idle.enter(LIMITS, now));
        idle.waits();
        idle.rest();
        idle.rest();
        assert!(!idle.is_retired(), "it has a request");
        idle.leave(RequestEnd::Answered, now);
        idle.rest();
        assert!(idle.is_over());
    }

    #[test]
    fn older_wasi_servers_are_reused_by_request_only() {
        assert_eq!(Limits::of_http(None), None);
        assert_eq!(Limits::of_http(Some(1)), None);
        assert_eq!(Limits::of_http(Some(5)).unwrap().at_once, 1);
        assert_eq!(Limits::of_service(None).requests, SERVICE_REQUESTS);
        assert_eq!(Limits::of_service(Some(1)).requests, 1);
    }
}
