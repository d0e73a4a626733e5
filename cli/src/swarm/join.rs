//! `swarm join`.

use wsw_engine_types::{swarm::JoinRequest, system::Info};

use super::flags;
use crate::{Session, args::Matches, errors::Error, output, request::part};

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let listen = flags::node_addr(matches.text_or("listen-addr", flags::DEFAULT_LISTEN));
    let text = |flag: &str| Some(matches.text_or(flag, "").to_owned());
    let request = JoinRequest {
        listen_addr: Some(listen.map_err(Error::Plain)?),
        advertise_addr: text("advertise-addr"),
        data_path_addr: text("data-path-addr"),
        remote_addrs: Some(matches.args.clone()),
        join_token: text("token"),
        availability: Some(flags::availability(&matches)?),
    };
    session
        .client
        .post("/swarm/join", &[], Some(&part(&request)))
        .await?;
    let info: Info = session.client.get("/info", &[]).await?;
    let role = if info.swarm().control() {
        "manager"
    } else {
        "worker"
    };
    output::line(&format!("This node joined a swarm as a {role}."))
}
