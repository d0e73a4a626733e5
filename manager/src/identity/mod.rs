//! Identity of this node: certificate and key, the cluster's root certificate, the encryption key
//! of its Raft log.
//!
//! Owns: the directory `identity/`. `ca` issues certificates, `token` creates join tokens.
//! Invariants: every file is private to this user and replaced in one step. While autolock is on,
//! both keys are only in `sealed.keys`. `identity.json` is written last, so a directory without it was
//! left by a crash and counts as missing.
//! Never: keeps the root's private key (the managers share it in the replicated state).

pub mod ca;
pub mod rotation;
pub mod sealed;
pub mod token;

use crate::files;
use crate::raft::crypto::{DataKey, KEY_BYTES};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;
use wsw_api::id::{ClusterId, NodeId};
use wsw_api::unlock::UnlockKey;

/// Name of the directory in the data root.
pub const DIRECTORY: &str = "identity";
const FORMAT: u32 = 1;
const ABOUT: &str = "identity.json";
const ROOT: &str = "root-ca.crt";
const CERTIFICATE: &str = "node.crt";
const KEY: &str = "node.key";
const DATA_KEY: &str = "data.key";
/// Replaces the last two files while autolock is on.
const SEALED: &str = "sealed.keys";
/// All files that the directory can have.
pub(crate) const FILES: [&str; 6] = [ABOUT, ROOT, CERTIFICATE, KEY, DATA_KEY, SEALED];
/// Number of a node's first data key.
const FIRST_DATA_KEY: u32 = 1;

/// Identity of a node.
#[derive(Debug, Clone)]
pub struct Identity {
    pub node: NodeId,
    pub cluster: ClusterId,
    /// PEM of the cluster's root certificate.
    pub root: String,
    /// PEM of this node's certificate.
    pub certificate: String,
    /// PEM of this node's private key.
    pub key: Secret,
    pub data_key: DataKey,
    /// Unlock key that encrypts the two keys on disk.
    pub lock: Option<UnlockKey>,
    /// Version of the cluster that set `lock`. Settings of an older version are ignored.
    pub lock_version: u64,
}

/// Text that is never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(pub String);

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("(secret)")
    }
}

#[derive(Serialize, Deserialize)]
struct About {
    format: u32,
    node: NodeId,
    cluster: ClusterId,
    data_key: u32,
    #[serde(default)]
    lock_version: u64,
}

impl Identity {
    /// Creates an identity with a new data key.
    pub fn new(
        node: NodeId,
        cluster: ClusterId,
        root: String,
        certificate: String,
        key: Secret,
    ) -> io::Result<Self> {
        Ok(Self {
            node,
            cluster,
            root,
            certificate,
            key,
            data_key: DataKey::generate(FIRST_DATA_KEY)?,
            lock: None,
            lock_version: 0,
        })
    }

    /// Writes the directory.
    pub fn save(&self, data_root: &Path) -> io::Result<()> {
        let directory = data_root.join(DIRECTORY);
        files::create_directory(&directory)?;
        files::write_private(&directory.join(ROOT), self.root.as_bytes())?;
        files::write_private(&directory.join(CERTIFICATE), self.certificate.as_bytes())?;
        match &self.lock {
            Some(unlock) => {
                sealed::write(
                    &directory.join(SEALED),
                    unlock,
                    self.lock_version,
                    &self.key,
                    &self.data_key,
                )?;
                remove(&directory, &[KEY, DATA_KEY])?;
            }
            None => {
                files::write_private(&directory.join(KEY), self.key.0.as_bytes())?;
                files::write_private(&directory.join(DATA_KEY), self.data_key.secret())?;
                remove(&directory, &[SEALED])?;
            }
        }
        let about = About {
            format: FORMAT,
            node: self.node,
            cluster: self.cluster,
            data_key: self.data_key.id,
            lock_version: self.lock_version,
        };
        let json = serde_json::to_vec_pretty(&about).map_err(io::Error::other)?;
        files::write_private(&directory.join(ABOUT), &json)
    }

