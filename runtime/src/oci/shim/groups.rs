//! Shims of this node's containers: one for up to [`MAX_TASKS`] tasks of a service, or as many
//! standalone containers.
//!
//! Owns: the number of tasks in each shim, and when a shim exits. [`super::group`] starts them.
//! Invariants: the directory exists for as long as the shim; creating tasks and stopping the shim
//! exclude each other, so no task is created in a shim that exits; a shim without tasks exits, and
//! one that does not is killed. One of standalone containers exits [`IDLE_TIMEOUT`] after its last task.
//! Never: decides what a dead shim means for a task.

use crate::oci::host::runtime_select::stamp;
use crate::oci::host::tools::Tools;
use crate::oci::shim::client::Shim;
use crate::oci::shim::group::{Group, read_record};
use crate::oci::shim::process::Process;
use crate::oci::shim::watchdog;
use crate::task_api::Refusal;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use wsw_api::ServiceId;
use wsw_api::runtime::Result;
use wsw_archive::files;

/// Maximum number of tasks per shim. Shims of containerd 1.6 report each exit (of a container, and
/// of every runc that they run) to queues of 32 entries and block once one is full. With fewer
/// tasks per shim fewer are lost with it, but each shim costs a process of some 14 MB.
const MAX_TASKS: usize = 16;
/// Shims in which standalone containers are created at a time. Each one costs memory and the time of
/// its start, so further containers wait for each other in these.
const MAX_CREATING: usize = 8;
/// Time for which a shim of standalone containers stays without any. The steps of a build and the
/// commands of a script follow each other, and each of them would start a shim again.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(3);
/// Longest delay of the daemon's start by the probe of the shim.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// Group of all standalone containers.
pub(crate) const STANDALONE: &str = "standalone";

/// All container shims of the node.
pub(crate) struct Groups {
    directory: PathBuf,
    tools: Arc<Tools>,
    groups: Mutex<BTreeMap<String, Arc<Group>>>,
    /// Number of tasks by service that are being prepared and have no shim yet.
    expected: Arc<Mutex<BTreeMap<ServiceId, usize>>>,
}

/// Announces a task that has no shim yet, until it is dropped.
pub(crate) struct Reservation {
    service: ServiceId,
    all: Arc<Mutex<BTreeMap<ServiceId, usize>>>,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut all = self.all.lock();
        match all.get_mut(&self.service) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(all.remove(&self.service)),
        }
    }
}

/// True for the shims of standalone containers, by the name of a group or the beginning of it.
fn is_standalone(name: &str) -> bool {
    name.split(['-', '.']).next() == Some(STANDALONE)
}

/// Number of tasks in a shim.
struct Load {
    number: u32,
    tasks: usize,
    /// A liveness request is unanswered.
    suspect: bool,
    /// Another standalone container is being created in it.
    busy: bool,
}

/// Number of the shim for one more task. `expected` tasks, this one included, have no shim yet: as
/// many shims are used as all of them will need, with an even number of tasks each, because a shim
/// starts few tasks at a time. A suspect or busy shim gets none.
fn choose(loads: &[Load], expected: usize) -> u32 {
    let all = loads.iter().map(|load| load.tasks).sum::<usize>() + expected.max(1);
    let least = loads
        .iter()
        .filter(|load| !load.suspect && !load.busy && load.tasks < MAX_TASKS)
        .min_by_key(|load| (load.tasks, load.number));
    match least {
        Some(least) if loads.len() >= all.div_ceil(MAX_TASKS) => least.number,
        _ => (0..)
            .find(|number| loads.iter().all(|load| load.number != *number))
            .unwrap_or_default(),
    }
}

/// Lets standalone containers share busy shims, once there are [`MAX_CREATING`] of them.
fn limit_busy(loads: &mut [Load]) {
    let busy = loads.iter().filter(|load| load.busy).count();
    if busy >= MAX_CREATING {
        loads.iter_mut().for_each(|load| load.busy = false);
    }
}

/// Slot of a task in a group; taken back by [`Groups::leave`].
pub(crate) struct Slot {
    pub group: Arc<Group>,
    /// Marks the shim as busy from the choice on, until the task's creation takes it over.
    pub creating: Option<Arc<()>>,
}

/// Shim without tasks, see [`Groups::end_idle`].
pub(crate) struct IdleShim {
    group: Arc<Group>,
    /// Number of its tasks until then.
    joined: u64,
}

impl Groups {
    pub(crate) fn open(directory: PathBuf, tools: Arc<Tools>) -> Result<Self> {
        files::directory(&directory, 0o700)?;
        Ok(Self {
            directory,
            tools,
            groups: Mutex::default(),
            expected: Arc::default(),
        })
    }

