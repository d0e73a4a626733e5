//! Claimed volumes of the swarm: `volume ls --cluster`, `claim` and `release`.

use super::{backups, moving, standby};
use crate::{
    Session,
    args::Matches,
    client::{escape, filter_query},
    confirm,
    errors::Error,
    format::{natural, table},
    output,
    template::Val,
};
use std::collections::BTreeSet;
use wsw_engine_types::{human_size::human_size, volume::ClusterVolume};

const COLUMNS: table::Columns = table::Columns {
    default: "{{.Name}}\t{{.Node}}\t{{.Size}}\t{{.Services}}\t{{.Backup}}\t{{.Status}}",
    titles: &[
        ("Name", "VOLUME NAME"),
        ("Node", "NODE"),
        ("Size", "SIZE"),
        ("Services", "SERVICES"),
        ("Backup", "LAST BACKUP"),
        ("Status", "STATUS"),
        ("Standby", "STANDBY"),
        ("Driver", "DRIVER"),
        ("Group", "GROUP"),
        ("Availability", "AVAILABILITY"),
    ],
    raw: "name: {{.Name}}\nnode: {{.Node}}\n",
};

pub fn path(name: &str) -> String {
    format!("/wsw/volumes/{}", escape(name))
}

async fn list(session: &Session, query: &[(&str, String)]) -> Result<Vec<ClusterVolume>, Error> {
    match session.client.get("/wsw/volumes", query).await {
        // An earlier version, which claims no volumes.
        Err(error) if error.is_not_found() => Ok(Vec::new()),
        answer => answer,
    }
}

/// Returns the names of the claimed volumes.
pub async fn claimed(session: &Session) -> Result<BTreeSet<String>, Error> {
    let all = list(session, &[]).await?.into_iter();
    Ok(all.filter(|it| !it.is_stray).map(|it| it.name).collect())
}

/// Runs `volume ls --cluster`.
pub async fn ls(session: Session, matches: Matches) -> Result<(), Error> {
    let query = filter_query(&matches.filters());
    let mut volumes = list(&session, &query).await?;
    volumes.sort_by(|a, b| natural::compare(&a.name, &b.name));
    if matches.on("quiet") {
        volumes.dedup_by(|a, b| a.name == b.name);
    }
    let rows: Vec<Val> = volumes.iter().map(row).collect();
    let format = super::ls::format(&matches, &COLUMNS);
    output::print(&table::render(&format, &COLUMNS, &rows)?)
}

fn row(volume: &ClusterVolume) -> Val {
    let size = match volume.size {
        ..0 => "N/A".to_owned(),
        size => human_size(size as f64),
    };
    let backup = &volume.backup;
    let progress = moving::progress(volume).or_else(|| backups::progress(volume));
    let mut status = progress.unwrap_or_else(|| volume.status.clone());
    if let Some(own) = &volume.standby {
        status += &format!("; {}", standby::describe(own));
    }
    for (what, why) in [
        ("not moved", &volume.move_error),
        ("backup failed", &backup.error),
        ("old snapshots not removed", &backup.warning),
    ] {
        if !why.is_empty() {
            status += &format!("; {what}: {why}");
        }
    }
    let never = if volume.is_stray { "N/A" } else { "never" };
    let mut last = backup
        .last
        .as_ref()
        .map_or_else(|| never.to_owned(), backups::age);
    if backup.is_overdue {
        last += " (overdue)";
    } else if backup.plan == "off" {
        last += " (off)";
    }
    Val::row(
        "*formatter.volumeContext",
        [
            ("Availability", Val::from("N/A")),
            ("Backup", Val::from(last)),
            ("Driver", Val::from("local")),
            ("Group", Val::from("N/A")),
            ("Name", Val::from(volume.name.as_str())),
            ("Node", Val::from(volume.node.as_str())),
            ("Services", Val::from(volume.services.join(","))),
            ("Size", Val::from(size)),
            (
                "Standby",
                Val::from(volume.standby.as_ref().map_or("", |it| &it.node)),
            ),
            ("Status", Val::from(status)),
        ],
    )
}

/// Runs `volume claim`.
pub async fn claim(session: Session, matches: Matches) -> Result<(), Error> {
    let [name, node] = matches.args.as_slice() else {
        return Err(Error::plain("name a volume and a node"));
    };
    if !matches.on("force") {
        confirm::require(&format!(
            "Tasks will use the volume {name} as it is on {node}, or else the old copy that this node has set aside, or an empty one. Nothing is copied."
        ))?;
    }
    let (path, query) = (path(name) + "/claim", [("node", node.clone())]);
    session.client.post(&path, &query, None).await?;
    output::line(name)
}

/// Runs `volume release`.
pub async fn release(session: Session, matches: Matches) -> Result<(), Error> {
    let mut errors = Vec::new();
    for name in &matches.args {
        match session.client.delete(&path(name), &[]).await {
            Ok(_) => output::line(name)?,
            Err(error) => errors.push(error),
        }
    }
    Error::join(errors)
}
