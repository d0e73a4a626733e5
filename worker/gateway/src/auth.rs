//! Basic authentication.
//!
//! Invariants: hashes are computed one at a time, beside the threads that serve requests, so wrong
//! passwords slow down nothing but other logins. An unknown user takes as long as a known one.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::{HeaderMap, header};
use md5::{Digest, Md5};
use parking_lot::Mutex;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use std::collections::HashSet;
use std::sync::Arc;
use tokio::sync::Semaphore;
use wsw_api::gateway::htpasswd::{self, Hash};
use wsw_api::payload::PayloadData;

/// Right passwords that are remembered; then all are forgotten.
const MAX_REMEMBERED: usize = 10_000;
/// Length of user and password together, in Base64.
const MAX_CREDENTIALS: usize = 1_024;

pub struct Passwords {
    /// Digests of a file together with credentials that it accepts.
    right: Mutex<HashSet<Vec<u8>>>,
    turn: Arc<Semaphore>,
}

impl Default for Passwords {
    fn default() -> Self {
        Self {
            right: Mutex::default(),
            turn: Arc::new(Semaphore::new(1)),
        }
    }
}

impl Passwords {
    /// Returns the user of a request, if it has the right password.
    pub async fn user(&self, file: &PayloadData, request: &HeaderMap) -> Option<String> {
        let (scheme, text) = request
            .get(header::AUTHORIZATION)?
            .to_str()
            .ok()?
            .split_once(' ')?;
        if !scheme.eq_ignore_ascii_case("basic") || text.len() > MAX_CREDENTIALS {
            return None;
        }
        let both = BASE64_STANDARD.decode(text.trim()).ok()?;
        let colon = both.iter().position(|byte| *byte == b':')?;
        let user = str::from_utf8(&both[..colon]).ok()?.to_owned();
        let key = digest(&SHA256, &[file.reveal(), b"\0", &both].concat());
        let is_known = || self.right.lock().contains(key.as_ref());
        if is_known() {
            return Some(user);
        }
        let turn = self.turn.clone().acquire_owned().await.ok()?;
        if is_known() {
            return Some(user);
        }
        let file = file.clone();
        let check = move || {
            let _turn = turn;
            let own = htpasswd::users(&file).find(|(name, _)| *name == user);
            let (_, hash) = own.or_else(|| htpasswd::users(&file).next())?;
            (is_right(hash, &both[colon + 1..]) && own.is_some()).then_some(user)
        };
        let user = tokio::task::spawn_blocking(check).await.ok()??;
        let mut right = self.right.lock();
        if right.len() >= MAX_REMEMBERED {
            right.clear();
        }
        right.insert(key.as_ref().to_vec());
        Some(user)
    }
}

fn is_right(hash: Hash<'_>, password: &[u8]) -> bool {
    let (stored, computed) = match hash {
        Hash::Bcrypt(text) => return bcrypt::verify(password, text).unwrap_or(false),
        Hash::Apr1 { salt, digest } => (digest, apr1(password, salt.as_bytes())),
        Hash::Sha1(stored) => (
            stored,
            BASE64_STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, password)),
        ),
    };
    // The time of this comparison says nothing about the stored hash.
    let blinded = |text: &str| digest(&SHA256, text.as_bytes());
    blinded(stored).as_ref() == blinded(&computed).as_ref()
}

/// Apache's variant of md5-crypt.
fn apr1(password: &[u8], salt: &[u8]) -> String {
    const DIGITS: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    const ORDER: [&[usize]; 6] = [
        &[0, 6, 12],
        &[1, 7, 13],
        &[2, 8, 14],
        &[3, 9, 15],
        &[4, 10, 5],
        &[11],
    ];
    let md5 = |parts: &[&[u8]]| -> [u8; 16] { Md5::digest(parts.concat()).into() };
    let filler = md5(&[password, salt, password]).into_iter().cycle();
    let mut tail: Vec<u8> = filler.take(password.len()).collect();
    let bits = (0..)
        .map(|shift| password.len() >> shift)
        .take_while(|rest| *rest > 0);
    tail.extend(bits.map(|rest| if rest % 2 == 1 { 0 } else { password[0] }));
    let mut sum = md5(&[password, b"$apr1$", salt, &tail]);
    for round in 0..1_000 {
        let unless_every = |nth: u32, part| if round % nth == 0 { &[][..] } else { part };
        let (first, last) = if round % 2 == 1 {
            (password, &sum[..])
        } else {
            (&sum[..], password)
        };
        sum = md5(&[
            first,
            unless_every(3, salt),
            unless_every(7, password),
            last,
        ]);
    }
    let digits = ORDER.into_iter().flat_map(|group| {
        let number = group
            .iter()
            .fold(0, |high, at| high << 8 | usize::from(sum[*at]));
        (0..=group.len()).map(move |digit| char::from(DIGITS[number >> (6 * digit) & 63]))
    });
    digits.collect()
}
