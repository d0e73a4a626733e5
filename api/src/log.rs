//! Format of task logs on disk: CRI's (`<RFC 3339 with nanoseconds> <stdout|stderr> <F|P>
//! <text>\n`).
//!
//! Owns: the tags, the file names, the limits and the supported part of Docker's log drivers. The
//! Wasm shim writes the logs of its tasks, the worker those of containers; only the worker reads
//! them. `<task>.log` is the current file, `.log.1`, `.log.2`, … are older ones. `P` marks a piece
//! of a line longer than [`MAX_LINE`]; the line ends with the next `F`, or without a newline at a
//! `P` without text, which follows the last output of a process.
//! Invariant: the times of one log strictly increase, so the first record of a file ([`HEAD`])
//! identifies it among all files of the log: rotation changes names, and inodes are reused. (After
//! a clock was set back by more than [`MAX_DRIFT`], times start again from the new clock.)

mod receiver;

pub use receiver::{Address, Compression, Format, REMOTE_DRIVERS, Receiver, SyslogStyle, Tls};

use crate::error::{Error, Result};
use crate::id::{NodeId, ServiceId, TaskId};
use crate::spec::LogDriver;
use crate::time::{Nanos, Time};
use crate::values;
use serde::{Deserialize, Serialize};

/// Longest piece of a line in one record: 16 KiB, as in Docker's json-file driver.
pub const MAX_LINE: usize = 16 * 1024;

/// Maximum number of files of one task: readers try each of these names, and a service may have
/// thousands of tasks. Docker has no limit; stack files use 3 to 10.
pub const MAX_LOG_FILES: u32 = 100;

/// Length of a file's first bytes that identify it: the time of its first record, written with all
/// its digits.
pub const HEAD: usize = 30;

/// Largest step back of the clock that is hidden: records continue from the last record's time
/// instead.
pub const MAX_DRIFT: Nanos = 1_000_000_000;

/// Docker's size of the buffer of `mode=non-blocking`.
const DEFAULT_BUFFER: u32 = 1_000_000;
/// Largest such buffer: it is memory of the daemon, for each task.
const MAX_BUFFER: u32 = 1 << 30;

/// Name of a rotated file: the higher the number, the older.
pub fn older_name(current: &str, number: u32) -> String {
    format!("{current}.{number}")
}

/// Limits of one task's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogLimits {
    /// Maximum bytes of one file.
    pub max_size: u64,
    /// Maximum number of files, the current one included; zero when nothing is kept.
    pub max_files: u32,
    /// Bytes that may wait for the disk, beyond which output is dropped. Zero: the task waits.
    pub buffer: u32,
}

impl LogLimits {
    /// Limits of the driver `none`.
    pub const NOTHING: Self = Self {
        max_size: 1,
        max_files: 0,
        buffer: 0,
    };

    /// True when lines are discarded.
    pub const fn keeps_nothing(self) -> bool {
        self.max_files == 0
    }
}

impl Default for LogLimits {
    /// Default of 20 MiB. Docker's `json-file` has no limit, its `local` 100 MB: a node may have
    /// thousands of tasks.
    fn default() -> Self {
        Self {
            max_size: 10 << 20,
            max_files: 2,
            buffer: 0,
        }
    }
}

/// Settings that result from a service's log driver.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Driver {
    pub limits: LogLimits,
    /// Container labels and variables that `logs --details` shows.
    pub labels: Vec<String>,
    pub env: Vec<String>,
    /// Regular expressions for the names of further ones; empty for none.
    pub labels_regex: String,
    pub env_regex: String,
    /// Template of the detail `tag`; empty for none.
    pub tag: String,
    /// Gets a copy of the lines.
    pub receiver: Option<Receiver>,
}

/// Docker's limits for the driver `local`, and for the cache of drivers with a receiver.
const LOCAL_LIMITS: LogLimits = LogLimits {
    max_size: 20 << 20,
    max_files: 5,
    buffer: 0,
};

