//! Failed requests to a registry, and docker's error texts for them.
//!
//! Owns: which failures can be retried, and the texts.
//! Invariant: no text contains credentials or a signed address.

use super::request::shown;
use reqwest::header::HeaderMap;
use reqwest::{StatusCode, Url};
use serde::Deserialize;
use std::fmt;
use std::time::Duration;
use wsw_api::runtime::Error;

/// Length of a registry's own message in an error.
const MAX_TEXT: usize = 512;

/// Body of an error response in the distribution protocol.
#[derive(Deserialize)]
struct Refusal {
    errors: Vec<Reason>,
}

#[derive(Deserialize)]
struct Reason {
    #[serde(default)]
    code: String,
    #[serde(default)]
    message: String,
}

/// One failed request.
#[derive(Debug)]
pub(crate) enum Failure {
    /// No connection: the port is closed, or TLS failed. A retry does not help if the certificate
    /// was refused.
    Unreachable { text: String, may_pass: bool },
    /// No response, or an interrupted one.
    Network(String),
    /// An error response. `url` is the address after redirects.
    Status {
        status: StatusCode,
        headers: Box<HeaderMap>,
        body: Vec<u8>,
        retry_after: Option<Duration>,
        request: String,
        url: Box<Url>,
    },
    /// A local error, or an invalid response.
    Own(Error),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Own(error)
    }
}

impl Failure {
    /// True if the same request may succeed after a pause.
    pub(crate) fn may_pass(&self) -> bool {
        match self {
            Self::Network(_) => true,
            Self::Unreachable { may_pass, .. } => *may_pass,
            Self::Status { status, .. } => {
                *status == StatusCode::TOO_MANY_REQUESTS
                    || *status == StatusCode::REQUEST_TIMEOUT
                    || (status.is_server_error() && *status != StatusCode::NOT_IMPLEMENTED)
            }
            Self::Own(_) => false,
        }
    }

    pub(crate) fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Status { retry_after, .. } => *retry_after,
            Self::Unreachable { .. } | Self::Network(_) | Self::Own(_) => None,
        }
    }

    pub(crate) fn status(&self) -> Option<StatusCode> {
        match self {
            Self::Status { status, .. } => Some(*status),
            Self::Unreachable { .. } | Self::Network(_) | Self::Own(_) => None,
        }
    }

    /// Replaces the address in the error text: if a token server refused, the registry's address is
    /// shown.
    pub(crate) fn with_address(mut self, url: &Url) -> Self {
        if let Self::Status { request, .. } = &mut self {
            *request = format!("Get {:?}", shown(url));
        }
        self
    }

    /// Returns the registry's own error code and message: `("manifest unknown", "manifest
    /// unknown")`.
    fn registry_message(&self) -> Option<(String, String)> {
        let Self::Status { body, .. } = self else {
            return None;
        };
        let refusal: Refusal = wsw_gojson::from_slice(body).ok()?;
        let first = refusal.errors.into_iter().next()?;
        Some((
            cut(&first.code).to_lowercase().replace('_', " "),
            cut(&first.message),
        ))
    }

    fn is_of_blob(&self) -> bool {
        matches!(self, Self::Status { request, .. } if request.contains("/blobs/"))
    }

    /// Converts the failure of a pull to docker's error text. `name` is the reference as the user
    /// wrote it: `app`, `app:v1`.
    pub(crate) fn of_pull(self, repository: &str, name: &str) -> Error {
        let Some(status) = self.status() else {
            return self.into();
        };
        let reported = self.registry_message();
        let cause = match &reported {
            Some((code, message)) if message.is_empty() => code.clone(),
            Some((code, message)) => format!("{code}: {message}"),
            None => format!("the registry answered {status}"),
        };
        match (
            status.as_u16(),
            reported.as_ref().map(|(code, _)| code.as_str()),
        ) {
            (_, Some("name unknown")) => {
                Error::NotThere(format!("repository {repository} not found: {cause}"))
            }
            (401 | 403, _) | (_, Some("denied" | "unauthorized")) => Error::NotThere(format!(
                "pull access denied for {repository}, repository does not exist or may require 'docker login': {cause}"
            )),
            (404, _) if self.is_of_blob() => {
                Error::NotThere(format!("{self}: blob unknown to registry"))
            }
            (404, _) => Error::NotThere(format!(
                "manifest for {name} not found: {}",
                if reported.is_some() {
                    cause
                } else {
                    "manifest unknown".into()
                }
            )),
            (429, _) => Error::Temporary(format!(
                "toomanyrequests: the registry asks to wait before {name} is pulled again ({cause})"
            )),
            _ => self.into(),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable { text, .. } | Self::Network(text) => f.write_str(text),
            Self::Own(error) => write!(f, "{error}"),
            Self::Status {
                status, request, ..
            } => match self.registry_message() {
                Some((code, message)) => write!(f, "{request}: {code}: {message}"),
                None => write!(f, "{request}: unexpected status {status}"),
            },
        }
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Own(error) => error,
            other => Self::Temporary(other.to_string()),
        }
    }
}

fn cut(text: &str) -> String {
    text.chars()
        .filter(|c| !c.is_control())
        .take(MAX_TEXT)
        .collect()
}
