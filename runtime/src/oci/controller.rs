//! Lifecycle of one container.
//!
//! ```text
//! prepare   layers → root mounted → network → bundle (record)
//! start     shim of its service → Create → Start
//! wait      Wait → out of memory? → exit recorded → Delete → rest of the output     restart, pause: `restart`
//! drain     no new connections → open ones answer their requests          shutdown   stop signal
//! remove    Kill and Delete if needed → network, root, volumes and bundle removed
//! ```
//! Invariants: a step that succeeded returns the same result again; an exit is reported once it is
//! known and never changes; `remove` also cleans up after failed steps.

use crate::ContainerFiles;
use crate::executor::{
    AttachStreams, Controller, Exec, Exit, Interactive, ProcessStart, ReportRestart, RunState,
    Stop, Streams,
};
use crate::oci::bundle;
use crate::oci::container::{Container, SIGKILL};
use crate::oci::exec::{self, ContainerExec};
use crate::oci::io::stdin::{self, Reader};
use crate::oci::shim::groups::is_gone;
use crate::oci::{create, exited_files, removal};
use crate::task_api::Refusal;
use async_trait::async_trait;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use wsw_api::exec::{Command, Size};
use wsw_api::health::Check;
use wsw_api::network::BridgeInterface;
use wsw_api::runtime::{Error, Result};
use wsw_api::sandbox::Sandbox;
use wsw_api::standalone::Standalone;
use wsw_api::usage::Usage;
use wsw_archive::files;
use wsw_container_net::overlay;

/// Part of the grace period that a drain may take. The rest is left to the container, which writes
/// its data after the stop signal.
const DRAIN_PART: u32 = 2;
/// Longest drain, however long the grace period is: some clients never close their connections.
const MAX_DRAIN_PERIOD: Duration = Duration::from_secs(30);
/// Time limit of a connection within the container, which waits only while the backlog is full.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

#[async_trait]
impl Controller for Container {
    async fn prepare(&self) -> Result<()> {
        let _step = self.stepping.lock().await;
        if self.lock().record.is_some() {
            return Ok(());
        }
        let Some(request) = self.lock().request.clone() else {
            return Ok(());
        };
        let oci = self.oci()?;
        self.lock()
            .reservation
            .get_or_insert_with(|| oci.groups.reserve(self.service));
        let (task, image) = (&request.0, &request.1);
        let record = if task.standalone.is_some() {
            self.prepare_with_shim(&oci, task, image).await?
        } else {
            create::prepare(&oci, task, image).await?
        };
        self.lock().record = Some(record);
        Ok(())
    }

    async fn start(&self) -> Result<ProcessStart> {
        let _step = self.stepping.lock().await;
        let known = self.lock().started;
        if let Some(started) = known {
            return Ok(started);
        }
        let oci = self.oci()?;
        match self.start_with_permit(&oci).await {
            Ok(started) => {
                let mut state = self.lock();
                (state.started, state.request) = (Some(started), None);
                if let Some(shim) = &state.shim {
                    self.reader.send_replace(Reader::Started(shim.clone()));
                }
                if let Some(record) = state
                    .record
                    .as_ref()
                    .filter(|record| record.check.is_none())
                {
                    oci.services.put(
                        self.service,
                        self.task,
                        record.reachable_at(),
                        record.proxy_protocol,
                    );
                }
                Ok(started)
            }
            Err(error) => {
                let shim = self.lock().shim.clone();
                if let Some(shim) = shim.filter(|_| !error.is_temporary()) {
                    self.release(&oci, &shim).await;
                }
                Err(error)
            }
        }
    }

    fn serve(&self) {
        let Ok((_, record)) = self.running() else {
            return;
        };
        if let Ok(oci) = self.oci() {
            oci.services.put(
                self.service,
                self.task,
                record.reachable_at(),
                record.proxy_protocol,
            );
        }
    }

    async fn wait(&self) -> Result<Exit> {
        loop {
            let restarts = self.run_state.borrow().restarts;
            let shim = {
                let state = self.lock();
                match (&state.exit, &state.shim) {
                    (Some(exit), _) => return Ok(exit.clone()),
                    (None, Some(shim)) => shim.clone(),
                    (None, None) => return Err(Error::Refused("the task is not started".into())),
                }
            };
            let answer = self.wait_for_exit(&shim).await;
            // A restart in progress decides whether this exit is final.
            let _step = self.stepping.lock().await;
            if let Some(exit) = &self.lock().exit {
                return Ok(exit.clone());
            }
            if self.run_state.borrow().restarts == restarts {
                return self.handle_exit(&*self.oci()?, &shim, answer).await;
            }
        }
    }

