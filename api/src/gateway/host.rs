//! Hosts of routes: names in lower case, wildcards for one label (`*.example.com`), IPv4 addresses.

use std::net::Ipv4Addr;

/// Stands for all hosts of a rule that names none.
pub const ANY: &str = "*";
/// Domains for which no public authority issues certificates.
const PRIVATE_DOMAINS: [&str; 7] = [
    "localhost",
    "internal",
    "local",
    "lan",
    "home",
    "home.arpa",
    "test",
];
/// Limits of DNS.
const MAX_NAME: usize = 253;
const MAX_LABEL: usize = 63;

/// Returns the host in lower case and without a final dot, or what is wrong with it.
pub fn parse(text: &str) -> Result<String, &'static str> {
    let host = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    let is_label = |label: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        (1..=MAX_LABEL).contains(&label.len()) && label.bytes().all(is_allowed)
    };
    let name = host.strip_prefix("*.").unwrap_or(&host);
    if !host.is_ascii() {
        Err("write an international name in its ASCII form (xn--)")
    } else if host.contains(':') {
        Err("leave out the scheme and the port")
    } else if host.len() > MAX_NAME || !name.split('.').all(is_label) {
        Err("use a name such as shop.example.com or *.example.com")
    } else {
        Ok(host)
    }
}

/// Returns the wildcard that covers a name.
pub fn wildcard(host: &str) -> Option<String> {
    Some(format!("*.{}", host.split_once('.')?.1))
}

/// True if a route's host stands for the host of a request.
pub fn covers(own: &str, host: &str) -> bool {
    match own.strip_prefix("*.") {
        Some(domain) => host.split_once('.').is_some_and(|(_, rest)| rest == domain),
        None => own == host,
    }
}

/// True for an address. Clients do not name one in the TLS handshake, so it has no certificate.
pub fn is_address(host: &str) -> bool {
    host.parse::<Ipv4Addr>().is_ok()
}

/// True for a name that exists in a private network only.
pub fn is_private(host: &str) -> bool {
    let is_below = |domain: &&str| {
        host.strip_suffix(domain)
            .is_some_and(|it| it.ends_with('.'))
    };
    !host.contains('.') || PRIVATE_DOMAINS.iter().any(is_below)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_normalized_or_refused() {
        assert_eq!(parse("Shop.Example.COM.").unwrap(), "shop.example.com");
        for wrong in ["", "*", "a.*.com", "a..b", "a b", "a:80", "bücher.example"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_wildcard_covers_one_label() {
        assert!(covers("*.example.com", "a.example.com"));
        assert!(!covers("*.example.com", "example.com"));
        assert!(!covers("*.example.com", "a.b.example.com"));
    }

    #[test]
    fn private_domains_are_whole_labels() {
        assert!(is_private("nas") && is_private("*.shop.localhost"));
        assert!(!is_private("internal.example.com") && !is_private("example.latest"));
    }
}
