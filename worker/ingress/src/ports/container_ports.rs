//! Published ports of standalone containers (`docker run -p`): each has a listener on this node, which
//! leads to one container.
//!
//! Owns: the listeners, and the choice of free ports.
//! Invariants: a container has all of its ports or none; a free port that was chosen for it stays the
//! same when the daemon restarts.
//! Never: publishes a port on another node.

use super::table::PublishedPort;
use super::{Shared, accept, listener, udp};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use socket2::Socket;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::task::JoinHandle;
use wsw_api::TaskId;
use wsw_api::spec::Protocol;
use wsw_api::standalone::{ContainerPort, PortBinding, Standalone, service_of};
use wsw_runtime::{Error, OpenPort, PortOwner, Result};

/// See the module's documentation.
pub struct ContainerPorts {
    shared: Arc<Shared>,
    /// Address for ports that name none; none for all addresses.
    default: Option<IpAddr>,
    /// Directory of the chosen ports. It need not survive a boot of the machine.
    directory: PathBuf,
    open: Mutex<BTreeMap<TaskId, PublishedPorts>>,
}

/// Open ports of one container.
#[derive(Default)]
struct PublishedPorts {
    ports: Vec<PortBinding>,
    listeners: Vec<JoinHandle<()>>,
}

impl Drop for PublishedPorts {
    fn drop(&mut self) {
        self.listeners.iter().for_each(JoinHandle::abort);
    }
}

/// Sockets of one port. On loopback there is one for each family.
struct BoundPort {
    binding: PortBinding,
    sockets: Vec<Socket>,
}

impl ContainerPorts {
    /// Creates the set without any port. `shared` needs no relay.
    pub fn new(shared: Arc<Shared>, default: Option<IpAddr>, directory: PathBuf) -> Self {
        Self {
            shared,
            default,
            directory,
            open: Mutex::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<TaskId, PublishedPorts>> {
        self.open.lock()
    }

    /// Opens all ports of a container that is about to start, or that a previous daemon process
    /// started.
    pub async fn open(&self, container: &Standalone) -> Result<()> {
        let id = container.id;
        let mut previous = self.read(id);
        self.close(id).await;
        let wanted = container.settings.bindings();
        if wanted.is_empty() {
            return Ok(());
        }
        let mut bound = Vec::new();
        for binding in &wanted {
            let is_its = |old: &PortBinding| {
                (old.container, old.address) == (binding.container, binding.address)
            };
            let known = previous.iter().position(is_its);
            let known = known.map(|at| previous.remove(at).first);
            let found = bind(binding, self.default, known);
            bound.push(found.map_err(|error| self.refused(container, binding, &error))?);
        }
        let ports: Vec<PortBinding> = bound.iter().map(|port| port.binding.clone()).collect();
        if let Err(error) = self.write(id, &ports) {
            tracing::warn!(container = %id, %error, "the container may get other ports when the daemon restarts");
        }
        // A standalone container is a service of its own.
        let service = service_of(id);
        let open = ports.iter().map(|binding| OpenPort {
            protocol: binding.container.protocol,
            address: binding.address.or(self.default),
            port: binding.first,
            service,
            target: binding.container.port,
            remote_tasks: 0,
            may_sleep: false,
        });
        let handover = &self.shared.handover;
        handover.set_ports(PortOwner::Container(id), open.collect());
        let listeners = bound.into_iter().flat_map(|port| {
            let target = PublishedPort {
                within: None,
                service,
                name: container.name.clone(),
                target: port.binding.container.port,
                is_host: true,
            };
            let protocol = port.binding.container.protocol;
            let sockets = port.sockets.into_iter();
            sockets.map(move |socket| (protocol, socket, target.clone()))
        });
        let listeners = listeners
            .map(|(protocol, socket, target)| tokio::spawn(self.serve(protocol, socket, target)))
            .collect();
        self.lock().insert(id, PublishedPorts { ports, listeners });
        Ok(())
    }

    fn serve(
        &self,
        protocol: Protocol,
        socket: Socket,
        target: PublishedPort,
    ) -> BoxFuture<'static, ()> {
        let shared = Arc::clone(&self.shared);
        match protocol {
            Protocol::Udp => udp::serve(socket, target, shared).boxed(),
            _ => accept::serve(socket, target, shared).boxed(),
        }
    }

    /// Closes the ports of a container that has exited. They are free when this returns.
    pub async fn close(&self, container: TaskId) {
        let handover = &self.shared.handover;
        handover.set_ports(PortOwner::Container(container), Vec::new());
        let published = self.lock().remove(&container);
        let mut published = published.unwrap_or_default();
        for listener in std::mem::take(&mut published.listeners) {
            listener.abort();
            // The socket is closed once the future is dropped.
            let _ = listener.await;
        }
        let _ = std::fs::remove_file(self.file(container));
    }

    /// Open ports of a container: each with a single port, and without an address for all of them.
    pub fn of(&self, container: TaskId) -> Vec<PortBinding> {
        let open = self.lock();
        let published = open.get(&container);
        published.map_or_else(Vec::new, |published| published.ports.clone())
    }

    fn file(&self, container: TaskId) -> PathBuf {
        self.directory.join(container.to_string())
    }

    fn read(&self, container: TaskId) -> Vec<PortBinding> {
        let bytes = std::fs::read(self.file(container)).unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }

    fn write(&self, container: TaskId, ports: &[PortBinding]) -> io::Result<()> {
        std::fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.directory)?;
        let bytes = serde_json::to_vec(ports).map_err(io::Error::other)?;
        // A file that is cut off only loses the preference.
        std::fs::write(self.file(container), bytes)
    }

