//! Mounts of volumes on a server or a block device.
//!
//! Owns: the calls that a dead server can block. Each runs in a thread of its own, and its callers
//! wait for a limited time.
//! Invariants: no such call is made with the store locked, and none is ended because it is slow. A
//! volume has one call of each kind at a time. No error contains the options.

use super::options::External;
use super::{State, Volumes};
use crate::kernel;
use parking_lot::MutexGuard;
use std::collections::BTreeMap;
use std::ffi::CString;
use std::net::{IpAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use wsw_api::runtime::{Error, Result};

/// Wait of a removal for the unmount.
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Call {
    Unmount,
    Mount,
    /// Asks the server for anything, so that a task's preparation does not block on it.
    Probe,
}

/// Calls by volume: those in progress, and those whose result nobody has taken.
#[derive(Default)]
pub(super) struct Calls(BTreeMap<(String, Call), Arc<OnceLock<Result<()>>>>);

impl Calls {
    fn get(&self, name: &str, call: Call) -> Option<&Arc<OnceLock<Result<()>>>> {
        self.0.get(&(name.to_owned(), call))
    }

    fn remove(&mut self, name: &str, call: Call) {
        self.0.remove(&(name.to_owned(), call));
    }
}

impl Volumes {
    /// Mounts a volume unless that is done, and checks that it answers.
    pub(super) fn mount_external(
        &self,
        name: &str,
        external: &External,
        patience: Duration,
    ) -> Result<()> {
        let (state, until) = (&mut self.lock(), Instant::now() + patience);
        self.finish(state, name, Call::Unmount, until)?;
        let external = external.clone();
        self.start(state, name, Call::Mount, move |data| mount(&external, data));
        self.finish(state, name, Call::Mount, until)?;
        self.start(state, name, Call::Probe, probe);
        self.finish(state, name, Call::Probe, until)
    }

    /// Begins to unmount a volume, unless a task waits for its mount and will try again.
    pub(super) fn release_external(&self, state: &mut State, name: &str) {
        if [Call::Mount, Call::Probe]
            .into_iter()
            .all(|call| state.calls.get(name, call).is_none())
        {
            self.start_unmount(state, name);
        }
    }

    /// Unmounts a volume, so that its directory can be deleted without the files on the server.
    pub(super) fn unmount_external(
        &self,
        state: &mut MutexGuard<'_, State>,
        name: &str,
    ) -> Result<()> {
        let until = Instant::now() + UNMOUNT_TIMEOUT;
        if let Err(waits @ Error::Waiting(_)) = self.finish(state, name, Call::Mount, until) {
            return Err(waits);
        }
        if state.users.is_mounted(name) {
            return Err(Error::Conflict(format!("volume {name} is in use")));
        }
        state.calls.remove(name, Call::Probe);
        self.start_unmount(state, name);
        self.finish(state, name, Call::Unmount, until)?;
        // The lock was released meanwhile.
        if state.users.is_mounted(name)
            || state.calls.get(name, Call::Mount).is_some()
            || is_mounted(&self.data(name))
        {
            return Err(Error::Conflict(format!("volume {name} is in use")));
        }
        Ok(())
    }

    fn start_unmount(&self, state: &mut State, name: &str) {
        // Nobody may have waited for an earlier one.
        if (state.calls.get(name, Call::Unmount)).is_some_and(|result| result.get().is_some()) {
            state.calls.remove(name, Call::Unmount);
        }
        self.start(state, name, Call::Unmount, |data| {
            kernel::detach(data).map_err(|error| format!("cannot unmount it: {error}"))
        });
    }

    /// Starts a call, unless the volume has one of this kind.
    fn start(
        &self,
        state: &mut State,
        name: &str,
        call: Call,
        work: impl FnOnce(&Path) -> Result<(), String> + Send + 'static,
    ) {
        if state.calls.get(name, call).is_some() {
            return;
        }
        let result = Arc::<OnceLock<Result<()>>>::default();
        state
            .calls
            .0
            .insert((name.to_owned(), call), result.clone());
        let (this, name, own) = (self.clone(), name.to_owned(), result.clone());
        let started = std::thread::Builder::new()
            .name("wsw-volume".into())
            .spawn(move || {
                let done = work(&this.data(&name));
                let _ =
                    own.set(done.map_err(|why| Error::Invalid(format!("volume {name}: {why}"))));
                // With the lock, a caller has either seen the result or waits already.
                let _permit = this.lock();
                this.signals.changed.notify_all();
            });
        if let Err(error) = started {
            let _ = result.set(Err(Error::io("start a thread", &error)));
        }
    }

    /// Waits for the result of a call, if the volume has one of this kind.
    fn finish(
        &self,
        state: &mut MutexGuard<'_, State>,
        name: &str,
        call: Call,
        until: Instant,
    ) -> Result<()> {
        let Some(result) = state.calls.get(name, call).cloned() else {
            return Ok(());
        };
        (self.signals.changed).wait_while_until(state, |_| result.get().is_none(), until);
        let Some(done) = result.get() else {
            return Err(Error::Waiting(format!(
                "waiting for the server or device of volume {name}"
            )));
        };
        if (state.calls.get(name, call)).is_some_and(|current| Arc::ptr_eq(current, &result)) {
            state.calls.remove(name, call);
        }
        done.clone()
    }
}

/// Reads the table of mounts: any call on the mount point itself would go to the server.
fn is_mounted(data: &Path) -> bool {
    let real = |parent: &Path| Some(parent.canonicalize().ok()?.join(data.file_name()?));
    let point: PathBuf = data
        .parent()
        .and_then(real)
        .unwrap_or_else(|| data.to_owned());
    kernel::mounted_below(&point).contains(&point)
}

fn mount(external: &External, data: &Path) -> Result<(), String> {
    if is_mounted(data) {
        return Ok(());
    }
    let options = CString::new(external.resolved(resolve)?).unwrap_or_default();
    let (device, kind) = (external.device.as_str(), external.file_system.as_str());
    rustix::mount::mount(device, data, kind, external.flags, options.as_c_str()).map_err(|error| {
        match error {
            rustix::io::Errno::NODEV => {
                format!("the kernel of this node has no file system {kind:?}")
            }
            error => format!("cannot mount {device} as {kind}: {error}"),
        }
    })
}

/// Returns an address of a host; an IPv4 one if it has any, as Docker does.
fn resolve(host: &str) -> Result<IpAddr, String> {
    let found = (host, 0).to_socket_addrs();
    let found = found.map_err(|error| format!("cannot resolve {host}: {error}"))?;
    let first = found
        .map(|address| address.ip())
        .min_by_key(IpAddr::is_ipv6);
    first.ok_or_else(|| format!("{host} has no address"))
}

fn probe(data: &Path) -> Result<(), String> {
    if !is_mounted(data) {
        return Err("it was unmounted".into());
    }
    let answer = rustix::fs::statfs(data);
    answer
        .map(drop)
        .map_err(|error| format!("its file system fails: {error}"))
}
