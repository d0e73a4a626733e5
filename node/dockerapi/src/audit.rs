//! The lines of one request in the audit log.
//!
//! Invariants: a line is written before the action, and a second one has its outcome. No line has a part of a
//! body, except the name of an object. A user's action is refused unless its line is on disk; one of the local
//! socket goes on, because it may be the one that frees the disk.

use crate::backend::Backend;
use crate::rule::Object;
use crate::time::fixed;
use http::StatusCode;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use wsw_api::access::{ACTIONS_LOG, REFUSALS_LOG};
use wsw_api::{Error, Result};
use wsw_engine_types::access::AuditRecord;

/// Characters of a text that a client chooses, so that a line stays one record of the log.
const MAX_TEXT: usize = 500;
/// Longest wait for a line that an action does not depend on.
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);

/// Who has sent a request. The server of each socket adds it to the request.
#[derive(Debug, Clone, Default)]
pub struct Origin {
    pub user: String,
    /// Subject of the ID token with which the user has logged in.
    pub subject: String,
    pub address: String,
}

pub struct Trail {
    backend: Arc<dyn Backend>,
    /// The request is a user's.
    is_strict: bool,
    state: Mutex<State>,
}

struct State {
    record: AuditRecord,
    has_begun: bool,
    /// The object is another stack's, so "not found" is a refusal.
    is_hidden: bool,
}

fn short(text: &str) -> String {
    text.chars().take(MAX_TEXT).collect()
}

impl Trail {
    pub fn new(backend: Arc<dyn Backend>, origin: Origin, action: String, is_strict: bool) -> Self {
        let record = AuditRecord {
            id: format!("{:016x}", rand::random::<u64>()),
            user: origin.user,
            subject: origin.subject,
            address: origin.address,
            action,
            ..AuditRecord::default()
        };
        let state = State {
            record,
            has_begun: false,
            is_hidden: false,
        };
        Self {
            backend,
            is_strict,
            state: Mutex::new(state),
        }
    }

    pub fn set_object(&self, object: Object) {
        let record = &mut self.state.lock().record;
        (record.object, record.stack) = (
            short(&object.name),
            short(&object.stack.unwrap_or_default()),
        );
    }

    /// Names the user of a request that had no certificate.
    pub fn set_user(&self, user: &str, subject: &str) {
        let record = &mut self.state.lock().record;
        (record.user, record.subject) = (short(user), short(subject));
    }

    pub fn mark_hidden(&self) {
        self.state.lock().is_hidden = true;
    }

    /// Writes the line before the action, unless it is written already.
    pub async fn begin(&self) -> Result<()> {
        if std::mem::replace(&mut self.state.lock().has_begun, true) {
            return Ok(());
        }
        let line = self.line(AuditRecord::STARTED, "");
        let written = self.backend.audit(ACTIONS_LOG, line, self.is_strict);
        if !self.is_strict {
            // The node reports a log that it cannot write.
            let _ = tokio::time::timeout(WRITE_TIMEOUT, written).await;
            return Ok(());
        }
        written.await.map_err(|error| {
            Error::unavailable(format!("nothing was changed, because {}", error.message))
        })
    }

    /// Writes the outcome. `is_finished` is false if the action goes on after the answer.
    pub async fn end(&self, status: StatusCode, reason: &str, is_finished: bool) {
        let (has_begun, is_hidden) = {
            let state = self.state.lock();
            (state.has_begun, state.is_hidden)
        };
        let is_refused = matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
            || (is_hidden && status == StatusCode::NOT_FOUND);
        let (log, outcome) = match status.as_u16() {
            _ if is_refused && (has_begun || self.is_strict) => (REFUSALS_LOG, "refused"),
            _ if !has_begun => return,
            503 => (ACTIONS_LOG, "unknown"),
            400.. => (ACTIONS_LOG, "failed"),
            _ if is_finished => (ACTIONS_LOG, "done"),
            _ => (ACTIONS_LOG, "accepted"),
        };
        // Other errors may quote a body.
        let line = self.line(outcome, if is_refused { reason } else { "" });
        let _ = tokio::time::timeout(WRITE_TIMEOUT, self.backend.audit(log, line, false)).await;
    }

    fn line(&self, outcome: &str, reason: &str) -> AuditRecord {
        AuditRecord {
            time: fixed(self.backend.now()),
            outcome: outcome.to_owned(),
            reason: short(reason),
            ..self.state.lock().record.clone()
        }
    }
}
