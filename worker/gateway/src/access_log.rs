//! Access logs: one for each host, and one more for each stack with grants that has the host. They have the format
//! of task logs, and are in the working directory.
//!
//! Invariant: no request waits for the disk. Lines that do not fit in the buffer are dropped, and the log
//! says how many.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};
use tokio::sync::Notify;
use wsw_api::TaskId;
use wsw_api::log::{LogLimits, Stream};
use wsw_shim_common::log::{LogFile, Records};

/// Bytes of all logs that wait for the disk.
const MAX_BUFFERED: usize = 4 << 20;
/// Time in which lines are collected for one write.
const WRITE_DELAY: Duration = Duration::from_millis(100);

#[derive(Default)]
pub struct AccessLogs {
    buffer: Mutex<Buffer>,
    has_lines: Notify,
}

#[derive(Default)]
struct Buffer {
    /// With the numbers of dropped lines.
    logs: BTreeMap<TaskId, (Records, u64)>,
    bytes: usize,
    line: Vec<u8>,
    /// Lines that could not be written since the start.
    failed: u64,
}

impl AccessLogs {
    pub fn push(&self, id: TaskId, write: impl FnOnce(&mut Vec<u8>)) {
        let Buffer {
            logs, bytes, line, ..
        } = &mut *self.buffer.lock();
        if *bytes == 0 {
            self.has_lines.notify_one();
        }
        let (records, dropped) = logs.entry(id).or_default();
        if *bytes >= MAX_BUFFERED && !records.bytes.is_empty() {
            *dropped += 1;
            return;
        }
        line.clear();
        write(line);
        *bytes += line.len();
        records.push(SystemTime::now(), Stream::Stdout, true, line);
    }

    pub async fn write_continually(&self) {
        loop {
            self.has_lines.notified().await;
            tokio::time::sleep(WRITE_DELAY).await;
            self.flush().await;
        }
    }

    pub async fn flush(&self) {
        let Buffer {
            logs, mut failed, ..
        } = std::mem::take(&mut *self.buffer.lock());
        let write = move || {
            for (id, (records, dropped)) in logs {
                let mut file = LogFile::new(format!("{id}.log").into(), LogLimits::default());
                file.add_lost(dropped);
                file.append(&records.bytes, &mut failed);
            }
            failed
        };
        let failed = tokio::task::spawn_blocking(write).await;
        self.buffer.lock().failed = failed.unwrap_or_default();
    }
}
