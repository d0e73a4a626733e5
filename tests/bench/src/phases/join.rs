//! Nodes join, and the swarm idles.

use crate::address::Addresses;
use crate::api::Node;
use crate::args::Executor;
use crate::bench::Bench;
use crate::node_process::NodeProcess;
use crate::orders::{Order, Report};
use crate::progress::{Progress, step, within};
use anyhow::{Result, bail};
use futures_util::future::select_all;
use std::path::Path;
use std::time::{Duration, Instant};

/// Nodes of all processes that join at a time. Managers admit so many and ask others to try again.
const JOINING: u32 = 64;
/// Nodes that are awaited one by one before all are listed again.
const SAMPLE: usize = 200;

/// Starts the processes of all nodes and waits until every node is ready.
pub async fn run(bench: &mut Bench, addresses: Addresses, directory: &Path) -> Result<()> {
    let options = &bench.options;
    step(&format!("{} nodes join", options.nodes));
    let shims = match options.executor {
        Executor::Wasm => Some(options.binary()?),
        Executor::Noop => None,
    };
    let nodes = u64::from(options.nodes);
    let groups = groups(options.nodes, options.nodes_per_process);
    let joining = JOINING / u32::try_from(groups.len())?.max(1);
    let managers = bench.managers.all.iter();
    let managers: Vec<_> = managers.map(|manager| manager.address).collect();
    let before = bench.managers.usage()?;
    let mut progress = Progress::new("nodes joined");
    for (number, (first, count)) in groups.into_iter().enumerate() {
        let order = Order {
            token: bench.managers.token.clone(),
            managers: managers.clone(),
            addresses,
            first,
            count,
            joining: joining.max(1),
            directory: directory.join(format!("n{number}")),
            shims: shims.clone(),
        };
        bench.nodes.push(NodeProcess::start(&order).await?);
    }
    wait_joined(&mut bench.nodes, &mut progress, nodes).await?;
    wait_ready(bench, &mut progress, nodes).await?;
    let seconds = progress.elapsed().as_secs_f64();
    let after = bench.managers.usage()?;
    let count = nodes as f64;
    let cpu = (after.cpu_seconds - before.cpu_seconds) * 1_000.0 / count;
    let memory = after.resident_bytes.saturating_sub(before.resident_bytes);
    let memory = memory as f64 / 1_024.0 / count;
    let figures = &mut bench.figures;
    figures.add(
        "join.time",
        format!("{nodes} nodes joined and ready"),
        "s",
        seconds,
    );
    figures.add("join.rate", "nodes joined", "nodes/s", count / seconds);
    figures.add(
        "join.cpu",
        "processor time of all managers per joined node",
        "ms",
        cpu,
    );
    figures.add(
        "join.memory",
        "memory of all managers per joined node",
        "KiB",
        memory,
    );
    Ok(())
}

/// Waits until the processes have reported all their nodes.
async fn wait_joined(
    processes: &mut [NodeProcess],
    progress: &mut Progress,
    nodes: u64,
) -> Result<()> {
    let mut counts = vec![0; processes.len()];
    loop {
        let joined = counts.iter().copied().map(u64::from).sum();
        progress.note(joined, nodes)?;
        if joined >= nodes {
            return Ok(());
        }
        let reports = processes.iter_mut().map(|it| Box::pin(it.report()));
        let first = async {
            let (report, number, _) = select_all(reports).await;
            Ok((report?, number))
        };
        let (Report::Joined(count), number) = within("nodes joined", first).await? else {
            bail!("a process of nodes reports before it has joined");
        };
        counts[number] = count;
    }
}

/// Divides the nodes among processes. The last one has a process of its own, so that it can be killed.
fn groups(nodes: u32, per_process: u32) -> Vec<(u32, u32)> {
    let last = nodes.saturating_sub(1);
    let mut groups = Vec::new();
    let mut first = 0;
    while first < last {
        let count = per_process.max(1).min(last - first);
        groups.push((first, count));
        first += count;
    }
    groups.push((last, 1));
    groups
}

/// Waits until the managers see so many ready workers.
pub async fn wait_ready(bench: &mut Bench, progress: &mut Progress, wanted: u64) -> Result<()> {
    loop {
        let mut nodes: Vec<Node> = bench.api.get("/nodes").await?;
        // A killed leader is unknown for longer than the workers need.
        nodes.retain(|node| node.manager.is_none());
        let ready = nodes.iter().filter(|it| it.status.state == "ready").count() as u64;
        if ready == wanted {
            return Ok(());
        }
        progress.note(ready, wanted)?;
        // Lists of thousands of nodes would take much of the CPU time that their sessions need.
        let is_awaited = |node: &Node| node.status.state == "unknown";
        for node in nodes.iter().filter(|it| is_awaited(it)).take(SAMPLE) {
            while is_awaited(&bench.api.get(&format!("/nodes/{}", node.id)).await?) {
                progress.note(ready, wanted)?;
                progress.pause().await;
            }
        }
        progress.pause().await;
    }
}

/// Measures the CPU time of all managers and of the leader while nothing happens but heartbeats.
/// The names are those of the two figures.
pub async fn idle(bench: &mut Bench, names: [&'static str; 2], state: &str) -> Result<()> {
    let seconds = bench.options.idle_seconds;
    if seconds == 0 {
        return Ok(());
    }
    step(&format!("nothing happens for {seconds} s, {state}"));
    let leader = bench.managers.leader(&mut bench.api).await?;
    let begun = Instant::now();
    let before = [bench.managers.usage()?, bench.managers.usage_of(leader)?];
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    let after = [bench.managers.usage()?, bench.managers.usage_of(leader)?];
    let elapsed = begun.elapsed().as_secs_f64();
    let whose = ["all idle managers", "the idle leader"];
    for (((name, whose), before), after) in names.into_iter().zip(whose).zip(before).zip(after) {
        let what = format!("processor time of {whose}, {state}");
        let share = (after.cpu_seconds - before.cpu_seconds) / elapsed * 100.0;
        bench.figures.add(name, what, "% of a core", share);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_node_has_its_own_process() {
        assert_eq!(groups(2, 250), [(0, 1), (1, 1)]);
        assert_eq!(groups(20, 10), [(0, 10), (10, 9), (19, 1)]);
        for nodes in [2, 250, 251, 252, 1_000] {
            let total: u32 = groups(nodes, 250).iter().map(|(_, count)| count).sum();
            assert_eq!(total, nodes);
        }
    }
}