/// Reads a service's log driver. All but `none` write files in this module's format.
pub fn driver(given: Option<&LogDriver>) -> Result<Driver> {
    let mut driver = Driver::default();
    let Some(given) = given else {
        return Ok(driver);
    };
    let is_json = match given.name.as_str() {
        "none" => {
            return Ok(Driver {
                limits: LogLimits::NOTHING,
                ..driver
            });
        }
        "" | "json-file" => true,
        "local" => {
            driver.limits = LOCAL_LIMITS;
            false
        }
        name if REMOTE_DRIVERS.contains(&name) => {
            driver.limits = LOCAL_LIMITS;
            false
        }
        other => {
            return Err(Error::unimplemented(format!(
                "LogDriver.Name: log driver {other:?} is not supported; use json-file, local, none, journald, syslog, fluentd, gelf or loki"
            )));
        }
    };
    // As in Docker, `max-size` without `max-file` means one file.
    if is_json && given.options.contains_key("max-size") {
        driver.limits.max_files = 1;
    }
    if given
        .options
        .get("mode")
        .is_some_and(|mode| mode == "non-blocking")
    {
        driver.limits.buffer = DEFAULT_BUFFER;
    }
    let mut options = given.options.clone();
    driver.receiver = receiver::take(&given.name, &mut options)?;
    for (name, value) in &options {
        option(&mut driver, &given.name, name, value)?;
    }
    Ok(driver)
}

fn option(driver: &mut Driver, kind: &str, name: &str, value: &str) -> Result<()> {
    let has_details = kind != "local";
    let cached = name
        .strip_prefix("cache-")
        .filter(|it| it.starts_with("max-"));
    match cached.filter(|_| driver.receiver.is_some()).unwrap_or(name) {
        "max-size" => {
            driver.limits.max_size =
                size(value).ok_or_else(|| wrong(name, value, "a positive size such as 10m"))?
        }
        "max-file" => {
            let number = value
                .parse()
                .ok()
                .filter(|number| (1..=MAX_LOG_FILES).contains(number));
            driver.limits.max_files = number.ok_or_else(|| {
                wrong(name, value, &format!("a number from 1 to {MAX_LOG_FILES}"))
            })?;
        }
        // Rotated files are not compressed: the limit holds either way, and reading from the end
        // stays cheap.
        "compress" if values::boolean(value).is_some() => {}
        "compress" => return Err(wrong(name, value, "true or false")),
        "mode" if matches!(value, "" | "blocking" | "non-blocking") => {}
        "mode" => return Err(wrong(name, value, "blocking or non-blocking")),
        "max-buffer-size" if driver.limits.buffer == 0 => {
            return Err(wrong(name, value, "it with mode=non-blocking only"));
        }
        "max-buffer-size" => {
            let bytes = size(value).and_then(|bytes| u32::try_from(bytes).ok());
            let bytes = bytes.filter(|bytes| *bytes <= MAX_BUFFER);
            driver.limits.buffer = bytes.ok_or_else(|| wrong(name, value, "a size up to 1g"))?;
        }
        // Docker has a cache only for drivers whose logs it cannot read.
        "cache-disabled" | "cache-max-size" | "cache-max-file" | "cache-compress" => {}
        "tag" if has_details => value.clone_into(&mut driver.tag),
        "labels-regex" if has_details => value.clone_into(&mut driver.labels_regex),
        "env-regex" if has_details => value.clone_into(&mut driver.env_regex),
        "labels" if has_details => driver.labels = list(value),
        "env" if has_details => driver.env = list(value),
        _ if driver.receiver.is_some() => {
            return Err(Error::invalid(format!(
                "LogDriver.Options: unknown log opt '{name}' for {kind} log driver"
            )));
        }
        _ => {
            let (kind, all) = if has_details {
                (
                    "json-file",
                    "max-size, max-file, compress, mode, max-buffer-size, tag, labels, labels-regex, env, env-regex",
                )
            } else {
                (
                    "local",
                    "max-size, max-file, compress, mode, max-buffer-size",
                )
            };
            return Err(Error::invalid(format!(
                "LogDriver.Options: unknown log opt '{name}' for {kind} log driver; use {all}"
            )));
        }
    }
    Ok(())
}

fn list(value: &str) -> Vec<String> {
    value
        .split(',')
        .filter(|word| !word.is_empty())
        .map(str::to_owned)
        .collect()
}

