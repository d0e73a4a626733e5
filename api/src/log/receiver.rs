//! Options of the log drivers that send lines to a receiver, by Docker's names.
//!
//! Options about Docker's buffers and retries are accepted without effect: lines wait in the local
//! files for as long as the receiver is away.

use super::wrong;
use crate::error::{Error, Result};
use std::collections::BTreeMap;
use std::fmt;

pub const REMOTE_DRIVERS: [&str; 5] = ["fluentd", "gelf", "journald", "loki", "syslog"];

const JOURNAL_SOCKET: &str = "/run/systemd/journal/socket";
const SYSLOG_SOCKET: &str = "/dev/log";
/// Names of the facilities 0 to 11; `local0` is 16.
const FACILITIES: [&str; 12] = [
    "kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv",
    "ftp",
];
const WITHOUT_EFFECT: [&str; 17] = [
    "fluentd-async",
    "fluentd-async-connect",
    "fluentd-async-reconnect-interval",
    "fluentd-buffer-limit",
    "fluentd-max-retries",
    "fluentd-read-timeout",
    "fluentd-retry-wait",
    "fluentd-write-timeout",
    "gelf-compression-level",
    "gelf-tcp-max-reconnect",
    "gelf-tcp-reconnect-delay",
    "loki-batch-size",
    "loki-batch-wait",
    "loki-max-backoff",
    "loki-min-backoff",
    "loki-retries",
    "loki-timeout",
];

/// Destination of a task's lines. Tasks with equal ones share a connection.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Receiver {
    pub address: Address,
    pub format: Format,
    pub tls: Tls,
}

/// Address as the node sees it: `HOST:PORT`, a path, or a URL.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Address {
    Udp(String),
    Tcp(String),
    Tls(String),
    /// A socket of either type.
    Unix(String),
    Http(String),
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Format {
    Journald,
    Syslog {
        facility: u8,
        style: SyslogStyle,
    },
    Fluentd {
        sub_second: bool,
        ack: bool,
    },
    Gelf(Compression),
    Loki {
        /// Templates of labels, by name.
        labels: BTreeMap<String, String>,
        tenant: String,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SyslogStyle {
    /// RFC 3164 without the host name.
    Local,
    Rfc3164,
    Rfc5424,
    Rfc5424Micro,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Compression {
    None,
    Gzip,
    Zlib,
}

/// Paths of PEM files on the node; empty for the system's authorities, and for no certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tls {
    pub authority: String,
    pub certificate: String,
    pub key: String,
    pub skips_verification: bool,
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Udp(host) => write!(f, "udp://{host}"),
            Self::Tcp(host) => write!(f, "tcp://{host}"),
            Self::Tls(host) => write!(f, "tls://{host}"),
            Self::Unix(path) => write!(f, "unix://{path}"),
            // Without its password.
            Self::Http(url) => {
                let (scheme, rest) = url.split_once("://").unwrap_or_default();
                let rest = rest.rsplit_once('@').map_or(rest, |(_, rest)| rest);
                write!(f, "{scheme}://{rest}")
            }
        }
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Options that are not read yet.
struct Options<'a>(&'a mut BTreeMap<String, String>);

impl Options<'_> {
    fn text(&mut self, name: &str) -> String {
        self.0.remove(name).unwrap_or_default()
    }

    fn read<T>(&mut self, name: &str, want: &str, read: impl Fn(&str) -> Option<T>) -> Result<T> {
        let value = self.text(name);
        read(&value).ok_or_else(|| wrong(name, &value, want))
    }

    fn flag(&mut self, name: &str) -> Result<bool> {
        self.read(name, "true or false", |value| {
            crate::values::boolean(&value.to_ascii_lowercase())
                .or(value.is_empty().then_some(false))
        })
    }

    fn tls(&mut self, prefix: &str, names: [&str; 4]) -> Result<Tls> {
        let [authority, certificate, key, skip] = names.map(|name| format!("{prefix}-tls-{name}"));
        Ok(Tls {
            authority: self.text(&authority),
            certificate: self.text(&certificate),
            key: self.text(&key),
            skips_verification: self.flag(&skip)?,
        })
    }
}

