//! `GET /wsw/audit?since&until&follow&user&stack`: the audit logs of all managers, as lines of JSON.

use super::transfers;
use crate::call::Call;
use crate::error::Answer;
use futures_util::StreamExt;
use serde_json::{Value, json};
use std::future::ready;
use wsw_api::feature::Feature;
use wsw_api::log::Query;
use wsw_api::log_stream::LogSelector;

/// A manager whose lines are missing gives a line with the key `warning`.
pub async fn stream(call: Call) -> Answer {
    let query = Query {
        follow: call.query.flag("follow"),
        stdout: true,
        stderr: true,
        tail: None,
        since: call.query.time("since")?,
        until: call.query.time("until")?,
    };
    // The log is wanted most when there is no leader.
    call.known().await?.require(Feature::Access)?;
    let filters = ["user", "stack"].map(|key| (key, call.query.get(key).map(str::to_owned)));
    let lines = call.backend.logs(LogSelector::Audit, query).await?;
    transfers::json_lines(lines.filter_map(move |line| {
        let text = line.map_or_else(|error| error.message.into_bytes(), |line| line.text);
        let record = match serde_json::from_slice::<Value>(&text) {
            Ok(record) if record.is_object() => Some(record).filter(|record| {
                let mut all = filters.iter();
                all.all(|(key, wanted)| wanted.as_ref().is_none_or(|it| record[key] == *it))
            }),
            _ => Some(json!({"warning": String::from_utf8_lossy(&text).trim()})),
        };
        ready(record.map(|record| transfers::encoded(&record)))
    }))
}
