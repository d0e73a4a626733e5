//! Sealed tunnel packets.
//!
//! ```text
//! type u8 = 1 · receiver's index u32 · counter u64 · sealed { plaintext } · tag, 16 bytes
//! ```
//! Numbers are big-endian. The first 13 bytes are authenticated, not encrypted. The nonce is the
//! key's IV, combined with the counter by exclusive or.
//!
//! Invariants: a sealer never repeats a counter, and replaces its key after [`PACKETS_PER_KEY`] tunnel packets.
//! An opener changes its state only for authentic tunnel packets.

use super::replay::Window;
use ring::aead::{AES_128_GCM, Aad, Algorithm, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring::error::Unspecified;
use ring::hkdf::{HKDF_SHA256, KeyType, Prk, Salt};
use wsw_api::overlay::tunnel::{Cipher, Secret};

/// Length of type, index and counter.
pub const HEADER: usize = 13;
/// Bytes that a tunnel packet adds to its plaintext.
pub const OVERHEAD: usize = HEADER + TAG;
/// Bit of the first byte that all QUIC packets have, and no tunnel packet.
pub const QUIC_BIT: u8 = 0x40;
/// Tunnel packets under one key: the limit of AES-GCM in QUIC (RFC 9001, section 6.6).
pub const PACKETS_PER_KEY: u64 = 1 << 23;

const TYPE: u8 = 1;
const TAG: usize = 16;
const SALT: &[u8] = b"wsw frames 1";
const KEY_LABEL: &[u8] = b"key";
const IV_LABEL: &[u8] = b"iv";

/// First bytes of a tunnel packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    pub index: u32,
    pub counter: u64,
}

impl Header {
    /// Reads the header; none if the bytes are no tunnel packet.
    pub fn parse(tunnel_packet: &[u8]) -> Option<Self> {
        if tunnel_packet.len() < OVERHEAD {
            return None;
        }
        let (kind, rest) = tunnel_packet.split_first()?;
        let (index, rest) = rest.split_first_chunk()?;
        let (counter, _) = rest.split_first_chunk()?;
        (*kind == TYPE).then_some(Self {
            index: u32::from_be_bytes(*index),
            counter: u64::from_be_bytes(*counter),
        })
    }

    fn bytes(self) -> [u8; HEADER] {
        let [a, b, c, d] = self.index.to_be_bytes();
        let [e, f, g, h, i, j, k, l] = self.counter.to_be_bytes();
        [TYPE, a, b, c, d, e, f, g, h, i, j, k, l]
    }
}

/// Plaintext's position in a tunnel packet that is to be sealed.
pub fn text_mut(tunnel_packet: &mut [u8]) -> &mut [u8] {
    let end = tunnel_packet.len().saturating_sub(TAG);
    tunnel_packet.get_mut(HEADER..end).unwrap_or_default()
}

struct IvLength;

impl KeyType for IvLength {
    fn len(&self) -> usize {
        ring::aead::NONCE_LEN
    }
}

/// Source of all keys of one direction.
struct Root {
    secret: Prk,
    algorithm: &'static Algorithm,
}

impl Root {
    fn new(cipher: Cipher, secret: &Secret) -> Self {
        Self {
            secret: Salt::new(HKDF_SHA256, SALT).extract(secret.reveal()),
            algorithm: match cipher {
                Cipher::Aes128Gcm => &AES_128_GCM,
                Cipher::ChaCha20Poly1305 => &CHACHA20_POLY1305,
            },
        }
    }

    fn key(&self, number: u64) -> Result<Key, Unspecified> {
        let number_bytes = number.to_be_bytes();
        let key_info = [KEY_LABEL, &number_bytes];
        let key = self.secret.expand(&key_info, self.algorithm)?;
        let iv_info = [IV_LABEL, &number_bytes];
        let mut iv = [0; ring::aead::NONCE_LEN];
        self.secret.expand(&iv_info, IvLength)?.fill(&mut iv)?;
        Ok(Key {
            number,
            aead: LessSafeKey::new(UnboundKey::from(key)),
            iv: u128::from_be_bytes(widen(iv)),
        })
    }
}

/// Key for [`PACKETS_PER_KEY`] consecutive counters.
struct Key {
    number: u64,
    aead: LessSafeKey,
    iv: u128,
}

