//! A node with one container on a bridge and one client beside it, and the packets that are sent there.

use crate::fence::{self, Deadline};
use crate::firewall::{Bridge, Firewall};
use crate::kernel::connection::{CONNECT_TIMEOUT, Server, client};
use crate::kernel::namespace::Unnamed;
use crate::kernel::netlink::{Pair, Socket};
use crate::kernel::{program, socket_option};
use crate::local::TaskPort;
use crate::{metadata, ports};
use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use wsw_api::network::mac;
use wsw_api::overlay::client_address::OPTION_START;
use wsw_api::standalone::MacvlanMode;
use wsw_api::subnet::Subnet;

/// The addresses are those for documentation (RFC 5737).
const NODE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const CLIENT: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);
const GATEWAY: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 1);
const CONTAINER: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 2);
/// Address on the bridge that is not the container's.
const NEIGHBOUR: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 3);
/// Client of another node.
const DISTANT: Ipv4Addr = Ipv4Addr::new(203, 0, 113, 85);
const PREFIX: u8 = 24;
const PUBLISHED: u16 = 8080;
const BRIDGE: &str = "bridge";
const PORT: &str = "container";
const INSIDE: &str = "eth0";
/// Lease that outlasts any proof.
const LEASE: Duration = Duration::from_secs(3_600);

pub(super) struct Scene {
    node: Unnamed,
    client: Unnamed,
    container: Unnamed,
    /// In the container.
    server: Server,
}

fn subnet() -> Subnet {
    Subnet::v4(Ipv4Addr::from_bits(GATEWAY.to_bits() - 1), PREFIX)
}

fn index(socket: &Socket, name: &str) -> io::Result<u32> {
    socket
        .index(name)?
        .ok_or_else(|| io::ErrorKind::NotFound.into())
}

/// Makes a namespace with a veth pair to the node.
fn neighbour(
    node: &Socket,
    name: &str,
    bridge: Option<u32>,
    address: Ipv4Addr,
) -> io::Result<(Unnamed, Socket)> {
    let namespace = Unnamed::new()?;
    node.add_pair(&Pair {
        name,
        bridge,
        inside: INSIDE,
        namespace: namespace.as_fd(),
        mac: mac(address),
        mtu: None,
    })?;

    let inside = namespace.enter(Socket::open)?;
    let link = index(&inside, INSIDE)?;
    inside.add_address(link, address, PREFIX)?;
    inside.up(link)?;
    Ok((namespace, inside))
}

impl Scene {
    pub fn build() -> io::Result<Self> {
        let node = Unnamed::new()?;
        let socket = node.enter(|| {
            std::fs::write("/proc/sys/net/ipv4/ip_forward", "1")?;
            Socket::open()
        })?;
        socket.add_bridge(BRIDGE, Some(GATEWAY))?;
        let bridge = index(&socket, BRIDGE)?;
        socket.add_address(bridge, GATEWAY, PREFIX)?;

        let (container, inside) = neighbour(&socket, PORT, Some(bridge), CONTAINER)?;
        inside.put_default_route(index(&inside, INSIDE)?, GATEWAY)?;
        let (client, _) = neighbour(&socket, "lan", None, CLIENT)?;
        socket.add_address(index(&socket, "lan")?, NODE, PREFIX)?;

        Ok(Self {
            server: Server::listen(&container)?,
            node,
            client,
            container,
        })
    }

    fn write(&self, script: String) -> io::Result<()> {
        self.node
            .enter(move || program::nft(&script).map_err(io::Error::other))
    }

