//! Network of a node's containers: a bridge, a namespace and a pair of links for each container,
//! NAT to the outside.
//!
//! Owns: the bridge `wsw<8 digits>`, links `veth<11 digits>`, the node's [`firewall`],
//! the names of namespaces in `n/`, the assignment of addresses.
//! Invariants: the network is created with the first container and removed at the daemon's exit if
//! no container is left; an address belongs to one task; leftovers of a crash are removed at the
//! next start. Two daemons of a machine use different names; the address range is chosen by
//! [`pools`] and stays while a container uses it.
//! A container in overlay networks has their links first (`eth0`, …), and the one to the bridge last;
//! none to the bridge if all its networks are internal.
//! Networks that users create on this node are in [`local`], the networks of a standalone container in
//! [`standalone`].
//! Published connections reach containers through [`ports`] and [`services`].

mod defaults;

use crate::etc_files;
use crate::firewall::{self, Firewall, Owner};
use crate::kernel::netlink::{Pair, Socket};
use crate::kernel::{link_inside, namespace};
use crate::overlay::{Attachments, Router};
use crate::pools::{self, PREFIX, Pool, Subnet};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use wsw_api::TaskId;
use wsw_api::network::{Bridge, mac};
use wsw_api::runtime::{Error, Result};
use wsw_archive::files;

/// Maximum number of ports of a bridge: addresses beyond it cannot be used.
const PORTS: u32 = 1 << (32 - PREFIX);
/// Index of the loopback link, in each namespace.
const LOOPBACK: u32 = 1;
const CHOICE: &str = "network";

/// Network of the node's containers.
#[derive(Debug)]
pub struct Network {
    folder: PathBuf,
    pub(crate) namespaces: PathBuf,
    id: String,
    bridge: String,
    pools: Vec<Pool>,
    firewall: Arc<Firewall>,
    mtu: Option<u16>,
    ipv6: Option<wsw_api::subnet::Subnet>,
    /// Copy of the state's subnet, for readers that must not wait.
    shown: tokio::sync::watch::Sender<Option<Subnet>>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Set once it is chosen.
    subnet: Option<Subnet>,
    /// The bridge is up.
    is_up: bool,
    taken: BTreeMap<TaskId, Ipv4Addr>,
    /// Start of the search for a free address, so that a released one is not reused at once.
    next: u32,
}

fn failed(doing: impl std::fmt::Display, error: &std::io::Error) -> Error {
    Error::Temporary(format!("network: cannot {doing}: {error}"))
}

impl Network {
    pub fn open(folder: &Path, id: &str, pools: Vec<Pool>) -> Result<Self> {
        let namespaces = folder.join("n");
        files::folder(&namespaces, 0o700)?;
        let bridge = format!("wsw{}", id.chars().take(8).collect::<String>());
        let subnet = std::fs::read_to_string(folder.join(CHOICE))
            .ok()
            .and_then(|text| Subnet::parse(&text));
        let state = State {
            subnet,
            ..State::default()
        };
        Ok(Self {
            folder: folder.to_owned(),
            namespaces,
            id: id.to_owned(),
            bridge,
            pools,
            firewall: Firewall::new(id, folder),
            mtu: None,
            ipv6: None,
            shown: tokio::sync::watch::Sender::new(subnet),
            state: Mutex::new(state),
        })
    }

