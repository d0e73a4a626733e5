//! The steps around an installation that `node add` and `node upgrade` share.
//!
//! Invariant: a manager is restarted only while all others are reachable.

use super::{
    machine::{Facts, Machine},
    package::{Format, Package},
};
use crate::{Session, args::Matches, client::escape, errors::Error, format::natural};
use std::{
    path::Path,
    time::{Duration, Instant},
};
use wsw_engine_types::node::Node;

/// Label of a node with its address for `ssh`.
pub const SSH_LABEL: &str = "wsw.ssh";
/// Wait for a node to be ready, unless `--timeout` says otherwise.
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub fn choose(machine: &Machine, facts: &Facts, matches: &Matches) -> Result<Package, Error> {
    let package = Package::choose(matches.text("packages").map(Path::new), facts)
        .map_err(|why| machine.error(why))?;
    if facts.runs_without_unit && facts.needs(&package) {
        return Err(machine.error(
            "its daemon was not started by wsw.service; replace its binary and restart it by hand",
        ));
    }
    // Without its `--data-root`, the daemon would start as a new node.
    if facts.has_edited_unit && package.format == Format::Binary && facts.needs(&package) {
        return Err(machine.error(
            "/etc/systemd/system/wsw.service was edited, and would be replaced; move your changes to a drop-in with `systemctl edit wsw.service`",
        ));
    }
    Ok(package)
}

/// Id of the machine's node in this swarm; none if it is in no swarm.
pub async fn member(session: &Session, machine: &Machine) -> Result<Option<String>, Error> {
    let [state, id] = machine.membership().await?;
    if state == "inactive" {
        return Ok(None);
    }
    let nodes: Vec<Node> = until_answered(|| session.client.get("/nodes", &[])).await?;
    match nodes.iter().any(|node| node.id() == id) {
        true => Ok(Some(id)),
        false if state == "locked" => Err(machine.error("its manager is locked; run `wsw swarm unlock` there")),
        false => Err(machine.error("it is part of another swarm, or was removed from this one; run `wsw swarm leave` there")),
    }
}

/// Repeats a request to a manager that may just have been restarted.
async fn until_answered<T, F: Future<Output = Result<T, Error>>>(
    request: impl Fn() -> F,
) -> Result<T, Error> {
    let begun = Instant::now();
    loop {
        match request().await {
            Err(_) if begun.elapsed() < TIMEOUT => tokio::time::sleep(POLL_INTERVAL).await,
            done => return done,
        }
    }
}

fn is_reachable(node: &Node) -> bool {
    node.manager().reachability() == "reachable"
}

/// Refuses the restart of a manager while another one is away.
pub async fn check_quorum(session: &Session, id: &str) -> Result<(), Error> {
    let mut managers: Vec<Node> = session.client.get("/nodes", &[]).await?;
    managers.retain(|node| node.manager.is_some());
    let is_manager = managers.iter().any(|node| node.id() == id);
    match managers
        .iter()
        .find(|node| is_manager && node.id() != id && !is_reachable(node))
    {
        Some(away) => Err(Error::Plain(format!(
            "manager {} ({}) is unreachable, so no other one is restarted",
            away.description().hostname(),
            away.id()
        ))),
        None => Ok(()),
    }
}

/// Waits until the swarm shows a node as ready in its role, with the version of a package.
pub async fn wait_ready(
    session: &Session,
    matches: &Matches,
    machine: &Machine,
    (id, package): (&str, &Package),
) -> Result<(), Error> {
    let limit = matches
        .nanos("timeout")
        .map_or(TIMEOUT, |nanos| Duration::from_nanos(nanos.unsigned_abs()));
    let (begun, path) = (Instant::now(), format!("/nodes/{}", escape(id)));
    loop {
        let missing = match session.client.get::<Node>(&path, &[]).await {
            // The manager that answers may be the one that restarts.
            Err(error) => error.to_string(),
            Ok(node) => {
                let (state, version) =
                    (node.status().state(), node.description().engine().version());
                if state != "ready" {
                    format!("it is {state}")
                } else if natural::compare(version, &package.version).is_lt() {
                    format!("it reports version {version}")
                } else if node.spec().role() == "manager" && !is_reachable(&node) {
                    "its manager is not reachable".to_owned()
                } else {
                    return Ok(());
                }
            }
        };
        if begun.elapsed() > limit {
            return Err(machine.error(format_args!(
                "the node is not ready after {limit:?}: {missing}; see `journalctl -u wsw` there"
            )));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
