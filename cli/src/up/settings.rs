//! Settings of `wsw up`, kept for the next `wsw up` with the same socket.
//!
//! Owns: the file, and the precedence of flags, kept settings and defaults.
//! Invariants: a setting changes only through its flag; a file of another user is never used.

use std::{
    collections::BTreeMap,
    fs::{DirBuilder, OpenOptions},
    io::{ErrorKind, Read},
    net::{Ipv4Addr, SocketAddr},
    os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
};
use wsw_archive::{AtomicFile, Durability};

use serde::{Deserialize, Serialize};

use super::UP;
use crate::{args::Matches, connect::default_socket, errors::Error};
use wsw_settings::{DEFAULT_PORT, Paths, default_data_root};

/// Flags with paths, stored as absolute ones: the next `up` may run in another directory.
const PATHS: [&str; 3] = ["data-root", "exec-root", "pidfile"];
/// Name of the file in the default data root, and its suffix beside another socket.
const FILE: &str = "up.json";
/// Size limit of the file: it has six settings, and paths are at most 4,096 bytes long.
const MAX_FILE: u64 = 64 << 10;

/// Values by the names of their flags; missing ones have their defaults.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Settings(BTreeMap<String, String>);

impl Settings {
    /// Reads the flags of the command line.
    pub fn given(matches: &Matches) -> Result<Self, Error> {
        let mut given = BTreeMap::new();
        for flag in UP {
            let Some(text) = matches.text(flag.long) else {
                continue;
            };
            let value = match PATHS.contains(&flag.long) {
                true => std::path::absolute(text)?.to_string_lossy().into_owned(),
                false => text.to_owned(),
            };
            given.insert(flag.long.to_owned(), value);
        }
        Ok(Self(given))
    }

    /// Reads the settings of earlier calls for this socket.
    pub fn kept(socket: &Path) -> Result<Self, Error> {
        let path = file(socket)?;
        let failed = |what: &dyn std::fmt::Display| {
            Error::Plain(format!(
                "the settings of the last wsw up ({}) cannot be used: {what}; correct or remove the file",
                path.display()
            ))
        };
        let opened = OpenOptions::new()
            .read(true)
            .custom_flags(rustix::fs::OFlags::NOFOLLOW.bits().cast_signed())
            .open(&path);
        let opened = match opened {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self::default()),
            other => other.map_err(|error| failed(&error))?,
        };
        if opened.metadata()?.uid() != rustix::process::geteuid().as_raw() {
            return Err(failed(&"it belongs to another user"));
        }
        let mut text = String::new();
        opened.take(MAX_FILE).read_to_string(&mut text)?;
        serde_json::from_str(&text).map_err(|error| failed(&error))
    }

    /// Adds the values of the daemon's configuration file for the settings that are missing.
    pub fn with_configured(&self) -> Result<Self, Error> {
        let file =
            wsw_settings::parse(&[]).map_err(|error| Error::plain(error.to_string().trim_end()))?;
        let text = |path: Option<PathBuf>| path.map(|path| path.display().to_string());
        let configured = [
            ("data-root", text(file.data_root)),
            ("exec-root", text(file.exec_root)),
            ("pidfile", text(file.pidfile)),
            ("log-level", Some(file.log_level)),
            ("listen-addr", file.listen_addr),
            ("advertise-addr", file.advertise_addr),
        ];
        let set = configured
            .into_iter()
            .filter_map(|(flag, value)| Some((flag.to_owned(), value?)));
        Ok(Self(set.chain(self.0.clone()).collect()))
    }

    /// Stores the settings for the next call.
    pub fn keep(&self, socket: &Path) -> Result<(), Error> {
        let path = file(socket)?;
        let write = || -> std::io::Result<()> {
            if let Some(directory) = path.parent() {
                DirBuilder::new()
                    .recursive(true)
                    .mode(0o700)
                    .create(directory)?;
            }
            let temporary = path.with_extension(format!("{}.tmp", std::process::id()));
            let json = serde_json::to_vec_pretty(self)?;
            AtomicFile::create_new(temporary, 0o600)?.write_to(&path, &json, Durability::Content)
        };
        write().map_err(|error| {
            Error::Plain(format!(
                "the settings of wsw up cannot be kept in {}: {error}",
                path.display()
            ))
        })
    }

    /// Applies the flags of this call.
    pub fn changed(&self, given: &Self) -> Result<Self, Error> {
        let differs = |flag: &str| given.get(flag).is_some() && given.get(flag) != self.get(flag);
        if let Some(advertised) = self
            .get("advertise-addr")
            .filter(|_| differs("listen-addr") && given.get("advertise-addr").is_none())
        {
            return Err(Error::Plain(format!(
                "--listen-addr: this node advertises {advertised}; say with --advertise-addr which address others reach it at from now on"
            )));
        }
        let mut all = self.0.clone();
        all.extend(given.0.clone());
        Ok(Self(all))
    }

    pub fn get(&self, flag: &str) -> Option<&str> {
        self.0.get(flag).map(String::as_str)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0
            .iter()
            .map(|(flag, value)| (flag.as_str(), value.as_str()))
    }

    /// Returns the files and directories of a daemon that listens at `host`.
    pub fn paths(&self, host: &str) -> Result<Paths, Error> {
        let path = |flag: &str| self.get(flag).map(PathBuf::from);
        Paths::resolve(
            Some(host),
            path("data-root"),
            path("exec-root"),
            path("pidfile"),
        )
        .map_err(|error| Error::Plain(format!("{error:#}")))
    }

    /// Returns the listen and advertise addresses. By default, only this machine can connect.
    pub fn addresses(&self) -> (String, String) {
        let given = self.get("advertise-addr");
        let local = SocketAddr::from((Ipv4Addr::LOCALHOST, DEFAULT_PORT)).to_string();
        let listen = match (self.get("listen-addr"), given) {
            (Some(listen), _) => listen.to_owned(),
            (None, Some(advertised)) if !is_loopback(advertised) => {
                SocketAddr::from((Ipv4Addr::UNSPECIFIED, DEFAULT_PORT)).to_string()
            }
            (None, _) => local,
        };
        let advertise = match (given, listen.parse::<SocketAddr>()) {
            (Some(given), _) => given.to_owned(),
            (None, Ok(address)) if address.ip().is_unspecified() => {
                SocketAddr::from((Ipv4Addr::LOCALHOST, address.port())).to_string()
            }
            (None, _) => listen.clone(),
        };
        (listen, advertise)
    }
}