    /// Returns Docker's error for a port that cannot be opened.
    fn refused(&self, container: &Standalone, binding: &PortBinding, error: &io::Error) -> Error {
        let ContainerPort { port, protocol } = binding.container;
        let protocol = protocol.as_str();
        if error.kind() == io::ErrorKind::Unsupported {
            return Error::Unsupported(format!(
                "port {port}/{protocol}: {protocol} is not served by this version"
            ));
        }
        let address = binding.address.or(self.default);
        let address = address.unwrap_or(Ipv4Addr::UNSPECIFIED.into());
        let host_addr = std::net::SocketAddr::new(address, binding.last);
        let why = if error.kind() == io::ErrorKind::AddrInUse {
            format!("Bind for {host_addr} failed: port is already allocated")
        } else {
            let reason = listener::reason(error);
            format!("failed to bind host port for {host_addr}:{port}/{protocol}: {reason}")
        };
        let name = &container.name;
        Error::Refused(format!(
            "failed to set up container networking: driver failed programming external connectivity on endpoint {name}: {why}"
        ))
    }
}

/// Opens the first free port of a binding, preferably the known one.
fn bind(
    binding: &PortBinding,
    default: Option<IpAddr>,
    known: Option<u16>,
) -> io::Result<BoundPort> {
    let address = binding.address.or(default);
    let is_possible =
        |port: &u16| binding.first == 0 || (binding.first..=binding.last).contains(port);
    let last = binding.last.max(binding.first);
    let ports = known
        .into_iter()
        .filter(is_possible)
        // For port 0 the kernel chooses one.
        .chain(binding.first..=last);
    let mut failure = io::Error::from(io::ErrorKind::AddrInUse);
    for port in ports {
        match bind_one(binding.container.protocol, address, port) {
            Ok((port, sockets)) => {
                let binding = PortBinding {
                    first: port,
                    last: port,
                    ..binding.clone()
                };
                return Ok(BoundPort { binding, sockets });
            }
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

fn bind_one(
    protocol: Protocol,
    address: Option<IpAddr>,
    port: u16,
) -> io::Result<(u16, Vec<Socket>)> {
    let bind = match protocol {
        Protocol::Tcp => listener::bind,
        Protocol::Udp => udp::bind,
        Protocol::Sctp => return Err(io::ErrorKind::Unsupported.into()),
    };
    let socket = bind(address, port)?;
    let bound = socket.local_addr()?.as_socket();
    let port = bound.map_or(port, |bound| bound.port());
    Ok((port, vec![socket]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use wsw_api::standalone::Settings;

    fn binding(first: u16, last: u16) -> PortBinding {
        PortBinding {
            container: ContainerPort {
                port: 80,
                protocol: Protocol::Tcp,
            },
            address: Some(Ipv4Addr::LOCALHOST.into()),
            first,
            last,
        }
    }

    #[test]
    fn free_ports_stay_the_same() {
        let first = bind(&binding(0, 0), None, None).unwrap();
        let port = first.binding.first;
        assert_ne!(port, 0);
        drop(first);
        let again = bind(&binding(0, 0), None, Some(port)).unwrap();
        assert_eq!(again.binding, binding(port, port));
        let other = bind(&binding(0, 0), None, Some(port)).unwrap();
        assert_ne!(other.binding.first, port, "it is in use");
    }

    #[test]
    fn used_ports_of_a_range_are_skipped() {
        let used = bind(&binding(0, 0), None, None).unwrap();
        let port = used.binding.first;
        let only = bind(&binding(port, port), None, None);
        assert_eq!(only.err().unwrap().kind(), io::ErrorKind::AddrInUse);
        let range = binding(port, port.saturating_add(20));
        let found = bind(&range, None, None).unwrap();
        assert!(found.binding.first > port);
    }

    #[test]
    fn exposed_ports_are_published_on_request() {
        let port = |port| ContainerPort {
            port,
            protocol: Protocol::Tcp,
        };
        let mut settings = Settings {
            ports: vec![binding(8_080, 8_080)],
            exposed: vec![port(80), port(443)],
            ..Settings::default()
        };
        assert_eq!(settings.bindings().len(), 1);
        settings.publish_all = true;
        let all = settings.bindings();
        assert_eq!(all.len(), 2);
        assert_eq!((all[1].container.port, all[1].first), (443, 0));
    }
}
