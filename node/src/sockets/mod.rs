//! Sockets for clients of the daemon: the Engine API, metrics and the dashboard.
//!
//! Owns: their flags (`-H`, `--tls…`, `--metrics-addr`, `--dashboard-addr`), and binding them.
//! Invariants: those of `tcp` and `listeners`, since who uses the Engine API controls the machine.
//! Never: serves the Engine API or metrics.

mod dashboard;
mod listen_address;
mod listeners;
mod metrics;
mod tcp;
mod tls;

pub use dashboard::Dashboard;
pub use listeners::Listeners;

use anyhow::{Result, anyhow};
use listen_address::ListenAddress;
use listenfd::ListenFd;
use std::net::SocketAddr;
use std::path::Path;
use tcp::Transport;
use tokio::net::{TcpListener, UnixListener};
use wsw_api::worker_only::{IS_WORKER_ONLY, Part};
use wsw_settings::{Args, default_socket};

/// Sockets that the daemon is going to listen on.
pub struct Sockets {
    api: Vec<ListenAddress>,
    /// Those of the service manager.
    passed: ListenFd,
    transport: Transport,
    metrics: Option<SocketAddr>,
    dashboard: Option<SocketAddr>,
    /// With the certificate of `--tlscert`.
    dashboard_tls: Option<tokio_rustls::TlsAcceptor>,
}

impl Sockets {
    /// Checks the flags, and reads the certificates that they name.
    ///
    /// Must be called before other threads start: it removes the service manager's variables from
    /// the environment.
    pub fn new(args: &Args) -> Result<Self> {
        let metrics = args
            .metrics_addr
            .as_deref()
            .map(metrics::parse)
            .transpose()?;
        if IS_WORKER_ONLY && args.dashboard_addr.is_some() {
            return Err(anyhow!("--dashboard-addr: {}", Part::Dashboard.error()));
        }
        let dashboard = args
            .dashboard_addr
            .as_deref()
            .map(wsw_dashboard::parse_address)
            .transpose()
            .map_err(|text| anyhow!("--dashboard-addr: {text}"))?;
        let has_certificate = dashboard.is_some() && args.tlscert.is_some();
        let dashboard_tls = has_certificate
            .then(|| tls::acceptor(args, false))
            .transpose()?;
        let transport = Transport::new(args)?;
        let mut api = args
            .hosts
            .iter()
            .map(|text| ListenAddress::parse(text, &transport))
            .collect::<Result<Vec<ListenAddress>>>()?;
        if api.is_empty() {
            api.push(ListenAddress::Unix(default_socket()));
        }
        Ok(Self {
            api,
            passed: ListenFd::from_env(),
            transport,
            metrics,
            dashboard,
            dashboard_tls,
        })
    }

    /// Binds all of them. Files that belong to them are in `exec_root`, except for the dashboard's certificate.
    pub async fn bind(self, exec_root: &Path, data_root: &Path) -> Result<BoundSockets> {
        let mut api = Listeners::bind(&self.api, self.passed, exec_root, self.transport)?;
        let metrics = self.metrics.map(metrics::bind).transpose()?;
        let dashboard = match self.dashboard {
            Some(address) => Some(
                Dashboard::bind(address, self.dashboard_tls, &mut api, exec_root, data_root)
                    .await?,
            ),
            None => None,
        };
        // Only root runs containers.
        let has_containers = rustix::process::geteuid().is_root();
        let discovery = has_containers
            .then(|| api.add_for_containers(exec_root))
            .transpose();
        let discovery = discovery.unwrap_or_else(|error| {
            tracing::warn!(%error, "containers get no API sockets");
            None
        });
        Ok(BoundSockets {
            api,
            discovery,
            metrics,
            dashboard,
        })
    }
}

/// Sockets whose clients wait until they are served.
pub struct BoundSockets {
    /// Those of the Engine API. Their files are removed when it is dropped.
    pub api: Listeners,
    /// The socket for tools.
    pub discovery: Option<UnixListener>,
    pub metrics: Option<TcpListener>,
    pub dashboard: Option<Dashboard>,
}
