//! The device flow of OAuth 2 (RFC 8628), with which a person gets an ID token in a browser.
//!
//! Invariant: codes and a client's secret go only to the endpoints of the issuer that the swarm names.

use crate::{client::escape, errors::Error, json::text, output};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;
use sha2::{Digest, Sha256};
use std::time::Duration;
use tokio::time::Instant;
use tokio_rustls::rustls;
use wsw_api::access::Login;
use wsw_engine_types::access::LoginClient;

const SCOPES: [&str; 3] = ["openid", "email", "profile"];
const FORM: &str = "application/x-www-form-urlencoded";
const GRANT: &str = "urn:ietf:params:oauth:grant-type:device_code";
/// Time between two polls if the issuer names none, and what `slow_down` adds to it.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Longest time between two polls after failed ones.
const MAX_BACKOFF: Duration = Duration::from_secs(60);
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
        let keys = ["message", "error", "error_description"];
        let said = Vec::from_iter(keys.iter().filter_map(|key| self.body[key].as_str()));
        let why = match said.is_empty() {
            true => format!("status {} without the expected JSON", self.status),
            false => shown(&said.join(": ")),
        };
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

/// What an issuer says about itself (OpenID Connect Discovery).
struct Discovery(Value);

impl Discovery {
    async fn of(http: &Http, issuer: &str) -> Result<Self, Error> {
        let base = issuer.trim_end_matches('/');
        let url = format!("{base}/.well-known/openid-configuration");
        let found = http.get(&url).await?.accepted()?;
        match text(&found["issuer"]) {
            named if named == issuer => Ok(Self(found)),
            named => Err(Error::Plain(format!(
                "issuer {issuer} calls itself {named:?}, and the user's --issuer must be the same"
            ))),
        }
    }

    fn endpoint(&self, key: &str) -> Result<&str, Error> {
        let url = self.0[key].as_str().filter(|it| Login::is_safe_url(it));
        let issuer = text(&self.0["issuer"]);
        url.ok_or_else(|| Error::Plain(format!("issuer {issuer} has no {key} with HTTPS")))
    }

    fn lists(&self, key: &str, value: &str) -> bool {
        let all = self.0[key].as_array();
        all.is_some_and(|all| all.iter().any(|it| it == value))
    }

    /// Returns the scopes for these claims. Issuers refuse a scope that they do not know.
    fn scope(&self, claims: &[String]) -> String {
        let named = claims.iter().map(|claim| match claim.as_str() {
            "phone_number" => "phone",
            claim => claim,
        });
        let further = named.filter(|it| !SCOPES.contains(it) && self.lists("scopes_supported", it));
        Vec::from_iter(SCOPES.into_iter().chain(further)).join(" ")
    }
}

/// The client's requests to its issuer.
struct Requests<'a> {
    http: Http,
    id: &'a str,
    secret: Option<&'a str>,
    /// The issuer takes the secret only in the header `Authorization`.
    needs_basic: bool,
}

impl Requests<'_> {
    async fn post(&self, url: &str, fields: &[(&str, &str)]) -> Result<Answer, Error> {
        let mut request = self.http.0.post(url).header("content-type", FORM);
        let mut fields = [&[("client_id", self.id)], fields].concat();
        match self.secret {
            Some(secret) if self.needs_basic => {
                request = request.basic_auth(escape(self.id), Some(escape(secret)));
            }
            secret => fields.extend(secret.map(|it| ("client_secret", it))),
        }
        send(url, request.body(form(&fields))).await
    }
}

/// The issuer's answer to the first request.
struct Authorization {
    device_code: String,
    /// The sentence for the person.
    instruction: String,
    interval: Duration,
    lifetime: Duration,
}

impl Authorization {
    fn read(body: &Value) -> Result<Self, Error> {
        let required = |keys: &[&str]| {
            let found = keys
                .iter()
                .map(|key| text(&body[key]))
                .find(|it| !it.is_empty());
            let name = keys.last().unwrap_or(&"");
            found.ok_or_else(|| Error::Plain(format!("the issuer's answer has no {name}")))
        };
        // Google and Microsoft have kept a name of the drafts, and Microsoft sends numbers as text.
        let page = required(&[
            "verification_uri_complete",
            "verification_url",
            "verification_uri",
        ])?;
        let seconds = |key: &str| {
            let given = body[key].as_u64().or_else(|| text(&body[key]).parse().ok());
            given
                .filter(|it| *it > 0)
                .map(|it| Duration::from_secs(it).min(LOGIN_TIMEOUT))
        };
        let code = required(&["user_code"])?;
        Ok(Self {
            device_code: required(&["device_code"])?.to_owned(),
            instruction: shown(&format!("Open {page} and confirm the code {code}")),
            interval: seconds("interval").unwrap_or(POLL_INTERVAL),
            lifetime: seconds("expires_in").unwrap_or(LOGIN_TIMEOUT),
        })
    }
}

/// Outcome of one poll (RFC 8628, 3.5).
#[derive(Debug)]
enum Poll {
    Token(String),
    Pending,
    SlowDown,
    /// The issuer was not reached, or could not answer.
    Broken(Error),
    Refused(Error),
}

const EXPIRED: &str = "the code has expired without a confirmation";

