//! ID tokens: their three parts, and their signatures.
//!
//! `jsonwebtoken` would need the same calls of `ring` from us, as its provider of cryptography.
//! Invariants: only RS256 and ES256 are accepted. No part of a token chooses a key except by its id, and no
//! error quotes one.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents, UnparsedPublicKey,
};
use serde::Deserialize;
use wsw_api::access::Claims;
use wsw_api::{Error, Result};

/// A token whose signature is not checked yet.
pub struct Token<'a> {
    header: Header,
    pub claims: Claims,
    signed: &'a str,
    signature: Vec<u8>,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    /// Extensions that a reader must understand.
    crit: Option<serde::de::IgnoredAny>,
}

/// A public key of an issuer (RFC 7517).
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Key {
    kty: String,
    kid: Option<String>,
    #[serde(rename = "use")]
    usage: Option<String>,
    n: String,
    e: String,
    x: String,
    y: String,
}

fn decode(text: &str) -> Option<Vec<u8>> {
    URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()
}

impl<'a> Token<'a> {
    pub fn parse(text: &'a str) -> Result<Self> {
        let read = || {
            let (signed, signature) = text.trim().rsplit_once('.')?;
            let (header, claims) = signed.split_once('.')?;
            Some(Self {
                header: serde_json::from_slice(&decode(header)?).ok()?,
                claims: serde_json::from_slice(&decode(claims)?).ok()?,
                signed,
                signature: decode(signature)?,
            })
        };
        let refused = |why| Error::unauthenticated(format!("ID token: {why}"));
        let token = read().ok_or_else(|| refused("it is no JSON Web Token"))?;
        match (token.header.alg.as_str(), token.header.crit) {
            ("RS256" | "ES256", None) => Ok(token),
            (_, None) => Err(refused("it is not signed with RS256 or ES256")),
            (_, Some(_)) => Err(refused("it has critical extensions")),
        }
    }

    pub(crate) fn is_signed_by(&self, key: &Key) -> bool {
        let is_meant = key.usage.as_deref().is_none_or(|usage| usage == "sig")
            && (self.header.kid.is_none() || self.header.kid == key.kid);
        is_meant && self.verify(key).is_some()
    }

    fn verify(&self, key: &Key) -> Option<()> {
        let (message, signature) = (self.signed.as_bytes(), &self.signature);
        match (self.header.alg.as_str(), key.kty.as_str()) {
            ("RS256", "RSA") => {
                // Some issuers send the modulus as a signed number.
                let n: Vec<u8> = decode(&key.n)?
                    .into_iter()
                    .skip_while(|it| *it == 0)
                    .collect();
                let key = RsaPublicKeyComponents {
                    n,
                    e: decode(&key.e)?,
                };
                key.verify(&RSA_PKCS1_2048_8192_SHA256, message, signature)
                    .ok()
            }
            ("ES256", "EC") => {
                // An uncompressed point begins with 4.
                let point = [vec![4], decode(&key.x)?, decode(&key.y)?].concat();
                let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point);
                key.verify(message, signature).ok()
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use ring::rand::SystemRandom;
    use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as P256, EcdsaKeyPair, KeyPair};

    fn signed(header: &str) -> (String, Key) {
        let random = SystemRandom::new();
        let stored = EcdsaKeyPair::generate_pkcs8(&P256, &random).unwrap();
        let pair = EcdsaKeyPair::from_pkcs8(&P256, stored.as_ref(), &random).unwrap();
        let encode = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        let text = format!(
            "{}.{}",
            encode(header.as_bytes()),
            encode(br#"{"sub":"ci"}"#)
        );
        let signature = pair.sign(&random, text.as_bytes()).unwrap();
        let (x, y) = pair.public_key().as_ref()[1..].split_at(32);
        let key = Key {
            kty: "EC".into(),
            x: encode(x),
            y: encode(y),
            ..Key::default()
        };
        (format!("{text}.{}", encode(signature.as_ref())), key)
    }

    fn is_valid(text: &str, key: &Key) -> bool {
        Token::parse(text).is_ok_and(|token| token.is_signed_by(key))
    }

    #[test]
    fn only_the_right_key_and_algorithm_count() {
        let (text, key) = signed(r#"{"alg":"ES256"}"#);
        assert!(is_valid(&text, &key));
        assert!(!is_valid(&text, &signed("{}").1));
        for header in [
            r#"{"alg":"none"}"#,
            r#"{"alg":"HS256"}"#,
            r#"{"alg":"RS256"}"#,
            r#"{"alg":"ES256","kid":"other"}"#,
            r#"{"alg":"ES256","crit":["b64"]}"#,
        ] {
            let (text, key) = signed(header);
            assert!(!is_valid(&text, &key), "{header}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        fn a_changed_token_is_not_valid(at in 0..120_usize, text in "[ -~é]{1,3}") {
            let (mut token, key) = signed(r#"{"alg":"ES256"}"#);
            prop_assume!(text.trim_matches([' ', '=']) == text);
            token.insert_str(at.min(token.len()), &text);
            prop_assert!(!is_valid(&token, &key));
        }
    }
}
