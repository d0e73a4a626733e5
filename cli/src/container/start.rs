//! `start`: existing containers, one of them with its streams.

use wsw_engine_types::container::ContainerInspect;

use super::attached::{self, AttachedClient};
use crate::{Session, args::Matches, client::escape, errors::Error, output, terminal};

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
    let found: ContainerInspect = session
        .client
        .get(&format!("/containers/{}/json", escape(name)), &[])
        .await?;

    let tty = found.config().tty();
    let attached = AttachedClient {
        id: found.id(),
        stdin: matches.on("interactive") && found.config().open_stdin(),
        stdout: true,
        stderr: true,
        tty,
        proxies: !tty,
        auto_remove: found.host_config().auto_remove(),
        detach_keys: terminal::keys(matches.text("detach-keys")),
    };
    attached::result(attached.start(session).await?)
}
