//! Bodies and headers for the receivers that speak HTTP.
//!
//! Invariant: no header has the name of an object.

use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use wsw_api::Time;
use wsw_api::alert::settings::{Format, Receiver};
use wsw_api::alert::{Alert, template};
use wsw_planner::alerts::{Message, Status};

pub struct Request {
    pub headers: Vec<(&'static str, String)>,
    pub body: String,
    /// For an address without a path.
    pub path: &'static str,
}

fn rfc3339(time: Time) -> Option<String> {
    let time = OffsetDateTime::from_unix_timestamp_nanos(time.0.into()).ok()?;
    time.truncate_to_millisecond().format(&Rfc3339).ok()
}

pub fn request(receiver: &Receiver, message: &Message) -> Result<Request, String> {
    let (id, text, status) = (message.id(), message.text(), message.status());
    let each = |describe: fn(&Message, &Alert) -> Value| -> Value {
        message
            .alerts
            .iter()
            .map(|it| describe(message, it))
            .collect()
    };
    let (mut headers, mut path) = (Vec::new(), "/");
    let body = match (receiver.format, &receiver.template) {
        (Format::Slack, _) => json!({"text": text, "mrkdwn": false}).to_string(),
        (Format::Ntfy, _) => {
            let (priority, tag) = match status {
                Status::Open => ("high", "warning"),
                Status::Resolved => ("default", "white_check_mark"),
                Status::Notice => ("low", "information_source"),
            };
            let own = [("title", "wsw"), ("priority", priority), ("tags", tag)];
            headers.extend(own.map(|(name, value)| (name, value.to_owned())));
            text
        }
        (Format::Alertmanager, _) => {
            path = "/api/v2/alerts";
            each(for_alertmanager).to_string()
        }
        (_, Some(own)) => {
            let fields = template::Fields {
                id: &id,
                swarm: &message.swarm,
                title: &message.title(),
                text: &text,
                status: status.as_str(),
            };
            template::render(own, &fields).map_err(|_| "its template fails for this message")?
        }
        (_, None) => json!({
            "id": id,
            "swarm": message.swarm,
            "status": status.as_str(),
            "title": message.title(),
            "text": text,
            "alerts": each(for_webhook),
        })
        .to_string(),
    };
    let is_json = serde_json::from_str::<Value>(&body).is_ok();
    let kind = if is_json {
        "application/json"
    } else {
        "text/plain; charset=utf-8"
    };
    headers.extend([("content-type", kind.to_owned()), ("wsw-message-id", id)]);
    Ok(Request {
        headers,
        body,
        path,
    })
}

fn for_webhook(message: &Message, alert: &Alert) -> Value {
    json!({
        "object": alert.subject.object.as_str(),
        "name": alert.name,
        "status": Status::of(alert).as_str(),
        "summary": message.headline(alert),
        "advice": Message::advice(alert),
        "stacks": alert.stacks,
        "since": rfc3339(alert.since),
        "ended": alert.ended.and_then(rfc3339),
    })
}

/// The labels are its identity there. A notice has no end, or it would be dropped unsent.
fn for_alertmanager(message: &Message, alert: &Alert) -> Value {
    let mut own = json!({
        "labels": {
            "alertname": if alert.is_notice() { "WswNotice" } else { "WswProblem" },
            "swarm": message.swarm,
            "object": alert.subject.object.as_str(),
            "name": alert.name,
        },
        "annotations": {"summary": message.headline(alert), "description": Message::advice(alert)},
        "startsAt": rfc3339(alert.since),
    });
    if let Some(ended) = alert.ended.filter(|_| !alert.is_notice()) {
        own["endsAt"] = rfc3339(ended.max(alert.since)).into();
    }
    own
}