    /// Starts a shim and stops it again, unless that has worked with the same file. Returns why it fails.
    pub(crate) async fn probe(&self) -> Option<String> {
        let (note, stamp) = (
            self.directory.with_file_name("shim-probed"),
            stamp(&self.tools.shim),
        );
        if std::fs::read_to_string(&note).is_ok_and(|known| known == stamp) {
            return None;
        }
        let slot = self.rejoin("probe");
        let started = tokio::time::timeout(PROBE_TIMEOUT, slot.group.shim(&self.tools.shim)).await;
        self.leave(slot).await;
        // A slow one is no broken one.
        let failure = started.ok()?.err();
        if failure.is_none() {
            // Without the note the next daemon process probes again.
            let _ = std::fs::write(note, stamp);
        }
        failure.map(|error| error.to_string())
    }

    /// Announces a task of this service.
    pub(crate) fn reserve(&self, service: ServiceId) -> Reservation {
        *self.expected.lock().entry(service).or_default() += 1;
        Reservation {
            service,
            all: self.expected.clone(),
        }
    }

    /// Assigns a shim to a task, see [`choose`].
    pub(crate) fn join(&self, tasks: &str, service: ServiceId) -> Slot {
        let expected = self
            .expected
            .lock()
            .get(&service)
            .copied()
            .unwrap_or_default();
        let mut groups = self.groups.lock();
        let prefix = format!("{tasks}.");
        // Nobody announces how many containers users will start, so they are spread as they come.
        let is_standalone = is_standalone(tasks);
        let load = |(name, group): (&String, &Arc<Group>)| {
            let number = name.strip_prefix(&prefix)?.parse().ok()?;
            Some(Load {
                number,
                tasks: group.members.lock().tasks,
                suspect: group.is_suspect(),
                busy: is_standalone && group.is_busy(),
            })
        };
        let mut loads = groups
            .range(prefix.clone()..)
            .take_while(|(name, _)| name.starts_with(&prefix))
            .filter_map(load)
            .collect::<Vec<_>>();
        limit_busy(&mut loads);
        let name = format!("{prefix}{}", choose(&loads, expected));
        let slot = self.enter(&mut groups, &name);
        Slot {
            creating: Some(slot.group.creating.clone()),
            ..slot
        }
    }

    /// Restores the slot of a task that a previous daemon process assigned.
    pub(crate) fn rejoin(&self, name: &str) -> Slot {
        self.enter(&mut self.groups.lock(), name)
    }

    fn enter(&self, groups: &mut BTreeMap<String, Arc<Group>>, name: &str) -> Slot {
        let make = || {
            Arc::new(Group {
                name: name.to_owned(),
                directory: self.directory.join(name),
                tools: self.tools.clone(),
                live: tokio::sync::RwLock::default(),
                members: Mutex::default(),
                creating: Arc::default(),
            })
        };
        let group = groups.entry(name.to_owned()).or_insert_with(make).clone();
        {
            let mut members = group.members.lock();
            members.tasks += 1;
            members.joined += 1;
        }
        Slot {
            group,
            creating: None,
        }
    }

    /// Removes a task from its group. The last one stops the shim. A shim of standalone containers is
    /// returned instead: the caller stops it later.
    pub(crate) async fn leave(&self, slot: Slot) -> Option<IdleShim> {
        let group = slot.group;
        let joined = {
            let mut members = group.members.lock();
            members.tasks = members.tasks.saturating_sub(1);
            if members.tasks > 0 {
                return None;
            }
            members.joined
        };
        if is_standalone(&group.name) && group.is_reusable() {
            return Some(IdleShim { group, joined });
        }
        self.end_unused(&group).await;
        None
    }

    /// Stops a shim that has got no task since it was idle.
    pub(crate) async fn end_idle(&self, idle: IdleShim) {
        // Otherwise it has a task, or the last one of them has left a new `IdleShim`.
        let is_idle = idle.group.members.lock().joined == idle.joined;
        if is_idle {
            self.end_unused(&idle.group).await;
        }
    }

    /// Stops all shims without tasks.
    pub(crate) async fn end_all_idle(&self) {
        let all: Vec<Arc<Group>> = self.groups.lock().values().cloned().collect();
        for group in &all {
            self.end_unused(group).await;
        }
    }

    /// Stops the shim of a group without tasks, and removes the group.
    async fn end_unused(&self, group: &Arc<Group>) {
        let is_used = || group.members.lock().tasks > 0;
        if is_used() {
            return;
        }
        // A task that joins meanwhile waits for the lock and then starts a new shim.
        let mut live = group.live.write().await;
        // A later group of the same name has the same directory.
        let known = self.groups.lock().get(&group.name).cloned();
        let is_current = known.is_some_and(|known| Arc::ptr_eq(&known, group));
        if is_used() || !is_current {
            return;
        }
        if let Some(live) = live.take() {
            end(&live.shim, live.process, &group.name).await;
        }
        // A killed shim leaves its socket.
        if let Some(record) = read_record(&group.directory) {
            let _ = files::remove(Path::new(&record.address.socket));
        }
        if let Err(error) = files::remove_tree(&group.directory) {
            tracing::warn!(group = group.name, %error, "cannot remove shim directory");
        }
        let mut groups = self.groups.lock();
        if !is_used() {
            groups.remove(&group.name);
        }
    }

