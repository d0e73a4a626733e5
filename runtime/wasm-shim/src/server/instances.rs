//! Instances that serve several requests: those of WASI 0.3, and those of 0.2 whose service asks for
//! it.
//!
//! ```text
//! request ── assign ──► first instance that waits for events, else a new one
//!                            │ channel
//!                            ▼
//! run: one tokio task per instance ── Metered ── store ── guest
//! ```
//! Owns: the creation of instances, and the end of those that serve several requests.
//! Invariants: guest code runs only inside a `Metered` future. A failure of the guest ends its
//! instance; each of its requests gets an error, and the log has one entry. An instance without
//! requests is dropped after a short time, so an idle server needs no memory for guests.
//! Never: decides when an instance is retired (`reuse`), or creates responses (`request`).

use super::{
    calls::Caller,
    replica::Replica,
    reuse::{Limits, Occupancy, RequestEnd},
    settle::{Settler, seldom},
};
use crate::{
    command::explain,
    guest::{ComponentGuest, Siblings, component_store},
    linker::LinkedProgram,
    metered::is_interrupted,
};
use futures_util::{FutureExt, StreamExt, stream::FuturesUnordered};
use http::{
    Request, Response, Uri, header,
    uri::{self, Authority},
};
use parking_lot::{Mutex, MutexGuard};
use std::{
    future::poll_fn,
    panic::AssertUnwindSafe,
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Context,
    time::{Duration, Instant},
};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use wasmtime::{
    PoolConcurrencyLimitError, Store,
    component::{Accessor, Resource},
};
use wasmtime_wasi::WasiView;
use wasmtime_wasi_http::{
    Error, WasiBody, WasiHttpView,
    p2::{
        bindings::{Proxy, http::types::Scheme},
        body::HyperOutgoingBody,
        types::HostResponseOutparam,
    },
    p3,
};

/// Interval at which instances without requests are dropped.
const IDLE_SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// Response of the guest, or its error code as text.
pub type SharedResponse = Result<Response<HyperOutgoingBody>, String>;

/// Request for an instance.
pub struct Job {
    pub request: Request<WasiBody>,
    pub send: oneshot::Sender<SharedResponse>,
}

/// Place of an instance in its replica.
#[derive(Clone, Copy, Default)]
pub struct Position {
    pub component: usize,
    /// Calls between components that have led to it.
    pub depth: usize,
}

/// Instances of one position.
pub struct Instances {
    limits: Limits,
    live: Mutex<Vec<Arc<Instance>>>,
}

/// One instance, as the requests see it.
struct Instance {
    state: Mutex<State>,
    /// No client waits and none will come.
    empty: CancellationToken,
    /// The instance has to be dropped.
    over: CancellationToken,
    failed: AtomicBool,
}

struct State {
    occupancy: Occupancy,
    /// `None` once it takes no further request.
    jobs: Option<mpsc::UnboundedSender<Job>>,
}

impl Instance {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Changes the occupancy, and passes on what follows from it.
    fn change<T>(&self, change: impl FnOnce(&mut Occupancy) -> T) -> T {
        let mut state = self.lock();
        let changed = change(&mut state.occupancy);
        if !state.occupancy.is_retired() {
            return changed;
        }
        state.jobs = None;
        if state.occupancy.is_empty() {
            self.empty.cancel();
        }
        if state.occupancy.is_over() {
            self.over.cancel();
        }
        changed
    }

    /// Takes the request if the instance can serve it now; returns it otherwise.
    fn take(&self, limits: Limits, job: Job) -> Option<Job> {
        let mut state = self.lock();
        let Some(jobs) = state.jobs.clone() else {
            return Some(job);
        };
        if !state.occupancy.enter(limits, Instant::now()) {
            return Some(job);
        }
        if state.occupancy.is_retired() {
            state.jobs = None;
        }
        drop(state);
        jobs.send(job).err().map(|unsent| unsent.0)
    }
}

/// Slot of a request in an instance; released on drop.
pub struct Occupant {
    instance: Arc<Instance>,
    /// End of the request; `None` once the slot is released.
    left: Mutex<Option<RequestEnd>>,
}

impl Occupant {
    fn lock(&self) -> MutexGuard<'_, Option<RequestEnd>> {
        self.left.lock()
    }

    /// Sets how the request ends. Until then its client counts as gone.
    pub fn end(&self, left: RequestEnd) {
        if let Some(end) = self.lock().as_mut() {
            *end = left;
        }
    }

    /// Releases the slot; returns false if that was done before.
    pub fn release(&self) -> bool {
        let left = self.lock().take();
        if let Some(left) = left {
            self.instance
                .change(|occupancy| occupancy.leave(left, Instant::now()));
        }
        left.is_some()
    }

    /// Returns true when the instance has failed, so that a response may be incomplete.
    pub fn has_failed(&self) -> bool {
        self.instance.failed.load(Ordering::SeqCst)
    }
}

impl Drop for Occupant {
    fn drop(&mut self) {
        self.release();
    }
}

impl Instances {
    pub fn new(limits: Limits) -> Self {
        Self {
            limits,
            live: Mutex::default(),
        }
    }

