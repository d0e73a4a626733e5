//! What tasks need to start without a manager, on disk.
//!
//! ```text
//! tasks/offline    u32 length · u32 crc · MessagePack { dependencies without secrets, sealed secrets,
//!                  sealed keys and passwords of routes }
//! sealed secrets   nonce 12 · ChaCha20-Poly1305 of their MessagePack · tag 16
//! ```
//! Owns: the format, and the key, which is the SHA-256 of a file outside of the data root.
//! Invariant: a file that cannot be read costs nothing but the wait for a manager.

use crate::store::{frame, next_record};
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use wsw_api::gateway::kept::KeptRows;
use wsw_api::overlay::TableChange;
use wsw_api::payload::{AssignedPayload, PayloadData, PayloadKind};
use wsw_api::volume::CopyId;
use wsw_archive::{AtomicFile, Durability};

/// Length of a new key file, and the least of one that a user provides.
const KEY_BYTES: usize = 32;

/// Dependencies of the tasks that are kept offline.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Dependencies {
    /// The node's whole table: a net shim that still runs has it, too.
    pub networks: TableChange,
    pub payloads: Vec<Arc<AssignedPayload>>,
    pub volumes: BTreeMap<String, CopyId>,
    /// Also the floating addresses, which need no task.
    pub routes: KeptRows,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    dependencies: Dependencies,
    secrets: Option<PayloadData>,
    #[serde(default)]
    secret_routes: Option<PayloadData>,
}

/// See the module's documentation. All calls block.
#[derive(Debug, Clone)]
pub struct KeptFile {
    path: PathBuf,
    key: PathBuf,
}

impl KeptFile {
    pub fn new(directory: &Path, key: PathBuf) -> Self {
        let path = directory.join("offline");
        Self { path, key }
    }

    /// Replaces the file. Without a usable key it is written without the secrets, and that is an error.
    pub fn write(&self, all: &Dependencies) -> Result<(), String> {
        let failed = |error: &dyn std::fmt::Display| format!("{}: {error}", self.path.display());
        if *all == Dependencies::default() {
            let removed = fs::remove_file(&self.path).err();
            let error = removed.filter(|error| error.kind() != io::ErrorKind::NotFound);
            return error.map_or(Ok(()), |error| Err(failed(&error)));
        }
        let mut dependencies = all.clone();
        let is_secret = |payload: &mut Arc<AssignedPayload>| payload.kind == PayloadKind::Secret;
        let secrets: Vec<_> = dependencies.payloads.extract_if(.., is_secret).collect();
        let routes = std::mem::take(&mut dependencies.routes.secret);
        let sealed = self
            .seal(&secrets)
            .and_then(|it| Ok((it, self.seal(&routes)?)));
        let (secrets, secret_routes) = sealed.as_ref().cloned().unwrap_or_default();
        let bytes = frame(&Stored {
            dependencies,
            secrets,
            secret_routes,
        })
        .map_err(|error| failed(&error))?;
        AtomicFile::create(self.path.with_extension("new"), 0o600)
            .and_then(|new| new.write_to(&self.path, &bytes, Durability::Full))
            .map_err(|error| failed(&error))?;
        sealed
            .map(drop)
            .map_err(|error| format!("{}: {error}", self.key.display()))
    }

