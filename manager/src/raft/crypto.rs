//! Encryption of the log and the snapshots: AES-256-GCM with a derived key per file.
//!
//! Owns: the data keys and the derivation of file keys.
//! Invariants: each file key is derived from a random salt, so nonces can only collide within one
//! file. Decryption fails unless the associated data is the same.
//! Never: prints a key.

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, Tag, UnboundKey};
use ring::hkdf::{HKDF_SHA256, KeyType, Salt};
use ring::rand::{SecureRandom, SystemRandom};
use std::{fmt, io};

/// Length of a data key.
pub const KEY_BYTES: usize = 32;
/// Length of a file's salt.
pub const SALT_BYTES: usize = 32;
/// Length of a record's nonce.
pub const NONCE_BYTES: usize = NONCE_LEN;
/// Length of the authentication tag, which sealing adds.
pub const TAG_BYTES: usize = 16;

/// Returns random bytes from the kernel.
pub fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    fill(&mut bytes).map(|()| bytes)
}

/// Fills `bytes` with random data from the kernel.
pub fn fill(bytes: &mut [u8]) -> io::Result<()> {
    SystemRandom::new()
        .fill(bytes)
        .map_err(|_| io::Error::other("the kernel gives no random bytes"))
}

/// Key that encrypts this node's log; stored in `identity/`.
#[derive(Clone, PartialEq, Eq)]
pub struct DataKey {
    /// Number of the key. Each file names it, so that the key can be replaced later.
    pub id: u32,
    bytes: [u8; KEY_BYTES],
}

impl fmt::Debug for DataKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DataKey({})", self.id)
    }
}

impl DataKey {
    /// Wraps existing key bytes.
    pub fn new(id: u32, bytes: [u8; KEY_BYTES]) -> Self {
        Self { id, bytes }
    }
    /// Generates a random key.
    pub fn generate(id: u32) -> io::Result<Self> {
        Ok(Self {
            id,
            bytes: random()?,
        })
    }
    /// Returns the key bytes, for the identity directory only.
    pub fn secret(&self) -> &[u8; KEY_BYTES] {
        &self.bytes
    }
    /// Derives the key of one file.
    pub fn for_file(&self, salt: &[u8; SALT_BYTES], purpose: &[u8]) -> io::Result<FileKey> {
        let mut bytes = [0; KEY_BYTES];
        let derived = Salt::new(HKDF_SHA256, salt).extract(&self.bytes);
        derived
            .expand(&[purpose], Length)
            .and_then(|okm| okm.fill(&mut bytes))
            .map_err(|_| io::Error::other("no key could be derived"))?;
        let key = UnboundKey::new(&AES_256_GCM, &bytes)
            .map_err(|_| io::Error::other("no key could be made"))?;
        Ok(FileKey(LessSafeKey::new(key)))
    }
}

struct Length;
impl KeyType for Length {
    fn len(&self) -> usize {
        KEY_BYTES
    }
}

/// Key of one file.
pub struct FileKey(LessSafeKey);

impl FileKey {
    /// Encrypts in place and returns the tag, which the caller stores.
    pub fn seal(
        &self,
        nonce: [u8; NONCE_BYTES],
        associated: &[u8],
        data: &mut [u8],
    ) -> io::Result<[u8; TAG_BYTES]> {
        let tag = self.0.seal_in_place_separate_tag(
            Nonce::assume_unique_for_key(nonce),
            Aad::from(associated),
            data,
        );
        tag.ok()
            .and_then(|tag: Tag| tag.as_ref().try_into().ok())
            .ok_or_else(|| io::Error::other("sealing failed"))
    }

    /// Decrypts in place; `data` ends with the tag. Returns `None` unless key, nonce and associated
    /// data match.
    pub fn open<'a>(
        &self,
        nonce: [u8; NONCE_BYTES],
        associated: &[u8],
        data: &'a mut [u8],
    ) -> Option<&'a mut [u8]> {
        self.0
            .open_in_place(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(associated),
                data,
            )
            .ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decryption_needs_key_salt_and_associated_data() {
        let key = DataKey::generate(1).unwrap();
        let salt = random().unwrap();
        let file = key.for_file(&salt, b"log").unwrap();
        let mut data = b"secret".to_vec();
        let nonce = random().unwrap();
        let tag = file.seal(nonce, b"7", &mut data).unwrap();
        assert_ne!(data, b"secret");
        data.extend_from_slice(&tag);
        assert!(file.open(nonce, b"8", &mut data.clone()).is_none());
        assert!(
            key.for_file(&salt, b"snapshot")
                .unwrap()
                .open(nonce, b"7", &mut data.clone())
                .is_none()
        );
        assert!(
            DataKey::generate(1)
                .unwrap()
                .for_file(&salt, b"log")
                .unwrap()
                .open(nonce, b"7", &mut data.clone())
                .is_none()
        );
        assert_eq!(file.open(nonce, b"7", &mut data).unwrap(), b"secret");
        assert!(!format!("{key:?}").contains(&format!("{:?}", key.secret())));
    }
}
