//! Scripted executor: controllers that behave as the test requests, and a record of all calls.

use super::overlay::Recorder;
use super::scripted_container::{FIRST_OUTPUT, ScriptedContainer};
use async_trait::async_trait;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::watch;
use wsw_api::fetch::{Fetch, FetchProgress};
use wsw_api::standalone::Owner;
use wsw_api::usage::Usage;
use wsw_api::{ServiceId, TaskId, Time};
use wsw_runtime::{
    AdoptedState, AdoptedTask, Capabilities, Controller, Error, Executor, Exit, Interactive,
    Overlay, ProcessStart, Result, TaskRequest,
};

pub(crate) const PID: u32 = 7;
const SIGKILL: u32 = 9;

/// Creates an exit status.
pub(crate) fn exit(code: u32, reason: Option<&str>) -> Exit {
    Exit {
        code,
        reason: reason.map(str::to_owned),
        ran: true,
        at: Time(0),
    }
}

/// Script and state of one task.
pub(crate) struct Guest {
    task: TaskId,
    service: ServiceId,
    /// Latest request for a controller.
    pub(crate) request: Mutex<Option<TaskRequest>>,
    /// Errors returned by `prepare` before it succeeds.
    pub(crate) prepare_errors: Mutex<Vec<Error>>,
    pub(crate) start_errors: Mutex<Vec<Error>>,
    /// Ignores every signal but SIGKILL.
    pub(crate) stubborn: Mutex<bool>,
    /// Has connections that a drain waits for.
    pub(crate) is_busy: watch::Sender<bool>,
    /// Its shim does not answer queries about its usage.
    pub(crate) is_silent: AtomicBool,
    /// Duration of the clean-up after the exit. It holds a lock that signals need too.
    pub(crate) clean_up_time: Mutex<Duration>,
    pub(crate) exit: watch::Sender<Option<Exit>>,
    /// `prepare` waits until this is true.
    pub(crate) may_prepare: watch::Sender<bool>,
    /// Streams of a container; none for a Wasm task.
    pub(crate) container: OnceLock<ScriptedContainer>,
    started: Mutex<bool>,
}

/// See the module's documentation.
pub(crate) struct Script {
    guests: Mutex<BTreeMap<TaskId, Arc<Guest>>>,
    calls: watch::Sender<Vec<(&'static str, TaskId)>>,
    /// Tasks that `adopt` returns.
    pub(crate) adoptable: Mutex<Vec<TaskId>>,
    /// Tasks whose volumes stay.
    pub(crate) kept: Mutex<BTreeSet<TaskId>>,
    pub(crate) overlay: Arc<Recorder>,
    /// Errors that `fetch` returns before it succeeds.
    pub(crate) fetch_errors: Mutex<Vec<Error>>,
    steps: tokio::sync::Mutex<()>,
    busy: AtomicUsize,
    pub(crate) most_busy: AtomicUsize,
}

impl Script {
    pub(crate) fn new() -> Arc<Self> {
        let (guests, calls, adoptable) =
            (Mutex::default(), watch::Sender::default(), Mutex::default());
        Arc::new(Self {
            guests,
            calls,
            adoptable,
            kept: Mutex::default(),
            overlay: Arc::default(),
            fetch_errors: Mutex::default(),
            steps: tokio::sync::Mutex::default(),
            busy: AtomicUsize::new(0),
            most_busy: AtomicUsize::new(0),
        })
    }

    /// Returns the script of a task, creating it on first use.
    pub(crate) fn guest(&self, task: TaskId, service: ServiceId) -> Arc<Guest> {
        let make = || {
            let (exit, may_prepare) = (watch::Sender::new(None), watch::Sender::new(true));
            Arc::new(Guest {
                task,
                service,
                request: Mutex::default(),
                prepare_errors: Mutex::default(),
                start_errors: Mutex::default(),
                stubborn: Mutex::default(),
                is_busy: watch::Sender::new(false),
                is_silent: AtomicBool::new(false),
                clean_up_time: Mutex::default(),
                exit,
                may_prepare,
                container: OnceLock::new(),
                started: Mutex::default(),
            })
        };
        Arc::clone(self.guests.lock().entry(task).or_insert_with(make))
    }

    pub(crate) fn calls_of(&self, task: TaskId) -> Vec<&'static str> {
        self.calls
            .borrow()
            .iter()
            .filter(|(_, id)| *id == task)
            .map(|(name, _)| *name)
            .collect()
    }

    /// Waits until the call was made.
    pub(crate) async fn wait_for_call(&self, name: &'static str, task: TaskId) {
        self.calls
            .subscribe()
            .wait_for(|calls| calls.contains(&(name, task)))
            .await
            .unwrap();
    }

    pub(crate) fn forget_calls(&self) {
        self.calls.send_modify(Vec::clear);
    }

    fn call(&self, name: &'static str, task: TaskId) {
        self.calls.send_modify(|calls| calls.push((name, task)));
    }

    fn control(self: &Arc<Self>, task: TaskId, service: ServiceId) -> Arc<dyn Controller> {
        Arc::new(Control {
            script: Arc::clone(self),
            guest: self.guest(task, service),
        })
    }
}

struct Control {
    script: Arc<Script>,
    guest: Arc<Guest>,
}

/// Handle of a script, so that two workers can share it one after the other.
pub(crate) struct ScriptHandle(pub(crate) Arc<Script>);

