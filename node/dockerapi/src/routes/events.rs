//! `GET /events`: one JSON object per line until `until` or until the client disconnects.

use crate::call::Call;
use crate::convert::event;
use crate::error::{Answer, ApiError};
use axum::body::Body;
use axum::response::IntoResponse;
use bytes::Bytes;
use futures_util::{StreamExt, future::ready};
use http::header;
use std::time::Duration;
use wsw_api::Time;
use wsw_api::time::SECOND;

/// `GET /events`.
pub async fn stream(call: Call) -> Answer {
    let filters = call.query.filters(event::FILTERS)?;
    let (since, until) = (call.query.time("since")?, call.query.time("until")?);
    if let (Some(since), Some(until)) = (since, until)
        && until < since
    {
        let (since, until) = (since.0 / SECOND, until.0 / SECOND);
        return Err(ApiError::invalid(format!(
            "`since` time ({since}) cannot be after `until` time ({until})"
        )));
    }
    // As in moby, `until` without `since` includes all earlier events.
    let since = since.or(until.map(|_| Time(0)));
    let remaining = until.map(|until| Duration::from_nanos(until.since(call.backend.now())));
    let end = async move {
        match remaining {
            Some(remaining) => tokio::time::sleep(remaining).await,
            None => std::future::pending().await,
        }
    };
    let last = until
        .filter(|until| *until != Time(0))
        .unwrap_or(Time(u64::MAX));
    let events = call.backend.events(since).await;
    let lines = events
        .filter(move |found| ready(found.time <= last && event::matches(found, &filters)))
        .map(|found| {
            let mut line =
                serde_json::to_vec(&event::write(&found)).map_err(std::io::Error::other)?;
            line.push(b'\n');
            Ok::<_, std::io::Error>(Bytes::from(line))
        });
    Ok((
        [(header::CONTENT_TYPE, "application/json")],
        Body::from_stream(until_end(lines, end)),
    )
        .into_response())
}

/// Ends the stream at `end`, but first returns the events that are already available, even if `end`
/// is now.
fn until_end<S: futures_util::Stream>(
    lines: S,
    end: impl Future<Output = ()>,
) -> impl futures_util::Stream<Item = S::Item> {
    futures_util::stream::unfold(
        (Box::pin(lines), Box::pin(end)),
        |(mut lines, mut end)| async move {
            let next = tokio::select! {
                biased;
                next = lines.next() => next,
                () = &mut end => None,
            };
            next.map(|line| (line, (lines, end)))
        },
    )
}
