//! The leader's backups of the state and of images to the swarm's repository, and its checks.
//!
//! ```text
//! swarm/state     the archive of `wsw swarm backup`
//! swarm/images    JSON: the digest of each image, by its name in services
//! swarm/missing   JSON: the names of images that could not be saved
//! swarm/blobs/    the parts of these images
//! ```
//! Owns: this layout of a snapshot, and its tag: the swarm's id and incarnation.
//! Never: decides what is due (`wsw_planner::plan::swarm_backups`).

use super::Node;
use super::bindings::{Access, Bindings};
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;
use wsw_api::control::Write;
use wsw_api::host_labels;
use wsw_api::id::JobId;
use wsw_api::reference::name_and_digest;
use wsw_api::volume::{Backup, BackupProgress, Repository, STATE_REPOSITORY, SwarmBackups, cut};
use wsw_manager::Manager;
use wsw_planner::{Store, access, backups};
use wsw_runtime::volumes::Restic;
use wsw_settings::Paths;

pub(super) const TOP: &str = "swarm";
pub(super) const STATE: &str = "swarm/state";
pub(super) const IMAGES: &str = "swarm/images";
pub(super) const MISSING: &str = "swarm/missing";
pub(super) const BLOBS: &str = "swarm/blobs";

/// Interval of checks that work is still wanted.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Directory for the files of one snapshot. It is removed on drop, and when the daemon starts.
pub(super) struct Scratch(pub PathBuf);

impl Scratch {
    pub(super) fn of(paths: &Paths) -> Self {
        Self(paths.data_root.join("snapshot"))
    }

