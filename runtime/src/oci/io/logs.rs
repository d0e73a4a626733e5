//! Container output: read from FIFOs, written to the task's log in the format of `wsw_api::log`.
//!
//! Owns: the reader of each stream.
//! Invariants: the FIFOs are held open for writing as well, so they report no end of file and lose
//! nothing while no daemon runs (once they are full, the container blocks); output stays in
//! its FIFO until it is in the log, unless the log is non-blocking; an incomplete line is written at once,
//! as a partial record; the times of a log strictly increase.
//! When a task has exited, the readers take what is left and stop. They can also wait for the shim to
//! close the FIFOs, which it does after the last output.
//! Never: reads faster than the disk writes, unless the log is non-blocking.

use crate::oci::io::log_buffer::LogBuffer;
use crate::oci::io::output_broadcast::OutputBroadcast;
use crate::oci::shim::error_text;
use bytes::Bytes;
use parking_lot::Mutex;
use rustix::pipe::{PipeFlags, SpliceFlags, pipe_with, tee};
use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::net::unix::pipe::{OpenOptions as PipeOptions, Receiver};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use wsw_api::log::{HEAD, LogLimits, MAX_LINE, Stream};
use wsw_api::runtime::{Error, Result};
use wsw_archive::files;
use wsw_shim_common::log::{LineCutter, LogFile, Records};

/// Size of one read: the capacity of a pipe.
const CHUNK: usize = 64 << 10;

/// Log of one container.
struct Log {
    /// None if nothing is kept.
    file: Option<LogFile>,
    records: Records,
    streams: BTreeMap<Stream, LineCutter>,
    /// Number of records that could not be written.
    dropped: u64,
}

impl Log {
    fn new(path: PathBuf, limits: LogLimits) -> Self {
        Self {
            records: Records::after(last_time(&path).unwrap_or_default()),
            file: (!limits.keeps_nothing()).then(|| LogFile::new(path, limits)),
            streams: BTreeMap::new(),
            dropped: 0,
        }
    }

    /// Writes a chunk as records; an incomplete line becomes a partial record.
    fn take(&mut self, stream: Stream, chunk: &[u8]) {
        let Some(file) = &mut self.file else { return };
        let now = SystemTime::now();
        let lines = self
            .streams
            .entry(stream)
            .or_insert(LineCutter::new(stream));
        lines.push(chunk, now, &mut self.records);
        lines.flush(now, &mut self.records);
        file.append(&std::mem::take(&mut self.records.bytes), &mut self.dropped);
    }

    /// Ends the lines of an exited process, so that those of its next run are not joined to them.
    fn finish(&mut self) {
        let Some(file) = &mut self.file else { return };
        for lines in self.streams.values_mut() {
            lines.finish(SystemTime::now(), &mut self.records);
        }
        file.append(&std::mem::take(&mut self.records.bytes), &mut self.dropped);
    }
}

/// Time of the last record that a previous daemon process wrote.
fn last_time(path: &Path) -> Option<Duration> {
    let mut file = OpenOptions::new()
        .read(true)
        .custom_flags(libc::O_NOFOLLOW)
        .open(path)
        .ok()?;
    let length = file.metadata().ok()?.len();
    // Covers the last record and the rest of the one before it.
    let back = length.min(2 * (MAX_LINE + HEAD + 16) as u64);
    file.seek(SeekFrom::Start(length - back)).ok()?;
    let mut bytes = Vec::new();
    file.take(back).read_to_end(&mut bytes).ok()?;
    let time = |line: &[u8]| {
        OffsetDateTime::parse(std::str::from_utf8(line.get(..HEAD)?).ok()?, &Rfc3339).ok()
    };
    bytes
        .split(|byte| *byte == b'\n')
        .rev()
        .find_map(time)
        .and_then(|time| (time - OffsetDateTime::UNIX_EPOCH).try_into().ok())
}

/// Copies a container's output into its log until [`Self::finish`].
pub(crate) struct Pump {
    signals: Signals,
    broadcast: Arc<OutputBroadcast>,
    readers: TaskTracker,
    log: Arc<Mutex<Log>>,
}

/// Signals to the readers.
#[derive(Clone, Default)]
struct Signals {
    /// The process has exited: its output ends once nobody else has the FIFO open for writing.
    exited: CancellationToken,
    /// Nothing more will come.
    over: CancellationToken,
}

