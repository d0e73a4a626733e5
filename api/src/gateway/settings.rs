//! Settings of all gateways: the config [`CONFIG`], a YAML mapping of names to values or lists.

use super::host;
use crate::error::{Error, Result};
use crate::floating::MAX_FLOATING;
use crate::settings_file::entries;
pub(super) use crate::settings_file::list;
use crate::shim::Ranges;
use crate::subnet::Subnet;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

/// Name of the config.
pub const CONFIG: &str = "wsw-gateway";
pub const DNS_PORT: u16 = 53;
const UNKNOWN: &str = "unknown setting";
const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    pub serving: Serving,
    pub acme: Acme,
    pub traefik: Traefik,
    /// Floating addresses, each with the job that moves it, if it has one.
    pub addresses: BTreeMap<IpAddr, Option<String>>,
}

/// The part that nodes get.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Serving {
    pub http_port: Option<u16>,
    pub https_port: Option<u16>,
    /// Clients whose `X-Forwarded-*` headers are believed.
    pub trusted_proxies: Vec<Subnet>,
    pub access_log: AccessLog,
    /// Tasks get the empty segments of a path.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keeps_slashes: bool,
    /// Sources whose webhooks the gateway accepts. They come from the state, not from the config.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub webhooks: Vec<crate::id::SourceId>,
    /// Connections of trusted proxies begin with a header of the PROXY protocol.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub proxy_protocol: bool,
    /// Domains whose challenges the gateways answer in DNS, each with their own name there.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub zones: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum AccessLog {
    Off,
    /// Without query strings, which may contain credentials.
    #[default]
    On,
    WithQueries,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acme {
    /// URL of the authority.
    pub directory: String,
    pub email: Option<String>,
    /// PEM of further roots for the authority's own certificate.
    pub ca: String,
    /// Domains that are proved with DNS-01.
    pub dns: BTreeMap<String, Solver>,
    /// Recursive DNS servers in place of the machine's.
    pub resolvers: Vec<SocketAddr>,
    /// External account binding: the id of the key, and the name of the secret that has the key.
    pub key_id: Option<String>,
    pub key_secret: Option<String>,
}

/// Who publishes the records of DNS-01.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Solver {
    /// With the name of the gateways in the NS record.
    Gateways(String),
    Job(String),
}

impl Acme {
    /// Returns the name of the certificate that is ordered for a host, and who proves it with DNS-01.
    pub fn order_for(&self, host: &str) -> (String, Option<&Solver>) {
        let parents = std::iter::successors(Some(host), |it| Some(it.split_once('.')?.1));
        let found = (parents.enumerate()).find_map(|(up, it)| Some((up, it, self.dns.get(it)?)));
        match found {
            Some((0 | 1, domain, solver)) => (format!(".{domain}"), Some(solver)),
            // A job can set any record of its domain, while an NS record leads one name to the gateways.
            Some((_, _, job @ Solver::Job(_))) => (host.to_owned(), Some(job)),
            _ => (host.to_owned(), None),
        }
    }

    /// Returns who proves the certificate of this name with DNS-01.
    pub fn solver(&self, name: &str) -> Option<&Solver> {
        let (ordered, solver) = self.order_for(name.trim_start_matches('.'));
        solver.filter(|_| ordered == name)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Traefik {
    pub reads_labels: bool,
    /// Services need no `traefik.enable=true`.
    pub is_exposed_by_default: bool,
    /// Names of the entry points that stand for the two ports.
    pub http_entrypoints: Vec<String>,
    pub https_entrypoints: Vec<String>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            serving: Serving {
                http_port: Some(80),
                https_port: Some(443),
                ..Serving::default()
            },
            acme: Acme {
                directory: LETS_ENCRYPT.into(),
                email: None,
                ca: String::new(),
                dns: BTreeMap::new(),
                resolvers: Vec::new(),
                key_id: None,
                key_secret: None,
            },
            addresses: BTreeMap::new(),
            traefik: Traefik {
                reads_labels: false,
                is_exposed_by_default: false,
                http_entrypoints: list("web,http"),
                https_entrypoints: list("websecure,web-secure,https"),
            },
        }
    }
}

