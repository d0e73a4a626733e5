//! `volume move`, and its progress.

use super::cluster::path;
use crate::{Session, args::Matches, client::filter_query, errors::Error, json::text, output};
use std::time::{Duration, Instant};
use wsw_engine_types::{human_size::human_size, volume::ClusterVolume};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time without an answer after which the command stops watching. The move continues.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(60);

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let [name, node] = matches.args.as_slice() else {
        return Err(Error::plain("name a volume and a node"));
    };
    let query = [
        ("node", node.clone()),
        ("force", matches.on("force").to_string()),
    ];
    let answer = session
        .client
        .post(&(path(name) + "/move"), &query, None)
        .await?;
    if !matches.on("detach") {
        watch(&session, name, text(&answer), matches.on("quiet")).await?;
    }
    output::line(name)
}

/// Prints each step of the move until it is over.
async fn watch(session: &Session, name: &str, target: &str, quiet: bool) -> Result<(), Error> {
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
                let volume = volumes.iter().find(|volume| volume.name == name);
                let volume = volume
                    .ok_or_else(|| Error::Plain(format!("volume {name} has no claim any more")))?;
                match progress(volume) {
                    None if volume.node_id == target => return Ok(()),
                    None => {
                        let (home, why) = (&volume.node, &volume.move_error);
                        return Err(Error::Plain(format!(
                            "volume {name} stays on {home}: {why}"
                        )));
                    }
                    Some(line) if line != shown && !quiet => {
                        output::line(&line)?;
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

/// Describes a move in progress.
pub(super) fn progress(volume: &ClusterVolume) -> Option<String> {
    let moving = volume.moving.as_ref()?;
    let step = match (moving.phase.as_str(), moving.sent) {
        ("copying", Some(sent)) if sent > 0 => format!("{} copied", human_size(sent as f64)),
        ("stopping", _) => "stopping its tasks".to_owned(),
        ("finishing", _) => "copying the last changes".to_owned(),
        _ => "copying".to_owned(),
    };
    Some(format!("moving to {}: {step}", moving.node))
}
