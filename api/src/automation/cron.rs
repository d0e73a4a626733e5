//! Cron expressions: five fields or a name such as `@daily`, matched with local time.
//!
//! Owns: the syntax, that of crontab(5). Never: knows time zones (module `schedule`).

use crate::error::{Error, Result};
use crate::labels::CRON;
use jiff::civil::{Date, DateTime};

/// Years in which an expression must match at least once. February 29th falls on a certain day of
/// the week every 28 years, and every 40 years if one of them is no leap year, as 2100.
const SEARCH_YEARS: i16 = 41;

/// Bit set of the valid values of one field.
type Values = u64;

/// Parsed expression.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Cron {
    minutes: Values,
    hours: Values,
    days: Values,
    months: Values,
    weekdays: Values,
    /// With both day fields restricted, one that matches is enough.
    any_day_field: bool,
}

struct Field {
    name: &'static str,
    low: u32,
    high: u32,
    /// Names of the values from `low` on.
    names: &'static [&'static str],
}

const MINUTE: Field = Field {
    name: "minute",
    low: 0,
    high: 59,
    names: &[],
};
const HOUR: Field = Field {
    name: "hour",
    low: 0,
    high: 23,
    names: &[],
};
const DAY: Field = Field {
    name: "day of the month",
    low: 1,
    high: 31,
    names: &[],
};
const MONTH: Field = Field {
    name: "month",
    low: 1,
    high: 12,
    names: &[
        "jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec",
    ],
};
/// 0 and 7 are Sunday.
const WEEKDAY: Field = Field {
    name: "day of the week",
    low: 0,
    high: 7,
    names: &["sun", "mon", "tue", "wed", "thu", "fri", "sat"],
};

impl Cron {
    pub(super) fn parse(text: &str) -> Result<Self> {
        let fields: Vec<&str> = expand(text)?.split_ascii_whitespace().collect();
        let [minute, hour, day, month, weekday] = fields.as_slice() else {
            return Err(invalid(format!(
                "{text:?} has {} fields; use five: minute, hour, day of the month, month, day of the week",
                fields.len()
            )));
        };
        let weekdays = WEEKDAY.parse(weekday)?;
        let sunday = (weekdays >> 7) & 1;
        let cron = Self {
            minutes: MINUTE.parse(minute)?,
            hours: HOUR.parse(hour)?,
            days: DAY.parse(day)?,
            months: MONTH.parse(month)?,
            weekdays: weekdays | sunday,
            any_day_field: !day.starts_with('*') && !weekday.starts_with('*'),
        };
        // Any year serves: each expression that matches at all does so within the search.
        if cron
            .next(DateTime::constant(2000, 1, 1, 0, 0, 0, 0))
            .is_none()
        {
            return Err(invalid(format!(
                "{text:?} never occurs: no such day in these months"
            )));
        }
        Ok(cron)
    }

    /// True if the expression matches in each hour of a day.
    pub(super) fn is_hourly(&self) -> bool {
        (0..24).all(|hour| contains(self.hours, hour))
    }

    /// First matching minute from `from` on; seconds of `from` are ignored.
    pub(super) fn next(&self, from: DateTime) -> Option<DateTime> {
        let last_year = from.year().saturating_add(SEARCH_YEARS);
        let (mut date, mut hour, mut minute) = (from.date(), from.hour(), from.minute());
        while date.year() <= last_year {
            let is_month = contains(self.months, date.month());
            if is_month
                && self.matches(date)
                && let Some((hour, minute)) = self.time_from(hour, minute)
            {
                return Some(date.at(hour, minute, 0, 0));
            }
            let skipped = if is_month { date } else { date.last_of_month() };
            date = skipped.tomorrow().ok()?;
            (hour, minute) = (0, 0);
        }
        None
    }

