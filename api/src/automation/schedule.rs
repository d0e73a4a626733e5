//! Times at which a job runs: the labels `wsw.cron` and `wsw.cron.zone`.
//!
//! Invariant: when the clocks change, a run at a certain hour is neither left out nor repeated: one
//! in the skipped time follows right after the change, one in the repeated time occurs the first
//! time. Schedules that run in each hour go on with the time that really passes.

use super::cron::Cron;
use crate::error::{Error, Result};
use crate::labels::CRON_ZONE;
use crate::time::Time;
use jiff::civil::DateTime;
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{SignedDuration, Timestamp};

/// Changes of the clocks that one search may pass: two a year, for the longest time between two
/// runs, and as many again for zones with more of them.
const MAX_CHANGES: usize = 200;

const MINUTE: SignedDuration = SignedDuration::from_secs(60);
const NANOSECOND: SignedDuration = SignedDuration::from_nanos(1);

/// Schedule of a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Schedule {
    cron: Cron,
    zone: TimeZone,
    /// A run starts although the previous one has not finished.
    pub overlap: bool,
}

impl Schedule {
    /// Parses a cron expression for a time zone (IANA name, default UTC).
    pub fn parse(cron: &str, zone: Option<&str>) -> Result<Self> {
        Ok(Self {
            cron: Cron::parse(cron)?,
            zone: zone.map_or(Ok(TimeZone::UTC), find_zone)?,
            overlap: false,
        })
    }

    /// First run after `time`; none if there is none within the next decades.
    pub fn next_after(&self, time: Time) -> Option<Time> {
        let time = Timestamp::from_nanosecond(i128::from(time.0)).ok()?;
        let mut offset = self.zone.to_offset(time);
        let local = offset.to_datetime(time);
        let mut from = local.checked_add(MINUTE).ok()?;
        if !self.cron.is_hourly() {
            from = from.max(self.end_of_repeated_time(time).unwrap_or(from));
        }
        for change in self.zone.following(time).take(MAX_CHANGES) {
            let next = self.cron.next(from)?;
            if offset.to_timestamp(next).ok()? < change.timestamp() {
                break;
            }
            // Local time of the change by the old and by the new offset.
            let before = offset.to_datetime(change.timestamp());
            let after = change.offset().to_datetime(change.timestamp());
            if self.cron.is_hourly() {
                from = after;
            } else if next < after {
                return to_time(change.timestamp());
            } else {
                from = before.max(after);
            }
            offset = change.offset();
        }
        to_time(offset.to_timestamp(self.cron.next(from)?).ok()?)
    }

    /// Local time at which the last change of the clocks set them back. Until then each time of day
    /// occurs again.
    fn end_of_repeated_time(&self, time: Timestamp) -> Option<DateTime> {
        let change = self
            .zone
            .preceding(time.checked_add(NANOSECOND).ok()?)
            .next()?;
        let earlier = change.timestamp().checked_sub(NANOSECOND).ok()?;
        Some(self.zone.to_offset(earlier).to_datetime(change.timestamp()))
    }
}

fn find_zone(name: &str) -> Result<TimeZone> {
    let zone = TimeZoneDatabase::bundled().get(name).ok();
    zone.filter(|zone| !zone.is_unknown()).ok_or_else(|| {
        Error::invalid(format!(
            "label {CRON_ZONE}: {name:?} is not a known time zone; use a name such as Europe/Berlin or UTC"
        ))
    })
}

fn to_time(instant: Timestamp) -> Option<Time> {
    u64::try_from(instant.as_nanosecond()).ok().map(Time)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The next runs after a moment, in local time with the offset.
    fn runs(cron: &str, zone: &str, after: &str, count: usize) -> Vec<String> {
        let schedule = Schedule::parse(cron, Some(zone)).unwrap();
        let mut time = to_time(after.parse().unwrap()).unwrap();
        let mut runs = Vec::new();
        for _ in 0..count {
            time = schedule.next_after(time).unwrap();
            let instant = Timestamp::from_nanosecond(time.0.into()).unwrap();
            let local = instant.to_zoned(schedule.zone.clone());
            runs.push(local.strftime("%d %H:%M%:z").to_string());
        }
        runs
    }

    #[test]
    fn runs_by_the_local_time_of_the_zone() {
        let after = "2026-01-05T12:00:30Z";
        assert_eq!(runs("0 3 * * *", "UTC", after, 1), ["06 03:00+00:00"]);
        assert_eq!(
            runs("0 3 * * *", "europe/berlin", after, 2),
            ["06 03:00+01:00", "07 03:00+01:00"]
        );
        assert_eq!(
            runs("0 13 * * *", "Europe/Berlin", "2026-01-05T12:00:00Z", 1),
            ["06 13:00+01:00"]
        );
    }

    #[test]
    fn skipped_time_runs_right_after_the_change() {
        let after = "2026-03-28T12:00:00Z";
        assert_eq!(
            runs("0,30 2 * * *", "Europe/Berlin", after, 3),
            ["29 03:00+02:00", "30 02:00+02:00", "30 02:30+02:00"]
        );
        assert_eq!(
            runs("0 2,3 * * *", "Europe/Berlin", after, 2),
            ["29 03:00+02:00", "30 02:00+02:00"]
        );
        assert_eq!(
            runs("*/30 * * * *", "Europe/Berlin", "2026-03-29T00:20:00Z", 3),
            ["29 01:30+01:00", "29 03:00+02:00", "29 03:30+02:00"]
        );
    }

    #[test]
    fn repeated_time_runs_once_unless_hourly() {
        let after = "2026-10-24T12:00:00Z";
        assert_eq!(
            runs("0,30 2 * * *", "Europe/Berlin", after, 3),
            ["25 02:00+02:00", "25 02:30+02:00", "26 02:00+01:00"]
        );
        let within = "2026-10-25T01:10:00Z";
        assert_eq!(
            runs("30 2 * * *", "Europe/Berlin", within, 1),
            ["26 02:30+01:00"]
        );
        assert_eq!(
            runs("30 * * * *", "Europe/Berlin", "2026-10-25T00:00:00Z", 3),
            ["25 02:30+02:00", "25 02:30+01:00", "25 03:30+01:00"]
        );
    }

    #[test]
    fn rare_runs_are_found_across_many_changes() {
        let after = "2072-03-01T00:00:00Z";
        assert_eq!(
            runs("0 0 29 2 */7", "Europe/Berlin", after, 1),
            ["29 00:00+01:00"]
        );
    }

    #[test]
    fn times_beyond_the_calendar_have_no_next_run() {
        let schedule = Schedule::parse("@yearly", None).unwrap();
        assert_eq!(schedule.next_after(Time(u64::MAX)), None);
    }

    #[test]
    fn refuses_unknown_time_zones() {
        for zone in ["", "Berlin", "Europe/Berln", "Etc/Unknown", "../etc/passwd"] {
            let error = Schedule::parse("@daily", Some(zone)).unwrap_err().message;
            assert!(error.contains(CRON_ZONE), "{zone}: {error}");
        }
    }
}
