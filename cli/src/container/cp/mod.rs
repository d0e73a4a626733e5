//! `cp`: copies files and directories between a container and this machine, by docker's rules.
//!
//! The API only transfers archives and describes paths. `plan` decides the directory and the names of
//! the copies from source and destination. Archives are streamed; `wsw_archive::local` packs and
//! unpacks them and changes nothing outside the destination.

mod local;
mod plan;
mod progress;
mod remote;

use std::io::IsTerminal;

use wsw_archive::path;

use self::{plan::Info, progress::Progress};
use crate::{Session, args::Matches, errors::Error, output, upload};

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let (source, destination) = (&matches.args[0], &matches.args[1]);
    for (text, what) in [(source, "source"), (destination, "destination")] {
        if text.is_empty() {
            return Err(Error::Plain(format!("{what} can not be empty")));
        }
    }
    let quiet = if matches.changed("quiet") {
        matches.on("quiet")
    } else {
        !output::stdout_is_terminal()
    };
    let copy = Copy {
        session: &session,
        follows: matches.on("follow-link"),
        archive: matches.on("archive"),
        quiet,
    };
    match (container_of(source), container_of(destination)) {
        (Some((container, path)), None) => copy.take_out(container, path, destination).await,
        (None, Some((container, path))) => copy.put_in(container, source, path).await,
        (Some(_), Some(_)) => Err(Error::plain("copying between containers is not supported")),
        (None, None) => Err(Error::plain("must specify at least one container source")),
    }
}

/// Splits `CONTAINER:PATH`. Text that begins with `/` or `.` is a local path, even with colons.
fn container_of(text: &str) -> Option<(&str, &str)> {
    let (container, path) = text.split_once(':')?;
    let is_local = container.is_empty() || container.starts_with(['/', '.']);
    (!is_local).then_some((container, path))
}

struct Copy<'a> {
    session: &'a Session,
    /// Copies the target of a link instead of the link.
    follows: bool,
    archive: bool,
    quiet: bool,
}

impl Copy<'_> {
    async fn take_out(
        &self,
        container: &str,
        source: &str,
        destination: &str,
    ) -> Result<(), Error> {
        let to = if destination == "-" {
            destination.to_owned()
        } else {
            local::absolute(destination)?
        };
        local::check_output(&to)?;
        let (mut source, mut rebase) = (source.to_owned(), String::new());
        if self.follows
            && let Ok(found) = remote::stat(self.session, container, &source).await
            && found.is_link()
        {
            (source, rebase) =
                plan::rebased(&source, &plan::target_of(&source, &found.link_target));
        }
        let (found, body) = remote::archive(self.session, container, &source).await?;
        if to == "-" {
            return remote::print(body).await;
        }
        let info = Info {
            path: source,
            exists: true,
            is_directory: found.is_directory(),
            rebase,
        };
        let progress = Progress::start(self.quiet, "Copying from container - ");
        let destination = to.clone();
        let done = local::unpack(body, info, destination, progress.counter()).await;
        progress.end(done.is_ok().then_some(to.as_str()));
        done
    }

    async fn put_in(&self, container: &str, source: &str, destination: &str) -> Result<(), Error> {
        let from = if source == "-" {
            source.to_owned()
        } else {
            local::absolute(source)?
        };
        let info = self.destination(container, destination).await?;
        let shown = format!("{container}:{}", info.path);
        if from == "-" {
            if !info.is_directory {
                return Err(Error::Plain(format!(
                    "destination \"{container}:{destination}\" must be a directory"
                )));
            }
            let progress = Progress::start(self.quiet, "Copying to container - ");
            let done = remote::extract(
                self.session,
                container,
                &info.path,
                self.archive,
                upload::read(tokio::io::stdin()),
            )
            .await;
            progress.end(done.is_ok().then_some(shown.as_str()));
            return done;
        }
        let source = local::source(&from, self.follows)?;
        let plan = plan::prepare(&source, &info)?;
        let progress = Progress::start(self.quiet, "Copying to container - ");
        let name = plan.name.unwrap_or_else(|| source.name());
        let (packing, body) = local::pack(source.path, name, progress.counter());
        let done =
            remote::extract(self.session, container, &plan.directory, self.archive, body).await;
        // An error while packing is the reason why the daemon received an incomplete archive.
        let done = match (
            packing
                .await
                .map_err(|error| Error::Plain(error.to_string()))?,
            done,
        ) {
            (Err(error), Err(_)) if error.kind() != std::io::ErrorKind::BrokenPipe => {
                Err(Error::Plain(error.to_string()))
            }
            (_, done) => done,
        };
        progress.end(done.is_ok().then_some(shown.as_str()));
        done
    }

    /// Describes the destination. A path that cannot be read counts as missing: the copy may create
    /// it.
    async fn destination(&self, container: &str, destination: &str) -> Result<Info, Error> {
        let mut info = Info {
            path: destination.to_owned(),
            ..Info::default()
        };
        let mut found = remote::stat(self.session, container, destination).await;
        if let Ok(link) = &found
            && link.is_link()
        {
            info.path = plan::target_of(destination, &link.link_target);
            found = remote::stat(self.session, container, &info.path).await;
        }
        if let Ok(found) = found {
            if found.is_device() {
                return Err(Error::Plain(format!(
                    "destination \"{container}:{destination}\" must be a directory or a regular file: got a device"
                )));
            }
            (info.exists, info.is_directory) = (true, found.is_directory());
        }
        Ok(info)
    }
}

/// Returns true if progress can be shown on a terminal.
fn shows() -> bool {
    std::io::stderr().is_terminal()
}

impl Info {
    /// Returns the name of the archive's first entry.
    fn name(&self) -> String {
        if !self.rebase.is_empty() {
            return self.rebase.clone();
        }
        match path::split(&self.path).1.as_str() {
            "/" => String::new(),
            name => name.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_stands_before_the_first_colon() {
        for (text, wanted) in [
            ("c:/a:b", Some(("c", "/a:b"))),
            ("c:", Some(("c", ""))),
            ("./c:a", None),
            ("/c:a", None),
            ("file", None),
            ("-", None),
            (":a", None),
            ("..:a", None),
        ] {
            assert_eq!(container_of(text), wanted, "{text}");
        }
    }
}
