//! `swarm restore --from`: the swarm's state and images, from its repository.
//!
//! Owns: the order of the steps. The client then restores the volumes that the new swarm lists as lost.
//! Invariants: nothing is written to the repository. Until the last step the node is in no swarm, and after
//! it a second request has nothing to do, so an interrupted restore can be begun again.

use super::Node;
use super::backup::IS_MEMBER;
use super::swarm_backups::{BLOBS, IMAGES, MISSING, STATE, Scratch, TOP};
use crate::{host, network};
use futures_util::{StreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use wsw_api::host_labels;
use wsw_api::outside::Outside;
use wsw_api::reference::{Reference, name_and_digest};
use wsw_api::volume::STATE_REPOSITORY;
use wsw_api::{Error, NodeId, Result};
use wsw_archive::Root;
use wsw_archive::untrusted::Listing;
use wsw_dockerapi::backend::{RecoverRequest, RestoreRequest};
use wsw_images::Sink;
use wsw_manager::backup::Backup;
use wsw_net::{Endpoint, ExpectedPeer, Protocol};
use wsw_planner::restore::Recovery;
use wsw_planner::volumes::node_name;
use wsw_planner::{Store, access, backup_keys, backups};
use wsw_runtime::volumes::{Restic, Volumes};

/// Longest wait for a node of the old swarm, and the number of those that are asked at a time.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_PROBES: usize = 256;
/// Size of a file of a snapshot that is read whole, such as the state.
const MAX_FILE: u64 = 4 << 30;

const FOREIGN_STATE: &str = "was not saved with this password, so a worker may have forged it. If you have changed the password since, add the former one with restic key add, and restore with that. If it is lost and you trust all who could write to the storage, use --skip-password-check";

/// Digests of images, by their names in services.
type Digests = BTreeMap<String, String>;

/// Returns the claims whose paths need no restore, and all paths of services that exist on this machine. A copy
/// touches none of them, because the running swarm may use them.
fn find_paths(
    volumes: &Volumes,
    state: &Store,
    is_copy: bool,
) -> Result<(Vec<String>, BTreeSet<String>)> {
    let mut found = backups::written_paths(state);
    found.retain(|it| Path::new(it).exists());
    let mut whole = Vec::new();
    for claim in state.volume_claims() {
        let Some(path) = claim.path.as_ref().map(|it| Path::new(&it.source)) else {
            continue;
        };
        let has_files = match is_copy {
            true => Ok(path.exists()),
            false => volumes.has_files_or_waits(path),
        };
        if has_files.map_err(|error| Error::internal(format!("{}: {error}", path.display())))? {
            whole.push(claim.name.clone());
        }
    }
    Ok((whole, found))
}

impl Node {
    /// Makes this node the only manager of the swarm in a repository.
    pub async fn recover(
        self: Arc<Self>,
        request: RestoreRequest,
        source: RecoverRequest,
        sink: Sink,
        cancelled: CancellationToken,
    ) -> Result<()> {
        let _permit = self.transition.lock().await;
        let url = backups::url(&source.from, STATE_REPOSITORY);
        if self.member().is_some() {
            let store = self.manager().map(|it| it.store()).unwrap_or_default();
            let is_restored = store.cluster().is_some_and(|it| it.incarnation > 0)
                && store
                    .swarm_backups()
                    .is_some_and(|it| it.repository.url == url);
            if !is_restored {
                return Err(Error::unavailable(IS_MEMBER));
            }
            sink.message("", "state: this node has it already").await;
            return Ok(());
        }
        let addresses = self.restore_addresses(&request)?;
        let fetch = self.fetch(&url, &request, source, addresses.0, &sink);
        let backup = cancelled.run_until_cancelled(Box::pin(fetch)).await;
        let backup = backup.ok_or_else(|| Error::unavailable("it was cancelled"))??;
        self.begin_restored(backup, addresses).await?;
        sink.message("", "state: restored").await;
        Ok(())
    }

    /// Reads the last snapshot, and stores its images.
    async fn fetch(
        &self,
        url: &str,
        request: &RestoreRequest,
        source: RecoverRequest,
        listen: SocketAddr,
        sink: &Sink,
    ) -> Result<Backup> {
        let unread =
            |why: String| Error::invalid(format!("cannot read the swarm's backup in {url}: {why}"));
        let restic = Restic::new(url, &source.credentials).map_err(unread)?;
        let mut snapshots = restic.tagged_snapshots().await.map_err(unread)?;
        let (snapshot, _) = snapshots
            .pop()
            .ok_or_else(|| unread("it has no snapshot".into()))?;
        let scratch = Scratch::create(&self.paths).map_err(Error::internal)?;
        let id = snapshot.id.as_str();
        let checked = restic.check(id, listing()).await.map_err(unread)?;
        let extract = async |path: &str| {
            let extracted = restic
                .extract(&checked, &format!("/{path}"), &scratch.0)
                .await;
            extracted.map_err(unread)
        };
        // The state comes alone, so that a missing key or a running swarm costs no long transfer.
        extract(STATE).await?;
        let archive = read(&scratch, STATE).map_err(unread)?;
        let mut backup = self
            .open_backup(archive.into(), request.unlock_key.as_deref())
            .await?;
        // The other snapshots are from the same list as this one, and their IDs are digests, so this covers them too.
        if !source.skips_check && !backup_keys::was_saved_with(&backup.store, &source.credentials) {
            return Err(unread(format!("snapshot {id:.8} {FOREIGN_STATE}")));
        }
        let mut survivors = BTreeSet::new();
        if !source.is_copy {
            survivors = answering(&backup, listen).await?;
        }
        if let Some(old) = backup
            .store
            .managers()
            .find(|it| survivors.contains(&it.id))
        {
            return Err(Error::conflict(format!(
                "the swarm still runs: its manager {} answers at {}. Join that one, or stop it first. For a test beside it, use --copy",
                node_name(&backup.store, &old.id),
                old.description.addr,
            )));
        }
        let age = humantime::format_duration(Duration::from_secs(
            host::now().since(snapshot.at) / 1_000_000_000,
        ));
        sink.message("", format!("state: snapshot {id:.8}, made {age} ago"))
            .await;
        sink.message("", "images: reading").await;
        extract(TOP).await?;
        let mut images: Digests = read_json(&scratch, IMAGES).map_err(unread)?;
        let mut missing: BTreeSet<String> = read_json(&scratch, MISSING).unwrap_or_default();
        while let Some((earlier, _)) = snapshots.pop().filter(|_| !missing.is_empty()) {
            match earlier_images(&restic, &earlier.id, &scratch, &missing).await {
                Ok(found) => images.extend(found),
                Err(why) => {
                    sink.message("", format!("snapshot {:.8}: {why}", earlier.id))
                        .await
                }
            }
            missing.retain(|image| !images.contains_key(image));
        }
        self.restore_images(&backup.store, &images, &scratch.0.join(BLOBS), sink)
            .await?;
        for survivor in &survivors {
            let name = node_name(&backup.store, survivor);
            sink.message("", format!("node {name}: it still runs, and keeps its volumes, but is suspended; if this manager has a new address, it counts as down until you also run there what wsw swarm join-token worker prints")).await;
        }
        if source.is_copy {
            let text = format!(
                "copy: these wait for wsw swarm update --copy-allow: {}",
                Outside::words()
            );
            sink.message("", text).await;
        }
        let volumes = self.runtime.volumes().list().into_iter();
        let (paths, found_paths) =
            find_paths(self.runtime.volumes(), &backup.store, source.is_copy)?;
        backup.recovery = Some(Recovery {
            from: source.from,
            credentials: source.credentials,
            snapshot: snapshot.clone(),
            survivors,
            volumes: volumes
                .filter(|it| it.is_claimed)
                .map(|it| it.name)
                .chain(paths)
                .collect(),
            found_paths,
            is_copy: source.is_copy,
            now: host::now(),
        });
        Ok(backup)
    }

    /// Imports the images of a backup. A service names its image by the digest, but its Compose file by the tag.
    async fn restore_images(
        &self,
        state: &Store,
        images: &Digests,
        blobs: &Path,
        sink: &Sink,
    ) -> Result<()> {
        let mut candidates = BTreeMap::<String, Vec<(&str, bool)>>::new();
        for (image, digest) in images {
            let imported = self.runtime.images().import(image, digest, blobs).await;
            let had_tag =
                imported.map_err(|error| Error::internal(format!("image {image}: {error}")))?;
            let is_decided = state.services().any(|it| {
                host_labels::images(&it.spec.task.container).contains(image)
                    && access::decides_tag(state, &it.spec, image)
            });
            let named = Reference::parse(image)
                .ok()
                .filter(|it| it.tag.is_some() && it.digest.is_some());
            if let Some(named) = named.filter(|_| is_decided) {
                candidates
                    .entry(named.tagged())
                    .or_default()
                    .push((image, had_tag));
            }
            let (name, _) = name_and_digest(image);
            sink.message("", format!("image {name}: restored")).await;
        }
        for (tag, images) in &candidates {
            if let Some(image) = holder_of_tag(images) {
                self.runtime.images().tag(image, tag).await?;
            }
        }
        Ok(())
    }
}

/// Chooses among the images that services name by one tag, of which each says whether it had the tag. A guess would
/// let the next deployment replace a newer image by an older one.
fn holder_of_tag<'a>(images: &[(&'a str, bool)]) -> Option<&'a str> {
    let is_only = |image| {
        images
            .iter()
            .all(|(other, _)| name_and_digest(other).1 == name_and_digest(image).1)
    };
    let holder = images
        .iter()
        .find(|(image, had_tag)| *had_tag || is_only(image));
    holder.map(|(image, _)| *image)
}

