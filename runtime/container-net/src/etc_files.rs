//! Generates a container's `/etc/hosts`, `/etc/hostname` and `/etc/resolv.conf` like Docker.
//!
//! Owns: their contents: the node's DNS servers unless the service names its own, the service's
//! hosts after the default ones. A container in overlay networks asks their DNS server, which
//! forwards other queries to these servers.
//! Invariant: a name is one word of one line, whatever it contains.
//! Never: changes a file of the node.

use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use wsw_api::confine::{Confinement, Dns, HOST_GATEWAY};
use wsw_api::overlay::shim::RESOLVER;
use wsw_api::runtime::{Error, Result};

/// The node's DNS servers.
const RESOLV: &str = "/etc/resolv.conf";
/// Beginning of `hosts` in a container with a network namespace of its own.
const DEFAULT_HOSTS: &str = "127.0.0.1\tlocalhost\n";
/// Lines that follow unless it has turned IPv6 off.
const IPV6_HOSTS: &str = "::1\tlocalhost ip6-localhost ip6-loopback\nfe00::0\tip6-localnet\nff00::0\tip6-mcastprefix\nff02::1\tip6-allnodes\nff02::2\tip6-allrouters\n";
/// Upstream DNS servers of systemd-resolved, whose own address a container cannot reach.
const RESOLVED: &str = "/run/systemd/resolve/resolv.conf";
/// Address of systemd-resolved.
const STUB: &str = "127.0.0.53";
/// Docker's defaults for nodes without a DNS server that a container can reach.
const FALLBACK: [&str; 2] = ["nameserver 8.8.8.8", "nameserver 8.8.4.4"];
/// Option for the number of dots from which a name is asked as it is, before the search domains.
const NDOTS: &str = "ndots:";

/// Addresses in the hosts file that depend on the node.
pub struct Addresses {
    /// Lines for the container's own addresses; none on the network of the node, whose file it gets.
    pub own: Option<Vec<String>>,
    /// Address that `host-gateway` stands for.
    pub gateway: Option<IpAddr>,
    /// The container has the address `::1`.
    pub has_ipv6: bool,
}

/// Writes the three files into the bundle. `is_attached`: the container asks the DNS server.
pub fn write(
    bundle: &Path,
    hostname: &str,
    addresses: &Addresses,
    asked: &Confinement,
    is_attached: bool,
) -> Result<()> {
    let resolv = resolver_settings(&asked.dns, is_attached);
    for (name, text) in [
        ("hosts", hosts(addresses, &asked.hosts)?),
        ("hostname", word(hostname) + "\n"),
        ("resolv.conf", resolv),
    ] {
        let path = bundle.join(name);
        let written = std::fs::write(&path, text).and_then(|()| {
            std::fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o644))
        });
        written.map_err(|e| Error::io(format_args!("write {}", path.display()), &e))?;
    }
    Ok(())
}

/// Replaces the characters that would end a name or its line.
fn word(name: &str) -> String {
    name.replace(
        |c: char| c.is_whitespace() || c.is_control() || c == '#',
        "-",
    )
}

/// Returns a line of `hosts`, without empty and repeated names.
pub fn hosts_line(address: IpAddr, names: &[&str]) -> String {
    let mut words = Vec::new();
    for name in names.iter().copied().map(word) {
        if !name.is_empty() && !words.contains(&name) {
            words.push(name);
        }
    }
    format!("{address}\t{}", words.join(" "))
}

/// Returns the line of `hosts` for a container's own address: from its full name to its first label.
pub fn own_line(address: IpAddr, hostname: &str, domain: &str) -> String {
    let full = format!("{hostname}.{domain}");
    let short = hostname.split('.').next().unwrap_or_default();
    hosts_line(address, &[full.trim_end_matches('.'), hostname, short])
}

