//! stdout and stderr of guests: streams that write to the task's log, and to an attached client.
//!
//! Owns: the unfinished line of each stream.
//! Invariants: a guest that writes faster than the disk waits, and a write is reported as done only
//! when it was accepted. Each instance has its own streams, so lines of concurrent requests do not
//! mix.

use crate::{
    attached::Output,
    cpu::since_start,
    log_rate::LogRate,
    logs::{Log, Logs},
};
use bytes::Bytes;
use parking_lot::Mutex;
use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::{Instant, SystemTime},
};
use wasmtime_wasi::{
    cli::{IsTerminal, StdoutStream},
    p2::{OutputStream, Pollable, StreamError},
};
use wsw_api::log::Stream;
use wsw_shim_common::log::{LineCutter, Records};

/// Largest single write that is accepted at once.
const MAX_WRITE: usize = 64 << 10;

/// Log of one task, with its rate limit.
#[derive(Clone)]
pub struct Sink {
    logs: Arc<Logs>,
    log: Arc<Log>,
    rate: Arc<LogRate>,
}

impl Sink {
    pub fn new(logs: Arc<Logs>, log: Arc<Log>) -> Self {
        Self {
            logs,
            log,
            rate: Arc::default(),
        }
    }

    /// Appends the records that `write` produces. Records beyond the task's rate are dropped and
    /// counted.
    fn append(&self, write: impl FnOnce(&mut Records)) {
        self.logs.append(&self.log, |out| {
            let before = out.bytes.len();
            write(out);
            if self.log.is_non_blocking() && self.logs.room(&self.log) == 0 {
                self.rate.count_dropped(&out.bytes.split_off(before));
            } else if !self.rate.admit(
                out.bytes.get(before..).unwrap_or_default(),
                since_start(Instant::now()),
            ) {
                out.bytes.truncate(before);
            } else if let Some(text) = self.rate.take_message() {
                own_line(&text, out);
            }
        });
    }

    /// Writes the line about dropped records, if there are any.
    pub fn log_dropped(&self) {
        if let Some(text) = self.rate.take_message() {
            self.logs.append(&self.log, |out| own_line(&text, out));
        }
    }

    /// Creates a stream that writes to the log.
    pub fn stream(&self, stream: Stream) -> TaskStream {
        self.stream_with(stream, None)
    }

    /// Creates a stream that also writes to a client.
    pub fn stream_with(&self, stream: Stream, client: Option<Output>) -> TaskStream {
        TaskStream(Arc::new(LineBuffer {
            client,
            sink: self.clone(),
            cutter: Mutex::new(LineCutter::new(stream)),
        }))
    }

    /// Writes a line of the shim itself to the task's stderr. Omitted when the log has no room:
    /// lines of the guest take precedence.
    pub fn note(&self, text: &str) {
        if self.logs.room(&self.log) > 0 {
            self.logs.append(&self.log, |out| own_line(text, out));
        }
    }

    /// Closes the log of a task that was deleted.
    pub fn close(&self) {
        self.logs.close_log(&self.log);
    }
}

/// Appends a record of the shim itself.
fn own_line(text: &str, out: &mut Records) {
    let mut cutter = LineCutter::new(Stream::Stderr);
    cutter.push(text.as_bytes(), SystemTime::now(), out);
    if cutter.has_begun() {
        cutter.push(b"\n", SystemTime::now(), out);
    }
}

struct LineBuffer {
    client: Option<Output>,
    sink: Sink,
    cutter: Mutex<LineCutter>,
}

impl Drop for LineBuffer {
    fn drop(&mut self) {
        let cutter = self.cutter.get_mut();
        if cutter.has_begun() {
            self.sink
                .append(|out| cutter.finish(SystemTime::now(), out));
        }
    }
}

/// Output stream of one instance. Clones share the unfinished line.
#[derive(Clone)]
pub struct TaskStream(Arc<LineBuffer>);

impl TaskStream {
    fn room(&self) -> usize {
        if self.0.sink.log.is_non_blocking() {
            return MAX_WRITE;
        }
        self.0.sink.logs.room(&self.0.sink.log).min(MAX_WRITE)
    }

    fn put(&self, bytes: &[u8]) {
        let mut cutter = self.0.cutter.lock();
        self.0
            .sink
            .append(|out| cutter.push(bytes, SystemTime::now(), out));
    }
}

impl IsTerminal for TaskStream {
    fn is_terminal(&self) -> bool {
        false
    }
}

impl StdoutStream for TaskStream {
    fn p2_stream(&self) -> Box<dyn OutputStream> {
        Box::new(self.clone())
    }

