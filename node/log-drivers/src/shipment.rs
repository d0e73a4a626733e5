//! The log of one task on its way to a receiver: its file in `logs/unsent`, and the reading of its
//! lines. All methods block.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use wsw_api::log::{self, Address, MAX_LOG_FILES, Query, Receiver};
use wsw_api::spec::LogDriver;
use wsw_api::{TaskId, Time};
use wsw_archive::files;
use wsw_worker::logs::paths::{self, REMOVED, SHIPMENT, UNSENT};
use wsw_worker::logs::record::LogLine;
use wsw_worker::logs::source::Source;

/// Size of a shipment's file, whose attributes are variables and labels of a spec.
const LARGEST_FILE: u64 = 1 << 20;
/// Bytes of a log that are read at a time.
const CHUNK: usize = 256 << 10;
/// A log that has been silent is looked at after this share of its silence…
const IDLE_SHARE: u32 = 10;
/// … or after this time.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// What a receiver learns about the source of a line.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Origin {
    /// The container's id, with all digits.
    pub id: String,
    pub name: String,
    pub tag: String,
    pub image: String,
    pub image_id: String,
    pub command: String,
    pub created: Time,
    /// Labels and variables that the options select.
    pub attributes: BTreeMap<String, String>,
    /// Labels for Loki.
    pub labels: BTreeMap<String, String>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Stored {
    driver: LogDriver,
    origin: Origin,
    /// The receiver has all lines up to this time.
    sent: Time,
    /// File in memory with the receiver's URL, whose password comes from a secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    url_file: Option<PathBuf>,
}

#[derive(Debug)]
pub(crate) struct Shipment {
    pub task: TaskId,
    pub receiver: Receiver,
    stored: Stored,
    logs: PathBuf,
    source: Option<Source>,
    /// All lines up to this time were read.
    position: Time,
    /// Lines up to the position are passed over, until the first later one.
    is_catching_up: bool,
    is_removed: bool,
    is_read: bool,
    heard_at: Instant,
    next_look: Instant,
}

impl Shipment {
    fn new(logs: &Path, task: TaskId, stored: Stored) -> Option<Self> {
        let mut receiver = log::driver(Some(&stored.driver)).ok()?.receiver?;
        if let Some(file) = &stored.url_file {
            let url = files::read_bounded(file, LARGEST_FILE).ok()?;
            receiver.address = Address::Http(String::from_utf8(url).ok()?);
        }
        Some(Self {
            task,
            receiver,
            logs: logs.to_owned(),
            source: None,
            position: stored.sent,
            stored,
            is_catching_up: true,
            is_removed: false,
            is_read: false,
            heard_at: Instant::now(),
            next_look: Instant::now(),
        })
    }

    pub fn create(
        logs: &Path,
        task: TaskId,
        driver: LogDriver,
        origin: Origin,
        url_file: Option<PathBuf>,
    ) -> io::Result<Self> {
        files::directory(&logs.join(UNSENT), 0o700).map_err(io::Error::other)?;
        let sent = Time::default();
        let new = Self::new(
            logs,
            task,
            Stored {
                driver,
                origin,
                sent,
                url_file,
            },
        );
        let new = new.ok_or_else(|| io::Error::other("the driver has no receiver"))?;
        new.store().map(|()| new)
    }

    pub fn load_all(logs: &Path) -> Vec<Self> {
        let directory = logs.join(UNSENT);
        files::sweep_temporary(&directory);
        let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
        let paths = entries
            .map(|it| it.path())
            .filter(|it| it.extension() == Some(SHIPMENT.as_ref()));
        let load = |path: &Path| {
            let stored = serde_json::from_slice(&files::read_bounded(path, LARGEST_FILE).ok()?);
            Self::new(
                logs,
                path.file_stem()?.to_str()?.parse().ok()?,
                stored.ok()?,
            )
        };
        let loaded = paths.filter_map(|path| {
            load(&path).or_else(|| {
                tracing::warn!(path = %path.display(), "this log is not sent any more: its file is damaged, or a reboot has taken its password");
                remove(&path);
                None
            })
        });
        loaded.collect()
    }

