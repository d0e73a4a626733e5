//! Git repositories as sources of `ADD`.
//!
//! Owns: their part of the cache's key, which is the commit.
//! Invariant: files of a repository are loaded only for a step that is not in the cache.

use super::Session;
use super::sources::Input;
use crate::Error;
use crate::files::Hasher;
use crate::git::{self, Repository};
use crate::ignore::IgnoreFile;
use crate::language::Copy;

/// Shortest part of a commit's id that `--checksum` may name.
const MIN_CHECKSUM: usize = 7;

/// Commit of a repository that a step copies from.
#[derive(Debug, Clone)]
pub(super) struct Commit {
    pub repository: Repository,
    id: String,
    keeps_git_directory: bool,
}

impl Commit {
    /// Adds everything that the copied files depend on.
    pub(super) fn add_to(&self, key: &mut Hasher, exclude: &IgnoreFile) {
        for field in ["git", self.id.as_str(), self.repository.directory.as_str()] {
            key.add(field.as_bytes());
        }
        key.add(&[u8::from(self.keeps_git_directory)]);
        for line in exclude.lines() {
            key.add(line.as_bytes());
        }
    }
}

impl Session {
    /// Finds the commit of a repository, without its files.
    pub(super) async fn repository(&self, address: &str, copy: &Copy) -> Result<Input, Error> {
        let mut repository = Repository::parse(address)?;
        repository.is_https_only = self.build.options.rules.is_some();
        let repository = git::with_login(repository, &*self.client).await;
        let id = self.host.commit(&repository).await?;
        check(&copy.checksum, &id)?;
        let pattern = crate::glob::escaped(&repository.directory);
        Ok(Input {
            own_directory: Some(self.scratch.next_path()),
            pattern,
            is_download: true,
            commit: Some(Commit {
                repository,
                id,
                keeps_git_directory: copy.keep_git_dir,
            }),
        })
    }

    /// Loads the files of all repositories among the sources.
    pub(super) async fn load_repositories(&self, inputs: &[Input]) -> Result<(), Error> {
        for input in inputs {
            if let (Some(commit), Some(directory)) = (&input.commit, &input.own_directory) {
                let Commit {
                    repository,
                    id,
                    keeps_git_directory,
                } = commit;
                let loaded = self
                    .host
                    .check_out(repository, id, *keeps_git_directory, directory);
                loaded.await?;
            }
        }
        Ok(())
    }
}

/// Compares a commit with `--checksum`, which may be the begin of its id.
fn check(checksum: &str, commit: &str) -> Result<(), Error> {
    if checksum.is_empty() {
        return Ok(());
    }
    let is_hex = checksum.bytes().all(|byte| byte.is_ascii_hexdigit());
    if checksum.len() < MIN_CHECKSUM || !is_hex {
        return Err(Error::Failed(format!(
            "invalid checksum {checksum:?} for a git repository: want the id of a commit"
        )));
    }
    if commit.starts_with(&checksum.to_ascii_lowercase()) {
        Ok(())
    } else {
        Err(Error::Failed(format!(
            "expected checksum to match {checksum}, got {commit}"
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksums_name_a_commit() {
        let commit = "0123456789abcdef0123456789abcdef01234567";
        for good in ["", "0123456", "0123456789ABCDEF", commit] {
            assert_eq!(check(good, commit), Ok(()), "{good}");
        }
        for (bad, reason) in [
            ("01234", "want the id of a commit"),
            ("sha256:0123456", "want the id of a commit"),
            ("1234567", "got 0123456789abcdef"),
        ] {
            let error = check(bad, commit).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }
}
