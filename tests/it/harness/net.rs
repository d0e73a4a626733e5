//! Test network: hosts in network namespaces behind one switch. Links between them can be cut, in
//! one direction too, and restored.
//!
//! ```text
//!   host 1 (eth0: 10.77.0.1, fd77::1) ──h1─┐
//!   host 2 (eth0: 10.77.0.2, fd77::2) ──h2─┤ switch: a bridge in its own namespace, with nftables rules that drop frames
//! ```
//! Owns: namespaces, veth pairs, rules.
//! Invariants: names contain this process's ID, so that concurrent runs do not collide; everything
//! is removed on drop, after a panic too, and leftovers of a killed run when the next one starts.
//! Requires root. Clients reach the daemons over Unix sockets and need no namespace.

use super::http::{Response, get_from};
use super::node::{Node, Setup};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsFd;
use std::process::{Command, Stdio};
use std::sync::Once;
use std::sync::atomic::{AtomicU32, Ordering};

const PREFIX: &str = "wswt-";

/// Host: a namespace with one interface.
#[derive(Debug, Clone)]
pub struct Host {
    namespace: String,
    number: u8,
    pub v4: Ipv4Addr,
    pub v6: Ipv6Addr,
}

/// Switch and hosts. A host's index is its number less one.
pub struct Net {
    switch: String,
    pub hosts: Vec<Host>,
    /// Namespaces of hosts behind routers.
    hidden: Vec<String>,
    /// Pairs of switch ports, source first, between which frames are dropped.
    cuts: Mutex<BTreeSet<(u8, u8)>>,
    directory: tempfile::TempDir,
}

impl Host {
    /// Command prefix that runs a program in this host's network, with the same process ID and
    /// otherwise the same environment.
    pub fn enter(&self) -> Command {
        inside(&self.namespace)
    }

    /// Runs a command of `ip`.
    #[track_caller]
    pub fn ip(&self, line: &str) {
        ip(Some(&self.namespace), line);
    }

    /// Returns the line of `ip addr` about an address; none if the host does not have it.
    pub fn address(&self, address: &str) -> Option<String> {
        let listed = Command::new("ip")
            .args(["-n", &self.namespace, "-o", "addr", "show", "to", address])
            .output();
        let text = String::from_utf8(listed.expect("ip is installed").stdout);
        text.ok().filter(|it| !it.is_empty())
    }

    /// Deletes the nftables tables of a daemon, as a reboot does.
    pub fn forget_rules(&self) {
        let nft = |line: &str| self.enter().arg("nft").arg(line).output();
        let tables = nft("list tables").expect("nft is installed").stdout;
        let tables = String::from_utf8_lossy(&tables);
        for table in tables.lines().filter(|table| table.contains(" wsw")) {
            nft(&format!("delete {table}")).expect("nft is installed");
        }
    }

    /// Moves the calling thread into this host's network, for the rest of its life.
    pub fn enter_thread(&self) {
        let file = std::fs::File::open(format!("/run/netns/{}", self.namespace))
            .expect("the namespace exists as long as its network");
        let kind = rustix::thread::LinkNameSpaceType::Network;
        rustix::thread::move_into_link_name_space(file.as_fd(), Some(kind))
            .expect("root can enter a namespace");
    }

    /// Sends a `GET` request from inside this host's network.
    pub fn get(&self, address: SocketAddr, path: &str) -> Result<Response, String> {
        let (host, path) = (self.clone(), path.to_owned());
        let client = std::thread::spawn(move || {
            host.enter_thread();
            get_from(address, &path)
        });
        client.join().expect("the client does not panic")
    }
}

fn inside(namespace: &str) -> Command {
    let mut command = Command::new("nsenter");
    command
        .arg(format!("--net=/run/netns/{namespace}"))
        .arg("--");
    command
}

impl Net {
    /// Creates a network of `hosts` that all reach each other.
    pub fn of(hosts: usize) -> Self {
        static SWEPT: Once = Once::new();
        static NEXT: AtomicU32 = AtomicU32::new(1);
        SWEPT.call_once(sweep);
        let switch = format!(
            "{PREFIX}{}-{}",
            std::process::id(),
            NEXT.fetch_add(1, Ordering::Relaxed)
        );
        // From here on, dropping `net` removes what was created.
        let mut net = Self {
            switch,
            hosts: Vec::new(),
            hidden: Vec::new(),
            cuts: Mutex::default(),
            directory: tempfile::tempdir().expect("there is a temporary directory"),
        };
        ip(None, &format!("netns add {}", net.switch));
        // Plain switch without multicast snooping or spanning tree.
        ip(
            Some(&net.switch),
            "link add br0 type bridge mcast_snooping 0 stp_state 0\nlink set br0 up",
        );
        for number in 1..=u8::try_from(hosts).expect("few hosts") {
            net.plug(number);
        }
        net
    }

