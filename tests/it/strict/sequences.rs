//! An operator who types random commands, while clients write to PostgreSQL and to a WebAssembly service.
//! Requires root.
//!
//! Owns: the order of commands and faults, and the checks after each.
//! Invariant: a seed decides the commands, whatever their results are.

mod commands;
mod crossings;
mod long;
mod operator;
mod usage;
mod users;

use crate::harness::overlay::tun;
use crate::harness::programs::programs;
use crate::harness::{Prerequisite::Program, Root, require, sized};
use commands::{COMMANDS, Command, FAULTS};
use operator::{Operator, Swarm};
use wsw_test_support::corrupt::Mutator;

/// The first commands of this seed give services new names, and prune after a node has left.
const SEED: u64 = 28_041;
/// Commands in one swarm.
const LENGTH: u64 = 50;
/// Commands after which the operator brings the application back.
const REPAIR_INTERVAL: u64 = 5;

fn number(name: &str) -> Option<u64> {
    Some(std::env::var(name).ok()?.parse().expect("it is a number"))
}

fn choose(commands: &[Command], dice: &mut Mutator) -> Command {
    let mut roll = dice.below(commands.iter().map(|(weight, _)| weight).sum());
    let is_hit = |(weight, _): &&Command| roll.checked_sub(*weight).map(|it| roll = it).is_none();
    *commands.iter().find(is_hit).expect("the weights add up")
}

/// Types random commands, and ends with a running application.
fn type_commands(operator: &mut Operator, dice: &mut Mutator, length: u64) {
    for done in 1..=length {
        operator.dice = Mutator::new(dice.number());
        let ((_, fault), (_, command)) = (choose(FAULTS, dice), choose(COMMANDS, dice));
        fault(operator);
        command(operator);
        operator.look();
        let (_, crossing) = choose(crossings::CROSSINGS, &mut operator.dice);
        crossing(operator);
        if done % REPAIR_INTERVAL == 0 || done == length {
            operator.compare_problems();
            operator.repair();
            operator.compare_problems();
        }
    }
}

/// Returns the numbers of acknowledged commits and uploads.
fn play(seed: u64, length: u64) -> [u64; 2] {
    println!("WSW_OPERATOR_SEED={seed} WSW_OPERATOR_COMMANDS={length}");
    let mut operator = Operator::start(Swarm::Small);
    type_commands(&mut operator, &mut Mutator::new(seed), length);
    // What two servers have done to the files shows after a restart.
    operator.restart_database();
    operator.clients.each_ref().map(|client| client.total())
}

#[test]
fn commands_lose_no_acknowledged_write() {
    require!(Root, programs(), tun(), Program("restic"));
    let first = number("WSW_OPERATOR_SEED").unwrap_or(SEED);
    let count = number("WSW_OPERATOR_COMMANDS").unwrap_or(sized(8, 2_000));
    let (mut commits, mut uploads) = (0, 0);
    for swarm in 0..count.div_ceil(LENGTH) {
        let length = LENGTH.min(count - swarm * LENGTH);
        // The thread enters the network of its swarm.
        let played = std::thread::spawn(move || play(first + swarm, length)).join();
        let [rows, files] = played.unwrap_or_else(|_| panic!("seed {} fails", first + swarm));
        (commits, uploads) = (commits + rows, uploads + files);
    }
    println!("{count} commands; {commits} commits and {uploads} uploads acknowledged, none lost");
}
