//! `volume promote`, and the state of a standby.

use super::cluster::path;
use super::moving::{printer, watch};
use crate::{Session, args::Matches, confirm, errors::Error, output};
use wsw_api::template::numbers::duration;
use wsw_api::time::{Nanos, SECOND};
use wsw_engine_types::volume::{ClusterVolume, VolumeStandby};

/// Shows a time in whole seconds, rounded up.
fn seconds(nanos: Nanos) -> String {
    let rounded = nanos.div_ceil(SECOND).saturating_mul(SECOND);
    duration(i64::try_from(rounded).unwrap_or(i64::MAX))
}

/// Describes a standby in a list.
pub(super) fn describe(standby: &VolumeStandby) -> String {
    let VolumeStandby { node, reason, .. } = standby;
    let copy = match (standby.state.as_str(), standby.age) {
        ("none", _) => return format!("no standby: {reason}"),
        ("promoting", _) => return format!("failing over to {node}"),
        (_, Some(age)) => format!("{} old", seconds(age)),
        ("copying", None) => "copying".to_owned(),
        (_, None) => "age unknown".to_owned(),
    };
    let state = match standby.state.as_str() {
        "behind" => format!(", behind: {reason}"),
        _ if standby.is_protected => ", protected".to_owned(),
        _ if !reason.is_empty() => format!(", unprotected: {reason}"),
        _ => String::new(),
    };
    format!("standby on {node}, {copy}{state}")
}

fn progress(volume: &ClusterVolume) -> Option<String> {
    let standby = volume.standby.as_ref().filter(|it| it.state == "promoting");
    standby.map(|it| format!("waiting for {} to take over", it.node))
}

fn is_homeless(volume: &ClusterVolume) -> bool {
    volume.is_lost || ["node down", "node removed"].contains(&&*volume.status)
}

/// Says what a promotion loses.
fn warning(volume: &ClusterVolume, standby: &VolumeStandby) -> String {
    let (name, home, node) = (&volume.name, &volume.node, &standby.node);
    let loss = match standby.age {
        Some(age) => format!(
            "Its copy is {} old, and all later writes are lost.",
            seconds(age)
        ),
        None => "It does not say how old its copy is; all later writes are lost.".to_owned(),
    };
    let others = match standby.is_protected || volume.is_lost {
        true => String::new(),
        false => {
            format!(" If {home} is only cut off, its tasks go on answering there until it is back.")
        }
    };
    format!(
        "{node} will be the home of the volume {name}, and of all other volumes of its task. {loss}{others}"
    )
}

/// Runs `volume promote`.
pub async fn promote(session: Session, matches: Matches) -> Result<(), Error> {
    let name = matches.args.first().map(String::as_str).unwrap_or_default();
    let before = watch(&session, |_| Ok(()), name, |_| None).await?;

    // Otherwise the daemon has the reason against it.
    let standby = (before.standby.as_ref()).filter(|it| is_homeless(&before) && it.state != "none");
    let confirmed = match standby {
        Some(standby) if matches.on("force") => {
            output::warn(&warning(&before, standby));
            true
        }
        Some(standby) => confirm::require(&warning(&before, standby)).map(|()| true)?,
        None => matches.on("force"),
    };
    let query = [("force", confirmed.to_string())];
    (session
        .client
        .post(&(path(name) + "/promote"), &query, None))
    .await?;
    if !matches.on("detach") {
        let after = watch(&session, printer(&matches), name, progress).await?;
        if after.node_id == before.node_id {
            let why = match &*after.move_error {
                "" if !is_homeless(&after) => "its home is back",
                "" => "its standby has no whole copy",
                why => why,
            };
            return Err(Error::Plain(format!(
                "volume {name} was not promoted: {why}"
            )));
        }
    }
    output::line(name)
}
