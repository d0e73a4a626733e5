//! `swarm update`, and writing back a swarm's spec.

use wsw_engine_types::swarm::Swarm;

use super::{access, commands::UPDATE, flags, repository, unlock};
use crate::{
    Session,
    args::{Matches, help::help},
    errors::Error,
    json::{Editable, until_current},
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
    access::update(&session, &matches).await?;
    if matches.changed_flags().all(access::is_own) {
        return output::line("Swarm updated.");
    }
    let before = rewrite(&session, Rotate::default(), |swarm| {
        let root = swarm.current.tls().trust_root().to_owned();
        repository::change_labels(&mut swarm.spec, &matches);
        flags::change_spec(&mut swarm.spec, &matches, Some(&root))
    });
    let locked_before = before.await?.spec().encryption().auto_lock();
    output::line("Swarm updated.")?;
    if matches.text("backup-to").is_some_and(|to| to != "off") {
        output::warn("To make the first backup now, and to see that it works: wsw swarm backup");
    }
    if matches.changed("copy-allow") {
        output::warn(
            "Running tasks keep their connections and logs as they are, until wsw service restart.",
        );
    }
    if matches.on("autolock") && !locked_before {
        unlock::print_command(&unlock::fetch_key(&session).await?)?;
    }
    Ok(())
}

/// Reads the swarm, changes its spec and writes it back. Returns the swarm as it was read.
pub async fn rewrite(
    session: &Session,
    rotate: Rotate,
    change: impl Fn(&mut Editable<Swarm>) -> Result<(), Error>,
) -> Result<Swarm, Error> {
    until_current(|| async {
        let mut swarm: Editable<Swarm> = session.client.get("/swarm", &[]).await?;
        change(&mut swarm)?;
        let query = [
            ("version", swarm.current.version().index().to_string()),
            ("rotateWorkerToken", rotate.worker.to_string()),
            ("rotateManagerToken", rotate.manager.to_string()),
            ("rotateManagerUnlockKey", rotate.unlock_key.to_string()),
        ];
        let client = &session.client;
        client
            .post("/swarm/update", &query, Some(&swarm.spec))
            .await?;
        Ok(swarm.current)
    })
    .await
}
