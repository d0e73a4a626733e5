//! `container kill`, `stop`, `restart`, `pause`, `unpause`, `rename`, `rm`, `wait` and `top`:
//! actions on existing containers.

use http::Method;
use wsw_engine_types::container::{Processes, WaitResponse};

use crate::{
    Session,
    args::Matches,
    client::{Query, escape},
    errors::Error,
    format::table,
    output,
    stream::Reader,
};

pub async fn kill(session: Session, matches: Matches) -> Result<(), Error> {
    let query: Vec<_> = matches
        .text("signal")
        .filter(|signal| !signal.is_empty())
        .map(|signal| ("signal", signal.to_owned()))
        .into_iter()
        .collect();
    each(&session, &matches.args, "kill", &query).await
}

pub async fn stop(session: Session, matches: Matches) -> Result<(), Error> {
    each(&session, &matches.args, "stop", &ending(&matches)).await
}

/// Signal and grace period of a stop.
fn ending(matches: &Matches) -> Vec<(&'static str, String)> {
    let mut query = Vec::new();
    if let Some(signal) = matches.text("signal").filter(|signal| !signal.is_empty()) {
        query.push(("signal", signal.to_owned()));
    }
    if let Some(seconds) = matches.int("timeout").or_else(|| matches.int("time")) {
        query.push(("t", seconds.to_string()));
    }
    query
}

pub async fn restart(session: Session, matches: Matches) -> Result<(), Error> {
    each(&session, &matches.args, "restart", &ending(&matches)).await
}

pub async fn pause(session: Session, matches: Matches) -> Result<(), Error> {
    each(&session, &matches.args, "pause", &[]).await
}

pub async fn unpause(session: Session, matches: Matches) -> Result<(), Error> {
    each(&session, &matches.args, "unpause", &[]).await
}

pub async fn rm(session: Session, matches: Matches) -> Result<(), Error> {
    let query: Vec<_> = [("force", "force"), ("link", "link"), ("v", "volumes")]
        .into_iter()
        .filter(|(_, flag)| matches.on(flag))
        .map(|(name, _)| (name, "1".to_owned()))
        .collect();
    let mut errors = Vec::new();
    for name in &matches.args {
        let path = name.trim_matches('/');
        if path.is_empty() {
            return Err(Error::plain("container name cannot be empty"));
        }
        match session
            .client
            .delete(&format!("/containers/{}", escape(path)), &query)
            .await
        {
            Ok(_) => output::line(name)?,
            // With `--force`, a missing container counts as removed.
            Err(error) if matches.on("force") && error.is_not_found() => {
                output::warn(&error.to_string())
            }
            Err(error) => errors.push(error),
        }
    }
    Error::join(errors)
}

/// Sends all requests at once, so that grace periods overlap.
async fn each(
    session: &Session,
    names: &[String],
    verb: &str,
    query: Query<'_>,
) -> Result<(), Error> {
    let calls = names.iter().map(|name| async move {
        let path = format!("/containers/{}/{verb}", escape(name));
        session
            .client
            .stream(Method::POST, &path, query, None)
            .await
    });
    let done = futures_util::future::join_all(calls).await;
    let mut errors = Vec::new();
    for (name, result) in names.iter().zip(done) {
        match result {
            Ok(_) => output::line(name)?,
            Err(error) => errors.push(error),
        }
    }
    Error::join(errors)
}

pub async fn wait(session: Session, matches: Matches) -> Result<(), Error> {
    let mut errors = Vec::new();
    for name in &matches.args {
        match code(&session, name).await {
            Ok(code) => output::line(&code.to_string())?,
            Err(error) => errors.push(error),
        }
    }
    Error::join(errors)
}

/// Waits until a container exits and returns its exit code.
pub async fn code(session: &Session, name: &str) -> Result<u64, Error> {
    exit_code(waiting(session, name, &[]).await?).await
}

/// Asks for the exit of a container. Returns as soon as the daemon waits for it.
pub async fn waiting(session: &Session, name: &str, query: Query<'_>) -> Result<Reader, Error> {
    let path = format!("/containers/{}/wait", escape(name));
    let answer = session
        .client
        .stream(Method::POST, &path, query, None)
        .await?;
    Ok(Reader::new(answer.into_body()))
}

/// Returns the exit code that [`waiting`] asked for.
pub async fn exit_code(mut answer: Reader) -> Result<u64, Error> {
    let waited: WaitResponse = answer.message().await?.ok_or_else(|| {
        Error::plain("error waiting for container: the daemon closed the connection")
    })?;
    match waited.error().message() {
        "" => Ok(waited.code().into()),
        why => Err(Error::Plain(why.to_owned())),
    }
}

pub async fn rename(session: Session, matches: Matches) -> Result<(), Error> {
    let (old, new) = (matches.args[0].trim(), matches.args[1].trim());
    if old.is_empty() || new.is_empty() {
        return Err(Error::plain(
            "Error: Neither old nor new names may be empty",
        ));
    }
    let path = format!("/containers/{}/rename", escape(old));
    let renamed = session
        .client
        .post(&path, &[("name", new.to_owned())], None)
        .await;
    renamed.map(drop).map_err(|error| {
        Error::Plain(format!(
            "{error}\nError: failed to rename container named {old}"
        ))
    })
}

pub async fn top(session: Session, matches: Matches) -> Result<(), Error> {
    let (name, options) = (&matches.args[0], matches.args[1..].join(" "));
    let query = if options.is_empty() {
        Vec::new()
    } else {
        vec![("ps_args", options)]
    };
    let found: Processes = session
        .client
        .get(&format!("/containers/{}/top", escape(name)), &query)
        .await?;
    let row = |cells: &[String]| cells.join("\t");
    let mut lines = row(found.titles()) + "\n";
    for process in found.processes() {
        lines += &(row(process) + "\n");
    }
    output::print(&table::align(&lines, TOP_WIDTH, TOP_PADDING))
}

/// Tab stops of docker's `top` table.
const TOP_WIDTH: usize = 17;
const TOP_PADDING: usize = 3;