    /// Assigns a request to an instance, which begins to serve it.
    pub fn assign(&self, replica: &Arc<Replica>, position: Position, mut job: Job) -> Occupant {
        let occupant = |instance: &Arc<Instance>| Occupant {
            instance: instance.clone(),
            left: Mutex::new(Some(RequestEnd::Gone)),
        };
        let mut live = self.live.lock();
        live.retain(|instance| !instance.lock().occupancy.is_retired());
        for instance in live.iter() {
            match instance.take(self.limits, job) {
                None => return occupant(instance),
                Some(refused) => job = refused,
            }
        }
        let (send, jobs) = mpsc::unbounded_channel();
        let instance = Arc::new(Instance {
            state: Mutex::new(State {
                occupancy: Occupancy::default(),
                jobs: Some(send),
            }),
            empty: CancellationToken::new(),
            over: CancellationToken::new(),
            failed: AtomicBool::new(false),
        });
        // A new instance takes its first request: the channel has a receiver.
        let _ = instance.take(self.limits, job);
        live.push(instance.clone());
        drop(live);
        let occupant = occupant(&instance);
        tokio::spawn(run(replica.clone(), position, instance, jobs));
        occupant
    }
}

/// Runs an instance until it is over.
async fn run(
    replica: Arc<Replica>,
    position: Position,
    instance: Arc<Instance>,
    jobs: mpsc::UnboundedReceiver<Job>,
) {
    let mut guest = replica.metered(serve(replica.clone(), position, instance.clone(), jobs));
    let end = async {
        tokio::select! {
            () = instance.over.cancelled() => {}
            () = replica.cut.cancelled() => {}
            () = rest(&instance) => {}
        }
    };
    let result = tokio::select! {
        biased;
        result = AssertUnwindSafe(&mut guest).catch_unwind() => Some(result),
        () = seldom(end) => None,
    };
    let failure = match result {
        Some(Ok(Ok(()))) | None => None,
        Some(Ok(Err(error))) => Some(explain(&error)),
        Some(Err(_)) => Some("internal error of the shim while the guest ran".to_owned()),
    };
    instance.change(Occupancy::retire);
    drop(guest);
    if let Some(reason) = failure {
        let sink = &replica.task.sink;
        sink.note(&format!(
            "wsw: an instance and its requests failed: {reason}"
        ));
    }
}

/// Completes when the instance had no request for a whole interval.
async fn rest(instance: &Instance) {
    while !instance.over.is_cancelled() {
        tokio::time::sleep(IDLE_SWEEP_INTERVAL).await;
        instance.change(Occupancy::rest);
    }
}

/// Marks an instance as failed, unless it exits by itself. Declared after its store and thus dropped
/// before it: the end of the store closes the responses that are being sent.
struct FailureGuard<'a> {
    instance: &'a Instance,
    has_failed: bool,
}

impl Drop for FailureGuard<'_> {
    fn drop(&mut self) {
        if self.has_failed {
            self.instance.failed.store(true, Ordering::SeqCst);
        }
    }
}

/// Creates the instance and serves its requests.
async fn serve(
    replica: Arc<Replica>,
    position: Position,
    instance: Arc<Instance>,
    jobs: mpsc::UnboundedReceiver<Job>,
) -> wasmtime::Result<()> {
    let (mut store, server) = create(&replica, position).await?;
    let mut guard = FailureGuard {
        instance: &instance,
        has_failed: true,
    };
    let result = match server {
        Server::Http(proxy) => serve_in_turn(&mut store, &proxy, &instance, jobs).await,
        Server::Service(service) => {
            let is_polled = AtomicBool::new(false);
            let serving = store.run_concurrent(async |calls: &Accessor<ComponentGuest>| {
                let mut serving = pin!(serve_at_once(calls, &service, &instance, jobs));
                let observed = poll_fn(|cx| {
                    is_polled.store(true, Ordering::Relaxed);
                    serving.as_mut().poll(cx)
                });
                observed.await
            });
            let mut serving = pin!(serving);
            let settler = Settler::default();
            let mut settle = |cx: &Context<'_>| {
                let poll = |cx: &mut Context<'_>| {
                    is_polled.store(false, Ordering::Relaxed);
                    serving.as_mut().poll(cx)
                };
                settler.poll(cx, poll, || !is_interrupted())
            };
            let result = poll_fn(|cx| {
                instance.change(|occupancy| occupancy.computes(Instant::now()));
                let polled = settle(cx);
                if polled.is_ready() || is_interrupted() {
                    return polled;
                }
                // A guest that waits in a blocking call of the host occupies its store: wasmtime
                // then polls only this call, and no other request.
                let polled = settle(cx);
                let waits = is_polled.load(Ordering::Relaxed) && !is_interrupted();
                if polled.is_pending() && waits {
                    instance.change(Occupancy::waits);
                }
                polled
            });
            result.await.flatten()
        }
    };
    guard.has_failed = result.is_err();
    result
}

/// Server of either version of WASI.
pub enum Server {
    Http(Proxy),
    Service(p3::bindings::Service),
}

