//! Volumes (`volume.Volume`).

use super::{Map, Unserved, answers, model, whole};

answers! {
    /// A volume; empty maps are `null`.
    Volume {
        created: String = "CreatedAt",
        driver: String = "Driver",
        labels: Option<Map> = "Labels",
        mountpoint: String = "Mountpoint",
        name: String = "Name",
        options: Option<Map> = "Options",
        scope: String = "Scope",
        usage: UsageData = "UsageData",
    }
    /// Number of users, and size, for `GET /system/df`.
    UsageData { users: i64 = "RefCount", size: i64 = "Size" }
}
whole! {
    /// Response of `GET /volumes`.
    Volumes { volumes: Vec<Volume> = "Volumes", warnings: super::Nothing = "Warnings" }
    /// Element of the response of `GET /wsw/volumes`: a claimed volume, or after all of these a stray copy.
    /// The size is -1 while unknown.
    ClusterVolume {
        name: String = "Name",
        node_id: String = "NodeID",
        node: String = "Node",
        status: String = "Status",
        size: i64 = "Size",
        services: Vec<String> = "Services",
        moving: Option<VolumeMove> = "Move",
        move_error: String = "MoveError",
        backup: VolumeBackup = "Backup",
        is_stray: bool = "Stray",
        is_lost: bool = "Lost",
        standby: Option<VolumeStandby> = "Standby",
    }
    /// Standby of a claimed volume; without a node if it lacks one. `State` is `none`, `copying`, `current`,
    /// `behind` or `promoting`. `Age` is that of its snapshot, if it has one and answers. `Failover` is the
    /// window. Both are nanoseconds. `Reason` says why it is missing, behind or not protected.
    VolumeStandby {
        node_id: String = "NodeID",
        node: String = "Node",
        state: String = "State",
        age: Option<u64> = "Age",
        window: Option<u64> = "Failover",
        is_protected: bool = "Protected",
        reason: String = "Reason",
    }
    /// Backups of a claimed volume. The bytes are those of a backup in progress. `Plan` is `scheduled`,
    /// `manual`, `off`, or empty without a repository.
    VolumeBackup {
        sent: Option<u64> = "SentBytes",
        last: Option<VolumeSnapshot> = "Last",
        error: String = "Error",
        warning: String = "Warning",
        is_overdue: bool = "Overdue",
        plan: String = "Plan",
    }
    /// Response of `GET /wsw/swarm/backups`: those of the state, and the checks of the repository.
    SwarmBackups {
        to: String = "To",
        saves: VolumeBackup = "Backup",
        checks: VolumeBackup = "Check",
        unsaved_paths: Vec<String> = "UnsavedPaths",
    }
    /// Element of the response of `GET /wsw/volumes/{name}/snapshots`.
    VolumeSnapshot { id: String = "ID", created_at: String = "CreatedAt" }
    /// Move in progress, or the restore of a snapshot. The phase is `copying`, `stopping` or `finishing`.
    VolumeMove {
        node: String = "Node",
        phase: String = "Phase",
        sent: Option<u64> = "SentBytes",
        snapshot: String = "Snapshot",
    }
    /// Response of `POST /volumes/prune`.
    Pruned { deleted: Option<Vec<String>> = "VolumesDeleted", reclaimed: u64 = "SpaceReclaimed" }
}
model! {
    /// Body of `POST /volumes/create`.
    NewVolume {
        cluster: Unserved = "ClusterVolumeSpec",
        driver: String = "Driver",
        options: Map = "DriverOpts",
        labels: Map = "Labels",
        name: String = "Name",
    }
}
