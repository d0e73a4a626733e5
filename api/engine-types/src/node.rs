//! Nodes (`swarm.Node`).

use super::{
    Map, Platform, Unserved, Version, answers, model,
    schema::{Bytes, Time},
    task::NodeResources,
};

model! {
    /// Settings of a node that its operator controls.
    NodeSpec as "swarm.NodeSpec" {
        name: String = "Name",
        labels: Map = "Labels" [always],
        role: String = "Role",
        availability: String = "Availability",
    }
}

answers! {
    /// A node.
    Node as "swarm.Node" {
        id: String = "ID" [always],
        version: Version = "Version" [always],
        created_at: String = "CreatedAt" [always] as Time,
        updated_at: String = "UpdatedAt" [always] as Time,
        spec: NodeSpec = "Spec" [always],
        description: Description = "Description" [always],
        status: NodeStatus = "Status" [always],
        manager: ManagerStatus = "ManagerStatus",
    }
    /// Facts that the node reports about itself.
    Description as "swarm.NodeDescription" {
        hostname: String = "Hostname",
        platform: Platform = "Platform" [always],
        resources: NodeResources = "Resources" [always],
        engine: Engine = "Engine" [always],
        tls: TlsInfo = "TLSInfo" [always],
        csi: Vec<Unserved> = "CSIInfo",
    }
    /// Software of the node.
    Engine as "swarm.EngineDescription" { version: String = "EngineVersion", labels: Map = "Labels", plugins: Vec<Plugin> = "Plugins" }
    /// One driver or shim.
    Plugin as "swarm.PluginDescription" { kind: String = "Type", name: String = "Name" }
    /// Trusted root certificate; the issuer's fields are base64 of DER.
    TlsInfo as "swarm.TLSInfo" {
        trust_root: String = "TrustRoot",
        issuer_subject: String = "CertIssuerSubject" as Bytes,
        issuer_public_key: String = "CertIssuerPublicKey" as Bytes,
    }
    /// State of the node as the leader sees it.
    NodeStatus as "swarm.NodeStatus" { state: String = "State", message: String = "Message", addr: String = "Addr" }
    /// Role and reachability of a manager.
    ManagerStatus as "swarm.ManagerStatus" { leader: bool = "Leader", reachability: String = "Reachability", addr: String = "Addr" }
}
