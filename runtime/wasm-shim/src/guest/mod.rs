//! Data of a guest's store: the WASI contexts and the memory limiter.
//!
//! Owns: the default permissions. A guest gets its arguments, its environment, standard streams
//! and the directories mounted for it. It has no other files, and only its task's network access
//! (`net`).
//! Never: inherits anything from this process.

pub mod files;
pub mod sockets;

use crate::{
    attached::Output,
    bundle::Identity,
    files::TaskFiles,
    limits::Limiter,
    metered::interrupt_by_epochs,
    net::{self, TaskNet, stream::GuestTls},
    task::Task,
};
use http::Request;
use std::sync::Arc;
use wasmtime::{Engine, Store, component::ResourceTable};
use wasmtime_wasi::{WasiCtx, WasiCtxView, WasiView, p1::WasiP1Ctx};
use wasmtime_wasi_http::{
    Error, RequestOptions, WasiBody, WasiHttpCtx, WasiHttpCtxView, WasiHttpHooks, WasiHttpView,
    p2::bindings::http::types::ErrorCode, p3::bindings::http::types as p3,
};
use wasmtime_wasi_tls::{WasiTlsCtx, WasiTlsCtxBuilder, WasiTlsCtxView, WasiTlsView};
use wsw_api::{application::Component, log::Stream, shim};

/// Resources (streams, headers, bodies, …) that the host holds for one instance: six for each
/// socket that a task may have. A guest that reaches the limit leaks them or attacks the host, and
/// is stopped.
pub const MAX_RESOURCES: usize = 4_096;
/// Largest result of one `wasi:random` call, which the host allocates.
const MAX_RANDOM: u64 = 1 << 20;

/// Number and size of the chunks of a response body that may wait to be sent: the host's memory for
/// a slow client. With several chunks most guests have written their whole response, and have
/// exited, before the first byte is sent.
const BODY_PIECES: usize = 8;
const BODY_PIECE: usize = 64 << 10;
/// Largest amount of unsent data in one body: the chunks, and one that is being written.
pub const MAX_QUEUED: usize = (BODY_PIECES + 1) * BODY_PIECE;
/// Number of bodies per instance with buffers of this size, which count as the task's memory.
/// Further bodies have one small chunk.
const LARGE_BODIES: usize = 4;
const SMALL_PIECE: usize = 4 << 10;
/// Chunk size of a body of WASI 0.3, of which the host holds at most two. They do not count as the
/// task's memory: the number of concurrent requests and of sockets limits them.
const STREAM_PIECE: usize = 16 << 10;
/// Running calls, streams and futures of WASI 0.3 that the host holds for one instance. A guest that
/// reaches the limit is stopped.
const MAX_CALLS: usize = 16_384;
/// Total size of the names and values in a set of headers that a guest creates; the same limit
/// applies to clients.
const MAX_FIELDS: usize = 64 << 10;

fn context(task: &Task, identity: &Identity) -> wasmtime_wasi::WasiCtxBuilder {
    let client = |name: &str| {
        task.input.as_ref()?;
        Output::open(&task.bundle.join(name))
    };
    let (stdout, stderr) = (
        task.sink.stream_with(Stream::Stdout, client(shim::STDOUT)),
        task.sink.stream_with(Stream::Stderr, client(shim::STDERR)),
    );
    let mut builder = WasiCtx::builder();
    builder
        .args(&identity.args)
        .envs(&identity.env)
        .stdout(stdout)
        .stderr(stderr)
        .max_random_size(MAX_RANDOM);
    if let Some(input) = &task.input {
        builder.stdin(input.stream.clone());
    }
    if let Some(cwd) = &identity.cwd {
        builder.initial_cwd(cwd);
    }
    builder
}

/// Store data of a wasip1 module.
pub struct ModuleGuest {
    pub wasi: WasiP1Ctx,
    pub limiter: Limiter,
    pub files: Arc<TaskFiles>,
    pub open: files::module::OpenFiles,
}

impl ModuleGuest {
    pub fn new(task: &Task) -> Self {
        let identity = task.spec.identity_of(0);
        let mut wasi = context(task, identity).build_p1();
        identity.directories.give_module(&mut wasi);
        wasi.ctx().table.set_max_capacity(MAX_RESOURCES);
        Self {
            wasi,
            limiter: Limiter::new(task.memory.clone()),
            files: task.files.clone(),
            open: files::module::OpenFiles::default(),
        }
    }
}

/// Store data of a component.
pub struct ComponentGuest {
    pub task: Arc<Task>,
    /// Position of the component in its application; 0 for a single program.
    pub component: usize,
    wasi: WasiCtx,
    /// Created at its first use.
    tls: Option<WasiTlsCtx>,
    http: WasiHttpCtx,
    hooks: Hooks,
    pub net: Arc<TaskNet>,
    /// Sockets of the instance.
    pub open: net::sockets::Sockets,
    pub task_files: Arc<TaskFiles>,
    pub open_files: files::component::OpenFiles,
    table: ResourceTable,
    pub limiter: Limiter,
}

