//! Sessions: connections on which clients serve their files, credentials and secrets.
//!
//! Owns: the list of open sessions, and its limit.
//! Invariant: a session is listed exactly as long as its connection is open.

use crate::grpc::{Channel, Code, Status};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use wsw_api::{Error, Result};

/// Open sessions. Each build has one, which takes a connection and about 100 KiB.
pub const MAX_SESSIONS: usize = 256;
/// Length of a session's id, which the client chooses: BuildKit's have 25 characters.
const MAX_ID: usize = 256;
/// Time that a client has to open the session of a build: it opens both at once.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);

type Open = BTreeMap<String, Channel>;

pub struct Sessions(watch::Sender<Open>);

impl Default for Sessions {
    fn default() -> Self {
        Self(watch::Sender::new(Open::new()))
    }
}

impl Sessions {
    /// Checks whether a session with this id can be opened.
    pub fn check(&self, id: &str) -> Result<()> {
        if id.is_empty() || id.len() > MAX_ID {
            return Err(Error::invalid(format!(
                "header X-Docker-Expose-Session-Uuid must have 1 to {MAX_ID} characters"
            )));
        }
        let open = self.0.borrow();
        if open.contains_key(id) {
            return Err(Error::conflict(format!("session {id} already exists")));
        }
        if open.len() >= MAX_SESSIONS {
            return Err(Error::unavailable(format!(
                "{MAX_SESSIONS} build sessions are open; wait for a build to end and try again"
            )));
        }
        Ok(())
    }

    /// Lists a session and keeps it open until the client closes its connection.
    pub async fn serve<T>(&self, id: String, connection: T)
    where
        T: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let (channel, running) = match Channel::open(connection).await {
            Ok(opened) => opened,
            Err(error) => {
                tracing::debug!(error = error.message, "session of a build was not opened");
                return;
            }
        };
        let mut is_new = false;
        self.0.send_if_modified(|open| {
            // The state may have changed since the check.
            is_new = open.len() < MAX_SESSIONS && !open.contains_key(&id);
            if is_new {
                open.insert(id.clone(), channel);
            }
            is_new
        });
        if is_new {
            let _listed = SessionEntry {
                sessions: self,
                id: &id,
            };
            running.await;
        }
    }

    /// Returns a session. Waits for it if the client has not opened it yet.
    pub async fn find(&self, id: &str) -> Result<Channel, Status> {
        let mut sessions = self.0.subscribe();
        let is_open = sessions.wait_for(|open| open.contains_key(id));
        let found = match tokio::time::timeout(OPEN_TIMEOUT, is_open).await {
            Ok(Ok(open)) => open.get(id).cloned(),
            Ok(Err(_)) | Err(_) => None,
        };
        found.ok_or_else(|| Status::new(Code::NOT_FOUND, format!("no active session for {id}")))
    }
}

/// Removes a session from the list when it is dropped.
struct SessionEntry<'a> {
    sessions: &'a Sessions,
    id: &'a str,
}

impl Drop for SessionEntry<'_> {
    fn drop(&mut self) {
        self.sessions.0.send_modify(|open| {
            open.remove(self.id);
        });
    }
}
