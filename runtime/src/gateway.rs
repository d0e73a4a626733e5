//! What the gateway needs of the runtime: a user, directories, and channels to shims.

use crate::runtime::Runtime;
use crate::stores::GatewayHome;
use wsw_api::TaskId;
use wsw_api::gateway::shim::Channel;
use wsw_api::shim::OLDEST_HANDOVER;
use wsw_shim_common::seqpacket::Seqpacket;

impl Runtime {
    pub fn gateway_home(&self) -> &GatewayHome {
        &self.gateway
    }

    /// Number of the Wasm shim in which a task accepts connections.
    pub fn shim_of(&self, task: TaskId) -> Option<u32> {
        self.wasm().shim_of(task)
    }

    /// Connects to a running shim; returns the socket with the version of its contract.
    pub fn open_channel(&self, channel: Channel) -> Option<(Seqpacket, u32)> {
        match channel {
            Channel::Daemon => None,
            Channel::Net => Some((self.containers().ok()?.open_channel()?, OLDEST_HANDOVER)),
            Channel::Wasm(shim) => self.wasm().pool().get(shim)?.open_channel(),
        }
    }
}
