//! This node on the network: the port that it listens on, and the socket for bulk traffic.
//!
//! Owns: when the port is bound, and when open connections are checked again after a change of the
//! cluster's state.
//! Invariant: a port that is in use when the daemon starts is retried until it is free; tasks do
//! not wait for it.

use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use wsw_api::spec::NodeRole;
use wsw_ingress::relay::Relay;
use wsw_manager::Manager;
use wsw_manager::identity::Identity;
use wsw_net::{Credentials, Endpoint, Error, Gate, Handlers, ListenAddr, Peer, Protocol};
use wsw_runtime::Overlay;

pub(crate) const ONLY_MANAGERS: &str = "only managers reach the tasks of other nodes";

/// Pause between two attempts to bind the port.
const REBIND_DELAY: Duration = Duration::from_secs(1);
/// Shortest interval between two checks of open connections, however fast the state changes.
const RECHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Ratio of that interval to the time of a check, which grows with the swarm, and the longest one.
const RECHECK_REST: u32 = 100;
const MAX_RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Endpoints of one node.
pub struct Network {
    control: watch::Receiver<Option<Endpoint>>,
    bulk: Option<Endpoint>,
    /// Newest certificate, for a port that is bound later.
    renewed: Arc<Mutex<Option<Credentials>>>,
    _binding: Option<AbortOnDropHandle<()>>,
    rechecking: Mutex<Option<AbortOnDropHandle<()>>>,
}

/// Parameters of the listening port.
pub struct Listen {
    pub addr: SocketAddr,
    pub credentials: Credentials,
    pub handlers: Handlers,
    /// None on a worker, which checks peers by what its leader has announced.
    pub manager: Option<Manager>,
    pub relay: Arc<Relay>,
    /// Overlay networks, whose frames use the same port.
    pub overlay: Option<Arc<dyn Overlay>>,
}

/// Converts an identity for the network.
pub fn credentials(identity: &Identity) -> Result<Credentials, Error> {
    Credentials::from_pem(&identity.root, &identity.certificate, &identity.key.0)
}

impl Network {
    /// No endpoints: without an identity no connection can be opened.
    pub fn none() -> Self {
        Self {
            control: watch::channel(None).1,
            bulk: None,
            renewed: Arc::default(),
            _binding: None,
            rechecking: Mutex::default(),
        }
    }

    /// Binds the port now; an error says why that is impossible.
    pub fn open(listen: Listen) -> Result<Self, Error> {
        let bulk = listen.bulk()?;
        let endpoint = listen.bind(&bulk)?;
        Ok(Self::with(
            &listen,
            bulk,
            watch::channel(Some(endpoint)).1,
            Arc::default(),
            None,
        ))
    }

    /// Binds the port now, or as soon as it is free.
    pub fn resume(listen: Listen) -> Result<Self, Error> {
        let (bound, control) = watch::channel(None);
        let bulk = listen.bulk()?;
        Ok(match listen.bind(&bulk) {
            Ok(endpoint) => {
                bound.send_replace(Some(endpoint));
                Self::with(&listen, bulk, control, Arc::default(), None)
            }
            Err(error) => {
                tracing::error!(%error, "cannot bind the port; retrying");
                let listen = Arc::new(listen);
                let renewed = Arc::<Mutex<Option<Credentials>>>::default();
                let (again, since, other) = (listen.clone(), renewed.clone(), bulk.clone());
                let binding = tokio::spawn(async move {
                    loop {
                        tokio::time::sleep(REBIND_DELAY).await;
                        if let Ok(endpoint) = again.bind(&other) {
                            tracing::info!(addr = %again.addr, "listening for other nodes");
                            bound.send_replace(Some(endpoint.clone()));
                            let newest = since.lock().clone();
                            if let Some(Err(error)) = newest.map(|newest| endpoint.renew(newest)) {
                                tracing::error!(%error, "cannot use the new certificate");
                            }
                            return;
                        }
                    }
                });
                Self::with(
                    &listen,
                    bulk,
                    control,
                    renewed,
                    Some(AbortOnDropHandle::new(binding)),
                )
            }
        })
    }

    fn with(
        listen: &Listen,
        bulk: Endpoint,
        control: watch::Receiver<Option<Endpoint>>,
        renewed: Arc<Mutex<Option<Credentials>>>,
        binding: Option<AbortOnDropHandle<()>>,
    ) -> Self {
        let rechecking = Mutex::new(Some(listen.recheck(&control)));
        Self {
            control,
            bulk: Some(bulk),
            renewed,
            _binding: binding,
            rechecking,
        }
    }

    /// Changes certificate and handlers after a role change; connections that the new role still
    /// serves stay open.
    pub fn change(&self, listen: &Listen) -> Result<(), Error> {
        let endpoint = self
            .control
            .borrow()
            .clone()
            .ok_or_else(|| Error::Lost("this node cannot be reached yet".into()))?;
        self.renew(&listen.credentials)?;
        endpoint.serve(listen.handlers.clone(), listen.gate());
        *self.rechecking.lock() = Some(listen.recheck(&self.control));
        Ok(())
    }

