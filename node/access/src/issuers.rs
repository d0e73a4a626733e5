//! The keys of the issuers of ID tokens.
//!
//! Invariants: keys come from the issuer that an administrator has named, never from an address in a token.
//! Clients without a certificate cause at most one round of requests for each issuer and interval.

use crate::token::{Key, Token};
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;
use wsw_api::access::Login;
use wsw_api::{Error, Result};

/// Age at which keys are fetched again, so that a withdrawn one stops to count.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
/// Age up to which they count while their issuer is down.
const KEYS_LIFETIME: Duration = Duration::from_secs(3_600);
/// Shortest time between two attempts. A token with a new key waits for the next one.
const FETCH_INTERVAL: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Size of a response; a list of keys has a few kilobytes.
const MAX_RESPONSE: usize = 1 << 20;

/// Known keys, by the URL of their issuer and the roots of its certificate.
#[derive(Default)]
pub struct Issuers(Mutex<BTreeMap<(String, String), Entry>>);

/// Its lock is held while the keys are fetched.
type Entry = Arc<tokio::sync::Mutex<Known>>;

#[derive(Default)]
struct Known {
    keys: Vec<Key>,
    fetched_at: Option<Instant>,
    /// Beginning of the last attempt, and why it failed.
    attempt: Option<(Instant, Option<String>)>,
}

impl Known {
    fn accepts(&self, token: &Token<'_>, age: Duration) -> bool {
        self.fetched_at.is_some_and(|at| at.elapsed() < age)
            && self.keys.iter().any(|key| token.is_signed_by(key))
    }
}

impl Issuers {
    /// Checks the signature of a token.
    pub async fn verify(&self, login: &Login, token: &Token<'_>) -> Result<()> {
        let arrived = Instant::now();
        let name = (login.issuer.clone(), login.issuer_ca.clone());
        let known = self.0.lock().entry(name).or_default().clone();
        let mut known = known.lock_owned().await;
        if known.accepts(token, REFRESH_INTERVAL) {
            return Ok(());
        }
        // An attempt that began later than this request has all keys that the token can have.
        let last = known.attempt.as_ref().map(|(at, _)| *at);
        if last.is_none_or(|at| at < arrived) {
            tokio::time::sleep_until(last.map_or(arrived, |at| at + FETCH_INTERVAL)).await;
            // It goes on when this client hangs up, because others wait for it.
            let refreshed = tokio::spawn(refresh(known, login.clone())).await;
            known = refreshed.map_err(|error| Error::internal(error.to_string()))?;
        }
        match known.attempt.as_ref().and_then(|(_, why)| why.as_ref()) {
            _ if known.accepts(token, KEYS_LIFETIME) => Ok(()),
            None => Err(Error::unauthenticated(
                "ID token: no key of its issuer has signed it",
            )),
            Some(why) => Err(Error::unavailable(format!(
                "the keys of issuer {} cannot be read: {why}",
                login.issuer
            ))),
        }
    }
}

async fn refresh(mut known: OwnedMutexGuard<Known>, login: Login) -> OwnedMutexGuard<Known> {
    let began = Instant::now();
    let fetched = fetch(&login).await;
    let stored = fetched.map(|keys| (known.keys, known.fetched_at) = (keys, Some(began)));
    known.attempt = Some((began, stored.err()));
    known
}

async fn fetch(login: &Login) -> Result<Vec<Key>, String> {
    #[derive(Deserialize)]
    struct Discovery {
        issuer: String,
        jwks_uri: String,
    }
    #[derive(Deserialize)]
    struct Keys {
        keys: Vec<Key>,
    }
    let ca = login.issuer_ca.clone();
    let tls = tokio::task::spawn_blocking(move || wsw_x509::machine_client(&ca)).await;
    let tls = tls.map_err(|error| error.to_string())?;
    let client = wsw_x509::http_client()
        .map_err(describe)?
        .tls_backend_preconfigured(tls.map_err(|error| format!("--issuer-ca: {error}"))?)
        .https_only(login.issuer.starts_with("https:"))
        .timeout(REQUEST_TIMEOUT);
    let client = client.build().map_err(describe)?;
    let base = login.issuer.trim_end_matches('/');
    let found: Discovery =
        get(&client, &format!("{base}/.well-known/openid-configuration")).await?;
    if found.issuer != login.issuer {
        let named = wsw_api::volume::cut(&found.issuer);
        return Err(format!(
            "it calls itself {named:?}, and --issuer must be the same"
        ));
    }
    if !Login::is_safe_url(&found.jwks_uri) {
        return Err("its jwks_uri is not HTTPS".into());
    }
    Ok(get::<Keys>(&client, &found.jwks_uri).await?.keys)
}

async fn get<T: DeserializeOwned>(client: &reqwest::Client, url: &str) -> Result<T, String> {
    let response = client.get(url).header("user-agent", "wsw").send().await;
    let mut response = response
        .and_then(reqwest::Response::error_for_status)
        .map_err(|error| format!("{url}: {}", describe(error)))?;
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(describe)? {
        body.extend_from_slice(&chunk);
        if body.len() > MAX_RESPONSE {
            return Err(format!("{url} has more than {MAX_RESPONSE} bytes"));
        }
    }
    serde_json::from_slice(&body).map_err(|_| format!("{url} does not have the expected JSON"))
}

/// Returns the innermost cause, which alone says what is wrong.
fn describe(error: reqwest::Error) -> String {
    let error: &dyn std::error::Error = &error.without_url();
    let causes = std::iter::successors(Some(error), |error| error.source());
    causes.last().unwrap_or(error).to_string()
}