#[async_trait]
impl Executor for ScriptHandle {
    fn describe(&self) -> Capabilities {
        Capabilities {
            plugins: vec![("Runtime".into(), "scripted".into())],
            ..Capabilities::default()
        }
    }
    fn controller(&self, task: TaskRequest) -> Arc<dyn Controller> {
        let guest = self.0.guest(task.task, task.service);
        let controller = self.0.control(task.task, task.service);
        if task.standalone.is_some() {
            // A standalone container runs repeatedly.
            guest.exit.send_replace(None);
            *guest.started.lock() = false;
        }
        *guest.request.lock() = Some(task);
        controller
    }
    async fn fetch(&self, _: &Fetch, _: &(dyn Fn(FetchProgress) + Sync)) -> Result<()> {
        self.0.fetch_errors.lock().pop().map_or(Ok(()), Err)
    }
    fn keep(&self, exited: Vec<TaskRequest>) {
        let tasks = exited.iter().map(|request| request.task);
        self.0.kept.lock().extend(tasks);
    }
    async fn adopt(&self, _exited: &BTreeSet<TaskId>) -> Vec<AdoptedTask> {
        let found = std::mem::take(&mut *self.0.adoptable.lock());
        let adopt = |task: TaskId| {
            let guest = self.0.guest(task, ServiceId::default());
            let state = match (&*guest.exit.borrow(), *guest.started.lock()) {
                (Some(exit), _) => AdoptedState::Exited(exit.clone()),
                (None, true) => AdoptedState::Running(ProcessStart {
                    pid: PID,
                    at: crate::clock::now(),
                }),
                (None, false) => AdoptedState::Created,
            };
            AdoptedTask {
                task,
                owner: Owner::of(task, guest.service),
                slot: 1,
                template: 1,
                state,
                controller: self.0.control(task, guest.service),
            }
        };
        found.into_iter().map(adopt).collect()
    }
    fn overlay(&self) -> Option<Arc<dyn Overlay>> {
        Some(Arc::clone(&self.0.overlay) as Arc<dyn Overlay>)
    }
}

fn next_error(errors: &Mutex<Vec<Error>>) -> Result<()> {
    errors.lock().pop().map_or(Ok(()), Err)
}

#[async_trait]
impl Controller for Control {
    async fn prepare(&self) -> Result<()> {
        let busy = self.script.busy.fetch_add(1, Ordering::SeqCst) + 1;
        self.script.most_busy.fetch_max(busy, Ordering::SeqCst);
        self.script.call("prepare", self.guest.task);
        tokio::task::yield_now().await;
        let _ = self
            .guest
            .may_prepare
            .subscribe()
            .wait_for(|may| *may)
            .await;
        self.script.busy.fetch_sub(1, Ordering::SeqCst);
        next_error(&self.guest.prepare_errors)
    }
    async fn start(&self) -> Result<ProcessStart> {
        self.script.call("start", self.guest.task);
        next_error(&self.guest.start_errors)?;
        *self.guest.started.lock() = true;
        if let Some(container) = self.guest.container.get() {
            container.write(FIRST_OUTPUT);
        }
        Ok(ProcessStart {
            pid: PID,
            at: crate::clock::now(),
        })
    }
    async fn wait(&self) -> Result<Exit> {
        let mut exit = self.guest.exit.subscribe();
        let exit = exit
            .wait_for(Option::is_some)
            .await
            .map_err(|error| Error::ShimDied(error.to_string()))?
            .clone()
            .unwrap();
        let _permit = self.script.steps.lock().await;
        let clean_up_time = *self.guest.clean_up_time.lock();
        tokio::time::sleep(clean_up_time).await;
        Ok(exit)
    }
    async fn drain(&self, _grace: Duration) {
        let mut is_busy = self.guest.is_busy.subscribe();
        if *is_busy.borrow() {
            self.script.call("drain", self.guest.task);
        }
        let _ = is_busy.wait_for(|is_busy| !is_busy).await;
    }
    async fn shutdown(&self) -> Result<()> {
        self.script.call("shutdown", self.guest.task);
        if !*self.guest.stubborn.lock() {
            self.guest.exit.send_replace(Some(exit(143, None)));
        }
        Ok(())
    }
    async fn terminate(&self) -> Result<()> {
        self.script.call("terminate", self.guest.task);
        let _permit = self.script.steps.lock().await;
        self.guest.exit.send_replace(Some(exit(137, None)));
        Ok(())
    }
    async fn kill(&self, signal: u32) -> Result<()> {
        self.script.call("kill", self.guest.task);
        if signal == SIGKILL || !*self.guest.stubborn.lock() {
            self.guest.exit.send_replace(Some(exit(128 + signal, None)));
        }
        Ok(())
    }
    async fn usage(&self) -> Result<Usage> {
        if self.guest.is_silent.load(Ordering::SeqCst) {
            std::future::pending::<()>().await;
        }
        Ok(Usage {
            cpu_nanos: 1_000,
            memory_bytes: 2_000,
            memory_limit: None,
            pids: 1,
            ..Usage::default()
        })
    }
    async fn remove(&self, _keep_files: bool) -> Result<()> {
        self.script.call("remove", self.guest.task);
        Ok(())
    }
    fn pid(&self) -> Option<u32> {
        self.guest.started.lock().then_some(PID)
    }
    fn interactive(&self) -> Result<Option<&dyn Interactive>> {
        let container = self.guest.container.get();
        Ok(container.map(|container| container as &dyn Interactive))
    }
}
