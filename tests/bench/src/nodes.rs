//! The process of many nodes, `wsw-bench nodes`.
//!
//! Owns: the parts that its nodes share, and the answers to the process that measures.
//! Invariant: it exits with its standard input, so it never outlives the process that started it.

use crate::assignments::Assignments;
use crate::member::{Member, Shared};
use crate::noop::Noop;
use crate::orders::{Order, Report, Request};
use anyhow::{Context, Result};
use rustix::process::{Resource, getrlimit, setrlimit};
use std::collections::BTreeSet;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tracing_subscriber::filter::LevelFilter;
use wsw_ingress::Handover;
use wsw_node::capacity;
use wsw_node::host::Host;
use wsw_runtime::{ContainerDefaults, Executor, Runtime};

/// Runs the nodes of the order on standard input until the input closes.
pub async fn run() -> Result<()> {
    tracing_subscriber::fmt()
        .with_max_level(LevelFilter::WARN)
        .with_writer(std::io::stderr)
        .with_ansi(false)
        .init();
    raise_descriptor_limit()?;
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    let line = lines.next_line().await?;
    let line = line.context("no order on standard input: `wsw-bench swarm` starts this command")?;
    let order: Order =
        serde_json::from_str(&line).context("the order on standard input cannot be read")?;
    let runtime = match &order.shims {
        Some(binary) => Some(open_runtime(&order, binary).await?),
        None => None,
    };
    let (executor, handover): (Arc<dyn Executor>, Arc<dyn Handover>) = match &runtime {
        Some(runtime) => (runtime.clone(), runtime.clone()),
        None => (Arc::new(Noop), Arc::new(Noop)),
    };
    let shared = Arc::new(Shared {
        order,
        host: Host::read(),
        executor,
        handover,
        assignments: Arc::new(Assignments::default()),
    });
    let members = join_all(&shared).await?;
    if let (Some(runtime), Some(first)) = (&runtime, members.first()) {
        runtime.images().set_peers(Some(Arc::new(first.images())));
    }
    while let Some(line) = lines.next_line().await? {
        let request: Request = serde_json::from_str(&line).context("the request cannot be read")?;
        match request {
            Request::Assignments => report(&Report::Assignments(shared.assignments.take()))?,
        }
    }
    drop(members);
    Ok(())
}

/// Joins all nodes and reports each one.
async fn join_all(shared: &Arc<Shared>) -> Result<Vec<Member>> {
    let permits = Arc::new(Semaphore::new(shared.order.joining as usize));
    let mut joining = JoinSet::new();
    let first = shared.order.first;
    for number in first..first.saturating_add(shared.order.count) {
        let (shared, permits) = (shared.clone(), permits.clone());
        joining.spawn(async move {
            let _permit = permits.acquire().await?;
            Box::pin(Member::join(&shared, number)).await
        });
    }
    let mut members = Vec::new();
    while let Some(joined) = joining.join_next().await {
        members.push(joined??);
        report(&Report::Joined(u32::try_from(members.len())?))?;
    }
    Ok(members)
}

/// Opens the runtime that the nodes of this process share.
async fn open_runtime(order: &Order, binary: &Path) -> Result<Arc<Runtime>> {
    let directory = order.directory.join("shared");
    let runtime = Runtime::open(wsw_runtime::Config {
        data_root: directory.join("d"),
        exec_root: directory.join("e"),
        exe: binary.to_owned(),
        engine: wsw_wasm_shim::engine(),
        node: None,
        shim_capacity: capacity::of_shim(&capacity::Limits::read()),
        insecure_registries: Vec::new(),
        registry_mirrors: Vec::new(),
        registry_certs: directory.join("certs"),
        transfers: wsw_runtime::Transfers::default(),
        runtimes: std::collections::BTreeMap::new(),
        containers: ContainerDefaults::default(),
        budget: wsw_node::budget(),
        is_confined: |_, _| false,
    })
    .await?;
    // There are no tasks of a previous process; volumes are usable only after this step.
    runtime.adopt(&BTreeSet::new()).await;
    Ok(runtime)
}

fn report(report: &Report) -> Result<()> {
    let mut line = serde_json::to_vec(report)?;
    line.push(b'\n');
    let mut output = std::io::stdout().lock();
    output.write_all(&line)?;
    output.flush()?;
    Ok(())
}

/// Raises the soft limit of open files to the hard one: each node has several sockets.
fn raise_descriptor_limit() -> Result<()> {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).context("cannot raise the limit of open files")
}
