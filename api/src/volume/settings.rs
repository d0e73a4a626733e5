//! The labels `wsw.volume.*`, which a mount, its service or the swarm can have.
//!
//! Owns: their meaning. The most specific place counts.
//! Invariant: a stored value that is not valid counts as unset, because earlier versions accepted any.

use crate::automation::Schedule;
use crate::error::{Error, Result};
use crate::labels::{
    self, BACKUP, BACKUP_BEFORE, BACKUP_CHECK, BACKUP_KEEP, BACKUP_PAUSE, BACKUP_SECRET, BACKUP_TO,
    BACKUP_ZONE, FAILOVER, Labels, MOVE, SCOPE, STANDBY, STANDBY_APART, STANDBY_PAUSE,
    VOLUME_PREFIX,
};
use crate::time::{Nanos, SECOND};
use crate::values::duration;

/// A volume with this schedule does not follow the swarm's. A swarm with it follows none at all.
pub const OFF: &str = "off";

const DEFAULT_PAUSE: Nanos = 2 * SECOND;
/// Shortest interval of a standby's snapshots.
const MIN_INTERVAL: Nanos = SECOND;
/// Least time by which the window of a failover exceeds that interval: for a pass, and for
/// [`super::lease::LEASE_MARGIN`].
const MIN_SLACK: Nanos = 10 * SECOND;
/// Length of a value that is copied into a claim.
const MAX_VALUE: usize = 4_096;

/// Checks the labels of a service or mount, and returns warnings of unknown ones, which version 0.2.0 has
/// accepted.
pub fn review(labels: &Labels) -> Result<Vec<String>> {
    let own = labels
        .clone()
        .into_iter()
        .filter(|(name, _)| name.starts_with(VOLUME_PREFIX));
    let (known, unknown): (Labels, Labels) =
        own.partition(|(name, _)| labels::find(name).is_some());
    check(&known)?;
    let warning =
        |name| format!("label {name} is unknown and has no effect; remove it or correct its name");
    Ok(unknown.into_keys().map(warning).collect())
}

/// Refuses unknown labels of the prefix, and values that are not valid.
pub fn check(labels: &Labels) -> Result<()> {
    for (name, value) in labels
        .iter()
        .filter(|(name, _)| name.starts_with(VOLUME_PREFIX))
    {
        let refused = |why: &str| labels::refused(name, why);
        if value.len() > MAX_VALUE {
            return Err(refused(&format!("use at most {MAX_VALUE} bytes")));
        }
        let schedule =
            |cron, zone| Schedule::parse(cron, zone).map_err(|error| refused(why(&error)));
        match name.as_str() {
            BACKUP if value != OFF => drop(schedule(value, None)?),
            BACKUP_ZONE => drop(schedule("@daily", Some(value))?),
            BACKUP_TO => check_destination(value).map_err(refused)?,
            BACKUP_KEEP if keep(value).is_none() => return Err(labels::invalid(name, value)),
            BACKUP_PAUSE if duration(value).is_none() => return Err(labels::invalid(name, value)),
            STANDBY if value != OFF && interval(value).is_none() => {
                return Err(labels::invalid(name, value));
            }
            STANDBY_PAUSE if pause(value).is_none() => return Err(labels::invalid(name, value)),
            STANDBY_APART if node_label(value).is_none() => {
                return Err(labels::invalid(name, value));
            }
            FAILOVER if value != OFF && duration(value).is_none() => {
                return Err(labels::invalid(name, value));
            }
            _ if labels::find(name).is_some() => labels::check_value(name, value)?,
            _ => {
                return Err(refused(&format!(
                    "unknown label of the reserved prefix {VOLUME_PREFIX:?}; remove it or correct its name"
                )));
            }
        }
    }
    Ok(())
}

/// Checks the place of repositories. The error does not quote it: it may contain a password.
pub fn check_destination(to: &str) -> Result<(), &'static str> {
    let is_known = ["/", "s3:", "sftp:", "rest:"]
        .iter()
        .any(|kind| to.starts_with(kind));
    if !is_known || to.len() > MAX_VALUE || to.contains(char::is_control) {
        return Err("use an absolute path, s3:URL, sftp:HOST:PATH or rest:URL");
    }
    let authority = to
        .split_once("://")
        .and_then(|(_, rest)| rest.split('/').next());
    match authority.and_then(|authority| authority.rsplit_once('@')) {
        Some((user, _)) if user.contains(':') => Err("put the password into the secret"),
        _ => Ok(()),
    }
}

/// Converts a list such as `7d,4w` to options of `restic forget`.
fn keep(list: &str) -> Option<Vec<String>> {
    let option = |rule: &str| {
        let rule = rule.trim();
        let digits = rule.trim_end_matches(|c: char| c.is_ascii_alphabetic());
        let period = match rule.strip_prefix(digits)? {
            "" => "last",
            "h" => "hourly",
            "d" => "daily",
            "w" => "weekly",
            "m" => "monthly",
            "y" => "yearly",
            _ => return None,
        };
        let count: std::num::NonZeroU16 = digits.parse().ok()?;
        Some(format!("--keep-{period}={count}"))
    };
    list.split(',').map(option).collect()
}

