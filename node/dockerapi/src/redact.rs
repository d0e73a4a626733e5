//! Removes from responses what their client may not see: credentials for tools and for the role `view`, and
//! the names of other stacks in messages for users.
//!
//! Owns: the list of such fields. It works on the finished JSON, so that no route can forget one.

use crate::call::Call;
use crate::error::{Answer, ApiError};
use axum::body::Body;
use axum::response::Response;
use http::{StatusCode, header};
use serde_json::Value;
use serde_json::value::RawValue;
use std::sync::Arc;
use wsw_api::Error;
use wsw_api::access::{Role, User};
use wsw_planner::{Store, access};

/// Objects, and their field that may have a password: hooks, options of log drivers and of volumes' drivers,
/// the output of health checks, and the content of a config.
const HIDDEN: [(&str, &str); 7] = [
    ("Labels", wsw_api::labels::POST_START),
    ("Labels", wsw_api::labels::PRE_STOP),
    ("LogDriver", "Options"),
    ("LogConfig", "Config"),
    ("DriverConfig", "Options"),
    ("Health", "Log"),
    ("Spec", "Data"),
];
/// Fields with wsw's own messages. Others may be written back, so they stay as they are.
const MESSAGES: [&str; 11] = [
    "Advice", "Detail", "Details", "Err", "Error", "Fix", "Message", "Reason", "Summary",
    "Warnings", "error",
];
/// Routes whose JSON is a stream of lines. They have filters of their own, or nothing to hide.
const STREAMS: [&str; 5] = [
    "/events",
    "/build",
    "/images/{*}/push",
    "/containers/{}/stats",
    "/containers/{}/wait",
];

/// What to remove from the answer to one request.
pub struct Filter {
    hides_credentials: bool,
    /// The whole state, and the user who sees only a part.
    restricted: Option<(Store, Arc<User>)>,
    is_stream: bool,
}

/// True for a client that gets no credentials.
pub fn hides_credentials(call: &Call) -> bool {
    call.client.is_tool()
        || call
            .user
            .as_ref()
            .is_some_and(|user| user.role == Role::View)
}

impl Filter {
    pub fn of(call: &Call, pattern: &str) -> Self {
        let user = call.user.clone().filter(|user| !user.is_admin());
        Self {
            hides_credentials: hides_credentials(call),
            restricted: user.map(|user| (call.backend.local_state().unwrap_or_default(), user)),
            is_stream: STREAMS.contains(&pattern),
        }
    }

    /// Redacts an error or a complete JSON response, and passes any other one on.
    pub async fn apply(&self, answer: Answer) -> Answer {
        let response = answer.map_err(|error| match error.status {
            // A refusal has only the names that the request had, and its command needs them.
            StatusCode::FORBIDDEN | StatusCode::NOT_FOUND => error,
            status => ApiError {
                message: self.conceal(&error.message).unwrap_or(error.message),
                status,
            },
        })?;
        let kind = response.headers().get(header::CONTENT_TYPE);
        let is_json = kind.is_some_and(|kind| kind == "application/json") && !self.is_stream;
        if !is_json || (!self.hides_credentials && self.restricted.is_none()) {
            return Ok(response);
        }
        let failed = |error: &dyn std::fmt::Display| {
            ApiError::from(Error::internal(format!(
                "answer could not be redacted: {error}"
            )))
        };
        let (mut parts, body) = response.into_parts();
        let body = axum::body::to_bytes(body, usize::MAX)
            .await
            .map_err(|error| failed(&error))?;
        let body = match body.is_empty() {
            true => Vec::new(),
            false => self.document(&body).map_err(|error| failed(&error))?,
        };
        // Another node has sent it.
        parts.headers.remove(header::CONTENT_LENGTH);
        Ok(Response::from_parts(parts, Body::from(body)))
    }

    /// Returns a message without the names of other stacks, if it has any.
    fn conceal(&self, text: &str) -> Option<String> {
        let (whole, user) = self.restricted.as_ref()?;
        Some(access::conceal(whole, user, text)).filter(|shown| shown != text)
    }

    fn document(&self, json: &[u8]) -> serde_json::Result<Vec<u8>> {
        // An object without changes keeps Docker's order of fields.
        let one = |raw: &RawValue| {
            let mut value = serde_json::from_str(raw.get())?;
            if self.hides_credentials {
                redact(&mut value);
            }
            match self.conceal_messages(&mut value, false) || self.hides_credentials {
                true => serde_json::value::to_raw_value(&value),
                false => Ok(raw.to_owned()),
            }
        };
        if !json.starts_with(b"[") {
            return serde_json::to_vec(&one(serde_json::from_slice(json)?)?);
        }
        // One at a time: as a tree, a list of all tasks would take ten times its size.
        let items: Vec<&RawValue> = serde_json::from_slice(json)?;
        serde_json::to_vec(&items.into_iter().map(one).collect::<Result<Vec<_>, _>>()?)
    }

    /// Returns true if it has changed the value.
    fn conceal_messages(&self, value: &mut Value, is_message: bool) -> bool {
        let mut is_changed = false;
        match value {
            _ if self.restricted.is_none() => {}
            Value::String(text) if is_message => {
                if let Some(shown) = self.conceal(text) {
                    (*text, is_changed) = (shown, true);
                }
            }
            Value::Array(items) => {
                items
                    .iter_mut()
                    .for_each(|it| is_changed |= self.conceal_messages(it, is_message));
            }
            Value::Object(fields) => {
                for (key, value) in fields.iter_mut().filter(|(key, _)| *key != "Labels") {
                    is_changed |= self.conceal_messages(value, MESSAGES.contains(&key.as_str()));
                }
            }
            _ => {}
        }
        is_changed
    }
}

fn redact(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(redact),
        Value::Object(fields) => {
            for (object, field) in HIDDEN {
                if let Some(Value::Object(object)) = fields.get_mut(object) {
                    object.remove(field);
                }
            }
            // A volume.
            if fields.contains_key("Mountpoint") {
                fields.remove("Options");
            }
            if let Some(Value::Array(variables)) = fields.get_mut("Env") {
                for variable in variables {
                    let name = variable.as_str().and_then(|it| it.split('=').next());
                    *variable = format!("{}=", name.unwrap_or_default()).into();
                }
            }
            fields.values_mut().for_each(redact);
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn keeps_names_and_labels() {
        let spec = |env, options: Value| {
            let container = json!({"Env": [env], "Labels": {"Env": "prod", "LogDriver": "x"}});
            json!([{"PreviousSpec": {"ContainerSpec": container, "LogDriver": options}}])
        };
        let given = spec(
            "KEY=a=b",
            json!({"Name": "loki", "Options": {"loki-url": "x"}}),
        );
        let filter = Filter {
            hides_credentials: true,
            restricted: None,
            is_stream: false,
        };
        let shown = filter.document(given.to_string().as_bytes()).unwrap();
        let shown: Value = serde_json::from_slice(&shown).unwrap();
        assert_eq!(shown, spec("KEY=", json!({"Name": "loki"})));
    }
}
