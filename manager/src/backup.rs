//! Backups of the swarm: this manager's identity and one snapshot of the state, as a gzipped tar.
//!
//! Owns: the archive, and the restore into a data root without a swarm.
//! Invariants: a backup has every write that was acknowledged before it began. It is encrypted like
//! the data root, so with autolock it needs the unlock key. A restore that fails leaves nothing.

use crate::config::Config;
use crate::errors::internal;
use crate::files::{self, Scratch};
use crate::force_new_cluster::first_entry;
use crate::identity::sealed::LockedOut;
use crate::identity::{self, Identity, ca};
use crate::leader::clock::{Environment, SystemEnvironment};
use crate::manager::Manager;
use crate::raft::disk::Directory;
use crate::raft::force_new_cluster;
use crate::raft::snapshot::{self, Reader};
use crate::raft::types::SnapshotMeta;
use crate::start::{RAFT, wipe};
use bytes::Bytes;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use std::io::{self, Read};
use std::path::Path;
use wsw_api::object::ManagerStatus;
use wsw_api::spec::NodeRole;
use wsw_api::unlock::UnlockKey;
use wsw_api::{Error, Result};
use wsw_planner::Store;
use wsw_planner::restore::{self, Recovery};

/// Name of the snapshot in the archive.
const STATE: &str = "state.snapshot";
/// Size limit of an unpacked backup. A manager has the whole state in memory.
const MAX_UNPACKED_BYTES: u64 = 4 << 30;

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|err| Error::internal(err.to_string()))?
}

/// Writes a backup of this state. The data root gets temporary files.
pub async fn write(data_root: &Path, identity: Identity, store: Store) -> Result<Bytes> {
    let data_root = data_root.to_owned();
    blocking(move || pack(&data_root, &identity, &store).map_err(internal)).await
}

fn pack(data_root: &Path, identity: &Identity, store: &Store) -> io::Result<Bytes> {
    let scratch = Scratch::new(data_root)?;
    identity.save(&scratch.0)?;
    let directory = Directory::of_machine(scratch.0.clone(), identity.data_key.clone());
    let meta = SnapshotMeta::default();
    let state = snapshot::write(&directory, &meta, &store.to_snapshot(), store.encoding())?;
    // The snapshot is encrypted and does not shrink; gzip adds a checksum for the other files.
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::none()));
    archive.append_dir_all(identity::DIRECTORY, scratch.0.join(identity::DIRECTORY))?;
    archive.append_path_with_name(state.path, STATE)?;
    Ok(archive.into_inner()?.finish()?.into())
}

/// Writes the files of an archive. Their names come from this function, never from the archive.
fn unpack(archive: &[u8], to: &Path) -> io::Result<()> {
    let identity = Path::new(identity::DIRECTORY);
    files::create_directory(&to.join(identity))?;
    let mut known = identity::FILES.map(|name| identity.join(name)).to_vec();
    known.push(STATE.into());
    let mut archive = tar::Archive::new(GzDecoder::new(archive).take(MAX_UNPACKED_BYTES));
    for entry in archive.entries()? {
        let mut entry = entry?;
        let path = entry.path()?.into_owned();
        let name = known.iter().find(|name| **name == path);
        if let Some(name) = name.filter(|_| entry.header().entry_type().is_file()) {
            io::copy(&mut entry, &mut files::create_private(&to.join(name))?)?;
        }
    }
    // The checksum follows the end of the tar.
    io::copy(&mut archive.into_inner(), &mut io::sink()).map(drop)
}

/// Contents of a backup.
pub struct Backup {
    pub identity: Identity,
    pub store: Store,
    /// Set for one from the swarm's repository.
    pub recovery: Option<Recovery>,
}