    /// Tells the firewall the bridge's subnet; none without the bridge.
    fn declare(&self, subnet: Option<Subnet>) {
        let bridge = subnet.map(|subnet| firewall::Bridge {
            link: self.bridge.clone(),
            subnets: subnet
                .to_string()
                .parse()
                .into_iter()
                .chain(self.ipv6)
                .collect(),
            ..firewall::Bridge::default()
        });
        self.firewall
            .declare(Owner::DefaultBridge, Vec::from_iter(bridge));
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn firewall(&self) -> &Arc<Firewall> {
        &self.firewall
    }

    pub fn namespace(&self, task: TaskId) -> PathBuf {
        self.namespaces.join(task.to_string())
    }

    /// Address of a task, prefix length of the network, and gateway; none without an address.
    pub fn place(&self, task: TaskId) -> Option<(Ipv4Addr, u8, Ipv4Addr)> {
        let state = self.lock();
        let subnet = state.subnet?;
        Some((
            *state.taken.get(&task)?,
            subnet.prefix,
            Ipv4Addr::from(subnet.base + 1),
        ))
    }

    /// The bridge, once its address range is chosen. Never waits while the network is being set up.
    pub fn bridge(&self) -> Option<Bridge> {
        let subnet = (*self.shown.borrow())?;
        let base = Ipv4Addr::from(subnet.base);
        let gateway = Ipv4Addr::from(subnet.base + 1);
        Some(Bridge {
            name: self.bridge.clone(),
            subnet: format!("{base}/{}", subnet.prefix),
            gateway,
            ipv6: self.ipv6,
            mtu: self.mtu,
        })
    }

    pub fn address_of(&self, task: TaskId) -> Option<Ipv4Addr> {
        self.lock().taken.get(&task).copied()
    }

    /// Marks the address of a task that was adopted.
    pub fn adopt(&self, task: TaskId, address: Ipv4Addr) {
        let mut state = self.lock();
        state.taken.insert(task, address);
    }

    /// Name of the bridge.
    #[cfg(test)]
    pub(crate) fn link(&self) -> &str {
        &self.bridge
    }

    /// Connects a container that exists to the bridge, with this name of its link. Blocking.
    pub fn join(&self, task: TaskId, name: &str, hardware: Option<[u8; 6]>) -> Result<Ipv4Addr> {
        let path = self.namespace(task);
        let inside = namespace::enter(&path, Socket::open)
            .map_err(|e| failed("enter the network of a container", &e))?;
        self.connect_bridge(task, &inside, &path, name, hardware)
    }

    /// Disconnects a running container from the bridge. Blocking.
    pub fn part(&self, task: TaskId) -> Result<()> {
        Socket::open()
            .and_then(|host| remove_link(&host, task))
            .map_err(|e| failed("remove a link", &e))?;
        self.lock().taken.remove(&task);
        Ok(())
    }

    /// Creates a task's namespace with its links, and assigns an address on the bridge if it reaches
    /// other machines. Blocking.
    pub fn attach(
        &self,
        task: TaskId,
        networks: &Attachments,
        reaches_outside: bool,
        router: &Router,
    ) -> Result<(Option<Ipv4Addr>, PathBuf)> {
        let path = self.namespace(task);
        let connecting = |e: io::Error| failed("connect a container", &e);
        let inside = namespace::make(&path).map_err(connecting)?;
        inside.up(LOOPBACK).map_err(connecting)?;
        router.connect(task, networks, &inside, &path)?;
        let address = if reaches_outside {
            let name = link_inside(networks.len());
            Some(self.connect_bridge(task, &inside, &path, &name, None)?)
        } else {
            None
        };
        Ok((address, path))
    }

    /// Makes the link that leads to other machines.
    fn connect_bridge(
        &self,
        task: TaskId,
        inside: &Socket,
        path: &Path,
        name: &str,
        hardware: Option<[u8; 6]>,
    ) -> Result<Ipv4Addr> {
        let host = Socket::open().map_err(|e| failed("open a netlink socket", &e))?;
        let (bridge, address, subnet) = {
            let mut state = self.lock();
            let subnet = self.bring_up(&mut state, &host)?;
            let index = host
                .index(&self.bridge)
                .map_err(|e| failed("list links", &e))?;
            let index = index.ok_or_else(|| {
                Error::Temporary(format!("network: the bridge {} is gone", self.bridge))
            })?;
            (index, take_address(&mut state, subnet, task)?, subnet)
        };
        // Without rules the container still reaches the node, and `info` has a warning.
        let _ = self.firewall.apply();
        let made = File::open(path).and_then(|namespace| {
            host.add_pair(&Pair {
                name: &link_name(task),
                bridge: Some(bridge),
                inside: name,
                namespace: namespace.as_fd(),
                mac: hardware.unwrap_or_else(|| mac(address)),
                mtu: self.mtu,
            })?;
            let link = inside
                .index(name)?
                .ok_or_else(|| io::Error::other("the link did not arrive"))?;
            inside.add_address(link, address, subnet.prefix)?;
            inside.up(link)?;
            if let Some(six) = self.ipv6_link(subnet, address) {
                host.add_address6(bridge, six.gateway, six.prefix)?;
                inside.add_address6(link, six.address, six.prefix)?;
                inside.put_default_route(link, six.gateway)?;
            }
            inside.put_default_route(link, Ipv4Addr::from(subnet.base + 1))
        });
        made.map_err(|e| failed("connect a container", &e))?;
        Ok(address)
    }

    /// Removes a task's link and namespace and releases its address. Blocking.
    pub(crate) fn detach(&self, task: TaskId, address: Option<Ipv4Addr>) -> Result<()> {
        let path = self.namespace(task);
        if address.is_some() || path.exists() {
            let host = Socket::open().map_err(|e| failed("open a netlink socket", &e))?;
            remove_link(&host, task).map_err(|e| failed("remove a link", &e))?;
            namespace::remove(&path).map_err(|e| failed("remove a namespace", &e))?;
        }
        self.lock().taken.remove(&task);
        Ok(())
    }

    fn bring_up(&self, state: &mut State, host: &Socket) -> Result<Subnet> {
        let mut there = host
            .index(&self.bridge)
            .map_err(|e| failed("list links", &e))?;
        if let (Some(subnet), true, Some(_)) = (state.subnet, state.is_up, there) {
            return Ok(subnet);
        }
        // Left by a crash and unused: its address range may no longer be free.
        if there.is_some() && state.taken.is_empty() {
            host.remove(&self.bridge)
                .map_err(|e| failed("remove a bridge", &e))?;
            there = None;
        }
        let subnet = match (state.subnet, there) {
            (Some(subnet), Some(_)) => subnet,
            (known, _) => self.choose(known)?,
        };
        state.subnet = Some(subnet);
        if there.is_none() {
            let gateway = Ipv4Addr::from(subnet.base + 1);
            host.add_bridge(&self.bridge, Some(gateway))
                .map_err(|e| failed("make a bridge", &e))?;
            let index = host
                .index(&self.bridge)
                .map_err(|e| failed("list links", &e))?
                .unwrap_or_default();
            host.add_address(index, gateway, subnet.prefix)
                .map_err(|e| failed("give the bridge its address", &e))?;
        }
        firewall::prepare_bridge(&self.bridge);
        self.declare(Some(subnet));
        state.is_up = true;
        Ok(subnet)
    }

    fn choose(&self, known: Option<Subnet>) -> Result<Subnet> {
        let subnet = pools::choose(&self.pools, &used(), seed(&self.id), known)?;
        // Earlier versions only know networks of the default size, by their first address.
        let text = if subnet.prefix == PREFIX {
            Ipv4Addr::from(subnet.base).to_string()
        } else {
            subnet.to_string()
        };
        std::fs::write(self.folder.join(CHOICE), text)
            .map_err(|e| failed("remember the network", &e))?;
        self.shown.send_replace(Some(subnet));
        Ok(subnet)
    }

    /// Takes over the bridge of an earlier daemon process, and removes links and namespaces of tasks
    /// that are not kept.
    pub fn sweep(&self, keeps: &BTreeSet<TaskId>) {
        let kept = keeps
            .iter()
            .map(ToString::to_string)
            .collect::<BTreeSet<_>>();
        for entry in std::fs::read_dir(&self.namespaces)
            .into_iter()
            .flatten()
            .flatten()
        {
            if entry
                .file_name()
                .to_str()
                .is_none_or(|name| !kept.contains(name))
                && let Err(error) = namespace::remove(&entry.path())
            {
                tracing::warn!(path = %entry.path().display(), %error, "cannot remove network namespace");
            }
        }
        let links = keeps
            .iter()
            .flat_map(|task| link_names(*task))
            .collect::<BTreeSet<_>>();
        let Ok(host) = Socket::open() else { return };
        let all = host.links().unwrap_or_default();
        let Some(bridge) = all.iter().find(|link| link.name == self.bridge) else {
            return;
        };
        if let Err(error) = host.pin_mac(bridge) {
            tracing::warn!(%error, "cannot pin the hardware address of the bridge");
        }
        for link in all
            .iter()
            .filter(|link| link.master == bridge.index && !links.contains(&link.name))
        {
            let _ = host.remove(&link.name);
        }
    }

    /// Removes the network before the daemon exits, if no container uses it, and the firewall rules
    /// unless the node has other containers.
    pub fn close(&self, has_other_containers: bool) {
        let mut state = self.lock();
        if !state.taken.is_empty() {
            return;
        }
        if let Ok(host) = Socket::open()
            && let Ok(Some(_)) = host.index(&self.bridge)
        {
            let _ = host.remove(&self.bridge);
        }
        state.is_up = false;
        self.declare(None);
        if has_other_containers {
            let _ = self.firewall.apply();
        } else {
            self.firewall.close();
        }
    }
}

/// Parts of an ended container's network.
#[derive(Debug, Clone)]
pub struct EndedLinks {
    pub task: TaskId,
    /// Address on the default bridge.
    pub address: Option<Ipv4Addr>,
    /// Links to the node's own networks.
    pub links: Vec<String>,
}

impl Network {
    pub fn has_traces(&self, ended: &EndedLinks) -> bool {
        let has_links = ended.address.is_some() || !ended.links.is_empty();
        has_links || self.namespace(ended.task).exists() || self.address_of(ended.task).is_some()
    }

