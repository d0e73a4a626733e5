//! Request as seen by a handler: name from the path, query, version and body.
//!
//! Owns: parsing of query parameters and bodies, with their limits and error messages. Never:
//! routes.

use crate::access::Client;
use crate::audit::Trail;
use crate::backend::Backend;
use crate::error::ApiError;
use crate::filters::Filters;
use crate::lookup::Lookup;
use crate::negotiate::ApiVersion;
use crate::picture::feed::Feed;
use axum::body::{Body, BodyDataStream};
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, StatusCode, header};
use http_body::Body as _;
use http_body_util::{BodyExt, Limited};
use hyper::upgrade::OnUpgrade;
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use std::cell::RefCell;
use std::sync::Arc;
use wsw_api::access::User;
use wsw_api::control::Write;
use wsw_api::entry::Outcome;
use wsw_api::registry::RegistryAuth;
use wsw_api::standalone::LocalNetwork;
use wsw_api::{TaskId, Time};
use wsw_planner::Store;

/// Maximum size of a JSON body: the largest spec that fits into a Raft entry.
pub const MAX_JSON_BYTES: usize = 1024 * 1024;

/// Request.
pub struct Call {
    pub backend: Arc<dyn Backend>,
    /// Picture of the cluster that live views share.
    pub picture: Arc<Feed>,
    pub client: Client,
    /// The user of the client, once the request is admitted.
    pub user: Option<Arc<User>>,
    pub trail: Arc<Trail>,
    /// The task that the name stands for, if the router knows it: a container is not looked up then.
    pub task: Option<TaskId>,
    pub version: ApiVersion,
    /// Variable part of the path, decoded; empty when the route has none.
    pub name: String,
    pub query: Query,
    pub headers: HeaderMap,
    /// The mutex is never locked. It makes `Call` `Sync`, so that handlers can hold a reference
    /// across an await.
    pub body: Mutex<Body>,
    /// Connection, for routes that take it over.
    pub upgrade: Option<OnUpgrade>,
}

/// Query parameters in their original order.
#[derive(Debug, Clone, Default)]
pub struct Query(pub Vec<(String, String)>);

impl Query {
    /// Returns the first value of a parameter.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0
            .iter()
            .find(|(key, _)| key == name)
            .map(|(_, value)| value.as_str())
    }

    /// Returns all values of a parameter.
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let named = self.0.iter().filter(move |(key, _)| key == name);
        named.map(|(_, value)| value.as_str())
    }

    /// Returns the parameters as a part of a path.
    pub fn encode(&self) -> String {
        let escape =
            |text| percent_encoding::utf8_percent_encode(text, percent_encoding::NON_ALPHANUMERIC);
        let pairs = self
            .0
            .iter()
            .map(|(name, value)| format!("{}={}", escape(name), escape(value)));
        pairs.collect::<Vec<_>>().join("&")
    }

    /// Parses a boolean like moby's `BoolValue`: everything except these words is true.
    pub fn flag(&self, name: &str) -> bool {
        let value = self
            .get(name)
            .unwrap_or_default()
            .trim()
            .to_ascii_lowercase();
        !matches!(value.as_str(), "" | "0" | "no" | "false" | "none")
    }

    /// Parses `filters` and refuses keys that the route does not support.
    pub fn filters(&self, known: &[&str]) -> Result<Filters, ApiError> {
        Filters::parse(self.get("filters"), known)
    }

    /// Returns the object version that an update refers to.
    pub fn version(&self, what: &str) -> Result<u64, ApiError> {
        let text = self.get("version").unwrap_or_default();
        text.parse().map_err(|_| {
            ApiError::invalid(format!(
                "invalid {what} version '{text}': the version of the object to update is needed"
            ))
        })
    }

    /// Parses a time as sent by docker's client: Unix seconds with up to nine decimal places.
    pub fn time(&self, name: &str) -> Result<Option<Time>, ApiError> {
        let text = self.get(name).unwrap_or_default();
        if text.is_empty() {
            return Ok(None);
        }
        crate::time::parse_unix(text).map(Some).ok_or_else(|| {
            ApiError::invalid(format!(
                "invalid value for \"{name}\": {text:?}: use Unix seconds, such as 1700000000.5"
            ))
        })
    }
}