    /// Reads the cluster's root certificate, which is available on a locked manager too.
    pub fn root_of(data_root: &Path) -> io::Result<String> {
        std::fs::read_to_string(data_root.join(DIRECTORY).join(ROOT))
    }

    /// Reads the directory. Returns `None` if it is missing or incomplete, and `LockedOut` if `unlock`
    /// does not open the keys.
    pub fn load(data_root: &Path, unlock: Option<&UnlockKey>) -> io::Result<Option<Self>> {
        let directory = data_root.join(DIRECTORY);
        let about = match std::fs::read(directory.join(ABOUT)) {
            Ok(json) => json,
            Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(err) => return Err(err),
        };
        let about: About =
            serde_json::from_slice(&about).map_err(|err| damaged(&directory.join(ABOUT), err))?;
        if about.format != FORMAT {
            return Err(invalid(
                &directory.join(ABOUT),
                format!(
                    "it has format {}, this build knows {FORMAT}; use a newer build",
                    about.format
                ),
            ));
        }
        let text = |name: &str| {
            let path = directory.join(name);
            let text = std::fs::read_to_string(&path).map_err(|err| damaged(&path, err))?;
            if x509_parser::pem::parse_x509_pem(text.as_bytes()).is_err() {
                return Err(damaged(&path, "it is not a complete PEM file"));
            }
            Ok(text)
        };
        let (lock_version, key, data_key) = if directory.join(SEALED).exists() {
            let opened = sealed::read(
                &directory.join(SEALED),
                unlock.ok_or(sealed::LockedOut::NoKey)?,
            )?;
            // Plain keys may remain from a crash while the directory was being sealed.
            remove(&directory, &[KEY, DATA_KEY])?;
            opened
        } else {
            let bytes = std::fs::read(directory.join(DATA_KEY))
                .map_err(|err| damaged(&directory.join(DATA_KEY), err))?;
            let bytes: [u8; KEY_BYTES] = bytes
                .try_into()
                .map_err(|_| damaged(&directory.join(DATA_KEY), "it is not 32 bytes"))?;
            (
                about.lock_version,
                Secret(text(KEY)?),
                DataKey::new(about.data_key, bytes),
            )
        };
        let lock = unlock.filter(|_| directory.join(SEALED).exists()).cloned();
        let (root, certificate) = (text(ROOT)?, text(CERTIFICATE)?);
        Ok(Some(Self {
            node: about.node,
            cluster: about.cluster,
            root,
            certificate,
            key,
            data_key,
            lock,
            lock_version,
        }))
    }
}

/// Removes files durably. Missing files are no error.
fn remove(directory: &Path, names: &[&str]) -> io::Result<()> {
    for name in names {
        match std::fs::remove_file(directory.join(name)) {
            Ok(()) => files::sync_parent(&directory.join(name))?,
            Err(err) if err.kind() == io::ErrorKind::NotFound => {}
            Err(err) => return Err(err),
        }
    }
    Ok(())
}

fn damaged(path: &Path, what: impl std::fmt::Display) -> io::Error {
    let recovery_hint = "restore it from a backup, or leave the swarm by force and join again";
    invalid(path, format!("{what}; {recovery_hint}"))
}