    /// Creates a stream for WASI 0.3. Requests of one instance share the unfinished line.
    fn async_stream(&self) -> Box<dyn tokio::io::AsyncWrite + Send + Sync> {
        Box::new(AsyncStream {
            stream: self.clone(),
            waiting: None,
        })
    }
}

#[async_trait::async_trait]
impl Pollable for TaskStream {
    async fn ready(&mut self) {
        if let Some(client) = &self.0.client {
            client.flush().await;
        }
        self.0.sink.logs.wait_for_room(&self.0.sink.log).await;
    }
}

impl OutputStream for TaskStream {
    fn write(&mut self, bytes: Bytes) -> Result<(), StreamError> {
        if let Some(client) = &self.0.client
            && !client.push(&bytes)
        {
            return Err(StreamError::trap("write exceeded its permit"));
        }
        self.put(&bytes);
        Ok(())
    }

    fn flush(&mut self) -> Result<(), StreamError> {
        Ok(())
    }

    fn check_write(&mut self) -> Result<usize, StreamError> {
        let is_sent = self.0.client.as_ref().is_none_or(Output::try_flush);
        Ok(if is_sent { self.room() } else { 0 })
    }
}

type RoomFuture = Pin<Box<dyn Future<Output = ()> + Send + Sync>>;

struct AsyncStream {
    stream: TaskStream,
    waiting: Option<RoomFuture>,
}

impl tokio::io::AsyncWrite for AsyncStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<std::io::Result<usize>> {
        loop {
            if let Some(waiting) = &mut self.waiting {
                std::task::ready!(waiting.as_mut().poll(cx));
                self.waiting = None;
            }
            let room = self.stream.room();
            if room > 0 || bytes.is_empty() {
                let mut now = bytes.get(..room).unwrap_or(bytes);
                if let Some(client) = &self.stream.0.client {
                    let written = std::task::ready!(client.poll_write(cx, now))?;
                    now = now.get(..written).unwrap_or(now);
                }
                self.stream.put(now);
                return Poll::Ready(Ok(now.len()));
            }
            let sink = self.stream.0.sink.clone();
            self.waiting = Some(Box::pin(
                async move { sink.logs.wait_for_room(&sink.log).await },
            ));
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt;

    #[test]
    fn a_non_blocking_log_drops_what_the_disk_does_not_take() {
        let (logs, thread) = Logs::start().unwrap();
        logs.close();
        thread.join().unwrap();
        let limits = wsw_api::log::LogLimits {
            buffer: 1,
            ..Default::default()
        };
        let sink = Sink::new(logs.clone(), logs.open("unwritten".into(), limits));
        let stream = sink.stream(Stream::Stdout);
        for _ in 0..10_000 {
            assert!(stream.room() > 0);
            stream.put(b"line\n");
        }
        assert!(sink.rate.take_message().is_some());
    }

    #[test]
    fn lines_beyond_the_rate_are_dropped_and_counted() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("task.log");
        let (logs, thread) = Logs::start().unwrap();
        let sink = Sink::new(logs.clone(), logs.open(path.clone(), Default::default()));
        let stream = sink.stream(Stream::Stdout);
        stream.put(b"kept\n");
        // The task has used its rate for the next years.
        assert!(sink.rate.admit(b"\n", u64::MAX / 2));
        stream.put(b"one\ntwo\n");
        stream.put(b"three\n");
        sink.log_dropped();
        logs.close();
        thread.join().unwrap();
        let log = std::fs::read_to_string(path).unwrap();
        let texts: Vec<_> = log
            .lines()
            .flat_map(|it| it.splitn(4, ' ').last())
            .collect();
        assert_eq!(texts, ["kept", "wsw: 3 lines dropped (log rate)"]);
    }

    #[tokio::test]
    async fn fast_writers_wait_and_lose_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("task.log");
        let (logs, thread) = Logs::start().unwrap();
        let sink = Sink::new(
            logs.clone(),
            logs.open(path.clone(), wsw_api::log::LogLimits::default()),
        );
        let mut stream = Box::into_pin(sink.stream(Stream::Stdout).async_stream());
        let line = [b'x'; 9_999];
        for _ in 0..200 {
            stream.write_all(&line).await.unwrap();
            stream.write_all(b"\n").await.unwrap();
        }
        drop(stream);
        let mut blocking = sink.stream(Stream::Stderr);
        blocking
            .blocking_write_and_flush(Bytes::from(vec![b'y'; 300_000]))
            .await
            .unwrap();
        drop(blocking);
        logs.close();
        thread.join().unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        let bytes = |stream: &str| {
            text.lines()
                .filter_map(|line| line.split_once(stream))
                .map(|(_, rest)| rest.len() - 3)
                .sum::<usize>()
        };
        assert_eq!(bytes(" stdout"), 200 * line.len());
        assert_eq!(bytes(" stderr"), 300_000);
    }
}