/// Header with which a client accepts a possibly stale state, which this manager can return without
/// a leader.
const READ: &str = "wsw-read";
const STALE: &str = "stale";

impl Call {
    /// Returns the user, if it may see only some stacks.
    pub fn restricted(&self) -> Option<&User> {
        self.user.as_deref().filter(|user| !user.is_admin())
    }

    /// Returns the client's permission to ask the registry of an image.
    pub async fn lookup(
        &self,
        image: &str,
        login: Option<RegistryAuth>,
    ) -> wsw_api::Result<Lookup> {
        let Some(user) = self.restricted() else {
            return Lookup::permit(None, image, false, login);
        };
        let whole = self.backend.view().await?;
        let is_local = (self.backend.image(image).await).is_ok_and(|it| it.is_own());
        Lookup::permit(Some((user, &whole)), image, is_local, login)
    }

    fn seen(&self, whole: Store) -> Store {
        match self.restricted() {
            Some(user) => whole.seen_by(user),
            None => whole,
        }
    }

    /// Returns the client's part of the cluster's state, for a response. Fails without a leader, unless the client
    /// accepts a stale state.
    pub async fn view(&self) -> Result<Store, ApiError> {
        let read = if self.takes_stale()? {
            self.backend.known().await
        } else {
            self.backend.view().await
        };
        Ok(self.seen(read?))
    }

    /// Returns the same part of this node's copy, which may be stale.
    pub async fn known(&self) -> wsw_api::Result<Store> {
        Ok(self.seen(self.backend.known().await?))
    }

    /// Returns the networks of this node that the client may see.
    pub fn local_networks(&self) -> Vec<LocalNetwork> {
        match self.restricted() {
            Some(_) => Vec::new(),
            None => self.backend.local_networks(),
        }
    }

    /// Adds the user to a write, so that the planner decides whether it may make it.
    pub fn as_user(&self, write: Write) -> Write {
        match &self.user {
            None => write,
            Some(user) => Write::AsUser {
                user: user.id,
                write: Box::new(write),
            },
        }
    }

    /// Makes a write as the client, after the request's line in the audit log.
    pub async fn write(&self, write: Write) -> wsw_api::Result<Outcome> {
        self.trail.begin().await?;
        self.backend.write(self.as_user(write)).await
    }

    /// Returns true when the client accepts a stale state.
    pub fn takes_stale(&self) -> Result<bool, ApiError> {
        match self.headers.get(READ).map(|value| value.as_bytes()) {
            None => Ok(false),
            Some(wanted) if wanted == STALE.as_bytes() => Ok(true),
            Some(other) => Err(ApiError::invalid(format!(
                "invalid header Wsw-Read: {:?}: the only value is \"stale\"",
                String::from_utf8_lossy(other)
            ))),
        }
    }

    /// Parses the JSON body. A value of the wrong type is refused with the path of its field, a
    /// body above the limit without reading all of it.
    pub async fn json<T: DeserializeOwned>(&mut self) -> Result<T, ApiError> {
        self.json_within(MAX_JSON_BYTES).await
    }

    /// Parses the JSON body with a size limit of its own.
    pub async fn json_within<T: DeserializeOwned>(&mut self, limit: usize) -> Result<T, ApiError> {
        let bytes = self.bytes(limit).await?;
        self.check_content_type()?;
        if bytes.is_empty() {
            return Err(ApiError::invalid(
                "invalid JSON: got EOF while reading request body",
            ));
        }
        parse(&bytes)
    }

    /// Parses a JSON object that may be missing or `null`.
    pub async fn optional_json<T: DeserializeOwned>(&mut self) -> Result<Option<T>, ApiError> {
        let bytes = self.bytes(MAX_JSON_BYTES).await?;
        if bytes.iter().all(u8::is_ascii_whitespace) {
            return Ok(None);
        }
        self.check_content_type()?;
        parse(&bytes)
    }

