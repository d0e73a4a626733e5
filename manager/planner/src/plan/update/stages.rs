//! Stages of an update: the slots that may have the new version now, and the end of a stage.
//!
//! Invariants: a slot beyond the stage is planned as if the service still had its previous template, so it
//! keeps that after a crash or a scale-up. A slot that has the new version stays within the stage, and counts
//! towards its size. A stage ends only after one of its own tasks has run through the hold.

use super::requests::{Evidence, tolerance};
use super::{Rollout, SlotTasks, running_since};
use crate::Store;
use crate::access::has_given_up;
use crate::constraint::Constraint;
use crate::plan::nodes::takes_tasks;
use crate::plan::slot::{self, Kind};
use crate::plan::work::Work;
use std::collections::BTreeSet;
use std::sync::Arc;
use wsw_api::feature::Feature;
use wsw_api::id::NodeId;
use wsw_api::labels::UPDATE_HOLD;
use wsw_api::object::{Service, Stage};
use wsw_api::presence::Presence;
use wsw_api::spec::ServiceSpec;
use wsw_api::stages::{Extent, Stages};
use wsw_api::task::{DesiredState, Task, TaskState};
use wsw_api::time::Time;

/// Follows a stage that has nothing left to replace, and cannot begin its hold.
pub(crate) const STALLED: &str = " has no new task that runs on a node that answers";

/// Returns the stage of the service's update; for one that has no status yet, the first.
pub(super) fn stage(view: &Store, service: &Service, now: Time) -> Option<Stage> {
    if service.update_status.is_some() {
        return service.stage();
    }
    let (spec, previous) = (&service.spec, service.previous_template?);
    let is_guarded = previous != service.template
        && view.knows(Feature::Delivery)
        && (Stages::of_stored(&spec.annotations.labels).is_some()
            || tolerance(view, spec).is_some());
    is_guarded.then_some(Stage {
        since: now,
        ..Stage::default()
    })
}

/// Returns the stage in which the requests of a node that has returned are judged: the last, which has no hold.
pub(super) fn of_late_update(work: &Work<'_>) -> Option<Stage> {
    tolerance(work.view, &work.service.spec).map(|_| Stage {
        number: u32::MAX,
        since: work.now,
        held_since: None,
    })
}

/// Returns the stage of the service's update with all its stages, unless it is the last one.
pub(in crate::plan) fn early_stage(
    view: &Store,
    service: &Service,
    now: Time,
) -> Option<(Stage, Stages)> {
    let stages = Stages::of_stored(&service.spec.annotations.labels)?;
    let stage = stage(view, service, now)?;
    let is_early = (stage.number as usize) < stages.extents.len() && !service.spec.mode.is_job();
    is_early.then_some((stage, stages))
}

/// Returns the service as the slots have it that are beyond its stage, or were turned back.
pub(in crate::plan) fn earlier(view: &Store, service: &Service, now: Time) -> Option<Arc<Service>> {
    let version = match service.way_back() {
        Some(back) => Some(back).filter(|it| view.template(&service.id, *it).is_some()),
        None => early_stage(view, service, now).map(|_| service.previous_template)?,
    };
    let template = view.template(&service.id, version.or(service.previous_template)?)?;
    // A secret can be removed once no task has it, and then no slot is left to keep.
    let mut payloads = template.spec.container.payloads.iter();
    payloads.try_for_each(|it| view.payload(&it.id).map(drop))?;
    let spec = ServiceSpec {
        task: (*template.spec).clone(),
        ..(*service.spec).clone()
    };
    // The checks of a scale-up, and of a service that joins this one, see only the new version.
    if has_given_up(view, &spec, &service.spec) {
        return None;
    }
    Some(Arc::new(Service {
        spec: Arc::new(spec),
        template: template.version,
        update_status: None,
        ..service.clone()
    }))
}

/// A stage before the last one, during planning.
#[derive(Debug)]
pub(super) struct Staging {
    stage: Stage,
    stages: Stages,
    beyond: BTreeSet<u32>,
    /// Slots beyond it that have a task of another version.
    pub(super) outdated: u64,
    /// A task of its own runs, on a node that is not down.
    runs: bool,
    /// Start of the oldest such task whose node answers.
    proved_since: Option<Time>,
    /// Nodes that went down after it had updated them.
    pub(super) silent: Vec<NodeId>,
}

/// One slot in the choice of those that go first.
struct Candidate<'a> {
    group: u32,
    home: Option<NodeId>,
    /// Its wanted or else its last task, unless it is free.
    task: Option<&'a Arc<Task>>,
    is_new: bool,
    /// It could get the new version now.
    is_available: bool,
}

