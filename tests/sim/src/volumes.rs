//! Volumes of a model worker. Their data is a number that every write of a task replaces.
//!
//! Owns: the copies of one node, its reports, and the ledger of the newest data.
//! Invariants: a task starts on the newest data of its volume, on whatever node that is, and some node
//! has that data. Only a command that names the volume makes other data the newest.

use crate::bugs::Bug;
use crate::chance;
use crate::checks::Checks;
use crate::writers::Writer;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio::time::Instant;
use wsw_api::id::{JobId, NodeId};
use wsw_api::labels::{MOVE, SCOPE};
use wsw_api::session::{Assignments, WorkerFrame};
use wsw_api::spec::{Mount, MountKind};
use wsw_api::volume::data::{Data, Found};
use wsw_api::volume::{
    AtHome, BackupProgress, ClaimState, CopyId, CopyState, Move, MovePhase, MoveProgress, OnDisk,
    Standby, StrayCopy, Volume, VolumeClaim, is_stray,
};

/// Part of the report about a start on other data.
pub const OLDER: &str = "starts on an empty or older copy";
/// Part of the report about data that is gone.
pub const LOST: &str = "no node has the newest data";

/// Mount of a volume for each slot of a service.
pub fn mount(scope: &str) -> Mount {
    let mut mount = Mount {
        kind: MountKind::Volume,
        source: "{{.Service.ID}}-{{.Task.Slot}}".into(),
        target: "/data".into(),
        ..Mount::default()
    };
    let options = mount.volume.get_or_insert_default();
    options.labels.insert(SCOPE.into(), scope.into());
    options.labels.insert(MOVE.into(), "drain".into());
    mount
}

/// Data that all nodes share.
#[derive(Default)]
pub struct Ledger(Mutex<Shared>);

#[derive(Default)]
struct Shared {
    /// Last number that was given to any data. An empty volume has 0.
    written: u64,
    /// Newest data of each volume. Without a row, it is what the next task starts on.
    newest: BTreeMap<String, u64>,
    /// Time at which a user last chose the data of a volume. Nothing recalls earlier orders to start.
    chosen: BTreeMap<String, Instant>,
    /// Copies that the targets of moves and restores have received.
    received: BTreeMap<(NodeId, CopyId), Received>,
    /// Moves that their targets refuse.
    refused: BTreeSet<JobId>,
    /// Nodes that reach no other.
    apart: BTreeSet<NodeId>,
}

struct Received {
    job: JobId,
    data: u64,
    /// Volume that a restore has named.
    restores: Option<String>,
}

impl Shared {
    /// Changes a copy, and makes it the newest.
    fn renew(&mut self, name: &str, copy: &mut LocalCopy) {
        self.written += 1;
        copy.data = self.written;
        match self.newest.get_mut(name) {
            Some(newest) => *newest = copy.data,
            None => drop(self.newest.insert(name.to_owned(), copy.data)),
        }
    }

    fn choose(&mut self, name: &str, copy: Option<&mut LocalCopy>) {
        self.chosen.insert(name.to_owned(), Instant::now());
        match copy.filter(|copy| copy.data > 0) {
            Some(copy) => self.renew(name, copy),
            None => drop(self.newest.remove(name)),
        }
    }
}

impl Ledger {
    /// Records that a user gives up the data of a volume.
    pub fn give_up(&self, name: &str) {
        self.0.lock().choose(name, None);
    }

    /// Records that a node has a copy as the standby. If that becomes the current one, its loss is accepted.
    pub fn keep_standby(&self, claim: &VolumeClaim, standby: &Standby) {
        let received = Received {
            job: standby.id,
            data: 1,
            restores: Some(claim.name.clone()),
        };
        (self.0.lock().received).insert((standby.node, claim.copy.next()), received);
    }

    pub fn set_apart(&self, node: NodeId, is_apart: bool) {
        let apart = &mut self.0.lock().apart;
        match is_apart {
            true => apart.insert(node),
            false => apart.remove(&node),
        };
    }

