//! Health checks: their settings in services and images, and the container's state derived from
//! probe results and time.
//!
//! Owns: the shapes, Docker's defaults, the merging of a service's check with its image's, the
//! state. Pure: results and times are arguments.
//! Never: runs a probe.

use crate::time::{Nanos, SECOND, Time};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

/// Docker's defaults.
pub const INTERVAL: Nanos = 30 * SECOND;
pub const TIMEOUT: Nanos = 30 * SECOND;
pub const START_INTERVAL: Nanos = 5 * SECOND;
pub const RETRIES: u32 = 3;
/// Number of results that are kept.
pub const MAX_LOG: usize = 5;
/// Bytes of a probe's output that are kept.
pub const MAX_OUTPUT: usize = 4_096;
/// Shorter durations than a millisecond are refused, as Docker does.
pub const MIN_PERIOD: Nanos = SECOND / 1_000;
/// Docker's shell of `CMD-SHELL`, where an image names no other.
const SHELL: [&str; 2] = ["/bin/sh", "-c"];

/// Settings of a check as the user or the image gave them; zero and empty mean "not set".
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthConfig {
    /// `NONE`, or `CMD` and its arguments, or `CMD-SHELL` and a line.
    pub test: Vec<String>,
    pub interval: Nanos,
    pub timeout: Nanos,
    pub start_period: Nanos,
    pub start_interval: Nanos,
    pub retries: u32,
}

/// Complete settings of a check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    /// The command.
    pub args: Vec<String>,
    pub interval: Nanos,
    pub timeout: Nanos,
    pub start_period: Nanos,
    pub start_interval: Nanos,
    pub retries: u32,
}

/// What the check of a Wasm task requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpTarget {
    /// Port of a guest that listens itself.
    pub port: Option<u16>,
    pub path: String,
}

impl HealthConfig {
    /// Reads the command as that of a Wasm task, `[:PORT]/PATH`; none if there is no check.
    pub fn http_target(&self) -> Result<Option<HttpTarget>, String> {
        let parse = |text: &str| {
            let (port, path) = text.split_at(text.find('/')?);
            let port = match port {
                "" => None,
                port => Some(port.strip_prefix(':')?.parse().ok()?),
            };
            let is_valid = path.bytes().all(|byte| byte.is_ascii_graphic());
            let path = path.to_owned();
            is_valid.then_some(HttpTarget { port, path })
        };
        match self.test.as_slice() {
            _ if !self.is_check() => return Ok(None),
            [_, text] => parse(text.trim()),
            _ => None,
        }
        .map(Some)
        .ok_or_else(|| {
            "health check: a Wasm task runs no commands; name an HTTP path in place of one, such as /health or :8080/health".into()
        })
    }

    /// True when it has a command to run.
    pub fn is_check(&self) -> bool {
        self.test.first().is_some_and(|kind| kind != "NONE")
    }

    /// Merges the settings of a container's check: the service's come first, then the image's, then
    /// Docker's defaults.
    pub fn check(own: Option<&Self>, image: Option<&Self>, shell: &[String]) -> Option<Check> {
        let nothing = Self::default();
        let (own, image) = (own.unwrap_or(&nothing), image.unwrap_or(&nothing));
        let test = if own.test.is_empty() {
            &image.test
        } else {
            &own.test
        };
        let (kind, words) = test.split_first()?;
        let args = match kind.as_str() {
            "CMD" => words.to_vec(),
            "CMD-SHELL" if shell.is_empty() => SHELL
                .iter()
                .map(|word| (*word).to_owned())
                .chain(words.iter().cloned())
                .collect(),
            "CMD-SHELL" => shell.iter().chain(words).cloned().collect(),
            // `NONE`; Docker ignores any other word.
            _ => return None,
        };
        let pick = |own: Nanos, image: Nanos, default: Nanos| {
            [own, image]
                .into_iter()
                .find(|value| *value > 0)
                .unwrap_or(default)
        };
        let retries = [own.retries, image.retries]
            .into_iter()
            .find(|value| *value > 0)
            .unwrap_or(RETRIES);
        (!args.is_empty()).then(|| Check {
            args,
            interval: pick(own.interval, image.interval, INTERVAL),
            timeout: pick(own.timeout, image.timeout, TIMEOUT),
            start_period: pick(own.start_period, image.start_period, 0),
            start_interval: pick(own.start_interval, image.start_interval, START_INTERVAL),
            retries,
        })
    }
}

/// Docker's health states.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum State {
    #[default]
    Starting,
    Healthy,
    Unhealthy,
}

impl State {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Healthy => "healthy",
            Self::Unhealthy => "unhealthy",
        }
    }
}

/// Result of one probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Probe {
    pub start: Time,
    pub end: Time,
    /// 0 is healthy; -1 means that the probe could not run or timed out.
    pub code: i32,
    pub output: String,
}

/// Health of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Health {
    pub state: State,
    /// Number of failures since the last success.
    pub failing: u32,
    /// The last [`MAX_LOG`], the newest last.
    pub log: VecDeque<Probe>,
}

