//! `swarm init`.

use serde_json::Value;
use wsw_engine_types::swarm::{InitRequest, SwarmSpec};

use super::{confirm, flags, token, unlock};
use crate::{
    Session,
    args::{Matches, values},
    errors::Error,
    json::text,
    output,
    request::{body, part},
};

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let request = request(&matches)?;
    let node = create(&session, &request).await?;
    output::print(&format!(
        "Swarm initialized: current node ({node}) is now a manager.\n\n"
    ))?;
    token::print_join_command(&session, &node, true, false).await?;
    output::line(
        "To add a manager to this swarm, run 'wsw swarm join-token manager' and follow the instructions.",
    )?;
    if matches.on("force-new-cluster") {
        confirm::after_restore(&session).await?;
    }
    if matches.on("autolock") {
        unlock::print_command(&unlock::fetch_key(&session).await?)?;
    }
    Ok(())
}

/// Creates the swarm and returns the node's ID.
pub async fn create(session: &Session, request: &Value) -> Result<String, Error> {
    let answer = session.client.post("/swarm/init", &[], Some(request)).await;
    let answer = answer.map_err(|error| {
        let message = error.to_string();
        if message.contains("could not choose an IP address to advertise")
            || message.contains("could not find the system's IP address")
        {
            return Error::Plain(format!("{message} - specify one with --advertise-addr"));
        }
        error
    })?;
    Ok(text(&answer).to_owned())
}

pub fn request(matches: &Matches) -> Result<Value, Error> {
    let mut spec = body(&SwarmSpec::default());
    flags::change_spec(&mut spec, matches, None)?;
    let mut pools = Vec::new();
    for list in matches.list("default-addr-pool") {
        pools.extend(values::parse_cidrs(list).map_err(Error::Plain)?);
    }
    let listen = flags::node_addr(matches.text_or("listen-addr", flags::DEFAULT_LISTEN));
    let text = |flag: &str| Some(matches.text_or(flag, "").to_owned());
    let number = |flag: &str, default: u32| {
        let given = matches.uint(flag);
        given
            .and_then(|number| u32::try_from(number).ok())
            .or(Some(default))
    };
    let mut request = part(&InitRequest {
        listen_addr: Some(listen.map_err(Error::Plain)?),
        advertise_addr: text("advertise-addr"),
        data_path_addr: text("data-path-addr"),
        data_path_port: number("data-path-port", 0),
        force_new_cluster: Some(matches.on("force-new-cluster")),
        spec: None,
        auto_lock: Some(matches.on("autolock")),
        availability: Some(flags::availability(matches)?),
        addr_pool: Some(pools),
        subnet_size: number("default-addr-pool-mask-length", 24),
    });
    request["Spec"] = spec;
    Ok(request)
}
