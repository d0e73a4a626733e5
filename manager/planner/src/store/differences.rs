//! Differences between the tasks of two states of one cluster, for viewers that follow it.
//!
//! Owns: the comparison. It skips the parts that both states share, so its cost depends on the number
//! of changes and not on the number of tasks.

use super::Store;
use imbl::ordmap::DiffItem;
use std::sync::Arc;
use wsw_api::task::Task;

/// One difference between an earlier and a later state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TaskChange<'a> {
    /// Task that the later state has, in its new form.
    Present(&'a Arc<Task>),
    /// Task that only the earlier state has.
    Removed(&'a Arc<Task>),
}

impl Store {
    /// Returns the tasks that differ in a later state, ordered by id.
    pub fn task_changes<'a>(
        &'a self,
        later: &'a Store,
    ) -> impl Iterator<Item = TaskChange<'a>> + 'a {
        self.tasks.diff(&later.tasks).map(|item| match item {
            DiffItem::Add(_, task) | DiffItem::Update { new: (_, task), .. } => {
                TaskChange::Present(task)
            }
            DiffItem::Remove(_, task) => TaskChange::Removed(task),
        })
    }
}
