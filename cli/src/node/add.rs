//! `node add` and `node upgrade`: wsw on other machines, by `ssh`.
//!
//! Invariants: a step that is done already is skipped, so both commands can be repeated. A manager is
//! restarted only while all others are reachable.

use super::{
    machine::{Facts, Machine},
    package::Package,
    update,
};
use crate::{
    Session, args::Matches, client::escape, errors::Error, format::natural, output, request::part,
};
use serde_json::json;
use std::{
    path::Path,
    time::{Duration, Instant},
};
use wsw_engine_types::{
    node::Node,
    swarm::{JoinRequest, Swarm},
    system::Info,
};

/// Label of a node with its address for `ssh`.
const SSH_LABEL: &str = "wsw.ssh";
/// A new node listens on all its addresses.
const LISTEN: &str = "0.0.0.0:2377";
/// Wait for a node to be ready, unless `--timeout` says otherwise.
const TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub async fn add(session: Session, matches: Matches) -> Result<(), Error> {
    let role = matches.text("role");
    if let Some(other) = role.filter(|role| !["worker", "manager"].contains(role)) {
        return Err(Error::Plain(format!(
            "invalid argument {other:?} for --role: use worker or manager"
        )));
    }
    let machine = Machine::parse(&matches.args[0])?;
    let request = join_request(&session, &matches).await?;
    let facts = machine.check().await?;
    let package = choose(&machine, &facts, &matches)?;
    let known = match facts.version {
        Some(_) => member(&session, &machine).await?,
        None => None,
    };
    if facts.needs(&package) {
        if let Some(id) = &known {
            check_quorum(&session, id).await?;
        }
        machine.install(&package).await?;
    }
    // A daemon that was not running may have been a member, too.
    let id = match member(&session, &machine).await? {
        Some(id) => id,
        None => join(&machine, &request).await?,
    };
    wait_ready(&session, &matches, &machine, (&id, &package)).await?;
    update::rewrite(&session, &id, |node| {
        let current = node.current.spec();
        let is_same = current.labels().get(SSH_LABEL) == Some(&machine.url)
            && role.is_none_or(|role| role == current.role());
        node.spec["Labels"][SSH_LABEL] = json!(machine.url);
        role.into_iter()
            .for_each(|role| node.spec["Role"] = json!(role));
        Ok(!is_same)
    })
    .await?;
    wait_ready(&session, &matches, &machine, (&id, &package)).await?;
    let info: Info = machine.client()?.get("/info", &[]).await?;
    info.warnings()
        .iter()
        .for_each(|warning| machine.progress(warning));
    machine.progress("the node is ready");
    output::line(&id)
}

pub async fn upgrade(session: Session, matches: Matches) -> Result<(), Error> {
    let mut nodes: Vec<Node> = Vec::new();
    for name in &matches.args {
        nodes.push(
            session
                .client
                .get(&format!("/nodes/{}", escape(name)), &[])
                .await?,
        );
    }
    if nodes.is_empty() {
        nodes = session.client.get("/nodes", &[]).await?;
    }
    // Workers first, where a bad version does the least harm; the leader last, for a single election.
    nodes.sort_by_key(|node| {
        (
            node.manager.is_some(),
            node.manager().leader(),
            node.created_at().to_owned(),
        )
    });
    let mut due = Vec::new();
    for node in nodes {
        let name = format!("node {} ({})", node.description().hostname(), node.id());
        match node.spec().labels().get(SSH_LABEL) {
            _ if node.status().state() != "ready" => {
                output::warn(&format!("{name} is skipped: it is not ready"))
            }
            None => output::warn(&format!(
                "{name} is skipped: give it an address with `wsw node add ssh://…`"
            )),
            Some(url) => {
                let machine = Machine::parse(url)?;
                let facts = machine.check().await?;
                let package = choose(&machine, &facts, &matches)?;
                if facts.version.is_some()
                    && member(&session, &machine).await?.as_deref() != Some(node.id())
                {
                    return Err(machine.error(format_args!(
                        "it is not {name}; correct its label {SSH_LABEL}"
                    )));
                }
                due.extend(facts.needs(&package).then_some((node, machine, package)));
            }
        }
    }
    for (node, machine, package) in due {
        check_quorum(&session, node.id()).await?;
        machine.install(&package).await?;
        wait_ready(&session, &matches, &machine, (node.id(), &package)).await?;
        output::line(node.id())?;
    }
    Ok(())
}

fn choose(machine: &Machine, facts: &Facts, matches: &Matches) -> Result<Package, Error> {
    Package::choose(matches.text("packages").map(Path::new), facts)
        .map_err(|why| machine.error(why))
}

async fn join_request(session: &Session, matches: &Matches) -> Result<JoinRequest, Error> {
    let swarm: Swarm = session.client.get("/swarm", &[]).await?;
    let info: Info = session.client.get("/info", &[]).await?;
    let managers = info.swarm().managers_known().iter();
    let mut managers: Vec<String> = managers.map(|peer| peer.addr().to_owned()).collect();
    managers.retain(|addr| {
        !addr
            .parse::<std::net::SocketAddr>()
            .is_ok_and(|addr| addr.ip().is_loopback())
    });
    if managers.is_empty() {
        return Err(Error::plain(
            "this swarm listens on loopback only, where no other machine reaches it; create one with `wsw swarm init --advertise-addr ADDRESS`",
        ));
    }
    let tokens = swarm.join_tokens();
    let token = if matches.text("role") == Some("manager") {
        tokens.manager()
    } else {
        tokens.worker()
    };
    Ok(JoinRequest {
        listen_addr: Some(LISTEN.to_owned()),
        advertise_addr: matches.text("advertise-addr").map(str::to_owned),
        remote_addrs: Some(managers),
        join_token: Some(token.to_owned()),
        ..JoinRequest::default()
    })
}

/// Id of the machine's node in this swarm; none if it is in no swarm.
async fn member(session: &Session, machine: &Machine) -> Result<Option<String>, Error> {
    let info: Info = machine.client()?.get("/info", &[]).await?;
    let id = info.swarm().node_id();
    if info.swarm().state() == "inactive" {
        return Ok(None);
    }
    let nodes: Vec<Node> = until_answered(|| session.client.get("/nodes", &[])).await?;
    match nodes.iter().any(|node| node.id() == id) {
        true => Ok(Some(id.to_owned())),
        false if info.swarm().state() == "locked" => Err(machine.error("its manager is locked; run `wsw swarm unlock` there")),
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

async fn join(machine: &Machine, request: &JoinRequest) -> Result<String, Error> {
    machine.progress("joining the swarm");
    let client = machine.client()?;
    let joined = client.post("/swarm/join", &[], Some(&part(request))).await;
    joined.map_err(|error| machine.error(error))?;
    let info: Info = client.get("/info", &[]).await?;
    Ok(info.swarm().node_id().to_owned())
}

fn is_reachable(node: &Node) -> bool {
    node.manager().reachability() == "reachable"
}

/// Refuses the restart of a manager while another one is away.
async fn check_quorum(session: &Session, id: &str) -> Result<(), Error> {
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
async fn wait_ready(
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
