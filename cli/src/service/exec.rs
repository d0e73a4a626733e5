//! `service exec`: runs a command in the first running task of a service, or in all of them.

use std::io::Write;

use futures_util::StreamExt;
use hyper_util::rt::TokioIo;

use super::running::{self, Running};
use crate::{
    Session,
    args::Matches,
    container::exec,
    errors::Error,
    output,
    stream::{Channel, Reader},
};

/// Tasks that run the command at the same time.
const AT_ONCE: usize = 32;
/// Longest part of the output that waits for the end of its line.
const LONGEST_LINE: usize = 64 << 10;

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let all = matches.on("all");
    if let Some(flag) = ["interactive", "tty"]
        .into_iter()
        .find(|flag| all && matches.on(flag))
    {
        return Err(Error::Plain(format!(
            "--{flag} needs a single task; leave out --all"
        )));
    }
    let tasks = running::tasks(&session, &matches.args[0]).await?;
    if let Some(first) = tasks.first().filter(|_| !all) {
        return exec::run_in(&session, &matches, &first.container).await;
    }
    let runs = futures_util::stream::iter(&tasks).map(|task| async {
        let error = marked(&session, &matches, task).await.err()?;
        output::warn(&match &error {
            Error::Silent(code) => format!("{}: exit code {code}", task.name),
            error => format!("{}: {error}", task.name),
        });
        Some(error.exit_code())
    });
    let codes: Vec<Option<u8>> = runs.buffer_unordered(AT_ONCE).collect().await;
    codes
        .into_iter()
        .flatten()
        .max()
        .map_or(Ok(()), |code| Err(Error::Silent(code)))
}

/// Runs the command in one task, and prints each line of its output behind the task's name.
async fn marked(session: &Session, matches: &Matches, task: &Running) -> Result<(), Error> {
    let (id, Some(connection)) = exec::start(session, matches, &task.container).await? else {
        return Ok(());
    };
    let (reader, _writer) = tokio::io::split(TokioIo::new(connection));
    let mut frames = Reader::hijacked(reader);
    let print = |is_error: bool, line: &mut Vec<u8>| {
        let text = std::mem::take(line);
        let text = text.strip_suffix(b"\n").unwrap_or(&text);
        let line = [task.name.as_bytes(), b" | ", text, b"\n"].concat();
        match is_error {
            true => Ok(std::io::stderr().lock().write_all(&line)?),
            false => output::bytes(&line),
        }
    };
    let mut lines = [Vec::new(), Vec::new()];
    while let Some((channel, frame)) = frames.frame().await? {
        if channel == Channel::System {
            return Err(Error::plain(String::from_utf8_lossy(&frame)));
        }
        let is_error = channel == Channel::Stderr;
        let line = &mut lines[usize::from(is_error)];
        for part in frame.split_inclusive(|byte| *byte == b'\n') {
            line.extend_from_slice(part);
            if line.ends_with(b"\n") || line.len() > LONGEST_LINE {
                print(is_error, line)?;
            }
        }
    }
    for (is_error, line) in [false, true].into_iter().zip(&mut lines) {
        if !line.is_empty() {
            print(is_error, line)?;
        }
    }
    exec::exit_of(session, &id).await
}