    /// Returns a volume whose newest data none of these nodes has.
    pub fn lost<'a>(&self, nodes: impl Iterator<Item = &'a Volumes> + Clone) -> Option<String> {
        let shared = self.0.lock();
        let is_kept = |name: &String, newest: u64| {
            let mut copies = nodes.clone().flat_map(Volumes::all);
            let mut received = shared.received.values();
            copies.any(|(_, copy, _)| copy.data == newest)
                || received.any(|it| it.data == newest || it.restores.as_ref() == Some(name))
        };
        let lost = (shared.newest.iter()).find(|(name, newest)| !is_kept(name, **newest));
        lost.map(|(name, _)| format!("{LOST} of {name}"))
    }
}

#[derive(Debug, Default)]
struct LocalCopy {
    id: Option<CopyId>,
    data: u64,
}

/// See the module's documentation.
#[derive(Debug, Default)]
pub struct Volumes {
    pub node: NodeId,
    pub claims: BTreeMap<String, Arc<VolumeClaim>>,
    /// What it has to say about a lease.
    pub requests: Vec<CopyState>,
    /// False from the start of a daemon until a leader has sent the claims.
    is_informed: bool,
    sending: BTreeMap<String, (JobId, MoveProgress)>,
    /// Moves whose target this node is, with their copies.
    awaited: BTreeMap<JobId, CopyId>,
    copies: BTreeMap<String, LocalCopy>,
    /// Copies that moves and restores have replaced.
    aside: Vec<(String, LocalCopy)>,
    /// Copies that a user has removed.
    removed: BTreeSet<CopyId>,
}

impl Volumes {
    /// Takes over the claims of a frame; `is_first` is true for the first one of a complete set.
    pub fn assign(&mut self, assignments: &Assignments, is_first: bool) {
        if is_first {
            self.claims.clear();
            self.is_informed = true;
        }
        // A node that is short of space deletes them at once.
        for stamp in assignments.superseded.iter().flatten() {
            self.aside.retain(|(_, copy)| copy.id != Some(*stamp));
        }
        for name in &assignments.removed_volumes {
            self.claims.remove(name);
        }
        let claims = assignments.volumes.iter();
        (self.claims).extend(claims.map(|claim| (claim.name.clone(), claim.clone())));
        (self.removed).retain(|copy| self.claims.values().any(|claim| claim.copy == *copy));
    }

    /// Forgets what a daemon has in its memory only.
    pub fn restart(&mut self) {
        self.is_informed = false;
        for (_, progress) in self.sending.values_mut() {
            *progress = MoveProgress::failed("the daemon was restarted");
        }
    }

    /// Claim whose home is this node.
    fn own(&self, name: &str) -> Option<&Arc<VolumeClaim>> {
        let is_own = |claim: &&Arc<VolumeClaim>| claim.binds() && claim.node == self.node;
        self.claims.get(name).filter(is_own)
    }

    /// Prepares the volumes of a task. False while the task has to wait.
    pub fn prepare(&mut self, task: &Writer) -> bool {
        task.volumes.iter().all(|name| {
            let Some(claim) = self.own(name).cloned() else {
                return true;
            };
            if self.removed.contains(&claim.copy) {
                return true;
            }
            if matches!(self.at_home(&claim), AtHome::Stamp | AtHome::Create) {
                self.copies.entry(name.clone()).or_default().id = Some(claim.copy);
            }
            claim.state != ClaimState::Reserved && !claim.is_fenced() && self.has(&claim)
        })
    }