impl Poll {
    fn of(answer: Result<Answer, Error>) -> Self {
        let answer = match answer {
            Ok(answer) => answer,
            Err(error) => return Self::Broken(error),
        };
        let may_pass = matches!(answer.status.as_u16(), 408 | 429 | 500..);
        match text(&answer.body["error"]) {
            "authorization_pending" => return Self::Pending,
            "slow_down" => return Self::SlowDown,
            "expired_token" => return Self::Refused(Error::plain(EXPIRED)),
            _ => {}
        }
        match answer.accepted() {
            Ok(body) => match text(&body["id_token"]) {
                "" => Self::Refused(Error::plain(
                    "the issuer sent no ID token; --scope needs openid",
                )),
                token => Self::Token(token.to_owned()),
            },
            Err(error) if may_pass => Self::Broken(error),
            Err(error) => Self::Refused(error),
        }
    }
}

/// Sends the person to the issuer's page, and waits for the ID token.
pub async fn id_token(
    client: &LoginClient,
    scope: Option<&str>,
    secret: Option<&str>,
) -> Result<String, Error> {
    let http = Http::new(wsw_x509::machine_client(&client.issuer_ca))?;
    let issuer = Discovery::of(&http, &client.issuer).await?;
    let token_url = issuer.endpoint("token_endpoint")?;
    let takes = |method| issuer.lists("token_endpoint_auth_methods_supported", method);
    let requests = Requests {
        http,
        id: &client.client_id,
        secret,
        needs_basic: takes("client_secret_basic") && !takes("client_secret_post"),
    };

    // PKCE (RFC 7636) is no part of this flow, but some issuers demand it of every client.
    let uses_pkce = issuer.lists("code_challenge_methods_supported", "S256");
    let verifier = URL_SAFE_NO_PAD.encode(rand::random::<[u8; 32]>());
    let challenge = URL_SAFE_NO_PAD.encode(Sha256::digest(&verifier));
    let scope = scope.map_or_else(|| issuer.scope(&client.claims), str::to_owned);
    let mut fields = vec![("scope", scope.as_str())];
    if uses_pkce {
        fields.extend([
            ("code_challenge", &*challenge),
            ("code_challenge_method", "S256"),
        ]);
    }
    let began = requests.post(issuer.endpoint("device_authorization_endpoint")?, &fields);
    let began = Authorization::read(&began.await?.accepted()?)?;
    output::warn(&began.instruction);

    let mut fields = vec![("grant_type", GRANT), ("device_code", &began.device_code)];
    fields.extend(uses_pkce.then_some(("code_verifier", &*verifier)));
    let (mut interval, mut failure) = (began.interval, String::new());
    let end = Instant::now() + began.lifetime;
    while Instant::now() < end {
        tokio::time::sleep(interval).await;
        failure.clear();
        match Poll::of(requests.post(token_url, &fields).await) {
            Poll::Token(token) => return Ok(token),
            Poll::Refused(error) => return Err(error),
            Poll::Pending => {}
            Poll::SlowDown => interval += POLL_INTERVAL,
            Poll::Broken(error) => {
                interval = (interval * 2).min(MAX_BACKOFF).max(interval);
                failure = format!("; the last request has failed: {error}");
            }
        }
    }
    Err(Error::Plain(format!("{EXPIRED}{failure}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn polling_ends_only_with_a_token_or_a_refusal() {
        let poll = |status, body| {
            let status = reqwest::StatusCode::from_u16(status).unwrap();
            let url = String::new();
            Poll::of(Ok(Answer { url, status, body }))
        };
        let error = |code: &str| json!({"error": code, "error_description": "why"});
        assert!(matches!(
            poll(428, error("authorization_pending")),
            Poll::Pending
        ));
        assert!(matches!(poll(403, error("slow_down")), Poll::SlowDown));
        assert!(matches!(poll(502, Value::Null), Poll::Broken(_)));
        assert!(matches!(
            Poll::of(Err(Error::plain("reset"))),
            Poll::Broken(_)
        ));
        assert!(matches!(
            poll(200, json!({"id_token": "t"})),
            Poll::Token(_)
        ));
        assert!(matches!(poll(200, json!({})), Poll::Refused(_)));
        let Poll::Refused(why) = poll(400, error("access_denied")) else {
            panic!("a refusal is final");
        };
        assert!(why.to_string().ends_with("access_denied: why"));
    }

    #[test]
    fn reads_the_answers_of_issuers_that_follow_a_draft() {
        let mut body = json!({"device_code": "d", "user_code": "U", "interval": "7"});
        assert!(Authorization::read(&body).is_err());
        body["verification_url"] = "https://pages.test".into();
        let read = Authorization::read(&body).unwrap();
        assert_eq!(
            read.instruction,
            "Open https://pages.test and confirm the code U"
        );
        assert_eq!(read.interval, Duration::from_secs(7));
    }

    #[test]
    fn asks_for_the_known_scopes_of_claims() {
        let issuer = Discovery(json!({"scopes_supported": ["email", "groups", "admin"]}));
        let claims = ["email", "groups", "team"].map(str::to_owned);
        assert_eq!(issuer.scope(&claims), "openid email profile groups");
    }
}