    /// Uses this certificate for new connections; open ones continue.
    pub fn renew(&self, credentials: &Credentials) -> Result<(), Error> {
        *self.renewed.lock() = Some(credentials.clone());
        let control = self.control.borrow().clone();
        control
            .iter()
            .chain(&self.bulk)
            .try_for_each(|endpoint| endpoint.renew(credentials.clone()))
    }

    /// Endpoint of the port, once it is bound; none when that will not happen any more.
    pub async fn control(&self) -> Option<Endpoint> {
        let mut control = self.control.clone();
        let bound = control.wait_for(Option::is_some).await.ok()?;
        bound.clone()
    }

    /// Address of the port, if it is bound.
    pub fn bound(&self) -> Option<SocketAddr> {
        self.control.borrow().as_ref()?.addr().ok()
    }

    /// Endpoint for bulk traffic; none without an identity.
    pub fn bulk(&self) -> Option<&Endpoint> {
        self.bulk.as_ref()
    }

    /// Closes all connections.
    pub async fn close(&self) {
        let control = self.control.borrow().clone();
        let closing = control.iter().chain(&self.bulk).map(Endpoint::close);
        futures_util::future::join_all(closing).await;
    }
}

/// Checks open connections again after changes of a state, if `is_due` says that admission may
/// depend on them.
async fn recheck<T>(
    mut state: watch::Receiver<T>,
    mut is_due: impl FnMut() -> bool,
    control: watch::Receiver<Option<Endpoint>>,
) {
    while state.changed().await.is_ok() {
        let begun = Instant::now();
        if is_due()
            && let Some(endpoint) = &*control.borrow()
        {
            endpoint.recheck();
        }
        let rest = begun.elapsed() * RECHECK_REST;
        tokio::time::sleep(rest.clamp(RECHECK_INTERVAL, MAX_RECHECK_INTERVAL)).await;
    }
}

/// Returns a function that tells whether the members have changed since its last call. A manager
/// has a connection for each node, and most changes of its state are statuses of tasks.
fn members_changed(manager: Manager) -> impl FnMut() -> bool {
    let mut checked = None;
    move || {
        let facts = Some(manager.admission_facts());
        let has_changed = checked != facts;
        checked = facts;
        has_changed
    }
}

impl Listen {
    fn bulk(&self) -> Result<Endpoint, Error> {
        Endpoint::dialler(self.addr, self.credentials.clone())
    }

    fn bind(&self, bulk: &Endpoint) -> Result<Endpoint, Error> {
        let overlay = self.overlay.as_deref();
        let at = ListenAddr {
            addr: self.addr,
            is_held: overlay.is_some_and(|overlay| overlay.shares_port(self.addr)),
        };
        let endpoint = Endpoint::listen(
            at,
            self.credentials.clone(),
            self.handlers.clone(),
            self.gate(),
        )?;
        let peers = self.relay.routes().peers();
        endpoint.traverse_nat(
            bulk,
            Box::new(move |node| Some(peers.borrow().get(&node)?.addr)),
        );
        if let Some(overlay) = overlay {
            overlay.listen(self.relay.node(), endpoint.addr()?);
        }
        Ok(endpoint)
    }

    fn gate(&self) -> Arc<dyn Gate> {
        match &self.manager {
            Some(manager) => Arc::new(manager.clone()),
            None => Arc::new(Members(self.relay.clone())),
        }
    }

    fn recheck(&self, control: &watch::Receiver<Option<Endpoint>>) -> AbortOnDropHandle<()> {
        let control = control.clone();
        AbortOnDropHandle::new(match &self.manager {
            Some(manager) => {
                let is_due = members_changed(manager.clone());
                tokio::spawn(recheck(manager.applied(), is_due, control))
            }
            None => tokio::spawn(recheck(self.relay.routes().peers(), || true, control)),
        })
    }
}

/// Admission on a worker. It learns the members from its leader, possibly later than the peer does.
struct Members(Arc<Relay>);

impl Gate for Members {
    fn admit(&self, peer: &Peer, protocol: Protocol) -> Result<(), Error> {
        let routes = self.0.routes();
        match protocol {
            Protocol::Relay
            | Protocol::Frames
            | Protocol::Logs
            | Protocol::Blob
            | Protocol::Snapshots
            | Protocol::Build
            | Protocol::Api
            | Protocol::Standby
            | Protocol::Volume => match routes.peer(peer.node) {
                Some(node) if node.role == NodeRole::Manager => Ok(()),
                Some(_) if protocol == Protocol::Api => Err(Error::Refused(ONLY_MANAGERS.into())),
                Some(_) if let Some(why) = protocol.refusal_of_workers() => {
                    Err(Error::Refused(why.into()))
                }
                Some(_) => Ok(()),
                None if routes.peers().borrow().is_empty() => Err(Error::Busy(
                    "this node has not heard who is in the cluster".into(),
                )),
                None => Err(Error::Refused(wsw_planner::dispatcher::REMOVED.into())),
            },
            // Workers have no other handlers.
            _ => Ok(()),
        }
    }
}