    /// Number of shims.
    pub(crate) fn count(&self) -> u64 {
        self.groups.lock().len() as u64
    }

    /// Runs `work` if there is no shim; none is started meanwhile.
    pub(crate) fn if_no_shim(&self, work: impl FnOnce()) {
        let groups = self.groups.lock();
        if groups.is_empty() {
            work();
        }
    }

    /// Stops shims of a previous daemon process that have no known task, and removes their files.
    pub(crate) async fn sweep(&self) {
        for entry in std::fs::read_dir(&self.directory)
            .into_iter()
            .flatten()
            .flatten()
        {
            let Some(name) = entry.file_name().to_str().map(str::to_owned) else {
                continue;
            };
            if self.groups.lock().contains_key(&name) {
                continue;
            }
            let record = read_record(&entry.path());
            if record.as_ref().is_none_or(|it| it.process.is_none()) {
                end_interrupted_start(&entry.path()).await;
            }
            if let Some(record) = record {
                if let Ok(shim) = Shim::reconnect(&record.address).await {
                    end(&shim, record.process, &name).await;
                }
                let _ = files::remove(Path::new(&record.address.socket));
            }
            let _ = files::remove_tree(&entry.path());
        }
    }
}

/// Kills a shim whose daemon died while it started. It waits for a reader of its log, and its socket
/// would be taken for that of the group's next shim, which then never answers.
async fn end_interrupted_start(directory: &Path) {
    // One that starts later than the search exits for want of this file.
    let _ = files::remove(&directory.join("log"));
    for process in Process::all_in(directory) {
        process.end().await;
    }
}

/// Stops a shim without tasks.
async fn end(shim: &Shim, process: Option<Process>, group: &str) {
    if !shim.is_suspect() {
        shim.shutdown(group).await;
    }
    if !shim.is_dead() {
        tracing::warn!(group, pid = shim.pid(), "shim without tasks does not exit");
        watchdog::kill(shim, process, "it had no task any more".into()).await;
    }
}

/// True if the shim does not know the task, or no longer.
pub(crate) fn is_gone(refusal: &Refusal) -> bool {
    let words = |text: &str| {
        text.contains("process already finished")
            || text.contains("not created")
            || text.contains("not found")
            || text.contains("no such process")
    };
    refusal.is(ttrpc::Code::NOT_FOUND)
        || refusal.is(ttrpc::Code::FAILED_PRECONDITION)
        || matches!(refusal, Refusal::Status(_, text) if words(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distributes_simultaneous_tasks_evenly() {
        let mut loads: Vec<Load> = vec![Load {
            number: 0,
            tasks: 1,
            suspect: false,
            busy: false,
        }];
        for expected in (1..=49).rev() {
            let number = choose(&loads, expected);
            match loads.iter_mut().find(|load| load.number == number) {
                Some(load) => load.tasks += 1,
                None => loads.push(Load {
                    number,
                    tasks: 1,
                    suspect: false,
                    busy: false,
                }),
            }
        }
        assert_eq!(
            loads
                .iter()
                .map(|load| (load.number, load.tasks))
                .collect::<Vec<_>>(),
            [(0, 13), (1, 13), (2, 12), (3, 12)]
        );
    }

    #[test]
    fn many_simultaneous_containers_share_busy_shims() {
        let busy = |number| Load {
            number,
            tasks: 1,
            suspect: false,
            busy: true,
        };
        let mut loads: Vec<Load> = (0..7).map(busy).collect();
        limit_busy(&mut loads);
        assert_eq!(choose(&loads, 1), 7, "a shim of its own");
        loads.push(busy(7));
        limit_busy(&mut loads);
        assert_eq!(choose(&loads, 1), 0);
    }

    #[test]
    fn idle_shims_are_those_of_standalone_containers() {
        assert!(is_standalone("standalone.3") && is_standalone("standalone-0a1b2c3d.0"));
        assert!(!is_standalone(&format!("{}.0", ServiceId::default())));
    }

    #[test]
    fn places_a_single_task_in_a_free_shim() {
        let load = |number, tasks, suspect| Load {
            number,
            tasks,
            suspect,
            busy: false,
        };
        assert_eq!(choose(&[], 1), 0);
        assert_eq!(choose(&[load(0, 3, false)], 1), 0);
        assert_eq!(choose(&[load(0, MAX_TASKS, false)], 1), 1);
        assert_eq!(choose(&[load(0, 3, true)], 1), 1, "that one owes an answer");
        assert_eq!(choose(&[load(0, 9, false), load(2, 4, false)], 1), 2);
        assert_eq!(
            choose(&[load(1, MAX_TASKS, false)], 1),
            0,
            "a number that is free again"
        );
        let busy = Load {
            busy: true,
            ..load(0, 3, false)
        };
        assert_eq!(choose(&[busy], 1), 1, "its next task would wait");
    }
}
