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
use wsw_engine_types::volume::{ClusterVolume, VolumeSnapshot};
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
    let backup = moving::watch(&session, &matches, name, progress)
        .await?
        .backup;
    match backup.last.filter(|_| backup.error.is_empty()) {
        Some(last) if backup.warning.is_empty() => output::line(short_id(&last)),
        Some(last) => Err(Error::Plain(format!(
            "snapshot {} was saved, but old ones were not removed: {}",
            short_id(&last),
            backup.warning
        ))),
        None => Err(Error::Plain(format!(
            "volume {name} was not backed up: {}",
            backup.error
        ))),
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
