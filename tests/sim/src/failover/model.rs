//! Exhaustive check of one home, one standby and one claim.
//!
//! It is harsher than a swarm. Each step of a node may see any claim that there ever was. A message may arrive at
//! any later time, more than once, or never. Either node may restart between any two steps, and the leader may
//! take the home for dead at any time.

use super::{BEYOND_WINDOW, Flaw, TWO_HOMES};
use stateright::{Checker, Model, Property};
use wsw_api::time::{Nanos, SECOND, Time};
use wsw_api::volume::lease::{Lease, Phase, Protection, Request, Step};
use wsw_test_support::size::sized;

/// A tick on the home's clock, and on that of the standby, which runs as fast as it may.
const HOME_TICK: Nanos = 5 * SECOND;
const STANDBY_TICK: Nanos = HOME_TICK / 10 * 11;

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct Home {
    /// On its disk, and in its kernel.
    armed: Option<u64>,
    fence: Option<Time>,
    /// This process has set the fence.
    has_fenced: bool,
    lease: Lease,
    request: Option<(u64, Request)>,
    /// Time of the request for a lease that is on its way.
    renewal: Option<Time>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
struct Standby {
    barred: Option<u64>,
    /// Ticks since its last grant or its start, as far as they count.
    quiet: u64,
    /// By the home's clock.
    snapshot: Time,
    request: Option<(u64, Request)>,
    grant: Option<Time>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct State {
    now: Time,
    /// The current one is the last.
    claims: Vec<Protection>,
    is_promoted: bool,
    home: Home,
    standby: Standby,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    Tick,
    HomeSees(Protection),
    SetFence,
    AskForLease,
    Grant,
    HearGrant,
    Snapshot,
    HomeRestarts,
    StandbySees(Protection),
    StandbyRestarts,
    LeaderHears(u64, Request),
    LeaderEnters(Phase),
    Promote,
}

#[derive(Clone, Copy)]
struct Protocol {
    rounds: u64,
    ticks: u64,
    window: Nanos,
    flaw: Option<Flaw>,
}

impl State {
    fn claim(&self) -> Protection {
        self.claims[self.claims.len() - 1]
    }

    fn is_heard(&self) -> bool {
        self.home.fence.is_none_or(|end| self.now < end)
    }
}

impl Protocol {
    fn has(&self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }

    fn home_sees(&self, home: &mut Home, claim: Protection, now: Time) {
        match claim.at_home(home.armed, home.lease.health(self.window, now)) {
            Step::Wait => {}
            Step::Promise => (home.armed, home.has_fenced) = (Some(claim.round), false),
            Step::Forget => (home.armed, home.fence, home.has_fenced) = (None, None, false),
            Step::Ask(Request::Protect) if !home.has_fenced => {}
            Step::Ask(request) => {
                home.request = Some((claim.round, request));
                if request != Request::Protect && self.has(Flaw::OpensUnasked) {
                    home.fence = None;
                }
            }
        }
    }

    fn standby_sees(&self, standby: &mut Standby, claim: Protection) {
        let quiet = match self.flaw {
            Some(Flaw::PromotesAtOnce) => Nanos::MAX,
            Some(Flaw::DriftsTooFar) => standby.quiet * 2 * STANDBY_TICK,
            _ => standby.quiet * STANDBY_TICK,
        };
        match claim.at_standby(standby.barred, quiet, Some(Time(0))) {
            Step::Wait => {}
            Step::Promise => standby.barred = Some(claim.round),
            Step::Forget => standby.barred = None,
            Step::Ask(request) => standby.request = Some((claim.round, request)),
        }
    }
}

impl Model for Protocol {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        let mut home = Home::default();
        home.lease.confirm(Time(0), Time(0));
        vec![State {
            now: Time(0),
            claims: vec![Protection::default()],
            is_promoted: false,
            home,
            standby: Standby::default(),
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        use Action::*;
        actions.extend([
            Tick,
            SetFence,
            AskForLease,
            Grant,
            HearGrant,
            HomeRestarts,
            StandbyRestarts,
        ]);
        actions.extend(
            state
                .claims
                .iter()
                .flat_map(|claim| [HomeSees(*claim), StandbySees(*claim)]),
        );
        if state.is_promoted {
            return;
        }
        actions.extend((self.window > 0).then_some(Snapshot));
        let requests = [state.home.request, state.standby.request]
            .into_iter()
            .flatten();
        actions.extend(requests.map(|(round, request)| LeaderHears(round, request)));
        match state.claim().phase {
            Phase::Unprotected => {}
            Phase::Protected => actions.push(LeaderEnters(Phase::Promoting)),
            Phase::Promoting => actions.push(LeaderEnters(Phase::Unprotected)),
            Phase::Expired(_) => actions.extend([Promote, LeaderEnters(Phase::Unprotected)]),
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let (mut state, mut claim, now) = (last.clone(), last.claim(), last.now);
        let (home, standby) = (&mut state.home, &mut state.standby);
        match action {
            Action::Tick => {
                (state.now, standby.quiet) = (now.after(HOME_TICK), 2.min(standby.quiet + 1))
            }
            Action::HomeSees(claim) => self.home_sees(home, claim, now),
            Action::SetFence => {
                let window = if self.has(Flaw::IgnoresWindow) {
                    0
                } else {
                    self.window
                };
                (home.fence, home.has_fenced) =
                    (Some(home.armed.and(home.lease.end(window))?), true);
            }
            Action::AskForLease => home.renewal = Some(now),
            Action::Grant if standby.barred.is_some() => return None,
            Action::Grant => (standby.grant, standby.quiet) = (Some(home.renewal?), 0),
            Action::HearGrant if self.has(Flaw::CountsFromAnswer) => {
                home.lease.grant(standby.grant.and(Some(now))?)
            }
            Action::HearGrant => home.lease.grant(standby.grant?),
            Action::Snapshot => {
                standby.snapshot = now;
                home.lease.confirm(now, now);
            }
            Action::HomeRestarts => (home.lease.requested, home.has_fenced) = (None, false),
            Action::StandbySees(claim) => self.standby_sees(standby, claim),
            Action::StandbyRestarts => {
                standby.quiet = if self.has(Flaw::ForgetsGrants) { 2 } else { 0 };
                standby.barred.take_if(|_| self.has(Flaw::ForgetsBar));
            }
            Action::LeaderHears(_, request) if self.has(Flaw::IgnoresRounds) => {
                claim = claim.after(claim.round, request);
            }
            Action::LeaderHears(round, request) => claim = claim.after(round, request),
            Action::LeaderEnters(phase) => claim = claim.enter(phase),
            Action::Promote => state.is_promoted = true,
        }
        state
            .claims
            .extend((claim != last.claim()).then_some(claim));
        Some(state).filter(|state| state != last)
    }

    fn within_boundary(&self, state: &State) -> bool {
        state.claim().round <= self.rounds && state.now.0 <= self.ticks * HOME_TICK
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let is_within_window = |this: &Self, state: &State| {
            let is_promised = this.window > 0 && state.claim().phase != Phase::Unprotected;
            !(is_promised && state.is_heard())
                || state.now.since(state.standby.snapshot) < this.window
        };
        let all = [
            Property::always(TWO_HOMES, |_, state: &State| {
                !(state.is_promoted && state.is_heard())
            }),
            Property::always(BEYOND_WINDOW, is_within_window),
            Property::sometimes("the standby is promoted", |_, state: &State| {
                state.is_promoted
            }),
        ];
        // The search for a bug ends with its first offence.
        let is_wanted =
            |it: &Property<Self>| self.flaw.is_none_or(|flaw| flaw.offence() == it.name);
        all.into_iter().filter(is_wanted).collect()
    }
}

#[test]
fn no_order_of_events_makes_two_homes() {
    for (rounds, ticks, window) in sized(
        [(4, 2, 0), (3, 2, HOME_TICK)],
        [(6, 3, 0), (4, 3, 2 * HOME_TICK)],
    ) {
        let flaw = None;
        let checked = Protocol {
            rounds,
            ticks,
            window,
            flaw,
        }
        .checker()
        .spawn_dfs()
        .join();
        checked.assert_properties();
        println!(
            "{rounds} rounds, {ticks} ticks: {} states",
            checked.unique_state_count()
        );
    }
}

#[test]
fn each_injected_bug_is_found() {
    use Flaw::*;
    for (flaw, rounds, ticks, window) in [
        (PromotesAtOnce, 3, 0, 0),
        (OpensUnasked, 3, 2, 0),
        (IgnoresWindow, 1, 1, HOME_TICK),
        (CountsFromAnswer, 3, 2, 0),
        (ForgetsGrants, 3, 0, 0),
        (ForgetsBar, 3, 2, 0),
        (IgnoresRounds, 5, 2, 0),
        (DriftsTooFar, 3, 1, 0),
    ] {
        let protocol = Protocol {
            rounds,
            ticks,
            window,
            flaw: Some(flaw),
        };
        let found = protocol
            .checker()
            .spawn_dfs()
            .join()
            .discovery(flaw.offence());
        assert!(found.is_some(), "{flaw:?}");
    }
}