    pub fn origin(&self) -> &Origin {
        &self.stored.origin
    }

    fn path(&self, extension: &str) -> PathBuf {
        self.logs
            .join(UNSENT)
            .join(format!("{}.{extension}", self.task))
    }

    fn store(&self) -> io::Result<()> {
        files::write_unsynced(&self.path(SHIPMENT), &serde_json::to_vec(&self.stored)?)
    }

    /// Returns the next lines, and the position after them.
    pub fn read(&mut self) -> io::Result<(Vec<LogLine>, Time)> {
        let now = Instant::now();
        if self.is_read || now < self.next_look {
            return Ok((Vec::new(), self.position));
        }
        // After an error the log is looked at again later.
        self.next_look = now + LONGEST_PAUSE;
        let mut lines = self.next_lines()?;
        if lines.is_empty() && !self.is_removed && self.path(REMOVED).exists() {
            (self.is_removed, self.source, self.is_catching_up) = (true, None, true);
            lines = self.next_lines()?;
        }
        let source = self.source.as_mut();
        let open = source.as_ref().and_then(|it| it.open_since());
        if lines.is_empty() && self.is_removed {
            lines = source.map(Source::rest).unwrap_or_default();
            self.is_read = true;
        }
        if let Some(last) = lines.last() {
            let before_open = open
                .filter(|_| !self.is_read)
                .map(|it| Time(it.0.saturating_sub(1)));
            self.position = before_open.map_or(last.time, |it| it.min(last.time));
            self.heard_at = now;
        }
        self.next_look = now + ((now - self.heard_at) / IDLE_SHARE).min(LONGEST_PAUSE);
        Ok((lines, self.position))
    }

    /// Reads until it has lines, or the log has no more at the moment.
    fn next_lines(&mut self) -> io::Result<Vec<LogLine>> {
        let query = Query {
            since: Some(self.position),
            ..Query::default()
        };
        let path = if self.is_removed {
            self.path("log")
        } else {
            paths::log_path(&self.logs, self.task)
        };
        let source = match &mut self.source {
            Some(source) => source,
            none => none.insert(Source::open(path, &query)?),
        };
        source.follow();
        loop {
            let mut chunk = source.read(CHUNK, &query)?;
            chunk.lines.retain(|line| {
                self.is_catching_up &= line.time <= self.position;
                !self.is_catching_up
            });
            if chunk.bytes == 0 || !chunk.lines.is_empty() {
                return Ok(chunk.lines);
            }
        }
    }

    /// Records that the receiver has the lines up to a position.
    pub fn confirm(&mut self, position: Time) {
        self.stored.sent = position;
        if let Err(error) = self.store() {
            tracing::warn!(task = %self.task, %error, "cannot store the position of a log");
        }
    }

    /// True when its task is removed and all lines were read.
    pub fn is_read(&self) -> bool {
        self.is_read
    }

    /// For the log of a removed task: the time since the removal, and its size.
    pub fn backlog(&self) -> Option<(Duration, u64)> {
        let removed = self.path(REMOVED).metadata().ok()?.modified().ok()?;
        let log = self.path("log");
        let parts = (0..MAX_LOG_FILES).map(|number| wsw_worker::logs::files::path(&log, number));
        let bytes = parts
            .map_while(|path| Some(path.metadata().ok()?.len()))
            .sum();
        Some((removed.elapsed().unwrap_or_default(), bytes))
    }

    pub fn remove(&self) {
        remove(&self.path(SHIPMENT));
        if let Some(Err(error)) = self.stored.url_file.as_deref().map(files::remove) {
            tracing::warn!(task = %self.task, %error, "cannot remove the password of a log that was sent");
        }
    }
}

/// Deletes the files of a shipment.
fn remove(path: &Path) {
    paths::remove_one(&path.with_extension("log"), None);
    if let Err(error) = files::remove(path).and(files::remove(&path.with_extension(REMOVED))) {
        tracing::warn!(path = %path.display(), %error, "cannot remove the files of a log that was sent");
    }
}
