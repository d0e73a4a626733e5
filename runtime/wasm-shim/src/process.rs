//! Process of the shim: sandbox, runtimes, sockets and exit.
//!
//! Owns: the order of startup and shutdown.
//! Invariants: engines are created before the process enters its sandbox, guests start afterwards.
//! A shim with tasks exits only on `Shutdown` with `now`, or when killed; a restart of the daemon
//! does not affect it. The sandbox denies access to the sockets' directory, so the daemon removes the
//! socket files.

use crate::{
    args::{self, ShimArgs},
    engine::Engines,
    files::BLOCKING_THREADS,
    handover,
    logs::Logs,
    modules::Programs,
    net,
    quota::Descriptors,
    sandbox,
    server::replica::Services,
    task_api::TaskApi,
    tasks::Tasks,
    ticker::Ticker,
};
use containerd_shim_protos::shim_async::create_task;
use rustix::process::{Resource, Rlimit};
use std::{
    io::{self, Write},
    num::NonZero,
    os::fd::OwnedFd,
    os::unix::net::{UnixListener as StdUnixListener, UnixStream},
    path::{Path, PathBuf},
    pin::Pin,
    process::ExitCode,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, BufReader, ReadBuf},
    net::UnixListener,
    runtime::Runtime,
    sync::{Notify, mpsc},
};
use wsw_api::shim::{Confinement, HANDOVER_SUFFIX};
use wsw_shim_common::{confine::switch_user_before_enclosing, listener};

/// Time after which a shim without tasks and connections exits.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Connections served at once, limited to half of the descriptors; the rest is for files and
/// sockets of guests.
const MAX_CONNECTIONS: u64 = 10_000;
/// Descriptors reserved for logs, sockets and engines.
const RESERVED_DESCRIPTORS: u64 = 512;
/// Time for writing the queued log records on exit.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);
/// Restricts sockets, logs and reports to the shim's user and root.
const UMASK: u32 = 0o077;

/// Runs `wsw wasm-shim`; `args` are the arguments after the subcommand's name. With `--check` it
/// only enters the sandbox and prints the features that took effect.
pub fn shim_main(args: Vec<String>) -> ExitCode {
    let args = match args::shim(&args) {
        Ok(args) => args,
        Err(error) => {
            eprintln!("wasm-shim: {error}");
            return ExitCode::from(2);
        }
    };
    tracing_subscriber::fmt()
        .with_writer(io::stderr)
        .with_ansi(false)
        .with_max_level(args.log_level)
        .init();
    let switched = args.user.map_or(Ok(()), switch_user_before_enclosing);
    match switched.and_then(|()| if args.check { check(&args) } else { run(&args) }) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!("{}: {error}", args.socket.display());
            ExitCode::FAILURE
        }
    }
}

/// Prints one line with the sandbox features of this machine.
fn check(args: &ShimArgs) -> io::Result<()> {
    let parts = confine(args)?.parts().collect::<Vec<_>>();
    io::stdout()
        .lock()
        .write_all(format!("{}\n", parts.join(" ")).as_bytes())
}

fn run(args: &ShimArgs) -> io::Result<()> {
    detach();
    #[cfg(debug_assertions)]
    if let Some(probe) = &args.probe {
        return sandbox::probe::run(args, probe);
    }
    for directory in [&args.tasks, &args.logs, &args.code] {
        std::fs::metadata(directory).map_err(|error| {
            io::Error::new(error.kind(), format!("{}: {error}", directory.display()))
        })?;
    }
    let descriptors = raise_descriptors();
    // Reads the cgroups, which the sandbox makes inaccessible.
    let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
    let ticker = Ticker::new();
    let engines = Arc::new(Engines::new(ticker.clone()));
    let sockets = Sockets::bind(&args.socket)?;
    // The first runtime creates a socket pair for signals; it starts no thread.
    let control = tokio::runtime::Builder::new_current_thread()
        .max_blocking_threads(2)
        .enable_all()
        .build()?;
    let net = net::Shared::new(args.network);
    let confinement = confine(args)?;
    ticker.start()?;
    let (logs, writer) = Logs::start()?;
    let mut guests = tokio::runtime::Builder::new_multi_thread();
    let guests = guests
        .thread_name("guests")
        .worker_threads(cores)
        .max_blocking_threads(BLOCKING_THREADS)
        .enable_all()
        .build()?;
    let served = control.block_on(serve(
        args,
        Resources {
            sockets,
            confinement,
            engines,
            net,
            descriptors,
        },
        logs.clone(),
        &guests,
    ));
    guests.shutdown_background();
    logs.close();
    let (done, written) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let _ = writer.join();
        let _ = done.send(());
    });
    if written.recv_timeout(FLUSH_TIMEOUT).is_err() {
        tracing::error!("timeout while writing the last log records");
    }
    served
}

/// Starts a new session, so that signals to the daemon's terminal or process group do not reach the
/// tasks.
fn detach() {
    let _ = rustix::process::setsid();
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(UMASK));
}

fn raise_descriptors() -> u64 {
    let limit = rustix::process::getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: limit.maximum,
        maximum: limit.maximum,
    };
    let now = if rustix::process::setrlimit(Resource::Nofile, raised).is_ok() {
        limit.maximum
    } else {
        limit.current
    };
    now.unwrap_or(u64::MAX)
}

/// Enters the sandbox. After this call guests may run.
fn confine(args: &ShimArgs) -> io::Result<Confinement> {
    let confinement = sandbox::enter_shim(args).map_err(io::Error::other)?;
    let parts = confinement.parts().collect::<Vec<_>>().join(", ");
    tracing::info!(parts, network = args.network.as_str(), "sandbox entered");
    Ok(confinement)
}

