//! The limit of a stack's memory.
//!
//! A write is refused if the specs ask for more. But a stack can have more tasks than its specs say: runs of a job
//! overlap, a successor starts beside its predecessor, a task takes its time to stop, and a new node gets a task
//! of each global service. So the scheduler counts the tasks themselves.
//! Invariant: no task gets a node while that would exceed the limit. Running tasks are never stopped for it.

use crate::Store;
use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::access::{Grant, stack_of};
use wsw_api::automation::Automation;
use wsw_api::error::{Error, Result};
use wsw_api::object::Template;
use wsw_api::service_labels::is_stopped;
use wsw_api::spec::{ServiceMode, ServiceSpec, TaskSpec};
use wsw_api::task::Task;

fn bytes(task: &TaskSpec) -> u64 {
    task.resources.limits.memory_bytes
}

pub(super) fn most_tasks(view: &Store, spec: &ServiceSpec) -> u64 {
    let labels = &spec.annotations.labels;
    let scaled = Automation::of_stored(labels)
        .scale
        .map_or(0, |rule| rule.max.into());
    match spec.mode {
        _ if is_stopped(labels) => 0,
        ServiceMode::Replicated { replicas } => replicas.max(scaled),
        ServiceMode::ReplicatedJob { max_concurrent, .. } => max_concurrent,
        ServiceMode::Global | ServiceMode::GlobalJob => view.node_count() as u64,
    }
}

fn sum<'a>(view: &Store, specs: impl Iterator<Item = &'a ServiceSpec>) -> u64 {
    let each = specs.map(|spec| bytes(&spec.task).saturating_mul(most_tasks(view, spec)));
    each.fold(0, u64::saturating_add)
}

/// Returns the limit that a stack would need for all its services after a write, if it has a lower one.
pub(super) fn missing(
    view: &Store,
    stack: &str,
    written: &[&ServiceSpec],
    after: &[&ServiceSpec],
) -> Result<Option<Grant>> {
    let Some(limit) = view.memory_grant(stack) else {
        return Ok(None);
    };
    if let Some(spec) = written.iter().find(|spec| bytes(&spec.task) == 0) {
        return Err(Error::forbidden(format!(
            "service {} needs a memory limit, because stack {stack} has one",
            spec.annotations.name
        )));
    }
    let sum = sum(view, after.iter().copied());
    Ok((sum > limit).then_some(Grant::Memory(sum)))
}

/// Returns the memory that is left beside some tasks of a stack. Those of a node that is down do not count,
/// or nothing could replace them.
fn left(view: &Store, stack: &str, counts: fn(&Task) -> bool) -> Option<u64> {
    // Services that were accepted before the limit was lowered keep their tasks. Global ones grow by themselves.
    let specs = view.services_of(stack).map(|it| &*it.spec);
    let limit = view.memory_grant(stack)?;
    let limit = limit.max(sum(view, specs.filter(|it| !it.mode.is_global())));
    let services = view.all_services();
    let services = services.filter(|it| stack_of(&it.spec.annotations.labels) == Some(stack));
    let tasks = services.flat_map(|it| view.tasks_of_service(&it.id));
    let is_up = |node| view.node(&node).is_some() && !view.is_down(&node);
    let tasks = tasks.filter(|it| {
        it.is_placed() && it.status.state.is_live() && it.node.is_some_and(is_up) && counts(it)
    });
    let templates = tasks.filter_map(|it| view.template(&it.service, it.template));
    Some(templates.fold(limit, |left, it| left.saturating_sub(bytes(&it.spec))))
}

/// Memory that stacks have left during one plan.
pub(crate) struct Budgets<'a> {
    view: &'a Store,
    /// None for a stack without a limit.
    left: BTreeMap<&'a str, Option<u64>>,
}

impl<'a> Budgets<'a> {
    pub fn new(view: &'a Store) -> Self {
        let left = BTreeMap::new();
        Self { view, left }
    }

    fn stack(view: &'a Store, template: &Template) -> Option<&'a str> {
        let service = view.service(&template.service)?;
        view.guarded(stack_of(&service.spec.annotations.labels))
    }

    /// True if one more task would not fit even when all stopping tasks are gone.
    pub fn is_exhausted(view: &'a Store, template: &Template) -> bool {
        let stack = Self::stack(view, template);
        let left = stack.and_then(|stack| left(view, stack, Task::is_runnable));
        left.is_some_and(|left| left < bytes(&template.spec))
    }

    fn of(&mut self, template: &Template) -> Option<(&'a str, &mut u64)> {
        let (view, stack) = (self.view, Self::stack(self.view, template)?);
        let known = self.left.entry(stack);
        let left = known.or_insert_with(|| left(view, stack, |_| true));
        Some((stack, left.as_mut()?))
    }

    /// Returns the reason why another task has to wait.
    pub fn shortage(&mut self, template: &Template) -> Option<Arc<str>> {
        let (stack, left) = self.of(template)?;
        (*left < bytes(&template.spec)).then(|| {
            format!("other tasks of stack {stack} have the memory that it is granted").into()
        })
    }

    /// Counts a task that the plan places.
    pub fn take(&mut self, template: &Template) {
        if let Some((_, left)) = self.of(template) {
            *left = left.saturating_sub(bytes(&template.spec));
        }
    }
}