    /// Decides about a claim whose home is this node, and puts an old copy back if that is asked for.
    fn at_home(&mut self, claim: &VolumeClaim) -> AtHome {
        let copy = self.copies.get(&claim.name);
        let disk = copy.map_or(OnDisk::Nothing, |copy| OnDisk::Volume(copy.id));
        let stamps = self.aside.iter().filter_map(|(_, copy)| copy.id);
        let aside = stamps.filter(|it| it.volume == claim.copy.volume).max();
        match claim.at_home(disk, aside) {
            AtHome::Reinstate => {
                let at = self.aside.iter().rposition(|(_, copy)| copy.id == aside);
                self.copies.extend(at.map(|at| self.aside.remove(at)));
                AtHome::Stamp
            }
            step => step,
        }
    }

    fn set_aside(&mut self, name: &str) {
        self.aside.extend(self.copies.remove_entry(name));
    }

    /// All copies, each with true if it is set aside.
    fn all(&self) -> impl Iterator<Item = (&String, &LocalCopy, bool)> {
        let aside = self.aside.iter().map(|(name, copy)| (name, copy, true));
        (self.copies.iter().map(|(name, copy)| (name, copy, false))).chain(aside)
    }

    pub fn strays(&self) -> Vec<StrayCopy> {
        let rows = self.all().filter_map(|(name, copy, is_aside)| {
            let (stamp, claim) = (copy.id?, self.claims.get(name).map(|claim| &**claim));
            (is_aside || (copy.data > 0 && is_stray(self.node, stamp, claim))).then(|| StrayCopy {
                name: name.clone(),
                stamp,
                aside: is_aside.then(|| format!(".old-{}", copy.data)),
            })
        });
        rows.collect()
    }

    /// Answer to the question of a release.
    pub fn find(&self, data: &Data) -> Option<Found> {
        Some(Found {
            has_files: self.copies.get(data.name())?.data > 0,
            ..Found::default()
        })
    }

    /// True if this node is the volume's home, or the volume has the stamp of any claim.
    pub fn is_claimed(&self, name: &str) -> bool {
        self.own(name).is_some() || self.copies.get(name).is_some_and(|copy| copy.id.is_some())
    }

    /// True if it has the copy that a claim names.
    pub fn has(&self, claim: &VolumeClaim) -> bool {
        let copy = self.copies.get(&claim.name);
        copy.is_some_and(|copy| copy.id == Some(claim.copy))
    }