impl Backup {
    /// Reads and decrypts an archive. The data root gets temporary files.
    pub async fn open(data_root: &Path, archive: Bytes, unlock: Option<UnlockKey>) -> Result<Self> {
        let scratch = Scratch::new(data_root).map_err(internal)?;
        blocking(move || {
            Self::read(&scratch.0, &archive, unlock.as_ref()).map_err(|err| {
                match LockedOut::of(&err) {
                    Some(LockedOut::NoKey) => {
                        Error::unauthenticated("the backup needs the unlock key of its swarm")
                    }
                    Some(LockedOut::WrongKey) => {
                        Error::unauthenticated("this unlock key does not open the backup")
                    }
                    None if files::is_full(&err) => internal(err),
                    None => Error::invalid(format!(
                        "the file is damaged, or is not from `wsw swarm backup`: {err}"
                    )),
                }
            })
        })
        .await
    }

    fn read(scratch: &Path, archive: &[u8], unlock: Option<&UnlockKey>) -> io::Result<Self> {
        unpack(archive, scratch)?;
        let state = scratch.join(STATE);
        let identity = Identity::load(scratch, unlock)?.filter(|_| state.exists());
        let mut identity =
            identity.ok_or_else(|| io::Error::other("it lacks the identity or the state"))?;
        let directory = Directory::of_machine(scratch.to_owned(), identity.data_key.clone());
        let snapshot = Reader::open(&directory, &state)?.state()?;
        let store = Store::from_snapshot(snapshot).map_err(io::Error::other)?;
        renew(&mut identity, &store)?;
        Ok(Self {
            identity,
            store,
            recovery: None,
        })
    }

    /// Writes the identity, and a Raft directory with this manager as the only voter.
    fn install(self, config: &Config) -> io::Result<()> {
        let Self {
            identity,
            store,
            recovery,
        } = self;
        identity.save(&config.data_root)?;
        let (node, addr) = (identity.node, config.advertise_addr.to_string());
        let first = |store: &Store, raft_id| {
            let addr = addr.clone();
            let mut entry = first_entry(store, node, ManagerStatus { raft_id, addr })?;
            entry.changes.extend(restore::first_changes(store, node));
            if let Some(recovery) = &recovery {
                let mut restored = store.clone();
                restored.apply(store.index() + 1, &entry);
                entry.changes.extend(recovery.changes(&restored, node));
            }
            crate::restored::suspend(&mut entry, store, node, config)?;
            Ok(entry)
        };
        let directory = config.data_root.join(RAFT);
        force_new_cluster::from_state(&directory, &identity.data_key, store, &addr, first)
    }
}

/// Issues a new certificate: that of the backup may have expired.
fn renew(identity: &mut Identity, store: &Store) -> io::Result<()> {
    let cluster = (store.cluster()).ok_or_else(|| io::Error::other("the state has no cluster"))?;
    let life = cluster.spec.node_cert_expiry.try_into().unwrap_or(i64::MAX);
    let validity = (
        SystemEnvironment.wall(),
        store.time(),
        time::Duration::nanoseconds(life),
    );
    let sign = || {
        let request = ca::Request::read(&ca::request_again(&identity.key.0)?)?;
        ca::Root::of(cluster)?.sign(
            &request,
            identity.node,
            cluster.id,
            NodeRole::Manager,
            validity,
        )
    };
    identity.certificate = sign().map_err(io::Error::other)?;
    identity.root.clone_from(&cluster.root_ca);
    Ok(())
}

impl Manager {
    /// Starts a new incarnation of a backup's cluster with this manager alone. The data root must
    /// have no swarm.
    pub async fn restore(config: Config, backup: Backup) -> Result<Self> {
        let (root, own) = (config.data_root.clone(), config.clone());
        let started = async {
            wipe(&root).map_err(internal)?;
            blocking(move || backup.install(&own).map_err(internal)).await?;
            let manager = Self::restart(config).await?;
            manager.ok_or_else(|| Error::internal("the restored state is gone"))
        };
        let started = started.await;
        if started.is_err()
            && let Err(err) = wipe(&root)
        {
            tracing::warn!(%err, "cleanup after a failed restore incomplete; the next start finishes it");
        }
        started
    }
}
