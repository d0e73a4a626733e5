//! `container stats`: resource usage of this node's tasks, updated about every second.
//!
//! Each container has its own stream; the list follows the daemon's events. Owns: docker's
//! arithmetic (CPU shares between two readings).

use std::{collections::BTreeMap, pin::pin, time::Duration};

use futures_util::{StreamExt, future::LocalBoxFuture, stream::FuturesUnordered};
use http::Method;
use wsw_engine_types::{container::ContainerSummary, stats::Stats, system::Event};

use crate::{
    Session,
    args::Matches,
    client::{escape, filters},
    errors::Error,
    format::{short_id, table, units},
    output, settings,
    stream::Reader,
    template::Val,
};

/// Number of concurrent requests for single readings: each takes the daemon a second, most of it
/// waiting.
const AT_ONCE: usize = 512;
/// Interval between redraws.
const REDRAW_INTERVAL: Duration = Duration::from_millis(500);

const COLUMNS: table::Columns = table::Columns {
    default: "{{.ID}}\t{{.Name}}\t{{.CPUPerc}}\t{{.MemUsage}}\t{{.MemPerc}}\t{{.NetIO}}\t{{.BlockIO}}\t{{.PIDs}}",
    titles: &[
        ("Container", "CONTAINER"),
        ("Name", "NAME"),
        ("ID", "CONTAINER ID"),
        ("CPUPerc", "CPU %"),
        ("MemUsage", "MEM USAGE / LIMIT"),
        ("MemPerc", "MEM %"),
        ("NetIO", "NET I/O"),
        ("BlockIO", "BLOCK I/O"),
        ("PIDs", "PIDS"),
    ],
    raw: "",
};

/// Number of digits of transferred sizes, as with docker.
const DIGITS: usize = 3;

/// A container's stream with its latest reading.
type Reading = (String, Result<Option<Stats>, Error>, Reader);
type Readings = FuturesUnordered<LocalBoxFuture<'static, Reading>>;

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let format = table::choose(
        settings::list_format(&matches, "statsFormat").as_deref(),
        false,
        &COLUMNS,
    );
    let truncate = !matches.on("no-trunc");
    let all = matches.args.is_empty();
    let names = containers(&session, &matches).await?;
    if matches.on("no-stream") {
        let session = &session;
        let readings = futures_util::stream::iter(&names)
            .map(|name| async move { (name, once(session, name).await) });
        let mut readings = pin!(readings.buffered(AT_ONCE));
        let mut rows = Vec::new();
        let mut errors = Vec::new();
        while let Some((name, reading)) = readings.next().await {
            match reading {
                Ok(value) => rows.push(row(name, &value, truncate)),
                Err(error) if all && error.is_not_found() => {}
                Err(error) => errors.push(error),
            }
        }
        Error::join(errors)?;
        return output::print(&table::render(&format, &COLUMNS, &rows)?);
    }
    follow(&session, &matches, &format, truncate).await
}

/// Fetches one reading of a container.
async fn once(session: &Session, name: &str) -> Result<Stats, Error> {
    let answer = session
        .client
        .stream(Method::GET, &path(name), &[("stream", "0".into())], None)
        .await?;
    Ok(Reader::new(answer.into_body())
        .message()
        .await?
        .unwrap_or_default())
}

fn path(name: &str) -> String {
    format!("/containers/{}/stats", escape(name))
}

/// Returns the containers on the command line, or else all running ones (with `--all`, all).
async fn containers(session: &Session, matches: &Matches) -> Result<Vec<String>, Error> {
    if !matches.args.is_empty() {
        return Ok(matches.args.clone());
    }
    let query = if matches.on("all") {
        vec![("all", "1".to_owned())]
    } else {
        Vec::new()
    };
    let listed: Vec<ContainerSummary> = session.client.get("/containers/json", &query).await?;
    Ok(listed
        .iter()
        .map(|found| short_id(found.id()).to_owned())
        .collect())
}

/// Redraws the table until no requested container is left; without arguments, until interrupted.
async fn follow(
    session: &Session,
    matches: &Matches,
    format: &str,
    truncate: bool,
) -> Result<(), Error> {
    let all = matches.args.is_empty();
    let query = vec![("filters", filters([("type", "container")]))];
    let mut events = Reader::new(
        session
            .client
            .stream(Method::GET, "/events", &query, None)
            .await?
            .into_body(),
    );
    let mut shown: BTreeMap<String, Stats> = BTreeMap::new();
    let mut readings = Readings::new();
    add(
        session,
        &containers(session, matches).await?,
        &mut shown,
        &readings,
    )
    .await?;
    let mut clock = tokio::time::interval(REDRAW_INTERVAL);
    output::print("\x1b[2J\x1b[H")?;
    loop {
        tokio::select! {
            _ = clock.tick() => {
                draw(format, &shown, truncate)?;
                if shown.is_empty() && !all {
                    return Ok(());
                }
            }
            event = events.message::<Event>(), if all => {
                let Some(event) = event? else { return Ok(()) };
                let id = short_id(event.actor().id()).to_owned();
                match event.action() {
                    "start" => add(session, &[id], &mut shown, &readings).await?,
                    "die" if !matches.on("all") => drop(shown.remove(&id)),
                    "destroy" => drop(shown.remove(&id)),
                    _ => {}
                }
            }
            Some((name, value, reader)) = readings.next() => {
                if let Ok(Some(value)) = value
                    && let Some(entry) = shown.get_mut(&name)
                {
                    *entry = value;
                    readings.push(Box::pin(read(name, reader)));
                }
            }
        }
    }
}

