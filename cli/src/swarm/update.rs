//! `swarm update`, and writing back a swarm's spec.

use wsw_engine_types::swarm::Swarm;

use super::{commands::UPDATE, flags, unlock};
use crate::{
    Session,
    args::{Matches, help::help},
    errors::Error,
    json::Editable,
    output,
};

/// Secrets that an update replaces.
#[derive(Default)]
pub struct Rotate {
    pub worker: bool,
    pub manager: bool,
    pub unlock_key: bool,
}

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    if matches.changed_flags().next().is_none() {
        return output::print(&help(&UPDATE, "wsw swarm update"));
    }
    let mut swarm: Editable<Swarm> = session.client.get("/swarm", &[]).await?;
    let locked_before = swarm.current.spec().encryption().auto_lock();
    let root = swarm.current.tls().trust_root().to_owned();
    flags::change_spec(&mut swarm.spec, &matches, Some(&root))?;
    send(&session, &swarm, Rotate::default()).await?;
    output::line("Swarm updated.")?;
    if matches.on("autolock") && !locked_before {
        unlock::print_command(&unlock::fetch_key(&session).await?)?;
    }
    Ok(())
}

/// Writes the spec back with the version that was read.
pub async fn send(session: &Session, swarm: &Editable<Swarm>, rotate: Rotate) -> Result<(), Error> {
    let query = [
        ("version", swarm.current.version().index().to_string()),
        ("rotateWorkerToken", rotate.worker.to_string()),
        ("rotateManagerToken", rotate.manager.to_string()),
        ("rotateManagerUnlockKey", rotate.unlock_key.to_string()),
    ];
    session
        .client
        .post("/swarm/update", &query, Some(&swarm.spec))
        .await
        .map(drop)
}
