//! Lifecycle of one Wasm task.
//!
//! Owns: the task's slot in a shim, its readiness for connections, and its exit.
//! Invariants: a step that succeeded returns the same result again; the slot is returned once,
//! when the task has exited; an exit is reported once it is known and never changes.

mod create;
mod health;
mod streams;

pub(crate) use health::HttpCheck;

use super::Wasm;
use crate::clock::now;
use crate::executor::{Controller, Exit, ProcessStart, TaskRequest};
use crate::task_api::Refusal;
use crate::task_image;
use crate::wasm::bundle::Record;
use crate::wasm::shim::{Lease, Shim};
use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::net::unix::pipe;
use tokio::sync::mpsc;
use ttrpc::Code;
use wsw_api::health::Check;
use wsw_api::image::Image;
use wsw_api::log::Stream;
use wsw_api::runtime::{Error, Result};
use wsw_api::shim::ExitReport;
use wsw_api::usage::Usage;
use wsw_api::{ServiceId, TaskId, Time};
use wsw_images::CodeUse;

const SIGKILL: u32 = 9;
const SIGTERM: u32 = 15;
/// Exit code of a task that is gone although its exit was not observed.
const LOST: u32 = 137;
/// Time limit for a killed guest to exit: it is dropped at its next interruption point, and a host
/// call may delay that.
const KILL_TIMEOUT: Duration = Duration::from_secs(30);
/// Time until the other nodes know that the task does not serve its networks any more. New
/// connections may arrive until then.
const ANNOUNCEMENT_DELAY: Duration = Duration::from_millis(500);
/// Pause between the probes of a task whose lease is over.
const SILENCE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct TaskController {
    wasm: Weak<Wasm>,
    task: TaskId,
    service: ServiceId,
    state: Mutex<State>,
    /// Serializes `prepare`, `start` and `remove`.
    stepping: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    /// Set until the task is prepared.
    request: Option<Box<TaskRequest>>,
    /// Image, if it was resolved before.
    image: Option<Box<Image>>,
    /// Held until the task has exited.
    lease: Option<Lease>,
    /// Keeps the compiled code until the task has exited.
    code: Vec<CodeUse>,
    in_networks: bool,
    health: Option<Box<HttpCheck>>,
    /// It was asked to stop, or has exited.
    is_stopping: bool,
    /// Number of the shim whose directory contains the bundle.
    shim: Option<u32>,
    pid: Option<u32>,
    /// Number of the shim while connections are admitted.
    ready: Option<u32>,
    exit: Option<Exit>,
    /// Keep the output of an attached client open until the exit is known.
    outputs: Vec<pipe::Sender>,
}

impl TaskController {
    pub(super) fn new(wasm: Weak<Wasm>, request: TaskRequest) -> Self {
        let task = request.task;
        let service = request.service;
        let state = State {
            request: Some(Box::new(request)),
            ..State::default()
        };
        Self {
            wasm,
            task,
            service,
            state: Mutex::new(state),
            stepping: tokio::sync::Mutex::default(),
        }
    }

    pub(super) fn of_image(wasm: Weak<Wasm>, request: TaskRequest, image: Image) -> Self {
        let this = Self::new(wasm, request);
        this.lock().image = Some(Box::new(image));
        this
    }

