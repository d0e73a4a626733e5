//! Kills the daemon and shims at random while clients count responses, at full size for a minute. No
//! response is wrong, and only requests in flight during a kill are lost.

use crate::harness::{
    self, Failure, Load, Node, free_tcp_port, guest_path, kill_and_wait, shims_below, sized, until,
};
use std::time::{Duration, Instant};

/// Least number of kills, one of them the daemon's.
const DEATHS: usize = 11;
const CLIENTS: usize = 4;

/// A killed process, and the period in which requests may have failed because of it.
#[derive(Debug)]
struct Death {
    what: String,
    from: Instant,
    to: Instant,
}

impl Death {
    fn excuses(&self, failure: &Failure) -> bool {
        failure.begun <= self.to && failure.finished >= self.from
    }
}

/// Pseudorandom numbers (Knuth's MMIX generator). The seed is printed so that a failure can be
/// repeated.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % bound
    }
}

/// Kills and restarts the daemon. The service is unreachable until its port responds again.
fn kill_daemon(node: &mut Node, port: u16, chance: &mut Random) -> Death {
    let from = Instant::now();
    node.kill();
    harness::stays(
        "a while without a daemon",
        Duration::from_millis(chance.below(300)),
        || Ok(()),
    );
    node.restart();
    until("the port to be served again", || harness::get(port, "/"));
    Death {
        what: "daemon".into(),
        from,
        to: Instant::now(),
    }
}

/// Kills one of several shims, which affects only requests in flight.
fn kill_shim(node: &Node, chance: &mut Random) -> Option<Death> {
    let shims = shims_below(node.directory());
    let pid = *shims.get(chance.below(shims.len().max(1) as u64) as usize)?;
    let from = Instant::now();
    // The shim may have exited by itself.
    kill_and_wait(pid).then(|| Death {
        what: format!("shim {pid}"),
        from,
        to: Instant::now(),
    })
}

#[test]
fn random_kills_lose_only_requests_in_flight() {
    let mut node = Node::swarm();
    let port = free_tcp_port();
    let publish = format!("{port}:80");
    let hello = guest_path("hello_http");
    node.line_with(
        &format!("service create --name hello --replicas 3 --restart-delay 0s -p {publish}"),
        &[&["--container-label", "wsw.wasm.group=own", &hello]],
    )
    .ok();

    let seed = std::env::var("CHAOS_SEED")
        .ok()
        .and_then(|text| text.parse().ok())
        .unwrap_or_else(|| u64::from(std::process::id()));
    eprintln!("CHAOS_SEED={seed}");
    let mut chance = Random(seed);
    let load = Load::start(port, "/", CLIENTS, |body| {
        body.starts_with("Hello from hello.") && body.ends_with("!\n")
    });
    let (begun, mut deaths) = (Instant::now(), Vec::new());
    let is_enough = |deaths: &[Death]| {
        deaths.len() >= DEATHS && deaths.iter().any(|death| death.what == "daemon")
    };
    let at_least = Duration::from_secs(sized(0, 60));
    while begun.elapsed() < at_least || !is_enough(&deaths) {
        if chance.below(3) == 0 {
            deaths.push(kill_daemon(&mut node, port, &mut chance));
        } else {
            // One kill at a time: without any shim no request can succeed.
            node.wait_running("hello", 3);
            deaths.extend(kill_shim(&node, &mut chance));
        }
        let answered = load.answered();
        until("requests to be answered after it", || {
            if load.answered() > answered {
                Ok(())
            } else {
                Err(answered.to_string())
            }
        });
        harness::stays(
            "a while of peace",
            Duration::from_millis(chance.below(700)),
            || Ok(()),
        );
    }
    node.wait_running("hello", 3);
    let (answered, failures) = load.end();
    let lost = failures
        .iter()
        .filter(|failure| !deaths.iter().any(|death| death.excuses(failure)));
    let lost: Vec<_> = lost
        .map(|failure| {
            format!(
                "{:?} after the start, {}",
                failure.begun - begun,
                failure.error
            )
        })
        .collect();
    eprintln!(
        "{answered} answers, {} failures, {} deaths",
        failures.len(),
        deaths.len()
    );
    assert!(
        lost.is_empty(),
        "{} of {answered} requests were lost that no death excuses: {lost:#?}\n{deaths:#?}",
        lost.len()
    );
}
