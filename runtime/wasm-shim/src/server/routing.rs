//! Choice of an application's component for a request, and the headers in which Spin describes it.
//!
//! Invariant: values that the client sent in these headers never reach the guest.

use http::{HeaderName, HeaderValue, Request, Response, StatusCode, header};
use std::net::SocketAddr;
use wsw_api::application::{
    Application,
    routes::{self, FixedResponse, Match, Route, Target},
};

/// End of the host names under which components call each other.
pub const INTERNAL_DOMAIN: &str = ".spin.internal";
/// Path that Spin answers itself, for probes.
const HEALTH: &str = "/.well-known/spin/health";
const PARAMETER: &str = "spin-path-match-";

/// Sender of a request.
#[derive(Clone, Copy)]
pub struct Origin {
    pub address: SocketAddr,
    /// The client has used TLS up to a trusted proxy.
    pub is_secure: bool,
}

/// Returns the position of the component for a request, or the response if there is none.
pub fn route<B>(
    application: &Application,
    request: &mut Request<B>,
    origin: Origin,
) -> Result<usize, Box<Response<String>>> {
    let uri = request.uri().clone();
    if uri.path() == HEALTH {
        return Err(plain(StatusCode::OK, "OK"));
    }
    let Some(found) = routes::find(&application.routes, uri.path()) else {
        return Err(plain(
            StatusCode::NOT_FOUND,
            "no route of the application has this path\n",
        ));
    };
    match &found.route.target {
        Target::Fixed(response) => Err(fixed(response)),
        Target::Component(position) => {
            describe(request, &found, origin);
            Ok(*position as usize)
        }
    }
}

/// The same for a client, which must not pass for a component.
pub fn route_of_client<B>(
    application: &Application,
    request: &mut Request<B>,
    origin: Origin,
) -> Result<usize, Box<Response<String>>> {
    let name = host(request).split(':').next().unwrap_or_default();
    if name
        .to_ascii_lowercase()
        .trim_end_matches('.')
        .ends_with(INTERNAL_DOMAIN)
    {
        return Err(plain(
            StatusCode::BAD_REQUEST,
            "this host is for the application's own calls\n",
        ));
    }
    route(application, request, origin)
}

/// Describes a request that names its component, as if that had the route `/...`.
pub fn describe_direct<B>(request: &mut Request<B>, origin: Origin) {
    let (uri, pattern, target) = (request.uri().clone(), "/...".into(), Target::Component(0));
    let found = Match {
        route: &Route { pattern, target },
        parameters: Vec::new(),
        rest: uri.path(),
    };
    describe(request, &found, origin);
}

/// Returns the host that a request names.
fn host<B>(request: &Request<B>) -> &str {
    let of_header = || request.headers().get(header::HOST)?.to_str().ok();
    let authority = request.uri().authority().map(|it| it.as_str());
    authority.or_else(of_header).unwrap_or("localhost")
}

fn describe<B>(request: &mut Request<B>, found: &Match<'_>, origin: Origin) {
    let scheme = if origin.is_secure { "https" } else { "http" };
    let target = request.uri().path_and_query().map_or("/", |it| it.as_str());
    let url = format!("{scheme}://{}{target}", host(request));
    let headers = request.headers_mut();
    let forged = headers
        .keys()
        .filter(|name| name.as_str().starts_with(PARAMETER));
    for name in forged.cloned().collect::<Vec<_>>() {
        headers.remove(name);
    }
    let mut set = |name: HeaderName, value: &str| match HeaderValue::from_str(value) {
        Ok(value) => drop(headers.insert(name, value)),
        Err(_) => drop(headers.remove(name)),
    };
    for (name, value) in [
        ("spin-full-url", url.as_str()),
        ("spin-path-info", found.rest),
        ("spin-matched-route", &found.route.pattern),
        ("spin-raw-component-route", &found.route.pattern),
        ("spin-component-route", found.route.prefix()),
        ("spin-base-path", "/"),
        ("spin-client-addr", &origin.address.to_string()),
    ] {
        set(HeaderName::from_static(name), value);
    }
    for (name, value) in &found.parameters {
        if let Ok(name) = HeaderName::try_from(format!("{PARAMETER}{}", name.replace('_', "-"))) {
            set(name, value);
        }
    }
}

fn plain(status: StatusCode, text: &str) -> Box<Response<String>> {
    let mut response = Response::new(text.to_owned());
    *response.status_mut() = status;
    let plain = HeaderValue::from_static("text/plain");
    response.headers_mut().insert(header::CONTENT_TYPE, plain);
    Box::new(response)
}

fn fixed(response: &FixedResponse) -> Box<Response<String>> {
    // The server frames the body itself.
    let frames = |name: &str| {
        ["content-length", "transfer-encoding"]
            .iter()
            .any(|it| it.eq_ignore_ascii_case(name))
    };
    let headers = response.headers.iter().filter(|(name, _)| !frames(name));
    let builder = Response::builder().status(response.status);
    let builder = headers.fold(builder, |builder, (name, value)| {
        builder.header(name, value)
    });
    builder.body(response.body.clone()).map_or_else(
        |_| {
            plain(
                StatusCode::INTERNAL_SERVER_ERROR,
                "a header of the static_response is not valid\n",
            )
        },
        Box::new,
    )
}
