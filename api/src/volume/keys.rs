//! Keys that stand in for the password of the swarm's backups.
//!
//! A repository of restic can have several keys. The swarm's password opens the state and every volume, so it stays
//! on the managers. The leader adds a derived key to the one repository that a worker has to open.
//!
//! Owns: the derivation, and the form of a secret with such a key.
//! Invariant: a derived key tells nothing about the password, or about the key of another repository.

use super::backup::{PASSWORD, credentials};
use crate::payload::PayloadData;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// What opens the repository for the node that backs up or restores a volume.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RepositoryKey {
    /// The password in the repository's secret.
    #[default]
    Secret,
    /// The leader has not prepared the repository yet, and the node does not hear of the work.
    Awaited,
    /// A [derived key](derived_key) that the leader has added.
    Derived,
}

impl RepositoryKey {
    /// Condition for leaving the field out.
    pub const fn is_secret(&self) -> bool {
        matches!(self, Self::Secret)
    }
}

/// Returns the password in the secret of a repository.
pub fn password(secret: &PayloadData) -> Option<String> {
    credentials(secret.reveal()).ok()?.remove(PASSWORD)
}

/// Derives the key of one repository. Without the swarm's root key, it is of no use for guessing the password.
pub fn derived_key(root_key: &str, password: &str, url: &str) -> PayloadData {
    let mut digest = Sha256::new();
    for part in ["wsw repository key", url, password, root_key] {
        digest.update(format!("{}:{part}", part.len()));
    }
    PayloadData::new(URL_SAFE_NO_PAD.encode(digest.finalize()).into_bytes())
}

/// Returns a secret that has a key in place of its password, and the same login for the storage.
pub fn with_key(secret: &PayloadData, key: &PayloadData) -> Result<PayloadData, String> {
    let mut variables = credentials(secret.reveal())?;
    let key = String::from_utf8_lossy(key.reveal()).into_owned();
    variables.insert(PASSWORD.to_owned(), key);
    let lines = (variables.iter()).map(|(name, value)| format!("{name}=\"{value}\""));
    Ok(PayloadData::new(Vec::from_iter(lines).join("\n").into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_derived_key_depends_on_each_of_its_parts() {
        let key = derived_key("root", "word", "/b/db");
        assert_eq!(key, derived_key("root", "word", "/b/db"));
        for (root, word, url) in [
            ("other", "word", "/b/db"),
            ("root", "other", "/b/db"),
            ("root", "word", "/b/_swarm"),
            ("root", "bword", "/b/d"),
        ] {
            assert_ne!(key, derived_key(root, word, url), "{root} {word} {url}");
        }
    }

    #[test]
    fn a_key_replaces_the_password_and_keeps_the_login() {
        let data = |text: &str| PayloadData::new(text.into());
        let secret = data("# hunter2\nRESTIC_PASSWORD=hunter2\nAWS_A='\"a\" '");
        for (secret, expected) in [
            (secret, "AWS_A=\"\"a\" \"\nRESTIC_PASSWORD=\"key\""),
            (data("hunter2"), "RESTIC_PASSWORD=\"key\""),
        ] {
            let sent = with_key(&secret, &data("key")).unwrap();
            assert_eq!(sent.reveal(), expected.as_bytes());
            assert_eq!(password(&sent).as_deref(), Some("key"));
        }
    }
}
