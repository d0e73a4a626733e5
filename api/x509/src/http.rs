//! HTTP clients that choose their proxy as Go, and so Docker, does.

use crate::Verifier;
use reqwest::header::{HeaderMap, RETRY_AFTER};
use reqwest::{Client, ClientBuilder, NoProxy, Proxy};
use rustls::ClientConfig;
use rustls::pki_types::{CertificateDer, pem::PemObject};
use std::sync::OnceLock;
use std::time::Duration;

/// Hosts that no proxy could reach on this machine. It would only learn their passwords.
const LOOPBACK: &str = "localhost,127.0.0.0/8,::1";

static PROXIES: OnceLock<Proxies> = OnceLock::new();

/// Proxies of this process.
#[derive(Clone, Default)]
pub struct Proxies {
    pub http: Option<String>,
    pub https: Option<String>,
    /// Hosts and networks that are reached without one.
    pub direct: Option<String>,
}

impl Proxies {
    /// Lets these take precedence over the environment. Call it before the first request.
    pub fn install(self) {
        PROXIES.get_or_init(|| self.or_of_environment());
    }

    fn or_of_environment(self) -> Self {
        Self {
            http: self.http.or_else(|| variable("HTTP_PROXY")),
            https: self.https.or_else(|| variable("HTTPS_PROXY")),
            direct: self.direct.or_else(|| variable("NO_PROXY")),
        }
    }

    fn current() -> &'static Self {
        PROXIES.get_or_init(|| Self::default().or_of_environment())
    }

    /// Returns the three settings that are in effect, without users and passwords.
    pub fn shown() -> [String; 3] {
        let own = Self::current();
        let hidden = |proxy: &Option<String>| {
            let proxy = proxy.as_deref().unwrap_or_default();
            let scheme = proxy
                .split_inclusive("://")
                .next()
                .filter(|it| it.ends_with("://") && !it.contains('@'));
            match proxy.rsplit_once('@') {
                Some((_, host)) => format!("{}xxxxx:xxxxx@{host}", scheme.unwrap_or_default()),
                None => proxy.to_owned(),
            }
        };
        [
            hidden(&own.http),
            hidden(&own.https),
            own.direct.clone().unwrap_or_default(),
        ]
    }

    /// Returns true for a text that names a proxy.
    pub fn is_valid(proxy: &str) -> bool {
        let scheme = proxy.split_once("://").map_or("http", |(scheme, _)| scheme);
        matches!(scheme, "http" | "https") && Proxy::all(proxy).is_ok()
    }
}

/// Reads an unknown scheme as `http`, as Go does. The library would bypass such a proxy.
fn with_known_scheme(proxy: &str) -> String {
    match proxy.split_once("://") {
        Some((scheme, rest))
            if !scheme.eq_ignore_ascii_case("https") && !scheme.starts_with("socks") =>
        {
            format!("http://{rest}")
        }
        _ => proxy.to_owned(),
    }
}

#[allow(clippy::disallowed_methods)] // The environment is its subject.
fn variable(name: &str) -> Option<String> {
    let names = [name.to_owned(), name.to_lowercase()];
    let mut values = names.into_iter().filter_map(|it| std::env::var(it).ok());
    values.find(|value| !value.is_empty())
}

/// Begins a client with the proxies of this process.
pub fn http_client() -> reqwest::Result<ClientBuilder> {
    client_with(Proxies::current(), variable("ALL_PROXY"))
}

/// The same with the proxies that a Go program would use as a child of this process.
pub fn http_client_of_child() -> reqwest::Result<ClientBuilder> {
    client_with(&Proxies::default().or_of_environment(), None)
}

fn client_with(own: &Proxies, for_all: Option<String>) -> reqwest::Result<ClientBuilder> {
    let direct = own.direct.as_deref().unwrap_or_default();
    let mut builder = Client::builder().no_proxy();
    if direct.split(',').any(|host| host.trim() == "*") {
        return Ok(builder);
    }
    let direct = NoProxy::from_string(&format!("{LOOPBACK},{direct}"));
    let proxies = [
        own.http.as_deref().map(with_known_scheme).map(Proxy::http),
        own.https
            .as_deref()
            .map(with_known_scheme)
            .map(Proxy::https),
        for_all.as_deref().map(with_known_scheme).map(Proxy::all),
    ];
    for proxy in proxies.into_iter().flatten() {
        builder = builder.proxy(proxy?.no_proxy(direct.clone()));
    }
    Ok(builder)
}

/// Returns the configuration of a client that trusts the roots of the machine, and those in `ca`. Blocking.
pub fn machine_client(ca: &str) -> Result<ClientConfig, rustls::Error> {
    let mut verifier = Verifier::default();
    for root in rustls_native_certs::load_native_certs().certs {
        // Some systems have roots that rustls cannot use.
        let _ = verifier.trust(root);
    }
    for root in CertificateDer::pem_slice_iter(ca.as_bytes()) {
        verifier.trust(root.map_err(|error| rustls::Error::General(error.to_string()))?)?;
    }
    crate::client(verifier, None)
}

/// Reads the header `Retry-After`: a number of seconds, or a date.
#[allow(clippy::disallowed_methods)] // The date is relative to the clock.
pub fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?;
    match text.parse() {
        Ok(seconds) => Some(Duration::from_secs(seconds)),
        // A date in the future is an error that has the time until then.
        Err(_) => Some(
            httpdate::parse_http_date(text)
                .ok()?
                .elapsed()
                .err()?
                .duration(),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistyped_proxy_is_not_bypassed() {
        assert_eq!(with_known_scheme("htp://me@proxy:1"), "http://me@proxy:1");
        for known in ["proxy:1", "https://proxy", "socks5://proxy"] {
            assert_eq!(with_known_scheme(known), known);
        }
    }
}