/// Removes the options of a driver's receiver and returns it; none for a driver without one.
pub(super) fn take(
    driver: &str,
    options: &mut BTreeMap<String, String>,
) -> Result<Option<Receiver>> {
    options.retain(|name, _| {
        let of_driver = name.split('-').next() == Some(driver) && WITHOUT_EFFECT.contains(&&**name);
        !(of_driver || driver == "loki" && matches!(name.as_str(), "no-file" | "keep-file"))
    });
    let options = &mut Options(options);
    let mut tls = Tls::default();
    let (address, format) = match driver {
        "journald" => (Address::Unix(JOURNAL_SOCKET.into()), Format::Journald),
        "syslog" => {
            tls = options.tls(driver, ["ca-cert", "cert", "key", "skip-verify"])?;
            syslog(options)?
        }
        "fluentd" => fluentd(options)?,
        "gelf" => gelf(options)?,
        "loki" => {
            let names = ["ca-file", "cert-file", "key-file", "insecure-skip-verify"];
            tls = options.tls(driver, names)?;
            loki(options)?
        }
        _ => return Ok(None),
    };
    Ok(Some(Receiver {
        address,
        format,
        tls,
    }))
}

/// Completes `HOST[:PORT]`. Without a default the port is required.
fn host(text: &str, default: Option<u16>) -> Option<String> {
    let text = text.trim_end_matches('/');
    let (name, port) = match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
        Some((name, port)) => (name, port.parse().ok()?),
        None => (text, default?),
    };
    let name = if name.is_empty() { "127.0.0.1" } else { name };
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "-_.:[]".contains(it);
    name.chars().all(is_plain).then(|| format!("{name}:{port}"))
}

fn socket(path: &str) -> Option<Address> {
    path.starts_with('/')
        .then(|| Address::Unix(path.to_owned()))
}

fn syslog(options: &mut Options<'_>) -> Result<(Address, Format)> {
    let want = "udp://, tcp:// or tcp+tls://HOST:PORT, or unix:// or unixgram://PATH";
    let address = options.read("syslog-address", want, |value| {
        match value.split_once("://") {
            None if value.is_empty() => socket(SYSLOG_SOCKET),
            Some(("udp", rest)) => host(rest, Some(514)).map(Address::Udp),
            Some(("tcp", rest)) => host(rest, Some(514)).map(Address::Tcp),
            Some(("tcp+tls", rest)) => host(rest, Some(514)).map(Address::Tls),
            Some(("unix" | "unixgram", path)) => socket(path),
            _ => None,
        }
    })?;
    let want = "a facility such as daemon or local0, or its number";
    let facility = options.read("syslog-facility", want, |value| {
        let below = |text: &str, end: u8| text.parse::<u8>().ok().filter(|it| *it < end);
        let name = if value.is_empty() { "daemon" } else { value };
        let named = (0..).zip(FACILITIES).find(|(_, known)| *known == name);
        let local = || Some(16 + below(value.strip_prefix("local")?, 8)?);
        named.map(|it| it.0).or_else(local).or(below(value, 24))
    })?;
    let want = "rfc3164, rfc5424 or rfc5424micro";
    let style = options.read("syslog-format", want, |value| match value {
        "" => Some(SyslogStyle::Local),
        "rfc3164" => Some(SyslogStyle::Rfc3164),
        "rfc5424" => Some(SyslogStyle::Rfc5424),
        "rfc5424micro" => Some(SyslogStyle::Rfc5424Micro),
        _ => None,
    })?;
    Ok((address, Format::Syslog { facility, style }))
}

fn fluentd(options: &mut Options<'_>) -> Result<(Address, Format)> {
    let want = "HOST:PORT, tls://HOST:PORT or unix://PATH";
    let address = options.read("fluentd-address", want, |value| {
        match value.split_once("://").unwrap_or(("tcp", value)) {
            ("tcp", rest) => host(rest, Some(24_224)).map(Address::Tcp),
            ("tls", rest) => host(rest, Some(24_224)).map(Address::Tls),
            ("unix", path) => socket(path),
            _ => None,
        }
    })?;
    let format = Format::Fluentd {
        sub_second: options.flag("fluentd-sub-second-precision")?,
        ack: options.flag("fluentd-request-ack")?,
    };
    Ok((address, format))
}

