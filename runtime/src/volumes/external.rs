//! Mounts of volumes on a server or a block device, and those of plugins.
//!
//! Owns: the calls that a dead server can block. Each runs in a thread of its own, and its callers
//! wait for a limited time.
//! Invariants: no such call is made with the store locked, and none is ended because it is slow. A
//! volume has one call of each kind at a time. No error contains the options.

use super::options::{External, Kind};
use super::plugin_api::Endpoint;
use super::{State, Volumes};
use crate::kernel;
use parking_lot::MutexGuard;
use std::collections::BTreeMap;
use std::ffi::CString;
use std::net::{IpAddr, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use wsw_api::passwords::{self, Of};
use wsw_api::runtime::{Error, Result};

/// Wait of a removal for the unmount.
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Call {
    Create,
    Remove,
    Unmount,
    Mount,
    /// Asks the server for anything, so that a task's preparation does not block on it.
    Probe,
}

/// Calls by volume: those in progress, and those whose result nobody has taken.
#[derive(Default)]
pub(super) struct Calls(BTreeMap<(String, Call), Arc<OnceLock<Result<()>>>>);

impl Calls {
    pub(super) fn has_any(&self, name: &str) -> bool {
        let mut later = self.0.range((name.to_owned(), Call::Create)..);
        later.next().is_some_and(|((own, _), _)| own == name)
    }

    fn get(&self, name: &str, call: Call) -> Option<&Arc<OnceLock<Result<()>>>> {
        self.0.get(&(name.to_owned(), call))
    }

    fn remove(&mut self, name: &str, call: Call) {
        self.0.remove(&(name.to_owned(), call));
    }
}

impl Volumes {
    /// Mounts a volume unless that is done, and checks that it answers.
    pub(super) fn mount_external(&self, name: &str, kind: &Kind, patience: Duration) -> Result<()> {
        let (state, until) = (&mut self.lock(), Instant::now() + patience);
        if let Err(waits @ Error::Waiting(_)) = self.finish(state, name, Call::Unmount, until) {
            return Err(waits);
        }
        match kind.clone() {
            Kind::Plugin(driver) => {
                let (plugin, own) = (find_plugin(state, &driver)?, name.to_owned());
                self.start(state, name, Call::Mount, move |data| {
                    bind(&plugin, &own, data)
                });
            }
            Kind::External(external) => {
                self.start(state, name, Call::Mount, move |data| mount(&external, data));
            }
            _ => return Ok(()),
        }
        self.finish(state, name, Call::Mount, until)?;
        self.start(state, name, Call::Probe, probe);
        self.finish(state, name, Call::Probe, until)
    }

    /// Lets a plugin create a volume.
    pub(super) fn create_in_plugin(
        &self,
        state: &mut MutexGuard<'_, State>,
        name: &str,
        (plugin, options): (Endpoint, BTreeMap<String, String>),
        patience: Duration,
    ) -> Result<()> {
        let own = name.to_owned();
        self.start(state, name, Call::Create, move |_| {
            plugin.create(&own, &options)
        });
        self.finish(state, name, Call::Create, Instant::now() + patience)
    }

    /// Lets its plugin remove a volume. With `force`, one whose plugin is missing is only forgotten.
    pub(super) fn remove_from_plugin(
        &self,
        state: &mut MutexGuard<'_, State>,
        name: &str,
        force: bool,
    ) -> Result<()> {
        let Some(driver) = state.volumes.get(name).and_then(|meta| meta.plugin()) else {
            return Ok(());
        };
        let (plugin, own) = match find_plugin(state, driver) {
            Err(_) if force => return Ok(()),
            plugin => (plugin?, name.to_owned()),
        };
        self.start(state, name, Call::Remove, move |_| plugin.remove(&own));
        self.finish(
            state,
            name,
            Call::Remove,
            Instant::now() + super::CLIENT_PATIENCE,
        )?;
        // The lock was released meanwhile.
        self.unmount_external(state, name)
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
        let driver = state.volumes.get(name).and_then(|meta| meta.plugin());
        let (plugin, own) = (
            driver.and_then(|driver| find_plugin(state, driver).ok()),
            name.to_owned(),
        );
        self.start(state, name, Call::Unmount, move |data| {
            let plugin = plugin.filter(|_| is_mounted(data));
            kernel::detach(data).map_err(|error| format!("cannot unmount it: {error}"))?;
            // A plugin that has restarted knows nothing of the mount.
            if let Some(Err(error)) = plugin.map(|plugin| plugin.unmount(&own, &user(data))) {
                tracing::warn!(volume = own, error, "a plugin has not unmounted a volume");
            }
            Ok(())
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
            error => {
                let device = passwords::hide_value(Of::Volume, "device", device);
                format!("cannot mount {device} as {kind}: {error}")
            }
        }
    })
}

fn find_plugin(state: &State, driver: &str) -> Result<Endpoint> {
    Ok(state.plugins.find(driver).map_err(Error::Waiting)?.1)
}

/// Identifies this node to a plugin, as the one user of a volume for all its tasks.
fn user(data: &Path) -> String {
    let host = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .into_owned();
    super::own_name(Default::default(), &format!("{host}:{}", data.display()))
}

/// Lets a plugin mount a volume, and binds that to the volume's directory.
fn bind(plugin: &Endpoint, name: &str, data: &Path) -> Result<(), String> {
    if is_mounted(data) {
        if probe(data).is_ok() {
            return Ok(());
        }
        // A file system in user space does not outlive its plugin.
        kernel::detach(data).map_err(|error| format!("cannot unmount it: {error}"))?;
        let _ = plugin.unmount(name, &user(data));
    }
    let source = plugin.mount(name, &user(data))?;
    rustix::mount::mount_bind(&source, data).map_err(|error| {
        let _ = plugin.unmount(name, &user(data));
        format!("cannot mount {}: {error}", source.display())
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
