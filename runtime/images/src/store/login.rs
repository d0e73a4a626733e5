//! Verification of credentials: `docker login` through the daemon.

use super::Images;
use crate::registry::session::Session;
use crate::registry::{Credentials, Failure, Rights};
use reqwest::StatusCode;
use wsw_api::registry::RegistryAuth;
use wsw_api::{Error, Result};

/// Docker Hub's host name in docker's configuration.
const DOCKER_HUB: &str = "index.docker.io";

/// Converts a server address from docker's configuration (`https://index.docker.io/v1/`,
/// `host:5000`) to a registry name.
fn registry(address: &str) -> &str {
    let address = address
        .strip_prefix("https://")
        .or_else(|| address.strip_prefix("http://"))
        .unwrap_or(address);
    match address.split('/').next().unwrap_or_default() {
        "" | DOCKER_HUB => "docker.io",
        host => host,
    }
}

impl Images {
    /// Verifies credentials at the registry that they name.
    pub async fn login(&self, auth: &RegistryAuth) -> Result<()> {
        let credentials = Credentials::read(Some(auth))?;
        let host = registry(&credentials.server_address).to_owned();
        let refused = |failure: &Failure| {
            matches!(
                failure.status(),
                Some(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
            )
        };
        let other = |failure: Failure| Error::from(wsw_api::runtime::Error::from(failure));
        let session = Session::at(
            self.transport.clone(),
            &self.trust,
            &host,
            "",
            Rights::Pull,
            credentials,
        )
        .await;
        // Refused by the token server.
        let session = session.map_err(|failure| {
            if refused(&failure) {
                Error::forbidden(failure.to_string())
            } else {
                other(failure)
            }
        })?;
        // Refused by the registry itself.
        session
            .check()
            .await
            .map_err(|failure| match failure.status() {
                Some(status) => Error::forbidden(format!(
                    "login attempt to {} failed with status: {status}",
                    session.base()
                )),
                None => other(failure),
            })
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn converts_server_addresses_to_registries() {
        for (address, wanted) in [
            ("", "docker.io"),
            ("https://index.docker.io/v1/", "docker.io"),
            ("localhost:5000", "localhost:5000"),
            ("http://reg.example/v2", "reg.example"),
        ] {
            assert_eq!(super::registry(address), wanted);
        }
    }
}
