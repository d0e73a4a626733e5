//! DNS names in networks of this node alone, for the net shim.
//!
//! Owns: their rows, which the shim has in the same table as those of the swarm, and the containers
//! that ask for them.
//! Invariants: a changed network is sent as a whole, so the shim needs no memory of single rows; the
//! rows of the swarm's networks stay as they are.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use wsw_api::overlay::shim::OwnDns;
use wsw_api::overlay::{NetworkRow, ServiceRow, TableChange, TaskRow};
use wsw_api::{NetworkId, TaskId};

/// Network of this node with its containers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LocalRows {
    pub network: Arc<NetworkRow>,
    /// Names of each container: containers with the same name are found together.
    pub services: Vec<ServiceRow>,
    pub tasks: Vec<TaskRow>,
}

/// Container in networks of this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LocalContainer {
    /// In the order in which they are asked.
    pub networks: Vec<NetworkId>,
    /// DNS servers for all other names.
    pub servers: Vec<IpAddr>,
    pub own: OwnDns,
    /// File of its network namespace.
    pub namespace: PathBuf,
}

/// See the module's documentation.
#[derive(Debug, Default)]
pub(super) struct LocalNames {
    networks: BTreeMap<NetworkId, LocalRows>,
    /// Networks that have to be sent to the net shim.
    changed: BTreeSet<NetworkId>,
    pub containers: BTreeMap<TaskId, LocalContainer>,
}

impl LocalNames {
    /// Returns true while a container uses the DNS server.
    pub fn is_used(&self) -> bool {
        !self.containers.is_empty()
    }

    /// Replaces a network; none removes it.
    pub fn put(&mut self, id: NetworkId, rows: Option<LocalRows>) {
        match rows {
            Some(rows) => drop(self.networks.insert(id, rows)),
            None => drop(self.networks.remove(&id)),
        }
        self.changed.insert(id);
    }

    /// Returns the changes since the last call, or with `all` every network.
    pub fn take(&mut self, all: bool) -> TableChange {
        let mut changed = std::mem::take(&mut self.changed);
        if all {
            changed.extend(self.networks.keys());
        }
        let mut change = TableChange::default();
        for id in changed {
            // Removals are applied first.
            change.removed_networks.push(id);
            if let Some(rows) = self.networks.get(&id) {
                change.networks.push(rows.network.clone());
                change.services.extend_from_slice(&rows.services);
                change.tasks.extend_from_slice(&rows.tasks);
            }
        }
        change
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::overlay::fixture::{network, service, task};
    use wsw_api::overlay::Table;

    fn rows(tasks: Vec<TaskRow>) -> LocalRows {
        LocalRows {
            network: Arc::new(NetworkRow::clone(&network())),
            services: vec![service(3, "10.0.1.2")],
            tasks,
        }
    }

    #[test]
    fn changed_networks_replace_their_rows() {
        let (mut names, mut table) = (LocalNames::default(), Table::default());
        let id = network().id;
        names.put(
            id,
            Some(rows(vec![task(1, 3, "10.0.1.3"), task(2, 3, "10.0.1.4")])),
        );
        table.apply(&names.take(false));
        assert_eq!(table.tasks_of(&id).count(), 2);
        assert!(names.take(false).is_empty());
        names.put(id, Some(rows(vec![task(2, 3, "10.0.1.4")])));
        table.apply(&names.take(false));
        assert_eq!(table.tasks_of(&id).count(), 1);
        assert_eq!(names.take(true).tasks.len(), 1, "for a new process");
        names.put(id, None);
        table.apply(&names.take(false));
        assert_eq!(table.networks().count(), 0);
    }
}