impl<'a> Candidate<'a> {
    fn of(work: &mut Work<'_>, slot: &SlotTasks<'_, 'a>) -> Self {
        let is_occupied = slot::kind(work, slot.tasks) != Kind::Empty;
        let task = newest(slot.tasks).filter(|_| is_occupied);
        let is_available = match slot.home {
            Some(home) => {
                work.view.node(&home).is_some_and(|it| takes_tasks(it)) && work.fits(&home)
            }
            None => task.is_none_or(|task| !work.view.is_kept_offline(task)),
        };
        Self {
            group: slot.group,
            home: slot.home,
            task,
            // A node keeps its place while it is down, so that it does not return to the old version.
            is_new: (slot.home.and(newest(slot.tasks)).or(task))
                .is_some_and(|it| !work.is_stale(it)),
            is_available,
        }
    }

    fn is_in(&self, view: &Store, ring: &Constraint) -> bool {
        (self.home.and_then(|home| view.node(&home))).is_some_and(|node| ring.matches(node))
    }
}

fn newest<'a>(tasks: &[&'a Arc<Task>]) -> Option<&'a Arc<Task>> {
    let kept = tasks.iter().filter(|it| it.desired != DesiredState::Remove);
    kept.copied().max_by_key(|task| {
        (
            task.desired.wants_run(),
            task.meta.created_at,
            task.template,
            task.id,
        )
    })
}

/// Returns the slots of these stages. Groups of nodes are in the order of their ids, which are hashes, so the
/// same nodes go first each time.
fn members(view: &Store, all: &[Candidate<'_>], extents: &[Extent]) -> BTreeSet<u32> {
    let new = all.iter().filter(|it| it.is_new);
    let mut members: BTreeSet<u32> = new.map(|it| it.group).collect();
    let mut others = Vec::from_iter(all.iter().filter(|it| it.is_available && !it.is_new));
    others.sort_by_key(|it| (it.task.is_none(), it.group));
    let total = members.len() + others.len();
    for extent in extents {
        let size = match extent {
            Extent::Slots(count) => *count as usize,
            Extent::Percent(share) => total.saturating_mul(*share as usize).div_ceil(100),
            Extent::Nodes(text) => {
                if let Ok(ring) = Constraint::parse(text) {
                    let own = all.iter().filter(|it| it.is_in(view, &ring));
                    members.extend(own.map(|it| it.group));
                }
                continue;
            }
        };
        for other in &others {
            if members.len() >= size {
                break;
            }
            members.insert(other.group);
        }
    }
    members
}

impl Staging {
    fn of(work: &mut Work<'_>, slots: &[SlotTasks<'_, '_>]) -> Option<Self> {
        work.earlier.filter(|_| work.service.way_back().is_none())?;
        let (view, service) = (work.view, work.service);
        let (stage, stages) = early_stage(view, service, work.now)?;
        let all = Vec::from_iter(slots.iter().map(|slot| Candidate::of(work, slot)));
        let is_old = |it: &&Candidate<'_>| it.task.is_some() && !it.is_new;
        if service.update_status.is_none() && !all.iter().any(|it| is_old(&it)) {
            return None;
        }
        let extents = stages.extents.get(..=stage.number as usize)?;
        let members = members(view, &all, extents);
        let beyond = || all.iter().filter(|it| !members.contains(&it.group));
        let ring = match extents.last()? {
            Extent::Nodes(text) => Some(Constraint::parse(text).ok()),
            _ => None,
        };
        let is_own = |it: &&Candidate<'_>| match &ring {
            Some(ring) => ring.as_ref().is_some_and(|ring| it.is_in(view, ring)),
            None => true,
        };
        let own = all.iter().filter(|it| it.is_new).filter(is_own);
        let running = own.filter_map(|it| it.task).filter(|task| {
            let is_up = match task.status.state {
                TaskState::Running => task.is_runnable(),
                state => state == TaskState::Complete && !task.desired.wants_run(),
            };
            is_up && task.node.is_some_and(|node| !view.is_down(&node))
        });
        let running: Vec<&Arc<Task>> = running.collect();
        let answers = |task: &&&Arc<Task>| task.node.is_some_and(|node| view.answers(&node));
        let proved_since = running.iter().filter(answers).map(|it| running_since(it));
        // A service that sleeps stays in its hold.
        let asleep_since = slots.is_empty().then_some(stage.since);
        let silent = slots.iter().filter_map(|slot| silent(work, slot, stage));
        Some(Self {
            beyond: beyond().map(|it| it.group).collect(),
            outdated: beyond().filter(is_old).count() as u64,
            runs: !running.is_empty() || slots.is_empty(),
            proved_since: proved_since.min().or(asleep_since),
            silent: silent.collect(),
            stage,
            stages,
        })
    }

    /// Returns the stage after this plan, and what the current one waits for.
    pub(super) fn advance(
        &self,
        work: &mut Work<'_>,
        rollout: &Rollout,
        evidence: &Evidence,
    ) -> (Stage, String) {
        let (mut stage, now) = (self.stage, work.now);
        let is_replaced = rollout.backlog.is_empty() && work.creates.is_empty();
        stage.held_since = (stage.held_since.or(is_replaced.then_some(now))).filter(|_| self.runs);
        let times = stage.held_since.zip(self.proved_since);
        let end = (times.zip(self.stages.hold))
            .map(|((held, proved), hold)| held.max(proved).after(hold));
        if let Some(end) = end.filter(|end| *end > now) {
            work.wake_at(end);
        }
        let is_over = match self.runs {
            true => end.is_some_and(|end| end <= now),
            // It has no nodes, and protects none.
            false => self.outdated == 0,
        };
        if is_over && is_replaced && rollout.finished && evidence.permits(work) {
            stage = stage.next(now);
        }
        (stage, self.describe(work.service, stage, is_replaced))
    }

    fn describe(&self, service: &Service, stage: Stage, is_replaced: bool) -> String {
        let Some(extent) = self.stages.extents.get(stage.number as usize) else {
            return String::new();
        };
        let (number, count) = (stage.number + 1, self.stages.extents.len() + 1);
        let state = match (stage.held_since, self.stages.hold) {
            (None, _) if is_replaced && stage.number == self.stage.number => STALLED.to_owned(),
            (None, _) => String::new(),
            (Some(_), None) => format!(" is held until: wsw service promote {}", service.name()),
            (Some(_), Some(_)) => {
                let hold = service.spec.annotations.labels.get(UPDATE_HOLD);
                format!(" is held for {}", hold.map_or("1m", String::as_str))
            }
        };
        format!("; stage {number} of {count} ({extent}){state}")
    }
}

