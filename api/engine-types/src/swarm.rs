//! The cluster (`swarm.Swarm`), and the bodies of init, join, update and unlock.

use super::{
    Driver, Map, Unserved, Version, answers, model, node::TlsInfo, schema::Duration, whole,
};

/// Header of `POST /wsw/swarm/restore` with the unlock key of the backup.
pub const UNLOCK_KEY_HEADER: &str = "wsw-unlock-key";

model! {
    /// Settings of the whole cluster.
    SwarmSpec as "swarm.Spec" {
        name: String = "Name",
        labels: Map = "Labels" [always],
        orchestration: Orchestration = "Orchestration" [always],
        raft: RaftConfig = "Raft" [always],
        dispatcher: Dispatcher = "Dispatcher" [always],
        ca: CaConfig = "CAConfig" [always],
        task_defaults: TaskDefaults = "TaskDefaults" [always],
        encryption: Encryption = "EncryptionConfig" [always],
    }
    /// Retention of finished tasks.
    Orchestration as "swarm.OrchestrationConfig" { history_limit: i64 = "TaskHistoryRetentionLimit" [pointer] }
    /// Settings of the Raft log.
    RaftConfig as "swarm.RaftConfig" {
        snapshot_interval: u64 = "SnapshotInterval",
        keep_old_snapshots: u64 = "KeepOldSnapshots" [pointer],
        entries_for_slow_followers: u64 = "LogEntriesForSlowFollowers",
        election_tick: i64 = "ElectionTick" [always],
        heartbeat_tick: i64 = "HeartbeatTick" [always],
    }
    /// Settings of the workers' sessions.
    Dispatcher as "swarm.DispatcherConfig" { heartbeat_period: i64 = "HeartbeatPeriod" as Duration }
    /// Settings of the certificate authority.
    CaConfig as "swarm.CAConfig" {
        node_cert_expiry: i64 = "NodeCertExpiry" as Duration,
        external_cas: Unserved = "ExternalCAs" as Vec<Unserved>,
        signing_ca_cert: String = "SigningCACert",
        signing_ca_key: String = "SigningCAKey",
        force_rotate: u64 = "ForceRotate",
    }
    /// Defaults of tasks whose spec leaves them open.
    TaskDefaults as "swarm.TaskDefaults" { log_driver: Unserved = "LogDriver" as Driver }
    /// Encryption of the managers' data.
    Encryption as "swarm.EncryptionConfig" { auto_lock: bool = "AutoLockManagers" [always] }
    /// `POST /swarm/init`.
    InitRequest {
        listen_addr: String = "ListenAddr",
        advertise_addr: String = "AdvertiseAddr",
        data_path_addr: String = "DataPathAddr",
        data_path_port: u32 = "DataPathPort",
        force_new_cluster: bool = "ForceNewCluster",
        spec: SwarmSpec = "Spec",
        auto_lock: bool = "AutoLockManagers",
        availability: String = "Availability",
        addr_pool: Vec<String> = "DefaultAddrPool",
        subnet_size: u32 = "SubnetSize",
    }
    /// `POST /swarm/join`.
    JoinRequest {
        listen_addr: String = "ListenAddr",
        advertise_addr: String = "AdvertiseAddr",
        data_path_addr: String = "DataPathAddr",
        remote_addrs: Vec<String> = "RemoteAddrs",
        join_token: String = "JoinToken",
        availability: String = "Availability",
    }
    /// `POST /swarm/unlock`.
    UnlockRequest { key: String = "UnlockKey" }
    /// `POST /wsw/swarm/confirm`. A name is `KIND:NAME`, `KIND:*` or `*`.
    ConfirmRequest { names: Vec<String> = "Names" }
}

answers! {
    /// The cluster, with its join tokens.
    Swarm {
        id: String = "ID",
        version: Version = "Version",
        created_at: String = "CreatedAt",
        updated_at: String = "UpdatedAt",
        spec: SwarmSpec = "Spec",
        tls: TlsInfo = "TLSInfo",
        root_rotation: bool = "RootRotationInProgress",
        addr_pool: Vec<String> = "DefaultAddrPool",
        subnet_size: u32 = "SubnetSize",
        data_path_port: u32 = "DataPathPort",
        join_tokens: JoinTokens = "JoinTokens",
    }
    /// An item of `ExternalCAs` in [`CaConfig`].
    ExternalCa { protocol: String = "Protocol", url: String = "URL", options: Map = "Options", certificate: String = "CACert" }
    /// Tokens that admit a node.
    JoinTokens { worker: String = "Worker", manager: String = "Manager" }
    /// `GET /swarm/unlockkey`.
    UnlockKey { key: String = "UnlockKey" }
}

whole! {
    /// `GET /wsw/swarm/suspended`.
    SuspendedList { items: Vec<Suspended> = "Items", has_old_unlock_key: bool = "HasOldUnlockKey" }
    /// A user, node or stack that a restore has suspended, as `KIND:NAME`, and what it would get back.
    Suspended { name: String = "Name", rights: String = "Rights" }
}
