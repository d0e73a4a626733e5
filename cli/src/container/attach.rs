//! `attach`: connects the terminal to the streams of a task until it exits, then exits with the
//! task's code.

use tokio::sync::mpsc;
use wsw_engine_types::container::ContainerInspect;

use super::act;
use crate::{
    Session,
    args::Matches,
    client::escape,
    errors::Error,
    platform::{RawMode, forwarded_signals},
    terminal::{self, End, StdioCopy},
};

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let found: ContainerInspect = session
        .client
        .get(
            &format!("/containers/{}/json", escape(&matches.args[0])),
            &[],
        )
        .await?;
    if !found.state().running() {
        return Err(Error::plain(
            "cannot attach to a stopped container, start it first",
        ));
    }
    let id = found.id().to_owned();
    let mut query = vec![
        ("stream", "1".to_owned()),
        ("stdout", "1".to_owned()),
        ("stderr", "1".to_owned()),
    ];
    let stdin = !matches.on("no-stdin") && found.config().open_stdin();
    if stdin {
        query.push(("stdin", "1".to_owned()));
    }
    let keys = terminal::keys(matches.text("detach-keys"));
    if !keys.is_empty() {
        query.push(("detachKeys", keys.clone()));
    }
    let tty = found.config().tty();
    if tty && stdin && !terminal::stdin_is_terminal() {
        return Err(Error::plain("the input device is not a TTY"));
    }
    let proxies = !tty && (!matches.changed("sig-proxy") || matches.on("sig-proxy"));
    // Before the exit, because a container that is removed at its exit cannot be asked afterwards.
    let exit = act::waiting(&session, &id, &[]).await?;
    // Catch signals before connecting: from then on they belong to the task.
    let signals = if proxies {
        Some(forwarded_signals()?)
    } else {
        None
    };
    let connection = session
        .client
        .hijack(&format!("/containers/{id}/attach"), &query, None)
        .await?;
    let raw = if tty && stdin { RawMode::set() } else { None };
    let copy = StdioCopy {
        stdin,
        tty,
        escape: raw.as_ref().map(|_| terminal::escape(&keys)),
    };
    let path = format!("/containers/{id}/resize");
    if tty && terminal::stdin_is_terminal() {
        terminal::disturb_size(&session.client, &path).await;
    }
    let end = tokio::select! {
        end = copy.run(connection) => end,
        () = pass_signals(&session, &id, signals) => Ok(End::Over),
        failed = terminal::follow_size(&session.client, &path), if tty && terminal::stdin_is_terminal() => failed.map(|()| End::Over),
    };
    drop(raw);
    if end? == End::Detached {
        return Err(Error::plain("read escape sequence"));
    }
    match act::exit_code(exit).await? {
        0 => Ok(()),
        code => Err(Error::Silent(u8::try_from(code).unwrap_or(u8::MAX))),
    }
}

/// Forwards signals to the task; never returns.
pub async fn pass_signals(
    session: &Session,
    id: &str,
    signals: Option<mpsc::Receiver<&'static str>>,
) {
    let Some(mut signals) = signals else {
        return std::future::pending().await;
    };
    while let Some(name) = signals.recv().await {
        let path = format!("/containers/{}/kill", escape(id));
        // Ignore errors: the task may have exited already.
        let _ = session
            .client
            .stream(
                http::Method::POST,
                &path,
                &[("signal", name.to_owned())],
                None,
            )
            .await;
    }
    std::future::pending().await
}