    /// Names of the node's volumes.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.copies.keys()
    }

    /// Checks the data that a task starts on.
    pub fn start(&mut self, task: &Writer, checks: &Checks) {
        let shared = &mut *checks.volumes.0.lock();
        for name in &task.volumes {
            let copy = self.copies.entry(name.clone()).or_default();
            match shared.newest.get(name) {
                _ if shared.chosen.get(name) >= Some(&task.told_to_run) => {}
                Some(newest) if copy.data != *newest => checks.fail(format!(
                    "{task} {OLDER} of {name}: {} of {newest}",
                    copy.data
                )),
                _ => shared.renew(name, copy),
            }
        }
    }

    /// Lets a running task write.
    pub fn write(&mut self, task: &Writer, checks: &Checks) {
        for name in &task.volumes {
            let shared = &mut *checks.volumes.0.lock();
            let copy = self.copies.get_mut(name);
            if let Some(copy) = copy.filter(|copy| shared.newest.get(name) == Some(&copy.data)) {
                shared.renew(name, copy);
            }
        }
    }

    /// Gives the node a volume with data, as a standalone container does.
    pub fn fill(&mut self, name: &str, checks: &Checks) {
        let copy = self.copies.entry(name.to_owned()).or_default();
        checks.volumes.0.lock().renew(name, copy);
    }

    /// Records that a user chooses this node's volume, or else an empty one.
    pub fn choose(&mut self, name: &str, checks: &Checks) {
        (checks.volumes.0.lock()).choose(name, self.copies.get_mut(name));
    }

    /// `volume rm` of a volume that no task uses. False if it is refused.
    pub fn remove(&mut self, name: &str, checks: &Checks) -> bool {
        let is_moving = self.own(name).is_some_and(|claim| claim.moving.is_some());
        let Some(copy) = self.copies.get(name).filter(|_| !is_moving) else {
            return false;
        };
        let shared = &mut *checks.volumes.0.lock();
        if shared.newest.get(name) == Some(&copy.data) {
            shared.choose(name, None);
        }
        let claimed = self.own(name).map(|claim| claim.copy);
        (self.removed).extend(if self.is_informed { claimed } else { copy.id });
        self.copies.remove(name).is_some()
    }

    /// Records that a user gives up a volume that was never claimed, such as one of Compose. The swarm
    /// promises nothing for it: as in Docker `volume prune --all` removes it, and it leaves with its node.
    pub fn give_up_unclaimed(&self, name: &str, checks: &Checks) {
        if self.copies.get(name).is_some_and(|copy| copy.id.is_none()) {
            self.give_up_own(name, checks);
        }
    }

    /// Gives up the newest data of a volume, if this node has it.
    pub fn give_up_own(&self, name: &str, checks: &Checks) {
        let shared = &mut *checks.volumes.0.lock();
        let own = self.copies.get(name);
        if own.is_some_and(|copy| shared.newest.get(name) == Some(&copy.data)) {
            shared.choose(name, None);
        }
    }

    /// `volume prune --all` for a volume that no task uses.
    pub fn prune(&mut self, name: &str, bug: Option<Bug>, checks: &Checks) {
        let volume = Volume {
            name: name.to_owned(),
            created: Default::default(),
            driver: wsw_api::mount::LOCAL_DRIVER.into(),
            labels: BTreeMap::new(),
            options: BTreeMap::new(),
            mountpoint: Default::default(),
            users: Vec::new(),
            is_claimed: match bug {
                Some(Bug::PrunesUnassigned) if self.is_informed => self.own(name).is_some(),
                _ => self.is_claimed(name),
            },
        };
        if volume.is_prunable() {
            self.give_up_unclaimed(name, checks);
            self.copies.remove(name);
        }
    }

    /// Compares claims and copies, and takes the next step of each move and restore. `is_mounted` tells
    /// whether a task may write to a volume.
    pub fn advance(&mut self, checks: &Checks, is_mounted: impl Fn(&str) -> bool) {
        let shared = &mut *checks.volumes.0.lock();
        let claims = std::mem::take(&mut self.claims);
        for claim in claims.values() {
            self.inspect(claim, shared);
            let moving = claim.moving.as_ref();
            if let Some(moving) = moving.filter(|moving| moving.to == self.node) {
                self.admit(claim, moving, shared, is_mounted(&claim.name));
            }
            if let Some(moving) = moving.filter(|_| claim.mover() == self.node) {
                self.send(claim, moving, shared, is_mounted(&claim.name));
            }
        }
        self.claims = claims;
        self.awaited.retain(|job, copy| {
            let mut moves = self.claims.values().filter_map(|it| it.moving.as_ref());
            let (key, goes_on) = ((self.node, *copy), moves.any(|moving| moving.id == *job));
            if !goes_on && shared.received.get(&key).is_some_and(|it| it.job == *job) {
                shared.received.remove(&key);
            }
            goes_on
        });
    }

    fn inspect(&mut self, claim: &VolumeClaim, shared: &mut Shared) {
        let (name, id) = (&claim.name, Some(claim.copy));
        if claim.node != self.node {
            let own = self.copies.get(name).and_then(|copy| copy.id);
            if own.is_some_and(|own| claim.has_left(self.node, own)) {
                self.set_aside(name);
            }
        } else if matches!(claim.state, ClaimState::Reserved | ClaimState::Unconfirmed) {
            // The first task stamps a reserved volume.
            if self.at_home(claim) == AtHome::Stamp && claim.state == ClaimState::Unconfirmed {
                (self.copies.get_mut(name).into_iter()).for_each(|copy| copy.id = id);
            }
        } else if claim.state == ClaimState::Confirmed
            && !self.has(claim)
            && let Some(received) = shared.received.remove(&(self.node, claim.copy))
        {
            let data = received.data;
            let mut copy = LocalCopy { id, data };
            if received.restores.is_some() {
                shared.choose(name, Some(&mut copy));
            }
            self.set_aside(name);
            self.copies.insert(name.clone(), copy);
        }
    }

    /// The target's part of a move.
    fn admit(&mut self, claim: &VolumeClaim, moving: &Move, shared: &mut Shared, is_mounted: bool) {
        self.awaited.insert(moving.id, claim.copy.next());
        let own = self.copies.get(&claim.name);
        let is_in_use = is_mounted && claim.node != self.node;
        if own.is_some_and(|copy| !claim.may_replace(copy.id) || is_in_use) {
            shared.refused.insert(moving.id);
        }
    }

    /// The part of the node that sends a volume, or restores a snapshot.
    fn send(&mut self, claim: &VolumeClaim, moving: &Move, shared: &mut Shared, is_mounted: bool) {
        let (name, snapshot) = (&claim.name, moving.restore.as_ref());
        let restored = snapshot.map(|(_, id)| u64::from_str_radix(id, 16).unwrap());
        let own = self.copies.get(name).map(|copy| copy.data);
        let is_apart = shared.apart.contains(&self.node) || shared.apart.contains(&moving.to);
        let Some(data) = restored.or(own).filter(|_| !is_apart) else {
            return;
        };
        let known = self.sending.get(name).filter(|(id, _)| *id == moving.id);
        let progress = match (moving.phase, known.map(|(_, progress)| progress)) {
            _ if shared.refused.contains(&moving.id) => MoveProgress::failed("another volume"),
            (MovePhase::Copying, None) => MoveProgress::Copied,
            (MovePhase::Finishing, Some(MoveProgress::Copied)) if chance::below(8) == 0 => {
                MoveProgress::failed("the connection is lost")
            }
            (MovePhase::Finishing, Some(MoveProgress::Copied)) if !is_mounted => {
                let received = Received {
                    job: moving.id,
                    data,
                    restores: snapshot.map(|_| name.clone()),
                };
                (shared.received).insert((moving.to, claim.copy.next()), received);
                MoveProgress::Transferred
            }
            (_, None) => MoveProgress::failed("this daemon has not begun it"),
            _ => return,
        };
        self.sending.insert(name.clone(), (moving.id, progress));
    }

    /// Frame with the differences between claims and copies. The ID of a snapshot is its data.
    pub fn reports(&self, checks: &Checks) -> Option<WorkerFrame> {
        let received = &checks.volumes.0.lock().received;
        let rows = self.claims.values().filter_map(|claim| {
            let is_home = claim.node == self.node;
            let has_arrived = claim.state == ClaimState::Confirmed
                && received.contains_key(&(self.node, claim.copy));
            let found = match is_home {
                false => (claim.moved_from == Some(self.node)).then_some(CopyState::SetAside),
                true if self.removed.contains(&claim.copy) => Some(CopyState::Removed),
                true if self.has(claim) || has_arrived => Some(CopyState::Present { bytes: None }),
                true => Some(CopyState::Missing),
            };
            let sending = self.sending.get(&claim.name);
            let moving = sending.map(|(id, progress)| CopyState::Moving(*id, progress.clone()));
            let running = claim.backups.running.as_ref();
            let backup = running
                .filter(|_| is_home && self.has(claim))
                .map(|backup| {
                    let snapshot = format!("{:016x}", self.copies[&claim.name].data);
                    let warning = None;
                    CopyState::Backup(backup.id, BackupProgress::Done { snapshot, warning })
                });
            let mut all = found
                .into_iter()
                .chain(self.requests.clone())
                .chain(moving)
                .chain(backup);
            all.find_map(|found| claim.report(found))
        });
        let rows: Vec<_> = rows.collect();
        (!rows.is_empty()).then_some(WorkerFrame::Volumes(rows))
    }
}
