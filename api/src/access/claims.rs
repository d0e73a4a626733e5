//! The ID tokens of OpenID Connect that a user may log in with.
//!
//! Owns: the comparison of claims. Never: checks a signature, which has to come first.

use crate::error::{Error, Result};
use crate::time::{HOUR, Nanos, SECOND, Time};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Lifetime of the certificate of a job, and of a person.
const JOB_LIFETIME: Nanos = HOUR;
const PERSON_LIFETIME: Nanos = 12 * HOUR;
/// Seconds by which the clocks of an issuer and a manager may differ.
const LEEWAY_SECONDS: f64 = 60.0;
/// Claims that say nothing about who has a token.
const GENERAL: [&str; 8] = [
    "aud",
    "azp",
    "email_verified",
    "exp",
    "iat",
    "iss",
    "nbf",
    "typ",
];
/// Size of all texts of a login, with the certificates of its issuer.
const MAX_BYTES: usize = 32 << 10;

/// The tokens that stand for a user.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Login {
    /// URL, exactly as tokens have it.
    pub issuer: String,
    /// PEM of further roots for the issuer's certificate.
    pub issuer_ca: String,
    pub audience: String,
    /// The audience is a client of the issuer, with which people use the device flow.
    pub is_for_people: bool,
    /// Values that a token must have.
    pub claims: BTreeMap<String, String>,
}

/// Content of a token.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
pub struct Claims(Map<String, Value>);

impl Login {
    pub(super) fn check(&self) -> Result<()> {
        if !Self::is_safe_url(&self.issuer) || self.issuer.contains(['?', '#']) {
            return Err(Error::invalid("--issuer: use a URL with https://"));
        }
        let mut specific = self
            .claims
            .keys()
            .filter(|it| !GENERAL.contains(&it.as_str()));
        if specific.next().is_none() {
            return Err(Error::invalid(
                "--claim: name one that only this user's tokens have, such as project_id=74; an issuer signs tokens for all its customers",
            ));
        }
        if self
            .claims
            .iter()
            .any(|(name, value)| name.is_empty() || value.is_empty())
        {
            return Err(Error::invalid("--claim: use NAME=VALUE"));
        }
        let claims = self.claims.iter().flat_map(|(name, value)| [name, value]);
        let texts = claims.chain([&self.issuer, &self.issuer_ca, &self.audience]);
        match texts.map(String::len).sum::<usize>() > MAX_BYTES {
            true => Err(Error::invalid(format!(
                "--issuer: with its claims and certificates it has more than {MAX_BYTES} bytes"
            ))),
            false => Ok(()),
        }
    }

    /// True for HTTPS, and for HTTP to a loopback address.
    pub fn is_safe_url(url: &str) -> bool {
        let Some((scheme, rest)) = url.split_once("://") else {
            return false;
        };
        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        let host = authority
            .rsplit_once(':')
            .map_or(authority, |(host, _)| host);
        let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
        let is_loopback = address.is_ok_and(|address| address.is_loopback());
        let is_plain = url
            .bytes()
            .all(|byte| byte.is_ascii_graphic() && byte != b'\\');
        (scheme == "https" || (scheme == "http" && is_loopback))
            && is_plain
            && !authority.is_empty()
            && !authority.contains('@')
    }

    pub const fn lifetime(&self) -> Nanos {
        match self.is_for_people {
            true => PERSON_LIFETIME,
            false => JOB_LIFETIME,
        }
    }

    /// True if a token was made for this swarm by the issuer.
    pub fn is_meant_by(&self, claims: &Claims) -> bool {
        claims.text("iss") == self.issuer && claims.has("aud", &self.audience)
    }

    /// True if a token stands for the user. With many issuers anybody can enter an address of mail, so it
    /// counts only if it is verified.
    pub fn accepts(&self, claims: &Claims) -> bool {
        self.is_meant_by(claims)
            && self
                .claims
                .iter()
                .all(|(name, value)| claims.has(name, value))
            && (!self.claims.contains_key("email") || claims.has("email_verified", "true"))
    }
}

impl Claims {
    /// Returns a claim that is a text; otherwise an empty one.
    pub fn text(&self, name: &str) -> &str {
        self.0.get(name).and_then(Value::as_str).unwrap_or_default()
    }

    /// True if the claim is this value, or a list with it.
    fn has(&self, name: &str, wanted: &str) -> bool {
        let is = |value: &Value| match value {
            Value::String(text) => text == wanted,
            Value::Number(number) => wanted.parse().as_ref().ok() == Some(number),
            Value::Bool(flag) => wanted.parse() == Ok(*flag),
            Value::Null | Value::Array(_) | Value::Object(_) => false,
        };
        match self.0.get(name) {
            Some(Value::Array(items)) => items.iter().any(is),
            value => value.is_some_and(is),
        }
    }

    pub fn check_time(&self, now: Time) -> Result<()> {
        let now = (now.0 / SECOND) as f64;
        let time = |name: &str| self.0.get(name).and_then(Value::as_f64);
        let why = match (time("exp"), time("nbf")) {
            (None, _) => "it has no claim exp",
            (Some(end), _) if end + LEEWAY_SECONDS < now => "it has expired",
            (_, Some(start)) if start - LEEWAY_SECONDS > now => "it is not valid yet",
            _ => return Ok(()),
        };
        Err(Error::unauthenticated(format!("ID token: {why}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn login(name: &str, value: &str) -> Login {
        Login {
            issuer: "https://ci.example.com".into(),
            audience: "swarm".into(),
            claims: [(name.into(), value.into())].into(),
            ..Login::default()
        }
    }

    fn claims(more: &Value) -> Claims {
        let mut all = json!({"iss": "https://ci.example.com", "aud": ["x", "swarm"]});
        all.as_object_mut()
            .unwrap()
            .extend(more.as_object().cloned().unwrap());
        serde_json::from_value(all).unwrap()
    }

    #[test]
    fn claims_match_exactly() {
        for (more, is_accepted) in [
            (json!({"id": "74"}), true),
            (json!({"id": 74}), true),
            (json!({"id": ["7", "74"]}), true),
            (json!({"id": "740"}), false),
            (json!({"id": {"74": "74"}}), false),
            (json!({}), false),
            (json!({"id": "74", "aud": "other"}), false),
            (json!({"id": "74", "iss": "https://ci.example.com/"}), false),
        ] {
            assert_eq!(
                login("id", "74").accepts(&claims(&more)),
                is_accepted,
                "{more}"
            );
        }
    }

    #[test]
    fn mail_addresses_must_be_verified() {
        let accepts = |more| login("email", "a@b").accepts(&claims(&more));
        assert!(accepts(json!({"email": "a@b", "email_verified": true})));
        assert!(!accepts(json!({"email": "a@b"})));
    }

    #[test]
    fn tokens_need_an_end_in_the_future() {
        let check = |more| claims(&more).check_time(Time(1_000 * SECOND)).is_ok();
        assert!(check(json!({"exp": 1_100})));
        assert!(!check(json!({"exp": 900})) && !check(json!({"exp": "1100"})));
        assert!(!check(json!({"exp": 2_000, "nbf": 1_100})));
    }

    #[test]
    fn a_login_needs_a_specific_claim_and_tls() {
        assert!(login("id", "74").check().is_ok());
        assert!(login("aud", "swarm").check().is_err());
        assert!(Login::is_safe_url("http://127.0.0.1:9/x"));
        for url in [
            "http://example.com",
            "http://127.0.0.1:1@example.com",
            "https://",
            "x",
        ] {
            assert!(!Login::is_safe_url(url), "{url}");
        }
    }
}