    /// Makes the controller of an adopted task, which is in a shim or has exited.
    pub(super) fn adopted(
        wasm: &Wasm,
        record: &Record,
        lease: Option<Lease>,
        pid: Option<u32>,
        exit: Option<Exit>,
    ) -> Self {
        let image = wasm
            .images
            .find(&record.image)
            .ok()
            .filter(|_| lease.is_some());
        if lease.is_some() {
            wasm.image_uses.begin(record.task, &record.image);
        }
        let mut code = Vec::new();
        for module in image.iter().flat_map(Image::modules) {
            code.push(wasm.images.hold_code(module));
            wasm.images.optimize(module);
        }
        let state = State {
            request: None,
            image: None,
            lease,
            code,
            in_networks: record.in_networks,
            health: record.health.clone(),
            is_stopping: false,
            shim: Some(record.shim),
            pid,
            ready: None,
            outputs: Vec::new(),
            exit,
        };
        let this = Self {
            wasm: wasm.me.clone(),
            task: record.task,
            service: record.service,
            state: Mutex::new(state),
            stepping: tokio::sync::Mutex::default(),
        };
        if pid.is_some() && record.health.as_ref().is_none_or(|it| !it.is_gate) {
            this.accept_connections(wasm);
        }
        this
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn wasm(&self) -> Result<Arc<Wasm>> {
        self.wasm
            .upgrade()
            .ok_or_else(|| Error::Temporary("the runtime is closed".into()))
    }

    fn shim(&self) -> Option<Arc<Shim>> {
        self.lock().lease.as_ref().map(|lease| lease.shim.clone())
    }

    fn accept_connections(&self, wasm: &Wasm) {
        let mut state = self.lock();
        let number = state.lease.as_ref().map(|lease| lease.shim.number);
        if let (None, Some(number), false) = (state.ready, number, state.is_stopping) {
            state.ready = Some(number);
            wasm.services.add(self.service, self.task, number);
        }
    }

    fn refuse_connections(&self) {
        let ready = {
            let mut state = self.lock();
            state.is_stopping = true;
            state.ready.take()
        };
        if let (Some(number), Some(wasm)) = (ready, self.wasm.upgrade()) {
            wasm.services.remove_task(self.service, self.task, number);
        }
    }

    /// Determines the exit from the shim's answer and its exit report, and records it.
    async fn handle_exit(
        &self,
        wasm: &Wasm,
        shim: &Shim,
        answer: Result<(u32, Time), Refusal>,
    ) -> Result<Exit> {
        let report = wasm.bundles.exit_report(shim.number, self.task).await;
        let exit = match (answer, report) {
            (Ok((code, at)), Some(ExitReport { reason, ran, .. })) => Exit {
                code,
                reason,
                ran,
                at,
            },
            (Ok((code, at)), None) => Exit {
                code,
                reason: None,
                ran: true,
                at,
            },
            // The task exited before its shim did.
            (
                Err(Refusal::Died(_) | Refusal::Status(..)),
                Some(ExitReport { code, reason, ran }),
            ) => Exit {
                code,
                reason,
                ran,
                at: now(),
            },
            (Err(Refusal::Died(how)), None) => lost(format!("shim died: {how}")),
            (Err(refusal), None) if refusal.is(Code::NOT_FOUND) => {
                lost("its shim does not know it any more".into())
            }
            (Err(refusal), _) => return Err(refusal.into()),
        };
        self.refuse_connections();
        // From now on the bundle records the exit; the shim may forget the task, and its slot is
        // free.
        if let Err(refusal @ Refusal::Silent(_)) = shim.delete(&self.task.to_string()).await {
            tracing::warn!(task = %self.task, error = %Error::from(refusal), "cannot delete exited task");
        }
        wasm.volumes.end(self.task);
        wasm.image_uses.end(self.task);
        Ok(self.keep(exit))
    }

    /// Stores the exit, unless one is known already.
    fn keep(&self, exit: Exit) -> Exit {
        let mut state = self.lock();
        let held = (state.lease.take(), std::mem::take(&mut state.code));
        let exit = state.exit.get_or_insert(exit).clone();
        state.outputs.clear();
        drop(state);
        drop(held);
        exit
    }

    async fn signal(&self, signal: u32) -> Result<()> {
        self.refuse_connections();
        let Some(shim) = self.shim() else {
            return Ok(());
        };
        match shim.kill(&self.task.to_string(), signal).await {
            // The task has exited already; `wait` reports it.
            Ok(()) | Err(Refusal::Died(_)) => Ok(()),
            Err(refusal)
                if refusal.is(Code::NOT_FOUND) || refusal.is(Code::FAILED_PRECONDITION) =>
            {
                Ok(())
            }
            Err(refusal) => Err(refusal.into()),
        }
    }
}

impl Drop for TaskController {
    fn drop(&mut self) {
        self.refuse_connections();
    }
}

/// Exit of a task that is gone although its exit was not observed.
pub(super) fn lost(reason: String) -> Exit {
    Exit {
        code: LOST,
        reason: Some(reason),
        ran: true,
        at: now(),
    }
}

#[async_trait]
impl Controller for TaskController {
    async fn prepare(&self) -> Result<()> {
        let _step = self.stepping.lock().await;
        let Some(request) = self.lock().request.clone() else {
            return Ok(());
        };
        let wasm = self.wasm()?;
        // Before taking a permit: tasks that wait for a registry must not delay those whose image
        // is on the node.
        let known = self.lock().image.clone();
        let image = match known {
            Some(image) => *image,
            // The runtime, which decides on pins, passes the image.
            None => task_image::find_or_pull(&wasm.images, &request, |_, _| false).await?,
        };
        if image.module_digest.is_empty() {
            return Err(Error::Unsupported(format!(
                "{}; a Wasm shim does not run it",
                image.describe()
            )));
        }
        let _slot = wasm
            .preparing
            .acquire()
            .await
            .map_err(|_| Error::Temporary("the runtime is closed".into()))?;
        let (lease, code) = self.create(&wasm, &request, &image).await?;
        wasm.image_uses.begin(self.task, &image.digest);
        let mut state = self.lock();
        (state.lease, state.code) = (Some(lease), code);
        state.request = None;
        Ok(())
    }