    /// Returns what can be read, and logs what cannot.
    pub fn read(&self) -> Dependencies {
        let stored = match fs::read(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Dependencies::default();
            }
            read => read.ok().and_then(|bytes| next_record::<Stored>(&bytes)),
        };
        let Some((
            Stored {
                mut dependencies,
                secrets,
                secret_routes,
            },
            _,
        )) = stored
        else {
            tracing::error!(path = %self.path.display(), "the file is damaged; no task starts before a manager answers");
            return Dependencies::default();
        };
        match self
            .open(secrets)
            .and_then(|it| Ok((it, self.open(secret_routes)?)))
        {
            Ok((secrets, routes)) => {
                dependencies
                    .payloads
                    .extend::<Vec<Arc<AssignedPayload>>>(secrets);
                dependencies.routes.secret = routes;
            }
            Err(error) => {
                tracing::error!(key = %self.key.display(), %error, "cannot read the stored secrets; their tasks and routes wait for a manager")
            }
        }
        dependencies
    }

    fn read_key(&self) -> io::Result<LessSafeKey> {
        let bytes = fs::read(&self.key)?;
        if bytes.len() < KEY_BYTES {
            return Err(io::Error::other(format!(
                "a key has at least {KEY_BYTES} bytes"
            )));
        }
        let digest = ring::digest::digest(&ring::digest::SHA256, &bytes);
        let key = UnboundKey::new(&CHACHA20_POLY1305, digest.as_ref());
        key.map(LessSafeKey::new)
            .map_err(|_| io::Error::other("it is no key"))
    }

    /// None for an empty list, which needs no key.
    fn seal(&self, secrets: &[impl Serialize]) -> io::Result<Option<PayloadData>> {
        if secrets.is_empty() {
            return Ok(None);
        }
        if !self.key.try_exists()? {
            self.key.parent().map_or(Ok(()), fs::create_dir_all)?;
            let new = AtomicFile::create(self.key.with_extension("new"), 0o600)?;
            new.write_to(
                &self.key,
                &rand::random::<[u8; KEY_BYTES]>(),
                Durability::Full,
            )?;
        }
        let nonce: [u8; NONCE_LEN] = rand::random();
        let mut bytes = rmp_serde::to_vec_named(secrets).map_err(io::Error::other)?;
        self.read_key()?
            .seal_in_place_append_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::empty(),
                &mut bytes,
            )
            .map_err(|_| io::Error::other("the secrets are too large"))?;
        Ok(Some(PayloadData::new([&nonce[..], &bytes].concat())))
    }

    fn open<T: DeserializeOwned>(&self, sealed: Option<PayloadData>) -> io::Result<Vec<T>> {
        let Some(sealed) = sealed else {
            return Ok(Vec::new());
        };
        let wrong = || io::Error::other("they were written with another key");
        let (nonce, bytes) = sealed.reveal().split_first_chunk().ok_or_else(wrong)?;
        let (key, mut bytes) = (self.read_key()?, bytes.to_vec());
        let opened = key.open_in_place(
            Nonce::assume_unique_for_key(*nonce),
            Aad::empty(),
            &mut bytes,
        );
        rmp_serde::from_slice(opened.map_err(|_| wrong())?).map_err(io::Error::other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wsw_api::PayloadId;
    use wsw_test_support::corrupt::{Mutator, cases};

    fn written() -> (tempfile::TempDir, KeptFile, Dependencies) {
        let directory = tempfile::tempdir().unwrap();
        let file = KeptFile::new(directory.path(), directory.path().join("etc/key"));
        let payload = |(kind, text): (_, &str)| {
            Arc::new(AssignedPayload {
                id: PayloadId::default(),
                kind,
                name: "name".into(),
                data: PayloadData::new(text.into()),
                templated: false,
            })
        };
        let payloads = [
            (PayloadKind::Config, "public"),
            (PayloadKind::Secret, "hunter2"),
        ];
        let all = Dependencies {
            payloads: payloads.map(payload).into(),
            ..Dependencies::default()
        };
        file.write(&all).unwrap();
        (directory, file, all)
    }

    #[test]
    fn secrets_need_their_key() {
        let (_directory, file, all) = written();
        assert_eq!(file.read(), all);
        assert!(!String::from_utf8_lossy(&fs::read(&file.path).unwrap()).contains("hunter2"));
        fs::write(&file.key, [0; KEY_BYTES]).unwrap();
        assert_eq!(file.read().payloads, all.payloads[..1]);

        fs::write(&file.key, "short").unwrap();
        assert!(
            file.write(&all)
                .unwrap_err()
                .ends_with("etc/key: a key has at least 32 bytes")
        );
        assert_eq!(file.read().payloads, all.payloads[..1]);
        file.write(&Dependencies::default()).unwrap();
        assert!(!file.path.exists());
    }

    #[test]
    fn corrupted_file_is_read_whole_or_not_at_all() {
        let (_directory, file, all) = written();
        let (valid, mut mutator) = (fs::read(&file.path).unwrap(), Mutator::new(1));
        for _ in cases(300) {
            fs::write(&file.path, mutator.mutant(&valid)).unwrap();
            assert!([&all, &Dependencies::default()].contains(&&file.read()));
        }
    }
}
