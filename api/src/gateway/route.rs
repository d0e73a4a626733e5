//! Routes: which requests a service gets, and what happens to them on their way.

use super::{Pattern, host, log_id, path, stack_log_id};
use crate::id::{PayloadId, ServiceId, TaskId};
use crate::payload::PayloadData;
use crate::subnet::Subnet;
use crate::time::Nanos;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

/// Weight of a route without that label.
pub const DEFAULT_WEIGHT: u32 = 100;
/// Routes of one service.
pub const MAX_SERVICE_ROUTES: usize = 1_000;

/// One route.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    /// Host and path, or the name of Traefik's router.
    pub name: String,
    pub rule: Rule,
    pub schemes: Schemes,
    /// Source of the certificates for its hosts; none if it needs none.
    pub tls: Option<Tls>,
    /// In the order in which a request passes them.
    pub middlewares: Vec<Arc<Middleware>>,
    /// The error is the reason why the route is disabled. It refuses its requests then, so that they
    /// reach no other route, which may lack its login.
    pub target: Result<Target, String>,
    /// Its share of the requests, if several services have the same [`Rule::Prefix`].
    pub weight: u32,
    /// Config with the body of the gateway's own responses with status 502 and 503.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error_page: Option<PayloadId>,
    /// The [identity](crate::access::identity) of its stack, if that has grants. The stack's users read an access
    /// log with only its requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stack: Option<String>,
    /// Paths that belong to others than its stack, by host or wildcard. The route does not get their requests,
    /// although its rule matches them. An empty path stands for all.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub except: BTreeMap<String, BTreeSet<String>>,
}

impl Route {
    /// Hosts that the route names, without those that it leaves to others.
    pub fn hosts(&self) -> Vec<&str> {
        match &self.rule {
            Rule::Prefix { host, .. } => vec![host],
            Rule::Traefik { matcher, .. } => {
                let mut hosts = matcher.named_hosts();
                hosts.retain(|host| !self.leaves(host, ""));
                hosts
            }
        }
    }

    /// True if the requests for a host and path belong to others.
    pub fn leaves(&self, host: &str, path: &str) -> bool {
        if self.except.is_empty() {
            return false;
        }
        let wildcard = host::wildcard(host).unwrap_or_default();
        let names = [host, wildcard.as_str(), host::ANY].into_iter();
        let mut paths = names.filter_map(|name| self.except.get(name)).flatten();
        paths.any(|above| path::is_within(path, above))
    }

    /// True if it may get requests for hosts that it does not name.
    pub fn is_unbound(&self) -> bool {
        matches!(&self.rule, Rule::Traefik { matcher, .. } if !matcher.is_bound_to_hosts())
    }

    /// Returns the access logs that get its requests for a host.
    pub fn logs(&self, host: &str) -> Logs {
        Logs {
            of_host: log_id(host),
            of_stack: self.stack.as_ref().map(|stack| stack_log_id(stack, host)),
        }
    }

    /// Returns the receivers of its requests: its service, and those that its steps ask.
    pub fn targets(&self) -> impl Iterator<Item = &Target> {
        let asked = self.middlewares.iter().filter_map(|step| match &**step {
            Middleware::ForwardAuth(auth) => Some(&auth.target),
            Middleware::Errors(errors) => Some(&errors.target),
            _ => None,
        });
        self.target.iter().chain(asked)
    }

    /// True if a request may match both routes.
    pub fn may_overlap(&self, other: &Self) -> bool {
        let meets = |own: &str| {
            (other.hosts().into_iter()).any(|it| host::covers(own, it) || host::covers(it, own))
        };
        self.is_unbound() || other.is_unbound() || self.hosts().into_iter().any(meets)
    }

    /// True if a gateway of version 0.3.0 could not serve it.
    pub fn needs_front_door(&self) -> bool {
        let is_new = |step: &Arc<Middleware>| match **step {
            Middleware::RateLimit(_) | Middleware::Errors(_) => true,
            // It would not ask the login for another service that shares the route.
            Middleware::ForwardAuth(_) => matches!(self.rule, Rule::Prefix { .. }),
            _ => false,
        };
        self.middlewares.iter().any(is_new) || self.targets().any(|target| target.is_tls)
    }