    /// Creates it empty. It gets the swarm's keys.
    pub(super) fn create(paths: &Paths) -> Result<Self, String> {
        drop(Self::of(paths));
        let own = Self::of(paths);
        let mut builder = std::fs::DirBuilder::new();
        let made = builder
            .recursive(true)
            .mode(0o700)
            .create(own.0.join(BLOBS));
        made.map_err(|error| format!("cannot create {}: {error}", own.0.display()))?;
        Ok(own)
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // It is usually not there.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

fn running(own: &SwarmBackups) -> Option<&Backup> {
    own.saves.running.as_ref().or(own.checks.running.as_ref())
}

/// Does the work that the state asks for, whenever this manager leads. Runs until it is dropped.
pub(super) async fn keep(node: Weak<Node>, manager: Manager, bindings: Bindings) {
    let mut applied = manager.applied();
    let wanted = || -> Option<JobId> { Some(running(manager.store().swarm_backups()?)?.id) };
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        applied.mark_unchanged();
        let Some(id) = wanted() else {
            match applied.changed().await {
                Ok(()) => continue,
                Err(_) => return,
            }
        };
        let is_wanted = || manager.leads() && wanted() == Some(id);
        let work = async {
            let done = Box::pin(run(node.upgrade()?, manager.store(), &bindings)).await;
            let result = done.unwrap_or_else(|reason| {
                tracing::warn!(reason, "a backup or check of the swarm has failed");
                BackupProgress::Failed(cut(&reason))
            });
            while manager
                .write(Write::EndSwarmBackup {
                    id,
                    result: result.clone(),
                })
                .await
                .is_err()
            {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
            Some(())
        };
        let cancelled = async {
            while is_wanted() {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = cancelled => {}
            _ = work => {}
        }
    }
}

pub(super) fn restic(view: &Store, repository: &Repository) -> Result<Restic, String> {
    Restic::new(&repository.url, backups::secret(view, repository)?)
}

async fn run(node: Arc<Node>, view: Store, bindings: &Bindings) -> Result<BackupProgress, String> {
    let own = view.swarm_backups().ok_or("it was cancelled")?;
    let Some(backup) = &own.saves.running else {
        return check(&view, own, bindings).await;
    };
    let tag = tag(&view)?;
    backups::check_writable(&view, STATE_REPOSITORY, &own.repository)?;
    // Before the state is read, so that it has the seed with which a restore checks the volumes.
    let restic = bindings.open(&view, &own.repository, Access::Write).await?;
    check_owner(&restic, own, &tag).await?;
    let scratch = Scratch::create(&node.paths)?;
    let state = node.backup().await.map_err(|error| error.message)?;
    let (images, missing) = export(&node, &view, &scratch.0.join(BLOBS)).await;
    let images = serde_json::to_vec(&images).map_err(|error| error.to_string())?;
    let names =
        serde_json::to_vec(&Vec::from_iter(missing.keys())).map_err(|error| error.to_string())?;
    for (name, content) in [(STATE, &*state), (IMAGES, &images), (MISSING, &names)] {
        let written = tokio::fs::write(scratch.0.join(name), content).await;
        written.map_err(|error| format!("cannot write to {}: {error}", scratch.0.display()))?;
    }
    // The first worker may have got a key since this backup began.
    let restic = bindings.latest(restic, &own.repository);
    let made = restic.back_up(&scratch.0, TOP, Some(&tag), |_| ()).await?;
    let warning = match missing.first_key_value() {
        // Earlier snapshots may have it, so they stay.
        Some((image, why)) => Some(format!("the new one lacks the image {image}: {why}")),
        None => restic.forget(&backup.keep, None, &made).await.err(),
    };
    let warning = warning.as_deref().map(cut);
    Ok(BackupProgress::Done {
        snapshot: made.id,
        warning,
    })
}

/// Returns the tag of this swarm's snapshots.
pub(super) fn tag(view: &Store) -> Result<String, String> {
    let cluster = view.cluster().ok_or("no swarm")?;
    Ok(format!("{}.{}", cluster.id, cluster.incarnation))
}

/// Refuses to bury the last snapshot of another swarm, or without a user's request one of a second
/// incarnation of this swarm.
pub(super) async fn check_owner(
    restic: &Restic,
    own: &SwarmBackups,
    tag: &str,
) -> Result<(), String> {
    let Some((latest, tags)) = restic.tagged_snapshots().await?.pop() else {
        return Ok(());
    };
    let swarm = |tag: &str| tag.split('.').next().map(str::to_owned);
    let is_known =
        (own.saves.last.as_ref()).is_some_and(|(_, last)| latest.id.starts_with(&last.id));
    match tags.first().map_or("", String::as_str) {
        other if swarm(other) != swarm(tag) => Err(
            "the repository belongs to another swarm; restore that one, or name another place"
                .into(),
        ),
        other
            if other != tag
                && !is_known
                && !own.is_requested
                && Some(latest.at) > own.saves.since =>
        {
            Err("a second copy of this swarm writes to the repository; stop one of the two".into())
        }
        _ => Ok(()),
    }
}

/// Puts the images of services that are at no registry into a directory, with those that a rollback needs.
/// Returns their digests, and the reason for each that a service needs and that is missing.
async fn export(
    node: &Node,
    view: &Store,
    to: &Path,
) -> (BTreeMap<String, String>, BTreeMap<String, String>) {
    let mut wanted = BTreeMap::<String, (_, bool)>::new();
    // A restore takes no tag from these references, so their tags are saved as the managers mean them.
    let mut undecided = BTreeSet::new();
    for service in view.services() {
        let auth = view.registry_auth(&service.id).and_then(|it| it.current);
        let runs = view.placed(&service.id).any(|(_, tasks)| tasks.running > 0);
        let previous = service.previous_spec.iter().map(|spec| (spec, false));
        for (spec, is_current) in previous.chain([(&service.spec, true)]) {
            for image in host_labels::images(&spec.task.container) {
                // An image with a digest has existed, perhaps on a node that is down. Another name may be
                // a typing error.
                let is_needed = is_current && (runs || image.contains('@'));
                if is_current && image.contains('@') && !access::decides_tag(view, spec, &image) {
                    undecided.insert(image.clone());
                }
                wanted.entry(image).or_insert((auth.clone(), false)).1 |= is_needed;
            }
        }
    }
    let (store, mut saved, mut missing) = (node.runtime.images(), BTreeMap::new(), BTreeMap::new());
    while let Some((image, (auth, is_needed))) = wanted.pop_first() {
        if store.is_at_registry(&image, auth.as_ref()).await {
            continue;
        }
        match store.export(&image, to).await {
            Ok(Some(digest)) => {
                let (tag, _) = name_and_digest(&image);
                if undecided.contains(&image) && !saved.contains_key(tag) {
                    wanted.entry(tag.to_owned()).or_insert((auth, false));
                }
                saved.insert(image, digest);
            }
            Ok(None) if is_needed => {
                missing.insert(image, "no registry and no node that answers has it".into());
            }
            Err(error) if is_needed => drop(missing.insert(image, error.to_string())),
            Ok(None) | Err(_) => {}
        }
    }
    (saved, missing)
}

/// Reads the last snapshot of the state, and of each volume in the swarm's repository.
async fn check(
    view: &Store,
    own: &SwarmBackups,
    bindings: &Bindings,
) -> Result<BackupProgress, String> {
    let to = view.backup_settings().to.unwrap_or_default();
    let volumes = view.volume_claims().filter_map(|claim| {
        let (repository, _) = claim.backups.last.as_ref()?;
        (repository.url == backups::url(to, &claim.name))
            .then(|| (format!("volume {}", claim.name), repository))
    });
    let state = ("the swarm's state".to_owned(), &own.repository);
    let all: Vec<_> = [state].into_iter().chain(volumes).collect();
    for (what, repository) in all {
        let restic = bindings.open(view, repository, Access::Read).await;
        let restic = restic.map_err(|why| format!("{what}: {why}"))?;
        let read_last = async || {
            let last = restic.tagged_snapshots().await?.pop();
            restic
                .read_back(&last.ok_or("it has no snapshot")?.0.id)
                .await
        };
        // A backup may have removed the snapshot meanwhile.
        if read_last().await.is_err() {
            read_last().await.map_err(|why| format!("{what}: {why}"))?;
        }
    }
    let last = own.saves.last.as_ref().map(|(_, last)| last.id.clone());
    Ok(BackupProgress::Done {
        snapshot: last.unwrap_or_default(),
        warning: None,
    })
}
