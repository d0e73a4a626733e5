//! The images of an update: a task that has to stop first does so only when its node has those of its successor.

use super::Rollout;
use crate::fetches;
use crate::plan::backlog::Turn;
use crate::plan::filter::is_allowed;
use crate::plan::overlap::keeps_volume;
use crate::plan::work::Work;
use crate::volumes::node_name;
use wsw_api::fetch::{FetchProgress, Fetching};
use wsw_api::id::NodeId;
use wsw_api::spec::FailureAction;
use wsw_api::task::Task;

/// What the nodes of the slots within the budget have answered.
#[derive(Debug, Default)]
pub(super) struct Images {
    /// Of the nodes that are at work.
    fetching: Fetching,
    pub failure: Option<String>,
}

impl Images {
    pub const fn is_fetching(&self) -> bool {
        self.fetching.nodes > 0
    }
}

/// Asks the node of a task for the images of its successor. Returns the answer so far; none if there is nothing to
/// ask.
fn ask(work: &mut Work<'_>, task: &Task) -> Option<(NodeId, FetchProgress)> {
    let (view, fetched, template) = (work.view, work.fetched?, work.template?);
    let is_asked = |node: &NodeId| {
        fetches::can_be_asked(view, node)
            && fetches::needs_other_images(view, task, &template.spec.container)
            && view
                .node(node)
                .is_some_and(|it| is_allowed(view, template, it))
    };
    let node = task.node.filter(is_asked)?;
    let row = match work.fetches.first() {
        Some((_, row)) => row.clone(),
        None => fetches::row(view, &work.service.spec, None)?,
    };
    let progress = fetched.on(node, &row);
    work.fetches.push((node, row));
    Some((node, progress))
}

impl Rollout {
    /// Lets the node of a slot whose turn is still to come begin with its download.
    pub(super) fn fetch_ahead(&self, work: &mut Work<'_>, old: &Task) -> Turn {
        let stops_first = !self.starts_first() || keeps_volume(work, old);
        let answer = stops_first.then(|| ask(work, old)).flatten();
        let progress = (work.service.update_status.as_ref()).and_then(|it| it.progress);
        let goes_on = self.config.failure_action == FailureAction::Continue
            || progress.is_some_and(|it| it.is_late);
        match answer {
            Some((_, FetchProgress::Failed(_))) if goes_on => Turn::Stuck,
            _ => Turn::Serving,
        }
    }

    /// True if a task has to run on, because its node lacks the images of its successor.
    pub(in crate::plan) fn awaits_images(&mut self, work: &mut Work<'_>, task: &Task) -> bool {
        let Some((node, progress)) = ask(work, task) else {
            return false;
        };
        let name = node_name(work.view, &node);
        let reason = match progress {
            FetchProgress::Ready => {
                work.prepared.insert(node);
                return false;
            }
            _ if work.view.is_down(&node) => format!("waits for {name}, which is down"),
            FetchProgress::Failed(why) => {
                (self.images.failure)
                    .get_or_insert(format!("an image that {name} cannot fetch: {why}"));
                format!("waits for an image that {name} cannot fetch: {why}")
            }
            FetchProgress::Fetching { .. } => {
                self.images.fetching.add(&progress);
                format!("waits for its image ({})", self.images.fetching)
            }
        };
        self.hold_for(reason);
        true
    }
}