impl Settings {
    /// Reads the content of the config.
    pub fn parse(content: &[u8]) -> Result<Self> {
        let read = || {
            let mut settings = Self::default();
            for (name, value) in entries(content, 2)? {
                let set = settings.set(&name, value.trim());
                set.map_err(|why| format!("{name}: {why}"))?;
            }
            settings.check()?;
            Ok(settings)
        };
        read().map_err(|why: String| Error::invalid(format!("config {CONFIG}: {why}")))
    }

    fn check(&self) -> Result<(), &'static str> {
        let (serving, acme) = (&self.serving, &self.acme);
        if serving.http_port == serving.https_port {
            Err("http-port and https-port must differ")
        } else if serving.proxy_protocol && serving.trusted_proxies.is_empty() {
            Err("proxy-protocol needs trusted-proxies")
        } else if acme.key_id.is_some() != acme.key_secret.is_some() {
            Err("acme-key-id and acme-key-secret need each other")
        } else {
            Ok(())
        }
    }

    /// True if managers of version 0.3.0 could not read them.
    pub fn needs_front_door(content: &[u8]) -> bool {
        const NEW: [&str; 5] = [
            "addresses",
            "proxy-protocol",
            "acme-dns",
            "acme-resolvers",
            "acme-key-id",
        ];
        let all = entries(content, 2).unwrap_or_default();
        let mut names = all.iter().filter_map(|(name, _)| name.split('.').next());
        names.any(|name| NEW.contains(&name))
    }

    /// True if a line begins with the name of a setting.
    pub fn are_named_in(content: &[u8]) -> bool {
        let is_known = |name: &str| Self::default().set(name.trim(), "") != Err(UNKNOWN.into());
        let text = String::from_utf8_lossy(content);
        (text.lines()).any(|line| line.split([':', '=']).next().is_some_and(is_known))
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let wrong = |wanted: &str| format!("{value:?} is not valid; use {wanted}");
        let flag = || {
            value
                .to_lowercase()
                .parse()
                .map_err(|_| wrong("true or false"))
        };
        let port = || match value.parse() {
            Ok(port @ 1..) => Ok(Some(port)),
            _ if value == "off" => Ok(None),
            _ => Err(wrong("a number from 1 to 65535, or off")),
        };
        let is_word = value.bytes().all(|byte| byte.is_ascii_graphic());
        match name {
            "http-port" => self.serving.http_port = port()?,
            "https-port" => self.serving.https_port = port()?,
            "trusted-proxies" => {
                let ranges = Ranges::parse(value).map(Into::into);
                self.serving.trusted_proxies =
                    ranges.ok_or_else(|| wrong("networks such as 10.0.0.0/8"))?;
            }
            "proxy-protocol" => self.serving.proxy_protocol = flag()?,
            "addresses" => self.addresses = addresses(value)?,
            "merge-slashes" => self.serving.keeps_slashes = !flag()?,
            "access-log" => {
                self.serving.access_log = match value {
                    "on" | "true" => AccessLog::On,
                    "off" | "false" => AccessLog::Off,
                    "queries" => AccessLog::WithQueries,
                    _ => return Err(wrong("on, off or queries")),
                }
            }
            "acme-directory" if is_word && value.starts_with("https://") => {
                value.clone_into(&mut self.acme.directory);
            }
            "acme-directory" => return Err(wrong("a URL that begins with https://")),
            "acme-email" if is_word && value.contains('@') => self.acme.email = Some(value.into()),
            "acme-email" => return Err(wrong("an address such as ops@example.com")),
            "acme-ca" if value.contains("-----BEGIN CERTIFICATE-----\n") => {
                value.clone_into(&mut self.acme.ca);
            }
            "acme-ca" => return Err("use the PEM text of a certificate, in a block after |".into()),
            "acme-dns" if value.is_empty() => {}
            "acme-dns" => return Err(wrong("a line DOMAIN: self or DOMAIN: job:NAME below it")),
            _ if let Some(domain) = name.strip_prefix("acme-dns.") => {
                self.add_domain(domain, value)?
            }
            "acme-resolvers" => {
                let read = |text: &String| {
                    let bare = || Some(SocketAddr::new(text.parse().ok()?, DNS_PORT));
                    text.parse().ok().or_else(bare)
                };
                let all: Option<_> = list(value).iter().map(read).collect();
                self.acme.resolvers = all.ok_or_else(|| wrong("addresses such as 192.0.2.53"))?;
            }
            "acme-key-id" | "acme-key-secret" if value.is_empty() || !is_word => {
                return Err(wrong("one word"));
            }
            "acme-key-id" => self.acme.key_id = Some(value.into()),
            "acme-key-secret" => self.acme.key_secret = Some(value.into()),
            "traefik-labels" => self.traefik.reads_labels = flag()?,
            "traefik-exposed-by-default" => self.traefik.is_exposed_by_default = flag()?,
            "traefik-http-entrypoints" => self.traefik.http_entrypoints = list(value),
            "traefik-https-entrypoints" => self.traefik.https_entrypoints = list(value),
            _ => return Err(UNKNOWN.into()),
        }
        Ok(())
    }

    fn add_domain(&mut self, text: &str, value: &str) -> Result<(), String> {
        let name = |text: &str| match host::parse(text)? {
            name if name.starts_with('*') || host::is_address(&name) => {
                Err("use a domain such as example.com, which includes its wildcard")
            }
            name => Ok(name),
        };
        let domain = name(text)?;
        let solver = match value.split_once(':') {
            None if value == "self" => Solver::Gateways(format!("gateway.{domain}")),
            Some(("self", server)) => Solver::Gateways(name(server)?),
            Some(("job", job)) if is_service_name(job) => Solver::Job(job.into()),
            _ => {
                return Err(format!(
                    "{value:?} is not valid; use self, self:NAME or job:NAME"
                ));
            }
        };
        if let Solver::Gateways(server) = &solver {
            self.serving.zones.insert(domain.clone(), server.clone());
        }
        match self.acme.dns.insert(domain, solver) {
            Some(_) => Err("it is set twice".into()),
            None => Ok(()),
        }
    }
}

