//! Runs with random faults, one for each seed.
//!
//! `WSW_SIM_SEED=7 cargo test -p wsw-sim -- --nocapture replay` plays one and prints its events.
//! `WSW_SIM_LOG=1` adds the nodes' logs and every entry.
//! `WSW_SIM_SEEDS=1000 WSW_SIM_FIRST=1 cargo test -p wsw-sim -- many_seeds` plays a range.

use crate::cluster::{Shape, run};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

/// Number of seeds unless `WSW_SIM_SEEDS` is set.
const SEEDS: u64 = 30;
/// Number of runs at once.
const THREADS: u64 = 2;

pub fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Plays these seeds; prints the command that repeats a failure.
fn play(seeds: &[u64]) {
    let (next, failures) = (AtomicU64::new(0), Mutex::new(Vec::new()));
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                while let Some(seed) = seeds.get(next.fetch_add(1, Ordering::Relaxed) as usize) {
                    if let Err(offence) = run(*seed, None, false) {
                        let last = offence.lines().rev().take(4).collect::<Vec<_>>().into_iter().rev().collect::<Vec<_>>().join("\n");
                        println!("seed {seed} fails; WSW_SIM_SEED={seed} cargo test -p wsw-sim -- --nocapture replay\n{last}");
                        failures.lock().push(*seed);
                    }
                }
            });
        }
    });
    let mut failures = failures.into_inner();
    failures.sort_unstable();
    assert!(failures.is_empty(), "these seeds fail: {failures:?}");
}

#[test]
fn smallest_cluster_settles_and_repeats_its_history() {
    let one = run(1, Some(Shape::smallest()), false).unwrap();
    let other = run(1, Some(Shape::smallest()), false).unwrap();
    assert_eq!(one, other);
    assert!(one.writes.0 > 0, "clients write: {one:?}");
    assert_ne!(
        one.trace,
        run(2, Some(Shape::smallest()), false).unwrap().trace
    );
}

#[test]
fn repeats_the_history_of_a_seed() {
    for seed in 1..=3 {
        assert_eq!(
            run(seed, None, false),
            run(seed, None, false),
            "seed {seed}"
        );
    }
}

#[test]
fn many_seeds() {
    let first = number("WSW_SIM_FIRST").unwrap_or(1);
    let seeds: Vec<u64> = (first..first + number("WSW_SIM_SEEDS").unwrap_or(SEEDS)).collect();
    play(&seeds);
}

/// Plays the seed in the environment and prints its events; without one, plays the first.
#[test]
fn replay() {
    let seed = number("WSW_SIM_SEED");
    if std::env::var("WSW_SIM_LOG").is_ok() {
        let _twice = tracing_subscriber::fmt()
            .with_max_level(tracing_subscriber::filter::LevelFilter::INFO)
            .try_init();
    }
    let played = run(seed.unwrap_or(1), None, seed.is_some());
    assert!(
        played.is_ok(),
        "{}",
        played.unwrap_err().lines().last().unwrap_or_default()
    );
}