    /// The container reaches the node under its own address, and under no other.
    pub fn prove_isolation(&self) -> io::Result<()> {
        let port = TaskPort {
            address: CONTAINER,
            ipv6: None,
            subnet: subnet(),
            gateway: GATEWAY,
            bridge_mac: mac(GATEWAY),
        };
        port.isolate(&self.node.enter(Socket::open)?, PORT)?;

        let server = self.node.enter(|| UdpSocket::bind((GATEWAY, 0)))?;
        server.set_read_timeout(Some(CONNECT_TIMEOUT))?;
        let to = server.local_addr()?;
        self.container.enter(move || {
            let inside = Socket::open()?;
            inside.add_address(index(&inside, INSIDE)?, NEIGHBOUR, PREFIX)?;
            // The first packet makes the container ask for the node's MAC address.
            for source in [CONTAINER, NEIGHBOUR, CONTAINER] {
                UdpSocket::bind((source, 0))?.send_to(&[], to)?;
            }
            Ok(())
        })?;

        let lost = |error| io::Error::other(format!("a test packet does not arrive: {error}"));
        for _ in 0..2 {
            if server.recv_from(&mut [0]).map_err(lost)?.1.ip() != CONTAINER {
                return Err(io::Error::other("its filter does not stop a test packet"));
            }
        }
        Ok(())
    }

    /// The container reaches another machine, from the node's address.
    pub fn prove_firewall(&self, firewall: &Arc<Firewall>) -> io::Result<()> {
        let bridge = Bridge {
            interface: BRIDGE.into(),
            subnets: vec![subnet()],
            ..Bridge::default()
        };
        let firewall = firewall.clone();
        self.node
            .enter(move || firewall.rehearse(bridge).map_err(io::Error::other))?;

        let outside = Server::listen(&self.client)?;
        outside.receives(
            &client(&self.container)?,
            (CLIENT, Server::PORT).into(),
            NODE,
        )
    }

    /// Another machine reaches a published port, and keeps its address.
    pub fn prove_port(&self) -> io::Result<()> {
        self.write(ports::sample_port(PUBLISHED, (CONTAINER, Server::PORT)))?;
        self.server
            .receives(&client(&self.client)?, (NODE, PUBLISHED).into(), CLIENT)
    }

    /// A connection that the node opens for a client has the client's address.
    pub fn prove_client_address(&self) -> io::Result<()> {
        self.write(ports::sample_clients())?;
        let socket = client(&self.node)?;
        let option = [OPTION_START, DISTANT.octets()];
        socket_option(socket.as_fd(), libc::IPPROTO_IP, libc::IP_OPTIONS, &option)?;
        self.server
            .receives(&socket, (CONTAINER, Server::PORT).into(), DISTANT)
    }

    /// The container sends while it has a lease, and not afterwards.
    pub fn prove_fence(&self) -> io::Result<()> {
        let socket = self
            .container
            .enter(|| UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)))?;
        let sends_with = |left| {
            let now = SystemTime::now();
            fence::set(&self.container.path(), Some(Deadline { now, left }))
                .map_err(io::Error::other)?;
            io::Result::Ok(socket.send_to(&[], (GATEWAY, Server::PORT)).is_ok())
        };

        match (sends_with(LEASE)?, sends_with(Duration::ZERO)?) {
            (true, false) => Ok(()),
            (false, _) => Err(io::Error::other("its rules stop a test packet too early")),
            (true, true) => Err(io::Error::other("its rules do not stop a test packet")),
        }
    }

    /// The kernel accepts the rules. Nothing is ever sent to such an address.
    pub fn prove_metadata_block(&self) -> io::Result<()> {
        self.write(metadata::sample())
    }

    pub fn prove_macvlan(&self) -> io::Result<()> {
        let socket = self.client.enter(Socket::open)?;
        let (parent, mode) = (index(&socket, INSIDE)?, MacvlanMode::Bridge);
        let added = socket.add_macvlan(
            "macvlan",
            parent,
            mode,
            mac(DISTANT),
            self.container.as_fd(),
        );
        added.map_err(|error| io::Error::other(format!("cannot make a macvlan interface: {error}")))
    }

    pub fn prove_vxlan(&self) -> io::Result<()> {
        let socket = self.client.enter(Socket::open)?;
        let added = socket.add_vxlan("vxlan", PUBLISHED, self.container.as_fd());
        added.map_err(|error| io::Error::other(format!("cannot make a VXLAN interface: {error}")))
    }
}
