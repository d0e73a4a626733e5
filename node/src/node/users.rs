//! Follows the swarm's settings for users, while this node is a manager: their port, and the receiver of the
//! audit log.
//!
//! Invariant: only managers serve users. The gateway must not, since its keys are on workers.

use super::Node;
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::watch;
use tokio::task::JoinSet;
use wsw_api::access::AUDIT_LOGS;
use wsw_api::outside::Outside;
use wsw_api::problem::Warning;
use wsw_api::spec::LogDriver;
use wsw_dockerapi::Backend;
use wsw_log_drivers::Origin;
use wsw_manager::Manager;

/// Pause between two looks at the state, and between two attempts to get a port that is in use.
const CHANGE_INTERVAL: Duration = Duration::from_millis(100);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Connections waiting to be accepted.
const BACKLOG: u32 = 1_024;
/// Name under which a receiver gets the lines.
const TAG: &str = "wsw-audit";

/// Runs until the node is gone.
pub(super) async fn keep(node: Weak<Node>, mut managers: watch::Receiver<Option<Manager>>) {
    loop {
        let manager = managers.borrow_and_update().clone();
        let following = async {
            if let Some(manager) = manager {
                follow(&node, &manager).await;
            }
            std::future::pending::<Infallible>().await
        };
        let changed = tokio::select! {
            changed = managers.changed() => changed,
            never = following => match never {},
        };
        match node.upgrade().filter(|_| changed.is_ok()) {
            Some(node) => *node.port_problem.lock() = None,
            None => return,
        }
    }
}

async fn follow(node: &Weak<Node>, manager: &Manager) -> Option<()> {
    let mut backends = node.upgrade()?.backend.subscribe();
    let backend = backends.wait_for(Option::is_some).await.ok()?.clone()?;
    let (mut applied, mut served, mut servers) = (manager.applied(), None, JoinSet::new());
    let mut shipped = None;
    loop {
        applied.borrow_and_update();
        let access = manager.store().access().cloned().unwrap_or_default();
        let audit = access
            .audit
            .clone()
            .filter(|_| manager.store().allows(Outside::Logs));
        let node = node.upgrade()?;
        if access.port != served {
            servers.shutdown().await;
            let listening = node.listen_for_users(&backend.upgrade()?, access.port, &mut servers);
            served = access.port.filter(|_| listening.is_ok());
            *node.port_problem.lock() = listening.err();
        } else {
            *node.port_problem.lock() = None;
        }
        // Before the first state is loaded, the settings only seem to be gone.
        if !access.authority.is_empty() && shipped.as_ref() != Some(&audit) {
            node.ship_audit_log(audit.as_ref()).await;
            shipped = Some(audit);
        }
        drop(node);
        if access.port == served {
            applied.changed().await.ok()?;
            tokio::time::sleep(CHANGE_INTERVAL).await;
        } else {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = match address.ip() {
        IpAddr::V4(_) => TcpSocket::new_v4()?,
        IpAddr::V6(_) => {
            let socket = TcpSocket::new_v6()?;
            rustix::net::sockopt::set_ipv6_v6only(&socket, true)?;
            socket
        }
    };
    socket.set_reuseaddr(true)?;
    // Connections inherit it, so that those of clients that have vanished end.
    socket.set_keepalive(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

impl Node {
    /// Listens on the same addresses as published ports. IPv6 may be missing.
    fn listen_for_users(
        &self,
        backend: &Arc<dyn Backend>,
        port: Option<u16>,
        servers: &mut JoinSet<()>,
    ) -> Result<(), Warning> {
        let addresses = backend.local().published_on.into_iter();
        for address in addresses.filter_map(|ip| Some(SocketAddr::new(ip, port?))) {
            match bind(address) {
                Ok(listener) => {
                    tracing::info!(%address, "serving users");
                    servers.spawn(wsw_dockerapi::serve_users(listener, backend.clone()));
                }
                Err(error) if address.is_ipv6() && error.kind() != io::ErrorKind::AddrInUse => {}
                Err(error) => {
                    servers.abort_all();
                    return Err(Warning::new(
                        format_args!("users cannot reach this manager at {address}: {error}"),
                        "stop what listens there, or run wsw swarm update --api-port PORT",
                    ));
                }
            }
        }
        Ok(())
    }

    async fn ship_audit_log(&self, driver: Option<&LogDriver>) {
        for log in AUDIT_LOGS {
            let origin = Origin {
                id: wsw_dockerapi::container_id(log),
                name: TAG.into(),
                tag: TAG.into(),
                created: crate::host::now(),
                labels: [("job".into(), TAG.into())].into(),
                ..Origin::default()
            };
            if let Err(error) = self.shipper.replace(log, driver.cloned(), origin).await {
                tracing::warn!(%error, "cannot send the audit log to its receiver");
            }
        }
    }
}
