//! Checks of the swarm's settings for backups, and writes that begin and end its own.

use super::Decision;
use crate::access::check_reference;
use crate::plan::swarm_backups;
use crate::refusal::{Code, invalid, refuse};
use crate::{Mint, Store, backups};
use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::access::{Kind, Name};
use wsw_api::entry::{Change, Outcome};
use wsw_api::error::{Error, Result};
use wsw_api::feature::Feature;
use wsw_api::id::JobId;
use wsw_api::labels::{BACKUP, BACKUP_CHECK, BACKUP_SECRET, BACKUP_TO};
use wsw_api::payload::{Payload, PayloadKind, PayloadSpec};
use wsw_api::time::Time;
use wsw_api::volume::settings::{self, BackupSettings};
use wsw_api::volume::{BackupProgress, STATE_REPOSITORY, SwarmBackups, credentials};

type Labels = BTreeMap<String, String>;

/// Refuses new settings by which no backup would be made.
pub(super) fn check_labels(view: &Store, old: &Labels, new: &Labels) -> Result<()> {
    let is_own = |(name, _): &(&String, &String)| name.starts_with(BACKUP) || *name == BACKUP_CHECK;
    if old.iter().filter(is_own).eq(new.iter().filter(is_own)) {
        return Ok(());
    }
    view.require(Feature::SwarmBackups)?;
    settings::check_schedule(new)?;
    let own = BackupSettings::read(&[new]);
    match (own.to, own.secret) {
        (None, None) if own.schedule.is_none() => Ok(()),
        (None, _) => Err(invalid(format!(
            "backups need a repository: set --backup-to (label {BACKUP_TO})"
        ))),
        (_, None) => Err(invalid(format!(
            "backups need a secret with the repository's password: set --backup-secret (label {BACKUP_SECRET})"
        ))),
        (Some(to), Some(secret)) => {
            backups::credentials_of(view, secret)
                .map_err(|why| invalid(format!("label {BACKUP_SECRET}: {why}")))?;
            if view.backup_settings().secret != Some(secret) {
                check_reference(view, None, &Name::new(Kind::Secret, secret))?;
            }
            let kept = backups::state_repository(view).filter(|it| it.secret == secret);
            let url = backups::url(to, STATE_REPOSITORY);
            match kept.is_some_and(|kept| backups::secret_for(view, &kept, &url).is_err()) {
                true => Err(invalid(format!(
                    "secret {secret} has the login of another server: name a new one with --backup-secret (label {BACKUP_SECRET})"
                ))),
                false => Ok(()),
            }
        }
    }
}

fn is_needed(view: &Store, kind: PayloadKind, name: &str) -> bool {
    kind == PayloadKind::Secret && view.backup_settings().secret == Some(name)
}

/// Checks a new version of the repository's secret.
pub(super) fn check_payload(view: &Store, kind: PayloadKind, spec: &PayloadSpec) -> Result<()> {
    let name = &spec.annotations.name;
    if is_needed(view, kind, name) {
        credentials(spec.data.reveal())
            .map_err(|why| invalid(format!("secret {name} is for the swarm's backups: {why}")))?;
    }
    Ok(())
}

pub(super) fn check_unused(view: &Store, payload: &Payload) -> Result<()> {
    match is_needed(view, payload.kind, payload.name()) {
        true => Err(invalid(format!(
            "secret '{}' is in use by the swarm's backups",
            payload.name()
        ))),
        false => Ok(()),
    }
}

fn done(new: Option<SwarmBackups>) -> Decision {
    let change = new.map(|new| Change::SetSwarmBackups(Some(Arc::new(new))));
    Decision {
        guards: Vec::new(),
        changes: change.into_iter().collect(),
        outcome: Outcome::Done,
    }
}

pub(super) fn begin(
    view: &Store,
    is_check: bool,
    now: Time,
    mint: &mut Mint<'_>,
) -> Result<Decision> {
    let mut own = view.swarm_backups().cloned().ok_or_else(|| {
        let text = "the swarm has no repository; name a file, or set one with wsw swarm update --backup-to URL --backup-secret NAME";
        refuse(Code::FailedPrecondition, text)
    })?;
    if own.saves.running.is_some() || own.checks.running.is_some() {
        return Err(Error::conflict(
            "a backup or check of the swarm is in progress",
        ));
    }
    if is_check && own.saves.last.is_none() {
        return Err(refuse(
            Code::FailedPrecondition,
            "the swarm has no backup yet",
        ));
    }
    if !is_check {
        backups::check_writable(view, STATE_REPOSITORY, &own.repository)
            .map_err(|why| refuse(Code::FailedPrecondition, why))?;
    }
    swarm_backups::begin(view, &mut own, is_check, view.by_wall_clock(now), mint);
    own.is_requested = true;
    Ok(done(Some(own)))
}

/// The result of work that is not the current one changes nothing.
pub(super) fn end(view: &Store, id: JobId, result: &BackupProgress) -> Decision {
    done(view.swarm_backups().cloned().map(|mut own| {
        own.saves.apply(id, result);
        own.checks.apply(id, result);
        own
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::World;

    #[test]
    fn a_servers_login_does_not_follow_the_swarm_to_another() {
        let mut world = World::latest(1);
        for name in ["login", "new"] {
            world.create_secret(name, "RESTIC_PASSWORD=p\nAWS_ACCESS_KEY_ID=a", &[]);
        }
        world.create_secret("password", "p", &[]);
        let labels = |to: &str, secret: &str| {
            Labels::from(
                [(BACKUP_TO, to), (BACKUP_SECRET, secret)]
                    .map(|(name, it)| (name.to_owned(), it.to_owned())),
            )
        };
        for (old, to, new, is_accepted) in [
            ("login", "s3:a.test/other", "login", true),
            ("login", "s3:b.test/bucket", "login", false),
            ("login", "s3:b.test/bucket", "new", true),
            ("password", "s3:b.test/bucket", "password", true),
        ] {
            let before = labels("s3:a.test/bucket", old);
            let mut cluster = (**world.store.cluster().unwrap()).clone();
            cluster.spec.annotations.labels.clone_from(&before);
            world.apply(vec![Change::PutCluster(Box::new(cluster))]);
            let checked = check_labels(&world.store, &before, &labels(to, new));
            assert_eq!(checked.is_ok(), is_accepted, "{old} {to} {new}");
        }
    }
}