impl Key {
    fn nonce(&self, counter: u64) -> Nonce {
        let [_, _, _, _, nonce @ ..] = (self.iv ^ u128::from(counter)).to_be_bytes();
        Nonce::assume_unique_for_key(nonce)
    }
}

fn widen(iv: [u8; 12]) -> [u8; 16] {
    let mut wide = [0; 16];
    for (to, from) in wide.iter_mut().skip(4).zip(iv) {
        *to = from;
    }
    wide
}

/// Sending side of one direction.
pub struct Sealer {
    root: Root,
    index: u32,
    /// Counter of the next tunnel packet.
    counter: u64,
    key: Key,
}

impl Sealer {
    /// Starts at counter 0, so a secret must never be given to a second sealer.
    pub fn new(index: u32, cipher: Cipher, secret: &Secret) -> Result<Self, Unspecified> {
        let root = Root::new(cipher, secret);
        let key = root.key(0)?;
        Ok(Self {
            root,
            index,
            counter: 0,
            key,
        })
    }

    /// Seals a tunnel packet whose plaintext lies between room for header and tag.
    pub fn seal(&mut self, tunnel_packet: &mut [u8]) -> Result<(), Unspecified> {
        let counter = self.counter;
        self.counter = counter.checked_add(1).ok_or(Unspecified)?;
        if counter / PACKETS_PER_KEY != self.key.number {
            self.key = self.root.key(counter / PACKETS_PER_KEY)?;
        }
        let (header, rest) = tunnel_packet
            .split_first_chunk_mut::<HEADER>()
            .ok_or(Unspecified)?;
        let (text, tag) = rest.split_last_chunk_mut::<TAG>().ok_or(Unspecified)?;
        let index = self.index;
        *header = Header { index, counter }.bytes();
        let nonce = self.key.nonce(counter);
        let sealed = self
            .key
            .aead
            .seal_in_place_separate_tag(nonce, Aad::from(&*header), text)?;
        tag.copy_from_slice(sealed.as_ref());
        Ok(())
    }

    #[cfg(test)]
    pub fn skip_to(&mut self, counter: u64) {
        self.counter = counter;
    }
}

/// Receiving side of one direction.
pub struct Opener {
    root: Root,
    key: Key,
    /// Key before the current one, for tunnel packets that arrive late.
    previous: Option<Key>,
    window: Window,
}

/// Result of opening an authentic tunnel packet. Its plaintext begins behind the header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpenedPacket {
    pub length: usize,
    /// No tunnel packet with a higher counter has arrived before.
    pub is_newest: bool,
}

impl Opener {
    /// Accepts each counter once, from any.
    pub fn new(cipher: Cipher, secret: &Secret) -> Result<Self, Unspecified> {
        let root = Root::new(cipher, secret);
        let key = root.key(0)?;
        Ok(Self {
            root,
            key,
            previous: None,
            window: Window::new(),
        })
    }

