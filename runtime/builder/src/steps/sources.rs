//! Sources that files are copied from: contexts, stages, images, heredocs, URLs.

use super::repository::Commit;
use super::{Session, State, blocking};
use crate::Error;
use crate::files::Ownership;
use crate::host::WrittenFiles;
use crate::plan::Base;
use sha2::{Digest, Sha256};
use std::io::Read;
use std::path::{Path, PathBuf};
use wsw_archive::Root;

/// Tree that a copy or a mount comes from.
#[derive(Debug, Clone)]
pub(super) enum Origin {
    /// Directory of this node.
    Directory(PathBuf),
    State(Box<State>),
}

impl Origin {
    /// Files of a context belong to root, those of an image keep their owners.
    pub(super) fn ownership(&self) -> Ownership {
        match self {
            Self::Directory(_) => Ownership::Root,
            Self::State(_) => Ownership::Source,
        }
    }
}

/// Opened tree, mounted as long as this exists.
pub(super) struct OpenOrigin {
    pub tree: Root,
    _files: Option<Box<dyn WrittenFiles>>,
}

/// One source of a copy.
#[derive(Debug, Clone)]
pub(super) struct Input {
    /// Directory that only this build uses; none for the origin of the instruction.
    pub own_directory: Option<PathBuf>,
    pub pattern: String,
    pub is_download: bool,
    /// Commit whose files are loaded into the own directory when they are needed.
    pub commit: Option<Commit>,
}

impl Session {
    /// Finds what `--from` names; the build's context without it.
    pub(super) async fn origin(&mut self, from: &str) -> Result<Origin, Error> {
        if from.is_empty() {
            return Ok(Origin::Directory(self.build.context.clone()));
        }
        let base = self.plan.source(from, self.stage, &self.build.options)?;
        if let Base::Directory(directory) = base {
            return Ok(Origin::Directory(directory));
        }
        let platform = self
            .plan
            .stages
            .get(self.stage)
            .map(|stage| stage.platform.clone());
        let state = self.base(&base, &platform.unwrap_or_default()).await?;
        Ok(Origin::State(Box::new(state)))
    }

    pub(super) async fn open_origin(&self, origin: &Origin) -> Result<OpenOrigin, Error> {
        match origin {
            Origin::Directory(directory) => Ok(OpenOrigin {
                tree: Root::open(directory)
                    .map_err(|error| crate::files::at("open", "build context", error))?,
                _files: None,
            }),
            Origin::State(state) => {
                let (root, files) = self.host.open(&state.layers).await?;
                Ok(OpenOrigin {
                    tree: Root::untrusted(root),
                    _files: Some(files),
                })
            }
        }
    }

    /// Stores a heredoc as a file with its name.
    pub(super) async fn heredoc(&self, name: &str, content: String) -> Result<Input, Error> {
        let directory = self.scratch.next_path();
        let file = directory.join(safe_name(name)?);
        let made = directory.clone();
        blocking(move || {
            let written = std::fs::create_dir(&made).and_then(|()| std::fs::write(&file, content));
            written
                .and_then(|()| set_file(&file, 0o644, Some(std::time::SystemTime::UNIX_EPOCH)))
                .map_err(|error| crate::files::at("write", "heredoc", error))
        })
        .await?;
        Ok(Input {
            own_directory: Some(directory),
            pattern: crate::glob::escaped(name),
            is_download: false,
            commit: None,
        })
    }

    /// Downloads a source of `ADD`.
    pub(super) async fn download(&self, url: &str, checksum: &str) -> Result<Input, Error> {
        self.check_download(url)?;
        let path = url.split(['?', '#']).next().unwrap_or(url);
        let rest = path.split_once("://").map_or(path, |(_, rest)| rest);
        let path = rest.split_once('/').map_or("", |(_, path)| path);
        let path = percent_encoding::percent_decode_str(path).decode_utf8_lossy();
        let name = match wsw_archive::path::base(&path) {
            "." | "/" => "__unnamed__",
            name => name,
        };
        let directory = self.scratch.next_path();
        let file = directory.join(safe_name(name)?);
        std::fs::create_dir(&directory)
            .map_err(|error| crate::files::at("mkdir", "download", error))?;
        let downloaded = self.host.download(url, &file).await?;
        let (checksum, url) = (checksum.to_owned(), url.to_owned());
        blocking(move || {
            if !checksum.is_empty() {
                check(&file, &checksum, &url)?;
            }
            let since_epoch = downloaded.modified.unwrap_or_default().0;
            let time =
                std::time::SystemTime::UNIX_EPOCH + std::time::Duration::from_nanos(since_epoch);
            set_file(&file, 0o600, Some(time))
                .map_err(|error| crate::files::at("chmod", "download", error))
        })
        .await?;
        Ok(Input {
            own_directory: Some(directory),
            pattern: crate::glob::escaped(name),
            is_download: true,
            commit: None,
        })
    }
}

fn safe_name(name: &str) -> Result<&str, Error> {
    let is_bad = name.is_empty() || matches!(name, "." | "..") || name.contains(['/', '\0']);
    if is_bad {
        return Err(Error::Failed(format!("{name:?} is no name for a file")));
    }
    Ok(name)
}

fn set_file(
    file: &Path,
    mode: u32,
    modified: Option<std::time::SystemTime>,
) -> std::io::Result<()> {
    use std::os::unix::fs::PermissionsExt;
    let opened = std::fs::File::options().write(true).open(file)?;
    if let Some(modified) = modified {
        opened.set_modified(modified)?;
    }
    opened.set_permissions(std::fs::Permissions::from_mode(mode))
}

/// Compares a file with `--checksum=sha256:…`.
fn check(file: &Path, checksum: &str, url: &str) -> Result<(), Error> {
    let Some(wanted) = checksum.strip_prefix("sha256:") else {
        return Err(Error::Failed(format!(
            "unsupported checksum {checksum:?}: want sha256:…"
        )));
    };
    let failed = |error| crate::files::at("read", "download", error);
    let mut reader = std::fs::File::open(file).map_err(failed)?;
    let mut hasher = Sha256::new();
    let mut buffer = vec![0; 64 << 10];
    loop {
        let read = reader.read(&mut buffer).map_err(failed)?;
        if read == 0 {
            break;
        }
        hasher.update(buffer.get(..read).unwrap_or_default());
    }
    let found = hex::encode(hasher.finalize());
    if found.eq_ignore_ascii_case(wanted) {
        Ok(())
    } else {
        Err(Error::Failed(format!(
            "digest mismatch for {url}: sha256:{found} (expected: {checksum})"
        )))
    }
}
