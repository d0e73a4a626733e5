//! The device flow of OAuth 2 (RFC 8628), with which a person gets an ID token in a browser.

use crate::{client::escape, errors::Error, json::text, output};
use serde_json::Value;
use std::time::Duration;
use tokio::time::Instant;
use tokio_rustls::rustls;
use wsw_api::access::Login;
use wsw_engine_types::access::LoginClient;

pub const SCOPE: &str = "openid email profile";
const FORM: &str = "application/x-www-form-urlencoded";
const GRANT: &str = "urn:ietf:params:oauth:grant-type:device_code";
/// Time between two polls if the issuer names none, and what `slow_down` adds to it.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Longest wait for the person, whatever the issuer allows.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(3_600);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Size of a response; a token has a few kilobytes.
const MAX_RESPONSE: usize = 4 << 20;

/// Client for small documents of JSON. It follows no redirect, which could carry a token elsewhere.
pub struct Http(reqwest::Client);

pub struct Answer {
    url: String,
    status: reqwest::StatusCode,
    /// `null` unless it is JSON.
    body: Value,
}

impl Http {
    pub fn new(tls: Result<rustls::ClientConfig, rustls::Error>) -> Result<Self, Error> {
        let tls = tls.map_err(|error| Error::Plain(format!("TLS: {error}")))?;
        let built = wsw_x509::http_client().and_then(|builder| {
            let builder = builder.tls_backend_preconfigured(tls).user_agent("wsw");
            let builder = builder.redirect(reqwest::redirect::Policy::none());
            builder.timeout(REQUEST_TIMEOUT).build()
        });
        built.map(Self).map_err(|error| failed("HTTP", &error))
    }

    pub async fn get(&self, url: &str) -> Result<Answer, Error> {
        send(url, self.0.get(url)).await
    }

    pub async fn post(&self, url: &str, kind: &str, body: String) -> Result<Answer, Error> {
        send(
            url,
            self.0.post(url).header("content-type", kind).body(body),
        )
        .await
    }
}

async fn send(url: &str, request: reqwest::RequestBuilder) -> Result<Answer, Error> {
    let sent = request.header("accept", "application/json").send().await;
    let mut response = sent.map_err(|error| failed(url, &error))?;
    let mut body = Vec::new();
    while body.len() < MAX_RESPONSE
        && let Some(chunk) = response.chunk().await.map_err(|it| failed(url, &it))?
    {
        body.extend_from_slice(&chunk);
    }
    Ok(Answer {
        url: url.to_owned(),
        status: response.status(),
        body: serde_json::from_slice(&body).unwrap_or_default(),
    })
}

/// Names the innermost cause, which alone says what is wrong.
fn failed(what: &str, error: &dyn std::error::Error) -> Error {
    let causes = std::iter::successors(Some(error), |error| error.source());
    Error::Connect(format!("{what}: {}", causes.last().unwrap_or(error)))
}

impl Answer {
    pub fn accepted(self) -> Result<Value, Error> {
        if self.status.is_success() && self.body.is_object() {
            return Ok(self.body);
        }
        let keys = ["message", "error_description", "error"];
        let why = keys.iter().find_map(|key| self.body[key].as_str());
        let why = why.map_or_else(|| format!("status {} without JSON", self.status), shown);
        Err(Error::Plain(format!("{}: {why}", self.url)))
    }
}

/// Keeps the control characters of a server from the terminal.
fn shown(text: &str) -> String {
    text.replace(char::is_control, " ")
}

fn form(fields: &[(&str, &str)]) -> String {
    let pairs = fields
        .iter()
        .map(|(key, it)| format!("{key}={}", escape(it)));
    Vec::from_iter(pairs).join("&")
}

/// Sends the person to the issuer's page, and waits for the ID token.
pub async fn id_token(client: &LoginClient, scope: &str) -> Result<String, Error> {
    let http = Http::new(wsw_x509::machine_client(&client.issuer_ca))?;
    let issuer = client.issuer.trim_end_matches('/');
    let discovery = format!("{issuer}/.well-known/openid-configuration");
    let discovery = http.get(&discovery).await?.accepted()?;
    let endpoint = |key: &str| {
        let url = discovery[key].as_str().filter(|it| Login::is_safe_url(it));
        url.ok_or_else(|| Error::Plain(format!("issuer {issuer} has no {key} with HTTPS")))
    };
    let token_url = endpoint("token_endpoint")?;
    let id = ("client_id", client.client_id.as_str());
    let asked = form(&[id, ("scope", scope)]);
    let began = http.post(endpoint("device_authorization_endpoint")?, FORM, asked);
    let began = began.await?.accepted()?;
    let pages = ["verification_uri_complete", "verification_uri"];
    let page = pages.iter().find_map(|key| began[key].as_str());
    output::warn(&shown(&format!(
        "Open {} and confirm the code {}",
        page.unwrap_or(issuer),
        text(&began["user_code"])
    )));
    let seconds = |key: &str| {
        let given = began[key].as_u64().filter(|it| *it > 0);
        given.map(|it| Duration::from_secs(it).min(LOGIN_TIMEOUT))
    };
    let mut interval = seconds("interval").unwrap_or(POLL_INTERVAL);
    let end = Instant::now() + seconds("expires_in").unwrap_or(LOGIN_TIMEOUT);
    let code = ("device_code", text(&began["device_code"]));
    let poll = form(&[id, ("grant_type", GRANT), code]);
    while Instant::now() < end {
        tokio::time::sleep(interval).await;
        let answer = http.post(token_url, FORM, poll.clone()).await?;
        match text(&answer.body["error"]) {
            "authorization_pending" => {}
            "slow_down" => interval += POLL_INTERVAL,
            _ => {
                let token = answer.accepted()?["id_token"].as_str().map(str::to_owned);
                return token.ok_or_else(|| {
                    Error::plain("the issuer sent no ID token; --scope needs openid")
                });
            }
        }
    }
    Err(Error::plain("the code has expired without a confirmation"))
}