    /// A directory that lasts as long as the network.
    pub fn directory(&self) -> &std::path::Path {
        self.directory.path()
    }

    fn plug(&mut self, number: u8) {
        let namespace = format!("{}-h{number}", self.switch);
        let (v4, v6) = (
            Ipv4Addr::new(10, 77, 0, number),
            Ipv6Addr::new(0xfd77, 0, 0, 0, 0, 0, 0, number.into()),
        );
        ip(None, &format!("netns add {namespace}"));
        let link = format!(
            "link add h{number} type veth peer name eth0 netns {namespace}\nlink set h{number} master br0 up"
        );
        self.hosts.push(Host {
            namespace: namespace.clone(),
            number,
            v4,
            v6,
        });
        ip(Some(&self.switch), &link);
        ip(
            Some(&namespace),
            &format!(
                "link set lo up\naddr add {v4}/24 dev eth0\naddr add {v6}/64 dev eth0 nodad\nlink set eth0 up"
            ),
        );
    }

    /// Adds a host whose only link leads to another one, as its gateway. All such hosts have the same
    /// addresses.
    pub fn behind(&mut self, gateway: usize) -> Host {
        let gateway = &self.hosts[gateway];
        let namespace = format!("{}-lan", gateway.namespace);
        ip(None, &format!("netns add {namespace}"));
        self.hidden.push(namespace.clone());
        let link = format!(
            "link add lan up type veth peer name eth0 netns {namespace}\naddr add 192.168.1.1/24 dev lan"
        );
        ip(Some(&gateway.namespace), &link);
        let own = "link set lo up\nlink set eth0 up\naddr add 192.168.1.2/24 dev eth0\nroute add default via 192.168.1.1";
        ip(Some(&namespace), own);
        Host {
            namespace,
            v4: Ipv4Addr::new(192, 168, 1, 2),
            ..gateway.clone()
        }
    }

    /// Starts a node on a host, with additional flags.
    pub fn node(&self, host: usize, flags: &[&str]) -> Node {
        self.node_with(
            host,
            Setup {
                flags: flags.iter().map(|flag| (*flag).to_owned()).collect(),
                ..Setup::default()
            },
        )
    }

    /// Starts a node on a host, with other settings.
    pub fn node_with(&self, host: usize, setup: Setup) -> Node {
        Node::start_with(Setup {
            host: Some(self.hosts[host].clone()),
            ..setup
        })
    }

    /// Drops frames from one host to another; the opposite direction still works.
    pub fn cut_from_to(&self, from: usize, to: usize) {
        self.change(|cuts| cuts.extend([(self.hosts[from].number, self.hosts[to].number)]));
    }

    /// Drops all frames between two hosts.
    pub fn cut(&self, one: usize, other: usize) {
        self.part(&[one], &[other]);
    }

    /// Drops all frames between two groups of hosts.
    pub fn part(&self, some: &[usize], others: &[usize]) {
        let port = |at: usize| self.hosts[at].number;
        let pairs = some.iter().flat_map(|one| {
            others
                .iter()
                .filter(move |other| *other != one)
                .map(move |other| (port(*one), port(*other)))
        });
        self.change(|cuts| {
            cuts.extend(pairs.flat_map(|(one, other)| [(one, other), (other, one)]))
        });
    }

    /// Disconnects a host from all others.
    pub fn isolate(&self, host: usize) {
        self.part(&[host], &(0..self.hosts.len()).collect::<Vec<_>>());
    }

    /// Removes all cuts.
    pub fn heal(&self) {
        self.change(BTreeSet::clear);
    }

    fn change(&self, change: impl FnOnce(&mut BTreeSet<(u8, u8)>)) {
        let mut cuts = self.cuts.lock();
        change(&mut cuts);
        let rules: String = cuts
            .iter()
            .map(|(from, to)| format!("iifname h{from} oifname h{to} drop\n"))
            .collect();
        // A single transaction replaces the old rules with the new ones.
        let table = format!(
            "table bridge cuts\ndelete table bridge cuts\ntable bridge cuts {{\nchain f {{\ntype filter hook forward priority 0\n{rules}}}\n}}\n"
        );
        feed(inside(&self.switch).args(["nft", "-f", "-"]), &table);
    }

