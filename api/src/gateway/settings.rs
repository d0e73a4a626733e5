//! Settings of all gateways: the config [`CONFIG`], a YAML mapping of names to values or lists.

use crate::error::{Error, Result};
use crate::settings_file::entries;
pub(super) use crate::settings_file::list;
use crate::shim::Ranges;
use crate::subnet::Subnet;
use serde::{Deserialize, Serialize};

/// Name of the config.
pub const CONFIG: &str = "wsw-gateway";
const UNKNOWN: &str = "unknown setting";
const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    pub serving: Serving,
    pub acme: Acme,
    pub traefik: Traefik,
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
            },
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
            for (name, value) in entries(content, 1)? {
                let set = settings.set(&name, value.trim());
                set.map_err(|why| format!("{name}: {why}"))?;
            }
            match (settings.serving.http_port, settings.serving.https_port) {
                (http, https) if http == https => {
                    Err("http-port and https-port must differ".into())
                }
                _ => Ok(settings),
            }
        };
        read().map_err(|why: String| Error::invalid(format!("config {CONFIG}: {why}")))
    }

    /// True if a line begins with the name of a setting.
    pub fn are_named_in(content: &[u8]) -> bool {
        let is_known = |name: &str| Self::default().set(name.trim(), "") != Err(UNKNOWN.into());
        let text = String::from_utf8_lossy(content);
        (text.lines()).any(|line| line.split([':', '=']).next().is_some_and(is_known))
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        let wrong = |wanted: &str| format!("{value:?} is not valid; use {wanted}");
        let flag = || value.parse().map_err(|_| wrong("true or false"));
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
            "traefik-labels" => self.traefik.reads_labels = flag()?,
            "traefik-exposed-by-default" => self.traefik.is_exposed_by_default = flag()?,
            "traefik-http-entrypoints" => self.traefik.http_entrypoints = list(value),
            "traefik-https-entrypoints" => self.traefik.https_entrypoints = list(value),
            _ => return Err(UNKNOWN.into()),
        }
        Ok(())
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
    fn errors_name_the_setting_or_the_line() {
        for (text, wanted) in [
            ("http-prot: 80", "http-prot: unknown"),
            ("http-port: 443", "must differ"),
            ("https-port: 0", "https-port: \"0\""),
            ("access-log: on\naccess-log: off", "twice"),
            ("acme-directory: http://ca", "https://"),
            ("\nacme:\n  email: a@b", "line 3"),
            ("traefik-labels=true", "line 1"),
            ("a\0:\0", "UTF-8"),
        ] {
            let error = Settings::parse(text.as_bytes()).unwrap_err().message;
            assert!(error.contains(wanted), "{text}: {error}");
        }
    }

    proptest! {
        #[test]
        fn no_text_panics(text in r"(http-port|acme-ca|[\[\]{}:,&*|\-a1 \n]){0,24}") {
            let _ = Settings::parse(text.as_bytes());
        }
    }
}
