//! Registry credentials on their way from a client through the log to the nodes that pull.
//!
//! Owns: the wrapper that keeps them out of logs and messages, and the registry that they are for.
//! Invariants: credentials are an object of their own, in no spec and no template; the leader sends
//! them only to nodes with tasks of the service, which keep them in memory. `Debug` reveals
//! nothing. The content is the client's own `X-Registry-Auth` (base64 of JSON), whose
//! `serveraddress` binds it. Without one it is for no registry, so each entrance adds that of its image.

use crate::credential::{Bound, Destination};
use crate::reference::Parts;
use base64::Engine;
use base64::engine::general_purpose::{URL_SAFE, URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

const SERVER: &str = "serveraddress";

/// Size limit: tokens of a few KiB are common, more is a mistake.
pub const MAX_REGISTRY_AUTH: usize = 64 * 1024;

/// `X-Registry-Auth` as a client sent it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegistryAuth(Arc<str>);

impl RegistryAuth {
    /// Wraps the header's text unchanged.
    pub fn new(text: &str) -> Self {
        Self(text.into())
    }

    /// Length of the header's text.
    pub fn size(&self) -> usize {
        self.0.len()
    }

    /// Tells logins apart without revealing them.
    pub fn fingerprint(&self) -> [u8; 32] {
        Sha256::digest(self.0.as_bytes()).into()
    }

    /// The address of the registry that it names.
    pub fn server(&self) -> Option<String> {
        self.decode().ok()?.1
    }

    /// Binds a login that names no server to this registry, as dockerd does. Others stay as they are.
    #[must_use]
    pub fn or_for_registry(self, registry: &str) -> Self {
        let Ok((json, None)) = self.decode() else {
            return self;
        };
        let Some(members) = json.trim_end().strip_suffix('}').map(str::trim_end) else {
            return self;
        };
        let comma = if members.ends_with('{') { "" } else { "," };
        let registry = serde_json::Value::from(registry);
        Self::new(&URL_SAFE.encode(format!("{members}{comma}\"{SERVER}\":{registry}}}")))
    }

    /// The same for the registry of an image.
    #[must_use]
    pub fn or_for_image(self, reference: &str) -> Self {
        self.or_for_registry(Parts::split(reference).domain_and_path().0)
    }

    /// Returns its JSON, bound to the registry that it names. No error quotes it.
    pub fn login(&self) -> Result<Bound<String>, &'static str> {
        let (json, server) = self.decode()?;
        Ok(Bound::new(
            json,
            server.as_deref().map(Destination::registry),
        ))
    }

    /// Returns the JSON and its server. Clients use both alphabets of base64, and any case in names.
    fn decode(&self) -> Result<(String, Option<String>), &'static str> {
        let text = self.0.trim().trim_end_matches('=');
        let bytes = URL_SAFE_NO_PAD.decode(text.replace('+', "-").replace('/', "_"));
        let json = String::from_utf8_lossy(&bytes.map_err(|_| "it is not base64")?).into_owned();
        let members: Option<BTreeMap<String, &RawValue>> =
            serde_json::from_str(&json).map_err(|_| "it does not hold JSON of credentials")?;
        let server = (members.into_iter().flatten())
            .filter(|(name, _)| name.eq_ignore_ascii_case(SERVER))
            .filter_map(|(_, value)| serde_json::from_str::<String>(value.get()).ok())
            .find(|server| !server.is_empty());
        Ok((json, server))
    }
}

impl fmt::Debug for RegistryAuth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RegistryAuth(hidden)")
    }
}

/// Credentials that a service's tasks pull with: an object of its own, so that it can change
/// without a new template and is in no spec that users can read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceAuth {
    pub current: Option<RegistryAuth>,
    /// Credentials of the previous spec.
    pub previous: Option<RegistryAuth>,
}

impl ServiceAuth {
    /// Credentials after a write with new ones (`given`), or with those of the spec that `from`
    /// names.
    pub fn next(&self, given: Option<&RegistryAuth>, from: AuthFrom) -> Self {
        match (given, from) {
            (Some(given), _) => Self {
                current: Some(given.clone()),
                previous: self.current.clone(),
            },
            (None, AuthFrom::Spec) => Self {
                current: self.current.clone(),
                previous: self.current.clone(),
            },
            (None, AuthFrom::PreviousSpec) => Self {
                current: self.previous.clone(),
                previous: self.current.clone(),
            },
        }
    }
}

/// Source of the credentials for an update that has none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuthFrom {
    #[default]
    Spec,
    PreviousSpec,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn update_keeps_replaces_or_restores_credentials() {
        let auth = |text: &str| Some(RegistryAuth::new(text));
        let first = ServiceAuth::default().next(auth("a").as_ref(), AuthFrom::Spec);
        let second = first.next(auth("b").as_ref(), AuthFrom::Spec);
        assert_eq!(
            (second.current.clone(), second.previous.clone()),
            (auth("b"), auth("a"))
        );
        assert_eq!(second.next(None, AuthFrom::Spec).current, auth("b"));
        assert_eq!(second.next(None, AuthFrom::PreviousSpec).current, auth("a"));
    }

    #[test]
    fn debug_output_hides_credentials() {
        let auth = RegistryAuth::new("c2VjcmV0");
        assert_eq!(format!("{:?}", Some(&auth)), "Some(RegistryAuth(hidden))");
    }

    #[test]
    fn a_login_keeps_its_first_registry() {
        let reaches = |auth: &RegistryAuth, image| {
            let login = auth.login().unwrap();
            login.reveal_to(&Destination::of_image(image)).is_some()
        };
        for json in [
            r#"{"username":"u"}"#,
            r#"{"password":"\ud800{","ServerAddress":""} "#,
            r#"{"serveraddress":null}"#,
            "{ }",
        ] {
            let given = RegistryAuth::new(&URL_SAFE.encode(json));
            assert!(!reaches(&given, "app") && !reaches(&given, "a.test/app"));
            let bound = given.or_for_image("a.test/app").or_for_image("b.test/app");
            assert!(reaches(&bound, "a.test/other"), "{json}");
            assert!(!reaches(&bound, "b.test/app"), "{json}");
        }
    }
}
