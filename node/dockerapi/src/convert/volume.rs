//! Volumes of this node and of the swarm, and their filters.

use super::{task, unsupported};
use crate::error::ApiError;
use crate::filters::Filters;
use crate::time;
use crate::volume_store::{NewVolume, Volume};
use wsw_api::NodeId;
use wsw_api::passwords::{self, Of};
use wsw_api::volume::StandbyProgress;
use wsw_api::volume::settings::BackupSettings;
use wsw_api::volume::{
    Backups, ClaimState, Kinship, Move, MovePhase, MoveProgress, OwnCopy, Snapshot, StrayCopy,
    VolumeClaim,
};
use wsw_engine_types::volume as api;
use wsw_planner::backups::Configured;
use wsw_planner::plan::protection;
use wsw_planner::standbys;
use wsw_planner::volumes::{Use, node_name};
use wsw_planner::{Store, strays};

/// Converts a volume to the API, with its size if it was measured.
pub fn write(volume: &Volume, size: Option<u64>) -> api::Volume {
    let some = |map: &wsw_engine_types::Map| Some((!map.is_empty()).then(|| map.clone()));
    let usage = size.map(|size| api::UsageData {
        users: i64::try_from(volume.users.len()).ok(),
        size: i64::try_from(size).ok(),
    });
    api::Volume {
        created: Some(time::rfc3339_seconds(volume.created)),
        driver: Some(volume.driver.clone()),
        labels: some(&volume.labels),
        mountpoint: Some(volume.mountpoint.display().to_string()),
        name: Some(volume.name.clone()),
        options: some(&passwords::hide(Of::Volume, &volume.options)),
        scope: Some("local".into()),
        usage,
    }
}

/// Converts a copy for `GET /system/df`, where it counts as a volume.
pub fn write_own_copy(copy: &OwnCopy) -> api::Volume {
    api::Volume {
        created: Some(time::rfc3339_seconds(copy.created)),
        driver: Some(wsw_api::mount::LOCAL_DRIVER.into()),
        labels: Some(None),
        mountpoint: Some(copy.path.display().to_string()),
        name: Some(copy.name.clone()),
        options: Some(None),
        scope: Some("local".into()),
        usage: Some(api::UsageData {
            users: Some(copy.is_in_use.into()),
            size: i64::try_from(copy.bytes).ok(),
        }),
    }
}

/// Converts a stray copy for `GET /wsw/volumes`.
pub fn write_stray(store: &Store, node: NodeId, stray: &StrayCopy) -> api::ClusterVolume {
    let claim = store.volume_claim(&stray.name).map(|claim| &**claim);
    let status = match (&stray.aside, stray.kinship(claim)) {
        (Some(directory), _) => format!("set aside as {directory}"),
        (None, Kinship::Unclaimed | Kinship::Same) => "unclaimed copy".to_owned(),
        (None, Kinship::Older) => "older copy".to_owned(),
        (None, Kinship::Newer) => "newer copy".to_owned(),
    };
    api::ClusterVolume {
        name: stray.name.clone(),
        node_id: node.to_string(),
        node: node_name(store, &node),
        status,
        size: -1,
        is_stray: true,
        ..api::ClusterVolume::default()
    }
}

/// Converts a claim for `GET /wsw/volumes`.
pub fn write_claim(
    store: &Store,
    claim: &VolumeClaim,
    used: &Use,
    configured: Option<&Configured<'_>>,
) -> api::ClusterVolume {
    let stray = strays::best(store, claim).map(|(_, kinship)| kinship);
    let status = match claim.state {
        ClaimState::PerNode => "per node",
        _ if stray == Some(Kinship::Newer) => "outdated",
        _ if store.node(&claim.node).is_none() => "node removed",
        _ if store.is_down(&claim.node) => "node down",
        _ if claim.moving.is_some() => "moving",
        ClaimState::Reserved => "reserved",
        ClaimState::Unconfirmed => "unconfirmed",
        ClaimState::Confirmed => "ready",
        ClaimState::Lost if stray.is_some() => "not at home",
        ClaimState::Lost => "lost",
    };
    let services = used.services.iter();
    let services = services.filter_map(|id| Some(store.service(id)?.name().to_owned()));
    let mut services: Vec<String> = services.collect();
    services.extend(
        claim
            .path
            .as_ref()
            .map(|it| format!("(path {})", it.source)),
    );
    services.sort();
    let home = claim.binds().then_some(claim.node);
    let is_up = store.node(&claim.node).is_some() && !store.is_down(&claim.node);
    api::ClusterVolume {
        name: claim.name.clone(),
        node_id: home.map(|home| home.to_string()).unwrap_or_default(),
        node: home.map(|home| node_name(store, &home)).unwrap_or_default(),
        status: status.to_owned(),
        size: (claim.bytes.and_then(|bytes| bytes.try_into().ok())).unwrap_or(-1),
        services,
        moving: claim
            .moving
            .as_ref()
            .map(|moving| write_move(store, moving)),
        move_error: (claim.failed_move.as_ref())
            .map_or_else(String::new, |failed| failed.reason.clone()),
        backup: write_backups(&claim.backups, configured.map(|it| &it.settings), is_up),
        is_stray: false,
        is_lost: claim.state == ClaimState::Lost,
        standby: None,
    }
}

