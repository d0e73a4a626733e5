//! Digests of content in the two algorithms that the OCI registers.
//!
//! Owns: their computation. An image is always identified by SHA-256, whatever algorithm
//! its parts use.

use sha2::{Digest, Sha256, Sha512};

/// A digest being computed.
#[derive(Debug, Clone)]
pub(crate) enum Hash {
    Sha256(Sha256),
    /// Boxed, because its state is four times as large.
    Sha512(Box<Sha512>),
}

impl Hash {
    /// Starts a digest with the algorithm of an existing one.
    pub(crate) fn like(digest: &str) -> Self {
        if digest.starts_with("sha512:") {
            Self::Sha512(Box::default())
        } else {
            Self::Sha256(Sha256::new())
        }
    }

    pub(crate) fn update(&mut self, bytes: &[u8]) {
        match self {
            Self::Sha256(hash) => hash.update(bytes),
            Self::Sha512(hash) => hash.update(bytes),
        }
    }

    /// Returns `sha256:…` or `sha512:…`.
    pub(crate) fn finish(self) -> String {
        match self {
            Self::Sha256(hash) => format!("sha256:{}", hex::encode(hash.finalize())),
            Self::Sha512(hash) => format!("sha512:{}", hex::encode(hash.finalize())),
        }
    }
}

impl std::io::Write for Hash {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Computes the digest of some bytes with the algorithm of `wanted`.
pub(crate) fn same_kind(wanted: &str, bytes: &[u8]) -> String {
    let mut hash = Hash::like(wanted);
    hash.update(bytes);
    hash.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use wsw_api::reference::is_digest;

    #[test]
    fn supports_sha256_and_sha512() {
        for kind in ["sha256:", "sha512:"] {
            let digest = same_kind(kind, b"x");
            assert!(
                digest.starts_with(kind) && is_digest(&digest) && !is_digest(&digest[1..]),
                "{digest}"
            );
            assert!(!is_digest(&digest[..digest.len() - 1]));
        }
    }
}
