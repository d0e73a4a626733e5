//! Grants: what a stack may ask of hosts, names, ports and other stacks.
//!
//! Owns: their syntax, which is that of the flags of `wsw stack grant`.

use super::{Kind, Name};
use crate::error::{Error, Result};
use crate::gateway::{host, path};
use crate::spec::Protocol;
use crate::values;
use crate::volume::settings::check_destination;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;

/// Grants of one stack. With the longest values they fit into an entry of the log.
pub const MAX_GRANTS: usize = 500;
const MAX_VALUE: usize = 1_024;

pub type Grants = BTreeSet<Grant>;

/// One grant.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Grant {
    /// Routes for a host or wildcard, or for all hosts with `*`. The path has no final slash.
    Host { host: String, path: String },
    /// Published ports with a fixed number.
    Port {
        protocol: Protocol,
        first: u16,
        last: u16,
    },
    /// A bind mount of exactly this path: a task could make one below it a symbolic link.
    Bind { path: String, is_read_only: bool },
    /// The use of an object that is not the stack's own.
    Share(Name),
    /// A place for backups. restic writes as root, and has the node's ssh keys.
    BackupTo(String),
    /// Everything else that gives a task or build control of its node.
    Privileged,
    /// A source of images. Without any such grant, all are allowed.
    Registry(String),
    /// Limit of the sum of the tasks' memory limits.
    Memory(u64),
    /// Makes a volume, store or image the stack's own. The state keeps these by their names.
    Own(Name),
    /// Connections to the metadata service of a cloud, which hands out the credentials of the node.
    Metadata,
}

impl Grant {
    /// Reads a flag of `wsw stack grant`, without its dashes, and its value.
    pub fn parse(flag: &str, value: &str) -> Result<Self> {
        let read = match flag {
            _ if value.len() > MAX_VALUE => Err(format!("use at most {MAX_VALUE} bytes")),
            _ if value.contains(char::is_control) => Err("it has a control character".into()),
            "host" => route(value),
            "port" => ports(value).ok_or_else(|| "use 5432, 53/udp or 8000-8010".into()),
            "bind" => bind(value).ok_or_else(|| "use an absolute PATH or PATH:ro".into()),
            "share" => Name::parse(value).map(Self::Share),
            "own" => Name::parse(value).and_then(|name| match name.kind.is_recorded() {
                true => Ok(Self::Own(name)),
                false => Err("use volume:NAME, store:NAME or image:NAME".into()),
            }),
            "backup-to" => check_destination(value)
                .map(|()| Self::backup_to(value))
                .map_err(str::to_owned),
            "privileged" if value.is_empty() => Ok(Self::Privileged),
            "metadata" if value.is_empty() => Ok(Self::Metadata),
            "registry" => registry(value).ok_or_else(|| "use HOST or HOST/PATH".into()),
            "memory" => values::size(value)
                .filter(|bytes| *bytes > 0)
                .map(Self::Memory)
                .ok_or_else(|| "use a size such as 4g".into()),
            _ => Err("there is no such grant".into()),
        };
        // The value is not quoted: a place for backups may contain a password.
        read.map_err(|why| Error::invalid(format!("--{flag}: {why}")))
    }

    pub fn backup_to(place: &str) -> Self {
        let trimmed = Some(place.trim_end_matches('/')).filter(|rest| !rest.is_empty());
        Self::BackupTo(trimmed.unwrap_or(place).to_owned())
    }

    pub fn bind(path: &str, is_read_only: bool) -> Self {
        let trimmed = Some(path.trim_end_matches('/')).filter(|rest| !rest.is_empty());
        Self::Bind {
            path: trimmed.unwrap_or(path).to_owned(),
            is_read_only,
        }
    }

    pub fn share(kind: impl Into<Kind>, name: &str) -> Self {
        Self::Share(Name::new(kind, name))
    }

    /// Returns its flag and its value, which [`Self::parse`] reads.
    pub fn parts(&self) -> (&'static str, String) {
        match self {
            Self::Host { host, path } => ("host", format!("{host}{path}")),
            Self::Port {
                protocol,
                first,
                last,
            } => {
                let last = (first != last).then(|| format!("-{last}"));
                let protocol =
                    (*protocol != Protocol::Tcp).then(|| format!("/{}", protocol.as_str()));
                let rest = last.into_iter().chain(protocol).collect::<String>();
                ("port", format!("{first}{rest}"))
            }
            Self::Bind { path, is_read_only } => {
                let mode = if *is_read_only { ":ro" } else { "" };
                ("bind", format!("{path}{mode}"))
            }
            Self::Share(name) => ("share", name.to_string()),
            Self::BackupTo(place) => ("backup-to", place.clone()),
            Self::Privileged => ("privileged", String::new()),
            Self::Metadata => ("metadata", String::new()),
            Self::Registry(source) => ("registry", source.clone()),
            Self::Memory(bytes) if bytes.is_multiple_of(1 << 20) => {
                ("memory", format!("{}m", bytes >> 20))
            }
            Self::Memory(bytes) => ("memory", bytes.to_string()),
            Self::Own(name) => ("own", name.to_string()),
        }
    }

    /// True if a stack with this grant needs the other one no more.
    pub fn covers(&self, other: &Self) -> bool {
        match (self, other) {
            (
                Self::Host {
                    host: own,
                    path: above,
                },
                Self::Host { host, path },
            ) => {
                (own == host::ANY || host::covers(own, host))
                    && crate::gateway::path::is_within(path, above)
            }
            (
                Self::Port {
                    protocol,
                    first,
                    last,
                },
                Self::Port {
                    protocol: wanted,
                    first: low,
                    last: high,
                },
            ) => protocol == wanted && first <= low && high <= last,
            (
                Self::Bind { path, is_read_only },
                Self::Bind {
                    path: wanted,
                    is_read_only: only_reads,
                },
            ) => path == wanted && (*only_reads || !is_read_only),
            (Self::Share(own), Self::Share(name)) => own.covers(name),
            (Self::Privileged, Self::Metadata) => true,
            _ => self == other,
        }
    }
}

