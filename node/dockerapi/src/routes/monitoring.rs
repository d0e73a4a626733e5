//! `/metrics`, `/healthz`, `/readyz`: for monitoring, and the only routes on the address of
//! `--metrics-addr`.
//!
//! Invariant: the answers have no names, addresses or texts of users.

use crate::call::Call;
use crate::error::Answer;
use axum::response::IntoResponse;
use http::HeaderMap;
use http::header::{ACCEPT, CONTENT_TYPE};
use wsw_api::Error;
use wsw_api::metrics::Format;

const OPEN_METRICS: &str = "application/openmetrics-text";
/// Media ranges that include Prometheus' format, the most specific one first.
const PROMETHEUS: [&str; 3] = ["text/plain", "text/*", "*/*"];

/// `GET /metrics`.
pub async fn metrics(call: Call) -> Answer {
    let format = preferred_format(&call.headers);
    let text = call.backend.metrics(format).await;
    Ok(([(CONTENT_TYPE, format.media_type())], text).into_response())
}

/// Returns the format that the client prefers. Without a preference it is Prometheus' format, as
/// with dockerd: `promtool` reads no other.
fn preferred_format(headers: &HeaderMap) -> Format {
    let values = headers.get_all(ACCEPT).iter();
    let values: Vec<&str> = values.filter_map(|value| value.to_str().ok()).collect();
    let accept = values.join(",");
    let older = PROMETHEUS.iter().find_map(|range| quality(&accept, range));
    match quality(&accept, OPEN_METRICS) {
        Some(newer) if newer > 0.0 && Some(newer) >= older => Format::OpenMetrics,
        _ => Format::Prometheus,
    }
}

/// Returns the quality of a media range in a header `Accept`: the best one if there are several
/// entries, such as for versions.
fn quality(accept: &str, range: &str) -> Option<f32> {
    let entries = accept.split(',').filter_map(|entry| {
        let mut parts = entry.split(';').map(str::trim);
        let name = parts.next()?;
        let given = parts.find_map(|part| part.strip_prefix("q="));
        let quality: f32 = given.and_then(|text| text.parse().ok()).unwrap_or(1.0);
        name.eq_ignore_ascii_case(range).then_some(quality)
    });
    entries.reduce(f32::max)
}

/// `GET /healthz`: the daemon answers requests.
pub async fn health(_: Call) -> Answer {
    Ok("ok\n".into_response())
}

/// `GET /readyz`: this node does its work in the swarm, if it is part of one.
pub async fn readiness(call: Call) -> Answer {
    match call.backend.obstacle() {
        None => Ok("ok\n".into_response()),
        Some(reason) => Err(Error::unavailable(format!("not ready: {reason}")).into()),
    }
}
