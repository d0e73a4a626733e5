//! `swarm join-token`, and the join commands that `init` prints as well.

use std::net::IpAddr;

use wsw_engine_types::{node::Node, swarm::Swarm, system::Info};

use super::update;
use crate::{Session, args::Matches, client::escape, errors::Error, output};

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let role = matches.args[0].as_str();
    let (worker, manager) = (role == "worker", role == "manager");
    if !worker && !manager {
        return Err(Error::Plain(format!("unknown role {role}")));
    }
    let quiet = matches.on("quiet");
    if matches.on("rotate") {
        let rotate = update::Rotate {
            worker,
            manager,
            unlock_key: false,
        };
        update::rewrite(&session, rotate, |_| Ok(())).await?;
        if !quiet {
            output::print(&format!("Successfully rotated {role} join token.\n\n"))?;
        }
    }
    // Read it after the rotation, which creates a new token.
    let swarm: Swarm = session.client.get("/swarm", &[]).await?;
    if quiet {
        let tokens = swarm.join_tokens();
        return output::line(if worker {
            tokens.worker()
        } else {
            tokens.manager()
        });
    }
    let info: Info = session.client.get("/info", &[]).await?;
    print_join_command(&session, info.swarm().node_id(), worker, manager).await?;
    warn_of_loopback(info.swarm().node_addr());
    Ok(())
}

/// Warns that the printed command works on no other machine, and explains the solution.
fn warn_of_loopback(address: &str) {
    if address.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback()) {
        output::warn(&format!(
            "WARNING: this node advertises {address}, which other machines cannot reach. Start its daemon with --listen-addr 0.0.0.0:2377 and --advertise-addr \
             ADDRESS (wsw up takes both) before they join."
        ));
    }
}

pub async fn print_join_command(
    session: &Session,
    node: &str,
    worker: bool,
    manager: bool,
) -> Result<(), Error> {
    let node: Node = session
        .client
        .get(&format!("/nodes/{}", escape(node)), &[])
        .await?;
    let swarm: Swarm = session.client.get("/swarm", &[]).await?;
    if node.manager.is_none() {
        return Ok(());
    }
    let address = node.manager().addr();
    for (wanted, role, token) in [
        (worker, "worker", swarm.join_tokens().worker()),
        (manager, "manager", swarm.join_tokens().manager()),
    ] {
        if wanted {
            output::print(&format!(
                "To add a {role} to this swarm, run the following command:\n\n    wsw swarm join --token {token} {address}\n\n"
            ))?;
        }
    }
    Ok(())
}
