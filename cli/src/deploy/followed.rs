//! The files of a writable path that follow the project: all but those that Git ignores, which are data.

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use wsw_api::volume::project::{MAX_FOLLOWED_BYTES, MAX_FOLLOWED_FILES, Version};
use wsw_archive::listed::{self, Listed};

/// Files by which Git keeps a directory that has no other ones.
const PLACEHOLDERS: [&str; 3] = [".gitignore", ".gitkeep", ".keep"];

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Followed {
    pub files: Vec<Listed>,
    pub is_tracked: bool,
}

/// Returns what Git prints in a directory; none if it fails, as it does outside of a repository.
fn git(directory: &Path, arguments: &[&str]) -> Option<String> {
    let mut git = Command::new("git");
    git.arg("--no-optional-locks").args(arguments);
    let done = git
        .current_dir(directory)
        .stdin(Stdio::null())
        .output()
        .ok()?;
    (done.status.success()).then(|| String::from_utf8_lossy(&done.stdout).into_owned())
}

/// Returns the paths below a directory that are not in Git.
fn untracked(directory: &Path, flags: &[&str]) -> Option<BTreeSet<PathBuf>> {
    let list = ["ls-files", "-z", "--others", "--exclude-standard"];
    let text = git(directory, &[list.as_slice(), flags].concat())?;
    Some(
        text.split_terminator('\0')
            .map(|it| directory.join(it))
            .collect(),
    )
}

impl Followed {
    /// Returns none for a path that is too large. `hidden` are the paths in it that have volumes of their own.
    pub fn of(
        path: &Path,
        hidden: &BTreeSet<PathBuf>,
        is_checkout: bool,
    ) -> io::Result<Option<Self>> {
        let (mut files, mut is_tracked) = (Some(Vec::new()), is_checkout);
        if path.is_file() {
            files = Some(vec![Listed {
                name: path
                    .file_name()
                    .unwrap_or_default()
                    .to_string_lossy()
                    .into_owned(),
                path: path.to_owned(),
                bytes: path.metadata()?.len(),
                is_link: false,
            }]);
        } else if path.is_dir() {
            let others = |flags| (!is_checkout).then(|| untracked(path, flags)).flatten();
            // Git cannot list a directory within an ignored one.
            let as_a_whole = || {
                let is_ignored = !is_checkout && git(path, &["check-ignore", "-q", "."]).is_some();
                BTreeSet::from_iter(is_ignored.then(|| path.to_owned()))
            };
            let ignored = others(&["--ignored", "--directory"]).unwrap_or_else(as_a_whole);
            is_tracked |= others(&[]).is_some_and(|untracked| untracked.is_empty());
            let is_left_out =
                |it: &Path| it.ends_with(".git") || hidden.contains(it) || ignored.contains(it);
            if !ignored.contains(path) {
                files = listed::list(path, MAX_FOLLOWED_FILES, &is_left_out)?;
            }
        }

        let fits =
            |all: &Vec<Listed>| all.iter().map(|it| it.bytes).sum::<u64>() <= MAX_FOLLOWED_BYTES;
        Ok(files.filter(fits).map(|files| Self { files, is_tracked }))
    }

    /// False for a directory that the project has only for the data of tasks.
    pub fn has_any(&self) -> bool {
        let is_placeholder = |it: &Listed| PLACEHOLDERS.iter().any(|name| it.path.ends_with(name));
        !self.files.iter().all(is_placeholder)
    }

    pub fn version(&self) -> io::Result<Version> {
        let digests = self
            .files
            .iter()
            .map(|it| Ok((it.name.clone(), it.digest()?)));
        Ok(Version {
            files: digests.collect::<io::Result<_>>()?,
            is_tracked: self.is_tracked,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_git_ignores_is_data() {
        let top = tempfile::tempdir().unwrap();
        let run = |script: &str| {
            let done = Command::new("sh")
                .args(["-ec", script])
                .current_dir(&top)
                .status();
            assert!(done.unwrap().success(), "{script}");
        };
        let followed = |name: &str| {
            let found = Followed::of(&top.path().join(name), &BTreeSet::new(), false);
            let Followed { files, is_tracked } = found.unwrap().unwrap();
            (
                Vec::from_iter(files.into_iter().map(|it| it.name)).join(" "),
                is_tracked,
            )
        };
        run("mkdir -p conf/cache db/base; touch conf/a conf/cache/b conf/c.log db/base/rows");
        assert_eq!(followed("conf"), ("a c.log cache/b".into(), false));

        run("git init -q; printf 'cache\\n*.log\\n/db\\n' >.gitignore");
        assert_eq!(followed("conf"), ("a".into(), false));
        run("git add -A");
        assert_eq!(followed("conf"), ("a".into(), true));
        assert_eq!(followed("db").0, "");
        assert_eq!(followed("db/base").0, "");
        assert_eq!(followed("conf/c.log").0, "c.log");
    }
}
