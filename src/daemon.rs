//! `wsw daemon`: the process around one node.
//!
//! Owns: flags, the log, limits of the process.
//! Invariants: the socket answers only when the node is ready; tasks keep running unless the machine
//! powers off.
//! Never: runs a guest, decides anything about the cluster.

mod signals;
mod systemd;

use anyhow::{Context, Result, bail};
use signals::{Exit, Signals};
use std::io::Write;
use std::sync::Arc;
use tokio::sync::watch;
use tracing::warn;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use wsw_node::sockets::{BoundSockets, Dashboard, Sockets};
use wsw_node::{DaemonBackend, Flags, Node, PidFile};
use wsw_settings::{Args, DEFAULT_PORT, Paths, RaftTiming, address};

/// Interval at which unused code is unmapped; code that is needed again is mapped within a
/// millisecond of CPU time.
const UNMAP_INTERVAL: std::time::Duration = std::time::Duration::from_secs(30);

/// Runs the daemon until a signal ends it.
pub fn run(args: Args) -> Result<()> {
    init_log(if args.debug { "debug" } else { &args.log_level })?;
    for key in &args.without_effect {
        warn!("configuration file: {key}");
    }
    wsw_node::use_proxies(&args)?;
    let listen = args
        .listen_addr
        .as_deref()
        .map(|text| address::listen("--listen-addr", text))
        .transpose()?;
    let advertise = args
        .advertise_addr
        .as_deref()
        .map(|text| {
            address::advertise(
                "--advertise-addr",
                text,
                listen.map_or(DEFAULT_PORT, |addr| addr.port()),
            )
        })
        .transpose()?;
    // Before other threads start: it changes the environment.
    let sockets = Sockets::new(&args)?;
    let generic = wsw_api::generic::parse(&args.node_generic_resources)
        .map_err(|text| anyhow::anyhow!("--node-generic-resource: {text}"))?;
    let runtimes = wsw_runtime::added_runtimes(&args.add_runtimes)
        .map_err(|error| anyhow::anyhow!(error.message))?;
    // Before the daemon changes its own limits: containers inherit the original ones.
    let containers = wsw_node::container_defaults(&args)?;
    let paths = Paths::resolve(None, args.data_root, args.exec_root, args.pidfile)?;
    raise_descriptor_limit();
    hide();
    let budget = wsw_node::budget();
    let cpus = std::thread::available_parallelism().map_or(1, |found| found.get());
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(budget.event_threads(cpus))
        .max_blocking_threads(budget.blocking_threads)
        .enable_all()
        .thread_name("wsw")
        .build();
    let runtime = runtime.context("cannot start the runtime")?;
    let registry_certs = args
        .registry_certs
        .unwrap_or_else(wsw_settings::registry_certs);
    let timing = if matches!(args.raft_timing, RaftTiming::Wan) {
        wsw_manager::Timing::Wan
    } else {
        wsw_manager::Timing::Lan
    };
    let flags = Flags {
        listen,
        advertise,
        insecure_registries: args.insecure_registries,
        registry_mirrors: args.registry_mirrors,
        registry_certs,
        transfers: wsw_runtime::Transfers {
            downloads: args.max_concurrent_downloads,
            uploads: args.max_concurrent_uploads,
        },
        offline_key: args.offline_key.unwrap_or_else(wsw_settings::offline_key),
        runtimes,
        containers,
        max_tasks: args.max_tasks,
        timing,
        generic,
        labels: wsw_node::engine_labels(&args.labels)?,
    };
    if args.validate {
        wsw_runtime::Insecure::parse(&flags.insecure_registries)?;
        wsw_runtime::Mirrors::parse(&flags.registry_mirrors)?;
        return Ok(writeln!(std::io::stdout(), "configuration OK")?);
    }
    runtime.block_on(serve(paths, sockets, flags))
}

