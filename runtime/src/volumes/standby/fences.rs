//! The fences of the tasks whose volumes can fail over.
//!
//! Owns: the last step before any container starts on a volume, and the terms that each task has.
//! Invariants: a task on an armed volume has its fence before it starts. One whose volume has left this node
//! stays fenced until it has exited.

use super::super::{State, Volumes};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};
use wsw_api::problem::Warning;
use wsw_api::runtime::{Error, Result};
use wsw_api::volume::CopyId;
use wsw_api::{TaskId, Time};
use wsw_archive::files;
use wsw_container_net::fence::{self, Deadline};
use wsw_shim_common::lease::{self, Terms};

/// Wait of a start for the end of a pause. After it the task shows why it waits, and tries again.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Means to keep a task from being heard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fence {
    /// Network namespace of a container.
    Namespace(PathBuf),
    /// File that a Wasm shim reads.
    Lease(PathBuf),
    /// The reason why there is none.
    Impossible(&'static str),
    /// A standalone container stays on its node, so no second one could answer for it.
    Needless,
}

pub(super) struct Fenced {
    fence: Fence,
    /// None if an earlier daemon process has set them.
    applied: Option<Terms>,
    has_started: bool,
    /// Copies that it has mounted, and that were armed when this node ceased to be their home.
    abandoned: BTreeMap<String, Option<CopyId>>,
}

impl Fence {
    fn apply(&self, terms: Terms) -> Result<(), String> {
        match self {
            Self::Namespace(path) => {
                let now = SystemTime::now();
                let left = Duration::from_nanos(terms.until.since(lease::now()));
                let deadline = (terms != Terms::OPEN).then_some(Deadline { now, left });
                fence::set(path, deadline)
            }
            Self::Lease(path) => match File::options().write(true).open(path) {
                // The task has exited.
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
                opened => (opened.and_then(|file| terms.write(&file))).map_err(|it| it.to_string()),
            },
            Self::Impossible(why) if terms != Terms::OPEN => Err((*why).to_owned()),
            Self::Impossible(_) | Self::Needless => Ok(()),
        }
    }
}

impl State {
    pub(super) fn is_armed(&self, name: &str) -> bool {
        self.volumes.get(name).is_some_and(|it| it.armed.is_some())
    }

    /// Terms of a volume. Before the first tick, an armed one has no lease.
    pub(super) fn terms(&self, name: &str) -> Terms {
        let unknown = if self.is_armed(name) {
            Terms::CLOSED
        } else {
            Terms::OPEN
        };
        self.standbys.terms.get(name).copied().unwrap_or(unknown)
    }

    pub(super) fn terms_of_task(&self, task: TaskId) -> Terms {
        let own = self.standbys.tasks.get(&task);
        let mut abandoned = own.into_iter().flat_map(|it| &it.abandoned);
        // The claim may only have been missing for a while.
        if abandoned.any(|(name, copy)| {
            self.claims
                .get(name)
                .is_none_or(|it| Some(it.copy) != *copy)
        }) {
            return Terms::CLOSED;
        }
        let names = self.users.mounted_in(task).into_iter();
        names
            .map(|name| self.terms(&name))
            .fold(Terms::OPEN, Terms::and)
    }

    /// Keeps the users of an armed volume fenced, whatever becomes of its name.
    pub(in crate::volumes) fn abandon(&mut self, name: &str) {
        let Some(meta) = self.volumes.get(name).filter(|it| it.armed.is_some()) else {
            return;
        };
        for task in self.users.mounted_by(name) {
            if let Some(own) = self.standbys.tasks.get_mut(&task) {
                own.abandoned.insert(name.to_owned(), meta.copy);
            }
        }
    }

    /// Containers that have one of these volumes mounted, and may run.
    pub(in crate::volumes) fn running_users(&self, names: &[String]) -> BTreeSet<TaskId> {
        let mounted = names.iter().flat_map(|name| self.users.mounted_by(name));
        let has_started =
            |task: &TaskId| (self.standbys.tasks.get(task)).is_some_and(|it| it.has_started);
        mounted.filter(has_started).collect()
    }

