//! Networks (`network.Inspect`, `network.CreateRequest`).

use super::{Map, Unserved, Version, answers, model, whole};
use std::collections::BTreeMap;

model! {
    /// `POST /networks/create`.
    NetworkCreate {
        check_duplicate: Unserved = "CheckDuplicate",
        driver: String = "Driver",
        scope: String = "Scope",
        ipv4: bool = "EnableIPv4",
        ipv6: bool = "EnableIPv6",
        ipam: Ipam = "IPAM",
        internal: bool = "Internal",
        attachable: bool = "Attachable",
        ingress: bool = "Ingress",
        config_only: bool = "ConfigOnly",
        config_from: ConfigFrom = "ConfigFrom",
        options: Map = "Options",
        labels: Map = "Labels",
        name: String = "Name",
    }
    /// Config-only network that another one takes its settings from.
    ConfigFrom { network: String = "Network" }
    /// Address management of a network.
    Ipam { driver: String = "Driver", options: Map = "Options", config: Vec<Pool> = "Config" }
    /// One address range.
    Pool { subnet: String = "Subnet", range: String = "IPRange", gateway: String = "Gateway", auxiliary: Map = "AuxiliaryAddresses" }
    /// Attachment of a service to a network.
    Attachment as "swarm.NetworkAttachmentConfig" { target: String = "Target", aliases: Vec<String> = "Aliases", options: Map = "DriverOpts" }
    /// One published port.
    Port as "swarm.PortConfig" {
        name: String = "Name",
        protocol: String = "Protocol",
        target: u32 = "TargetPort",
        published: u32 = "PublishedPort",
        mode: String = "PublishMode",
    }
}
answers! {
    /// Response of `POST /networks/create`.
    NetworkCreated { id: String = "Id", warning: String = "Warning" }
    /// A network.
    Network {
        name: String = "Name",
        id: String = "Id",
        created: String = "Created",
        scope: String = "Scope",
        driver: String = "Driver",
        ipv4: bool = "EnableIPv4",
        ipv6: bool = "EnableIPv6",
        ipam: WrittenIpam = "IPAM",
        internal: bool = "Internal",
        attachable: bool = "Attachable",
        ingress: bool = "Ingress",
        config_from: ConfigFrom = "ConfigFrom",
        config_only: bool = "ConfigOnly",
        containers: BTreeMap<String, Endpoint> = "Containers",
        options: Map = "Options",
        labels: Map = "Labels",
        peers: Vec<Peer> = "Peers",
        services: BTreeMap<String, AttachedService> = "Services",
        status: NetworkStatus = "Status",
    }
    /// Use of a network's addresses.
    NetworkStatus { ipam: IpamStatus = "IPAM" }
    /// The same by subnet.
    IpamStatus { subnets: BTreeMap<String, SubnetStatus> = "Subnets" }
    /// Numbers of addresses in one subnet.
    SubnetStatus { in_use: u64 = "IPsInUse", available: u64 = "DynamicIPsAvailable" }
    /// [`Ipam`] in responses, where a missing map or list is `null`.
    WrittenIpam { driver: String = "Driver", options: Option<Map> = "Options", config: Option<Vec<Pool>> = "Config" }
    /// Attachment of a task to a network; without addresses once the task has terminated.
    TaskAttachment { network: AttachedNetwork = "Network", addresses: Vec<String> = "Addresses" }
    /// The network as the swarm's managers describe it.
    AttachedNetwork {
        id: String = "ID",
        version: Version = "Version",
        created_at: String = "CreatedAt",
        updated_at: String = "UpdatedAt",
        spec: AttachedSpec = "Spec",
        driver: DriverState = "DriverState",
        ipam: AttachedIpam = "IPAMOptions",
    }
    /// Address management of an attached network.
    AttachedIpam { driver: NamedDriver = "Driver", pools: Vec<Pool> = "Configs" }
    /// Spec of an attached network, as far as tools read it.
    AttachedSpec { name: String = "Name", labels: Map = "Labels", driver: NamedDriver = "DriverConfiguration", attachable: bool = "Attachable", internal: bool = "Internal", ipam: AttachedIpam = "IPAMOptions", scope: String = "Scope" }
    /// A driver by name.
    NamedDriver { name: String = "Name" }
    /// A network's driver with the options that are in effect.
    DriverState { name: String = "Name", options: Map = "Options" }
}
whole! {
    /// Response of `POST /networks/prune`.
    NetworksPruned { deleted: Option<Vec<String>> = "NetworksDeleted" }
    /// Node with tasks in a network.
    Peer { name: String = "Name", ip: String = "IP" }
    /// Service in a network, for `network inspect --verbose`.
    AttachedService { vip: String = "VIP", ports: Vec<String> = "Ports", balancer: u32 = "LocalLBIndex", tasks: Vec<AttachedTask> = "Tasks" }
    /// Running task of a service in a network.
    AttachedTask { name: String = "Name", endpoint_id: String = "EndpointID", ip: String = "EndpointIP", info: Map = "Info" }
    /// Endpoint of a container on a network.
    Endpoint { name: String = "Name", id: String = "EndpointID", mac: String = "MacAddress", ipv4: String = "IPv4Address", ipv6: String = "IPv6Address" }
}

impl NetworkCreate {
    /// Returns true if the request names a config-only network.
    pub fn has_config_from(&self) -> bool {
        let mut names = self.config_from.iter().flat_map(|from| &from.network);
        names.any(|name| !name.is_empty())
    }
}