fn gelf(options: &mut Options<'_>) -> Result<(Address, Format)> {
    let want = "udp://HOST:PORT or tcp://HOST:PORT";
    let address = options.read("gelf-address", want, |value| {
        match value.split_once("://")? {
            ("udp", rest) => host(rest, None).map(Address::Udp),
            ("tcp", rest) => host(rest, None).map(Address::Tcp),
            _ => None,
        }
    })?;
    let is_udp = matches!(address, Address::Udp(_));
    let want = "gzip, zlib or none; TCP has no compression";
    let compression = options.read("gelf-compression-type", want, |value| match value {
        "" | "gzip" if is_udp => Some(Compression::Gzip),
        "zlib" if is_udp => Some(Compression::Zlib),
        "" | "none" => Some(Compression::None),
        _ => None,
    })?;
    Ok((address, Format::Gelf(compression)))
}

fn loki(options: &mut Options<'_>) -> Result<(Address, Format)> {
    let url = options.text("loki-url");
    let rest = url.strip_prefix("http://").or(url.strip_prefix("https://"));
    if rest.is_none_or(|rest| rest.is_empty() || rest.contains(char::is_whitespace)) {
        // The value may have a password.
        return Err(Error::invalid(
            "LogDriver.Options: loki-url: use a URL such as http://127.0.0.1:3100/loki/api/v1/push",
        ));
    }
    let labels = options.read("loki-external-labels", "NAME=VALUE[,…]", |value| {
        let value = Some(value).filter(|it| !it.is_empty());
        let pairs = value.unwrap_or("container_name={{.Name}}").split(',');
        let pairs = pairs.map(|pair| pair.split_once('=').filter(|(name, _)| !name.is_empty()));
        pairs
            .map(|pair| pair.map(|(name, value)| (name.trim().to_owned(), value.to_owned())))
            .collect()
    })?;
    let tenant = options.read("loki-tenant-id", "letters and digits", |value| {
        let is_valid = value.bytes().all(|it| it.is_ascii_graphic());
        is_valid.then(|| value.to_owned())
    })?;
    Ok((Address::Http(url), Format::Loki { labels, tenant }))
}

#[cfg(test)]
mod tests {
    use super::super::driver;
    use super::*;
    use crate::spec::LogDriver;
    use proptest::prelude::*;

    fn read(name: &str, option: &str, value: &str) -> Result<Receiver> {
        let given = LogDriver {
            name: name.into(),
            options: [(option.into(), value.into())].into(),
        };
        Ok(driver(Some(&given))?.receiver.unwrap())
    }

    #[test]
    fn addresses_have_the_defaults_of_docker() {
        for (name, option, value, shown) in [
            ("syslog", "tag", "a", "unix:///dev/log"),
            ("syslog", "syslog-address", "udp://logs", "udp://logs:514"),
            (
                "syslog",
                "syslog-address",
                "tcp+tls://[::1]",
                "tls://[::1]:514",
            ),
            ("fluentd", "fluentd-async", "true", "tcp://127.0.0.1:24224"),
            ("fluentd", "fluentd-address", ":9", "tcp://127.0.0.1:9"),
            ("gelf", "gelf-address", "tcp://a:1", "tcp://a:1"),
            (
                "loki",
                "loki-url",
                "https://me:secret@a/push",
                "https://a/push",
            ),
        ] {
            assert_eq!(
                read(name, option, value).unwrap().address.to_string(),
                shown
            );
        }
    }

    #[test]
    fn bad_options_are_refused_by_name() {
        for (name, option, value, named) in [
            ("syslog", "syslog-facility", "local8", "syslog-facility"),
            ("syslog", "syslog-address", "logs:514", "syslog-address"),
            ("syslog", "fluentd-async", "true", "fluentd-async"),
            ("gelf", "gelf-address", "udp://a", "gelf-address"),
            ("gelf", "tag", "a", "gelf-address"),
            ("loki", "loki-url", "me:secret@a", "loki-url"),
        ] {
            let error = read(name, option, value).unwrap_err().message;
            assert!(
                error.contains(named) && !error.contains("secret"),
                "{error}"
            );
        }
    }

    proptest! {
        #[test]
        fn an_address_is_refused_or_has_a_port(rest in "[a-z0-9:/\\[\\]é .]{0,10}") {
            if let Ok(receiver) = read("syslog", "syslog-address", &format!("tcp://{rest}")) {
                let shown = receiver.address.to_string();
                prop_assert!(shown.rsplit(':').next().unwrap().parse::<u16>().is_ok());
            }
        }
    }
}
