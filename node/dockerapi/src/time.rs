//! Times in Docker's formats.
//!
//! Owns: RFC 3339 by Go's rules. Never: reads a clock.

use time::OffsetDateTime;
use wsw_api::Time;

/// Go's zero time, which means "never".
pub const ZERO: &str = "0001-01-01T00:00:00Z";

fn date(at: Time) -> OffsetDateTime {
    // The maximum of u64 nanoseconds is in the year 2554, within the type's range.
    OffsetDateTime::from_unix_timestamp_nanos(at.0.into()).unwrap_or(OffsetDateTime::UNIX_EPOCH)
}

fn seconds(at: Time) -> String {
    let d = date(at);
    format!(
        "{:04}-{:02}-{:02}T{:02}:{:02}:{:02}",
        d.year(),
        u8::from(d.month()),
        d.day(),
        d.hour(),
        d.minute(),
        d.second()
    )
}

/// Formats as `RFC3339Nano`, without trailing zeros in the fraction. Time zero becomes Go's zero
/// time.
pub fn rfc3339(at: Time) -> String {
    if at == Time(0) {
        return ZERO.to_owned();
    }
    let nanos = at.0 % wsw_api::time::SECOND;
    let fraction = if nanos == 0 {
        String::new()
    } else {
        format!(".{}", format!("{nanos:09}").trim_end_matches('0'))
    };
    format!("{}{fraction}Z", seconds(at))
}

/// Formats as `RFC3339` with whole seconds.
pub fn rfc3339_seconds(at: Time) -> String {
    format!("{}Z", seconds(at))
}

/// Formats with nine decimal places, for the prefix of log lines.
pub fn fixed(at: Time) -> String {
    format!("{}.{:09}Z", seconds(at), at.0 % wsw_api::time::SECOND)
}

/// Parses a time in RFC 3339 with any zone.
pub fn parse(text: &str) -> Option<Time> {
    let at = OffsetDateTime::parse(text, &time::format_description::well_known::Rfc3339).ok()?;
    u64::try_from(at.unix_timestamp_nanos()).ok().map(Time)
}

/// Parses Unix seconds with up to nine decimal places.
pub fn parse_unix(text: &str) -> Option<Time> {
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let nanos = format!("{:0<9}", fraction.get(..9).unwrap_or(fraction));
    let digits = !seconds.is_empty()
        && [seconds, nanos.as_str()]
            .iter()
            .all(|part| part.bytes().all(|b| b.is_ascii_digit()));
    let (seconds, nanos) = seconds
        .parse::<u64>()
        .ok()
        .zip(nanos.parse::<u64>().ok())
        .filter(|_| digits)?;
    Some(Time(
        seconds
            .saturating_mul(wsw_api::time::SECOND)
            .saturating_add(nanos),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_times_like_go() {
        assert_eq!(
            rfc3339(Time(1_700_000_000_120_000_000)),
            "2023-11-14T22:13:20.12Z"
        );
        assert_eq!(
            rfc3339(Time(1_700_000_000_000_000_000)),
            "2023-11-14T22:13:20Z"
        );
        assert_eq!(rfc3339(Time(0)), ZERO);
        assert_eq!(fixed(Time(1)), "1970-01-01T00:00:00.000000001Z");
        assert_eq!(rfc3339(Time(u64::MAX)), "2554-07-21T23:34:33.709551615Z");
    }
}
