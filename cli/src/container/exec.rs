//! `exec`: runs a command in a running container and exits with its code.

use hyper::upgrade::Upgraded;
use wsw_engine_types::{
    Decode,
    exec::{ExecConfig, ExecCreated, ExecInspect, ExecStart},
};

use crate::{
    Session,
    args::Matches,
    client::escape,
    errors::Error,
    platform::RawMode,
    request::{part, set},
    spec::environment,
    terminal::{self, End, StdioCopy},
};

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    run_in(&session, &matches, &matches.args[0]).await
}

/// Returns whether the command has a terminal, and whether it gets the input.
fn streams(matches: &Matches) -> (bool, bool) {
    (
        matches.on("tty"),
        matches.on("interactive") && !matches.on("detach"),
    )
}

/// Creates the command that follows the first argument, and starts it. Returns its id, and its
/// connection unless it is detached.
pub async fn start(
    session: &Session,
    matches: &Matches,
    container: &str,
) -> Result<(String, Option<Upgraded>), Error> {
    let ((tty, stdin), detach) = (streams(matches), matches.on("detach"));
    let env = environment::given(matches)?;
    if tty && stdin && !terminal::stdin_is_terminal() {
        return Err(Error::plain("the input device is not a TTY"));
    }
    let name = escape(container);
    // Look the container up first: docker reports a wrong name like this.
    session
        .client
        .get_text(&format!("/containers/{name}/json"), &[])
        .await?;
    let keys = terminal::keys(matches.text("detach-keys"));
    let console = tty.then(terminal::console);
    let text_of = |flag: &str| set(matches.text_or(flag, "").to_owned());
    let config = ExecConfig {
        user: text_of("user"),
        privileged: Some(matches.on("privileged")),
        tty: Some(tty),
        console: console.clone(),
        stdin: Some(stdin),
        stderr: Some(!detach),
        stdout: Some(!detach),
        detach_keys: set(keys),
        env: Some(env),
        dir: text_of("workdir"),
        cmd: Some(matches.args[1..].to_vec()),
        detach: None,
    };
    let created = session
        .client
        .post(
            &format!("/containers/{name}/exec"),
            &[],
            Some(&part(&config)),
        )
        .await
        .map(ExecCreated::decode)?;
    let id = created.id().to_owned();
    let start = part(&ExecStart {
        detach: Some(detach),
        tty: Some(tty),
        console,
    });
    let path = format!("/exec/{id}/start");
    if detach {
        session.client.post(&path, &[], Some(&start)).await?;
        return Ok((id, None));
    }
    Ok((
        id,
        Some(session.client.hijack(&path, &[], Some(&start)).await?),
    ))
}

/// Runs the command in a container, with the streams of this process.
pub async fn run_in(session: &Session, matches: &Matches, container: &str) -> Result<(), Error> {
    let (id, Some(connection)) = start(session, matches, container).await? else {
        return Ok(());
    };
    let ((tty, stdin), keys) = (
        streams(matches),
        terminal::keys(matches.text("detach-keys")),
    );
    let raw = if tty && stdin { RawMode::set() } else { None };
    let copy = StdioCopy {
        stdin,
        tty,
        escape: raw.as_ref().map(|_| terminal::escape(&keys)),
    };
    let path = format!("/exec/{id}/resize");
    let end = tokio::select! {
        end = copy.run(connection) => end,
        failed = terminal::follow_size(&session.client, &path), if tty && terminal::stdin_is_terminal() => failed.map(|()| End::Over),
    };
    drop(raw);
    if end? == End::Detached {
        return Err(Error::plain("read escape sequence"));
    }
    exit_of(session, &id).await
}

/// Fails with the exit code of a command whose output has ended.
pub async fn exit_of(session: &Session, id: &str) -> Result<(), Error> {
    let exited: ExecInspect = session.client.get(&format!("/exec/{id}/json"), &[]).await?;
    match exited.code() {
        0 => Ok(()),
        code => Err(Error::Silent(u8::try_from(code).unwrap_or(u8::MAX))),
    }
}