    async fn drain(&self, grace: Duration) {
        // A restart would break the open connections and admit new ones.
        self.lock().stopping = true;
        let Ok(oci) = self.oci() else {
            return;
        };
        // A frozen process answers no request.
        let limit = if self.is_paused() {
            Duration::ZERO
        } else {
            MAX_DRAIN_PERIOD.min(grace / DRAIN_PART)
        };
        let running = self.running().ok().zip(self.pid());
        let overlay = running.as_ref().map(|((_, it), pid)| (*pid, &it.overlay));
        let overlay = overlay.filter(|(_, networks)| !networks.is_empty());
        let is_last = || overlay.is_some_and(|(_, it)| oci.router.is_unserved(self.service, it));
        let published = oci.services.drain(self.service, self.task, limit, &is_last);
        match overlay {
            Some((pid, networks)) => {
                tokio::join!(published, overlay::drain(pid, networks, limit, &is_last));
            }
            None => published.await,
        }
    }

    async fn shutdown(&self) -> Result<()> {
        let oci = self.oci()?;
        oci.services.remove_task(self.service, self.task);
        self.signal(self.stop_signal()).await
    }

    async fn terminate(&self) -> Result<()> {
        self.oci()?.services.remove_task(self.service, self.task);
        self.signal(SIGKILL).await
    }

    async fn kill(&self, signal: u32) -> Result<()> {
        let (shim, record) = self.running()?;
        match shim.kill(&self.task.to_string(), "", signal, false).await {
            Err(refusal) if is_gone(&refusal) => {
                return Err(Error::Conflict("its process has just ended".into()));
            }
            // The signal has ended the process, and its shim was stopped before it answered.
            Err(Refusal::Died(_)) if self.running().is_err() => return Ok(()),
            done => done?,
        }
        if signal == SIGKILL || signal == record.stop_signal {
            self.resume_if_paused(&shim).await;
        }
        Ok(())
    }

    async fn usage(&self) -> Result<Usage> {
        let (shim, record) = self.running()?;
        let usage = shim.usage(&self.task.to_string()).await?;
        // On the network of the node, the traffic is the node's.
        let is_shared = record.address.is_some_and(|address| address.is_loopback());
        let pid = self.pid().filter(|_| !is_shared);
        Ok(Usage {
            traffic: pid.and_then(wsw_container_net::traffic_of),
            ..usage
        })
    }

    async fn remove(&self, keep_files: bool) -> Result<()> {
        let _step = self.stepping.lock().await;
        let oci = self.oci()?;
        let address = self.end_and_leave(&oci).await?;
        if keep_files {
            removal::retire(&oci, self, address).await?;
        } else {
            removal::remove(&oci, self, address).await?;
        }
        oci.tidy().await
    }

    fn pid(&self) -> Option<u32> {
        self.lock().started.map(|started| started.pid)
    }

    fn stop_signal(&self) -> u32 {
        self.lock()
            .record
            .as_ref()
            .map_or(SIGKILL, |record| record.stop_signal)
    }

    fn health_check(&self) -> Option<Check> {
        self.lock()
            .record
            .as_ref()
            .and_then(|record| record.check.clone())
    }

    fn interactive(&self) -> Result<Option<&dyn Interactive>> {
        Ok(Some(self))
    }
}

#[async_trait]
impl Interactive for Container {
    async fn set_paused(&self, paused: bool) -> Result<()> {
        self.freeze(paused).await
    }