    async fn start(&self) -> Result<ProcessStart> {
        let _step = self.stepping.lock().await;
        if let Some(pid) = self.pid() {
            return Ok(ProcessStart { pid, at: now() });
        }
        let wasm = self.wasm()?;
        let shim = self
            .shim()
            .ok_or_else(|| Error::Refused("the task is not prepared".into()))?;
        let fence = || wasm.bundles.fence(shim.number, self.task, self.service);
        wasm.volumes.admit_start(self.task, fence).await?;
        wasm.volumes.begin(self.task);
        let at = now();
        let id = self.task.to_string();
        let pid = match shim.start(&id).await {
            // The answer of a previous attempt was lost.
            Err(refusal) if refusal.is(Code::FAILED_PRECONDITION) => match shim.state(&id).await? {
                crate::task_api::TaskState::Running { pid, .. } => pid,
                _ => return Err(refusal.into()),
            },
            other => other?,
        };
        self.lock().pid = Some(pid);
        if self.lock().health.as_ref().is_none_or(|it| !it.is_gate) {
            self.accept_connections(&wasm);
        }
        Ok(ProcessStart { pid, at })
    }

    fn serve(&self) {
        if let Some(wasm) = self.wasm.upgrade() {
            self.accept_connections(&wasm);
        }
    }

    fn health_check(&self) -> Option<Check> {
        Some(self.lock().health.as_ref()?.check.clone())
    }

    fn handles_signals(&self) -> bool {
        false
    }

    async fn probe(&self) -> Option<Result<String, String>> {
        let check = self.lock().health.clone()?;
        // A task without a lease answers nobody, and is none the worse for it.
        let is_silenced = || {
            self.wasm()
                .is_ok_and(|wasm| wasm.volumes.is_silenced(self.task))
        };
        loop {
            let (was_silenced, output) = (is_silenced(), self.probe_once(&check).await);
            if output.is_ok() || !(was_silenced || is_silenced()) {
                return Some(output.map_err(|error| error.to_string()));
            }
            tokio::time::sleep(SILENCE_INTERVAL).await;
        }
    }

    async fn wait(&self) -> Result<Exit> {
        let shim = {
            let state = self.lock();
            match (&state.exit, &state.lease) {
                (Some(exit), _) => return Ok(exit.clone()),
                (None, Some(lease)) => lease.shim.clone(),
                (None, None) => return Err(Error::Refused("the task is not prepared".into())),
            }
        };
        let answer = shim.wait(&self.task.to_string()).await;
        if let Some(exit) = &self.lock().exit {
            return Ok(exit.clone());
        }
        Box::pin(self.handle_exit(&*self.wasm()?, &shim, answer)).await
    }

    async fn drain(&self, grace: Duration) {
        let is_attached = |state: &State| state.in_networks && state.lease.is_some();
        let waits = is_attached(&self.lock());
        if waits {
            tokio::time::sleep(ANNOUNCEMENT_DELAY.min(grace / 2)).await;
        }
    }

    async fn shutdown(&self) -> Result<()> {
        self.signal(SIGTERM).await
    }

    async fn terminate(&self) -> Result<()> {
        self.signal(SIGKILL).await
    }

    async fn kill(&self, signal: u32) -> Result<()> {
        let shim = self
            .shim()
            .ok_or_else(|| Error::Refused("the task does not run".into()))?;
        shim.kill(&self.task.to_string(), signal).await?;
        // Only now, because a refused signal does not stop the task.
        self.refuse_connections();
        Ok(())
    }

    async fn usage(&self) -> Result<Usage> {
        let shim = self
            .shim()
            .ok_or_else(|| Error::Refused("the task does not run".into()))?;
        Ok(shim.usage(&self.task.to_string()).await?)
    }

    async fn remove(&self, _keep_files: bool) -> Result<()> {
        let _step = self.stepping.lock().await;
        let wasm = self.wasm()?;
        self.refuse_connections();
        if let Some(shim) = self.shim() {
            let id = self.task.to_string();
            self.signal(SIGKILL).await?;
            if self.pid().is_some() {
                let answer = tokio::time::timeout(KILL_TIMEOUT, shim.wait(&id)).await;
                let answer = answer.map_err(|_| {
                    Error::Temporary(format!(
                        "the task did not end within {} s of SIGKILL",
                        KILL_TIMEOUT.as_secs()
                    ))
                })?;
                self.handle_exit(&wasm, &shim, answer).await?;
            } else {
                match shim.delete(&id).await {
                    Ok(()) | Err(Refusal::Died(_)) => {}
                    Err(refusal) if refusal.is(Code::NOT_FOUND) => {}
                    Err(refusal) => return Err(refusal.into()),
                }
                let held = {
                    let mut state = self.lock();
                    state.outputs.clear();
                    (state.lease.take(), std::mem::take(&mut state.code))
                };
                drop(held);
            }
        }
        wasm.image_uses.end(self.task);
        self.remove_bundle(&wasm).await
    }

    fn guest_input(&self, ends: bool) -> Option<mpsc::Sender<Bytes>> {
        self.open_input(ends)
    }

    fn guest_output(&self) -> Option<mpsc::Receiver<(Stream, Bytes)>> {
        self.open_output()
    }

    fn pid(&self) -> Option<u32> {
        self.lock().pid
    }
}
