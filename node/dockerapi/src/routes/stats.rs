//! `GET /containers/{id}/stats`: resource usage of a task, once or every second.
//!
//! Owns: the interval; a rate is computed from two readings.
//! Invariants: a stream takes one reading at a time and ends with its task.

use super::containers::find;
use crate::backend::Backend;
use crate::call::{self, Call, Query};
use crate::error::Answer;
use crate::{convert::task::container_id, time};
use axum::body::Body;
use axum::response::IntoResponse;
use bytes::Bytes;
use futures_util::stream;
use http::header;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use wsw_api::usage::{Traffic, Usage};
use wsw_api::{TaskId, Time};
use wsw_engine_types::{Empty, stats as api};

/// Interval of docker's engine.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Name of a container's network interface.
const INTERFACE: &str = "eth0";

/// Values read at one time.
#[derive(Clone, Copy)]
struct Reading {
    at: Time,
    usage: Usage,
    machine_nanos: u64,
}

/// Container to read, with constants of its machine.
struct Source {
    backend: Arc<dyn Backend>,
    task: TaskId,
    name: String,
    /// Number of CPUs of the machine.
    cpus: u64,
    memory_bytes: u64,
    os_type: Option<String>,
}

impl Source {
    /// Returns the current values; none when the task does not run.
    async fn read(&self) -> Option<Reading> {
        let usage = self.backend.task_usage(self.task).await.ok()?;
        Some(Reading {
            at: self.backend.now(),
            usage,
            machine_nanos: self.backend.machine_nanos(),
        })
    }

    fn write(&self, before: Option<Reading>, now: Option<Reading>) -> api::Stats {
        let moment = |reading: Option<Reading>| {
            Some(reading.map_or_else(
                || time::ZERO.to_owned(),
                |reading| time::rfc3339(reading.at),
            ))
        };
        let usage = now.map(|reading| reading.usage).unwrap_or_default();
        api::Stats {
            name: Some(format!("/{}", self.name)),
            id: Some(container_id(self.task)),
            os_type: self.os_type.clone(),
            read: moment(now),
            preread: moment(before),
            pids: Some(api::Pids {
                current: (usage.pids > 0).then_some(usage.pids),
                limit: None,
            }),
            block: Some(block(now)),
            processes: Some(0),
            storage: Some(Empty {}),
            cpu: Some(cpu(now, self.cpus)),
            precpu: Some(cpu(before, self.cpus)),
            memory: Some(match now {
                Some(_) => api::Memory {
                    usage: Some(usage.memory_bytes.saturating_add(usage.cache_bytes)),
                    stats: Some(memory_counters(&usage)),
                    limit: Some(usage.memory_limit.unwrap_or(self.memory_bytes)),
                },
                None => api::Memory::default(),
            }),
            networks: usage
                .traffic
                .map(|traffic| BTreeMap::from([(INTERFACE.into(), network(traffic))])),
        }
    }
}

/// Names the parts of the memory as both versions of cgroups do, because clients know one of them.
fn memory_counters(usage: &Usage) -> BTreeMap<String, u64> {
    let counters = [
        // Clients subtract it from the usage.
        ("inactive_file", usage.cache_bytes),
        ("anon", usage.anonymous_bytes),
        ("rss", usage.anonymous_bytes),
        ("file", usage.file_bytes),
        ("cache", usage.file_bytes),
    ];
    counters
        .map(|(name, bytes)| (name.to_owned(), bytes))
        .into()
}

/// Creates one entry each for reads and writes, without a device: docker sums them up.
fn block(reading: Option<Reading>) -> api::Block {
    let usage = reading.map(|reading| reading.usage).unwrap_or_default();
    if (usage.read_bytes, usage.written_bytes) == (0, 0) {
        return api::Block::default();
    }
    let line = |op, value| api::BlockEntry {
        major: Some(0),
        minor: Some(0),
        op: Some(op),
        value: Some(value),
    };
    api::Block {
        bytes: Some(vec![
            line("read".into(), usage.read_bytes),
            line("write".into(), usage.written_bytes),
        ]),
        ..Default::default()
    }
}

fn network(traffic: Traffic) -> api::Network {
    let (received, sent) = (traffic.received, traffic.sent);
    api::Network {
        rx_bytes: Some(received.bytes),
        rx_packets: Some(received.packets),
        rx_errors: Some(received.errors),
        rx_dropped: Some(received.dropped),
        tx_bytes: Some(sent.bytes),
        tx_packets: Some(sent.packets),
        tx_errors: Some(sent.errors),
        tx_dropped: Some(sent.dropped),
    }
}

fn cpu(reading: Option<Reading>, online: u64) -> api::Cpu {
    let usage = reading.map(|reading| reading.usage).unwrap_or_default();
    api::Cpu {
        usage: Some(api::CpuUsage {
            total: Some(usage.cpu_nanos),
            kernel: Some(usage.kernel_nanos),
            user: Some(usage.cpu_nanos.saturating_sub(usage.kernel_nanos)),
        }),
        system: reading.map(|reading| reading.machine_nanos),
        online: reading.map(|_| online),
        throttling: Some(api::Throttling {
            periods: Some(usage.throttling.periods),
            throttled: Some(usage.throttling.throttled_periods),
            time: Some(usage.throttling.throttled_nanos),
        }),
    }
}

/// State of a stream.
enum Step {
    First,
    After(Box<Reading>),
    Over,
}

/// Returns true when the request asks for a reading per second, which is moby's default.
pub fn is_stream(query: &Query) -> bool {
    query.get("stream").is_none_or(str::is_empty) || query.flag("stream")
}

/// `GET /containers/{id}/stats`.
pub async fn stats(call: Call) -> Answer {
    let task = find(&call).await?;
    let name = super::containers::name_of(&call, task);
    let local = call.backend.local();
    let source = Source {
        backend: call.backend.clone(),
        task,
        name,
        cpus: local.cpus,
        memory_bytes: local.memory_bytes,
        os_type: call.version.has(52).then_some(local.platform.os),
    };
    if !is_stream(&call.query) {
        let mut before = None;
        let mut now = source.read().await;
        if now.is_some() && !call.query.flag("one-shot") {
            // A rate needs two readings.
            before = now;
            tokio::time::sleep(SAMPLE_INTERVAL).await;
            now = source.read().await;
        }
        return call::ok(&source.write(before, now));
    }
    let readings = stream::unfold((source, Step::First), |(source, step)| async move {
        let before = match step {
            Step::First => None,
            Step::After(reading) => {
                tokio::time::sleep(SAMPLE_INTERVAL).await;
                Some(*reading)
            }
            Step::Over => return None,
        };
        let now = source.read().await;
        let mut line = serde_json::to_vec(&source.write(before, now)).ok()?;
        line.push(b'\n');
        let next = now.map(Box::new).map_or(Step::Over, Step::After);
        Some((
            Ok::<_, std::convert::Infallible>(Bytes::from(line)),
            (source, next),
        ))
    });
    Ok((
        [(header::CONTENT_TYPE, "application/json")],
        Body::from_stream(readings),
    )
        .into_response())
}