    async fn hold(&self) -> crate::volumes::pause::Hold<'_> {
        let locks = (self.stepping.lock().await, self.entering.write().await);
        crate::volumes::pause::Hold {
            freezer: self.freezer().filter(|_| !self.is_paused()),
            _locks: Some(Box::new(locks)),
        }
    }

    async fn restart(&self, stop: Stop, report: ReportRestart<'_>) -> Result<ProcessStart> {
        self.restart_in_place(stop, report).await
    }

    fn run_state(&self) -> watch::Receiver<RunState> {
        self.run_state.subscribe()
    }

    async fn pids(&self) -> Result<Vec<u32>> {
        let (shim, _) = self.running()?;
        Ok(shim.pids(&self.task.to_string()).await?)
    }

    fn check_running(&self) -> Result<()> {
        self.running().map(drop)
    }

    async fn exec(
        &self,
        id: &str,
        command: &Command,
        size: Option<Size>,
    ) -> Result<(Arc<dyn Exec>, Streams)> {
        let _entering = self.entering.read().await;
        if self.is_paused() {
            return Err(Error::Conflict(
                "is paused, unpause the container before exec".into(),
            ));
        }
        let (shim, record) = self.running()?;
        let oci = self.oci()?;
        let started = ContainerExec::start(&oci, shim, &record, id, command, size);
        let (exec, streams) = match started.await {
            Err(error @ Error::NotStarted { .. }) => {
                let fault = oci.runtime_fault(&record).await;
                return Err(fault.map_or(error, Error::Temporary));
            }
            started => started?,
        };
        let exec: Arc<dyn Exec> = Arc::new(exec);
        Ok((exec, streams))
    }

    async fn execs(&self) -> Vec<(String, Arc<dyn Exec>)> {
        match (self.running(), self.oci()) {
            (Ok((shim, _)), Ok(oci)) => {
                exec::adopt(&oci.bundles.path(self.task), &shim, &self.task.to_string()).await
            }
            _ => Vec::new(),
        }
    }

    async fn attach(&self, input: bool) -> Result<AttachStreams> {
        let oci = self.oci()?;
        let (record, output) = self.subscribe(&oci)?;
        let input = (input && record.stdin).then(|| {
            // The end of a terminal's input is a character, which the client sends.
            let ends = (record.stdin_once && !record.tty).then(|| self.task.to_string());
            let bundle = oci.bundles.path(self.task);
            stdin::open(&bundle, self.reader.subscribe(), ends)
        });
        Ok(AttachStreams { input, output })
    }

    async fn resize(&self, size: Size) -> Result<()> {
        let (shim, _) = self.running()?;
        Ok(shim.resize(&self.task.to_string(), "", size).await?)
    }

    async fn files(&self) -> Result<Arc<ContainerFiles>> {
        if self.lock().exit.is_some() {
            return self.oci()?.ended_files(self.task).await;
        }
        self.running()?;
        let pid = self
            .pid()
            .ok_or_else(|| Error::Refused("the task does not run".into()))?;
        let bundle = self.oci()?.bundles.path(self.task);
        let task = self.task;
        files::blocking(move || {
            let user = exited_files::user(bundle::config_file::read_process(&bundle)?.user());
            ContainerFiles::of_running(pid, task, user).map(Arc::new)
        })
        .await?
    }

    async fn connect(&self, port: u16) -> Result<TcpStream> {
        let (_, record) = self.running()?;
        let namespace = self.oci()?.network.namespace(self.task);
        let loopback = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
        let own = record.address.map(IpAddr::V4).into_iter();
        let own = own.chain(record.overlay.addresses().map(IpAddr::V4));
        let addresses: Vec<SocketAddr> = loopback
            .into_iter()
            .chain(own)
            .map(|ip| (ip, port).into())
            .collect();
        let connect = move || {
            let mut attempts = addresses
                .iter()
                .map(|it| TcpStream::connect_timeout(it, CONNECT_TIMEOUT));
            attempts
                .find(io::Result::is_ok)
                .unwrap_or_else(|| Err(io::ErrorKind::ConnectionRefused.into()))
        };
        let is_on_node = record.address.is_some_and(|address| address.is_loopback());
        let connected = files::blocking(move || match is_on_node {
            true => connect(),
            false => wsw_container_net::in_namespace(&namespace, connect),
        });
        connected
            .await?
            .map_err(|error| Error::Conflict(error.to_string()))
    }

    async fn update(&self, changed: &Standalone) -> Result<()> {
        self.set_limits(changed).await
    }

    fn sandbox(&self) -> Option<Sandbox> {
        self.running().ok()?;
        let oci = self.oci().ok()?;
        let bridge = oci.network.bridge.endpoint(self.task);
        let bridge = bridge.map(|(address, prefix, gateway)| BridgeInterface {
            address,
            prefix,
            gateway,
        });
        let mut networks = oci.router.attachments(self.task);
        networks.extend(oci.local.attachments(self.task));
        let mut ipv6 = oci.local.ipv6_interfaces(self.task);
        ipv6.extend(oci.network.bridge_ipv6(self.task).map(|six| (None, six)));
        Some(Sandbox {
            ipv6,
            bridge,
            networks,
            namespace: oci.network.namespace(self.task).display().to_string(),
            bundle: oci.bundles.path(self.task).display().to_string(),
            writable: oci
                .writable
                .join(self.task.to_string())
                .display()
                .to_string(),
            apparmor: oci
                .tools
                .apparmor
                .as_ref()
                .ok()
                .cloned()
                .flatten()
                .unwrap_or_default(),
        })
    }
}
