//! `volume backup`, `snapshots` and `restore`.

use super::{cluster::path, moving};
use crate::{
    Session,
    args::{Matches, moment},
    confirm,
    errors::Error,
    format::{table, time},
    output,
    template::Val,
};
use wsw_engine_types::volume::{ClusterVolume, VolumeBackup, VolumeSnapshot};
use wsw_engine_types::{human_duration, human_size::human_size};

const COLUMNS: table::Columns = table::Columns {
    default: "{{.ID}}\t{{.CreatedAt}}\t{{.CreatedSince}}",
    titles: &[
        ("ID", "SNAPSHOT ID"),
        ("CreatedAt", "CREATED AT"),
        ("CreatedSince", "CREATED"),
    ],
    raw: "id: {{.ID}}\ncreated_at: {{.CreatedAt}}\n",
};

fn volume(matches: &Matches) -> &str {
    matches.args.first().map(String::as_str).unwrap_or_default()
}

/// Passes these flags on as parameters.
fn query(matches: &Matches, flags: &[&'static str]) -> Vec<(&'static str, String)> {
    let given = |flag: &&'static str| Some((*flag, matches.text(flag)?.to_owned()));
    flags.iter().filter_map(given).collect()
}

/// The id as restic shows it.
fn short_id(snapshot: &VolumeSnapshot) -> &str {
    snapshot.id.get(..8).unwrap_or(&snapshot.id)
}

pub(super) fn age(snapshot: &VolumeSnapshot) -> String {
    format!("{} ago", human_duration(time::since(&snapshot.created_at)))
}

/// Describes a backup in progress.
pub(super) fn progress(volume: &ClusterVolume) -> Option<String> {
    Some(match volume.backup.sent? {
        0 => "backing up".to_owned(),
        sent => format!("backing up: {} saved", human_size(sent as f64)),
    })
}

/// Runs `volume backup`, and prints the id of the snapshot.
pub async fn back_up(session: Session, matches: Matches) -> Result<(), Error> {
    let (name, query) = (volume(&matches), query(&matches, &["to", "secret"]));
    session
        .client
        .post(&(path(name) + "/backup"), &query, None)
        .await?;
    if matches.on("detach") {
        return output::line(name);
    }
    let volume = moving::watch(&session, moving::printer(&matches), name, progress).await?;
    output::line(&outcome(&format!("volume {name}"), volume.backup)?)
}

/// Returns the id of the snapshot that a backup has made.
pub fn outcome(what: &str, backup: VolumeBackup) -> Result<String, Error> {
    match backup.last.filter(|_| backup.error.is_empty()) {
        Some(last) if backup.warning.is_empty() => Ok(short_id(&last).to_owned()),
        Some(last) => Err(Error::Plain(format!(
            "{what}: snapshot {} was saved, but old ones were not removed: {}",
            short_id(&last),
            backup.warning
        ))),
        None => Err(Error::Plain(format!(
            "{what} was not backed up: {}",
            backup.error
        ))),
    }
}

/// Prints a step of the work on one of several volumes.
fn show(name: &str, step: &str) -> Result<(), Error> {
    output::line(&format!("volume {name}: {step}"))
}

/// Backs a volume up, unless that has happened since it was listed: the volumes of a task go together.
pub async fn back_up_since(session: &Session, before: &ClusterVolume) -> Result<String, Error> {
    let name = before.name.as_str();
    let idle = || moving::watch(session, |step| show(name, step), name, progress);
    let mut backup = idle().await?.backup;
    if backup.last == before.backup.last || before.backup.sent.is_some() {
        session
            .client
            .post(&(path(name) + "/backup"), &[], None)
            .await?;
        backup = idle().await?.backup;
    }
    outcome(&format!("volume {name}"), backup)
}

/// Restores the last snapshot of a lost volume on this node. One that opts out of backups starts empty.
pub async fn recover(session: &Session, volume: &ClusterVolume) -> Result<(), Error> {
    let (name, here) = (volume.name.as_str(), [("node", "self".to_owned())]);
    let failed = |why: String| Error::Plain(format!("volume {name} was not restored: {why}"));
    if volume.backup.plan == "off" && volume.backup.last.is_none() {
        session
            .client
            .post(&(path(name) + "/claim"), &here, None)
            .await?;
        return show(name, "empty, because it opts out of backups");
    }
    if volume.moving.is_none() {
        let listed = session
            .client
            .get(&(path(name) + "/snapshots"), &here)
            .await;
        let all: Vec<VolumeSnapshot> = listed.map_err(|error| failed(error.to_string()))?;
        let last = all
            .iter()
            .rfind(|it| !volume.backup.error.contains(short_id(it)));
        let last = last.ok_or_else(|| failed("it has no snapshot".into()))?;
        show(
            name,
            &format!(
                "snapshot {}, made {}",
                short_id(last),
                age(last).to_lowercase()
            ),
        )?;
        let query = [&here[..], &[("snapshot", last.id.clone())]].concat();
        session
            .client
            .post(&(path(name) + "/restore"), &query, None)
            .await?;
    }
    let after = moving::watch(session, |step| show(name, step), name, moving::progress).await?;
    match after.move_error.as_str() {
        "" => show(name, "restored"),
        why => Err(failed(why.to_owned())),
    }
}

async fn list(session: &Session, matches: &Matches) -> Result<Vec<VolumeSnapshot>, Error> {
    let query = query(matches, &["to", "secret", "node"]);
    session
        .client
        .get(&(path(volume(matches)) + "/snapshots"), &query)
        .await
}

/// Runs `volume snapshots`.
pub async fn snapshots(session: Session, matches: Matches) -> Result<(), Error> {
    let row = |snapshot: &VolumeSnapshot| {
        let fields = [
            ("ID", Val::from(short_id(snapshot))),
            (
                "CreatedAt",
                Val::from(time::go_string(&snapshot.created_at)),
            ),
            ("CreatedSince", Val::from(age(snapshot))),
        ];
        Val::row("*formatter.snapshotContext", fields)
    };
    let rows: Vec<Val> = list(&session, &matches).await?.iter().map(row).collect();
    let format = table::choose(matches.text("format"), matches.on("quiet"), &COLUMNS);
    output::print(&table::render(&format, &COLUMNS, &rows)?)
}

/// Runs `volume restore`.
pub async fn restore(session: Session, matches: Matches) -> Result<(), Error> {
    let until = matches.text("at").map(moment::timestamp).transpose();
    let until = until.map_err(|why| Error::Plain(format!("--at: {why}")))?;
    let until: Option<i64> = until.and_then(|at| at.split('.').next()?.parse().ok());
    let fits = |snapshot: &&VolumeSnapshot| {
        let at = time::parse(&snapshot.created_at).map(|at| at.unix_timestamp());
        snapshot.id.starts_with(matches.text_or("snapshot", "")) && (until.is_none() || at <= until)
    };
    let (name, mut all) = (volume(&matches), list(&session, &matches).await?);
    if !matches.changed("snapshot") {
        // A failed backup names its incomplete snapshot, if the repository does not allow its removal.
        let claims: Vec<ClusterVolume> = session.client.get("/wsw/volumes", &[]).await?;
        for claim in claims.iter().filter(|claim| claim.name == name) {
            all.retain(|snapshot| !claim.backup.error.contains(short_id(snapshot)));
        }
    }
    let snapshot = all.iter().rfind(fits).ok_or_else(|| {
        Error::Plain(format!(
            "volume {name} has no such snapshot; see `wsw volume snapshots`"
        ))
    })?;
    let target = matches.text_or("as", name);
    if !matches.on("force") {
        confirm::require(&format!(
            "The files of volume {target} will be those of snapshot {}, made {}. Its tasks will restart.",
            short_id(snapshot),
            age(snapshot).to_lowercase()
        ))?;
    }
    let mut query = query(&matches, &["to", "secret", "node", "as"]);
    query.push(("snapshot", snapshot.id.clone()));
    session
        .client
        .post(&(path(name) + "/restore"), &query, None)
        .await?;
    moving::finish(&session, &matches, target, "restored").await
}
