//! `volume move` and `cancel`, and the progress of all work on a claimed volume.

use super::cluster::path;
use crate::{Session, args::Matches, client::filter_query, errors::Error, output};
use std::time::{Duration, Instant};
use wsw_engine_types::{human_size::human_size, volume::ClusterVolume};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time without an answer after which the command stops watching. The work continues.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(60);

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let [name, node] = matches.args.as_slice() else {
        return Err(Error::plain("name a volume and a node"));
    };
    let query = [
        ("node", node.clone()),
        ("force", matches.on("force").to_string()),
    ];
    session
        .client
        .post(&(path(name) + "/move"), &query, None)
        .await?;
    finish(&session, &matches, name, "moved").await
}

/// Runs `volume cancel`.
pub async fn cancel(session: Session, matches: Matches) -> Result<(), Error> {
    let name = matches.args.first().map(String::as_str).unwrap_or_default();
    session
        .client
        .post(&(path(name) + "/cancel"), &[], None)
        .await?;
    output::line(name)
}

/// Waits for the end of a move or restore, unless `--detach` is given.
pub(super) async fn finish(
    session: &Session,
    matches: &Matches,
    name: &str,
    done: &str,
) -> Result<(), Error> {
    if !matches.on("detach") {
        let why = watch(session, printer(matches), name, progress)
            .await?
            .move_error;
        if !why.is_empty() {
            return Err(Error::Plain(format!("volume {name} was not {done}: {why}")));
        }
    }
    output::line(name)
}

/// Prints a step, unless `--quiet` is given.
pub(super) fn printer(matches: &Matches) -> impl Fn(&str) -> Result<(), Error> {
    |line| {
        if matches.on("quiet") {
            Ok(())
        } else {
            output::line(line)
        }
    }
}

/// Shows each step of some work, and returns the volume after it.
pub(super) async fn watch(
    session: &Session,
    show: impl Fn(&str) -> Result<(), Error>,
    name: &str,
    step: fn(&ClusterVolume) -> Option<String>,
) -> Result<ClusterVolume, Error> {
    let query = filter_query(&[("name".to_owned(), name.to_owned())]);
    let (mut shown, mut answered) = (String::new(), Instant::now());
    loop {
        match session
            .client
            .get::<Vec<ClusterVolume>>("/wsw/volumes", &query)
            .await
        {
            Ok(volumes) => {
                answered = Instant::now();
                let volume = volumes
                    .into_iter()
                    .find(|it| it.name == name && !it.is_stray);
                let volume = volume.ok_or_else(|| {
                    Error::Plain(format!("volume {name} has no claim in this swarm"))
                })?;
                match step(&volume) {
                    None => return Ok(volume),
                    Some(line) if line != shown => {
                        show(&line)?;
                        shown = line;
                    }
                    Some(_) => {}
                }
            }
            // The swarm elects a leader, or the daemon restarts.
            Err(Error::Daemon { status: 503, .. } | Error::Connect(_))
                if answered.elapsed() < OUTAGE_TIMEOUT => {}
            Err(error) => return Err(error),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Describes a move or restore in progress.
pub(super) fn progress(volume: &ClusterVolume) -> Option<String> {
    let moving = volume.moving.as_ref()?;
    let is_restore = !moving.snapshot.is_empty();
    let step = match (moving.phase.as_str(), moving.sent) {
        ("copying", Some(sent)) if sent > 0 => format!("{} copied", human_size(sent as f64)),
        ("stopping", _) => "stopping its tasks".to_owned(),
        ("finishing", _) if is_restore => "replacing the files".to_owned(),
        ("finishing", _) => "copying the last changes".to_owned(),
        _ => "copying".to_owned(),
    };
    let work = if is_restore {
        "restoring on"
    } else {
        "moving to"
    };
    Some(format!("{work} {}: {step}", moving.node))
}