fn wrong(name: &str, value: &str, want: &str) -> Error {
    Error::invalid(format!(
        "LogDriver.Options: {name}: {value:?} is not valid; use {want}"
    ))
}

fn size(text: &str) -> Option<u64> {
    values::decimal_size(text).filter(|bytes| *bytes > 0)
}

/// Output stream of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Stream {
    Stdout,
    Stderr,
}

impl Stream {
    /// The word in the record.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Stdout => "stdout",
            Self::Stderr => "stderr",
        }
    }
}

/// One line (or piece of one) and its source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    pub time: Time,
    pub stream: Stream,
    pub node: NodeId,
    pub service: ServiceId,
    pub task: TaskId,
    /// Text, with its newline when the line is complete.
    pub text: Vec<u8>,
}

/// Selection of log lines.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Query {
    pub follow: bool,
    pub stdout: bool,
    pub stderr: bool,
    /// Number of last lines of each task; none for all.
    pub tail: Option<u64>,
    pub since: Option<Time>,
    pub until: Option<Time>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given(name: &str, options: &[(&str, &str)]) -> Result<Driver> {
        let options = options
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        driver(Some(&LogDriver {
            name: name.to_owned(),
            options,
        }))
    }

    #[test]
    fn parses_limits_of_log_drivers() {
        let read = |name, options: &[(&str, &str)]| {
            given(name, options).map(|driver| (driver.limits.max_size, driver.limits.max_files))
        };
        assert_eq!(driver(None).unwrap().limits, LogLimits::default());
        assert_eq!(read("json-file", &[]).unwrap(), (10 << 20, 2));
        assert_eq!(
            read("json-file", &[("max-size", "10m")]).unwrap(),
            (10_000_000, 1)
        );
        assert_eq!(
            read("json-file", &[("max-file", "5")]).unwrap(),
            (10 << 20, 5)
        );
        assert_eq!(
            read(
                "json-file",
                &[
                    ("max-size", "1.5 GB"),
                    ("max-file", "3"),
                    ("compress", "true")
                ]
            )
            .unwrap(),
            (1_500_000_000, 3)
        );
        assert_eq!(read("local", &[]).unwrap(), (20 << 20, 5));
        assert_eq!(
            read(
                "local",
                &[
                    ("max-size", "1KiB"),
                    ("compress", "false"),
                    ("max-file", "100")
                ]
            )
            .unwrap(),
            (1_000, 100)
        );
        assert_eq!(
            read("", &[("max-size", "512"), ("mode", "blocking")]).unwrap(),
            (512, 1)
        );
        assert!(
            given("none", &[("anything", "goes")])
                .unwrap()
                .limits
                .keeps_nothing()
        );
        let details = given(
            "json-file",
            &[("labels", "tier,com.example.team"), ("env", "A,,B")],
        )
        .unwrap();
        assert_eq!(
            (details.labels, details.env),
            (
                vec!["tier".to_owned(), "com.example.team".to_owned()],
                vec!["A".to_owned(), "B".to_owned()]
            )
        );
    }

    #[test]
    fn refuses_unsupported_options_by_name() {
        for (name, option, value, message) in [
            (
                "splunk",
                "x",
                "y",
                "\"splunk\" is not supported; use json-file, local, none, journald, syslog, fluentd, gelf or loki",
            ),
            ("json-file", "max-size", "0", "max-size: \"0\""),
            (
                "local",
                "max-file",
                "0",
                "max-file: \"0\" is not valid; use a number from 1 to 100",
            ),
            ("local", "max-file", "101", "max-file"),
            ("local", "compress", "maybe", "compress"),
            ("json-file", "mode", "fast", "mode"),
            ("local", "max-buffer-size", "1m", "with mode=non-blocking"),
            (
                "json-file",
                "colour",
                "a",
                "unknown log opt 'colour' for json-file log driver; use max-size",
            ),
            (
                "local",
                "labels",
                "a",
                "unknown log opt 'labels' for local log driver; use max-size",
            ),
        ] {
            let error = given(name, &[(option, value)]).unwrap_err();
            assert!(error.message.contains(message), "{error}");
        }
    }
}