fn init_log(level: &str) -> Result<()> {
    // dockerd's names of levels. Its "fatal" has no counterpart here, and means errors only.
    let level = match level {
        "trace" => LevelFilter::TRACE,
        "debug" => LevelFilter::DEBUG,
        "info" => LevelFilter::INFO,
        "warn" => LevelFilter::WARN,
        "error" | "fatal" => LevelFilter::ERROR,
        other => {
            bail!("invalid logging level {other:?} for --log-level: use debug, info, warn or error")
        }
    };
    let filter = Targets::new()
        .with_default(level)
        .with_target("openraft", LevelFilter::ERROR);
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(std::io::stderr)
        .with_ansi(false);
    tracing_subscriber::registry()
        .with(lines)
        .with(filter)
        .init();
    Ok(())
}

/// Prevents processes of the same user (without root, guests' processes have it) from reading the
/// daemon's memory, and core dumps, which would contain its keys.
fn hide() {
    let hidden =
        rustix::process::set_dumpable_behavior(rustix::process::DumpableBehavior::NotDumpable);
    // The hard limit stays: containers inherit it, and only some daemons may raise it again.
    let core = rustix::process::Rlimit {
        current: Some(0),
        ..rustix::process::getrlimit(rustix::process::Resource::Core)
    };
    if let Err(error) = hidden.and(rustix::process::setrlimit(
        rustix::process::Resource::Core,
        core,
    )) {
        warn!(%error, "the daemon's memory is open to processes of its user");
    }
}

/// Raises the soft limit of open files to the hard one: shims and connections need descriptors, and
/// the soft limit exists only for `select`.
fn raise_descriptor_limit() {
    use rustix::process::{Resource, getrlimit, setrlimit};
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    if let Err(error) = setrlimit(Resource::Nofile, limit) {
        warn!(%error, "cannot raise the limit of open files");
    }
}

async fn serve(paths: Paths, sockets: Sockets, flags: Flags) -> Result<()> {
    let _lock = wsw_node::lock_data_root(&paths)?;
    let signals = Signals::install()?;
    let BoundSockets {
        api: mut listeners,
        discovery,
        metrics,
        dashboard,
    } = sockets.bind(&paths.exec_root, &paths.data_root).await?;
    let _pidfile = PidFile::write(&paths)?;
    let node = Node::start(paths.clone(), flags).await?;
    let backend = Arc::new(DaemonBackend::new(node.clone()));
    backend.serve_peers();
    backend.keep_disk();
    let backend: Arc<dyn wsw_dockerapi::backend::Backend> = backend;
    systemd::notify("READY=1");
    tokio::spawn(unmap_unused_code());
    let _dashboard = dashboard.map(Dashboard::start);
    let (stopping, stopped) = watch::channel(false);
    let (stops, monitored) = (stopped.clone(), backend.clone());
    let metrics = async {
        if let Some(listener) = metrics {
            wsw_dockerapi::serve_metrics(listener, monitored, until_stopped(stops)).await;
        }
    };
    let tools =
        discovery.map(|listener| (listener, wsw_dockerapi::discovery_router(backend.clone())));
    let router = wsw_dockerapi::router(backend);
    let operators = listeners
        .take()
        .into_iter()
        .map(|listener| (listener, router.clone()));
    let served = operators.chain(tools).map(|(listener, router)| {
        wsw_dockerapi::serve(listener, router, until_stopped(stopped.clone()))
    });
    let signalled = async {
        let exit = signals.wait().await;
        if exit == Exit::WithMachine {
            systemd::with_extended_timeout(node.shut_down()).await;
        }
        stopping.send_replace(true);
        exit
    };
    let (.., exit) = tokio::join!(futures_util::future::join_all(served), metrics, signalled);
    systemd::notify("STOPPING=1");
    if exit == Exit::WithMachine {
        node.close().await;
    } else {
        node.stop().await;
    }
    Ok(())
}

async fn until_stopped(mut stopped: watch::Receiver<bool>) {
    // An error means that the daemon exits, too.
    let _ = stopped.wait_for(|stopped| *stopped).await;
}

/// Unmaps code that only the start or a rare request has needed.
async fn unmap_unused_code() {
    loop {
        tokio::time::sleep(UNMAP_INTERVAL).await;
        if let Err(error) = wsw_runtime::code::unmap_unused() {
            return tracing::debug!(%error, "cannot unmap unused code");
        }
    }
}