/// Returns the slot's node if the update may have cut its link: it has confirmed a task of this stage, and
/// went down without a goodbye. Other replicated tasks just move to another node.
fn silent(work: &Work<'_>, slot: &SlotTasks<'_, '_>, stage: Stage) -> Option<NodeId> {
    let (view, task) = (work.view, newest(slot.tasks)?);
    let node = task
        .node
        .filter(|node| view.presence(node) == Some(Presence::Failed))?;
    let is_updated = task.template == work.service.template
        && task.meta.created_at >= stage.since
        && task.status.state > TaskState::Assigned;
    (is_updated && (slot.home.is_some() || view.is_kept_offline(task))).then_some(node)
}

impl Rollout {
    /// Works out the budget for the slots within the stage. `free` are those that are to get their first task.
    pub(in crate::plan) fn begin_in_stage<'t, 'a>(
        work: &mut Work<'_>,
        occupied: &[SlotTasks<'t, 'a>],
        free: impl Iterator<Item = SlotTasks<'t, 'a>>,
    ) -> Self {
        let all = work
            .earlier
            .map(|_| Vec::from_iter(occupied.iter().copied().chain(free)));
        let Some(staging) = all.and_then(|all| Staging::of(work, &all)) else {
            return Self::begin(work, occupied);
        };
        let mut within = occupied.to_vec();
        within.retain(|slot| !staging.beyond.contains(&slot.group));
        Self {
            staging: Some(Box::new(staging)),
            ..Self::begin(work, &within)
        }
    }

    /// Plans one slot, with the previous template if it is beyond the stage.
    pub(in crate::plan) fn visit<'a>(
        &mut self,
        work: &mut Work<'a>,
        group: u32,
        step: impl FnOnce(&mut Work<'a>, &mut Self),
    ) {
        let is_beyond = (self.staging.as_ref()).is_some_and(|it| it.beyond.contains(&group))
            || self.turned_back.0.contains(&group);
        work.group = group;
        let Some(kept) = is_beyond.then(|| work.kept()).flatten() else {
            return step(work, self);
        };
        (kept.group, kept.hold) = (group, None);
        let mut rollout = Self::without_budget();
        rollout.allowed.extend(self.turned_back.1.get(&group));
        step(kept, &mut rollout);
        if let Some(at) = kept.wake {
            work.wake_at(at);
        }
    }
}