fn hosts(addresses: &Addresses, asked: &[String]) -> Result<String> {
    let mut text = match addresses.own.is_none().then(|| std::fs::read("/etc/hosts")) {
        Some(Ok(bytes)) => String::from_utf8_lossy(&bytes).into_owned(),
        _ if addresses.has_ipv6 => [DEFAULT_HOSTS, IPV6_HOSTS].concat(),
        _ => DEFAULT_HOSTS.to_owned(),
    };
    if !asked.is_empty() && !text.ends_with('\n') {
        text.push('\n');
    }
    for line in asked {
        let mut words = line.split_whitespace().map(word).collect::<Vec<_>>();
        if let Some(first) = words.first_mut().filter(|first| *first == HOST_GATEWAY) {
            // Error text of moby.
            let gateway = addresses.gateway.ok_or_else(|| {
                Error::Unsupported("unable to derive the IP value for host-gateway".into())
            })?;
            *first = gateway.to_string();
        }
        text += &(words.join("\t") + "\n");
    }
    for own in addresses.own.iter().flatten() {
        text += &format!("{own}\n");
    }
    Ok(text)
}

fn is(line: &str, word: &str) -> bool {
    line.split_whitespace().next() == Some(word)
}

/// Addresses of the DNS servers in a file.
pub(crate) fn servers(text: &str) -> impl Iterator<Item = &str> {
    text.lines()
        .filter(|line| is(line, "nameserver"))
        .filter_map(|line| line.split_whitespace().nth(1))
}

/// The node's `resolv.conf`, as it applies to containers.
pub(crate) fn node_settings() -> String {
    let read = |path: &str| std::fs::read_to_string(path).ok();
    node(read(RESOLV).unwrap_or_default(), || read(RESOLVED))
}

/// Returns the `resolv.conf` of a container. `is_attached`: it asks the DNS server.
pub(crate) fn resolver_settings(asked: &Dns, is_attached: bool) -> String {
    let node = node_settings();
    if is_attached {
        resolv_of_networks(&node, asked)
    } else {
        resolv(&node, asked, false)
    }
}

/// Gives a container on the network of the node the node's `resolv.conf` as it is, also with name
/// servers on loopback, except for the kinds of entries that the container specifies.
pub fn share_resolver(bundle: &Path, asked: &Dns) -> Result<()> {
    // A node without the file has no DNS servers.
    let mut own = std::fs::read_to_string(RESOLV).unwrap_or_default();
    if *asked != Dns::default() {
        own = resolv(&own, asked, true);
    }
    let path = bundle.join("resolv.conf");
    std::fs::write(&path, own).map_err(|e| Error::io(format_args!("write {}", path.display()), &e))
}

/// Replaces settings that name only systemd-resolved by those that it uses itself.
fn node(own: String, resolved: impl FnOnce() -> Option<String>) -> String {
    let only_stub = servers(&own).eq([STUB]);
    if only_stub {
        resolved().unwrap_or(own)
    } else {
        own
    }
}

/// Settings for a container: the node's without DNS servers that a container cannot reach
/// (loopback and IPv6 addresses), or Docker's defaults if none is left. Each kind of entry that the
/// service specifies replaces all of that kind.
fn resolv(own: &str, asked: &Dns, is_on_node: bool) -> String {
    let unreachable = |line: &str| {
        let server = line.split_whitespace().nth(1).unwrap_or_default();
        is(line, "nameserver")
            && server
                .parse::<Ipv4Addr>()
                .map_or(true, |server| server.is_loopback())
    };
    let replaced = |line: &str| {
        let search = is(line, "search") || is(line, "domain");
        (is(line, "nameserver") && !asked.nameservers.is_empty())
            || (search && !asked.search.is_empty())
            || (is(line, "options") && !asked.options.is_empty())
    };
    let mut lines = own
        .lines()
        .filter(|line| !replaced(line) && (is_on_node || !unreachable(line)))
        .map(str::to_owned)
        .collect::<Vec<_>>();
    // Docker's notation for no search domains at all.
    if !asked.search.is_empty() && asked.search != ["."] {
        lines.push(format!("search {}", asked.search.join(" ")));
    }
    lines.extend(
        asked
            .nameservers
            .iter()
            .map(|server| format!("nameserver {server}")),
    );
    if !asked.options.is_empty() {
        lines.push(format!("options {}", asked.options.join(" ")));
    }
    if !lines.iter().any(|line| is(line, "nameserver")) {
        lines.extend(FALLBACK.map(str::to_owned));
    }
    lines.join("\n") + "\n"
}

