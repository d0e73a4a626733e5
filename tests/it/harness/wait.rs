//! Waiting for a state with a time limit.
//!
//! Tests sleep only inside the harness (here, and for processes in `command` and `leftovers`),
//! between two checks of the expected state.

use std::cell::Cell;
use std::time::{Duration, Instant};

/// Time limit for one state. It is generous because CI machines are slow and busy; no test asserts
/// that something is fast.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(150);
/// Pauses between two checks. They grow, because most states come at once, and a check may start a client.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(5);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(200);

thread_local! {
    /// Factor of [`WAIT_TIMEOUT`] in the test that runs on this thread.
    static FACTOR: Cell<u32> = const { Cell::new(1) };
}

/// Multiplies the time limits of the calling thread's test, for nodes that need more time than this
/// machine's CPU.
pub fn multiply_limits(factor: u32) {
    FACTOR.set(factor);
}

/// Time limit for one state in the calling thread's test. `WSW_TEST_SLOWNESS` multiplies it, for an emulated CPU.
pub fn limit() -> Duration {
    let slowness =
        std::env::var("WSW_TEST_SLOWNESS").map_or(1, |it| it.parse().expect("it is a number"));
    WAIT_TIMEOUT * FACTOR.get() * slowness
}

/// Sleeps for a quarter of the time since `start`, within the limits of a pause.
fn pause(start: Instant) {
    std::thread::sleep((start.elapsed() / 4).clamp(MIN_POLL_INTERVAL, MAX_POLL_INTERVAL));
}

/// Repeats `look` until it returns a value. Panics with `what` and the last error after [`limit`].
pub fn until<T>(what: &str, mut look: impl FnMut() -> Result<T, String>) -> T {
    let (start, limit) = (Instant::now(), limit());
    loop {
        match look() {
            Ok(value) => return value,
            Err(complaint) if start.elapsed() > limit => {
                panic!("waited {limit:?} for {what}; last seen: {complaint}")
            }
            Err(_) => pause(start),
        }
    }
}

/// Repeats `look` until `wanted` accepts its value, and returns that value. Panics with `what` and
/// the last value after [`limit`].
pub fn until_value<T: std::fmt::Debug>(
    what: &str,
    mut look: impl FnMut() -> T,
    wanted: impl Fn(&T) -> bool,
) -> T {
    until(what, || {
        let value = look();
        if wanted(&value) {
            Ok(value)
        } else {
            Err(format!("{value:?}"))
        }
    })
}

/// Waits for a state that may never come. False if it has not within `period`.
pub fn within(period: Duration, mut holds: impl FnMut() -> bool) -> bool {
    let start = Instant::now();
    while !holds() {
        if start.elapsed() >= period {
            return false;
        }
        pause(start);
    }
    true
}

/// Checks repeatedly for `period` that `holds` succeeds, for events that must not happen. Panics
/// with its error.
pub fn stays(what: &str, period: Duration, mut holds: impl FnMut() -> Result<(), String>) {
    let start = Instant::now();
    while start.elapsed() < period {
        if let Err(complaint) = holds() {
            panic!("{what}: {complaint}");
        }
        pause(start);
    }
}

/// Value of `look` once it has been constant for `period`. Panics with `what` if it does not settle
/// within [`limit`].
pub fn settled<T: PartialEq + std::fmt::Debug>(
    what: &str,
    period: Duration,
    mut look: impl FnMut() -> Option<T>,
) -> T {
    let mut last = (None, Instant::now());
    until(what, || {
        let now = look();
        if now != last.0 {
            last = (now, Instant::now());
        }
        match last.0.take_if(|_| last.1.elapsed() >= period) {
            Some(value) => Ok(value),
            None => Err(format!("{:?}", last.0)),
        }
    })
}