impl Pump {
    /// Opens the FIFOs and starts reading.
    pub(crate) fn start(
        streams: &[(PathBuf, Stream)],
        log: PathBuf,
        limits: LogLimits,
    ) -> Result<Self> {
        let signals = Signals::default();
        let log = Arc::new(Mutex::new(Log::new(log, limits)));
        let readers = TaskTracker::new();
        let broadcast = Arc::<OutputBroadcast>::default();
        let buffer = (limits.buffer > 0).then(|| {
            let log = log.clone();
            let write = move |stream, chunk: &[u8], dropped: u64| {
                let mut log = log.lock();
                if let Some(file) = &mut log.file {
                    file.add_lost(dropped);
                }
                log.take(stream, chunk);
            };
            let (buffer, writer) = LogBuffer::new(limits.buffer as usize, write);
            readers.spawn(writer);
            buffer
        });
        for (path, stream) in streams {
            let pipe = PipeOptions::new().read_write(true).open_receiver(path);
            let pipe = pipe.map_err(|e| Error::io(format_args!("open {}", path.display()), &e))?;
            let sinks = Sinks {
                stream: *stream,
                log: log.clone(),
                buffer: buffer.clone(),
                broadcast: broadcast.clone(),
            };
            readers.spawn(read(pipe, path.clone(), sinks, signals.clone()));
        }
        readers.close();
        Ok(Self {
            signals,
            broadcast,
            readers,
            log,
        })
    }

    /// Subscribes to the output from now on; the receiver closes with the container's output.
    pub(crate) fn subscribe(&self) -> mpsc::Receiver<(Stream, Bytes)> {
        self.broadcast.subscribe()
    }

    /// Lets the readers stop once the shim has closed the FIFOs of an exited process, and returns them.
    /// All of the output is written when they have stopped.
    pub(crate) fn end(&self) -> TaskTracker {
        self.signals.exited.cancel();
        self.readers.clone()
    }

    /// Writes what is left in the FIFOs and stops the readers.
    pub(crate) async fn finish(self) {
        self.signals.over.cancel();
        self.readers.wait().await;
        let log = self.log;
        let finish = move || log.lock().finish();
        // An error means that the daemon is exiting.
        let _ = files::blocking(finish).await;
    }
}

/// Destinations of the output.
struct Sinks {
    stream: Stream,
    log: Arc<Mutex<Log>>,
    buffer: Option<LogBuffer>,
    broadcast: Arc<OutputBroadcast>,
}

/// Copies the next bytes of a pipe without removing them.
fn peek(pipe: &Receiver, chunk: &mut [u8]) -> io::Result<usize> {
    let (reader, writer) = pipe_with(PipeFlags::CLOEXEC)?;
    match tee(pipe, &writer, chunk.len(), SpliceFlags::NONBLOCK)? {
        0 => Ok(0),
        _ => Ok(rustix::io::read(&reader, chunk)?),
    }
}