fn is_service_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    !text.is_empty() && text.bytes().all(is_allowed)
}

fn addresses(value: &str) -> Result<BTreeMap<IpAddr, Option<String>>, String> {
    let mut all = BTreeMap::new();
    for item in list(value) {
        let (text, job) = match item.split(' ').collect::<Vec<_>>()[..] {
            [address] | ["address", address] => (address, None),
            ["address", address, "job", job] | ["job", job, "address", address]
                if is_service_name(job) =>
            {
                (address, Some(job.to_owned()))
            }
            _ => {
                return Err(format!(
                    "{item:?} is not valid; use ADDRESS or {{address: ADDRESS, job: NAME}}"
                ));
            }
        };
        let is_usable = |address: &IpAddr| {
            let is_special = match address {
                IpAddr::V4(own) => own.is_broadcast() || own.is_link_local(),
                IpAddr::V6(own) => own.is_unicast_link_local() || own.to_ipv4_mapped().is_some(),
            };
            !(is_special
                || address.is_loopback()
                || address.is_unspecified()
                || address.is_multicast())
        };
        let address = text.parse().ok().filter(is_usable);
        let address = address.ok_or_else(|| {
            format!("{text:?} is not valid; use the address of one host without a prefix, such as 192.168.1.50")
        })?;
        if all.insert(address, job).is_some() {
            return Err(format!("{address} is named twice"));
        }
    }
    match all.len() > MAX_FLOATING {
        true => Err(format!("a swarm has at most {MAX_FLOATING}")),
        false => Ok(all),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn reads_yaml_and_json_as_editors_save_them() {
        for text in [
            "http-port: off\ntrusted-proxies: 10.0.0.0/8, 192.0.2.7",
            "\u{feff}# ours\r\n---\r\nhttp-port: 'off'\r\ntrusted-proxies:\r\n  - 10.0.0.0/8\r\n  - 192.0.2.7\r\n",
            r#"{"http-port": "off", "trusted-proxies": ["10.0.0.0/8", "192.0.2.7"]}"#,
        ] {
            let serving = Settings::parse(text.as_bytes()).unwrap().serving;
            assert_eq!((serving.http_port, serving.https_port), (None, Some(443)));
            assert_eq!(serving.trusted_proxies.len(), 2);
        }
        assert_eq!(Settings::parse(b"# none\n"), Ok(Settings::default()));
    }

    #[test]
    fn addresses_may_have_jobs() {
        let text = "addresses:\n  - 'fd00::50'\n  - {address: 192.0.2.1, job: a}\n  - job: b\n    address: 192.0.2.2\nhttp-port: 81";
        let all = Settings::parse(text.as_bytes()).unwrap().addresses;
        let jobs: Vec<_> = all.values().map(Option::as_deref).collect();
        assert_eq!(jobs, [Some("a"), Some("b"), None]);
    }

    #[test]
    fn a_domain_has_one_certificate_with_its_wildcard() {
        let text = "acme-dns:\n  a.org: self\n  in.a.org: job:hook";
        let acme = Settings::parse(text.as_bytes()).unwrap().acme;
        for (host, name, is_dns) in [
            ("a.org", ".a.org", true),
            ("*.a.org", ".a.org", true),
            ("x.a.org", ".a.org", true),
            ("y.x.a.org", "y.x.a.org", false),
            ("in.a.org", ".in.a.org", true),
            ("*.x.in.a.org", "*.x.in.a.org", true),
            ("ba.org", "ba.org", false),
        ] {
            assert_eq!(acme.order_for(host).0, name);
            assert_eq!(acme.solver(name).is_some(), is_dns, "{host}");
        }
        assert_eq!(acme.solver("x.a.org"), None, "it has one from before");
    }

    #[test]
    fn errors_name_the_setting_or_the_line() {
        for (text, wanted) in [
            ("http-prot: 80", "http-prot: unknown"),
            ("http-port: 443", "must differ"),
            ("https-port: 0", "https-port: \"0\""),
            ("access-log: on\naccess-log: off", "twice"),
            ("acme-directory: http://ca", "https://"),
            ("\nacme:\n  email: a@b", "acme: unknown"),
            ("acme-dns:\n  a.org:\n    job: b", "line 3"),
            ("acme-dns: [a.org]", "acme-dns: \"a.org\""),
            ("acme-dns: {'*.a.org': self}", "includes its wildcard"),
            (
                "acme-dns: {a.org: cloudflare}",
                "acme-dns.a.org: \"cloudflare\"",
            ),
            ("addresses: [192.168.1.50/24]", "without a prefix"),
            ("addresses: [127.0.0.1]", "addresses: \"127.0.0.1\""),
            ("addresses: [{address: 192.0.2.1, jobs: a}]", "job: NAME"),
            ("proxy-protocol: true", "needs trusted-proxies"),
            ("acme-key-id: a", "need each other"),
            ("traefik-labels=true", "line 1"),
            ("a\0:\0", "UTF-8"),
        ] {
            let error = Settings::parse(text.as_bytes()).unwrap_err().message;
            assert!(error.contains(wanted), "{text}: {error}");
        }
    }

    proptest! {
        #[test]
        fn no_text_panics(text in r"(http-port|acme-ca|acme-dns|addresses|job|[\[\]{}:,&*|\-a1 \n]){0,24}") {
            let _ = Settings::parse(text.as_bytes());
        }
    }
}
