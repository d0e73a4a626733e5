//! Calls to a key-value store of the swarm, which the daemon passes on to a manager.

use super::TaskNet;
use rustix::fs::{MemfdFlags, memfd_create};
use std::{
    fs::File,
    io::{self, Read, Seek},
    os::{fd::AsFd, unix::fs::FileExt},
};
use wsw_api::{
    keyvalue::{Operation, Reply},
    shim::{GuestCall, GuestResult},
};

/// Running calls of one task. Further ones wait, so that it leaves room for others in its shim.
pub(super) const MAX_STORE_CALLS: usize = 64;

impl TaskNet {
    /// Carries out an operation on the task's store.
    pub async fn call_swarm_store(&self, operation: &Operation) -> io::Result<Reply> {
        operation.check().map_err(io::Error::other)?;
        let _call = self.store_calls.acquire().await;
        let _descriptor = self
            .quota
            .file()
            .map_err(|full| io::Error::other(full.to_string()))?;
        let mut file = File::from(memfd_create("keyvalue", MemfdFlags::CLOEXEC)?);
        let mut bytes = rmp_serde::to_vec_named(operation).map_err(io::Error::other)?;
        file.write_all_at(&bytes, 0)?;
        let task = self.task.ok_or(io::ErrorKind::PermissionDenied)?;
        let daemon = &self.shared.daemon;
        match daemon
            .ask(task, GuestCall::KeyValue, Some(file.as_fd()))
            .await
        {
            Some(GuestResult::Replied) => {}
            Some(_) => return Err(io::Error::other("the daemon is busy, or refuses the call")),
            None => {
                return Err(io::Error::other(
                    "the daemon does not run; a write may or may not have happened",
                ));
            }
        }
        bytes.clear();
        file.rewind()?;
        file.read_to_end(&mut bytes)?;
        let reply: wsw_api::Result<Reply> =
            rmp_serde::from_slice(&bytes).map_err(io::Error::other)?;
        reply.map_err(io::Error::other)
    }
}
