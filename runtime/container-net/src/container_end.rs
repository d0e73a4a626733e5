//! The container's end of an interface, in every kind of network: its name, its kernel parameters, and
//! whether it has IPv6.
//!
//! Invariant: the kernel says whether an interface has IPv6. Settings turn it off in too many ways.

use crate::kernel::netlink::Socket;
use crate::kernel::{container_interface, namespace, tables};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::Ipv6Addr;
use std::path::Path;
use wsw_api::network_options::{InterfaceOptions, InterfaceSysctl, is_interface_name};

/// Interfaces of one container: the node's end of each has a number of three digits in its name.
pub(crate) const MAX_INTERFACES: u32 = 1_000;

/// Chooses the name of a new interface. `inside` is a socket in the container's namespace.
pub(crate) fn choose_name(inside: &Socket, options: &InterfaceOptions) -> io::Result<String> {
    if let Some(name) = &options.name {
        return match inside.index(name)? {
            None => Ok(name.clone()),
            Some(_) => Err(io::Error::other(format!(
                "it has an interface {name} already"
            ))),
        };
    }
    for name in (0..MAX_INTERFACES as usize).map(container_interface) {
        if inside.index(&name)?.is_none() {
            return Ok(name);
        }
    }
    Err(io::Error::other("the container has too many interfaces"))
}

/// Sets the kernel parameters of an interface that has no addresses yet. Blocking.
pub(crate) fn set_sysctls(
    container: &Path,
    interface: &str,
    options: &InterfaceOptions,
) -> io::Result<()> {
    if options.sysctls.is_empty() {
        return Ok(());
    }
    let (interface, sysctls) = (interface.to_owned(), options.sysctls.clone());
    namespace::enter(container, move || {
        for InterfaceSysctl { group, name, value } in sysctls {
            let path = format!("/proc/sys/net/{group}/{interface}/{name}");
            std::fs::write(&path, &value)
                .map_err(|error| io::Error::other(format!("set {path} to {value:?}: {error}")))?;
        }
        Ok(())
    })
}

/// Adds an IPv6 address. Returns false if the interface has IPv6 turned off.
pub(crate) fn add_ipv6(
    inside: &Socket,
    index: u32,
    address: Ipv6Addr,
    prefix: u8,
) -> io::Result<bool> {
    match inside.add_address6(index, address, prefix) {
        Err(error) if error.raw_os_error() == Some(libc::EACCES) => Ok(false),
        added => added.map(|()| true),
    }
}

/// Returns the IPv6 addresses that a container has now. Blocking.
pub(crate) fn ipv6_addresses(container: &Path) -> BTreeSet<Ipv6Addr> {
    let table = tables::of_namespace(container, &["if_inet6"]);
    let rows = tables::ipv6_addresses(&table);
    rows.map(|(_, address, _)| address).collect()
}

/// Applies those of a container's sysctls that turn IPv6 off or on, which its runtime would do only after
/// the addresses were published. Returns false if it has none. Blocking.
pub(crate) fn switch_ipv6(
    container: &Path,
    sysctls: &BTreeMap<String, String>,
) -> io::Result<bool> {
    let switch = |(name, value): (&String, &String)| {
        let interface = name
            .strip_prefix("net.ipv6.conf.")?
            .strip_suffix(".disable_ipv6")?;
        // In the name of a sysctl, a slash stands for a dot.
        let interface = interface.replace('/', ".");
        is_interface_name(&interface).then(|| (interface, value.clone()))
    };
    let switches: Vec<_> = sysctls.iter().filter_map(switch).collect();
    if switches.is_empty() {
        return Ok(false);
    }
    namespace::enter(container, move || {
        for (interface, value) in switches {
            let path = format!("/proc/sys/net/ipv6/conf/{interface}/disable_ipv6");
            match std::fs::write(path, value) {
                // The runtime reports a bad name or value.
                Err(error)
                    if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidInput) => {}
                written => written?,
            }
        }
        Ok(true)
    })
}
