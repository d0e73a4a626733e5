//! Volumes of a model worker. Their data is a number that every start of a task raises.
//!
//! Owns: the copies of one node, its reports, and the ledger of the newest data.
//! Invariant: a task starts on the newest data of its volume, on whatever node that is.

use crate::checks::Checks;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::session::{Assignments, WorkerFrame};
use wsw_api::spec::{Mount, MountKind};
use wsw_api::volume::{ClaimState, CopyId, CopyState, VolumeClaim, settings};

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
    mount
}

/// Newest data of each volume.
#[derive(Default)]
pub struct Ledger(Mutex<BTreeMap<String, u64>>);

#[derive(Debug, Default)]
struct LocalCopy {
    id: Option<CopyId>,
    data: u64,
}

/// See the module's documentation.
#[derive(Debug, Default)]
pub struct Volumes {
    claims: BTreeMap<String, Arc<VolumeClaim>>,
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
        let Some(claim) = self.claims.get(name).filter(|claim| claim.binds()) else {
            return true;
        };
        if matches!(claim.state, ClaimState::Reserved | ClaimState::Unconfirmed) {
            self.copies.entry(name.to_owned()).or_default().id = Some(claim.copy);
        }
        claim.state != ClaimState::Reserved && self.has(claim)
    }

    fn has(&self, claim: &VolumeClaim) -> bool {
        let copy = self.copies.get(&claim.name);
        copy.is_some_and(|copy| copy.id == Some(claim.copy))
    }

    /// Checks the data that a task starts on, and writes.
    pub fn start(&mut self, name: &str, checks: &Checks) {
        let copy = self.copies.entry(name.to_owned()).or_default();
        let mut ledger = checks.volumes.0.lock();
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

    /// Frame with the differences between claims and copies.
    pub fn reports(&self) -> Option<WorkerFrame> {
        let rows = self.claims.values().filter_map(|claim| {
            claim.report(if self.has(claim) {
                CopyState::Present { bytes: None }
            } else {
                CopyState::Missing
            })
        });
        let rows: Vec<_> = rows.collect();
        (!rows.is_empty()).then_some(WorkerFrame::Volumes(rows))
    }
}
