//! The part of the machine that a confined process can still reach.

use std::path::{Path, PathBuf};

/// What a process may do with a file, or below a directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Use {
    Read,
    /// Everything, except for devices, sockets and programs.
    Tree,
    /// Create, read, write and remove regular files.
    Files,
    /// The same without reading.
    Logs,
    /// Connect to Unix sockets.
    Sockets,
    /// Follow symbolic links to what another rule allows.
    Links,
}

impl Use {
    pub(super) fn writes(self) -> bool {
        matches!(self, Self::Tree | Self::Files | Self::Logs)
    }
}

/// What a process may do with IP sockets that it creates itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Ports {
    #[default]
    None,
    /// The same for TCP alone, so that it can send datagrams on the sockets that it is given.
    NoTcp,
    /// It binds no TCP port.
    Connect,
    Any,
}

/// Nothing by default.
#[derive(Debug, Default)]
pub struct View {
    /// All of them must exist.
    pub paths: Vec<(PathBuf, Use)>,
    pub ports: Ports,
}

impl View {
    pub fn allow(&mut self, path: impl AsRef<Path>, what: Use) {
        self.paths.push((path.as_ref().to_owned(), what));
    }

    /// Adds the files that the C library reads to resolve a name.
    pub fn allow_names(&mut self) {
        const FILES: [&str; 7] = [
            "/etc/resolv.conf",
            "/etc/hosts",
            "/etc/nsswitch.conf",
            "/etc/gai.conf",
            "/etc/host.conf",
            "/etc/services",
            "/etc/protocols",
        ];

        for file in FILES {
            let Ok(real) = Path::new(file).canonicalize() else {
                continue;
            };
            self.allow(file, Use::Read);

            // A service that keeps `resolv.conf` outside of `/etc` replaces it by renaming.
            if let Some(directory) = real.parent().filter(|_| !real.starts_with("/etc")) {
                self.allow(directory, Use::Read);
            }
        }
    }
}
