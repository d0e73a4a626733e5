//! The steps between a client and a task (`wsw_api::gateway::route::Middleware`).

use crate::body::{self, Payload, Refusal};
use crate::compress::{self, Gzip};
use crate::error_pages::Question;
use crate::headers::{self, value};
use crate::request::Checked;
use crate::shared::Shared;
use crate::{forward, peer};
use http::header::{self, HeaderMap, HeaderValue};
use http::{Method, Request, Response, StatusCode};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::timeout;
use wsw_api::gateway::route::{BasicAuth, ForwardAuth, HeaderChanges, Middleware};

const FORBIDDEN: Refusal = Refusal(StatusCode::FORBIDDEN, "this address has no access");
const UNAUTHORIZED: Refusal = Refusal(StatusCode::UNAUTHORIZED, "a user and a password are needed");
const TOO_MANY: Refusal = Refusal(
    StatusCode::TOO_MANY_REQUESTS,
    "too many requests from this address",
);
const NO_VERDICT: Refusal = Refusal(
    StatusCode::SERVICE_UNAVAILABLE,
    "the address of the login is not valid",
);
const NO_LOGIN: Refusal = Refusal(
    StatusCode::SERVICE_UNAVAILABLE,
    "the login of this route does not answer",
);
/// Longest wait for the verdict of a login.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);

/// The response that ends a request before it reaches its task.
pub struct Answer(pub Box<Response<Payload>>);

impl From<Refusal> for Answer {
    fn from(refusal: Refusal) -> Self {
        Self(Box::new(refusal.into()))
    }
}

/// Work of a step that is left for the response.
pub enum Later<'a> {
    Headers {
        changes: &'a HeaderChanges,
        origin: Option<HeaderValue>,
        is_secure: bool,
    },
    Compress {
        is_accepted: bool,
    },
    Errors(Box<Question<'a>>),
}

/// True for a step that keeps clients out.
pub fn is_guard(step: &Middleware) -> bool {
    matches!(
        step,
        Middleware::Allow(_)
            | Middleware::BasicAuth(_)
            | Middleware::ForwardAuth(_)
            | Middleware::RateLimit(_)
    )
}

/// Passes a request through one step of the route with this name.
pub async fn pass<'a>(
    shared: &Shared,
    (route, step): (&str, &'a Middleware),
    request: &mut Checked,
) -> Result<Option<Later<'a>>, Answer> {
    let target = request.target();
    let path = target.path();
    match step {
        Middleware::Allow(networks) if networks.iter().any(|it| it.contains(request.client)) => {}
        Middleware::Allow(_) => return Err(FORBIDDEN.into()),
        Middleware::BasicAuth(auth) => basic_auth(shared, auth, request).await?,
        Middleware::ForwardAuth(auth) => forward_auth(shared, auth, request).await?,
        Middleware::RateLimit(rate) => {
            let client = (route, peer::network(request.client));
            if let Err(wait) = shared.rates.admit(client, *rate, shared.rates.now()) {
                let mut answer = Answer::from(TOO_MANY);
                let seconds = wait.as_secs() + u64::from(wait.subsec_nanos() > 0);
                answer
                    .0
                    .headers_mut()
                    .insert(header::RETRY_AFTER, seconds.into());
                return Err(answer);
            }
        }
        Middleware::Errors(errors) => {
            return Ok(Some(Later::Errors(Box::new(Question::new(
                errors, request,
            )))));
        }
        Middleware::Redirect { prefix, url } => {
            let rest = target.as_str().strip_prefix(prefix).unwrap_or_default();
            return Err(redirect(request, format!("{url}{rest}"), true));
        }
        Middleware::RedirectScheme { scheme, .. } if scheme == request.scheme() => {}
        Middleware::RedirectScheme {
            scheme,
            port,
            is_permanent,
        } => {
            return Err(to_scheme(shared, request, (scheme, *port), *is_permanent));
        }
        Middleware::RedirectRegex {
            pattern,
            replacement,
            is_permanent,
        } => {
            let authority = request.authority.to_str().unwrap_or_default();
            let url = format!("{}://{authority}{target}", request.scheme());
            if let Some(new) = pattern.replace(&url, replacement).filter(|new| *new != url) {
                return Err(redirect(request, new, *is_permanent));
            }
        }
        Middleware::StripPrefix(prefixes) => {
            if let Some(prefix) = prefixes.iter().find(|it| path.starts_with(*it)) {
                request.set_path(&path[prefix.len()..])?;
                (request.head.headers).append("x-forwarded-prefix", value(prefix.clone()));
            }
        }
        Middleware::AddPrefix(prefix) => request.set_path(&format!("{prefix}{path}"))?,
        Middleware::ReplacePath {
            pattern,
            replacement,
        } => {
            if let Some(new) = pattern.replace(path, replacement) {
                request.set_path(&new)?;
                headers::replace(
                    &mut request.head.headers,
                    "x-replaced-path",
                    [value(path.to_owned())],
                );
            }
        }
        Middleware::Headers(changes) => return change_headers(changes, request).map(Some),
        Middleware::Compress => {
            let is_accepted = compress::is_accepted(&request.head.headers);
            return Ok(Some(Later::Compress { is_accepted }));
        }
    }
    Ok(None)
}

