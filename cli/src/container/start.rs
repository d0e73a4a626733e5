//! `start`: existing containers, one of them with its streams.

use serde_json::json;

use super::attached::{self, AttachedClient};
use crate::{Session, args::Matches, client::escape, errors::Error, json::text, output, terminal};

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    if matches.on("attach") || matches.on("interactive") {
        return with_streams(&session, &matches).await;
    }
    let mut failed = Vec::new();
    for name in &matches.args {
        match attached::start(&session, name).await {
            Ok(()) => output::line(name)?,
            Err(error) => {
                output::warn(&error.to_string());
                failed.push(name.as_str());
            }
        }
    }
    if failed.is_empty() {
        return Ok(());
    }
    Err(Error::Plain(format!(
        "Error: failed to start containers: {}",
        failed.join(", ")
    )))
}

async fn with_streams(session: &Session, matches: &Matches) -> Result<(), Error> {
    let [name] = matches.args.as_slice() else {
        return Err(Error::plain(
            "you cannot start and attach multiple containers at once",
        ));
    };
    let found = session
        .client
        .get(&format!("/containers/{}/json", escape(name)), &[])
        .await?;
    let is_on = |value: &serde_json::Value| *value == json!(true);
    let tty = is_on(&found["Config"]["Tty"]);
    let attached = AttachedClient {
        id: text(&found["Id"]),
        stdin: matches.on("interactive") && is_on(&found["Config"]["OpenStdin"]),
        stdout: true,
        stderr: true,
        tty,
        proxies: !tty,
        auto_remove: is_on(&found["HostConfig"]["AutoRemove"]),
        detach_keys: terminal::keys(matches.text("detach-keys")),
    };
    attached::result(attached.start(session).await?)
}