    fn matches(&self, date: Date) -> bool {
        let day = contains(self.days, date.day());
        let weekday = contains(self.weekdays, date.weekday().to_sunday_zero_offset());
        if self.any_day_field {
            day || weekday
        } else {
            day && weekday
        }
    }

    /// First matching hour and minute of a day from the given ones on.
    fn time_from(&self, hour: i8, minute: i8) -> Option<(i8, i8)> {
        let this_hour = (minute..60)
            .find(|minute| contains(self.minutes, *minute))
            .filter(|_| contains(self.hours, hour));
        if let Some(minute) = this_hour {
            return Some((hour, minute));
        }
        let hour = (hour + 1..24).find(|hour| contains(self.hours, *hour))?;
        let minute = (0..60).find(|minute| contains(self.minutes, *minute))?;
        Some((hour, minute))
    }
}

/// Replaces a name with its expression.
fn expand(text: &str) -> Result<&str> {
    let text = text.trim();
    Ok(match text {
        "@yearly" | "@annually" => "0 0 1 1 *",
        "@monthly" => "0 0 1 * *",
        "@weekly" => "0 0 * * 0",
        "@daily" | "@midnight" => "0 0 * * *",
        "@hourly" => "0 * * * *",
        _ if text.starts_with('@') => {
            return Err(invalid(format!(
                "{text:?} is not known; use @hourly, @daily, @weekly, @monthly, @yearly or five fields"
            )));
        }
        _ => text,
    })
}

impl Field {
    /// Parses a list such as `1,5-10,*/15`.
    fn parse(&self, text: &str) -> Result<Values> {
        let mut values = 0;
        for item in text.split(',') {
            values |= self.item(item)?;
        }
        Ok(values)
    }

    fn item(&self, item: &str) -> Result<Values> {
        let (range, step) = match item.split_once('/') {
            Some((range, step)) => (range, Some(step)),
            None => (item, None),
        };
        let (first, last) = match range.split_once('-') {
            _ if range == "*" => (self.low, self.high),
            Some((first, last)) => self.range(item, first, last)?,
            None if step.is_some() => {
                return Err(self.bad(item, "a step needs a range, such as */15 or 10-40/15"));
            }
            None => {
                let value = self.value(range)?;
                (value, value)
            }
        };
        let step = match step {
            None => 1,
            Some(step) => (step.parse::<usize>().ok())
                .filter(|step| (1..=60).contains(step))
                .ok_or_else(|| self.bad(item, "use a step from 1 to 60"))?,
        };
        let values = (first..=last).step_by(step);
        Ok(values.fold(0, |all, value| all | 1 << value))
    }

    fn range(&self, item: &str, first: &str, last: &str) -> Result<(u32, u32)> {
        let first = self.value(first)?;
        let mut last = self.value(last)?;
        if self.high == WEEKDAY.high && last == 0 && first > 0 {
            last = WEEKDAY.high; // `sat-sun`
        }
        if first > last {
            return Err(self.bad(item, "the range ends before it begins"));
        }
        Ok((first, last))
    }

    fn value(&self, text: &str) -> Result<u32> {
        let names = (self.low..).zip(self.names);
        let mut named = names.filter(|(_, name)| text.eq_ignore_ascii_case(name));
        if let Some((value, _)) = named.next() {
            return Ok(value);
        }
        (text.parse::<u32>().ok())
            .filter(|value| (self.low..=self.high).contains(value))
            .ok_or_else(|| self.bad(text, &format!("use {} to {}", self.low, self.high)))
    }

    fn bad(&self, text: &str, why: &str) -> Error {
        invalid(format!("{}: {text:?} is not valid; {why}", self.name))
    }
}

fn contains(values: Values, value: i8) -> bool {
    u32::try_from(value).is_ok_and(|value| values.checked_shr(value).is_some_and(|v| v & 1 == 1))
}