/// Settings for the backups of one volume.
#[derive(Debug, Clone)]
pub struct BackupSettings<'a> {
    pub schedule: Option<Schedule>,
    pub to: Option<&'a str>,
    pub secret: Option<&'a str>,
    /// Options of `restic forget`.
    pub keep: Vec<String>,
    pub before: Option<&'a str>,
    pub pause: Nanos,
    /// No label limits the pause.
    pub may_pause_longer: bool,
    /// The schedule is [`OFF`].
    pub is_off: bool,
    /// Repository and secret are the swarm's.
    pub is_shared: bool,
}

impl<'a> BackupSettings<'a> {
    /// Reads the labels; `places` as in [`is_per_node`].
    pub fn read(places: &[&'a Labels]) -> Self {
        let get =
            |name| first(name, places.iter().copied()).filter(|value| value.len() <= MAX_VALUE);
        Self {
            schedule: get(BACKUP).and_then(|cron| Schedule::parse(cron, get(BACKUP_ZONE)).ok()),
            to: get(BACKUP_TO).filter(|to| check_destination(to).is_ok()),
            secret: get(BACKUP_SECRET),
            keep: get(BACKUP_KEEP).and_then(keep).unwrap_or_default(),
            before: get(BACKUP_BEFORE).filter(|command| !command.is_empty()),
            pause: get(BACKUP_PAUSE)
                .and_then(duration)
                .unwrap_or(DEFAULT_PAUSE),
            may_pause_longer: get(BACKUP_PAUSE).is_none(),
            is_off: get(BACKUP) == Some(OFF),
            is_shared: false,
        }
    }

    /// Takes the swarm's repository, unless there is an own one. That keeps its own rule for old
    /// snapshots, too: the swarm's would remove what a user meant to keep.
    #[must_use]
    pub fn or_repository_of(mut self, swarm: &Self) -> Self {
        if self.to.is_none() && swarm.to.is_some() {
            (self.to, self.secret, self.is_shared) = (swarm.to, swarm.secret, true);
            if self.keep.is_empty() {
                self.keep.clone_from(&swarm.keep);
            }
        }
        self
    }

    /// Takes what is not set from the swarm's settings.
    #[must_use]
    pub fn within(mut self, swarm: &Self) -> Self {
        if swarm.is_off {
            self.schedule = None;
        } else if self.schedule.is_none() && !self.is_off && swarm.to.is_some() {
            self.schedule.clone_from(&swarm.schedule);
        }
        self.or_repository_of(swarm)
    }
}

/// Settings for the standby of one volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StandbySettings<'a> {
    pub interval: Nanos,
    pub pause: Nanos,
    /// Time whose writes a failover may lose; none if only a person promotes.
    pub window: Option<Nanos>,
    /// Label of nodes in which home and standby differ.
    pub apart: Option<&'a str>,
}

impl<'a> StandbySettings<'a> {
    /// Reads the labels; `places` as in [`is_per_node`]. None without a standby.
    pub fn read(places: &[&'a Labels]) -> Option<Self> {
        let get = |name| first(name, places.iter().copied());
        Some(Self {
            interval: get(STANDBY).and_then(interval)?,
            pause: get(STANDBY_PAUSE).and_then(pause).unwrap_or(DEFAULT_PAUSE),
            window: get(FAILOVER).and_then(duration),
            apart: get(STANDBY_APART).and_then(node_label),
        })
    }

    /// Refuses labels that contradict each other.
    pub fn check(places: &[&'a Labels]) -> Result<()> {
        let get = |name| first(name, places.iter().copied());
        let Some(own) = Self::read(places) else {
            let mut others = [FAILOVER, STANDBY_APART, STANDBY_PAUSE].into_iter();
            let unused =
                others.find(|name| get(STANDBY).is_none() && get(name).is_some_and(|it| it != OFF));
            let refused = |name| Err(labels::refused(name, format!("also set {STANDBY}")));
            return unused.map_or(Ok(()), refused);
        };
        let least = own.interval.saturating_add(MIN_SLACK);
        match own.window {
            Some(window) if (1..least).contains(&window) => Err(labels::refused(
                FAILOVER,
                format!(
                    "use at least {}s, which is {}s more than {STANDBY}",
                    least.div_ceil(SECOND),
                    MIN_SLACK / SECOND
                ),
            )),
            _ => Ok(()),
        }
    }

    /// Returns settings that satisfy both, for volumes that share their snapshots.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            interval: self.interval.min(other.interval),
            pause: self.pause.max(other.pause),
            window: self.window.into_iter().chain(other.window).min(),
            apart: self.apart.or(other.apart),
        }
    }
}

