//! Swarm of the in-memory backend: its objects right after `swarm init`.

use super::{Fixture, NODE, SESSION, containers};
use std::sync::Arc;
use wsw_api::entry::Change;
use wsw_api::feature::LATEST_LEVEL;
use wsw_api::object::{ManagerStatus, Meta, NodeDescription, NodeState, NodeStatus};
use wsw_api::spec::{
    Annotations, Availability, ClusterSpec, NodeRole, NodeSpec, Platform, Resources,
};
use wsw_api::trust::JoinTokens;
use wsw_api::{Cluster, ClusterId, Node};

impl Fixture {
    pub fn init(&self, spec: ClusterSpec) {
        let platform = Platform {
            os: "linux".into(),
            architecture: "amd64".into(),
        };
        let description = NodeDescription {
            hostname: "host".into(),
            platform: platform.clone(),
            platforms: vec![
                platform,
                Platform {
                    os: "wasi".into(),
                    architecture: "wasm".into(),
                },
            ],
            resources: Resources {
                nano_cpus: 2_000_000_000,
                memory_bytes: 4 << 30,
                pids: 0,
            },
            engine_version: "0.1.0".into(),
            plugins: vec![("Runtime".into(), "io.wsw.wasm.v1".into())],
            trust_root: containers::root(self.state.lock().containers),
            ..Default::default()
        };
        let node = Node {
            id: NODE,
            meta: Meta::default(),
            spec: NodeSpec {
                annotations: Annotations::default(),
                role: NodeRole::Manager,
                availability: Availability::Active,
            },
            description: Arc::new(description),
            status: NodeStatus {
                state: NodeState::Ready,
                message: String::new(),
                addr: "127.0.0.1".into(),
                goodbye: None,
            },
            manager: Some(ManagerStatus {
                raft_id: 1,
                addr: "127.0.0.1:2377".into(),
            }),
        };
        let cluster = Cluster {
            id: ClusterId::from_bytes([3; 16]),
            meta: Meta::default(),
            spec,
            root_ca: containers::root(self.state.lock().containers),
            root_key: "TOP SECRET".into(),
            join_tokens: JoinTokens {
                worker: "SWMTKN-1-root-worker".into(),
                manager: "SWMTKN-1-root-manager".into(),
            },
            incarnation: 1,
            feature_level: LATEST_LEVEL,
            unlock_key: None,
            issuer: wsw_api::trust::Issuer::default(),
            cross_signed: None,
            rotation: None,
            suspended: wsw_api::object::Suspensions::default(),
            backup_keys: wsw_api::object::BackupKeys::default(),
            unrecorded_data: wsw_api::local_data::UnrecordedData::default(),
        };
        self.state.lock().swarm = true;
        self.apply(vec![
            Change::PutCluster(Box::new(cluster)),
            Change::PutNode(Box::new(node)),
            Change::NodeSession {
                id: NODE,
                session: SESSION,
            },
        ]);
    }
}