    fn take_body(&mut self) -> Body {
        std::mem::take(self.body.get_mut())
    }

    /// Reads the whole body, up to a size limit.
    pub async fn bytes(&mut self, limit: usize) -> Result<bytes::Bytes, ApiError> {
        let body = self.take_body();
        if body.size_hint().lower() > limit as u64 {
            return Err(ApiError::too_large(limit));
        }
        match Limited::new(body, limit).collect().await {
            Ok(collected) => Ok(collected.to_bytes()),
            Err(error) if error.is::<http_body_util::LengthLimitError>() => {
                Err(ApiError::too_large(limit))
            }
            Err(error) => Err(ApiError::invalid(format!(
                "request body could not be read: {error}"
            ))),
        }
    }

    fn check_content_type(&self) -> Result<(), ApiError> {
        let given = self
            .headers
            .get(header::CONTENT_TYPE)
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default();
        let kind = given.split(';').next().unwrap_or_default().trim();
        if kind.is_empty() || kind.eq_ignore_ascii_case("application/json") {
            return Ok(());
        }
        Err(ApiError::invalid(format!(
            "unsupported Content-Type header ({given}): must be 'application/json'"
        )))
    }

    /// Returns the body as a stream without a size limit.
    pub fn stream(&mut self) -> BodyDataStream {
        self.take_body().into_data_stream()
    }
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    wsw_gojson::from_slice(body).map_err(|error| match error {
        wsw_gojson::Error::Trailing(_) => ApiError::invalid("unexpected content after JSON"),
        error => ApiError::invalid(format!("invalid JSON: {error}")),
    })
}

/// Creates a JSON response.
pub fn json(status: StatusCode, value: &impl Serialize) -> Result<Response, ApiError> {
    let mut body = serde_json::to_vec(value).map_err(|error| {
        wsw_api::Error::internal(format!("answer could not be encoded: {error}"))
    })?;
    body.push(b'\n');
    Ok((status, [(header::CONTENT_TYPE, "application/json")], body).into_response())
}

/// Creates a JSON response with status 200.
pub fn ok(value: &impl Serialize) -> Result<Response, ApiError> {
    json(StatusCode::OK, value)
}

/// The same for a long list, of which only one converted object is in memory at a time.
pub fn list(objects: impl Iterator<Item: Serialize>) -> Result<Response, ApiError> {
    struct Lazy<I>(RefCell<I>);
    impl<I: Iterator<Item: Serialize>> Serialize for Lazy<I> {
        fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            serializer.collect_seq(&mut *self.0.borrow_mut())
        }
    }
    ok(&Lazy(RefCell::new(objects)))
}

/// Creates an empty response with status 200.
pub fn empty() -> Result<Response, ApiError> {
    Ok(StatusCode::OK.into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(name: &str, value: &str) -> Query {
        Query(vec![(name.into(), value.into())])
    }

    #[test]
    fn parses_times_as_unix_seconds() {
        assert_eq!(
            query("since", "1700000000.5").time("since").unwrap(),
            Some(Time(1_700_000_000_500_000_000))
        );
        assert_eq!(
            query("since", "1700000000.000000001")
                .time("since")
                .unwrap(),
            Some(Time(1_700_000_000_000_000_001))
        );
        assert_eq!(
            (
                query("since", "0").time("since").unwrap(),
                query("since", "").time("since").unwrap()
            ),
            (Some(Time(0)), None)
        );
        for bad in ["yesterday", "-1", "1.x", ".", "1.é23456789"] {
            assert!(
                query("since", bad)
                    .time("since")
                    .unwrap_err()
                    .message
                    .contains("since"),
                "{bad}"
            );
        }
    }

    #[test]
    fn parses_flags_like_go() {
        assert!(query("force", "1").flag("force") && query("force", "True").flag("force"));
        assert!(
            !query("force", "false").flag("force")
                && !query("force", "").flag("force")
                && !query("x", "1").flag("force")
        );
    }
}