    /// Refuses all requests from now on.
    pub fn disable(&mut self, reason: String) {
        self.middlewares.clear();
        self.target = Err(reason);
    }
}

/// Ids of the access logs of a request.
#[derive(Debug, Clone, Copy)]
pub struct Logs {
    /// Administrators read this one, which has the requests of all stacks.
    pub of_host: TaskId,
    pub of_stack: Option<TaskId>,
}

/// Requests of a route.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rule {
    /// The path has whole segments and no final slash, so it is empty for all paths.
    Prefix { host: String, path: String },
    /// Tried after all prefixes, the highest priority first.
    Traefik { matcher: Matcher, priority: i64 },
}

/// Condition of a rule in Traefik's language.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Matcher {
    Host(String),
    HostRegexp(Pattern),
    Path(String),
    /// Compares characters, not segments.
    PathPrefix(String),
    PathRegexp(Pattern),
    Method(String),
    Header(String, String),
    HeaderRegexp(String, Pattern),
    ClientIp(Subnet),
    Not(Box<Matcher>),
    All(Vec<Matcher>),
    Any(Vec<Matcher>),
}

/// What rules can ask about a request.
#[derive(Clone, Copy)]
pub struct Facts<'a> {
    /// In lower case, without a port.
    pub host: &'a str,
    /// Normalized.
    pub path: &'a str,
    pub method: &'a str,
    pub client: IpAddr,
    pub headers: &'a dyn Headers,
}

/// Headers of a request.
pub trait Headers {
    /// True if a header of this name has a value that `fits`.
    fn has(&self, name: &str, fits: &dyn Fn(&str) -> bool) -> bool;
}

impl Matcher {
    pub fn matches(&self, request: &Facts<'_>) -> bool {
        let Facts { path, headers, .. } = *request;
        match self {
            Self::Host(own) => host::covers(own, request.host),
            Self::HostRegexp(pattern) => pattern.is_match(request.host),
            Self::Path(own) => own == path,
            Self::PathPrefix(own) => path.starts_with(own),
            Self::PathRegexp(pattern) => pattern.is_match(path),
            Self::Method(own) => own == request.method,
            Self::Header(name, own) => headers.has(name, &|value| value == own),
            Self::HeaderRegexp(name, own) => headers.has(name, &|value| own.is_match(value)),
            Self::ClientIp(range) => range.contains(request.client),
            Self::Not(inner) => !inner.matches(request),
            Self::All(parts) => parts.iter().all(|part| part.matches(request)),
            Self::Any(parts) => parts.iter().any(|part| part.matches(request)),
        }
    }

    pub fn named_hosts(&self) -> Vec<&str> {
        match self {
            Self::Host(host) => vec![host],
            Self::All(parts) | Self::Any(parts) => {
                parts.iter().flat_map(Self::named_hosts).collect()
            }
            _ => Vec::new(),
        }
    }

    /// True if it matches no other hosts than those that it names.
    pub fn is_bound_to_hosts(&self) -> bool {
        match self {
            Self::Host(_) => true,
            Self::All(parts) => parts.iter().any(Self::is_bound_to_hosts),
            Self::Any(parts) => parts.iter().all(Self::is_bound_to_hosts),
            _ => false,
        }
    }
}

/// Protocols over which a route is served.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Schemes {
    Http,
    /// Plain requests are redirected.
    Https,
    Both,
}

/// Source of a certificate. Of several for one host, the greatest counts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Tls {
    Internal,
    /// ACME, or the internal authority for a private name.
    Auto,
    /// Full name of a secret with the chain and the key.
    Secret(String),
}

/// Receiver of a route's requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    pub service: ServiceId,
    pub port: u16,
    /// HTTP/2 without TLS, as gRPC needs it; otherwise HTTP/1.1.
    pub is_h2c: bool,
    pub sticky: Option<Cookie>,
    /// HTTP/1.1 within TLS, without a check of the certificate.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_tls: bool,
}

