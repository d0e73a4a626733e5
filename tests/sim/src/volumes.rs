//! Volumes of a model worker. Their data is a number that every start of a task raises.
//!
//! Owns: the copies of one node, its reports, and the ledger of the newest data.
//! Invariant: a task starts on the newest data of its volume, on whatever node that is.

use crate::chance;
use crate::checks::Checks;
use crate::client::ask;
use crate::host::Common;
use crate::trace::event;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::control::Write;
use wsw_api::id::{JobId, NodeId};
use wsw_api::session::{Assignments, WorkerFrame};
use wsw_api::spec::{Mount, MountKind};
use wsw_api::volume::{
    ClaimState, CopyId, CopyState, MovePhase, MoveProgress, VolumeClaim, settings,
};
use wsw_planner::Store;

/// Part of the report about a start on other data.
pub const OLDER: &str = "starts on an empty or older copy";

/// Mount of a volume for each slot of a service.
pub fn mount(scope: &str) -> Mount {
    let mut mount = Mount {
        kind: MountKind::Volume,
        source: "{{.Service.ID}}-{{.Task.Slot}}".into(),
        target: "/data".into(),
        ..Mount::default()
    };
    let options = mount.volume.get_or_insert_default();
    options.labels.insert(settings::SCOPE.into(), scope.into());
    options.labels.insert(settings::MOVE.into(), "drain".into());
    mount
}

/// Data that all nodes share.
#[derive(Default)]
pub struct Ledger {
    /// Newest data of each volume.
    newest: Mutex<BTreeMap<String, u64>>,
    /// Copies that the targets of moves have received.
    received: Mutex<BTreeMap<(NodeId, CopyId), u64>>,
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
    claims: BTreeMap<String, Arc<VolumeClaim>>,
    sending: BTreeMap<String, (JobId, MoveProgress)>,
    copies: BTreeMap<String, LocalCopy>,
}

impl Volumes {
    /// Takes over the claims of a frame; `is_first` is true for the first one of a complete set.
    pub fn assign(&mut self, assignments: &Assignments, is_first: bool) {
        if is_first {
            self.claims.clear();
        }
        for name in &assignments.removed_volumes {
            self.claims.remove(name);
        }
        let claims = assignments.volumes.iter();
        (self.claims).extend(claims.map(|claim| (claim.name.clone(), claim.clone())));
    }

    /// Prepares a volume for a task. False while the task has to wait.
    pub fn prepare(&mut self, name: &str) -> bool {
        let Some(claim) = self
            .claims
            .get(name)
            .filter(|claim| claim.binds() && claim.node == self.node)
        else {
            return true;
        };
        if matches!(claim.state, ClaimState::Reserved | ClaimState::Unconfirmed) {
            self.copies.entry(name.to_owned()).or_default().id = Some(claim.copy);
        }
        claim.state != ClaimState::Reserved && !claim.is_fenced() && self.has(claim)
    }

    fn has(&self, claim: &VolumeClaim) -> bool {
        let copy = self.copies.get(&claim.name);
        copy.is_some_and(|copy| copy.id == Some(claim.copy))
    }

    /// Checks the data that a task starts on, and writes.
    pub fn start(&mut self, name: &str, checks: &Checks) {
        let copy = self.copies.entry(name.to_owned()).or_default();
        let mut ledger = checks.volumes.newest.lock();
        let newest = ledger.entry(name.to_owned()).or_default();
        if copy.data != *newest {
            checks.fail(format!(
                "a task {OLDER} of {name}: {} of {newest}",
                copy.data
            ));
        }
        *newest += 1;
        copy.data = *newest;
    }

    /// Takes the next step of each move. `is_mounted` tells whether a task may write to a volume.
    pub fn advance(&mut self, checks: &Checks, is_mounted: impl Fn(&str) -> bool) {
        let received = &mut *checks.volumes.received.lock();
        for (name, claim) in self
            .claims
            .iter()
            .filter(|(_, claim)| claim.node == self.node)
        {
            if let Some(data) = received.remove(&(self.node, claim.copy)) {
                let id = Some(claim.copy);
                self.copies.insert(name.clone(), LocalCopy { id, data });
            }
            let Some((moving, copy)) = claim.moving.as_ref().zip(self.copies.get(name)) else {
                continue;
            };
            let known = self.sending.get(name).filter(|(id, _)| *id == moving.id);
            let progress = match (moving.phase, known.map(|(_, progress)| progress)) {
                (MovePhase::Copying, None) => MoveProgress::Copied,
                (MovePhase::Finishing, Some(MoveProgress::Copied)) if chance::below(8) == 0 => {
                    MoveProgress::failed("the connection is lost")
                }
                (MovePhase::Finishing, Some(MoveProgress::Copied)) if !is_mounted(name) => {
                    received.insert((moving.to, claim.copy.next()), copy.data);
                    MoveProgress::Transferred
                }
                _ => continue,
            };
            self.sending.insert(name.clone(), (moving.id, progress));
        }
    }

    /// Frame with the differences between claims and copies.
    pub fn reports(&self, checks: &Checks) -> Option<WorkerFrame> {
        let received = checks.volumes.received.lock();
        let rows = self.claims.values().filter_map(|claim| {
            let moving = self
                .sending
                .get(&claim.name)
                .filter(|_| claim.moving.is_some());
            claim.report(match moving {
                _ if claim.moved_from == Some(self.node) => CopyState::SetAside,
                _ if claim.node != self.node => return None,
                Some((id, progress)) => CopyState::Moving(*id, progress.clone()),
                None if self.has(claim) || received.contains_key(&(self.node, claim.copy)) => {
                    CopyState::Present { bytes: None }
                }
                None => CopyState::Missing,
            })
        });
        let rows: Vec<_> = rows.collect();
        (!rows.is_empty()).then_some(WorkerFrame::Volumes(rows))
    }
}

/// Asks for the move of some volume to some node.
pub async fn move_one(common: &Common, store: &Store) {
    let names: Vec<String> = store
        .volume_claims()
        .map(|claim| claim.name.clone())
        .collect();
    let nodes: Vec<NodeId> = store.nodes().map(|node| node.id).collect();
    if let Some((name, node)) = chance::one(&names).zip(chance::one(&nodes)) {
        let fate = ask(
            common,
            Write::MoveVolume {
                name,
                node,
                force: false,
            },
        )
        .await;
        event!(common.trace, "move: {fate:?}");
    }
}