impl Later<'_> {
    pub async fn finish(self, shared: &Shared, response: Response<Payload>) -> Response<Payload> {
        let (mut head, mut body) = response.into_parts();
        match self {
            Self::Errors(question) => {
                return Box::pin(question.ask(shared, Response::from_parts(head, body))).await;
            }
            Self::Headers {
                changes,
                origin,
                is_secure,
            } => {
                set(&mut head.headers, &changes.response);
                if is_secure {
                    set(&mut head.headers, &changes.secure_response);
                }
                allow_origin(&mut head.headers, changes, origin);
            }
            Self::Compress { is_accepted } => {
                (head.headers).append(header::VARY, HeaderValue::from_static("Accept-Encoding"));
                body = match body {
                    Payload::Stream(source) if is_accepted => {
                        Gzip::new(&mut head, source).map_or_else(Payload::Stream, Payload::Gzip)
                    }
                    other => other,
                };
            }
        }
        Response::from_parts(head, body)
    }
}

/// Redirects to the same URL with another scheme; without a port, to that of the gateway.
pub fn to_scheme(
    shared: &Shared,
    request: &Checked,
    (scheme, port): (&str, Option<u16>),
    is_permanent: bool,
) -> Answer {
    let own = (scheme == "https").then(|| shared.https_port.load(Relaxed));
    let port = match (scheme, port.or(own)) {
        ("https", Some(443)) | ("http", Some(80)) | (_, None) => String::new(),
        (_, Some(port)) => format!(":{port}"),
    };
    let url = format!("{scheme}://{}{port}{}", request.host, request.target());
    redirect(request, url, is_permanent)
}

fn redirect(request: &Checked, url: String, is_permanent: bool) -> Answer {
    let status = match (request.head.method == Method::GET, is_permanent) {
        (true, true) => StatusCode::MOVED_PERMANENTLY,
        (true, false) => StatusCode::FOUND,
        (false, true) => StatusCode::PERMANENT_REDIRECT,
        (false, false) => StatusCode::TEMPORARY_REDIRECT,
    };
    let mut response = body::text(status, String::new());
    response.headers_mut().insert(header::LOCATION, value(url));
    Answer(Box::new(response))
}

async fn basic_auth(
    shared: &Shared,
    auth: &BasicAuth,
    request: &mut Checked,
) -> Result<(), Answer> {
    let fields = &mut request.head.headers;
    let Some(user) = shared.passwords.user(&auth.users, fields).await else {
        let mut answer = Answer::from(UNAUTHORIZED);
        let challenge = value(format!("Basic realm={:?}", auth.realm));
        answer
            .0
            .headers_mut()
            .insert(header::WWW_AUTHENTICATE, challenge);
        return Err(answer);
    };
    if auth.hides_password {
        fields.remove(header::AUTHORIZATION);
    }
    if let Some(name) = &auth.user_header {
        headers::replace(fields, name, [value(user)]);
    }
    Ok(())
}

async fn forward_auth(
    shared: &Shared,
    auth: &ForwardAuth,
    request: &mut Checked,
) -> Result<(), Answer> {
    let mut question = Request::new(Payload::default());
    // The server's own `/` would answer 200 to everybody.
    *question.uri_mut() = auth.path.parse().map_err(|_| NO_VERDICT)?;
    let fields = question.headers_mut();
    fields.clone_from(&request.head.headers);
    headers::remove_if(fields, |name| {
        let is_wanted =
            auth.request_headers.is_empty() || auth.request_headers.iter().any(|it| it == name);
        ["content-length", "expect"].contains(&name)
            || !(is_wanted || name.starts_with("x-forwarded-"))
    });
    fields.insert(header::HOST, value(auth.authority.clone()));
    fields.insert("x-forwarded-method", value(request.head.method.to_string()));
    fields.insert("x-forwarded-uri", value(request.target().to_string()));
    let service = shared.table.read().service(auth.target.service).cloned();
    let receiver = (&*service.ok_or(NO_LOGIN)?, &auth.target);
    let sent = forward::send(shared, receiver, ("", None), question);
    let (mut verdict, _assignment) = (timeout(LOGIN_TIMEOUT, sent).await)
        .map_err(|_| NO_LOGIN)?
        .map_err(|Refusal(status, _)| Refusal(status, NO_LOGIN.1))?;
    if !verdict.status().is_success() {
        headers::remove_hop_by_hop(verdict.headers_mut());
        return Err(Answer(Box::new(verdict.map(Payload::Stream))));
    }
    for name in &auth.response_headers {
        let values = verdict.headers().get_all(name).iter().cloned();
        headers::replace(&mut request.head.headers, name, values);
    }
    Ok(())
}

fn change_headers<'a>(
    changes: &'a HeaderChanges,
    request: &mut Checked,
) -> Result<Later<'a>, Answer> {
    let fields = &mut request.head.headers;
    let origin = fields.get(header::ORIGIN).cloned();
    let is_preflight = request.head.method == Method::OPTIONS
        && origin.is_some()
        && fields.contains_key(header::ACCESS_CONTROL_REQUEST_METHOD);
    if is_preflight && !changes.preflight.is_empty() {
        let mut response = Response::default();
        set(response.headers_mut(), &changes.preflight);
        allow_origin(response.headers_mut(), changes, origin);
        return Err(Answer(Box::new(response)));
    }
    set(fields, &changes.request);
    Ok(Later::Headers {
        changes,
        origin,
        is_secure: request.is_secure,
    })
}

fn set(fields: &mut HeaderMap, changes: &[(String, String)]) {
    for (name, text) in changes {
        headers::replace(
            fields,
            name,
            (!text.is_empty()).then(|| value(text.clone())),
        );
    }
}

fn allow_origin(fields: &mut HeaderMap, changes: &HeaderChanges, origin: Option<HeaderValue>) {
    let fits = |own: &&String| *own == "*" || origin.as_ref().is_some_and(|it| it == *own);
    if let Some(allowed) = changes.origins.iter().find(fits) {
        fields.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, value(allowed.clone()));
    }
    if changes.varies_by_origin {
        fields.append(header::VARY, HeaderValue::from_static("Origin"));
    }
}
