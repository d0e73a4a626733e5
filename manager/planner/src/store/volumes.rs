//! Claims of volumes in the store, and the stray copies that nodes have reported.
//!
//! Invariant: a swarm whose volumes have the scope `node` has no claims. Tasks use other copies
//! meanwhile, so a claim that stayed would later lead them back to an older one.

use super::{ChangeSet, Store};
use std::sync::Arc;
use wsw_api::feature::Feature;
use wsw_api::id::{NodeId, ServiceId};
use wsw_api::volume::settings::BackupSettings;
use wsw_api::volume::{
    CopyState, Kinship, MAX_CLAIMS, MoveProgress, StandbyProgress, StrayCopy, SwarmBackups,
    VolumeClaim, VolumeReport, settings,
};

impl Store {
    /// True if volumes of this swarm are claimed.
    pub fn claims_volumes(&self) -> bool {
        let labels = self.cluster().map(|all| &all.spec.annotations.labels);
        self.knows(Feature::VolumeClaims) && !settings::is_per_node(labels)
    }

    /// All claims, ordered by name.
    pub fn volume_claims(&self) -> impl ExactSizeIterator<Item = &Arc<VolumeClaim>> + '_ {
        self.volumes.values()
    }

    /// Claim of one volume.
    pub fn volume_claim(&self, name: &str) -> Option<&Arc<VolumeClaim>> {
        self.volumes.get(name)
    }

    /// Claims that a node has to know.
    pub fn volume_claims_on(&self, node: &NodeId) -> impl Iterator<Item = &Arc<VolumeClaim>> + '_ {
        let names = self.volumes_by_node.get(node).into_iter().flatten();
        names.filter_map(|name| self.volumes.get(name))
    }

    /// Claims of the anonymous volumes of one slot of a service, or of all.
    pub(crate) fn anonymous_claims(
        &self,
        service: ServiceId,
        slot: Option<u32>,
    ) -> impl Iterator<Item = &Arc<VolumeClaim>> + '_ {
        let first = (service, slot.unwrap_or_default(), String::new());
        let later = self.anonymous_volumes.range(first..);
        let own =
            later.take_while(move |it| it.0 == service && slot.is_none_or(|slot| slot == it.1));
        own.filter_map(|(_, _, name)| self.volumes.get(name))
    }

    /// Services with such claims, removed ones too. Each comes once for each claim.
    pub(crate) fn services_with_anonymous_claims(&self) -> impl Iterator<Item = ServiceId> + '_ {
        self.anonymous_volumes.iter().map(|it| it.0)
    }

    /// Claims of the volumes that are moving.
    pub fn moving_volumes(&self) -> impl Iterator<Item = &Arc<VolumeClaim>> + '_ {
        (self.moving_volumes.iter()).filter_map(|name| self.volumes.get(name))
    }

    /// Claims that have a standby, or a reason why they lack one.
    pub fn replicated_volumes(&self) -> impl Iterator<Item = &Arc<VolumeClaim>> + '_ {
        self.replicated_volumes.values()
    }

    /// The swarm's own settings for backups.
    pub fn backup_settings(&self) -> BackupSettings<'_> {
        let cluster = self.cluster().filter(|_| self.knows(Feature::SwarmBackups));
        BackupSettings::read(cluster.map(|it| &it.spec.annotations.labels).as_slice())
    }

    /// Backups of the swarm's state, while it has a repository.
    pub fn swarm_backups(&self) -> Option<&SwarmBackups> {
        self.swarm_backups.as_deref()
    }

    /// Stray copies of a node.
    pub fn strays_on(&self, node: &NodeId) -> &[StrayCopy] {
        self.strays.get(node).map_or(&[], |rows| rows)
    }

    /// Stray copies of one volume, with their nodes.
    pub fn strays_of<'a, 'n>(
        &'a self,
        name: &'n str,
    ) -> impl Iterator<Item = (NodeId, &'a StrayCopy)> + use<'a, 'n> {
        let nodes = self.strays_by_name.get(name).into_iter().flatten();
        nodes.flat_map(move |node| {
            let rows = self.strays_on(node).iter();
            rows.filter(move |row| row.name == name)
                .map(move |row| (*node, row))
        })
    }

    /// All stray copies, ordered by name.
    pub fn strays(&self) -> impl Iterator<Item = (NodeId, &StrayCopy)> + '_ {
        (self.strays_by_name.keys()).flat_map(|name| self.strays_of(name))
    }

    pub(super) fn set_strays(&mut self, node: NodeId, rows: &[StrayCopy], touched: &mut ChangeSet) {
        let old = self.strays.remove(&node).unwrap_or_default();
        touched.volume_homes |= *old != *rows;
        for row in old.iter() {
            let nodes = self.strays_by_name.entry(row.name.clone()).or_default();
            nodes.remove(&node);
            if nodes.is_empty() {
                self.strays_by_name.remove(&row.name);
            }
        }
        if rows.is_empty() || !self.nodes.contains_key(&node) {
            return;
        }
        for row in rows {
            let nodes = self.strays_by_name.entry(row.name.clone()).or_default();
            nodes.insert(node);
        }
        self.strays.insert(node, rows.into());
    }

    /// Sets or removes the claim of a volume.
    pub(super) fn set_volume_claim(
        &mut self,
        name: &str,
        new: Option<Arc<VolumeClaim>>,
        touched: &mut ChangeSet,
    ) {
        let old = self.volumes.remove(name);
        if old.as_deref().map(decisive) != new.as_deref().map(decisive) {
            touched.claims.insert(name.to_owned());
            // Others may wait for the end of a move, or for room.
            touched.volume_homes |= old.as_ref().is_some_and(|old| old.moving.is_some())
                || self.volumes.len() + 1 >= MAX_CLAIMS;
        }
        for node in old.iter().chain(&new).flat_map(|claim| claim.nodes()) {
            let names = touched.volumes_by_node.entry(node).or_default();
            names.insert(name.to_owned());
        }
        for node in old.iter().flat_map(|old| old.nodes()) {
            let names = self.volumes_by_node.entry(node).or_default();
            names.remove(name);
            if names.is_empty() {
                self.volumes_by_node.remove(&node);
            }
        }
        let key = |claim: &Option<Arc<VolumeClaim>>| {
            let own = claim.as_ref()?.anonymous.as_ref()?;
            Some((own.service, own.slot, name.to_owned()))
        };
        if let Some(key) = key(&old) {
            self.anonymous_volumes.remove(&key);
        }
        self.anonymous_volumes.extend(key(&new));
        self.moving_volumes.remove(name);
        self.replicated_volumes.remove(name);
        let Some(new) = new else {
            if let Some(old) = old {
                self.leave_backups(&old);
            }
            return;
        };
        for node in new.nodes() {
            let names = self.volumes_by_node.entry(node).or_default();
            names.insert(name.to_owned());
        }
        if new.moving.is_some() {
            self.moving_volumes.insert(name.to_owned());
        }
        if new.replication.standby.is_some() || new.replication.obstacle.is_some() {
            self.replicated_volumes.insert(name.to_owned(), new.clone());
        }
        self.volumes.insert(name.to_owned(), new);
    }

    /// True if a node has a newer copy than the claim names, or may have one that it has not reported yet.
    pub(crate) fn is_outdated(&self, claim: &VolumeClaim) -> bool {
        let mut strays = self.strays_of(&claim.name);
        (!self.awaited_nodes().is_empty() && !claim.is_chosen)
            || strays.any(|(_, stray)| stray.kinship(Some(claim)) == Kinship::Newer)
    }

    /// Returns the node of the standby, unless that is known to have no copy, or a node has a newer one.
    pub(crate) fn standby_with_copy(&self, claim: &VolumeClaim) -> Option<NodeId> {
        let own = &claim.replication;
        (own.node()).filter(|node| {
            own.progress != StandbyProgress::Copying
                && !self.is_outdated(claim)
                && self.node(node).is_some()
        })
    }

    pub(super) fn report_volume(
        &mut self,
        node: NodeId,
        row: &VolumeReport,
        touched: &mut ChangeSet,
    ) {
        let claim = self.volume_claim(&row.name);
        // A restored swarm may not know of a failover. Its old home must stay fenced.
        let is_held = |claim: &VolumeClaim| {
            matches!(row.found, CopyState::Lease(..)) && self.is_outdated(claim)
        };
        if let Some(claim) = claim.filter(|claim| claim.accepts(node, row) && !is_held(claim)) {
            let new = claim.after(&row.found).map(Arc::new);
            self.set_volume_claim(&row.name, new, touched);
        }
    }

    /// Removes all claims if the swarm's setting says so.
    pub(super) fn apply_volume_scope(&mut self, touched: &mut ChangeSet) {
        if !self.claims_volumes() {
            for name in self.volumes.clone().keys() {
                self.set_volume_claim(name, None, touched);
            }
        }
    }
}

/// Returns a claim without the numbers of bytes, on which no decision depends.
fn decisive(claim: &VolumeClaim) -> VolumeClaim {
    let mut claim = claim.clone();
    claim.bytes = None;
    if let Some(backup) = &mut claim.backups.running {
        backup.sent = 0;
    }
    if let Some(MoveProgress::Sending(bytes)) = claim.moving.as_mut().map(|own| &mut own.progress) {
        *bytes = 0;
    }
    claim
}
