//! Credentials for a registry, read from the header `X-Registry-Auth`.
//!
//! Owns: Docker's JSON format of them.
//! Invariant: credentials never appear in errors or debug output.

use base64::Engine;
use base64::alphabet;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use serde::Deserialize;
use std::fmt;
use wsw_api::credential::Destination;
use wsw_api::registry::{MAX_REGISTRY_AUTH, RegistryAuth};
use wsw_api::runtime::{Error, Result};

const LENIENT: GeneralPurposeConfig =
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
const STANDARD: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, LENIENT);

/// Credentials sent by a client; empty for anonymous access.
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct Credentials {
    pub username: String,
    pub password: String,
    /// `user:password` in base64, an alternative to the separate fields.
    pub auth: String,
    /// An OAuth refresh token. It is exchanged for bearer tokens and never sent to the registry
    /// itself.
    #[serde(rename = "identitytoken")]
    pub identity_token: String,
    /// A bearer token, sent unchanged.
    #[serde(rename = "registrytoken")]
    pub registry_token: String,
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_empty() {
            "Credentials(none)"
        } else {
            "Credentials(hidden)"
        })
    }
}

impl Credentials {
    /// Parses the header; empty if it is for another place. Errors do not contain its text.
    pub fn read(auth: Option<&RegistryAuth>, registry: &str, repository: &str) -> Result<Self> {
        let Some(auth) = auth.filter(|auth| auth.size() > 0) else {
            return Ok(Self::default());
        };
        let wrong = |why: &str| Error::Invalid(format!("invalid X-Registry-Auth header: {why}"));
        if auth.size() > MAX_REGISTRY_AUTH {
            return Err(wrong("it is too long"));
        }
        let login = auth.login().map_err(wrong)?;
        let Some(json) = login.reveal_to(&Destination::in_registry(registry, repository)) else {
            if let Some(server) = auth.server() {
                let own = wsw_api::credential::registry_name(&server);
                tracing::info!(
                    registry,
                    repository,
                    own,
                    "a login for another place is not sent"
                );
            }
            return Ok(Self::default());
        };
        let mut read: Self = wsw_gojson::from_str(json)
            .map_err(|_| wrong("it does not hold JSON of credentials"))?;
        if read.username.is_empty() && !read.auth.is_empty() {
            let pair = STANDARD
                .decode(read.auth.trim())
                .ok()
                .and_then(|bytes| String::from_utf8(bytes).ok());
            let pair =
                pair.ok_or_else(|| wrong("its auth member is not base64 of user:password"))?;
            let (user, password) = pair
                .split_once(':')
                .ok_or_else(|| wrong("its auth member is not base64 of user:password"))?;
            (read.username, read.password) =
                (user.to_owned(), password.trim_end_matches('\0').to_owned());
        }
        Ok(read)
    }

    /// True for anonymous access.
    pub fn is_empty(&self) -> bool {
        self.username.is_empty() && self.identity_token.is_empty() && self.registry_token.is_empty()
    }

    /// `Authorization` header for Basic authentication, if there is a user name.
    pub fn basic(&self) -> Option<String> {
        (!self.username.is_empty()).then(|| {
            format!(
                "Basic {}",
                STANDARD.encode(format!("{}:{}", self.username, self.password))
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(json: &str) -> Result<Credentials> {
        let auth = RegistryAuth::new(&STANDARD.encode(json)).or_for_registry("x");
        Credentials::read(Some(&auth), "x", "app")
    }

    #[test]
    fn reads_all_forms_of_credentials() {
        assert!(
            read("{}").unwrap().is_empty()
                && Credentials::read(None, "x", "app").unwrap().is_empty()
        );
        let foreign = read(r#"{"username":"u","serveraddress":"y"}"#);
        assert!(foreign.unwrap().is_empty());
        let both = read(r#"{"username":"u","password":"p?>","serveraddress":"x"}"#).unwrap();
        assert_eq!(
            (both.username.as_str(), both.password.as_str()),
            ("u", "p?>")
        );
        assert_eq!(both.basic().as_deref(), Some("Basic dTpwPz4="));
        assert_eq!(read(r#"{"auth":"dTpwOng="}"#).unwrap().password, "p:x");
        assert_eq!(
            read(r#"{"identitytoken":"t"}"#).unwrap().identity_token,
            "t"
        );
    }

    #[test]
    fn errors_and_debug_output_hide_credentials() {
        for text in ["***", "c2VjcmV0", "eyJhdXRoIjoic2VjcmV0In0="] {
            let error = Credentials::read(
                Some(&RegistryAuth::new(text).or_for_registry("x")),
                "x",
                "app",
            )
            .unwrap_err()
            .to_string();
            assert!(
                error.contains("X-Registry-Auth")
                    && !error.contains("secret")
                    && !error.contains(text),
                "{error}"
            );
        }
        assert_eq!(
            format!(
                "{:?}",
                read(r#"{"username":"u","password":"secret"}"#).unwrap()
            ),
            "Credentials(hidden)"
        );
    }
}
