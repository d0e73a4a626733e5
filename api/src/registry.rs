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
use serde_json::Value;
use serde_json::value::RawValue;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

const SERVER: &str = "serveraddress";
/// Member of wsw's own, with the only repositories that a stored login is for.
const REPOSITORIES: &str = "wsw-repositories";

/// Size limit: tokens of a few KiB are common, more is a mistake.
pub const MAX_REGISTRY_AUTH: usize = 64 * 1024;

/// `X-Registry-Auth` as a client sent it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegistryAuth(Arc<str>);

/// The JSON of a login, and the members that bind it.
struct Decoded {
    json: String,
    server: Option<String>,
    repositories: Option<Vec<String>>,
    /// It has no user and no token, as from a client that is not logged in.
    is_anonymous: bool,
}

impl Decoded {
    /// Appends a member, and leaves the others as the client has written them. None for `null`.
    fn with(&self, name: &str, value: &Value) -> Option<RegistryAuth> {
        let members = self.json.trim_end().strip_suffix('}')?.trim_end();
        let comma = if members.ends_with('{') { "" } else { "," };
        let json = format!("{members}{comma}\"{name}\":{value}}}");
        Some(RegistryAuth::new(&URL_SAFE.encode(json)))
    }
}

impl RegistryAuth {
    /// Wraps the header's text unchanged.
    pub fn new(text: &str) -> Self {
        Self(text.into())
    }

    /// Returns the login in a secret with `USER:PASSWORD`, for the repository of one image.
    pub fn of_secret(content: &[u8], image: &str) -> Option<Self> {
        let (user, password) = str::from_utf8(content).ok()?.trim().split_once(':')?;
        let json = serde_json::json!({"username": user, "password": password});
        let login = Self::new(&URL_SAFE.encode(json.to_string()));
        Some(
            login
                .or_for_image(image)
                .or_for_repositories(&[image.to_owned()]),
        )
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
        self.decode().ok()?.server
    }

    /// Binds a login that names no server to this registry, as dockerd does. Others stay as they are.
    #[must_use]
    pub fn or_for_registry(self, registry: &str) -> Self {
        let unbound = self.decode().ok().filter(|it| it.server.is_none());
        let bound = unbound.and_then(|it| it.with(SERVER, &registry.into()));
        bound.unwrap_or(self)
    }

    /// The same for the registry of an image.
    #[must_use]
    pub fn or_for_image(self, reference: &str) -> Self {
        self.or_for_registry(Parts::split(reference).domain_and_path().0)
    }

    /// Limits a login for a whole registry to the repositories of these images. Others stay as they are.
    #[must_use]
    pub fn or_for_repositories(self, images: &[String]) -> Self {
        let names = Value::from_iter(images.iter().map(|it| Parts::split(it).repository));
        let unbound = self.decode().ok().filter(|it| it.repositories.is_none());
        let bound = unbound.and_then(|it| it.with(REPOSITORIES, &names));
        bound.unwrap_or(self)
    }

    /// Returns its JSON, bound to the registry or the repositories that it names. No error quotes it.
    pub fn login(&self) -> Result<Bound<String>, &'static str> {
        let own = self.decode()?;
        let registry = own.server.as_deref().map(Destination::registry);
        let Some(repositories) = own.repositories else {
            return Ok(Bound::new(own.json, registry));
        };
        let places = repositories.iter().map(|it| Destination::of_image(it));
        let places = places.filter(|it| Some(it.clone().server()) == registry);
        Ok(Bound::new(own.json, places))
    }

    /// True if it has credentials, and they are sent for this image.
    pub fn is_for(&self, image: &str) -> bool {
        let destination = Destination::of_image(image);
        self.decode().is_ok_and(|it| !it.is_anonymous)
            && (self.login()).is_ok_and(|it| it.reveal_to(&destination).is_some())
    }

    /// Clients use both alphabets of base64, and any case in names.
    fn decode(&self) -> Result<Decoded, &'static str> {
        let text = self.0.trim().trim_end_matches('=');
        let bytes = URL_SAFE_NO_PAD.decode(text.replace('+', "-").replace('/', "_"));
        let json = String::from_utf8_lossy(&bytes.map_err(|_| "it is not base64")?).into_owned();
        let members: Option<BTreeMap<String, &RawValue>> =
            serde_json::from_str(&json).map_err(|_| "it does not hold JSON of credentials")?;
        let members = members.unwrap_or_default();
        let repositories = members.get(REPOSITORIES);
        let repositories =
            repositories.map(|it| serde_json::from_str(it.get()).unwrap_or_default());
        let server = (members.iter())
            .filter(|(name, _)| name.eq_ignore_ascii_case(SERVER))
            .filter_map(|(_, value)| serde_json::from_str::<String>(value.get()).ok())
            .find(|server| !server.is_empty());
        let is_anonymous = members.iter().all(|(name, value)| {
            name.eq_ignore_ascii_case(SERVER)
                || name == REPOSITORIES
                || ["\"\"", "null"].contains(&value.get())
        });
        Ok(Decoded {
            is_anonymous,
            json,
            server,
            repositories,
        })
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

            let images = ["a.test/app:1", "b.test/app"].map(str::to_owned);
            let narrow = bound.or_for_repositories(&images);
            let narrow = narrow.or_for_repositories(&["a.test/other".into()]);
            assert!(reaches(&narrow, "a.test/app:2"), "{json}");
            for other in ["a.test/other", "a.test/app/x", "b.test/app"] {
                assert!(!reaches(&narrow, other), "{json} {other}");
            }
        }
    }
}