/// Prints the flag as a shell reads it.
impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.parts() {
            (flag, _) if matches!(self, Self::Privileged | Self::Metadata) => write!(f, "--{flag}"),
            (flag, value) => write!(f, "--{flag} {}", quoted(&value)),
        }
    }
}

/// Returns the command that gives a stack these grants. An administrator pastes it into a shell, so the text of
/// a user never becomes a command of its own.
pub fn command<'a>(stack: &str, grants: impl IntoIterator<Item = &'a Grant>) -> String {
    let flags: String = grants
        .into_iter()
        .map(|grant| format!(" {grant}"))
        .collect();
    format!("wsw stack grant {}{flags}", quoted(stack))
}

fn quoted(word: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_-./:@".contains(c);
    match !word.is_empty() && word.chars().all(is_plain) {
        true => word.to_owned(),
        false => format!(
            "'{}'",
            word.replace(char::is_control, "?").replace('\'', r"'\''")
        ),
    }
}

fn route(text: &str) -> Result<Grant, String> {
    let (name, path) = text.split_at(text.find('/').unwrap_or(text.len()));
    let host = match name {
        host::ANY => name.to_owned(),
        name => host::parse(name)?,
    };
    let slashed = format!("{path}/");
    let path = path::normalize(&slashed).filter(|_| !path.contains(['*', '?', '#', ' ']));
    let path = path.ok_or("its path is a prefix, such as /shop")?;
    let path = path.trim_end_matches('/').to_owned();
    Ok(Grant::Host { host, path })
}

fn ports(text: &str) -> Option<Grant> {
    let (range, word) = text.split_once('/').unwrap_or((text, "tcp"));
    let mut protocols = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp].into_iter();
    let protocol = protocols.find(|protocol| protocol.as_str() == word)?;
    let (first, last) = range.split_once('-').unwrap_or((range, range));
    let (first, last) = (first.parse().ok()?, last.parse().ok()?);
    (1..=last).contains(&first).then_some(Grant::Port {
        protocol,
        first,
        last,
    })
}

fn bind(text: &str) -> Option<Grant> {
    let path = text.strip_suffix(":ro");
    let (is_read_only, path) = (
        path.is_some(),
        path.or(text.strip_suffix(":rw")).unwrap_or(text),
    );
    // The labels of a service could make a placeholder stand for any path.
    (path.starts_with('/') && !path.contains("{{")).then(|| Grant::bind(path, is_read_only))
}

fn registry(text: &str) -> Option<Grant> {
    let source = text.trim_end_matches('/');
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_-./:".contains(c);
    let is_valid = !source.is_empty() && source.chars().all(is_allowed) && !source.contains("//");
    is_valid.then(|| Grant::Registry(source.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn grant(text: &str) -> Grant {
        let (flag, value) = text.split_once(' ').unwrap_or((text, ""));
        Grant::parse(flag, value).unwrap()
    }

    #[test]
    fn a_grant_covers_only_what_it_names() {
        for (own, wanted, is_covered) in [
            ("host example.com", "host example.com/shop", true),
            ("host example.com/shop", "host example.com", false),
            ("host example.com/shop", "host example.com/shopping", false),
            ("host *.example.com", "host a.example.com", true),
            ("host *.example.com", "host *.example.com", true),
            ("host *.example.com", "host a.b.example.com", false),
            ("host a.example.com", "host *.example.com", false),
            ("host *.example.com", "host *", false),
            ("port 8000-8010", "port 8010", true),
            ("port 53", "port 53/udp", false),
            ("bind /srv", "bind /srv/:ro", true),
            ("bind /srv:ro", "bind /srv", false),
            ("bind /srv", "bind /srv/data", false),
            ("bind /srv", "bind /srv/../etc", false),
            ("privileged", "port 80", false),
            ("privileged", "metadata", true),
            ("metadata", "privileged", false),
        ] {
            assert_eq!(
                grant(own).covers(&grant(wanted)),
                is_covered,
                "{own} {wanted}"
            );
        }
    }

    #[test]
    fn bad_values_name_their_flag() {
        for (flag, value) in [
            ("host", "https://example.com"),
            ("port", "0"),
            ("port", "90-80"),
            ("bind", "data"),
            ("bind", "/{{.Service.Name}}"),
            ("share", "thing:x"),
            ("own", "secret:x"),
            ("backup-to", "backups"),
            ("registry", "https://example.com"),
            ("memory", "0"),
            ("root", ""),
        ] {
            let error = Grant::parse(flag, value).unwrap_err().message;
            assert!(error.starts_with(&format!("--{flag}: ")), "{error}");
        }
    }

    #[test]
    fn commands_quote_the_text_of_users() {
        let grants = [Grant::bind("/a'; reboot\n", true), Grant::Privileged];
        assert_eq!(
            command("shop", &grants),
            r"wsw stack grant shop --bind '/a'\''; reboot?:ro' --privileged"
        );
    }

    proptest! {
        #[test]
        fn what_is_read_is_written_back(
            flag in "host|port|bind|share|own|backup-to|registry|memory",
            value in "(volume:|/|s3:)?[a-c0-9*./:é-]{0,8}(/udp|:ro|g)?",
        ) {
            if let Ok(grant) = Grant::parse(&flag, &value) {
                let (flag, value) = grant.parts();
                prop_assert_eq!(Grant::parse(flag, &value), Ok(grant));
            }
        }
    }
}
