//! The copies of this node that have the stamp of a claim, and are not what the swarm takes them for.
//!
//! Owns: their list for the leader, and the return of one that was set aside.

use super::disk::{self, Aside};
use super::{Change, State, Volumes};
use wsw_api::runtime::{Error, Result};
use wsw_api::volume::{AtHome, MAX_STRAYS, OnDisk, StrayCopy, VolumeClaim};

impl Volumes {
    /// Lists the stray copies, unless the leader has no use for the list. Blocking.
    pub(super) fn strays(&self) -> Option<Vec<StrayCopy>> {
        let mut rows: Vec<StrayCopy> = {
            let state = self.lock();
            let stray = |(name, meta): (&String, &disk::Meta)| {
                let stamp = meta.copy.filter(|it| state.claims.is_stray(name, *it))?;
                let (name, aside) = (name.clone(), None);
                (!meta.is_external()).then_some(StrayCopy { name, stamp, aside })
            };
            state.volumes.iter().filter_map(stray).collect()
        };
        rows.retain(|row| disk::has_files(&self.data(&row.name)));
        rows.extend(disk::asides(&self.directory).into_iter().filter_map(|old| {
            Some(StrayCopy {
                name: old.volume?,
                stamp: old.stamp?,
                aside: Some(old.directory),
            })
        }));
        rows.truncate(MAX_STRAYS);
        self.lock().claims.is_worth_sending(&rows).then_some(rows)
    }

    /// Decides about a claim whose home is this node, and puts an old copy back if the claim asks for it.
    pub(super) fn at_home(&self, state: &mut State, claim: &VolumeClaim) -> Result<AtHome> {
        let name = &claim.name;
        let meta = (state.volumes.get(name)).filter(|_| self.data(name).is_dir());
        if let Some(meta) = meta {
            return Ok(claim.at_home(OnDisk::Volume(meta.copy), None));
        }
        let is_own = |old: &Aside| old.stamp.is_some_and(|it| it.volume == claim.copy.volume);
        let all = (state.aside.contains(&claim.copy.volume)).then(|| disk::asides(&self.directory));
        let own = Vec::from_iter(all.into_iter().flatten().filter(is_own));
        let old = own.iter().max_by_key(|old| old.stamp);
        let step = claim.at_home(OnDisk::Nothing, old.and_then(|old| old.stamp));
        // The copy of a standby is newer than all that were set aside before it.
        let is_of_standby = |old: &&Aside| old.stamp.is_some_and(|it| it.epoch == 0);
        let old = own.last().filter(is_of_standby).or(old);
        let Some(old) = old.filter(|_| step == AtHome::Reinstate) else {
            return Ok(step);
        };
        disk::reinstate(&self.directory, old, name)
            .map_err(|e| Error::io(format_args!("put the old copy of volume {name} back"), &e))?;
        self.reload(state, name);
        self.report(state, name, Change::Created);
        Ok(AtHome::Stamp)
    }
}