impl ComponentGuest {
    fn new(task: &Arc<Task>, component: usize, siblings: Option<Box<dyn Siblings>>) -> Self {
        let identity = task.spec.identity_of(component);
        let (net, limiter) = (task.net.clone(), Limiter::new(task.memory.clone()));
        let mut table = ResourceTable::new();
        table.set_max_capacity(MAX_RESOURCES);
        let mut context = context(task, identity);
        let open = net::sockets::Sockets::default();
        net.enable_sockets(&mut context, open.accepted());
        let hooks = Hooks {
            net: net.clone(),
            siblings,
            memory: limiter.another(),
            large: LARGE_BODIES,
            piece: BODY_PIECE,
        };
        let mut wasi = context.build();
        identity.directories.give(&mut wasi);
        let mut http = WasiHttpCtx::new();
        http.set_field_size_limit(MAX_FIELDS);
        Self {
            task: task.clone(),
            component,
            wasi,
            tls: None,
            http,
            hooks,
            net,
            open,
            task_files: task.files.clone(),
            open_files: files::component::OpenFiles::default(),
            table,
            limiter,
        }
    }

    /// What its application's manifest says about it.
    pub fn manifest(&self) -> Option<&Component> {
        self.task.spec.manifest(self.component)
    }

    /// Prepares the instance for another request of WASI 0.2, whose response gets large buffers
    /// again.
    pub fn renew(&mut self) {
        self.hooks.memory = self.limiter.another();
        self.hooks.large = LARGE_BODIES;
    }
}

/// Creates the store of an instance, with its limits.
pub fn component_store(
    engine: &Engine,
    task: &Arc<Task>,
    component: usize,
    siblings: Option<Box<dyn Siblings>>,
) -> Store<ComponentGuest> {
    let mut store = Store::new(engine, ComponentGuest::new(task, component, siblings));
    store.limiter(|guest| &mut guest.limiter);
    if let Some(calls) = store.concurrent_resource_table() {
        calls.set_max_capacity(MAX_CALLS);
    }
    interrupt_by_epochs(&mut store);
    store
}

impl WasiView for ComponentGuest {
    fn ctx(&mut self) -> WasiCtxView<'_> {
        WasiCtxView {
            ctx: &mut self.wasi,
            table: &mut self.table,
        }
    }
}

impl WasiHttpView for ComponentGuest {
    fn http(&mut self) -> WasiHttpCtxView<'_> {
        WasiHttpCtxView {
            ctx: &mut self.http,
            table: &mut self.table,
            hooks: &mut self.hooks,
        }
    }
}

impl WasiTlsView for ComponentGuest {
    fn tls(&mut self) -> WasiTlsCtxView<'_> {
        let new = || {
            WasiTlsCtxBuilder::new()
                .provider(Box::new(GuestTls(self.net.clone())))
                .build()
        };
        WasiTlsCtxView {
            ctx: self.tls.get_or_insert_with(new),
            table: &mut self.table,
        }
    }
}

/// The components of the guest's own application.
pub trait Siblings: Send {
    /// True for a host name that means one of them.
    fn serves(&self, host: &str) -> bool;
    fn call(&self, request: Request<WasiBody>) -> ResponseFuture;
}

pub type ResponseFuture =
    Box<dyn Future<Output = Result<(http::Response<WasiBody>, net::http::Io), Error>> + Send>;

/// Sends outgoing HTTP requests through the shim's own client, and limits the buffers of bodies.
struct Hooks {
    net: Arc<TaskNet>,
    siblings: Option<Box<dyn Siblings>>,
    memory: Limiter,
    /// Large bodies that the instance may still create.
    large: usize,
    /// Chunk size of the body that is being created.
    piece: usize,
}

impl WasiHttpHooks for Hooks {
    fn send_request(
        &mut self,
        request: Request<WasiBody>,
        options: Option<RequestOptions>,
        _: net::http::Io,
    ) -> ResponseFuture {
        match (&self.siblings, request.uri().host()) {
            (Some(siblings), Some(host)) if siblings.serves(host) => siblings.call(request),
            _ => Box::new(net::http::send(self.net.clone(), request, options)),
        }
    }

    /// wasmtime-wasi-http calls this one first for each body.
    fn p2_outgoing_body_buffer_chunks(&mut self) -> usize {
        let large = self.large > 0 && self.memory.host(MAX_QUEUED).is_ok();
        self.large -= usize::from(large);
        self.piece = if large { BODY_PIECE } else { SMALL_PIECE };
        if large { BODY_PIECES } else { 1 }
    }

    fn p2_outgoing_body_chunk_size(&mut self) -> usize {
        self.piece
    }

    /// A client that disconnects during its request is not an error of the shim.
    fn p2_error_from_hyper(&mut self, error: &hyper::Error) -> ErrorCode {
        tracing::debug!("request body: {error}");
        ErrorCode::ConnectionTerminated
    }

    fn p3_outgoing_body_chunk_size(&mut self) -> usize {
        STREAM_PIECE
    }

    fn p3_error_from_hyper(&mut self, error: &hyper::Error) -> p3::ErrorCode {
        tracing::debug!("request body: {error}");
        p3::ErrorCode::ConnectionTerminated
    }
}