/// Settings for a container in overlay networks: their DNS server, with the node's search domains
/// and options unless the service specifies its own.
fn resolv_of_networks(own: &str, asked: &Dns) -> String {
    // The last line of a kind counts.
    let words = |kinds: &[&str]| -> Vec<String> {
        let mut lines = own.lines().rev();
        let line = lines.find(|line| kinds.iter().any(|kind| is(line, kind)));
        let words = line.unwrap_or_default().split_whitespace().skip(1);
        words.map(str::to_owned).collect()
    };
    let search = match asked.search.as_slice() {
        [] => words(&["search", "domain"]),
        [none] if none == "." => Vec::new(),
        given => given.to_vec(),
    };
    let mut options = if asked.options.is_empty() {
        words(&["options"])
    } else {
        asked.options.clone()
    };
    if !options.iter().any(|option| option.starts_with(NDOTS)) {
        options.push(format!("{NDOTS}0"));
    }
    let mut text = format!("nameserver {RESOLVER}\n");
    if !search.is_empty() {
        text += &format!("search {}\n", search.join(" "));
    }
    text + &format!("options {}\n", options.join(" "))
}

/// Servers to which the DNS server forwards a container's other queries. It asks them from the
/// node, so that also those on the node's loopback answer. Those of `--dns` are listed for net shims of
/// earlier versions: see [`wsw_api::overlay::shim::OwnDns`].
pub(crate) fn forwarders(asked: &Dns) -> Vec<IpAddr> {
    let own = std::fs::read_to_string(RESOLV).unwrap_or_default();
    forwarders_of(&own, asked)
}

