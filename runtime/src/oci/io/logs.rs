//! Container output: read from FIFOs, written to the task's log in the format of `wsw_api::log`.
//!
//! Owns: writing one log, and the reader of each stream.
//! Invariants: the FIFOs are held open for writing as well, so they report no end of file and lose
//! nothing while no daemon runs (once they are full, the container blocks); everything read is
//! written at once, an incomplete line as a partial record; the times of a log strictly increase.
//! When a task has ended, the readers take what is left and end. They can also wait for the shim to
//! close the FIFOs, which it does after the last output.
//! Never: reads faster than the disk writes, unless the log is non-blocking.

use crate::oci::io::log_buffer::LogBuffer;
use crate::oci::io::output_broadcast::OutputBroadcast;
use bytes::Bytes;
use std::collections::BTreeSet;
use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::net::unix::pipe::{OpenOptions as PipeOptions, Receiver};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use wsw_api::log::{HEAD, LogLimits, MAX_DRIFT, MAX_LINE, Stream, older_name};
use wsw_api::runtime::{Error, Result};
use wsw_archive::files;

/// Size of one read: the capacity of a pipe.
const CHUNK: usize = 64 << 10;

/// Log of one container.
struct Log {
    path: PathBuf,
    limits: LogLimits,
    file: Option<(File, u64)>,
    /// Time of the last record in nanoseconds.
    last: i128,
    /// Number of records that could not be written.
    lost: u64,
    /// Streams whose last line has no end yet.
    unfinished: BTreeSet<Stream>,
}

impl Log {
    fn new(path: PathBuf, limits: LogLimits) -> Self {
        let last = last_time(&path).unwrap_or_default();
        Self {
            path,
            limits,
            file: None,
            last,
            lost: 0,
            unfinished: BTreeSet::new(),
        }
    }

    fn stamp(&mut self) -> String {
        let now = OffsetDateTime::now_utc().unix_timestamp_nanos();
        let next = self.last + 1;
        self.last = if now >= next || next - now > i128::from(MAX_DRIFT) {
            now
        } else {
            next
        };
        let at = OffsetDateTime::from_unix_timestamp_nanos(self.last)
            .unwrap_or(OffsetDateTime::UNIX_EPOCH);
        let date = at.date();
        let nanos = at.nanosecond();
        format!(
            "{date}T{:02}:{:02}:{:02}.{nanos:09}Z",
            at.hour(),
            at.minute(),
            at.second()
        )
    }

    /// Writes a chunk as records; an incomplete line becomes a partial record.
    fn take(&mut self, stream: Stream, chunk: &[u8]) {
        if self.limits.keeps_nothing() {
            return;
        }
        let mut rest = chunk;
        while !rest.is_empty() {
            let end = rest
                .iter()
                .take(MAX_LINE + 1)
                .position(|byte| *byte == b'\n');
            let (text, after, full) = match end {
                Some(end) => (rest.get(..end), rest.get(end + 1..), true),
                None => (
                    rest.get(..rest.len().min(MAX_LINE)),
                    rest.get(rest.len().min(MAX_LINE)..),
                    false,
                ),
            };
            self.record(stream, full, text.unwrap_or_default());
            rest = after.unwrap_or_default();
        }
        if chunk.ends_with(b"\n") {
            self.unfinished.remove(&stream);
        } else {
            self.unfinished.insert(stream);
        }
    }

    /// Ends the lines of an exited process, so that those of its next run are not joined to them.
    fn finish(&mut self) {
        for stream in std::mem::take(&mut self.unfinished) {
            self.record(stream, false, b"");
        }
    }

    fn record(&mut self, stream: Stream, full: bool, text: &[u8]) {
        let tag = if full { 'F' } else { 'P' };
        let mut record = format!("{} {} {tag} ", self.stamp(), stream.as_str()).into_bytes();
        record.extend_from_slice(text);
        record.push(b'\n');
        if let Err(error) = self.append(&record) {
            self.file = None;
            self.lost += 1;
            if self.lost.is_power_of_two() {
                tracing::error!(path = %self.path.display(), lost = self.lost, %error, "log records dropped");
            }
        }
    }

    fn append(&mut self, record: &[u8]) -> io::Result<()> {
        if self.lost > 0 {
            let note = format!(
                "\n{} stderr F wsw: {} log records were lost\n",
                self.stamp(),
                self.lost
            );
            self.write(note.as_bytes())?;
            self.lost = 0;
        }
        let length = self.open()?;
        if length > 0 && length + record.len() as u64 > self.limits.max_size {
            self.rotate()?;
        }
        self.write(record)
    }