/// Cookie that keeps a client at one slot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cookie {
    pub name: String,
    /// Text after the value, such as `; Path=/; HttpOnly`.
    pub attributes: String,
}

/// Step between a client and a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Middleware {
    /// Refuses clients of other addresses.
    Allow(Vec<Subnet>),
    BasicAuth(BasicAuth),
    ForwardAuth(ForwardAuth),
    /// Redirects for good. The part of the path after the prefix is appended to the URL.
    Redirect {
        prefix: String,
        url: String,
    },
    RedirectScheme {
        scheme: String,
        port: Option<u16>,
        is_permanent: bool,
    },
    /// Replaces parts of the whole URL.
    RedirectRegex {
        pattern: Pattern,
        replacement: String,
        is_permanent: bool,
    },
    /// Removes the first prefix that the path has.
    StripPrefix(Vec<String>),
    AddPrefix(String),
    ReplacePath {
        pattern: Pattern,
        replacement: String,
    },
    Headers(HeaderChanges),
    Compress,
    RateLimit(Rate),
    Errors(Errors),
}

/// Requests that one client may make.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Rate {
    /// Average time between two of them.
    pub interval: Nanos,
    /// Those that may come at once.
    pub burst: u32,
}

impl Rate {
    /// Reads `100/m` or `5/10s`. All of them may come at once.
    pub fn parse(text: &str) -> Option<Self> {
        let (count, time) = text.split_once('/')?;
        let burst: u32 = count.trim().parse().ok()?;
        let time = time.trim();
        let period = crate::values::duration(time)
            .or_else(|| crate::values::duration(&format!("1{time}")))?;
        let interval = period.checked_div(burst.into()).filter(|it| *it > 0)?;
        Some(Self { interval, burst })
    }
}

/// Service whose page replaces the body of some responses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Errors {
    /// Ranges, with both ends.
    pub statuses: Vec<(u16, u16)>,
    pub target: Target,
    /// With a query; `{status}` and `{url}` stand for those of the request.
    pub path: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BasicAuth {
    pub realm: String,
    /// Content of an [htpasswd](super::htpasswd) file.
    pub users: PayloadData,
    /// Header in which the task gets the user's name.
    pub user_header: Option<String>,
    /// The task does not get the password.
    pub hides_password: bool,
}

/// Service that is asked about each request; any answer but a success goes to the client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardAuth {
    pub target: Target,
    /// `Host` of the question, and its path with the query.
    pub authority: String,
    pub path: String,
    /// Headers of the request that the service gets; all if empty.
    pub request_headers: Vec<String>,
    /// Headers of its answer that replace those of the request.
    pub response_headers: Vec<String>,
}

impl ForwardAuth {
    /// Reads `http://SERVICE:PORT/PATH`. The error is the host if `find` knows no such service, and none
    /// for another text.
    pub fn parse(
        url: &str,
        find: impl Fn(&str) -> Option<ServiceId>,
    ) -> Result<Self, Option<&str>> {
        let rest = url.strip_prefix("http://");
        let rest = rest.filter(|it| it.bytes().all(|byte| byte.is_ascii_graphic()));
        let rest = rest.ok_or(None)?;
        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let (name, port) = authority.split_once(':').unwrap_or((authority, "80"));
        let port = port.parse().ok().filter(|_| !name.is_empty()).ok_or(None)?;
        Ok(Self {
            target: Target {
                service: find(name).ok_or(name)?,
                port,
                is_h2c: false,
                sticky: None,
                is_tls: false,
            },
            authority: authority.to_owned(),
            path: format!("/{}", path.trim_start_matches('/')),
            request_headers: Vec::new(),
            response_headers: Vec::new(),
        })
    }
}

/// Headers to set; an empty value removes one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeaderChanges {
    pub request: Vec<(String, String)>,
    pub response: Vec<(String, String)>,
    /// For responses over HTTPS only.
    pub secure_response: Vec<(String, String)>,
    /// Origins whose pages may read the responses, or `*`.
    pub origins: Vec<String>,
    /// Headers of the answer to a browser's preflight request. Without any the task answers it.
    pub preflight: Vec<(String, String)>,
    pub varies_by_origin: bool,
}
