//! `node add`: makes a machine that `ssh` reaches a node of the swarm.
//!
//! Invariant: a step that is done already is skipped, so the command can be repeated.

use super::{
    install::{SSH_LABEL, check_quorum, choose, member, wait_ready},
    machine::Machine,
    update,
};
use crate::{Session, args::Matches, errors::Error, output, request::part};
use serde_json::json;
use wsw_engine_types::{
    swarm::{JoinRequest, Swarm},
    system::Info,
};

/// A new node listens on all its addresses.
const LISTEN: &str = "0.0.0.0:2377";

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

async fn join(machine: &Machine, request: &JoinRequest) -> Result<String, Error> {
    machine.progress("joining the swarm");
    let client = machine.client()?;
    let joined = client.post("/swarm/join", &[], Some(&part(request))).await;
    joined.map_err(|error| machine.error(error))?;
    let info: Info = client.get("/info", &[]).await?;
    Ok(info.swarm().node_id().to_owned())
}
