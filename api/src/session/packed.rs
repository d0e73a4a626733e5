//! Rows of nodes and of tasks in networks as records of a fixed size. Each of a thousand nodes may get a
//! thousand of them; with field names they take five times the bytes.
//!
//! ```text
//! node      id (16)  IPv4 address (4)  port (2)           port 0: the node only stands for its id
//! task      id (16)  node's position (2)  address (4)  slot (4)  flags (1)
//! serving   address (4)  flags (1)
//! ```
//! Numbers are big-endian. Sent from the level of
//! [`Feature::PackedRows`](crate::feature::Feature::PackedRows) on.
//! Invariant: no row is lost or changed. One that has no such form stays in its list.

use super::PeerNode;
use super::tables::TableRows;
use crate::id::{NetworkId, NodeId, ServiceId, TaskId};
use crate::overlay::{ServingChange, TaskRow};
use crate::spec::NodeRole;
use crate::task::container_name;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};

const SERVING: u8 = 1;
const RELAYED: u8 = 2;

/// See the module's documentation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PackedRows {
    /// Workers.
    nodes: ByteBuf,
    services: Vec<PackedService>,
    serving: ByteBuf,
}

/// Tasks of one service in one network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct PackedService {
    network: NetworkId,
    service: ServiceId,
    /// First part of its tasks' names.
    name: String,
    tasks: ByteBuf,
}

#[derive(Default)]
struct Packer {
    nodes: Vec<u8>,
    positions: BTreeMap<NodeId, u16>,
    tasks: BTreeMap<(NetworkId, ServiceId, String), Vec<u8>>,
}

impl Packer {
    /// Adds the record of a node and returns its position.
    fn node(&mut self, node: NodeId, ip: Ipv4Addr, port: u16) -> Option<u16> {
        let position = u16::try_from(self.positions.len()).ok()?;
        self.positions.insert(node, position);
        let fields: [&[u8]; 3] = [node.as_bytes(), &ip.octets(), &port.to_be_bytes()];
        self.nodes.extend(fields.concat());
        Some(position)
    }

    fn peer(&mut self, row: &PeerNode) -> Option<u16> {
        let SocketAddr::V4(addr) = row.addr else {
            return None;
        };
        let is_new = !self.positions.contains_key(&row.node);
        let fits = is_new && row.role == NodeRole::Worker && addr.port() != 0;
        fits.then(|| self.node(row.node, *addr.ip(), addr.port()))?
    }

    fn task(&mut self, row: &TaskRow) -> Option<()> {
        let mut parts = row.name.rsplitn(3, '.').skip(1);
        let slot: u32 = parts.next()?.parse().unwrap_or(0);
        let service = parts.next()?;
        let is_usual = container_name(service, slot, Some(row.node), row.task) == row.name;
        (is_usual && row.hostname.is_empty() && row.ipv6.is_none()).then_some(())?;
        let node = match self.positions.get(&row.node) {
            Some(position) => *position,
            None => self.node(row.node, Ipv4Addr::UNSPECIFIED, 0)?,
        };
        let flags = (u8::from(row.serving) * SERVING) | (u8::from(row.relayed) * RELAYED);
        let fields: [&[u8]; 5] = [
            row.task.as_bytes(),
            &node.to_be_bytes(),
            &row.address.octets(),
            &slot.to_be_bytes(),
            &[flags],
        ];
        let key = (row.network, row.service, service.to_owned());
        self.tasks.entry(key).or_default().extend(fields.concat());
        Some(())
    }
}

/// Records that are not read yet.
struct Records<'a>(&'a [u8]);

impl Records<'_> {
    fn field<const N: usize>(&mut self) -> Result<[u8; N], &'static str> {
        let (field, rest) = self.0.split_first_chunk().ok_or("a record is cut off")?;
        self.0 = rest;
        Ok(*field)
    }
}

impl TableRows {
    /// Moves the rows that have such a form to records.
    pub fn pack(mut self) -> Self {
        let mut packer = Packer::default();
        self.peers.retain(|row| packer.peer(row).is_none());
        (self.networks.tasks).retain(|row| packer.task(row).is_none());
        let mut serving = Vec::new();
        for change in std::mem::take(&mut self.serving) {
            serving.extend(change.address.octets());
            serving.push(u8::from(change.serving) * SERVING);
        }
        let service = |((network, service, name), tasks)| PackedService {
            network,
            service,
            name,
            tasks: ByteBuf::from(tasks),
        };
        let packed = PackedRows {
            nodes: ByteBuf::from(packer.nodes),
            services: packer.tasks.into_iter().map(service).collect(),
            serving: ByteBuf::from(serving),
        };
        self.packed = Some(packed).filter(|packed| *packed != PackedRows::default());
        self
    }

    /// Moves the records back to the lists.
    pub(super) fn unpack(mut self) -> Result<Self, String> {
        let packed = self.packed.take().unwrap_or_default();
        let (mut records, mut nodes) = (Records(&packed.nodes), Vec::new());
        while !records.0.is_empty() {
            let node = NodeId::from_bytes(records.field()?);
            let ip = Ipv4Addr::from(records.field::<4>()?);
            let port = u16::from_be_bytes(records.field()?);
            nodes.push(node);
            self.peers.extend((port != 0).then(|| PeerNode {
                node,
                addr: (ip, port).into(),
                role: NodeRole::Worker,
            }));
        }
        for service in &packed.services {
            let mut records = Records(&service.tasks);
            while !records.0.is_empty() {
                let row = service.task(&mut records, &nodes)?;
                self.networks.tasks.push(row);
            }
        }
        let mut records = Records(&packed.serving);
        while !records.0.is_empty() {
            let address = Ipv4Addr::from(records.field::<4>()?);
            let [flags] = records.field()?;
            let serving = flags & SERVING != 0;
            self.serving.push(ServingChange { address, serving });
        }
        Ok(self)
    }
}

