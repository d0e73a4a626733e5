//! `swarm unlock` and `swarm unlock-key`.

use std::io::{BufRead, IsTerminal};

use wsw_engine_types::{
    swarm::{Swarm, UnlockKey, UnlockRequest},
    system::Info,
};

use super::update::{self, Rotate};
use crate::{
    Session, args::Matches, errors::Error, json::Editable, output, platform, request::part,
};

pub async fn run(session: Session, _: Matches) -> Result<(), Error> {
    // Check the state before asking for a key.
    let info: Info = session.client.get("/info", &[]).await?;
    match info.swarm().state() {
        "inactive" => return Err(Error::plain("Error: This node is not part of a swarm")),
        "pending" | "active" | "error" => return Err(Error::plain("Error: swarm is not locked")),
        _ => {}
    }
    let request = UnlockRequest {
        key: Some(read_key("Enter unlock key: ")?),
    };
    session
        .client
        .post("/swarm/unlock", &[], Some(&part(&request)))
        .await
        .map(drop)
}

/// Reads a line from standard input, without echo on a terminal.
pub(super) fn read_key(prompt: &str) -> Result<String, Error> {
    let input = std::io::stdin();
    let mut line = String::new();
    if !input.is_terminal() {
        input.lock().read_line(&mut line)?;
        return Ok(line.trim().to_owned());
    }
    output::print(prompt)?;
    let read = platform::without_echo(false, || input.lock().read_line(&mut line))?;
    output::line("")?;
    read?;
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}

pub async fn key(session: Session, matches: Matches) -> Result<(), Error> {
    let quiet = matches.on("quiet");
    if matches.on("rotate") {
        let rotate = Rotate {
            unlock_key: true,
            ..Rotate::default()
        };
        let check = |swarm: &mut Editable<Swarm>| {
            let is_locked = swarm.current.spec().encryption().auto_lock();
            is_locked
                .then_some(())
                .ok_or_else(|| Error::plain("cannot rotate because autolock is not turned on"))
        };
        update::rewrite(&session, rotate, check).await?;
        if !quiet {
            output::line("Successfully rotated manager unlock key.")?;
        }
    }
    let key = fetch_key(&session).await?;
    if key.is_empty() {
        return Err(Error::plain("no unlock key is set"));
    }
    if quiet {
        output::line(&key)
    } else {
        print_command(&key)
    }
}

pub async fn fetch_key(session: &Session) -> Result<String, Error> {
    let answer: UnlockKey = session
        .client
        .get("/swarm/unlockkey", &[])
        .await
        .map_err(|error| Error::Plain(format!("could not fetch unlock key: {error}")))?;
    Ok(answer.key().to_owned())
}

pub fn print_command(key: &str) -> Result<(), Error> {
    if key.is_empty() {
        return Ok(());
    }
    output::print(&format!(
        "To unlock a swarm manager after it restarts, run the `wsw swarm unlock`\ncommand and provide the following key:\n\n    {key}\n\n\
         Remember to store this key in a password manager, since without it you\nwill not be able to restart the manager.\n"
    ))
}
