//! What a node gets to open a repository of backups.
//!
//! ```text
//!   the planner begins a job ──> Awaited ── the leader adds a key ──> Derived ──> the worker hears of the job
//! ```
//! Owns: the decisions. The leader runs restic (`node/src/node/backup_keys.rs`).
//! Invariant: no worker gets the password of the swarm's backups or of a former secret for them, under whichever
//! name a secret has it.

use crate::store::places::FORMER_SECRETS;
use crate::{Store, backups};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::feature::Feature;
use wsw_api::id::{JobId, NodeId};
use wsw_api::labels::Labels;
use wsw_api::payload::{PayloadData, PayloadKind};
use wsw_api::spec::NodeRole;
use wsw_api::volume::keys::{self, RepositoryKey};
use wsw_api::volume::settings::BackupSettings;
use wsw_api::volume::{Repository, STATE_REPOSITORY, SwarmBackups, VolumeClaim};

/// Backup or restore of one volume that waits for the leader.
#[derive(Debug, Clone, Copy)]
pub struct Awaited<'a> {
    pub claim: &'a VolumeClaim,
    pub id: JobId,
    pub repository: &'a Repository,
    /// Node that does the work.
    pub node: NodeId,
    pub is_restore: bool,
}

impl<'a> Awaited<'a> {
    fn of(claim: &'a VolumeClaim) -> Option<Self> {
        if claim.backups.key != RepositoryKey::Awaited {
            return None;
        }
        let restore = claim.moving.as_ref().filter(|it| it.restore.is_some());
        let (id, node) = match restore {
            Some(restore) => (restore.id, restore.to),
            None => (claim.backups.running.as_ref()?.id, claim.node),
        };
        Some(Self {
            claim,
            id,
            repository: claim.repository_of(node)?,
            node,
            is_restore: restore.is_some(),
        })
    }
}

/// Returns the volumes that wait, by their jobs.
pub fn awaited(view: &Store) -> BTreeMap<JobId, Vec<Awaited<'_>>> {
    let mut jobs = BTreeMap::<JobId, Vec<_>>::new();
    for volume in view.volume_claims().filter_map(|claim| Awaited::of(claim)) {
        jobs.entry(volume.id).or_default().push(volume);
    }
    jobs
}

fn former_secrets(view: &Store) -> impl Iterator<Item = &str> {
    let label = (view.cluster()).and_then(|it| it.spec.annotations.labels.get(FORMER_SECRETS));
    label.into_iter().flat_map(|names| names.split(','))
}

/// Keeps the names of the secrets that have saved the state in the swarm's new labels, as long as they exist.
/// The backups stay when the swarm gets another repository, or none.
pub(crate) fn note_former_secrets(view: &Store, labels: &mut Labels) {
    let (old, new) = (view.backup_settings(), BackupSettings::read(&[&*labels]));
    let is_left = (old.to, old.secret) != (new.to, new.secret);
    let saves = view.swarm_backups().map(|it| &it.saves);
    let has_saved = saves.is_some_and(|it| it.last.is_some() || it.running.is_some());
    let names: BTreeSet<&str> = former_secrets(view)
        .chain(old.secret.filter(|_| is_left && has_saved))
        .filter(|name| view.payload_by_name(PayloadKind::Secret, name).is_some())
        .collect();
    labels.remove(FORMER_SECRETS);
    if !names.is_empty() {
        labels.insert(FORMER_SECRETS.into(), Vec::from_iter(names).join(","));
    }
}

/// Returns the names of the secrets whose passwords this node must not get.
fn withheld_secrets<'a>(view: &'a Store, node: &NodeId) -> Vec<&'a str> {
    let is_manager = (view.node(node)).is_some_and(|it| it.spec.role == NodeRole::Manager);
    if is_manager || !view.knows(Feature::RepositoryKeys) {
        return Vec::new();
    }
    let current = view.backup_settings().secret;
    former_secrets(view).chain(current).collect()
}

/// State in which a job of this node begins. A volume with a password of its own waits too, because the volumes of
/// one task have to begin together.
pub(crate) fn at_beginning(view: &Store, node: &NodeId) -> RepositoryKey {
    match withheld_secrets(view, node).is_empty() {
        true => RepositoryKey::Secret,
        false => RepositoryKey::Awaited,
    }
}

/// True if a node must not get the password of this repository.
pub fn is_withheld(view: &Store, node: &NodeId, repository: &Repository) -> bool {
    let password = |name: &str| keys::password(backups::credentials_of(view, name).ok()?);
    let own = password(&repository.secret);
    (withheld_secrets(view, node).into_iter()).any(|name| password(name) == own)
}

/// Returns the derived key of a repository.
pub fn derived(view: &Store, repository: &Repository) -> Result<PayloadData, String> {
    let password = keys::password(backups::secret(view, repository)?);
    let (cluster, password) = view.cluster().zip(password).ok_or("it has no password")?;
    Ok(keys::derived_key(
        &cluster.root_key,
        &password,
        &repository.url,
    ))
}

/// Returns the record of the swarm's backups if the repository of the state is known to be the swarm's own, and has
/// no [key for the managers](SwarmBackups::key) yet.
pub fn state_without_key(view: &Store) -> Option<&SwarmBackups> {
    view.swarm_backups().filter(|own| {
        own.key.is_none()
            && own.saves.last.is_some()
            && backups::check_writable(view, STATE_REPOSITORY, &own.repository).is_ok()
    })
}

/// Returns a claim as nodes get it: without a job that still waits.
pub(crate) fn dispatched(claim: &Arc<VolumeClaim>) -> Arc<VolumeClaim> {
    let mut shown = claim.clone();
    match Awaited::of(claim) {
        Some(job) if job.is_restore => Arc::make_mut(&mut shown).moving = None,
        Some(_) => Arc::make_mut(&mut shown).backups.running = None,
        None => {}
    }
    shown
}

/// Returns the credentials that go to a node with a claim.
pub(crate) fn credentials(view: &Store, node: NodeId, claim: &VolumeClaim) -> Option<PayloadData> {
    let repository = claim.repository_of(node)?;
    let secret = backups::secret(view, repository).ok()?;
    match claim.backups.key {
        RepositoryKey::Derived => keys::with_key(secret, &derived(view, repository).ok()?).ok(),
        // The node may have been demoted since the job began.
        RepositoryKey::Secret if !is_withheld(view, &node, repository) => Some(secret.clone()),
        RepositoryKey::Secret | RepositoryKey::Awaited => None,
    }
}
