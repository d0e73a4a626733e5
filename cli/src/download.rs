//! Archives of the daemon, written to a file or to standard output (`save`, `export`, `swarm backup`).
//!
//! Invariant: an interrupted download leaves no partial archive and changes no file.

use std::io::{IsTerminal, Write};
use std::path::Path;

use hyper::body::Incoming;
use wsw_archive::{AtomicFile, Durability};

use super::{
    args::Matches,
    errors::{Error, os_text},
    platform,
    stream::Reader,
};

/// File of `--output`; none for standard output.
pub struct Target<'a>(Option<&'a str>);

impl<'a> Target<'a> {
    /// Checks the path before anything is requested. `what` names the archive in errors.
    pub fn new(matches: &'a Matches, what: &str) -> Result<Self, Error> {
        let path = matches.text("output").filter(|path| !path.is_empty());
        let verb = if what == "image" { "save" } else { "export" };
        Self::at(path, &format!("{verb} {what}"))
    }

    /// The same for a path from elsewhere. `action` names the command's work in errors.
    pub fn at(path: Option<&'a str>, action: &str) -> Result<Self, Error> {
        if path.is_none() && std::io::stdout().is_terminal() {
            return Err(Error::plain(
                "cowardly refusing to save to a terminal. Use the -o flag or redirect",
            ));
        }
        if let Some(path) = path {
            check(Path::new(path))
                .map_err(|why| Error::Plain(format!("failed to {action}: {why}")))?;
        }
        Ok(Self(path))
    }

    pub async fn write(&self, answer: http::Response<Incoming>) -> Result<(), Error> {
        let mut reader = Reader::new(answer.into_body());
        let Some(path) = self.0 else {
            let mut out = std::io::stdout().lock();
            while let Some(piece) = reader.chunk().await? {
                out.write_all(&piece)?;
            }
            return Ok(out.flush()?);
        };
        let temp = format!("{path}.{:08x}.part", rand::random::<u32>());
        let failed = |error| Error::Plain(format!("open {path}: {}", os_text(&error)));
        let new = AtomicFile::create_new(temp.into(), 0o600).map_err(failed)?;
        while let Some(piece) = reader.chunk().await? {
            new.file().write_all(&piece)?;
        }
        let committed = new.commit(Path::new(path), Durability::Content);
        committed.map(drop).map_err(failed)
    }
}

/// Checks the output path like docker. The archive replaces an existing file, so that must be a
/// regular file: neither a link nor `/dev/null` is replaced.
fn check(path: &Path) -> Result<(), String> {
    let directory = path
        .parent()
        .filter(|directory| !directory.as_os_str().is_empty())
        .unwrap_or(Path::new("."));
    let invalid = |why: &str| {
        Err(format!(
            "invalid output path: stat {}: {why}",
            directory.display()
        ))
    };
    match std::fs::metadata(directory) {
        Ok(about) if !about.is_dir() => return invalid("not a directory"),
        Err(error) => return invalid(&os_text(&error)),
        Ok(_) => {}
    }
    let Ok(about) = std::fs::symlink_metadata(path) else {
        return Ok(());
    };
    let kind = about.file_type();
    let what = match () {
        () if kind.is_file() => return Ok(()),
        () if kind.is_dir() => "a directory",
        () if kind.is_symlink() => "a symbolic link directly",
        () => platform::special_file(kind),
    };
    Err(format!("cannot write to {what}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaces_regular_files_only() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        std::fs::write(at("file"), "x").unwrap();
        std::os::unix::fs::symlink("file", at("link")).unwrap();
        let _socket = std::os::unix::net::UnixListener::bind(at("socket")).unwrap();
        assert_eq!((check(&at("file")), check(&at("new"))), (Ok(()), Ok(())));
        for (path, why) in [
            (
                at("link"),
                "cannot write to a symbolic link directly".to_owned(),
            ),
            (at("socket"), "cannot write to a socket".to_owned()),
            (
                directory.path().to_owned(),
                "cannot write to a directory".to_owned(),
            ),
            (
                "/dev/null".into(),
                "cannot write to a character device file".to_owned(),
            ),
            (
                at("no/file"),
                format!(
                    "invalid output path: stat {}: no such file or directory",
                    at("no").display()
                ),
            ),
            (
                at("file/x"),
                format!(
                    "invalid output path: stat {}: not a directory",
                    at("file").display()
                ),
            ),
        ] {
            assert_eq!(check(&path), Err(why), "{}", path.display());
        }
    }
}