async fn read(name: String, mut reader: Reader) -> Reading {
    let value = reader.message().await;
    (name, value, reader)
}

/// Opens the streams of containers that are not in the table yet. Ignores one that has been removed
/// in the meantime.
async fn add(
    session: &Session,
    names: &[String],
    shown: &mut BTreeMap<String, Stats>,
    readings: &Readings,
) -> Result<(), Error> {
    for name in names
        .iter()
        .filter(|name| !shown.contains_key(*name))
        .cloned()
        .collect::<Vec<_>>()
    {
        match session
            .client
            .stream(Method::GET, &path(&name), &[("stream", "1".into())], None)
            .await
        {
            Ok(answer) => {
                shown.insert(name.clone(), Stats::default());
                readings.push(Box::pin(read(name, Reader::new(answer.into_body()))));
            }
            Err(error) if error.is_not_found() && names.len() > 1 => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn draw(format: &str, shown: &BTreeMap<String, Stats>, truncate: bool) -> Result<(), Error> {
    let rows: Vec<Val> = shown
        .iter()
        .map(|(name, value)| row(name, value, truncate))
        .collect();
    let text = table::render(format, &COLUMNS, &rows)?;
    let lines: String = text
        .split('\n')
        .map(|line| format!("{line} \x1b[K\n"))
        .collect();
    output::print(&format!("\x1b[H{lines}\x1b[J"))
}

fn row(container: &str, stats: &Stats, truncate: bool) -> Val {
    let (id, name) = (stats.id(), stats.name().trim_start_matches('/'));
    let id = if truncate { short_id(id) } else { id };
    let known = !stats.read().is_empty() && stats.memory().limit.is_some();
    let memory = stats.memory();
    let cached = memory.stats().get("inactive_file").copied().unwrap_or(0);
    let (used, limit) = (memory.usage() as f64 - cached as f64, memory.limit() as f64);
    let share = if limit > 0.0 {
        used / limit * 100.0
    } else {
        0.0
    };
    let shown =
        |text: String, missing: &str| Val::from(if known { text } else { missing.to_owned() });
    Val::row(
        "*container.statsContext",
        [
            ("Container", Val::from(container)),
            ("Name", Val::from(if name.is_empty() { "--" } else { name })),
            ("ID", Val::from(if id.is_empty() { "--" } else { id })),
            ("CPUPerc", shown(format!("{:.2}%", cpu_share(stats)), "--")),
            (
                "MemUsage",
                shown(
                    format!("{} / {}", units::bytes_size(used), units::bytes_size(limit)),
                    "-- / --",
                ),
            ),
            ("MemPerc", shown(format!("{share:.2}%"), "--")),
            ("NetIO", shown(moved(&network_io(stats)), "--")),
            ("BlockIO", shown(moved(&devices(stats)), "--")),
            ("PIDs", shown(stats.pids().current().to_string(), "--")),
        ],
    )
}

/// Sums the bytes received and sent over all networks.
fn network_io(stats: &Stats) -> (f64, f64) {
    let networks = stats.networks().values();
    networks.fold((0.0, 0.0), |(received, sent), network| {
        (
            received + network.rx_bytes() as f64,
            sent + network.tx_bytes() as f64,
        )
    })
}

/// Sums the bytes read from and written to devices.
fn devices(stats: &Stats) -> (f64, f64) {
    let lines = || stats.block().bytes().iter();
    let sum = |way: char| {
        lines()
            .filter(|line| line.op().to_ascii_lowercase().starts_with(way))
            .fold(0.0, |sum, line| sum + line.value() as f64)
    };
    (sum('r'), sum('w'))
}

fn moved((one, other): &(f64, f64)) -> String {
    format!(
        "{} / {}",
        units::human_size_digits(*one, DIGITS),
        units::human_size_digits(*other, DIGITS)
    )
}

/// Computes the CPU usage between the two readings, in percent of one CPU.
fn cpu_share(stats: &Stats) -> f64 {
    let (now, before) = (stats.cpu(), stats.precpu());
    let used = now.usage().total() as f64 - before.usage().total() as f64;
    let whole = now.system() as f64 - before.system() as f64;
    if used > 0.0 && whole > 0.0 {
        used / whole * now.online() as f64 * 100.0
    } else {
        0.0
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use wsw_engine_types::Decode;

    use super::*;

    #[test]
    fn computes_cpu_usage_between_readings() {
        let cpu = |used: u64, system: u64| json!({"cpu_usage": {"total_usage": used}, "system_cpu_usage": system, "online_cpus": 2});
        assert_eq!(
            cpu_share(&Stats::decode(
                json!({"cpu_stats": cpu(500, 2_000), "precpu_stats": cpu(0, 0)})
            )),
            50.0
        );
        assert_eq!(
            cpu_share(&Stats::decode(
                json!({"cpu_stats": cpu(500, 2_000), "precpu_stats": cpu(500, 1_000)})
            )),
            0.0
        );
        assert_eq!(cpu_share(&Stats::decode(json!({}))), 0.0);
    }
}