/// Several snapshots are written to one directory, so none may leave a link there.
fn listing() -> Listing {
    Listing::of(TOP).of_plain_files()
}

fn read(scratch: &Scratch, name: &str) -> std::result::Result<Vec<u8>, String> {
    let read = Root::open(&scratch.0).and_then(|root| root.read(name, MAX_FILE));
    let found = read.map_err(|error| format!("{name}: {error}"))?;
    found.ok_or_else(|| format!("it lacks {name}"))
}

fn read_json<T: serde::de::DeserializeOwned>(
    scratch: &Scratch,
    name: &str,
) -> std::result::Result<T, String> {
    serde_json::from_slice(&read(scratch, name)?).map_err(|error| error.to_string())
}

/// Extracts the images that the last snapshot lacks from an earlier one, as far as that has them.
async fn earlier_images(
    restic: &Restic,
    id: &str,
    scratch: &Scratch,
    missing: &BTreeSet<String>,
) -> std::result::Result<Digests, String> {
    let id = &restic.check(id, listing()).await?;
    restic
        .extract(id, &format!("/{IMAGES}"), &scratch.0)
        .await?;
    let mut images: Digests = read_json(scratch, IMAGES)?;
    images.retain(|image, _| missing.contains(image));
    if !images.is_empty() {
        restic.extract(id, &format!("/{BLOBS}"), &scratch.0).await?;
    }
    Ok(images)
}

