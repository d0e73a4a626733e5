//! What a node takes of its machine, apart from the files of volumes.

use crate::harness::{Host, Node, processes_below, run};
use std::fs;
use std::process::Command;

/// One resource.
struct Resource {
    name: &'static str,
    /// Growth that is no leak: connections and threads come and go, and logs are cut from time to time.
    slack: u64,
    measure: fn(&Node, &Host) -> u64,
}

#[rustfmt::skip]
const RESOURCES: [Resource; 8] = [
    Resource { name: "KiB of memory", slack: 8 << 10, measure: |node, _| of_processes(node, memory) },
    Resource { name: "descriptors",   slack: 10,      measure: |node, _| of_processes(node, descriptors) },
    Resource { name: "processes",     slack: 1,       measure: |node, _| of_processes(node, |_| Some(1)) },
    Resource { name: "mounts",        slack: 1,       measure: |node, _| mounts(node) },
    Resource { name: "rules",         slack: 0,       measure: |_, host| lines(host, "nft list ruleset") },
    Resource { name: "interfaces",    slack: 0,       measure: |_, host| lines(host, "ip -o link") },
    Resource { name: "files",         slack: 20,      measure: |node, _| disk(node, "--inodes") },
    Resource { name: "KiB on disk",   slack: 16 << 10, measure: |node, _| disk(node, "-k") },
];

fn of_processes(node: &Node, measure: fn(i32) -> Option<u64>) -> u64 {
    processes_below(node.directory())
        .into_iter()
        .filter_map(measure)
        .sum()
}

fn memory(pid: i32) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status
        .split_once("RssAnon:")?
        .1
        .split_whitespace()
        .next()?
        .parse()
        .ok()
}

fn descriptors(pid: i32) -> Option<u64> {
    Some(fs::read_dir(format!("/proc/{pid}/fd")).ok()?.count() as u64)
}

fn mounts(node: &Node) -> u64 {
    let table = fs::read_to_string("/proc/self/mountinfo").unwrap();
    let directory = node.directory().to_str().unwrap();
    table
        .lines()
        .filter(|line| line.contains(directory))
        .count() as u64
}

fn lines(host: &Host, command: &str) -> u64 {
    run(host.enter().args(command.split(' ')))
        .ok()
        .lines()
        .count() as u64
}

fn disk(node: &Node, unit: &str) -> u64 {
    let mut du = Command::new("du");
    du.args(["-sx", "--exclude=volumes", unit]);
    let sums = run(du.arg(node.data_root()).arg(node.directory().join("e"))).out;
    let sum = |line: &str| line.split('\t').next()?.parse::<u64>().ok();
    sums.lines().map(|line| sum(line).unwrap()).sum()
}

/// Amounts of all resources.
#[derive(Clone, Copy, Default)]
pub struct Usage([u64; RESOURCES.len()]);

impl Usage {
    pub fn of(node: &Node, host: &Host) -> Self {
        Self(RESOURCES.map(|resource| (resource.measure)(node, host)))
    }

    /// Returns the higher amount of each resource.
    pub fn max(self, other: Self) -> Self {
        Self(std::array::from_fn(|at| self.0[at].max(other.0[at])))
    }

    /// Fails with the first resource that has grown beyond a level.
    pub fn check(&self, level: &Self) -> Result<(), String> {
        for ((resource, now), then) in RESOURCES.iter().zip(self.0).zip(level.0) {
            if now > then + resource.slack {
                return Err(format!("{now} {}, after {then}", resource.name));
            }
        }
        Ok(())
    }
}

impl std::fmt::Display for Usage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let amounts =
            (RESOURCES.iter().zip(self.0)).map(|(it, amount)| format!("{amount} {}", it.name));
        f.write_str(&Vec::from_iter(amounts).join(", "))
    }
}