fn invalid(path: &Path, what: impl std::fmt::Display) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("{}: {what}", path.display()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn identity() -> Identity {
        let root = ca::Root::generate().unwrap();
        let (node, cluster) = (NodeId::from_bytes([1; 16]), ClusterId::from_bytes([2; 16]));
        let issued = root.issue(node, cluster, ca::NODE_TTL).unwrap();
        Identity {
            node,
            cluster,
            root: root.certificate().to_owned(),
            certificate: issued.certificate,
            key: Secret(issued.key),
            data_key: DataKey::generate(1).unwrap(),
            lock: None,
            lock_version: 0,
        }
    }

    #[test]
    fn identity_round_trips_in_private_files() {
        let directory = tempfile::tempdir().unwrap();
        assert!(Identity::load(directory.path(), None).unwrap().is_none());
        let written = identity();
        written.save(directory.path()).unwrap();
        let read = Identity::load(directory.path(), None).unwrap().unwrap();
        assert_eq!(
            (read.node, read.cluster, &read.certificate, &read.key),
            (
                written.node,
                written.cluster,
                &written.certificate,
                &written.key
            )
        );
        assert!(read.data_key == written.data_key);
        for entry in std::fs::read_dir(directory.path().join(DIRECTORY)).unwrap() {
            assert_eq!(
                entry.unwrap().metadata().unwrap().permissions().mode() & 0o777,
                0o600
            );
        }
        assert!(!format!("{read:?}").contains("PRIVATE"));
    }

    #[test]
    fn incomplete_identity_directory_counts_as_missing() {
        let directory = tempfile::tempdir().unwrap();
        identity().save(directory.path()).unwrap();
        std::fs::remove_file(directory.path().join(DIRECTORY).join(ABOUT)).unwrap();
        assert!(Identity::load(directory.path(), None).unwrap().is_none());
    }

    #[test]
    fn newer_or_damaged_identity_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        identity().save(directory.path()).unwrap();
        let about = directory.path().join(DIRECTORY).join(ABOUT);
        let json = std::fs::read_to_string(&about).unwrap();
        std::fs::write(&about, json.replace("\"format\": 1", "\"format\": 2")).unwrap();
        assert!(
            Identity::load(directory.path(), None)
                .unwrap_err()
                .to_string()
                .contains("newer build")
        );
        std::fs::write(&about, json).unwrap();
        std::fs::write(directory.path().join(DIRECTORY).join(DATA_KEY), b"short").unwrap();
        assert!(
            Identity::load(directory.path(), None)
                .unwrap_err()
                .to_string()
                .contains("data.key")
        );
    }

    #[test]
    fn sealed_identity_needs_its_key() {
        let directory = tempfile::tempdir().unwrap();
        let at = directory.path();
        let plain = identity();
        plain.save(at).unwrap();
        let names = || {
            std::fs::read_dir(at.join(DIRECTORY))
                .unwrap()
                .map(|entry| entry.unwrap().file_name().into_string().unwrap())
                .collect::<std::collections::BTreeSet<_>>()
        };
        let before = names();
        let (first, second) = (sealed::generate().unwrap(), sealed::generate().unwrap());
        for (key, version, other) in [(&first, 5, &second), (&second, 9, &first)] {
            Identity {
                lock: Some(key.clone()),
                lock_version: version,
                ..plain.clone()
            }
            .save(at)
            .unwrap();
            assert!(!names().contains(KEY) && !names().contains(DATA_KEY));
            assert_eq!(
                sealed::LockedOut::of(&Identity::load(at, None).unwrap_err()),
                Some(sealed::LockedOut::NoKey)
            );
            assert_eq!(
                sealed::LockedOut::of(&Identity::load(at, Some(other)).unwrap_err()),
                Some(sealed::LockedOut::WrongKey)
            );
            // State after a crash in the middle of sealing.
            std::fs::write(at.join(DIRECTORY).join(KEY), "left").unwrap();
            let read = Identity::load(at, Some(key)).unwrap().unwrap();
            assert!(
                read.data_key == plain.data_key
                    && read.key == plain.key
                    && read.lock.as_ref() == Some(key)
                    && read.lock_version == version
            );
            assert!(!names().contains(KEY));
        }
        Identity {
            lock: None,
            lock_version: 12,
            ..plain.clone()
        }
        .save(at)
        .unwrap();
        assert_eq!(names(), before);
        let read = Identity::load(at, Some(&second)).unwrap().unwrap();
        assert!(read.lock.is_none() && read.lock_version == 12 && read.data_key == plain.data_key);
    }
}