/// Converts the standby of a claim, if its labels ask for one. `age` is that of its snapshot.
pub fn write_standby(
    store: &Store,
    claim: &VolumeClaim,
    age: Option<u64>,
) -> Option<api::VolumeStandby> {
    let (own, behind) = (&claim.replication, standbys::behind(store, claim));
    let state = match own.node() {
        None => own.obstacle.as_ref().map(|_| "none")?,
        Some(_) if own.protection.is_promoting() => "promoting",
        Some(_) if behind.is_some() => "behind",
        Some(_) if own.progress == StandbyProgress::Copying => "copying",
        Some(_) => "current",
    };
    Some(api::VolumeStandby {
        node_id: own.node().map(|node| node.to_string()).unwrap_or_default(),
        node: own
            .node()
            .map(|node| node_name(store, &node))
            .unwrap_or_default(),
        state: state.to_owned(),
        age,
        window: own.standby.as_ref().and_then(|standby| standby.window),
        is_protected: protection::is_protected(store, claim),
        reason: behind
            .or_else(|| protection::unprotected(store, claim))
            .unwrap_or_default(),
    })
}

/// A backup on a node that is down is not in progress. It begins again when the node returns.
pub fn write_backups(
    backups: &Backups,
    settings: Option<&BackupSettings<'_>>,
    is_up: bool,
) -> api::VolumeBackup {
    let plan = match settings {
        None => "",
        Some(own) if own.is_off => "off",
        Some(own) if own.schedule.is_some() => "scheduled",
        Some(_) => "manual",
    };
    api::VolumeBackup {
        plan: plan.to_owned(),
        sent: backups
            .running
            .as_ref()
            .filter(|_| is_up)
            .map(|running| running.sent),
        last: backups.last.as_ref().map(|(_, last)| write_snapshot(last)),
        error: match &backups.failure {
            _ if backups.running.is_some() && !is_up => "its node is down".into(),
            failure => failure
                .as_ref()
                .map(|it| it.reason.clone())
                .unwrap_or_default(),
        },
        warning: backups.warning.clone().unwrap_or_default(),
        is_overdue: backups.is_overdue,
    }
}

pub fn write_snapshot(snapshot: &Snapshot) -> api::VolumeSnapshot {
    api::VolumeSnapshot {
        id: snapshot.id.clone(),
        created_at: time::rfc3339(snapshot.at),
    }
}

fn write_move(store: &Store, moving: &Move) -> api::VolumeMove {
    let phase = match moving.phase {
        MovePhase::Copying => "copying",
        MovePhase::Stopping => "stopping",
        MovePhase::Finishing => "finishing",
    };
    api::VolumeMove {
        node: node_name(store, &moving.to),
        phase: phase.to_owned(),
        sent: match moving.progress {
            MoveProgress::Sending(bytes) => Some(bytes),
            _ => None,
        },
        snapshot: (moving.restore.as_ref()).map_or_else(String::new, |(_, id)| id.clone()),
    }
}

/// Converts a `POST /volumes/create` request.
pub fn read(new: api::NewVolume) -> Result<NewVolume, ApiError> {
    // docker's client only sends this object for cluster volumes, and an empty one requests one
    // too.
    if new.cluster.is_some_and(|cluster| !cluster.is_null()) {
        return Err(unsupported("ClusterVolumeSpec").into());
    }
    let options = new.options.unwrap_or_default();
    passwords::refuse_hidden(Of::Volume, &options)?;
    Ok(NewVolume {
        name: new.name.unwrap_or_default(),
        driver: new.driver.unwrap_or_default(),
        labels: new.labels.unwrap_or_default(),
        options,
    })
}

/// Matches the filters of `volume ls`.
pub fn matches(volume: &Volume, filters: &Filters, dangling: Option<bool>) -> bool {
    dangling.is_none_or(|dangling| volume.users.is_empty() == dangling)
        && filters.matches_name(&volume.name)
        && filters.exact("driver", &volume.driver)
        && filters.labels("label", &volume.labels)
}

/// Returns moby's error for removing a volume that tasks use.
pub fn in_use(volume: &Volume) -> ApiError {
    let users: Vec<String> = volume
        .users
        .iter()
        .map(|user| task::container_id(*user))
        .collect();
    wsw_api::Error::conflict(format!(
        "remove {}: volume is in use - [{}]",
        volume.name,
        users.join(", ")
    ))
    .into()
}
