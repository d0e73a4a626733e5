//! What a node gets to open a repository of backups.
//!
//! ```text
//!   the planner begins a job ──> Awaited ── the leader checks the binding ──> the node hears of the job
//!                                           and adds a key for a worker
//! ```
//! Owns: the decisions. The leader runs restic (`node/src/node/backup_keys.rs` and `bindings.rs`), and
//! [`wsw_api::volume::keys`] explains the keys.
//! Invariants: no worker gets the password of the swarm's backups or of a former secret for them, under whichever
//! name a secret has it. A swarm that has never had a worker binds nothing.

use crate::{Store, backups};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::feature::Feature;
use wsw_api::id::{JobId, NodeId};
use wsw_api::payload::{PayloadData, PayloadKind};
use wsw_api::spec::{ClusterSpec, NodeRole};
use wsw_api::volume::keys::{self, RepositoryKey};
use wsw_api::volume::settings::BackupSettings;
use wsw_api::volume::{Repository, STATE_REPOSITORY, VolumeClaim};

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

    /// Returns the key with which its node is to open the repository.
    pub fn key(&self, view: &Store) -> RepositoryKey {
        if is_withheld(view, &self.node, self.repository) {
            return RepositoryKey::Derived;
        }
        // Without a seed no worker has a key yet. A restore then writes nothing, so it works on read-only storage.
        let is_bound = seed(view).is_some() || (!self.is_restore && binds(view));
        match is_bound && has_swarms_password(view, self.repository) {
            true => RepositoryKey::Binding,
            false => RepositoryKey::Secret,
        }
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

fn known_former_secrets(view: &Store) -> impl Iterator<Item = &str> {
    let cluster = view.cluster().into_iter();
    cluster.flat_map(|it| it.backup_keys.former_secrets.iter().map(String::as_str))
}

/// Returns the secrets that have saved the state before the swarm gets these settings, as long as they exist.
/// The backups stay when the swarm gets another repository, or none.
pub(crate) fn former_secrets(view: &Store, spec: &ClusterSpec) -> BTreeSet<String> {
    let old = view.backup_settings();
    let new = BackupSettings::read(&[&spec.annotations.labels]);
    let is_left = (old.to, old.secret) != (new.to, new.secret);
    let saves = view.swarm_backups().map(|it| &it.saves);
    let has_saved = saves.is_some_and(|it| it.last.is_some() || it.running.is_some());
    let is_noted = is_left && has_saved && view.knows(Feature::RepositoryKeys);
    known_former_secrets(view)
        .chain(old.secret.filter(|_| is_noted))
        .filter(|name| view.payload_by_name(PayloadKind::Secret, name).is_some())
        .map(str::to_owned)
        .collect()
}

/// Returns the postponed bindings for the time when the swarm's repositories are in this place. They may have been
/// copied there, or a restored node may reach them under another name.
pub(crate) fn postponed_at(view: &Store, to: Option<&str>) -> BTreeMap<String, String> {
    let known = view.cluster().map(|it| &it.backup_keys.postponed);
    let mut postponed = known.cloned().unwrap_or_default();
    let Some((old, new)) = view.backup_settings().to.zip(to) else {
        return postponed;
    };
    let volumes = view.volume_claims().map(|claim| claim.name.as_str());
    for name in volumes.chain([STATE_REPOSITORY]) {
        if let Some(snapshot) = postponed.get(&backups::url(old, name)).cloned() {
            postponed.entry(backups::url(new, name)).or_insert(snapshot);
        }
    }
    postponed
}

/// Returns the names of the secrets whose passwords stay on the managers.
fn withheld_secrets(view: &Store) -> impl Iterator<Item = &str> {
    let all = known_former_secrets(view).chain(view.backup_settings().secret);
    all.filter(move |_| view.knows(Feature::RepositoryKeys))
}

fn is_manager(view: &Store, node: &NodeId) -> bool {
    (view.node(node)).is_some_and(|it| it.spec.role == NodeRole::Manager)
}

/// Returns the seed of the binding keys, once the repositories are bound.
pub fn seed(view: &Store) -> Option<&PayloadData> {
    view.cluster()?.backup_keys.seed.as_ref()
}

/// True if repositories with the swarm's password are bound, or have to be before the next backup. A worker that
/// has no volume yet counts, because a restore needs the seed in the state that was saved before its first one.
pub fn binds(view: &Store) -> bool {
    let has_worker = || view.nodes().any(|it| it.spec.role != NodeRole::Manager);
    // Only the leader creates a bound repository, so another manager notices that it has not the same directory.
    let may_differ = view.node_count() > 1
        && view
            .backup_settings()
            .to
            .is_some_and(|it| it.starts_with('/'));
    view.knows(Feature::RepositoryKeys) && (seed(view).is_some() || has_worker() || may_differ)
}

/// State in which a job begins. A volume with a password of its own waits too, because the volumes of one task have
/// to begin together.
pub(crate) fn at_beginning(view: &Store) -> RepositoryKey {
    match withheld_secrets(view).next().is_some() && binds(view) {
        true => RepositoryKey::Awaited,
        false => RepositoryKey::Secret,
    }
}

/// True if the secret of a repository has a password that stays on the managers.
pub fn has_swarms_password(view: &Store, repository: &Repository) -> bool {
    let password = |name: &str| keys::password(backups::credentials_of(view, name).ok()?);
    let own = password(&repository.secret);
    withheld_secrets(view).any(|name| password(name) == own)
}

/// True if a node must not get the password of this repository.
pub fn is_withheld(view: &Store, node: &NodeId, repository: &Repository) -> bool {
    !is_manager(view, node) && has_swarms_password(view, repository)
}

/// True if a restored state was saved with the password in these credentials. A worker can put a state of its own
/// where the password opens it, but cannot write the password into that state.
pub fn was_saved_with(state: &Store, credentials: &PayloadData) -> bool {
    let secret = state.backup_settings().secret;
    let secret = secret.and_then(|name| backups::credentials_of(state, name).ok());
    let saved = secret.and_then(keys::password);
    saved.is_some() && saved == keys::password(credentials)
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

/// A repository of a volume that may exist when the swarm gets its seed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unbound {
    pub repository: Repository,
    /// ID of its last snapshot, if the swarm knows one. With it, the repository can be bound later.
    pub snapshot: Option<String>,
}

/// Returns the repositories with the swarm's password that the volumes use or have last used, by their URLs.
pub fn unbound(view: &Store) -> BTreeMap<String, Unbound> {
    let configured = backups::configured(view);
    let labels = view.cluster().map(|it| &it.spec.annotations.labels);
    let is_copy = labels.is_some_and(|it| it.contains_key(backups::COPY_OF));
    let mut found = BTreeMap::<String, Unbound>::new();
    for claim in view.volume_claims() {
        let (name, own) = (claim.name.as_str(), &claim.backups);
        let is_writable = |it: &Repository| backups::check_writable(view, name, it).is_ok();
        let labelled = configured.get(name).and_then(|it| it.repository(view).ok());
        let running = own.running.as_ref().map(|it| &it.repository);
        let restore = claim.moving.as_ref().and_then(|it| it.restore.as_ref());
        let last = own.last.as_ref().filter(|_| !is_copy);
        let all = (labelled.iter().filter(|it| is_writable(it)))
            .chain(running)
            .chain(restore.map(|it| &it.0))
            .chain(last.map(|it| &it.0));
        for repository in all.filter(|it| has_swarms_password(view, it)) {
            let saved = last.filter(|it| it.0.url == repository.url);
            found.entry(repository.url.clone()).or_insert(Unbound {
                repository: repository.clone(),
                snapshot: saved.map(|it| it.1.id.clone()),
            });
        }
    }
    found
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
        RepositoryKey::Binding if is_manager(view, &node) => {
            keys::with_key(secret, &keys::binding_key(seed(view)?, &repository.url)).ok()
        }
        RepositoryKey::Secret | RepositoryKey::Binding | RepositoryKey::Awaited => None,
    }
}