async fn read(pipe: Receiver, path: PathBuf, sinks: Sinks, signals: Signals) {
    let (mut pipe, stream) = (Arc::new(pipe), sinks.stream);
    let mut chunk = vec![0_u8; CHUNK];
    let (mut is_ending, mut last, mut is_first) = (false, false, true);
    loop {
        let mut is_copy = sinks.buffer.is_none();
        let mut next = || {
            if is_copy {
                match peek(&pipe, &mut chunk) {
                    // Without a free descriptor, the output is still read.
                    Err(error) if error.kind() != io::ErrorKind::WouldBlock => is_copy = false,
                    peeked => return peeked,
                }
            }
            Ok(rustix::io::read(&pipe, &mut chunk)?)
        };
        // At the end the pipe is read directly: tokio may not have noticed yet that it is readable.
        let read = if last { next() } else { pipe.try_io(next) };
        let read = match read {
            // Nobody has it open for writing any more.
            Ok(0) => return,
            Ok(read) => read,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                if last {
                    return;
                }
                tokio::select! {
                    ready = pipe.readable() => if ready.is_err() { return },
                    () = signals.over.cancelled() => last = true,
                    () = signals.exited.cancelled(), if !is_ending => {
                        is_ending = true;
                        // The old descriptor is also one for writing. It is closed after the new one
                        // is open, so nothing is lost.
                        if let Ok(reader) = PipeOptions::new().open_receiver(&path) {
                            pipe = Arc::new(reader);
                        }
                    }
                }
                continue;
            }
            Err(error) => return tracing::warn!(%error, "cannot read container output"),
        };
        let first = chunk.get(..read).filter(|_| std::mem::take(&mut is_first));
        let reworded = first.and_then(error_text::of_first_output);
        if let Some(buffer) = &sinks.buffer {
            let bytes = reworded
                .as_deref()
                .or(chunk.get(..read))
                .unwrap_or_default();
            buffer.push(stream, bytes);
            sinks.broadcast.send(stream, bytes).await;
            // A container may write without a pause.
            tokio::task::yield_now().await;
            continue;
        }
        let mut whole = std::mem::take(&mut chunk);
        let (sink, source) = (sinks.log.clone(), pipe.clone());
        let written = tokio::task::spawn_blocking(move || {
            let bytes = whole.get_mut(..read).unwrap_or_default();
            sink.lock()
                .take(stream, reworded.as_deref().unwrap_or(bytes));
            if is_copy {
                // Cannot fail: these bytes are there, and nobody else reads them.
                let _ = rustix::io::read(&source, bytes);
            }
            (whole, reworded)
        });
        match written.await {
            Ok((back, reworded)) => {
                let bytes = reworded.as_deref().or(back.get(..read)).unwrap_or_default();
                sinks.broadcast.send(stream, bytes).await;
                chunk = back;
            }
            Err(_) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    fn lines(path: &Path) -> Vec<String> {
        let text = std::fs::read_to_string(path).unwrap();
        text.lines()
            .map(|line| line.get(HEAD + 1..).unwrap().to_owned())
            .collect()
    }

    #[tokio::test]
    async fn output_stays_in_its_pipe_while_it_is_written() {
        let (sender, pipe) = tokio::net::unix::pipe::pipe().unwrap();
        let mut chunk = [0; 8];
        assert_eq!(
            peek(&pipe, &mut chunk).unwrap_err().kind(),
            io::ErrorKind::WouldBlock
        );
        rustix::io::write(&sender, b"one\n").unwrap();
        drop(sender);
        assert_eq!(
            (peek(&pipe, &mut chunk).unwrap(), &chunk[..4]),
            (4, &b"one\n"[..])
        );
        assert_eq!(rustix::io::read(&pipe, &mut chunk), Ok(4));
        assert_eq!(peek(&pipe, &mut chunk).unwrap(), 0);
    }

    #[test]
    fn writes_records_with_increasing_times() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("t.log");
        let mut log = Log::new(path.clone(), LogLimits::default());
        log.take(Stream::Stdout, b"one\ntwo");
        log.take(Stream::Stderr, b"three\n");
        // A later daemon process continues the same log.
        let mut log = Log::new(path.clone(), LogLimits::default());
        log.take(Stream::Stdout, b" more\n\n");
        assert_eq!(
            lines(&path),
            [
                "stdout F one",
                "stdout P two",
                "stderr F three",
                "stdout F  more",
                "stdout F "
            ]
        );
        let text = std::fs::read_to_string(&path).unwrap();
        let times = text
            .lines()
            .map(|line| line.get(..HEAD).unwrap())
            .collect::<Vec<_>>();
        assert!(times.windows(2).all(|pair| pair[0] < pair[1]), "{times:?}");
        let long = vec![b'x'; MAX_LINE * 2 + 1];
        log.take(Stream::Stdout, &long);
        let parts = lines(&path)
            .iter()
            .rev()
            .take(3)
            .map(String::len)
            .collect::<Vec<_>>();
        assert_eq!(
            parts,
            [
                "stdout P x".len(),
                "stdout P ".len() + MAX_LINE,
                "stdout P ".len() + MAX_LINE
            ]
        );
    }

    #[test]
    fn log_respects_its_size_limits() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("t.log");
        let mut log = Log::new(
            path.clone(),
            LogLimits {
                max_size: 100,
                max_files: 2,
                buffer: 0,
            },
        );
        (0..20).for_each(|n| log.take(Stream::Stdout, format!("line {n}\n").as_bytes()));
        assert!(lines(&path).last().unwrap().ends_with("line 19"));
        assert!(
            std::fs::read_dir(dir.path()).unwrap().count() == 2
                && std::fs::metadata(&path).unwrap().len() <= 100
        );
        let mut none = Log::new(dir.path().join("n.log"), LogLimits::NOTHING);
        none.take(Stream::Stdout, b"x\n");
        assert!(!dir.path().join("n.log").exists());
    }

    #[tokio::test]
    async fn writes_remaining_output_before_finishing() {
        let dir = tempfile::tempdir().unwrap();
        let fifo = crate::oci::bundle::fifo(dir.path(), "out").unwrap();
        let log = dir.path().join("t.log");
        let mut writer = OpenOptions::new()
            .read(true)
            .write(true)
            .open(&fifo)
            .unwrap();
        writer.write_all(b"before\n").unwrap();
        let pump =
            Pump::start(&[(fifo, Stream::Stdout)], log.clone(), LogLimits::default()).unwrap();
        writer.write_all(b"after\n").unwrap();
        pump.finish().await;
        assert_eq!(lines(&log), ["stdout F before", "stdout F after"]);
    }

    #[tokio::test]
    async fn output_ends_with_its_last_writer() {
        let dir = tempfile::tempdir().unwrap();
        let fifo = crate::oci::bundle::fifo(dir.path(), "out").unwrap();
        let log = dir.path().join("t.log");
        let streams = [(fifo.clone(), Stream::Stdout)];
        let pump = Pump::start(&streams, log.clone(), LogLimits::default()).unwrap();
        let mut writer = OpenOptions::new().write(true).open(&fifo).unwrap();
        writer.write_all(b"one\n").unwrap();
        let readers = pump.end();
        assert!(!readers.is_empty(), "the writer may go on");
        writer.write_all(b"two\n").unwrap();
        drop(writer);
        readers.wait().await;
        assert_eq!(lines(&log), ["stdout F one", "stdout F two"]);
        pump.finish().await;
    }
}