fn is_loopback(text: &str) -> bool {
    let ip = text
        .parse::<SocketAddr>()
        .map(|address| address.ip())
        .or_else(|_| text.parse());
    ip.map_or(text == "lo" || text.starts_with("lo:"), |ip| {
        ip.is_loopback()
    })
}

/// Returns the path of the file: in the default data root for the default socket, so that it is
/// found without flags after a reboot; otherwise beside the socket.
fn file(socket: &Path) -> Result<PathBuf, Error> {
    if default_socket().is_ok_and(|default| default == socket) {
        return default_data_root()
            .map(|root| root.join(FILE))
            .map_err(|error| Error::Plain(format!("{error:#}")));
    }
    let mut name = socket.as_os_str().to_owned();
    name.push(format!(".{FILE}"));
    Ok(name.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(pairs: &[(&str, &str)]) -> Settings {
        Settings(
            pairs
                .iter()
                .map(|(flag, value)| ((*flag).to_owned(), (*value).to_owned()))
                .collect(),
        )
    }

    #[test]
    fn a_flag_changes_only_its_setting() {
        let kept = settings(&[
            ("listen-addr", "0.0.0.0:2377"),
            ("advertise-addr", "192.0.2.7"),
            ("log-level", "warn"),
        ]);
        assert_eq!(kept.changed(&Settings::default()).unwrap(), kept);
        let changed = kept.changed(&settings(&[("log-level", "debug")])).unwrap();
        assert_eq!(
            (changed.get("log-level"), changed.get("advertise-addr")),
            (Some("debug"), Some("192.0.2.7"))
        );
        assert_eq!(
            kept.changed(&settings(&[("listen-addr", "0.0.0.0:2377")]))
                .unwrap(),
            kept
        );
        let refused = kept
            .changed(&settings(&[("listen-addr", "127.0.0.1:2377")]))
            .unwrap_err()
            .to_string();
        assert!(
            refused.contains("--advertise-addr") && refused.contains("192.0.2.7"),
            "{refused}"
        );
    }

    #[test]
    fn listens_on_loopback_by_default() {
        let addresses = |pairs: &[(&str, &str)]| settings(pairs).addresses();
        let both = |listen: &str, advertise: &str| (listen.to_owned(), advertise.to_owned());
        assert_eq!(addresses(&[]), both("127.0.0.1:2377", "127.0.0.1:2377"));
        assert_eq!(
            addresses(&[("listen-addr", "0.0.0.0:9")]),
            both("0.0.0.0:9", "127.0.0.1:9")
        );
        assert_eq!(
            addresses(&[("listen-addr", "192.0.2.7:9")]),
            both("192.0.2.7:9", "192.0.2.7:9")
        );
        assert_eq!(
            addresses(&[("advertise-addr", "192.0.2.7")]),
            both("0.0.0.0:2377", "192.0.2.7")
        );
        assert_eq!(
            addresses(&[("advertise-addr", "lo")]),
            both("127.0.0.1:2377", "lo")
        );
    }

    #[test]
    fn keeps_settings_beside_the_socket() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("s");
        assert_eq!(Settings::kept(&socket).unwrap(), Settings::default());
        let some = settings(&[("data-root", "/big")]);
        some.keep(&socket).unwrap();
        assert_eq!(Settings::kept(&socket).unwrap(), some);
        std::fs::write(directory.path().join("s.up.json"), "{").unwrap();
        assert!(
            Settings::kept(&socket)
                .unwrap_err()
                .to_string()
                .contains("s.up.json")
        );
    }
}