fn interval(value: &str) -> Option<Nanos> {
    duration(value).filter(|interval| *interval >= MIN_INTERVAL)
}

fn pause(value: &str) -> Option<Nanos> {
    duration(value).filter(|pause| *pause > 0)
}

fn node_label(value: &str) -> Option<&str> {
    (value.strip_prefix("node.labels.")).filter(|name| !name.is_empty() && !name.contains('='))
}

/// Reads the schedule of [`BACKUP_CHECK`] from the labels of a swarm.
pub fn check_schedule(labels: &Labels) -> Result<Option<Schedule>> {
    let zone = labels.get(BACKUP_ZONE).map(String::as_str);
    let cron = labels.get(BACKUP_CHECK).filter(|cron| *cron != OFF);
    let parsed = cron.map(|cron| Schedule::parse(cron, zone)).transpose();
    parsed.map_err(|error| Error::invalid(format!("label {BACKUP_CHECK}: {}", why(&error))))
}

/// The error of a schedule, without the label of jobs at its beginning.
fn why(error: &Error) -> &str {
    (error.message.split_once(": ")).map_or(&error.message, |(_, why)| why)
}

/// True for the scope `node`. `places` are the labels of a volume and its surroundings, the most
/// specific first.
pub fn is_per_node<'a>(places: impl IntoIterator<Item = &'a Labels>) -> bool {
    first(SCOPE, places) == Some("node")
}

/// True if the scope `cluster` is set by name, as `wsw deploy` does: then all replicas share one copy.
/// `places` as in [`is_per_node`].
pub fn has_one_home<'a>(places: impl IntoIterator<Item = &'a Labels>) -> bool {
    first(SCOPE, places) == Some("cluster")
}

/// True if two versions of a task may write to the volume at once; `places` as in [`is_per_node`].
pub fn has_many_writers<'a>(places: impl IntoIterator<Item = &'a Labels>) -> bool {
    first(labels::WRITERS, places) == Some("many")
}

/// Refuses the labels of a volume itself that only count in a service.
pub fn check_of_volume(own: &Labels) -> Result<()> {
    let is_setting =
        |name: &&String| labels::group(name) == Some(labels::Group::Volume) && *name != SCOPE;
    match own.keys().find(is_setting) {
        Some(name) => Err(labels::refused(
            name,
            "it has no effect on a volume that is created by itself; give it to the service or its mount, or deploy the project with wsw deploy",
        )),
        None => Ok(()),
    }
}

/// True if a drain moves the volume; `places` as in [`is_per_node`].
pub fn moves_on_drain<'a>(places: impl IntoIterator<Item = &'a Labels>) -> bool {
    first(MOVE, places) == Some("drain")
}

fn first<'a>(name: &str, places: impl IntoIterator<Item = &'a Labels>) -> Option<&'a str> {
    let mut values = places.into_iter().filter_map(|labels| labels.get(name));
    values.next().map(String::as_str)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(name: &str, value: &str) -> Labels {
        [(name.to_owned(), value.to_owned())].into()
    }

    #[test]
    fn the_most_specific_label_counts() {
        let (none, node, cluster) = (Labels::new(), one(SCOPE, "node"), one(SCOPE, "cluster"));
        assert!(is_per_node([&none, &node]));
        assert!(!is_per_node([&cluster, &node]));
        assert!(!is_per_node([&none, &one(SCOPE, "nodes")]));
    }

    #[test]
    fn retention_becomes_options_of_restic() {
        let labels = one(BACKUP_KEEP, "3, 7d,4w");
        let options = ["--keep-last=3", "--keep-daily=7", "--keep-weekly=4"];
        assert_eq!(BackupSettings::read(&[&labels]).keep, options);
    }

    #[test]
    fn errors_name_the_label() {
        assert_eq!(check(&one("wsw.volumes", "x")), Ok(()));
        for (name, value, wanted) in [
            (SCOPE, "local", "use cluster or node"),
            ("wsw.volume.scop", "node", "unknown label"),
            (BACKUP, "61 * * * *", "61"),
            (BACKUP_ZONE, "Mars", "time zone"),
            (BACKUP_TO, "backups", "absolute path"),
            (BACKUP_TO, "rest:https://me:word@host/", "into the secret"),
            (BACKUP_KEEP, "0d", "7d"),
            (BACKUP_KEEP, "7 days", "7d"),
            (BACKUP_PAUSE, "soon", "soon"),
            (STANDBY, "100ms", "at least 1s"),
            (STANDBY_PAUSE, "0", "above 0"),
            (STANDBY_APART, "rack", "node.labels.rack"),
            (FAILOVER, "true", "60s"),
        ] {
            let error = check(&one(name, value)).unwrap_err().message;
            assert!(error.contains(name) && error.contains(wanted), "{error}");
        }
    }
}
