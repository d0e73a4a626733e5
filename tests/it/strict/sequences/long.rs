//! The soak test: one swarm with three managers and two workers gets the operator's commands for hours.
//!
//! Invariant: nodes are measured without the application, so that the places of its tasks do not matter.

use super::operator::{Operator, Swarm};
use super::usage::Usage;
use super::{SEED, number, type_commands};
use crate::harness::overlay::tun;
use crate::harness::programs::programs;
use crate::harness::{Prerequisite::Program, Root, require, run, until, until_value};
use std::time::{Duration, Instant};
use wsw_test_support::corrupt::Mutator;

const MINUTES: u64 = 120;
/// Commands between two measurements.
const ROUND: u64 = 20;

/// Runs both kinds of tasks on every node. A node starts its shims, writes its rules and unpacks an image only
/// when it first needs them.
fn warm_up(operator: &Operator) {
    operator.gather_nodes();
    let server = "--entrypoint busybox shop/postgres httpd -f";
    for (port, image) in [(8008, "lab"), (8009, server)] {
        let name = format!("app_warm{port}-up");
        let create = format!(
            "service create -d --name {name} --mode global --stop-signal KILL -p {port}:80 {image}"
        );
        until("a service on every node", || match operator.wsw(&create) {
            run if run.code == 0 || run.err.contains("already") => Ok(()),
            run => Err(run.err),
        });
        operator
            .node(0)
            .wait_running(&name, operator.numbers().len());
    }
    for node in operator.numbers() {
        let mut list = operator.net.hosts[node].enter();
        list.args(["nft", "list", "tables"]);
        until_value(
            "the rules of published ports",
            || run(&mut list).ok(),
            |tables| tables.contains("_ports"),
        );
    }
}

fn remove_application(operator: &Operator) {
    until("the removal", || {
        operator.wsw("stack rm app");
        let left = operator.wsw("service ls -q --filter name=app_");
        (left.code == 0 && left.out.is_empty())
            .then_some(())
            .ok_or(left.to_string())
    });
    for node in operator.cluster.nodes() {
        until_value(
            "a node without tasks",
            || node.line("ps -aq").ok(),
            String::is_empty,
        );
    }
}

fn measure(operator: &Operator, node: usize) -> Usage {
    Usage::of(operator.node(node), &operator.net.hosts[node])
}

#[test]
fn soak_ends_with_the_usage_of_its_first_half() {
    require!(Root, programs(), tun(), Program("restic"));
    let seed = number("WSW_OPERATOR_SEED").unwrap_or(SEED);
    let duration = Duration::from_mins(number("WSW_OPERATOR_MINUTES").unwrap_or(MINUTES));
    let (mut dice, mut operator) = (Mutator::new(seed), Operator::start(Swarm::Lasting));
    let (begun, mut commands) = (Instant::now(), 0);
    let mut levels = vec![Usage::default(); operator.numbers().len()];
    while begun.elapsed() < duration {
        let is_first_half = begun.elapsed() < duration / 2;
        operator.repair();
        type_commands(&mut operator, &mut dice, ROUND);
        commands += ROUND;
        warm_up(&operator);
        remove_application(&operator);
        for (node, level) in levels.iter_mut().enumerate() {
            let usage = measure(&operator, node);
            operator.note(&format!("node {node} uses {usage}"));
            if is_first_half {
                *level = level.max(usage);
            }
        }
    }
    for (node, level) in levels.iter().enumerate() {
        until(&format!("node {node} to be back at its level"), || {
            measure(&operator, node).check(level)
        });
    }
    operator.repair();
    let [commits, uploads] = operator.clients.each_ref().map(|client| client.total());
    println!(
        "{commands} commands; {commits} commits and {uploads} uploads acknowledged, none lost"
    );
}

/// Plays each crossing once, or the one whose row `WSW_OPERATOR_CROSSING` names.
#[test]
fn each_crossing_loses_nothing() {
    require!(Root, programs(), tun(), Program("restic"));
    let chosen = number("WSW_OPERATOR_CROSSING");
    let mut operator = Operator::start(Swarm::Small);
    for (row, (_, crossing)) in (0..).zip(super::crossings::CROSSINGS) {
        if chosen.is_none_or(|it| it == row) {
            crossing(&mut operator);
            operator.look();
        }
    }
    operator.restart_database();
}
