//! Start of a container with the client's streams: what `run` and `start --attach` have in common.
//!
//! Invariants: the streams are connected and the daemon waits for the exit before the container
//! starts, so neither output nor exit code is lost. Signals are forwarded until the command exits.

use super::{act, attach::pass_signals};
use crate::{
    Session,
    errors::Error,
    platform::{RawMode, forwarded_signals},
    terminal::{self, End, StdioCopy},
};

pub struct AttachedClient<'a> {
    pub id: &'a str,
    pub stdin: bool,
    pub stdout: bool,
    pub stderr: bool,
    pub tty: bool,
    /// Forwards the client's signals.
    pub proxies: bool,
    /// The daemon removes the container when it exits.
    pub auto_remove: bool,
    pub detach_keys: String,
}

impl AttachedClient<'_> {
    /// Starts the container. Returns its exit code, or none when the user has detached.
    pub async fn start(&self, session: &Session) -> Result<Option<u64>, Error> {
        let signals = if self.proxies {
            Some(forwarded_signals()?)
        } else {
            None
        };
        let connection = session
            .client
            .hijack(
                &format!("/containers/{}/attach", self.id),
                &self.query(),
                None,
            )
            .await?;
        let condition = if self.auto_remove {
            "removed"
        } else {
            "next-exit"
        };
        let exit = act::waiting(session, self.id, &[("condition", condition.to_owned())]).await?;
        start(session, self.id).await?;
        let raw = if self.tty && self.stdin {
            RawMode::set()
        } else {
            None
        };
        let copy = StdioCopy {
            stdin: self.stdin,
            tty: self.tty,
            escape: raw.as_ref().map(|_| terminal::escape(&self.detach_keys)),
        };
        let has_output = self.stdout || self.stderr;
        let ending = async move {
            let end = if has_output {
                copy.run(connection).await
            } else {
                Ok(copy.send_input(connection).await)
            };
            drop(raw);
            match end? {
                End::Detached => Ok(None),
                // Without output, the command ends with the input.
                End::Over if !has_output => Ok(None),
                End::Over => act::exit_code(exit).await.map(Some),
            }
        };
        let path = format!("/containers/{}/resize", self.id);
        tokio::select! {
            result = ending => result,
            () = pass_signals(session, self.id, signals) => Ok(None),
            failed = terminal::follow_size(&session.client, &path), if self.tty => failed.map(|()| None),
        }
    }

    fn query(&self) -> Vec<(&'static str, String)> {
        let streams = [
            ("stream", true),
            ("stdin", self.stdin),
            ("stdout", self.stdout),
            ("stderr", self.stderr),
        ];
        let wanted = streams.into_iter().filter(|(_, is_wanted)| *is_wanted);
        let mut query: Vec<_> = wanted.map(|(name, _)| (name, "1".to_owned())).collect();
        if !self.detach_keys.is_empty() {
            query.push(("detachKeys", self.detach_keys.clone()));
        }
        query
    }
}

/// Starts a container without its streams.
pub async fn start(session: &Session, name: &str) -> Result<(), Error> {
    let path = format!("/containers/{}/start", crate::client::escape(name));
    session.client.post(&path, &[], None).await.map(drop)
}

/// Turns an exit code into the result of the command.
pub fn result(code: Option<u64>) -> Result<(), Error> {
    match code.unwrap_or(0) {
        0 => Ok(()),
        code => Err(Error::Silent(u8::try_from(code).unwrap_or(u8::MAX))),
    }
}
