//! Parses times on the command line: `--since`, `--until` and the filter `until`.
//!
//! Owns: docker's rules. A time without a zone is in the client's zone, with today's offset
//! whatever the date.

use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use super::values;
use crate::format::time::local_now;

/// Converts a Unix time, a date, a time, or a duration before now to seconds since 1970, with
/// nanoseconds unless it was a duration.
pub fn timestamp(text: &str) -> Result<String, String> {
    read(text, local_now())
}

/// Like [`timestamp`], for wsw's own commands, which also take a number of days.
pub fn timestamp_with_days(text: &str) -> Result<String, String> {
    timestamp(&period(text).map_or_else(|| text.to_owned(), |nanos| format!("{nanos}ns")))
}

/// Reads a positive duration of Go, or a number of days such as `90d`, as nanoseconds.
pub fn period(text: &str) -> Option<u64> {
    let nanos = match text.strip_suffix('d') {
        Some(days) => values::duration(&format!("{days}h"))?.checked_mul(24)?,
        None => values::duration(text)?,
    };
    (nanos > 0 && i64::try_from(nanos).is_ok()).then_some(nanos)
}

pub fn check_period(text: &str) -> Result<(), String> {
    let why = || "use a duration such as 12h or 90d".to_owned();
    period(text).map(drop).ok_or_else(why)
}

/// Converts the time in a filter to Unix seconds, which every daemon understands. A duration stays:
/// the daemon subtracts it from its own clock.
pub fn in_filter(text: &str) -> String {
    if values::parse_duration(text).is_ok() {
        return text.to_owned();
    }
    match timestamp(text) {
        Ok(at) => at.strip_suffix(".000000000").unwrap_or(&at).to_owned(),
        // The daemon refuses the value and names the filter.
        Err(_) => text.to_owned(),
    }
}

fn read(text: &str, now: OffsetDateTime) -> Result<String, String> {
    let is_unix = text
        .split('.')
        .all(|part| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit()));
    if is_unix {
        return Ok(text.to_owned());
    }
    if let Ok(nanos) = values::parse_duration(text) {
        // Whole seconds, as docker sends them.
        return Ok((now - time::Duration::nanoseconds(nanos))
            .unix_timestamp()
            .to_string());
    }
    match OffsetDateTime::parse(&complete(text, now), &Rfc3339) {
        Ok(at) => Ok(format!("{}.{:09}", at.unix_timestamp(), at.nanosecond())),
        Err(_) => Err(out_of_range(text)
            .unwrap_or_else(|| format!("failed to parse value as time or duration: {text:?}"))),
    }
}

/// Reports whether a date or time ends with a zone: `Z`, `+09:00`, or a third hyphen.
fn has_zone(text: &str) -> bool {
    text.contains(['Z', 'z', '+']) || text.matches('-').count() == 3
}

/// Completes a date, or a time that may lack seconds, minutes and zone, to RFC 3339.
fn complete(text: &str, now: OffsetDateTime) -> String {
    let (local, zone) = match text.rfind(['Z', '+', '-']).filter(|_| has_zone(text)) {
        Some(at) => (&text[..at], text[at..].to_owned()),
        None => (text, zone(now)),
    };
    let (date, clock) = local.split_once('T').unwrap_or((local, "00"));
    let missing = match clock.matches(':').count() {
        0 => ":00:00",
        1 => ":00",
        _ => "",
    };
    format!("{date}T{clock}{missing}{zone}")
}

fn zone(now: OffsetDateTime) -> String {
    let (hours, minutes, _) = now.offset().as_hms();
    let sign = if now.offset().is_negative() { '-' } else { '+' };
    format!(
        "{sign}{:02}:{:02}",
        hours.unsigned_abs(),
        minutes.unsigned_abs()
    )
}

/// Names the part of a date or time that is out of range, with Go's text.
fn out_of_range(text: &str) -> Option<String> {
    let numbers: Vec<u32> = text
        .trim_end_matches('Z')
        .split(['-', 'T', ':'])
        .map_while(|part| part.parse().ok())
        .collect();
    let bounds = [
        ("year", 0, 9_999),
        ("month", 1, 12),
        ("day", 1, 31),
        ("hour", 0, 23),
        ("minute", 0, 59),
        ("second", 0, 59),
    ];
    let (part, ..) = bounds
        .into_iter()
        .zip(&numbers)
        .find(|((_, low, high), number)| *number < low || *number > high)?
        .0;
    (numbers.len() >= 3).then(|| format!("parsing time {text:?}: {part} out of range"))
}

#[cfg(test)]
mod tests {
    use time::{UtcOffset, macros::datetime};

    use super::*;

    #[test]
    fn times_default_to_the_clients_zone() {
        let tokyo = datetime!(2026-07-01 12:00 +9);
        for (text, expected) in [
            ("2026-01-02T03:04:05", "1767290645.000000000"),
            ("2026-01-02T03:04:05.25", "1767290645.250000000"),
            ("2026-01-02T03:04", "1767290640.000000000"),
            ("2026-01-02T03", "1767290400.000000000"),
            ("2026-01-02", "1767279600.000000000"),
            // An explicit zone wins.
            ("2026-01-02T03:04:05Z", "1767323045.000000000"),
            ("2026-01-02T03:04:05-03:00", "1767333845.000000000"),
            ("2026-01-02T03:04+09:00", "1767290640.000000000"),
            ("2026-01-02Z", "1767312000.000000000"),
            ("2026-01-02-03:00", "1767322800.000000000"),
            ("0", "0"),
            ("1767290645.5", "1767290645.5"),
            ("1h", "1782871200"),
        ] {
            assert_eq!(read(text, tokyo).as_deref(), Ok(expected), "{text}");
        }
        let newfoundland = tokyo.to_offset(UtcOffset::from_hms(-3, -30, 0).unwrap());
        assert_eq!(
            read("2026-01-02T03:04:05", newfoundland).as_deref(),
            Ok("1767335645.000000000")
        );
    }

    #[test]
    fn refuses_invalid_times() {
        assert_eq!(
            read("x", OffsetDateTime::UNIX_EPOCH).unwrap_err(),
            "failed to parse value as time or duration: \"x\""
        );
        assert_eq!(
            read("2026-13-02", OffsetDateTime::UNIX_EPOCH).unwrap_err(),
            "parsing time \"2026-13-02\": month out of range"
        );
        for text in [
            "2026-01-02T",
            "2026-01-02T03:04:05z",
            "2026-01-02 03:04",
            "é-é-é",
        ] {
            assert!(read(text, OffsetDateTime::UNIX_EPOCH).is_err(), "{text}");
        }
    }

    #[test]
    fn converts_dates_in_filters_to_seconds() {
        for text in ["24h", "-5m", "1767290645", "yesterday", "not-a-time"] {
            assert_eq!(in_filter(text), text);
        }
        assert_eq!(in_filter("2026-01-02T03:04:05Z"), "1767323045");
        assert_eq!(
            in_filter("2026-01-02T03:04:05.5+09:00"),
            "1767290645.500000000"
        );
    }
}
