//! Choice of the cipher for tunnel packets between two nodes.

use wsw_api::overlay::tunnel::Cipher;

/// Returns this machine's ciphers, the fastest first. AES needs CPU instructions to be fast.
pub fn own() -> Vec<Cipher> {
    if has_aes() {
        vec![Cipher::Aes128Gcm, Cipher::ChaCha20Poly1305]
    } else {
        vec![Cipher::ChaCha20Poly1305, Cipher::Aes128Gcm]
    }
}

#[cfg(target_arch = "x86_64")]
fn has_aes() -> bool {
    std::arch::is_x86_feature_detected!("aes") && std::arch::is_x86_feature_detected!("pclmulqdq")
}

#[cfg(target_arch = "aarch64")]
fn has_aes() -> bool {
    std::arch::is_aarch64_feature_detected!("aes")
        && std::arch::is_aarch64_feature_detected!("pmull")
}

/// `ring` computes AES in software on these machines.
#[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
fn has_aes() -> bool {
    false
}

/// Chooses the fastest cipher of both machines, or else the one that is fast enough on all. Returns
/// none if they have none in common.
pub fn choose(own: &[Cipher], offered: &[Cipher]) -> Option<Cipher> {
    if let Some(fastest) = own.first().filter(|own| offered.first() == Some(own)) {
        return Some(*fastest);
    }
    let common = |cipher: &&Cipher| own.contains(cipher) && offered.contains(cipher);
    [Cipher::ChaCha20Poly1305, Cipher::Aes128Gcm]
        .iter()
        .find(common)
        .copied()
}

#[cfg(test)]
mod tests {
    use super::*;
    use Cipher::{Aes128Gcm as Aes, ChaCha20Poly1305 as ChaCha};

    #[test]
    fn aes_is_used_between_fast_machines() {
        let (fast, slow) = ([Aes, ChaCha], [ChaCha, Aes]);
        assert_eq!(choose(&fast, &fast), Some(Aes));
        assert_eq!(choose(&fast, &slow), Some(ChaCha));
        assert_eq!(choose(&slow, &fast), Some(ChaCha));
        assert_eq!(choose(&slow, &slow), Some(ChaCha));
        assert_eq!(choose(&slow, &[Aes]), Some(Aes));
        assert_eq!(choose(&fast, &[]), None);
    }
}
