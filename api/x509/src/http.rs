//! HTTP clients that choose their proxy as Go, and so Docker, does.

use reqwest::{Client, ClientBuilder, NoProxy, Proxy};

/// Hosts that no proxy could reach on this machine. It would only learn their passwords.
const LOOPBACK: &str = "localhost,127.0.0.0/8,::1";

/// Begins a client with the proxies of the environment.
#[allow(clippy::disallowed_methods)] // The environment is its subject.
pub fn http_client() -> reqwest::Result<ClientBuilder> {
    let variable = |name: &str| {
        let names = [name.to_owned(), name.to_lowercase()];
        let mut values = names.into_iter().filter_map(|it| std::env::var(it).ok());
        values.find(|value| !value.is_empty())
    };
    let direct = variable("NO_PROXY").unwrap_or_default();
    let mut builder = Client::builder().no_proxy();
    if direct.split(',').any(|host| host.trim() == "*") {
        return Ok(builder);
    }
    let direct = NoProxy::from_string(&format!("{LOOPBACK},{direct}"));
    let proxies = [
        variable("HTTP_PROXY").map(Proxy::http),
        variable("HTTPS_PROXY").map(Proxy::https),
        variable("ALL_PROXY").map(Proxy::all),
    ];
    for proxy in proxies.into_iter().flatten() {
        builder = builder.proxy(proxy?.no_proxy(direct.clone()));
    }
    Ok(builder)
}
