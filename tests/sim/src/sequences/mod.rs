//! An operator who types random commands, one sequence for each seed. None may lose data.
//!
//! Owns: the order of commands, faults and pauses. The checks are those of `volumes.rs`, `writers.rs` and
//! `suspensions.rs`.
//!
//! `WSW_SIM_SEED=7 cargo test -p wsw-sim -- --nocapture sequences::replay` plays one and prints its events.
//! `WSW_SIM_FIRST=1 WSW_SIM_SEQUENCES=5000 cargo test -p wsw-sim -- sequences::commands` plays a range.

mod commands;
mod moves;
mod project;
mod suspensions;
mod swarm;

use crate::bugs::Bug;
use crate::chance;
use crate::checks::caught;
use crate::runtime::block_on;
use crate::seeds::number;
use commands::{COMMANDS, CONFIRM, Command, FAULTS, Operator};
use std::collections::BTreeMap;
use std::time::Duration;
use swarm::Swarm;
use wsw_test_support::size::sized;

/// Commands of a sequence after its first deploy.
const LENGTH: usize = 10;
/// Seeds with rare crossings. In this one a release hands a volume over while an earlier update waits for a node.
const RARE_SEEDS: [u64; 1] = [19_110];
/// Failures that are printed with their commands.
const MAX_SHOWN: usize = 5;
/// Seeds in which an injected bug has to be found.
const BUG_SEEDS: u64 = 500;

/// Number of times that each command was accepted.
type Tally = BTreeMap<&'static str, u64>;

/// One sequence in progress.
struct Sequence<'a> {
    operator: Operator,
    lines: &'a mut Vec<String>,
    tally: &'a mut Tally,
}

fn choose(commands: &[Command]) -> Command {
    let mut roll = chance::below(commands.iter().map(|(_, weight, _)| weight).sum());
    let is_hit =
        |(_, weight, _): &&Command| roll.checked_sub(*weight).map(|it| roll = it).is_none();
    *commands.iter().find(is_hit).unwrap()
}

/// Time until the next command, which often comes before the last one has taken effect.
fn pause() -> Duration {
    match chance::below(6) {
        0 => Duration::ZERO,
        1 => chance::millis(1, 1_500),
        2 | 3 => chance::millis(1_500, 6_000),
        _ => chance::millis(6_000, 20_000),
    }
}

impl Sequence<'_> {
    async fn step(&mut self, (name, _, command): Command, pause: Duration) -> Result<(), String> {
        let operator = &mut self.operator;
        let answer = command(operator);
        *self.tally.entry(name).or_default() += u64::from(answer.is_ok());
        let arguments = std::mem::take(&mut operator.arguments).join(" ");
        let refusal = answer.err().map(|why| format!(" - refused: {why}"));
        let line = format!(
            "{name} {arguments}{}; {pause:?}",
            refusal.unwrap_or_default()
        );
        if operator.swarm.is_loud {
            println!("{line}");
        }
        self.lines.push(line);
        operator.swarm.wait(pause).await;
        operator.swarm.check_user();
        operator.swarm.checks.offence().map_or(Ok(()), Err)
    }

    async fn play(&mut self) -> Result<(), String> {
        if chance::below(6) == 0 {
            let compose: Command = ("compose up, down", 0, Operator::use_compose);
            self.step(compose, Duration::ZERO).await?;
        }
        self.step(COMMANDS[0], pause() * 2).await?;
        for left in (0..LENGTH).rev() {
            if chance::below(4) == 0 {
                self.step(choose(FAULTS), pause() / 2).await?;
            }
            let last = Duration::from_secs(if left == 0 { 15 } else { 0 });
            self.step(choose(COMMANDS), pause().max(last)).await?;
            // A suspended swarm does little, so its operator confirms sooner than the weights say.
            while !self.operator.swarm.unconfirmed.is_empty() && (left == 0 || chance::below(3) > 0)
            {
                self.step(CONFIRM, pause().max(last)).await?;
            }
        }
        Ok(())
    }
}

/// Plays a seed. The error has the commands so far, and the offence in its last line.
fn play(seed: u64, bug: Option<Bug>, is_loud: bool, tally: &mut Tally) -> Result<(), String> {
    chance::begin(seed);
    let (mut lines, mut result) = (Vec::new(), Ok(()));
    let panic = caught(|| {
        result = block_on(async {
            let mut operator = Operator::new(Swarm::new(bug));
            operator.swarm.is_loud = is_loud;
            let lines = &mut lines;
            Sequence {
                operator,
                lines,
                tally,
            }
            .play()
            .await
        });
    });
    let result = panic.map_or(result, Err);
    result.map_err(|offence| format!("  {}\nseed {seed}: {offence}", lines.join("\n  ")))
}

/// Plays seeds until one reports an offence with these words.
#[track_caller]
pub fn assert_found(bug: Bug, words: &str) {
    let reports =
        (1..=BUG_SEEDS).filter_map(|seed| play(seed, Some(bug), false, &mut Tally::new()).err());
    let mut found =
        reports.filter(|report| report.lines().last().is_some_and(|it| it.contains(words)));
    let report = found
        .next()
        .unwrap_or_else(|| panic!("{bug:?} is not found"));
    println!("{bug:?} is found:\n{report}");
}

#[test]
fn commands_lose_no_data() {
    let first = number("WSW_SIM_FIRST").unwrap_or(1);
    let count = number("WSW_SIM_SEQUENCES").unwrap_or(sized(300, 100_000));
    let (mut tally, mut failures) = (Tally::new(), 0);
    for seed in (first..first + count).chain(RARE_SEEDS) {
        if let Err(report) = play(seed, None, false, &mut tally) {
            failures += 1;
            let last = report.lines().last().filter(|_| failures > MAX_SHOWN);
            println!("{}", last.unwrap_or(&report));
        }
    }
    println!("{count} sequences, {failures} violations; accepted: {tally:?}");
    assert_eq!(
        failures, 0,
        "repeat one: WSW_SIM_SEED=N cargo test -p wsw-sim -- --nocapture sequences::replay"
    );
    for (name, ..) in COMMANDS.iter().chain(FAULTS) {
        assert!(tally.get(name) > Some(&0), "{name} is always refused");
    }
}

/// Plays the seed in the environment and prints its events; without one, plays the first.
#[test]
fn replay() {
    let seed = number("WSW_SIM_SEED");
    let played = play(seed.unwrap_or(1), None, seed.is_some(), &mut Tally::new());
    played.unwrap_or_else(|report| panic!("{report}"));
}
