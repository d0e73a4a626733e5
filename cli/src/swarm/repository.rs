//! The swarm's repository: its settings, and `swarm backup` without a file.

use crate::{Session, args::Matches, errors::Error, format::text::harmless, output, volume};
use serde_json::{Value, json};
use std::time::Duration;
use wsw_api::labels::{BACKUP, BACKUP_CHECK, BACKUP_KEEP, BACKUP_SECRET, BACKUP_TO, BACKUP_ZONE};
use wsw_api::volume::settings::OFF;
use wsw_engine_types::volume::{ClusterVolume, SwarmBackups};

const PATH: &str = "/wsw/swarm/backups";
const STATE: &str = "the swarm's state";
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Each flag with its label, and the value that a first repository gives it.
const SETTINGS: [(&str, &str, Option<&str>); 6] = [
    ("backup-to", BACKUP_TO, None),
    ("backup-secret", BACKUP_SECRET, None),
    ("backup-schedule", BACKUP, Some("0 3 * * *")),
    ("backup-keep", BACKUP_KEEP, Some("10,7d,4w,6m")),
    ("backup-check", BACKUP_CHECK, Some("0 5 * * 0")),
    ("backup-zone", BACKUP_ZONE, None),
];

/// Applies the flags `--backup-…` and `--copy-allow` to a swarm's spec.
pub(super) fn change_labels(spec: &mut Value, matches: &Matches) {
    if let Some(list) = matches.text("copy-allow") {
        spec["Labels"][wsw_api::labels::COPY_ALLOW] = list.into();
    }
    let to = matches.text("backup-to");
    let is_first = to.is_some() && spec["Labels"][BACKUP_TO].is_null();
    for (flag, label, default) in SETTINGS {
        let is_unset = is_first && spec["Labels"][label].is_null();
        let value = matches.text(flag).or(default.filter(|_| is_unset));
        if to == Some(OFF) || (label, value) == (BACKUP_KEEP, Some("all")) {
            let labels = spec.get_mut("Labels").and_then(Value::as_object_mut);
            labels.map(|labels| labels.remove(label));
        } else if let Some(value) = value {
            spec["Labels"][label] = json!(value);
        }
    }
}

/// Waits until no backup or check of the state is in progress.
async fn idle(session: &Session) -> Result<SwarmBackups, Error> {
    loop {
        let own: SwarmBackups = session.client.get(PATH, &[]).await?;
        if own.saves.sent.is_none() && own.checks.sent.is_none() {
            return Ok(own);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Backs up the state or checks the repository, after what the schedule may have begun.
async fn run(session: &Session, is_check: bool) -> Result<SwarmBackups, Error> {
    let query = [("check", is_check.to_string())];
    loop {
        idle(session).await?;
        match session.client.post(PATH, &query, None).await {
            Err(Error::Daemon { message, .. }) if message.ends_with("is in progress") => {}
            begun => return begun.map(|_| idle(session))?.await,
        }
    }
}

/// Names each writable bind mount of a service, with what follows for the user.
pub(super) async fn warn_of_paths(session: &Session, consequence: &str) -> Result<(), Error> {
    let own: SwarmBackups = session.client.get(PATH, &[]).await?;
    for path in &own.unsaved_paths {
        let path = harmless(path);
        output::warn(&format!(
            "WARNING: path {path} is not in the backup; {consequence}"
        ));
    }
    Ok(())
}

/// Backs up the volumes and then the state, or checks the repository. A failure does not stop the rest.
pub(super) async fn back_up(session: &Session, is_check: bool) -> Result<(), Error> {
    let mut errors = Vec::new();
    let known = idle(session).await?;
    if !known.to.is_empty() && !is_check {
        warn_of_paths(session, "keep its files in a named volume").await?;
        // No volume is written to a place before the state has shown whose it is.
        if known.saves.last.is_none() {
            let saves = run(session, false).await?.saves;
            if saves.last.is_none() {
                return volume::outcome(STATE, saves).map(drop);
            }
        }
        let volumes = async || {
            session
                .client
                .get::<Vec<ClusterVolume>>("/wsw/volumes", &[])
                .await
        };
        for before in volumes().await?.iter().filter(|it| !it.is_stray) {
            let name = &before.name;
            if !matches!(before.backup.plan.as_str(), "scheduled" | "manual") {
                output::line(&format!("volume {name}: left out"))?;
                continue;
            }
            match volume::back_up_since(session, before).await {
                Ok(id) => output::line(&format!("volume {name}: snapshot {id}"))?,
                Err(error) => errors.push(error),
            }
        }
    }
    let own = run(session, is_check).await?;
    let done = match (is_check, own.checks.error.as_str()) {
        (true, "") => Ok("The last snapshots were read back.".to_owned()),
        (true, why) => Err(Error::Plain(format!(
            "the backup cannot be read back: {why}"
        ))),
        (false, _) => {
            volume::outcome(STATE, own.saves).map(|id| format!("state and images: snapshot {id}"))
        }
    };
    errors.extend(done.and_then(|line| output::line(&line)).err());
    Error::join(errors)
}