    /// Opens a tunnel packet in place. After an error its bytes are useless.
    pub fn open(
        &mut self,
        header: Header,
        tunnel_packet: &mut [u8],
    ) -> Result<OpenedPacket, Unspecified> {
        if !self.window.accepts(header.counter) {
            return Err(Unspecified);
        }
        let number = header.counter / PACKETS_PER_KEY;
        // The sender derives later keys without notice. A forged counter costs this derivation, about
        // as much as checking a few tunnel packets.
        let later = (number > self.key.number)
            .then(|| self.root.key(number))
            .transpose()?;
        let previous = self.previous.as_ref();
        let key = if number == self.key.number {
            &self.key
        } else {
            later
                .as_ref()
                .or_else(|| previous.filter(|key| key.number == number))
                .ok_or(Unspecified)?
        };
        let sealed = tunnel_packet.get_mut(HEADER..).ok_or(Unspecified)?;
        let associated = Aad::from(header.bytes());
        let nonce = key.nonce(header.counter);
        let length = key.aead.open_in_place(nonce, associated, sealed)?.len();
        if let Some(later) = later {
            self.previous = Some(std::mem::replace(&mut self.key, later));
        }
        let is_newest = self.window.record(header.counter);
        Ok(OpenedPacket { length, is_newest })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wsw_test_support::corrupt::{Input, Mutator, cases};

    const SECRET: Secret = Secret::new([7; 32]);

    fn sealed(sealer: &mut Sealer, text: &[u8]) -> Vec<u8> {
        let mut tunnel_packet = [&[0; HEADER], text, &[0; TAG]].concat();
        sealer.seal(&mut tunnel_packet).unwrap();
        tunnel_packet
    }

    fn opened(opener: &mut Opener, tunnel_packet: &[u8]) -> Option<Vec<u8>> {
        let mut tunnel_packet = tunnel_packet.to_vec();
        let header = Header::parse(&tunnel_packet)?;
        let length = opener.open(header, &mut tunnel_packet).ok()?.length;
        Some(tunnel_packet[HEADER..HEADER + length].to_vec())
    }

    fn pair(cipher: Cipher) -> (Sealer, Opener) {
        let sealer = Sealer::new(9, cipher, &SECRET).unwrap();
        (sealer, Opener::new(cipher, &SECRET).unwrap())
    }

    #[test]
    fn tunnel_packets_open_once_with_both_ciphers() {
        for cipher in [Cipher::Aes128Gcm, Cipher::ChaCha20Poly1305] {
            let (mut sealer, mut opener) = pair(cipher);
            let tunnel_packets =
                [b"".as_slice(), b"one", b"two"].map(|text| sealed(&mut sealer, text));
            assert_eq!(
                tunnel_packets[1][..HEADER],
                [1, 0, 0, 0, 9, 0, 0, 0, 0, 0, 0, 0, 1]
            );
            assert_eq!(opened(&mut opener, &tunnel_packets[2]).unwrap(), b"two");
            assert_eq!(opened(&mut opener, &tunnel_packets[0]).unwrap(), b"");
            assert_eq!(opened(&mut opener, &tunnel_packets[1]).unwrap(), b"one");
            assert!(
                tunnel_packets
                    .iter()
                    .all(|tunnel_packet| opened(&mut opener, tunnel_packet).is_none())
            );
        }
    }

    #[test]
    fn each_changed_bit_is_detected() {
        let (mut sealer, mut opener) = pair(Cipher::Aes128Gcm);
        let tunnel_packet = sealed(&mut sealer, b"text");
        for bit in 0..tunnel_packet.len() * 8 {
            let mut changed = tunnel_packet.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            // The index selects the opener, which tests of tunnels cover.
            let is_same = Header::parse(&changed) == Header::parse(&tunnel_packet);
            assert!(
                opened(&mut opener, &changed).is_none(),
                "bit {bit}, {is_same}"
            );
        }
        assert!(opened(&mut opener, &tunnel_packet).is_some());
    }

    #[test]
    fn keys_change_without_a_message() {
        let (mut sealer, mut opener) = pair(Cipher::Aes128Gcm);
        sealer.skip_to(PACKETS_PER_KEY - 2);
        let tunnel_packets: Vec<_> = (0..4).map(|_| sealed(&mut sealer, b"text")).collect();
        for late in [0, 2, 1, 3] {
            assert!(
                opened(&mut opener, &tunnel_packets[late]).is_some(),
                "{late}"
            );
        }
        sealer.skip_to(9 * PACKETS_PER_KEY);
        let after_gap = sealed(&mut sealer, b"text");
        assert!(opened(&mut opener, &after_gap).is_some());
        sealer.skip_to(PACKETS_PER_KEY + 9);
        let old = sealed(&mut sealer, b"text");
        assert!(opened(&mut opener, &old).is_none());
    }

    #[test]
    fn forged_counters_leave_the_state_unchanged() {
        let (mut sealer, mut opener) = pair(Cipher::Aes128Gcm);
        let first = sealed(&mut sealer, b"text");
        let mut forged = first.clone();
        forged[5] = 0x7f;
        assert!(opened(&mut opener, &forged).is_none());
        assert!(opened(&mut opener, &first).is_some());
    }

    #[test]
    fn corrupted_tunnel_packets_are_refused() {
        let (mut sealer, mut opener) = pair(Cipher::Aes128Gcm);
        let valid = sealed(&mut sealer, &[1; 60]);
        let mut mutator = Mutator::new(3);
        for _ in cases(5_000) {
            let bytes = mutator.mutant(&valid);
            let what = "codec::Opener";
            let input = Input {
                what,
                bytes: &bytes,
            };
            assert!(bytes == valid || opened(&mut opener, input.bytes).is_none());
        }
    }
}