fn forwarders_of(own: &str, asked: &Dns) -> Vec<IpAddr> {
    let given = asked.nameservers.iter().map(String::as_str);
    let mut found: Vec<IpAddr> = given.filter_map(|server| server.parse().ok()).collect();
    if asked.nameservers.is_empty() {
        found.extend(servers(own).filter_map(|server| server.parse::<IpAddr>().ok()));
    }
    if found.is_empty() {
        let fallback = FALLBACK.join("\n");
        found.extend(servers(&fallback).filter_map(|server| server.parse::<IpAddr>().ok()));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_stay_single_words() {
        let line = |hostname, domain| own_line([10, 0, 0, 2].into(), hostname, domain);
        assert_eq!(line("web.lan", ""), "10.0.0.2\tweb.lan web");
        assert_eq!(
            line("a\n::6 x#", "b\r\0"),
            "10.0.0.2\ta-::6-x-.b-- a-::6-x-"
        );
    }

    #[test]
    fn omits_unreachable_name_servers() {
        let resolv = |own: &str| resolv(own, &Dns::default(), false);
        assert_eq!(
            resolv(
                "search a\nnameserver 10.0.0.1\nnameserver 127.0.0.53\nnameserver fe80::1%eth0\n"
            ),
            "search a\nnameserver 10.0.0.1\n"
        );
        assert!(
            resolv("nameserver 127.0.0.1\nnameserver 2001:db8::1\n")
                .ends_with("nameserver 8.8.8.8\nnameserver 8.8.4.4\n")
        );
    }

    #[test]
    fn uses_upstream_servers_of_systemd_resolved() {
        let resolved = || Some("nameserver 192.168.1.1\nsearch lan\noptions edns0\n".to_owned());
        let of = |own: &str| resolv(&node(own.to_owned(), resolved), &Dns::default(), false);
        assert_eq!(
            of("# stub\nnameserver 127.0.0.53\noptions edns0 trust-ad\nsearch lan\n"),
            "nameserver 192.168.1.1\nsearch lan\noptions edns0\n"
        );
        assert_eq!(
            of("nameserver 127.0.0.53\nnameserver 10.0.0.1\n"),
            "nameserver 10.0.0.1\n",
            "it is not alone"
        );
        assert_eq!(
            node("nameserver 127.0.0.53\n".into(), || None),
            "nameserver 127.0.0.53\n"
        );
    }

    #[test]
    fn host_gateway_resolves_to_the_node() {
        let asked = [
            "host-gateway host.docker.internal node".to_owned(),
            "1.2.3.4 db".to_owned(),
        ];
        let addresses = Addresses {
            own: Some(vec![own_line([10, 1, 0, 2].into(), "web", "")]),
            gateway: Some(IpAddr::from([10, 1, 0, 1])),
            has_ipv6: true,
        };
        let text = hosts(&addresses, &asked).unwrap();
        assert!(
            text.ends_with("10.1.0.1\thost.docker.internal\tnode\n1.2.3.4\tdb\n10.1.0.2\tweb\n"),
            "{text}"
        );
        let error = hosts(
            &Addresses {
                own: None,
                gateway: None,
                has_ipv6: true,
            },
            &asked,
        )
        .unwrap_err()
        .to_string();
        assert_eq!(error, "unable to derive the IP value for host-gateway");
    }

    #[test]
    fn attached_containers_ask_the_name_service() {
        let own = "search old\nsearch lan home\nnameserver 127.0.0.53\noptions edns0\n";
        let default = Dns::default();
        assert_eq!(
            resolv_of_networks(own, &default),
            "nameserver 127.0.0.11\nsearch lan home\noptions edns0 ndots:0\n"
        );
        assert_eq!(
            forwarders_of(own, &default),
            [IpAddr::from([127, 0, 0, 53])]
        );
        assert_eq!(forwarders_of("", &default).len(), 2);
        let asked = Dns {
            nameservers: vec!["9.9.9.9".into()],
            search: vec![".".into()],
            options: vec!["ndots:2".into()],
        };
        assert_eq!(
            resolv_of_networks(own, &asked),
            "nameserver 127.0.0.11\noptions ndots:2\n"
        );
        assert_eq!(forwarders_of(own, &asked), [IpAddr::from([9, 9, 9, 9])]);
    }

    #[test]
    fn service_settings_override_the_nodes() {
        let words = |list: &[&str]| {
            list.iter()
                .map(|word| (*word).to_owned())
                .collect::<Vec<_>>()
        };
        let dns = Dns {
            nameservers: words(&["1.1.1.1"]),
            search: words(&["a.b", "c"]),
            options: words(&["ndots:1"]),
        };
        assert_eq!(
            resolv(
                "search x\nnameserver 10.0.0.1\noptions rotate\n",
                &dns,
                false
            ),
            "search a.b c\nnameserver 1.1.1.1\noptions ndots:1\n"
        );
        let none = Dns {
            search: words(&["."]),
            ..Dns::default()
        };
        assert_eq!(
            resolv("search x\nnameserver 10.0.0.1\n", &none, false),
            "nameserver 10.0.0.1\n"
        );
    }

    #[test]
    fn shared_network_uses_the_nodes_name_servers() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("resolv.conf");
        std::fs::write(&path, "given").unwrap();
        let asked = Dns {
            nameservers: vec!["1.1.1.1".to_owned()],
            ..Dns::default()
        };
        share_resolver(directory.path(), &asked).unwrap();
        assert!(servers(&std::fs::read_to_string(&path).unwrap()).eq(["1.1.1.1"]));
        share_resolver(directory.path(), &Dns::default()).unwrap();
        assert_eq!(
            std::fs::read_to_string(&path).unwrap(),
            std::fs::read_to_string(RESOLV).unwrap_or_default()
        );
    }
}