/// Returns the nodes of a backup that prove their identity at their last addresses.
async fn answering(backup: &Backup, listen: SocketAddr) -> Result<BTreeSet<NodeId>> {
    let endpoint =
        network::credentials(&backup.identity).and_then(|own| Endpoint::dialler(listen, own));
    let endpoint = endpoint
        .map_err(|error| Error::internal(format!("cannot look for the old nodes: {error}")))?;
    let known = backup.store.nodes();
    let known: Vec<(NodeId, SocketAddr)> = known
        .filter_map(|it| Some((it.id, it.description.addr.parse().ok()?)))
        .collect();
    let probes = stream::iter(known).map(|(id, addr)| {
        let endpoint = endpoint.clone();
        async move {
            let dialled = endpoint.dial_direct(addr, ExpectedPeer::Node(id), Protocol::Blob);
            let connection = tokio::time::timeout(PROBE_TIMEOUT, dialled).await;
            matches!(connection, Ok(Ok(_))).then_some(id)
        }
    });
    let answers: Vec<_> = probes.buffer_unordered(MAX_PROBES).collect().await;
    Ok(answers.into_iter().flatten().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tag_goes_to_the_image_that_had_it_or_to_the_only_one() {
        let (old, new) = ("app:1@sha256:a", "app:1@sha256:b");
        assert_eq!(holder_of_tag(&[(old, false), (new, true)]), Some(new));
        assert_eq!(holder_of_tag(&[(old, false)]), Some(old));
        assert_eq!(holder_of_tag(&[(old, false), (new, false)]), None);
    }
}