/// Resources created before the first guest runs.
struct Resources {
    sockets: Sockets,
    confinement: Confinement,
    engines: Arc<Engines>,
    net: Arc<net::Shared>,
    descriptors: u64,
}

async fn serve(
    args: &ShimArgs,
    resources: Resources,
    logs: Arc<Logs>,
    guests: &Runtime,
) -> io::Result<()> {
    let Resources {
        sockets:
            Sockets {
                tasks: listener,
                connections: handovers,
            },
        confinement,
        engines,
        net,
        descriptors,
    } = resources;
    let services = Arc::new(Services::default());
    let free = descriptors.saturating_sub(RESERVED_DESCRIPTORS);
    let connections = MAX_CONNECTIONS.min(free / 2);
    let of_guests = Descriptors::new(u32::try_from(free - connections).unwrap_or(u32::MAX));
    let connections = usize::try_from(connections).unwrap_or(usize::MAX);
    let handovers = UnixListener::from_std(handovers.into())?;
    let handover = handover::Listener::new(
        services.clone(),
        net.clone(),
        guests.handle().clone(),
        connections,
    );
    let capacity = usize::try_from(args.capacity).unwrap_or(usize::MAX);
    let tasks = Arc::new(Tasks::new(
        capacity,
        Programs::new(engines),
        logs,
        services,
        net,
        guests.handle().clone(),
        of_guests,
    ));
    let (shutdown, mut shut_down) = mpsc::channel(1);
    let clients = Arc::new(Clients::default());
    let listener = accept(UnixListener::from_std(listener)?, clients.clone());
    let mut server = ttrpc::r#async::Server::new()
        .add_listener(listener)
        .register_service(create_task(Arc::new(TaskApi::new(
            tasks.clone(),
            shutdown,
            confinement,
        ))));
    server.start().await.map_err(io::Error::other)?;
    let handover = tokio::spawn(handover.run(handovers));
    tracing::info!(capacity = args.capacity, "serving");
    loop {
        tokio::select! {
            now = shut_down.recv() => {
                if now == Some(true) || tasks.is_empty() {
                    break;
                }
            }
            () = idle(&tasks, &clients) => {
                tracing::info!("no tasks and no connections");
                break;
            }
        }
    }
    handover.abort();
    // Waits for running handlers, so that `Shutdown` is answered first.
    server.shutdown().await.map_err(io::Error::other)?;
    tracing::info!("exiting");
    Ok(())
}

/// Completes when there has been neither a task nor a connection for [`IDLE_TIMEOUT`].
async fn idle(tasks: &Tasks, clients: &Clients) {
    loop {
        let (emptied, left) = (tasks.emptied.notified(), clients.changed.notified());
        if tasks.is_empty() && clients.count.load(Ordering::SeqCst) == 0 {
            // Creating a task needs a connection first, so only connections have to be watched.
            tokio::select! {
                () = tokio::time::sleep(IDLE_TIMEOUT) => return,
                () = left => {}
            }
        } else {
            tokio::select! {
                () = emptied => {}
                () = left => {}
            }
        }
    }
}

/// Listening sockets.
struct Sockets {
    tasks: StdUnixListener,
    connections: OwnedFd,
}

impl Sockets {
    fn bind(path: &Path) -> io::Result<Self> {
        let mut handover = path.to_owned().into_os_string();
        handover.push(HANDOVER_SUFFIX);
        let handover = PathBuf::from(handover);
        remove_dead(path)?;
        remove_dead(&handover)?;
        // Binds this one first: when the Task API accepts connections, the handover socket does
        // too.
        let connections = listener::bind(&handover)?;
        let tasks = StdUnixListener::bind(path)?;
        tasks.set_nonblocking(true)?;
        Ok(Self { tasks, connections })
    }
}

/// Removes the socket file of a shim that has exited; fails when a running shim uses it.
fn remove_dead(path: &Path) -> io::Result<()> {
    if path.symlink_metadata().is_err() {
        return Ok(());
    }
    if UnixStream::connect(path).is_ok() {
        return Err(io::Error::new(
            io::ErrorKind::AddrInUse,
            "another shim serves this socket",
        ));
    }
    std::fs::remove_file(path)
}

/// Number of connections to the Task API.
#[derive(Default)]
struct Clients {
    count: AtomicUsize,
    changed: Notify,
}

fn accept(listener: UnixListener, clients: Arc<Clients>) -> ttrpc::r#async::transport::Listener {
    let stream =
        futures_util::stream::unfold((listener, clients), |(listener, clients)| async move {
            loop {
                match listener.accept().await {
                    Ok((stream, _)) if listener::is_trusted(&stream) => {
                        let client = Client::new(stream, clients.clone());
                        return Some((Ok(client), (listener, clients)));
                    }
                    Ok(_) => tracing::warn!("connection from untrusted peer rejected"),
                    Err(error) => {
                        tracing::error!("accept: {error}");
                        tokio::time::sleep(Duration::from_millis(100)).await;
                    }
                }
            }
        });
    ttrpc::r#async::transport::Listener::new(stream)
}

/// Counted connection. Buffered, because ttrpc reads the header and the body of each message
/// separately and requests arrive in batches.
struct Client {
    stream: BufReader<tokio::net::UnixStream>,
    clients: Arc<Clients>,
}

impl Client {
    fn new(stream: tokio::net::UnixStream, clients: Arc<Clients>) -> Self {
        clients.count.fetch_add(1, Ordering::SeqCst);
        clients.changed.notify_waiters();
        Self {
            stream: BufReader::new(stream),
            clients,
        }
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.clients.count.fetch_sub(1, Ordering::SeqCst);
        self.clients.changed.notify_waiters();
    }
}

impl AsyncRead for Client {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Client {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
