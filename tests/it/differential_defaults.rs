//! References between containers, normal forms and defaults, compared with dockerd.

use crate::harness::differential::{Engine, Results, compare};
use crate::harness::{Root, newest_docker, require, run};
use serde_json::json;
use std::process::Command;

/// Functions for the cases. `limits` prints a container's CPU quota and its limit of processes.
const FUNCTIONS: &str = r#"
docker() { "$CLIENT" "$@"; }
serve() { docker run -d --name "$@" busybox sleep 600 >/dev/null; }
limits() {
    docker exec "$1" sh -c 'cd /sys/fs/cgroup; cat cpu/cpu.cfs_quota_us cpu.max pids/pids.max pids.max 2>/dev/null' |
        cut -d ' ' -f 1 | sed s/-1/max/
}
"#;

fn cases(engine: &Engine) -> Results {
    let client = engine.client(&[]);
    let result = |line: &str| {
        let variables = client.get_envs();
        let done = run(Command::new("sh")
            .args(["-c", &format!("{FUNCTIONS}{line}")])
            .envs(variables.filter_map(|(name, value)| Some((name, value?))))
            .env("CLIENT", newest_docker()));
        let result = json!({"code": done.code, "out": done.out, "message": done.err});
        (line.to_owned(), result)
    };
    let lines = include_str!("cases/defaults.txt").lines();
    let lines = lines.filter(|line| !line.starts_with('#'));
    lines.map(result).collect()
}

#[test]
fn references_and_defaults_are_those_of_dockerd() {
    require!(Root);
    compare("defaults", &[], cases);
}