impl PackedService {
    fn task(&self, records: &mut Records<'_>, nodes: &[NodeId]) -> Result<TaskRow, &'static str> {
        let task = TaskId::from_bytes(records.field()?);
        let position = usize::from(u16::from_be_bytes(records.field()?));
        let node = *nodes.get(position).ok_or("a task's node is missing")?;
        let address = Ipv4Addr::from(records.field::<4>()?);
        let slot = u32::from_be_bytes(records.field()?);
        let [flags] = records.field()?;
        Ok(TaskRow {
            network: self.network,
            task,
            service: self.service,
            node,
            address,
            name: container_name(&self.name, slot, Some(node), task),
            hostname: String::new(),
            serving: flags & SERVING != 0,
            relayed: flags & RELAYED != 0,
            ipv6: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::session::tables::EncodedRows;
    use proptest::collection::vec;
    use proptest::prelude::*;

    fn node(number: u8) -> NodeId {
        NodeId::from_bytes([number; 16])
    }

    fn task(number: u8, service: &str, slot: u32) -> TaskRow {
        let (task, node) = (TaskId::from_bytes([number; 16]), node(number));
        TaskRow {
            network: NetworkId::default(),
            task,
            service: ServiceId::default(),
            node,
            address: Ipv4Addr::new(10, 0, 1, number),
            name: container_name(service, slot, Some(node), task),
            hostname: String::new(),
            serving: number & 1 != 0,
            relayed: number & 2 != 0,
            ipv6: None,
        }
    }

    fn any_task() -> impl Strategy<Value = TaskRow> {
        let other_name = prop::option::weighted(0.2, "[a.0]{0,6}");
        let parts = (any::<u8>(), "[a.]{0,3}", 0..3_u32, other_name, "h?");
        parts.prop_map(|(number, service, slot, name, hostname)| {
            let usual = task(number, &service, slot);
            TaskRow {
                name: name.unwrap_or_else(|| usual.name.clone()),
                hostname,
                ..usual
            }
        })
    }

    fn any_peer() -> impl Strategy<Value = PeerNode> {
        let role = prop::sample::select(vec![NodeRole::Worker, NodeRole::Manager]);
        let parts = (any::<u8>(), any::<std::net::IpAddr>(), 0..3_u16, role);
        parts.prop_map(|(number, ip, port, role)| PeerNode {
            node: node(number),
            addr: (ip, port).into(),
            role,
        })
    }

    fn sorted(mut rows: TableRows) -> TableRows {
        rows.peers.sort_by_key(|row| format!("{row:?}"));
        rows.networks.tasks.sort_by_key(|row| format!("{row:?}"));
        rows
    }

    proptest! {
        #[test]
        fn no_row_is_lost_or_changed(
            peers in vec(any_peer(), 0..20),
            tasks in vec(any_task(), 0..20),
            serving in vec(any::<(Ipv4Addr, bool)>(), 0..5),
        ) {
            let change = |(address, serving)| ServingChange { address, serving };
            let serving = serving.into_iter().map(change).collect();
            let mut rows = TableRows { peers, serving, ..TableRows::default() };
            rows.networks.tasks = tasks;
            let encoded = EncodedRows::new(&rows.clone().pack()).unwrap();
            let read: TableRows = rmp_serde::from_slice(encoded.as_bytes()).unwrap();
            prop_assert_eq!(sorted(read.unpack().unwrap()), sorted(rows));
        }

        #[test]
        fn only_whole_records_are_read(
            nodes in vec(0..2_u8, 0..70),
            tasks in vec(0..2_u8, 0..60),
            serving in vec(any::<u8>(), 0..12),
        ) {
            let is_whole = [nodes.len() % 22, tasks.len() % 27, serving.len() % 5] == [0; 3];
            let service = PackedService {
                network: NetworkId::default(),
                service: ServiceId::default(),
                name: "web".into(),
                tasks: ByteBuf::from(tasks),
            };
            let packed = Some(PackedRows {
                nodes: ByteBuf::from(nodes),
                services: vec![service],
                serving: ByteBuf::from(serving),
            });
            let read = TableRows { packed, ..TableRows::default() }.unpack();
            prop_assert!(is_whole || read.is_err());
        }
    }

    #[test]
    fn task_with_its_node_takes_fifty_bytes() {
        let mut rows = TableRows::default();
        for number in 0..=u8::MAX {
            rows.networks.tasks.push(task(number, "web", number.into()));
            rows.peers.push(PeerNode {
                node: node(number),
                addr: ([10, 0, 0, number], 2377).into(),
                role: NodeRole::Worker,
            });
        }
        let bytes = EncodedRows::new(&rows.pack()).unwrap().as_bytes().len();
        assert!(bytes <= 256 * 51, "{bytes}");
    }
}
