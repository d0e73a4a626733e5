//! `run --watch`: replaces the container whenever its Wasm file, or a file of its application, changes.
//!
//! Invariants: the old guest runs until the new file is compiled, and stays if that fails. The last
//! container is removed when the command is interrupted.

use super::{attached::AttachedClient, create};
use crate::{
    Session, args::Matches, client::escape, errors::Error, format::reference, output, pack,
    platform::forwarded_signals,
};
use std::path::PathBuf;
use std::time::{Duration, SystemTime};
use wsw_engine_types::create::Config;

/// Interval of checks. A change counts once the files were the same in two of them.
const INTERVAL: Duration = Duration::from_millis(25);

type Stamps = Vec<Option<(SystemTime, u64)>>;

fn stamps(files: &[PathBuf]) -> Stamps {
    let stamp = |file: &PathBuf| {
        let found = file.metadata().ok()?;
        Some((found.modified().ok()?, found.len()))
    };
    files.iter().map(stamp).collect()
}

struct Watch<'a> {
    session: &'a Session,
    matches: &'a Matches,
    loaded: pack::Loaded,
    seen: Stamps,
    container: Option<String>,
    /// Image that has lost its name to `loaded`.
    replaced: Option<pack::Loaded>,
}

pub async fn run(session: &Session, matches: &Matches, request: Config) -> Result<(), Error> {
    let path = &matches.args[0];
    if !pack::is_path(path) {
        return Err(Error::plain(
            "--watch needs a .wasm file or a spin.toml in place of an image",
        ));
    }
    let conflicts = ["detach", "interactive", "cidfile"];
    if let Some(flag) = conflicts.iter().find(|flag| matches.changed(flag)) {
        return Err(Error::Plain(format!(
            "conflicting options: cannot specify both --watch and --{flag}"
        )));
    }
    let mut signals = forwarded_signals()?;
    let mut interrupted = std::pin::pin!(async {
        let ends = ["SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT"];
        while signals
            .recv()
            .await
            .is_some_and(|name| !ends.contains(&name))
        {}
    });
    let loaded = pack::load(session, path).await?;
    let mut watch = Watch {
        session,
        matches,
        seen: stamps(&loaded.inputs),
        loaded,
        container: None,
        replaced: None,
    };
    let result = loop {
        // Not interrupted: the container's id would be lost.
        let image = reference::without_digest(&watch.loaded.image);
        let created = create::send_image(session, matches, request.clone(), &image, false);
        match created.await {
            Ok(id) => watch.container = Some(id),
            Err(error) => break Err(error),
        }
        let next = tokio::select! {
            next = watch.run_until_changed() => next,
            () = &mut interrupted => break Ok(()),
        };
        watch.remove().await?;
        let old = std::mem::replace(&mut watch.loaded, next);
        output::warn(&format!("wsw: {path} has changed; replacing the container"));
        watch.replaced = Some(old);
    };
    watch.remove().await.and(result)
}

impl Watch<'_> {
    /// Runs the container until the daemon has a new image.
    async fn run_until_changed(&mut self) -> pack::Loaded {
        let (session, id) = (self.session, self.container.clone().unwrap_or_default());
        let attached = AttachedClient {
            id: &id,
            stdin: false,
            stdout: true,
            stderr: true,
            tty: self.matches.on("tty"),
            proxies: false,
            auto_remove: self.matches.on("rm"),
            detach_keys: String::new(),
        };
        let run = async {
            let end = match attached.start(session).await {
                Ok(code) => format!("exit code {}", code.unwrap_or_default()),
                Err(error) => error.to_string(),
            };
            output::warn(&format!("wsw: {end}; waiting for a change"));
            std::future::pending().await
        };
        tokio::select! {
            next = self.next_image() => next,
            never = run => never,
        }
    }

    async fn next_image(&mut self) -> pack::Loaded {
        if let Some(old) = self.replaced.take() {
            // Fails if something else uses the image.
            let _ = (self
                .session
                .client
                .delete(&format!("/images/{}", old.id()), &[]))
            .await;
        }
        let mut last = self.seen.clone();
        loop {
            tokio::time::sleep(INTERVAL).await;
            let before = std::mem::replace(&mut last, stamps(&self.loaded.inputs));
            if last != before || last == self.seen {
                continue;
            }
            self.seen.clone_from(&last);
            match pack::load(self.session, &self.matches.args[0]).await {
                Ok(next) if next.image != self.loaded.image => return next,
                Ok(_) => {}
                Err(error) => output::warn(&format!("wsw: {error}")),
            }
        }
    }

    async fn remove(&mut self) -> Result<(), Error> {
        let Some(id) = self.container.take() else {
            return Ok(());
        };
        let (path, force) = (
            format!("/containers/{}", escape(&id)),
            [("force", "1".to_owned())],
        );
        match self.session.client.delete(&path, &force).await {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }
}
