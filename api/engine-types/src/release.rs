//! Releases of stacks.

use super::network::NetworkCreate;
use super::payload::SecretSpec;
use super::service::ServiceSpec;
use super::{model, whole, words};

words! {
    /// Why a complete release does not run on all nodes.
    Reach { Pending = "pending", TurnedBack = "partly rolled back", Superseded = "superseded" }
    /// What a release does with a service, network, secret or config.
    Action { Create = "create", Update = "update", Remove = "remove", None = "none" }
    /// What becomes of a volume or path. `Shared` files are on a server or device.
    Fate { Kept = "kept", New = "new", PerNode = "per-node", Shared = "shared", Left = "left" }
    ReleaseState {
        Deploying = "deploying",
        Complete = "complete",
        RollingBack = "rolling back",
        RolledBack = "rolled back",
        Paused = "paused",
        Fetching = "fetching",
        Prepared = "prepared",
    }
    /// State of one service in a release. The others are only shown.
    ServiceState {
        Unchanged = "unchanged",
        Up = "up",
        Done = "done",
        Scheduled = "scheduled",
        Removed = "removed",
        Restored = "restored",
    }
}

model! {
    /// Body of `POST /wsw/stacks/{name}/releases`: a whole stack, or the number of a release to restore.
    ReleaseRequest {
        services: Vec<ReleasedService> = "Services",
        kept: Vec<String> = "Kept",
        external_volumes: Vec<String> = "ExternalVolumes",
        networks: Vec<NetworkCreate> = "Networks",
        secrets: Vec<SecretSpec> = "Secrets",
        configs: Vec<SecretSpec> = "Configs",
        restores: u64 = "Restores",
        user: String = "User",
        commit: String = "Commit",
        timeout: u64 = "Timeout",
        token: String = "Token",
    }
    /// A service that names its networks, secrets and configs. With `Pull` its image is looked up even
    /// if the name is the same. `Unbuilt` is for a dry run: the image does not exist yet.
    /// `UpdateOverlaps` and `RollbackOverlaps` say that the project itself asks for `start-first`.
    /// `VolumesFrom` names services whose anonymous volumes it mounts, with `:ro` if it only reads them.
    ReleasedService {
        spec: ServiceSpec = "Spec",
        pull: bool = "Pull",
        unbuilt: bool = "Unbuilt",
        auth: String = "RegistryAuth",
        update_overlaps: bool = "UpdateOverlaps",
        rollback_overlaps: bool = "RollbackOverlaps",
        volumes_from: Vec<String> = "VolumesFrom",
        // The labels `wsw.project.files.*` of its containers, which a daemon of version 0.4.0 would refuse.
        project_files: super::Map = "ProjectFiles",
    }
}

whole! {
    /// Response: what the release changes. Its number is 0 if that is nothing.
    ReleasePlan {
        number: u64 = "Number",
        token: String = "Token",
        changes: Vec<PlannedChange> = "Changes",
        data: Vec<PlannedData> = "Data",
        doubts: Vec<String> = "Doubts",
        warnings: Vec<String> = "Warnings",
    }
    /// `Kind` is `volume` or `path`. `Node` is empty while none is chosen.
    PlannedData {
        kind: String = "Kind",
        name: String = "Name",
        fate: Fate = "Fate",
        node: String = "Node",
        node_id: String = "NodeID",
        size: Option<u64> = "Size",
    }
    PlannedChange {
        kind: String = "Kind",
        name: String = "Name",
        action: Action = "Action",
        details: Vec<String> = "Details",
    }
    /// Item of `GET /wsw/stacks/{name}/releases`.
    ReleaseSummary {
        stack: String = "Stack",
        since: String = "Since",
        number: u64 = "Number",
        state: ReleaseState = "State",
        created_at: String = "CreatedAt",
        user: String = "User",
        commit: String = "Commit",
        restores: u64 = "Restores",
        error: String = "Error",
        failed_service: String = "FailedService",
        failed_task: String = "FailedTask",
        services: Vec<ServiceProgress> = "Services",
        reach: Option<Reach> = "Reach",
        // The nodes that it has not reached, or else the variables of the source that it has changed.
        remark: String = "Remark",
        // The last release before it that has completed, or 0.
        previous: u64 = "Previous",
        // It has completed, and has the same services and variables as that one.
        repeats_previous: bool = "RepeatsPrevious",
    }
    /// `Job` is true for a job that the release has run.
    ServiceProgress {
        name: String = "Name",
        state: ServiceState = "State",
        detail: String = "Detail",
        job: bool = "Job",
    }
}
