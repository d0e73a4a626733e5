//! The process that tells the leader of a daemon's goodbye, by echoing its [knocks](wsw_api::presence).
//!
//! That is the net shim which carries the node's packets. A node without one starts a shim for this alone.

use crate::NetShim;
use crate::overlay::join_port;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use wsw_api::NodeId;
use wsw_api::overlay::shim::Command;
use wsw_api::runtime::{Error, Result};
use wsw_shim_common::binary::Binary;
use wsw_shim_common::users::User;

/// See the module's documentation.
pub struct Responder {
    /// None on a node without containers.
    of_containers: Option<Arc<NetShim>>,
    own: Arc<NetShim>,
}

impl Responder {
    /// Starts nothing.
    pub fn new(
        of_containers: Option<Arc<NetShim>>,
        binary: Arc<Binary>,
        user: Option<User>,
        exec_root: &Path,
    ) -> Self {
        let own = NetShim::without_router(binary, user, exec_root.join("knocks"));
        Self { of_containers, own }
    }

    /// Begins to echo at the node's port, which the daemon is about to give up. Without `has_tasks` no process is
    /// started for that. A second call changes nothing, unless a shim has exited.
    pub async fn sign_off(&self, node: NodeId, port: SocketAddr, has_tasks: bool) -> Result<()> {
        let shim = match &self.of_containers {
            Some(shim) if shim.state().await.is_some_and(|it| it.carries.is_some()) => shim,
            _ if !has_tasks || self.own.state().await.is_some() => return Ok(()),
            _ => {
                let socket = join_port(port).map_err(|e| Error::io("keep the node's port", &e))?;
                self.own.call(Command::AwaitKnocks, vec![socket]).await?;
                &self.own
            }
        };
        let signed_off = shim.call(Command::SignedOff(Some(node)), Vec::new());
        signed_off.await.map(drop)
    }

    /// Ends the shim that an earlier daemon process has started only for this.
    pub async fn free_port(&self) {
        self.own.adopt().await;
        self.own.close().await;
    }

    /// Takes back the goodbye that the carrier of packets knows of.
    pub async fn sign_on(&self) {
        if let Some(shim) = &self.of_containers {
            // A shim of version 0.4.0 refuses the command, and echoes nothing.
            let _ = shim.call(Command::SignedOff(None), Vec::new()).await;
        }
    }
}
