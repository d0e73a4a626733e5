//! The submodules of a checkout.
//!
//! `git submodule update` would use one login for all of them. So git only resolves their addresses, and each is
//! loaded like a repository of its own.

use super::git::{Git, MAX_OUTPUT, run};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use wsw_builder::Error;
use wsw_builder::git::{Repository, directory_within, is_commit};

pub(super) struct Submodule {
    pub repository: Repository,
    pub commit: String,
    /// It exists, and is empty.
    pub directory: PathBuf,
}

/// Lists the submodules of the commit that is checked out in a directory, without their own ones.
pub(super) async fn list(git: Git<'_>, directory: &Path) -> Result<Vec<Submodule>, Error> {
    if directory.join(".gitmodules").symlink_metadata().is_err() {
        return Ok(Vec::new());
    }
    run(git, directory, &["submodule", "--quiet", "init"]).await?;
    let declared = settings(git, directory, "--blob=HEAD:.gitmodules").await?;
    let resolved = settings(git, directory, "--local").await?;
    let mut all = Vec::new();
    for (key, url) in &resolved {
        let section = key.strip_suffix(".url");
        let Some(section) = section.filter(|it| it.starts_with("submodule.")) else {
            continue;
        };
        let update = resolved.get(&format!("{section}.update"));
        if update.is_some_and(|it| it == "none") {
            continue;
        }
        let path = declared.get(&format!("{section}.path"));
        let path = path.map_or("", String::as_str);
        let failed = |why: &dyn std::fmt::Display| {
            Error::Failed(format!("{}: submodule {path:?}: {why}", git.repository))
        };
        let entry = run(git, directory, &["ls-tree", "-z", "HEAD", "--", path]).await?;
        let commit = linked_commit(&entry, path).ok_or_else(|| failed(&"it has no commit"))?;
        all.push(Submodule {
            repository: git.repository.submodule(url).map_err(|it| failed(&it))?,
            commit: commit.to_owned(),
            directory: directory_within(directory, path)?,
        });
    }
    Ok(all)
}

/// Reads one file of git's settings.
async fn settings(
    git: Git<'_>,
    directory: &Path,
    file: &str,
) -> Result<BTreeMap<String, String>, Error> {
    let words = ["config", file, "--no-includes", "-z", "--list"];
    let listed = run(git, directory, &words).await?;
    if listed.len() as u64 >= MAX_OUTPUT {
        let repository = git.repository;
        return Err(Error::Failed(format!("{repository}: too many submodules")));
    }
    let pairs = listed.split('\0').filter_map(|it| it.split_once('\n'));
    Ok(pairs.map(|(key, it)| (key.into(), it.into())).collect())
}

/// Reads the output of `git ls-tree -z` for the path of a submodule.
fn linked_commit<'a>(entry: &'a str, path: &str) -> Option<&'a str> {
    let (commit, rest) = entry.strip_prefix("160000 commit ")?.split_once('\t')?;
    (is_commit(commit) && rest.strip_suffix('\0') == Some(path)).then_some(commit)
}
