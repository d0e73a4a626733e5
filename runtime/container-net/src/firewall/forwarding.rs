//! IP forwarding, and the sysctls of bridges.
//!
//! Owns: the files `forwarding-ipv4` and `forwarding-ipv6`, which record that this daemon enabled it.
//! Invariant: a node that was no router does not become one. One that was stays as it is.

use super::{Bridge, Family};
use crate::kernel::netlink::Socket;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

const SYSCTLS: &str = "/proc/sys";
const IPV6_INTERFACES: &str = "/proc/sys/net/ipv6/conf";

/// Address family that is forwarded only for the sake of containers.
pub(super) struct Guard {
    pub family: Family,
    /// Indexes of the bridges that had ports before: they lead to the host's networks.
    pub host_bridges: BTreeSet<u32>,
}

#[derive(Debug)]
pub(super) struct Forwarding(PathBuf);

impl Forwarding {
    pub fn new(directory: &Path) -> Self {
        Self(directory.to_owned())
    }

    fn record(&self, family: Family) -> PathBuf {
        self.0
            .join(family.choose("forwarding-ipv4", "forwarding-ipv6"))
    }

    /// Records which of the needed families are not forwarded yet, and returns all recorded ones.
    pub fn guards(&self, needed: &[Family]) -> io::Result<Vec<Guard>> {
        for family in needed.iter().copied() {
            if !is_enabled(family) && !self.record(family).exists() {
                let links = Socket::open()?.links()?;
                let ports = links.iter().filter(|link| link.master != 0);
                let masters: Vec<String> = ports.map(|link| link.master.to_string()).collect();
                wsw_archive::files::write_synced(
                    &self.record(family),
                    masters.join("\n").as_bytes(),
                    0o600,
                )?;
            }
        }
        let read = |family| {
            let text = fs::read_to_string(self.record(family)).ok()?;
            let host_bridges = text.lines().filter_map(|line| line.parse().ok()).collect();
            Some(Guard {
                family,
                host_bridges,
            })
        };
        Ok(Family::ALL.into_iter().filter_map(read).collect())
    }

    /// Disables forwarding again, unless another engine has a bridge that may rely on it.
    pub fn release(&self, guards: &[Guard], own: &[Bridge]) {
        for guard in guards {
            let Ok(mut links) = Socket::open().and_then(|socket| socket.links()) else {
                return;
            };
            links.retain(|link| link.is_bridge && !guard.host_bridges.contains(&link.index));
            let is_unused = links
                .iter()
                .all(|link| own.iter().any(|bridge| bridge.interface == link.name));
            if is_unused && fs::write(path(guard.family), "0").is_ok() {
                let _ = fs::remove_file(self.record(guard.family));
            }
        }
    }
}

pub(super) fn sysctl(family: Family) -> &'static str {
    family.choose("net/ipv4/ip_forward", "net/ipv6/conf/all/forwarding")
}

fn path(family: Family) -> PathBuf {
    Path::new(SYSCTLS).join(sysctl(family))
}

fn has_value(path: &Path, value: &str) -> bool {
    fs::read_to_string(path).is_ok_and(|text| text.trim() == value)
}

pub(super) fn is_enabled(family: Family) -> bool {
    !has_value(&path(family), "0")
}

/// Enables forwarding. [`is_enabled`] shows a failure.
pub(super) fn enable(family: Family) {
    if is_enabled(family) {
        return;
    }
    if family == Family::V6 {
        // With the value 1 a forwarding node ignores router advertisements and loses its default route.
        for interface in fs::read_dir(IPV6_INTERFACES)
            .into_iter()
            .flatten()
            .flatten()
        {
            let setting = interface.path().join("accept_ra");
            if interface.file_name() != "default" && has_value(&setting, "1") {
                let _ = fs::write(setting, "2");
            }
        }
    }
    let _ = fs::write(path(family), "1");
}

/// Sets the sysctls of a bridge. Returns false if it cannot have the rules of [`super::routing`].
pub(crate) fn prepare_bridge(name: &str) -> bool {
    // A container must not become the node's router.
    let _ = fs::write(format!("{IPV6_INTERFACES}/{name}/accept_ra"), "0");
    // The reverse path filter looks up the route to the container, which needs the packet's mark.
    fs::write(
        format!("{SYSCTLS}/net/ipv4/conf/{name}/src_valid_mark"),
        "1",
    )
    .is_ok()
}