fn invalid(why: String) -> Error {
    Error::invalid(format!("label {CRON}: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next(text: &str, from: &str) -> String {
        let from: DateTime = from.parse().unwrap();
        let next = Cron::parse(text).unwrap().next(from).unwrap();
        next.strftime("%a %Y-%m-%d %H:%M").to_string()
    }

    #[test]
    fn finds_the_next_matching_minute() {
        for (text, from, want) in [
            ("* * * * *", "2026-03-05T10:20:59", "Thu 2026-03-05 10:20"),
            ("*/15 * * * *", "2026-03-05T10:46", "Thu 2026-03-05 11:00"),
            (
                "10-40/15 8 * * *",
                "2026-03-05T08:26",
                "Thu 2026-03-05 08:40",
            ),
            ("30 3 * * *", "2026-12-31T03:31", "Fri 2027-01-01 03:30"),
            ("0 0 31 * *", "2026-04-01T00:00", "Sun 2026-05-31 00:00"),
            ("0 0 29 feb *", "2026-01-01T00:00", "Tue 2028-02-29 00:00"),
            ("0 0 29 2 *", "2096-03-01T00:00", "Fri 2104-02-29 00:00"),
            (
                "0 9 * * mon-fri",
                "2026-03-06T09:01",
                "Mon 2026-03-09 09:00",
            ),
            (
                "0 9 * * SAT-SUN",
                "2026-03-07T09:01",
                "Sun 2026-03-08 09:00",
            ),
            ("0 9 * * 7", "2026-03-05T00:00", "Sun 2026-03-08 09:00"),
            ("@weekly", "2026-03-05T00:00", "Sun 2026-03-08 00:00"),
            ("@yearly", "2026-03-05T00:00", "Fri 2027-01-01 00:00"),
        ] {
            assert_eq!(next(text, from), want, "{text}");
        }
    }

    #[test]
    fn either_day_field_matches_if_both_are_restricted() {
        assert_eq!(
            next("0 0 13 * fri", "2026-03-07T00:00"),
            "Fri 2026-03-13 00:00"
        );
        assert_eq!(
            next("0 0 13 * fri", "2026-03-14T00:00"),
            "Fri 2026-03-20 00:00"
        );
        assert_eq!(
            next("0 0 13 * fri", "2026-04-11T00:00"),
            "Mon 2026-04-13 00:00"
        );
        assert_eq!(
            next("0 0 */10 * fri", "2026-03-01T00:00"),
            "Fri 2026-05-01 00:00"
        );
    }

    #[test]
    fn errors_name_the_field_and_the_remedy() {
        for (text, wanted) in [
            ("60 * * * *", "minute: \"60\" is not valid; use 0 to 59"),
            ("* 24 * * *", "hour: \"24\" is not valid; use 0 to 23"),
            ("* * 0 * *", "day of the month: \"0\""),
            ("* * * 13 *", "month: \"13\""),
            ("* * * * 8", "day of the week: \"8\""),
            ("* * * * someday", "day of the week: \"someday\""),
            ("-5 * * * *", "minute: \"\""),
            ("1,,2 * * * *", "minute: \"\""),
            ("40-10 * * * *", "ends before it begins"),
            ("5/10 * * * *", "a step needs a range"),
            ("*/0 * * * *", "a step from 1 to 60"),
            ("*/99999999999999999999 * * * *", "a step from 1 to 60"),
            ("99999999999999999999 * * * *", "use 0 to 59"),
            ("0 0 30 2 *", "never occurs"),
            ("0 0 31 4,6,9,11 *", "never occurs"),
            ("", "has 0 fields"),
            ("* * * *", "has 4 fields"),
            ("0 * * * * *", "has 6 fields"),
            ("@reboot", "@hourly, @daily"),
            ("@every 5m", "@hourly, @daily"),
        ] {
            let error = Cron::parse(text).unwrap_err().message;
            assert!(
                error.contains("wsw.cron") && error.contains(wanted),
                "{text}: {error}"
            );
        }
    }
}
