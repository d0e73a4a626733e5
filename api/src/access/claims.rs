//! The ID tokens of OpenID Connect that a user may log in with.
//!
//! Owns: the comparison of claims. Never: checks a signature, which has to come first.

use crate::error::{Error, Result};
use crate::time::{HOUR, Nanos, SECOND, Time};
use crate::volume::cut;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

/// Lifetime of the certificate of a job, and of a person.
const JOB_LIFETIME: Nanos = HOUR;
const PERSON_LIFETIME: Nanos = 12 * HOUR;
/// Seconds by which the clocks of an issuer and a manager may differ.
const LEEWAY_SECONDS: f64 = 60.0;
/// Claims that say nothing about who has a token: anybody can have a branch `main`.
const GENERAL: [&str; 16] = [
    "aud",
    "azp",
    "email_verified",
    "environment",
    "event_name",
    "exp",
    "iat",
    "iss",
    "nbf",
    "pipeline_source",
    "ref",
    "ref_path",
    "ref_protected",
    "ref_type",
    "runner_environment",
    "typ",
];
/// Claims that name the client which has asked for a token. Access tokens (RFC 9068) use the second.
const PARTIES: [&str; 2] = ["azp", "client_id"];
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

/// Why a token does not stand for a user. A later variant is closer to a login.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mismatch {
    Value,
    /// The name of a claim.
    Missing(String),
    OtherClient,
    OtherAudience,
    UnverifiedEmail,
    NoBranch,
    UserExpired,
}

/// Everybody with an account at the issuer can read this, so it has no name of a user and no value of a claim.
impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const LACKS: &str = "it lacks the claims of every user";
        f.write_str(match self {
            Self::Value => LACKS,
            Self::Missing(name) => return write!(f, "{LACKS}, and has no claim {name} at all"),
            Self::OtherClient => {
                "it was issued to another client; a user trusts one with --claim azp=CLIENT"
            }
            Self::OtherAudience => {
                "it is for another audience too; a user trusts one with --claim aud=AUDIENCE"
            }
            Self::UnverifiedEmail => {
                "the issuer has not verified its email address: email_verified is not true"
            }
            Self::NoBranch => "its ref is no branch; a user for tags needs --claim ref_type=tag",
            Self::UserExpired => "its user has expired; an administrator runs wsw user renew",
        })
    }
}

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

    /// Checks that a token stands for the user.
    pub fn accept(&self, claims: &Claims) -> Result<(), Mismatch> {
        let has_other = |(name, value): (&String, &String)| {
            claims.0.contains_key(name) && !claims.has(name, value)
        };
        if !self.is_meant_by(claims) || self.claims.iter().any(has_other) {
            return Err(Mismatch::Value);
        }
        if let Some(name) = self.claims.keys().find(|it| !claims.0.contains_key(*it)) {
            return Err(Mismatch::Missing(name.clone()));
        }
        self.check_client(claims)?;
        // With many issuers anybody can enter an address.
        if self.claims.contains_key("email") && !claims.has("email_verified", "true") {
            return Err(Mismatch::UnverifiedEmail);
        }
        // GitLab's `ref` is a short name, and who may push a tag can call it like a protected branch.
        let is_short = (self.claims.get("ref")).is_some_and(|it| !it.starts_with("refs/"));
        let names_kind = ["ref_type", "ref_path"].map(|it| self.claims.contains_key(it));
        let is_tag = !["", "branch"].contains(&claims.text("ref_type"))
            || claims.text("ref_path").starts_with("refs/tags/");
        match is_short && is_tag && !names_kind.contains(&true) {
            true => Err(Mismatch::NoBranch),
            false => Ok(()),
        }
    }

    /// Refuses a token that another application has got too, and could log in with (OpenID Connect Core, 3.1.3.7).
    fn check_client(&self, claims: &Claims) -> Result<(), Mismatch> {
        let is_trusted = |name: &str, value: &Value| {
            let named = self.claims.get(name);
            *value == self.audience || named.is_some_and(|it| value == it)
        };
        let party = PARTIES
            .iter()
            .find_map(|it| Some((*it, claims.0.get(*it)?)));
        let mut audiences = (claims.0.get("aud").and_then(Value::as_array).into_iter()).flatten();
        let is_shared = audiences.any(|it| !is_trusted("aud", it));
        match party {
            // Some issuers list all clients of a project, but only the party gets the token.
            Some((name, party)) if is_trusted(name, party) => Ok(()),
            // For a job the party is its own account, which has asked for this swarm alone.
            Some(_) if self.is_for_people || is_shared => Err(Mismatch::OtherClient),
            None if is_shared => Err(Mismatch::OtherAudience),
            _ => Ok(()),
        }
    }
}