    /// Limits a host's link to a rate in kbit/s in each direction, with a queue of at most
    /// `queue_ms` milliseconds.
    pub fn slow(&self, host: usize, kbit: u32, queue_ms: u32) {
        for (namespace, device) in self.ends(host) {
            let words = format!(
                "tc qdisc replace dev {device} root tbf rate {kbit}kbit burst 4kb latency {queue_ms}ms"
            );
            feed(inside(namespace).args(words.split(' ')), "");
        }
    }

    /// Applies netem options to a host's interface in each direction. Returns false if the kernel has no
    /// netem.
    pub fn impair(&self, host: usize, options: &str) -> bool {
        self.ends(host).into_iter().all(|(namespace, device)| {
            let line = format!("tc qdisc replace dev {device} root netem {options}");
            let done = inside(namespace)
                .args(line.split(' '))
                .stderr(Stdio::null())
                .status();
            done.is_ok_and(|status| status.success())
        })
    }

    /// Removes limits and netem options from a host's interface.
    pub fn mend(&self, host: usize) {
        for (namespace, device) in self.ends(host) {
            feed(
                inside(namespace).args(format!("tc qdisc del dev {device} root").split(' ')),
                "",
            );
        }
    }

    /// Limits the MTU of a host's interface. Larger packets are lost without a message, as in a
    /// tunnel on the way.
    pub fn narrow(&self, host: usize, bytes: u32) {
        for (namespace, device) in self.ends(host) {
            ip(Some(namespace), &format!("link set {device} mtu {bytes}"));
        }
    }

    /// Sends each datagram by itself. Otherwise an emulated node receives several as one, and reads
    /// their size in the wrong byte order.
    pub fn separate_datagrams(&self) {
        for host in &self.hosts {
            ip(Some(&host.namespace), "link set eth0 gso_max_segs 1");
        }
    }

    /// Both ends of a host's veth pair.
    fn ends(&self, host: usize) -> [(&str, String); 2] {
        let host = &self.hosts[host];
        [
            (&host.namespace, "eth0".to_owned()),
            (&self.switch, format!("h{}", host.number)),
        ]
    }

    /// Replaces a host's address of the same family.
    pub fn readdress(&mut self, host: usize, to: IpAddr) {
        let at = &mut self.hosts[host];
        let text = match to {
            IpAddr::V4(new) => format!(
                "addr del {}/24 dev eth0\naddr add {new}/24 dev eth0",
                std::mem::replace(&mut at.v4, new)
            ),
            IpAddr::V6(new) => format!(
                "addr del {}/64 dev eth0\naddr add {new}/64 dev eth0 nodad",
                std::mem::replace(&mut at.v6, new)
            ),
        };
        ip(Some(&at.namespace), &text);
    }
}

impl Drop for Net {
    fn drop(&mut self) {
        for namespace in self
            .hosts
            .iter()
            .map(|host| &host.namespace)
            .chain(&self.hidden)
            .chain([&self.switch])
        {
            remove(namespace);
        }
    }
}

/// Removes the namespaces of runs that have exited.
fn sweep() {
    for entry in std::fs::read_dir("/run/netns")
        .into_iter()
        .flatten()
        .flatten()
    {
        let name = entry.file_name().to_string_lossy().into_owned();
        let owner = name
            .strip_prefix(PREFIX)
            .and_then(|rest| rest.split('-').next());
        if owner.is_some_and(|pid| !std::path::Path::new("/proc").join(pid).exists()) {
            remove(&name);
        }
    }
}

/// Removes a namespace, which ends with the last process in it. Its veth pairs disappear with the switch.
fn remove(namespace: &str) {
    let _ = Command::new("ip")
        .args(["netns", "del", namespace])
        .stderr(Stdio::null())
        .status();
}

/// Runs a batch of `ip` commands, in a namespace if given.
#[track_caller]
fn ip(namespace: Option<&str>, lines: &str) {
    let mut command = Command::new("ip");
    if let Some(namespace) = namespace {
        command.args(["-n", namespace]);
    }
    feed(command.args(["-batch", "-"]), &format!("{lines}\n"));
}

#[track_caller]
fn feed(command: &mut Command, text: &str) {
    let mut child = command
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap_or_else(|error| panic!("{command:?}: {error}: run scripts/setup"));
    child
        .stdin
        .take()
        .expect("it is piped")
        .write_all(text.as_bytes())
        .expect("it reads");
    let done = child.wait_with_output().expect("it is a child process");
    assert!(
        done.status.success(),
        "{command:?}: {}\n{text}",
        String::from_utf8_lossy(&done.stderr)
    );
}
