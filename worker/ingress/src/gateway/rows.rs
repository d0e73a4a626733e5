//! The node's copy of the table, and its changes that the process lacks.

use std::collections::BTreeSet;
use wsw_api::gateway::table::{Changes, Key, Row, Table, TaskRow};
use wsw_api::{ServiceId, TaskId};

#[derive(Default)]
pub(super) struct Rows {
    /// None until a leader has sent it, or the node has read it from its disk.
    pub table: Option<Table>,
    /// It is from the disk. The process of an earlier daemon has a better one.
    pub is_stored: bool,
    /// The process has to drop all other rows.
    pub is_new: bool,
    pub changed: BTreeSet<Key>,
    /// Tasks of other nodes whose place those of this node have taken.
    hidden: Table,
}

impl Rows {
    /// With `complete`, all other rows are removed.
    pub(super) fn apply(&mut self, complete: bool, rows: Changes) {
        if complete {
            *self = Self {
                table: Some(Table::new()),
                is_new: true,
                ..Self::default()
            };
        }
        let Some(table) = &mut self.table else {
            return;
        };
        for (key, row) in rows {
            match row {
                Some(row) => table.insert(key.clone(), row),
                None => table.remove(&key),
            };
            self.changed.insert(key);
        }
    }

    /// Leads the requests for a service to these tasks alone; without any, to the leader's choice again.
    pub(super) fn prefer(&mut self, service: ServiceId, own: &[(TaskId, TaskRow)]) {
        let Some(table) = self
            .table
            .as_mut()
            .filter(|it| it.contains_key(&Key::Service(service)))
        else {
            return;
        };
        let tasks = Key::Task(service, TaskId::default())
            ..=Key::Task(service, TaskId::from_bytes([u8::MAX; 16]));
        if own.is_empty() {
            for (key, row) in self.hidden.extract_if(tasks, |_, _| true) {
                self.changed.insert(key.clone());
                table.insert(key, row);
            }
            return;
        }
        let is_other =
            |key: &Key, _: &mut Row| own.iter().all(|(id, _)| *key != Key::Task(service, *id));
        for (key, row) in table.extract_if(tasks, is_other) {
            self.changed.insert(key.clone());
            self.hidden.insert(key, row);
        }
        for (id, row) in own {
            table
                .entry(Key::Task(service, *id))
                .or_insert_with_key(|key| {
                    self.changed.insert(key.clone());
                    Row::Task(*row)
                });
        }
    }
}