impl Claims {
    /// Returns a claim that is a text; otherwise an empty one.
    pub fn text(&self, name: &str) -> &str {
        self.0.get(name).and_then(Value::as_str).unwrap_or_default()
    }

    /// Describes whom it is from and for, for an error.
    pub fn parties(&self) -> String {
        let shown = |name: &str| cut(&self.0.get(name).unwrap_or(&Value::Null).to_string());
        format!("issuer {} and audience {}", shown("iss"), shown("aud"))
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

    /// Checks what every ID token must have.
    pub fn check(&self, now: Time) -> Result<()> {
        let now = (now.0 / SECOND) as f64;
        let time = |name: &str| self.0.get(name).and_then(Value::as_f64);
        let is_ahead = |name| time(name).is_some_and(|start| start - LEEWAY_SECONDS > now);
        let why = match time("exp") {
            None => "it has no claim exp",
            Some(end) if end + LEEWAY_SECONDS < now => "it has expired",
            _ if is_ahead("nbf") || is_ahead("iat") => {
                "it is not valid yet; compare the clocks of the issuer and the manager"
            }
            _ if self.text("sub").is_empty() => "it has no claim sub",
            // Issuers sign the notice of a logout with the same key, for the same audience.
            _ if self.0.contains_key("events") => "it is the notice of an event",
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
        let mut all = json!({"iss": "https://ci.example.com", "aud": ["swarm"], "sub": "s"});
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
                login("id", "74").accept(&claims(&more)).is_ok(),
                is_accepted,
                "{more}"
            );
        }
    }

    #[test]
    fn tokens_of_other_clients_are_refused() {
        let both = ["wiki", "swarm"];
        for (more, for_job, for_person) in [
            (json!({"azp": "swarm"}), true, true),
            (json!({"aud": both, "azp": "swarm"}), true, true),
            (json!({"aud": both, "azp": "wiki"}), false, false),
            (json!({"aud": both}), false, false),
            (json!({"azp": "wiki"}), true, false),
            (json!({"client_id": "wiki"}), true, false),
        ] {
            let is_accepted = |is_for_people| {
                let own = Login {
                    is_for_people,
                    ..login("sub", "s")
                };
                own.accept(&claims(&more)).is_ok()
            };
            let found = (is_accepted(false), is_accepted(true));
            assert_eq!(found, (for_job, for_person), "{more}");
        }
        let shared = claims(&json!({"aud": both}));
        assert_eq!(login("aud", "wiki").accept(&shared), Ok(()));
    }

    #[test]
    fn a_short_ref_means_a_branch() {
        let token = |kind: &str| claims(&json!({"ref": "main", "ref_type": kind}));
        let mut own = login("ref", "main");
        assert_eq!(own.accept(&token("branch")), Ok(()));
        assert_eq!(own.accept(&token("tag")), Err(Mismatch::NoBranch));
        own.claims.insert("ref_type".into(), "tag".into());
        assert_eq!(own.accept(&token("tag")), Ok(()));
    }

    #[test]
    fn mail_addresses_must_be_verified() {
        let accepts = |more| login("email", "a@b").accept(&claims(&more)).is_ok();
        assert!(accepts(json!({"email": "a@b", "email_verified": true})));
        assert!(!accepts(json!({"email": "a@b"})));
    }

    #[test]
    fn tokens_need_an_end_in_the_future() {
        let check = |more| claims(&more).check(Time(1_000 * SECOND)).is_ok();
        assert!(check(json!({"exp": 1_100})));
        assert!(!check(json!({"exp": 900})) && !check(json!({"exp": "1100"})));
        assert!(!check(json!({"exp": 2_000, "nbf": 1_100})));
        assert!(!check(json!({"exp": 2_000, "iat": 1_100})));
        assert!(!check(json!({"exp": 2_000, "sub": ""})));
        assert!(!check(json!({"exp": 2_000, "events": {}})));
    }

    #[test]
    fn a_login_needs_a_specific_claim_and_tls() {
        assert!(login("id", "74").check().is_ok());
        assert!(login("aud", "swarm").check().is_err());
        assert!(login("ref", "main").check().is_err());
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
