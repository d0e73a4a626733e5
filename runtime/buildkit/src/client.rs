//! Client of a build, as the builder sees it: source of secrets, credentials and SSH agents.
//!
//! Invariant: nothing of them is logged or kept.

use crate::grpc::{Channel, Code, Status};
use crate::messages::Empty;
use crate::messages::session::{
    AgentRequest, CredentialsRequest, CredentialsResponse, Piece, SecretRequest, SecretResponse,
};
use crate::transfer::pieces;
use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::net::UnixStream;
use wsw_api::registry::RegistryAuth;
use wsw_builder::Client;

const CREDENTIALS: &str = "/moby.filesync.v1.Auth/Credentials";
const GET_SECRET: &str = "/moby.buildkit.secrets.v1.Secrets/GetSecret";
const CHECK_AGENT: &str = "/moby.sshforward.v1.SSH/CheckAgent";
const FORWARD_AGENT: &str = "/moby.sshforward.v1.SSH/ForwardAgent";
/// Header that names the agent.
const AGENT_ID: &str = "buildkit.ssh.id";
const DOCKER_HUB: &str = "docker.io";
/// Subdomain by which clients know the credentials for Docker Hub.
const DOCKER_HUB_NODE: &str = "registry-1";

pub struct SessionClient(pub Channel);

/// Logs why a client gave no answer. Clients without secrets or credentials do not serve the method.
fn report<T>(what: &str, answer: Result<T, Status>) -> Option<T> {
    let error = match answer {
        Ok(answer) => return Some(answer),
        Err(error) => error,
    };
    if !matches!(error.code, Code::NOT_FOUND | Code::UNIMPLEMENTED) {
        tracing::warn!(error = error.message, "build client did not send {what}");
    }
    None
}

#[async_trait]
impl Client for SessionClient {
    async fn secret(&self, id: &str) -> Option<Bytes> {
        let request = SecretRequest { id: id.to_owned() };
        let answer = self.0.call::<SecretResponse>(GET_SECRET, &request).await;
        report("a secret", answer).map(|secret| secret.data)
    }

    async fn credentials(&self, registry: &str) -> Option<RegistryAuth> {
        let host = if registry == DOCKER_HUB {
            format!("{DOCKER_HUB_NODE}.{DOCKER_HUB}")
        } else {
            registry.to_owned()
        };
        let request = CredentialsRequest { host };
        let answer = self.0.call(CREDENTIALS, &request).await;
        let auth = report("credentials", answer).and_then(header)?;
        Some(auth.or_for_registry(registry))
    }

    async fn has_ssh_agent(&self, id: &str) -> bool {
        let request = AgentRequest { id: id.to_owned() };
        let answer = self.0.call::<Empty>(CHECK_AGENT, &request).await;
        report("an SSH agent", answer).is_some()
    }

    async fn forward_ssh(&self, id: &str, process: UnixStream) {
        let Ok(id) = HeaderValue::from_str(id) else {
            return;
        };
        let metadata = HeaderMap::from_iter([(HeaderName::from_static(AGENT_ID), id)]);
        let (requests, mut replies) = process.into_split();
        let frames = pieces(requests);
        let Ok(mut answers) = self.0.stream(FORWARD_AGENT, metadata, frames).await else {
            return;
        };
        while let Ok(Some(Piece { data })) = answers.next().await {
            if replies.write_all(&data).await.is_err() {
                return;
            }
        }
    }
}

/// Converts credentials to the header `X-Registry-Auth`; none for anonymous access.
fn header(answer: CredentialsResponse) -> Option<RegistryAuth> {
    let CredentialsResponse { username, secret } = answer;
    let json = match (username.is_empty(), secret.is_empty()) {
        (_, true) => return None,
        (true, false) => json!({ "identitytoken": secret }),
        (false, false) => json!({ "username": username, "password": secret }),
    };
    Some(RegistryAuth::new(&URL_SAFE.encode(json.to_string())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sends_credentials_as_docker_does() {
        let text = |username: &str, secret: &str| {
            let answer = CredentialsResponse {
                username: username.into(),
                secret: secret.into(),
            };
            header(answer)
        };
        let auth = |json: &str| Some(RegistryAuth::new(&URL_SAFE.encode(json)));
        assert_eq!(text("", ""), None);
        assert_eq!(text("", "t"), auth(r#"{"identitytoken":"t"}"#));
        assert_eq!(text("u", "p"), auth(r#"{"password":"p","username":"u"}"#));
    }
}
