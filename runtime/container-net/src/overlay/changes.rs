//! Keys of rows that have changed since the last update of the kernel and the net shim.
//!
//! Invariant: the keys are a set, so changes that come faster than they are applied take no more
//! room than the table itself.

use std::collections::BTreeSet;
use wsw_api::overlay::{Table, TableChange};
use wsw_api::{NetworkId, NodeId, ServiceId, TaskId};

/// See the module's documentation.
#[derive(Debug, Default)]
pub(super) struct Changes {
    /// Everything has to be compared or sent again.
    pub complete: bool,
    pub networks: BTreeSet<NetworkId>,
    pub services: BTreeSet<(NetworkId, ServiceId)>,
    pub tasks: BTreeSet<(NetworkId, TaskId)>,
    /// Tasks whose container was connected or disconnected.
    pub containers: BTreeSet<TaskId>,
}

impl Changes {
    /// Notes the rows that a change affects. Called before the table applies it.
    pub fn note(&mut self, table: &Table, change: &TableChange) {
        if change.complete {
            self.complete = true;
            return;
        }
        for network in &change.removed_networks {
            self.networks.insert(*network);
            let services = table.services_of(network);
            self.services
                .extend(services.map(|row| (row.network, row.service)));
            let tasks = table.tasks_of(network);
            self.tasks.extend(tasks.map(|row| (row.network, row.task)));
        }
        self.networks
            .extend(change.networks.iter().map(|row| row.id));
        self.services.extend(&change.removed_services);
        let services = change.services.iter();
        self.services
            .extend(services.map(|row| (row.network, row.service)));
        let rows = change.tasks.iter();
        let tasks = rows.clone().map(|row| (row.network, row.task));
        for key in tasks.chain(change.removed_tasks.iter().copied()) {
            self.tasks.insert(key);
            // The service loses the task's address, which may have been another one.
            if let Some(old) = table.task(key.0, key.1) {
                self.services.insert((key.0, old.service));
            }
        }
        self.services
            .extend(rows.map(|row| (row.network, row.service)));
    }

    /// Notes the tasks of plain networks on these nodes: the way to them has changed.
    pub fn note_plain(&mut self, table: &Table, is_changed: impl Fn(&NodeId) -> bool) {
        let plain = table.networks().filter(|network| network.plain);
        let tasks = plain.flat_map(|network| table.tasks_of(&network.id));
        let changed = tasks.filter(|row| is_changed(&row.node));
        self.tasks
            .extend(changed.map(|row| (row.network, row.task)));
    }

    /// Returns the changed rows as they are now in the table.
    pub fn rows(&self, table: &Table) -> TableChange {
        if self.complete {
            return complete(table);
        }
        let mut change = TableChange::default();
        for id in &self.networks {
            match table.network(id) {
                Some(row) => change.networks.push(row.clone()),
                None => change.removed_networks.push(*id),
            }
        }
        for key in &self.services {
            match table.service(key.0, key.1) {
                Some(row) => change.services.push(row.clone()),
                None => change.removed_services.push(*key),
            }
        }
        for key in &self.tasks {
            match table.task(key.0, key.1) {
                Some(row) => change.tasks.push(row.clone()),
                None => change.removed_tasks.push(*key),
            }
        }
        change
    }
}

/// Returns all rows of the table.
pub(super) fn complete(table: &Table) -> TableChange {
    TableChange {
        complete: true,
        networks: table.networks().cloned().collect(),
        services: table.services().cloned().collect(),
        tasks: table.tasks().cloned().collect(),
        ..TableChange::default()
    }
}

/// Splits a change into messages of at most `max` rows. Removals come first, as the table applies
/// them.
pub(super) fn split(change: TableChange, max: usize) -> Vec<TableChange> {
    fn part<T>(rows: &mut Vec<T>, room: &mut usize) -> Vec<T> {
        let taken = rows.split_off(rows.len().saturating_sub(*room));
        *room -= taken.len();
        taken
    }
    let mut rest = change;
    let mut parts = Vec::new();
    let mut is_first = true;
    while is_first || rest.rows() > 0 {
        let mut room = max;
        parts.push(TableChange {
            complete: rest.complete && is_first,
            removed_networks: part(&mut rest.removed_networks, &mut room),
            removed_services: part(&mut rest.removed_services, &mut room),
            removed_tasks: part(&mut rest.removed_tasks, &mut room),
            networks: part(&mut rest.networks, &mut room),
            services: part(&mut rest.services, &mut room),
            tasks: part(&mut rest.tasks, &mut room),
        });
        is_first = false;
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::overlay::fixture::{network, service, table_of, task};

    #[test]
    fn sends_the_latest_state_of_each_row() {
        let mut table = table_of(vec![task(1, 3, "10.0.1.3"), task(2, 3, "10.0.1.4")]);
        let mut changes = Changes::default();
        let mut apply = |change: TableChange| {
            changes.note(&table, &change);
            table.apply(&change);
        };
        apply(TableChange {
            tasks: vec![task(3, 3, "10.0.1.5")],
            ..TableChange::default()
        });
        apply(TableChange {
            removed_tasks: [3, 1]
                .map(|id| (network().id, task(id, 3, "10.0.1.9").task))
                .into(),
            ..TableChange::default()
        });
        let rows = changes.rows(&table);
        assert!(rows.tasks.is_empty());
        assert_eq!(rows.removed_tasks.len(), 2);
        assert_eq!(rows.services, [service(3, "10.0.1.2")]);
    }

    #[test]
    fn removed_networks_change_all_their_rows() {
        let table = table_of(vec![task(1, 3, "10.0.1.3")]);
        let mut changes = Changes::default();
        let change = TableChange {
            removed_networks: vec![network().id],
            ..TableChange::default()
        };
        changes.note(&table, &change);
        assert_eq!((changes.services.len(), changes.tasks.len()), (1, 1));
    }

    #[test]
    fn splits_large_changes_without_loss() {
        let tasks = (0..250).map(|id| task(id, 3, "10.0.1.3")).collect();
        let whole = complete(&table_of(tasks));
        let parts = split(whole.clone(), 100);
        assert!(parts.iter().all(|part| part.rows() <= 100));
        let complete: Vec<bool> = parts.iter().map(|part| part.complete).collect();
        assert_eq!(complete, [true, false, false]);
        let rows: usize = parts.iter().map(TableChange::rows).sum();
        assert_eq!(rows, whole.rows());
        assert_eq!(split(TableChange::default(), 100).len(), 1);
    }
}