/// Creates an instance: in the pool, if it has a free slot.
pub async fn create(
    replica: &Arc<Replica>,
    position: Position,
) -> wasmtime::Result<(Store<ComponentGuest>, Server)> {
    let program = replica.components[position.component]
        .program
        .read()
        .clone();
    match instantiate(replica, position, program.pooled()).await {
        Err(error) if error.is::<PoolConcurrencyLimitError>() => {
            instantiate(replica, position, program.on_demand()).await
        }
        other => other,
    }
}

async fn instantiate(
    replica: &Arc<Replica>,
    Position { component, depth }: Position,
    linked: Result<&LinkedProgram, crate::modules::Error>,
) -> wasmtime::Result<(Store<ComponentGuest>, Server)> {
    let siblings = replica.task.spec.application.as_ref().map(|_| {
        let replica = replica.clone();
        Box::new(Caller { replica, depth }) as Box<dyn Siblings>
    });
    match linked? {
        LinkedProgram::Http(pre) => {
            let mut store = component_store(pre.engine(), &replica.task, component, siblings);
            let proxy = pre.instantiate_async(&mut store).await?;
            Ok((store, Server::Http(proxy)))
        }
        LinkedProgram::Service(pre) => {
            let mut store = component_store(pre.engine(), &replica.task, component, siblings);
            let service = pre.instantiate_async(&mut store).await?;
            Ok((store, Server::Service(service)))
        }
        _ => Err(wasmtime::format_err!("a command is not run as a server")),
    }
}

/// Serves requests with a component of WASI 0.2, whose functions run one at a time.
async fn serve_in_turn(
    store: &mut Store<ComponentGuest>,
    proxy: &Proxy,
    instance: &Instance,
    mut jobs: mpsc::UnboundedReceiver<Job>,
) -> wasmtime::Result<()> {
    while let Some(Job { request, send }) = jobs.recv().await {
        store.data_mut().renew();
        let mut http = store.data_mut().http();
        let request = http.new_incoming_request(Scheme::Http, request)?;
        let out = http.new_response_outparam_from_callback(move |response| {
            // The client may have disconnected.
            let _ = send.send(response.map_err(|code| format!("{code:?}")));
        })?;
        let unused = Resource::<HostResponseOutparam>::new_own(out.rep());
        proxy
            .wasi_http_incoming_handler()
            .call_handle(&mut *store, request, out)
            .await?;
        // A guest that did not answer may have kept the parameter, for which the client would wait.
        let _ = store.data_mut().ctx().table.delete(unused);
        let memory = store.data().limiter.held();
        instance.change(|occupancy| {
            occupancy.waits();
            occupancy.answered(memory);
        });
    }
    Ok(())
}

/// Serves requests with a component of WASI 0.3, several at once.
async fn serve_at_once(
    calls: &Accessor<ComponentGuest>,
    service: &p3::bindings::Service,
    instance: &Instance,
    mut jobs: mpsc::UnboundedReceiver<Job>,
) -> wasmtime::Result<()> {
    let mut running = FuturesUnordered::new();
    let mut is_open = true;
    while is_open || !running.is_empty() {
        tokio::select! {
            biased;
            Some(result) = running.next(), if !running.is_empty() => {
                result?;
                let memory = calls.with(|mut access| access.data_mut().limiter.held());
                instance.change(|occupancy| occupancy.answered(memory));
            }
            job = jobs.recv(), if is_open => match job {
                Some(job) => running.push(answer(calls, service, job)),
                None => is_open = false,
            },
        }
    }
    // The guest still writes the responses, and may have other work to finish.
    instance.empty.cancelled().await;
    poll_fn(|cx| calls.poll_no_interesting_tasks(cx)).await;
    Ok(())
}

/// Adds the scheme and the authority, which HTTP/1.1 has in the `Host` header only.
fn complete_uri<B>(request: &mut Request<B>) {
    let host = request.headers().get(header::HOST);
    let host = host.and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let mut parts = request.uri().clone().into_parts();
    if parts.authority.is_none() {
        parts.authority = host;
    }
    parts.scheme.get_or_insert(uri::Scheme::HTTP);
    if let Ok(complete) = Uri::from_parts(parts) {
        *request.uri_mut() = complete;
    }
}

type Transmission = Pin<Box<dyn Future<Output = Result<(), Error>> + Send>>;

/// Calls the guest for one request.
async fn answer(
    calls: &Accessor<ComponentGuest>,
    service: &p3::bindings::Service,
    Job { mut request, send }: Job,
) -> wasmtime::Result<()> {
    complete_uri(&mut request);
    let (request, sent) = calls.with(|mut access| {
        let hooks = access.data_mut().http().hooks;
        let (request, sent) = p3::Request::from_http(hooks, request);
        let sent: Transmission = Box::pin(sent);
        (request, sent)
    });
    let response = match service.handle(calls, request).await? {
        Ok(response) => Ok(calls.with(|access| response.into_http(access, sent))?),
        Err(code) => Err(format!("{code:?}")),
    };
    // The client may have disconnected.
    let _ = send.send(response);
    Ok(())
}