    pub fn remove_ended(&self, ended: &EndedLinks) -> Result<()> {
        if !ended.links.is_empty() {
            let host = Socket::open().map_err(|e| failed("open a netlink socket", &e))?;
            for link in &ended.links {
                host.remove(link).map_err(|e| failed("remove a link", &e))?;
            }
        }
        self.detach(ended.task, ended.address)
    }
}

/// Name of a task's link: 15 characters, the maximum.
fn link_name(task: TaskId) -> String {
    format!("veth{:.11}", hex::encode(task.as_bytes()))
}

/// Names that a task's link can have: versions up to 0.2.0 used the second one.
fn link_names(task: TaskId) -> [String; 2] {
    [
        link_name(task),
        format!("wsw{:.12}", hex::encode(task.as_bytes())),
    ]
}

fn remove_link(host: &Socket, task: TaskId) -> io::Result<()> {
    link_names(task)
        .iter()
        .try_for_each(|name| host.remove(name))
}

fn take_address(state: &mut State, subnet: Subnet, task: TaskId) -> Result<Ipv4Addr> {
    if let Some(address) = state.taken.get(&task) {
        return Ok(*address);
    }
    let used = state.taken.values().copied().collect::<BTreeSet<_>>();
    // Excludes the network's own address, the bridge's and the broadcast address.
    let count = subnet.addresses().min(PORTS) - 3;
    let free = (0..count)
        .map(|step| 2 + (state.next + step) % count)
        .find(|offset| !used.contains(&Ipv4Addr::from(subnet.base + offset)));
    let offset = free.ok_or_else(|| {
        Error::Temporary(format!(
            "network: all {count} addresses of this node are taken"
        ))
    })?;
    state.next = offset - 1;
    let address = Ipv4Addr::from(subnet.base + offset);
    state.taken.insert(task, address);
    Ok(address)
}

/// Networks that the node uses now.
pub(crate) fn used() -> pools::UsedNetworks {
    let routes = std::fs::read_to_string("/proc/net/route").unwrap_or_default();
    pools::UsedNetworks::read(&routes, servers())
}

/// Start of the search for a free network, from the digits of the data root.
pub(crate) fn seed(id: &str) -> u32 {
    let digits = id.chars().take(8).filter_map(|digit| digit.to_digit(16));
    digits.fold(0, |sum, digit| (sum << 4) | digit)
}

/// Addresses of the node's name servers: a network that contains them would hide them.
fn servers() -> impl Iterator<Item = Ipv4Addr> {
    let text = etc_files::node_settings();
    etc_files::servers(&text)
        .filter_map(|server| server.parse().ok())
        .collect::<Vec<_>>()
        .into_iter()
}

#[cfg(test)]
pub(crate) mod tests;
