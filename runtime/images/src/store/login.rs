//! Verification of credentials: `docker login` through the daemon.

use super::Images;
use crate::registry::session::Session;
use crate::registry::{Failure, Rights};
use reqwest::StatusCode;
use wsw_api::credential::registry_name;
use wsw_api::registry::RegistryAuth;
use wsw_api::{Error, Result};

impl Images {
    /// Verifies credentials at the registry that they name.
    pub async fn login(&self, auth: &RegistryAuth) -> Result<()> {
        let server = auth.server().unwrap_or_default();
        let host = registry_name(&server);
        let auth = auth.clone().or_for_registry(host);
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
            host,
            "",
            Rights::Pull,
            Some(&auth),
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