    fn open(&mut self) -> io::Result<u64> {
        if let Some((_, length)) = &self.file {
            return Ok(*length);
        }
        let file = OpenOptions::new()
            .append(true)
            .create(true)
            .mode(0o600)
            .custom_flags(libc::O_NOFOLLOW)
            .open(&self.path)?;
        let length = file.metadata()?.len();
        self.file = Some((file, length));
        Ok(length)
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.open()?;
        if let Some((file, length)) = &mut self.file {
            file.write_all(bytes)?;
            *length += bytes.len() as u64;
        }
        Ok(())
    }

    fn rotate(&mut self) -> io::Result<()> {
        self.file = None;
        let name = self
            .path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        let older = |number| self.path.with_file_name(older_name(&name, number));
        if self.limits.max_files <= 1 {
            return files::remove(&self.path);
        }
        let moved = |from: &Path, to: &Path| match std::fs::rename(from, to) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        };
        for number in (1..self.limits.max_files - 1).rev() {
            moved(&older(number), &older(number + 1))?;
        }
        moved(&self.path, &older(1))
    }
}

/// Time of the last record that a previous daemon process wrote.
fn last_time(path: &Path) -> Option<i128> {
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
        .map(OffsetDateTime::unix_timestamp_nanos)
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
    /// The process has ended: its output ends once nobody else has the FIFO open for writing.
    ended: CancellationToken,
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
                let mut log = log.lock().unwrap_or_else(PoisonError::into_inner);
                log.lost += dropped;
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

    /// Subscribes to the output from now on; the receiver ends with the container's output.
    pub(crate) fn subscribe(&self) -> mpsc::Receiver<(Stream, Bytes)> {
        self.broadcast.subscribe()
    }

    /// Lets the readers end once the shim has closed the FIFOs of an ended process, and returns them.
    /// All of the output is written when they have ended.
    pub(crate) fn end(&self) -> TaskTracker {
        self.signals.ended.cancel();
        self.readers.clone()
    }

    /// Writes what is left in the FIFOs and ends the readers.
    pub(crate) async fn finish(self) {
        self.signals.over.cancel();
        self.readers.wait().await;
        let log = self.log;
        let finish = move || log.lock().unwrap_or_else(PoisonError::into_inner).finish();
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

async fn read(mut pipe: Receiver, path: PathBuf, sinks: Sinks, signals: Signals) {
    let stream = sinks.stream;
    let mut chunk = vec![0_u8; CHUNK];
    let (mut is_ending, mut last) = (false, false);
    loop {
        // At the end the pipe is read directly: tokio may not have noticed yet that it is readable.
        let read = if last {
            rustix::io::read(&pipe, &mut chunk).map_err(io::Error::from)
        } else {
            pipe.try_read(&mut chunk)
        };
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
                    () = signals.ended.cancelled(), if !is_ending => {
                        is_ending = true;
                        // The old descriptor is also one for writing. It is closed after the new one
                        // is open, so nothing is lost.
                        if let Ok(reader) = PipeOptions::new().open_receiver(&path) {
                            pipe = reader;
                        }
                    }
                }
                continue;
            }
            Err(error) => return tracing::warn!(%error, "cannot read container output"),
        };
        if let Some(buffer) = &sinks.buffer {
            let bytes = chunk.get(..read).unwrap_or_default();
            buffer.push(stream, bytes);
            sinks.broadcast.send(stream, bytes).await;
            // A container may write without a pause.
            tokio::task::yield_now().await;
            continue;
        }
        let whole = std::mem::take(&mut chunk);
        let sink = sinks.log.clone();
        let written = tokio::task::spawn_blocking(move || {
            sink.lock()
                .unwrap_or_else(PoisonError::into_inner)
                .take(stream, whole.get(..read).unwrap_or_default());
            whole
        });
        match written.await {
            Ok(back) => {
                sinks
                    .broadcast
                    .send(stream, back.get(..read).unwrap_or_default())
                    .await;
                chunk = back;
            }
            Err(_) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(path: &Path) -> Vec<String> {
        let text = std::fs::read_to_string(path).unwrap();
        text.lines()
            .map(|line| line.get(HEAD + 1..).unwrap().to_owned())
            .collect()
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
