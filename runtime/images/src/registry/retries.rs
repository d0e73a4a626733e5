//! Timeouts and retries of requests to registries, and the pauses that registries request.

use reqwest::header::{DATE, HeaderMap, RETRY_AFTER};
use reqwest::{Response, StatusCode};
use std::time::Duration;
use time::OffsetDateTime;
use time::format_description::BorrowedFormatItem;
use time::macros::format_description;

/// Timeouts and retries.
#[derive(Debug, Clone, Copy)]
pub struct RetryPolicy {
    /// Time without data after which a connection is considered dead.
    pub stall: Duration,
    /// Time between the last byte of an upload and the response. Meanwhile, the registry may copy a
    /// layer of many GB within its storage.
    pub commit: Duration,
    /// Attempts of one request, or of one blob without progress.
    pub tries: u32,
    /// The first pause. Each further one is twice as long, up to `longest_pause`.
    pub pause: Duration,
    pub longest_pause: Duration,
    /// Size of the parts in which a blob is sent after its upload was interrupted: below the 100 MB
    /// that common proxies accept.
    pub piece: u64,
    /// Longest pause that a registry may request (`Retry-After`). A longer one is an error.
    pub retry_after: Duration,
}

impl Default for RetryPolicy {
    fn default() -> Self {
        let second = Duration::from_secs(1);
        Self {
            stall: 30 * second,
            commit: 900 * second,
            tries: 5,
            pause: second / 4,
            longest_pause: 8 * second,
            piece: 64 << 20,
            retry_after: 60 * second,
        }
    }
}

impl RetryPolicy {
    /// Returns the pause before the next attempt. `attempt` counts the failed ones. Returns `None`
    /// if no attempts are left or the registry requests too long a pause.
    pub(crate) fn next_pause(&self, attempt: u32, requested: Option<Duration>) -> Option<Duration> {
        if attempt >= self.tries || requested.is_some_and(|pause| pause > self.retry_after) {
            return None;
        }
        let own = self
            .pause
            .saturating_mul(1_u32.checked_shl(attempt - 1).unwrap_or(u32::MAX))
            .min(self.longest_pause);
        Some(requested.unwrap_or(own).max(own))
    }
}

/// Date format of HTTP. The obsolete formats are not supported.
pub(crate) const HTTP_DATE: &[BorrowedFormatItem<'_>] = format_description!(
    "[weekday repr:short], [day] [month repr:short] [year] [hour]:[minute]:[second] GMT"
);

/// Pause that the registry requests.
pub(super) fn retry_after(answer: &Response) -> Option<Duration> {
    if !matches!(
        answer.status(),
        StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE
    ) {
        return None;
    }
    pause(answer.headers())
}

/// Reads seconds or a date. A date is compared with the response's own date, because the clocks may
/// differ.
fn pause(headers: &HeaderMap) -> Option<Duration> {
    let text = |name| headers.get(name)?.to_str().ok().map(str::trim);
    let requested = text(RETRY_AFTER)?;
    if let Ok(seconds) = requested.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let date = |text: &str| {
        time::PrimitiveDateTime::parse(text, HTTP_DATE)
            .map(|date| date.assume_utc())
            .ok()
    };
    let until = date(requested)?;
    let now = text(DATE)
        .and_then(date)
        .unwrap_or_else(OffsetDateTime::now_utc);
    Some(Duration::try_from(until - now).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use reqwest::header::HeaderValue;

    #[test]
    fn pauses_double_and_respect_the_registry_s_request() {
        let second = Duration::from_secs(1);
        let policy = RetryPolicy {
            stall: second,
            commit: second,
            tries: 6,
            pause: second,
            longest_pause: 4 * second,
            piece: 1,
            retry_after: 10 * second,
        };
        let pauses = (1..=6)
            .map(|attempt| {
                policy
                    .next_pause(attempt, None)
                    .map(|pause| pause.as_secs())
            })
            .collect::<Vec<_>>();
        assert_eq!(pauses, [Some(1), Some(2), Some(4), Some(4), Some(4), None]);
        assert_eq!(policy.next_pause(1, Some(7 * second)), Some(7 * second));
        assert_eq!(policy.next_pause(1, Some(11 * second)), None);
    }

    #[test]
    fn reads_retry_after_as_seconds_or_date() {
        let asked = |after: &'static str, date: Option<&'static str>| {
            let date = date.map(|date| (DATE, HeaderValue::from_static(date)));
            pause(&HeaderMap::from_iter(
                std::iter::once((RETRY_AFTER, HeaderValue::from_static(after))).chain(date),
            ))
            .map(|pause| pause.as_secs())
        };
        assert_eq!(asked("7", None), Some(7));
        assert_eq!(
            asked(
                "Wed, 21 Oct 2015 07:28:09 GMT",
                Some("Wed, 21 Oct 2015 07:28:00 GMT")
            ),
            Some(9)
        );
        assert_eq!(
            asked(
                "Wed, 21 Oct 2015 07:28:09 GMT",
                Some("Wed, 21 Oct 2015 07:29:00 GMT")
            ),
            Some(0),
            "it is over"
        );
        assert_eq!(
            asked("Wed, 21 Oct 2015 07:28:09 GMT", None),
            Some(0),
            "by our own clock"
        );
        assert_eq!(asked("tomorrow", None), None);
    }
}