impl Health {
    /// Records a result and returns the new state if it changed. During the start period failures
    /// do not count until the first success.
    pub fn take(&mut self, check: &Check, started: Time, probe: Probe) -> Option<State> {
        let before = self.state;
        if probe.code == 0 {
            (self.failing, self.state) = (0, State::Healthy);
        } else if before != State::Starting || probe.start.since(started) >= check.start_period {
            self.failing += 1;
            if self.failing >= check.retries {
                self.state = State::Unhealthy;
            }
        }
        if self.log.len() >= MAX_LOG {
            self.log.pop_front();
        }
        self.log.push_back(probe);
        (self.state != before).then_some(self.state)
    }

    /// Time until the next probe. It never extends past the end of the start period.
    pub fn pause(&self, check: &Check, started: Time, now: Time) -> Nanos {
        let left = check.start_period.saturating_sub(now.since(started));
        match () {
            () if left == 0 => check.interval,
            () if self.state == State::Starting => check.start_interval.min(left),
            () => check.interval.min(left),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(test: &[&str]) -> HealthConfig {
        HealthConfig {
            test: test.iter().map(|word| (*word).to_owned()).collect(),
            ..HealthConfig::default()
        }
    }

    fn at(seconds: u64) -> Time {
        Time(seconds * SECOND)
    }

    fn probe(start: u64, code: i32) -> Probe {
        Probe {
            start: at(start),
            end: at(start + 1),
            code,
            output: String::new(),
        }
    }

    #[test]
    fn service_settings_override_the_image_by_field() {
        let image = HealthConfig {
            interval: 7,
            retries: 2,
            ..config(&["CMD", "true"])
        };
        let check = HealthConfig::check(None, Some(&image), &[]).unwrap();
        assert_eq!(
            (check.args, check.interval, check.timeout, check.retries),
            (vec!["true".to_owned()], 7, TIMEOUT, 2)
        );
        let own = HealthConfig {
            interval: 9,
            ..config(&["CMD-SHELL", "exit 1"])
        };
        let check = HealthConfig::check(Some(&own), Some(&image), &[]).unwrap();
        assert_eq!(
            (check.args.join(" ").as_str(), check.interval, check.retries),
            ("/bin/sh -c exit 1", 9, 2)
        );
        let check =
            HealthConfig::check(Some(&own), None, &["/bin/bash".into(), "-ec".into()]).unwrap();
        assert_eq!(
            (check.args.join(" ").as_str(), check.retries),
            ("/bin/bash -ec exit 1", RETRIES)
        );
        for none in [config(&["NONE"]), config(&["CMD"]), config(&["ODD", "x"])] {
            assert_eq!(
                HealthConfig::check(Some(&none), Some(&image), &[]),
                None,
                "{none:?}"
            );
        }
        assert_eq!(HealthConfig::check(None, None, &[]), None);
        assert!(
            own.is_check() && !config(&["NONE"]).is_check() && !HealthConfig::default().is_check()
        );
    }

    #[test]
    fn consecutive_failures_make_a_container_unhealthy() {
        let check = HealthConfig::check(
            Some(&HealthConfig {
                retries: 2,
                ..config(&["CMD", "x"])
            }),
            None,
            &[],
        )
        .unwrap();
        let mut health = Health::default();
        let mut say = |start, code| health.take(&check, at(0), probe(start, code));
        assert_eq!(
            (say(1, 1), say(2, 0), say(3, 1), say(4, 0)),
            (None, Some(State::Healthy), None, None)
        );
        assert_eq!(
            (say(5, -1), say(6, 3), say(7, 1), say(8, 0)),
            (None, Some(State::Unhealthy), None, Some(State::Healthy))
        );
        assert_eq!(
            health
                .log
                .iter()
                .map(|probe| probe.start)
                .collect::<Vec<_>>(),
            [at(4), at(5), at(6), at(7), at(8)]
        );
    }

    #[test]
    fn failures_in_the_start_period_do_not_count() {
        let second = |n| n * SECOND;
        let own = HealthConfig {
            retries: 1,
            interval: second(10),
            start_interval: second(2),
            start_period: second(25),
            ..config(&["CMD", "x"])
        };
        let check = HealthConfig::check(Some(&own), None, &[]).unwrap();
        let mut health = Health::default();
        assert_eq!(health.pause(&check, at(100), at(100)), second(2));
        assert_eq!(health.take(&check, at(100), probe(124, 1)), None);
        assert_eq!(
            (health.failing, health.pause(&check, at(100), at(124))),
            (0, second(1)),
            "the first probe that counts is not late"
        );
        assert_eq!(health.pause(&check, at(100), at(125)), second(10));
        let mut good = health.clone();
        assert_eq!(
            health.take(&check, at(100), probe(125, 1)),
            Some(State::Unhealthy)
        );
        // After a success each failure counts, also within the period.
        good.take(&check, at(100), probe(101, 0));
        assert_eq!(good.pause(&check, at(100), at(102)), second(10));
        assert_eq!(
            good.take(&check, at(100), probe(103, 1)),
            Some(State::Unhealthy)
        );
    }
}