    /// Returns the reason why a user of the volume can have no fence.
    pub(super) fn unfenceable(&self, name: &str) -> Option<&'static str> {
        let users = self.users.mounted_by(name).into_iter();
        let mut known = users.filter_map(|task| self.standbys.tasks.get(&task));
        known.find_map(|it| match it.fence {
            Fence::Impossible(why) => Some(why),
            _ => None,
        })
    }

    /// Records the volumes whose lease has ended, and logs the changes.
    pub(super) fn note_silence(&mut self, now: Time) {
        let own = &mut self.standbys;
        let ended = own.terms.iter().filter(|(_, terms)| terms.until <= now);
        let silent = BTreeSet::from_iter(ended.map(|(name, _)| name.clone()));
        for volume in silent.difference(&own.silent) {
            tracing::warn!(volume, "the volume has no lease; its tasks are fenced");
        }
        let resumed = own.silent.difference(&silent);
        for volume in resumed.filter(|name| own.terms.contains_key(*name)) {
            tracing::info!(volume, "the tasks of the volume are no longer fenced");
        }
        own.silent = silent;
    }

    pub(in crate::volumes) fn forget_fence(&mut self, task: TaskId) {
        self.standbys.tasks.remove(&task);
    }

    fn add_fence(&mut self, task: TaskId, fence: Fence, applied: Option<Terms>) -> &mut Fenced {
        self.standbys.tasks.entry(task).or_insert(Fenced {
            fence,
            applied,
            has_started: false,
            abandoned: BTreeMap::new(),
        })
    }
}

impl Volumes {
    /// Registers a container that an earlier daemon process may have started. Its volumes are adopted.
    pub(crate) fn adopt_fence(&self, task: TaskId, fence: Fence) {
        let mut state = self.lock();
        if state.users.has_any(task) {
            let is_open = state.terms_of_task(task) == Terms::OPEN;
            (state.add_fence(task, fence, is_open.then_some(Terms::OPEN))).has_started = true;
        }
    }

    /// Lets a container start on its volumes: behind its fence if it needs one, and not during a pause.
    pub(crate) async fn admit_start(
        &self,
        task: TaskId,
        fence: impl FnOnce() -> Fence,
    ) -> Result<()> {
        if !self.has_any(task) {
            return Ok(());
        }
        let (this, fence) = (self.clone(), fence());
        files::blocking(move || this.admit_start_now(task, fence)).await?
    }

    fn admit_start_now(&self, task: TaskId, fence: Fence) -> Result<()> {
        let names = self.used_by(task);
        let waiting = |why: &str| Error::Waiting(format!("its volume can fail over, and {why}"));
        {
            let _turn = self.signals.fencing.lock();
            let mut state = self.lock();
            let is_unclaimed =
                |name: &String| state.is_armed(name) && state.claims.get(name).is_none();
            if fence != Fence::Needless && state.claims.is_known() && names.iter().any(is_unclaimed)
            {
                return Err(waiting("this node is not its home"));
            }
            // An adopted task that has not started has no lease that could run out.
            state
                .add_fence(task, fence, None)
                .applied
                .get_or_insert(Terms::OPEN);
            drop(state);
            self.renew_fence(task).map_err(|why| waiting(&why))?;
        }
        let mut state = self.lock();
        let is_paused = |state: &mut State| names.iter().any(|name| state.paused.contains(name));
        (self.signals.changed).wait_while_for(&mut state, is_paused, PAUSE_TIMEOUT);
        if is_paused(&mut state) {
            return Err(Error::Waiting(
                "a snapshot of its volume is being taken".into(),
            ));
        }
        (state.standbys.tasks.entry(task)).and_modify(|own| own.has_started = true);
        Ok(())
    }

    /// Gives a task its current terms. The caller holds `fencing`.
    fn renew_fence(&self, task: TaskId) -> Result<(), String> {
        let (fence, terms) = {
            let state = self.lock();
            let terms = state.terms_of_task(task);
            match state.standbys.tasks.get(&task) {
                // The rest of an earlier process's lease runs out by itself.
                Some(own) if own.applied.unwrap_or(Terms::CLOSED) != terms => {
                    (own.fence.clone(), terms)
                }
                _ => return Ok(()),
            }
        };
        fence.apply(terms)?;
        (self.lock().standbys.tasks.entry(task)).and_modify(|own| own.applied = Some(terms));
        Ok(())
    }

    /// Gives all tasks their current terms. Returns the volumes of those that did not get them, with the reasons.
    pub(super) fn renew_fences(&self) -> BTreeMap<String, String> {
        let tasks = Vec::from_iter(self.lock().standbys.tasks.keys().copied());
        let mut failures = BTreeMap::new();
        for task in tasks {
            let _turn = self.signals.fencing.lock();
            if let Err(why) = self.renew_fence(task) {
                failures.extend(
                    self.used_by(task)
                        .into_iter()
                        .map(|name| (name, why.clone())),
                );
            }
        }
        failures
    }

    /// Warns of the volumes whose lease has ended. It needs no leader, unlike the swarm's problems.
    pub fn ended_leases(&self) -> Vec<Warning> {
        let warning = |name| {
            Warning::new(
                format!("the tasks of volume {name} answer nobody, because its lease has ended"),
                "let this node reach the volume's standby, or restore the quorum",
            )
        };
        self.lock().standbys.silent.iter().map(warning).collect()
    }

    /// True if the lease of a task is over.
    pub(crate) fn is_silenced(&self, task: TaskId) -> bool {
        self.lock().terms_of_task(task).until <= lease::now()
    }
}
