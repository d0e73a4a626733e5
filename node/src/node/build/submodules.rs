//! The submodules of a checkout.
//!
//! One `git submodule update --recursive` would use the login for all of them. So they are made active one after
//! the other, and each call has the login only if that submodule's address may get it.
//! Invariant: git alone chooses the paths and commits, and writes the files, so that all its checks of a hostile
//! repository apply.

use super::git::{Git, MAX_OUTPUT, run};
use std::path::{Path, PathBuf};
use wsw_builder::Error;

/// Submodules of one checkout, with those of each other.
const MAX_SUBMODULES: usize = 1_000;

/// Loads the submodules of the commit that is checked out in a directory, and their own ones.
pub(super) async fn load(git: Git<'_>, top: &Path) -> Result<(), Error> {
    let (mut waiting, mut count) = (vec![top.to_owned()], 0);
    while let Some(directory) = waiting.pop() {
        if directory.join(".gitmodules").symlink_metadata().is_err() {
            continue;
        }
        run(git, &directory, &["submodule", "--quiet", "init"]).await?;
        let settings = list(git, &directory, &["config", "--local", "-z", "--list"]).await?;
        let addresses = Vec::from_iter(settings.iter().filter_map(|it| address(it)));
        count += addresses.len();
        if count > MAX_SUBMODULES {
            let why = format!("it has more than {MAX_SUBMODULES} submodules");
            return Err(failed(git, &why));
        }

        for (name, _) in &addresses {
            set_active(git, &directory, name, "false").await?;
        }
        for (name, url) in addresses {
            let is_skipped = settings.contains(&format!("submodule.{name}.update\nnone"));
            if !is_skipped {
                set_active(git, &directory, name, "true").await?;
                update(git, &directory, name, url).await?;
            }
        }
        waiting.extend(loaded(git, &directory).await?);
    }
    Ok(())
}

fn failed(git: Git<'_>, why: &str) -> Error {
    Error::Failed(format!("{}: {why}", git.repository))
}

/// Returns the name and the address of a submodule, if a setting of `git config -z` has them.
fn address(setting: &str) -> Option<(&str, &str)> {
    let (key, url) = setting.split_once('\n')?;
    Some((key.strip_prefix("submodule.")?.strip_suffix(".url")?, url))
}

/// Runs a command whose items end with NUL. A submodule that was misread would stay active, and get another's login.
async fn list(git: Git<'_>, directory: &Path, words: &[&str]) -> Result<Vec<String>, Error> {
    let listed = run(git, directory, words).await?;
    if listed.len() as u64 >= MAX_OUTPUT || listed.contains(char::REPLACEMENT_CHARACTER) {
        let why = "the list of its submodules is too long, or not UTF-8";
        return Err(failed(git, why));
    }
    Ok(listed.split_terminator('\0').map(str::to_owned).collect())
}

async fn set_active(git: Git<'_>, directory: &Path, name: &str, value: &str) -> Result<(), Error> {
    let key = format!("submodule.{name}.active");
    let words = ["config", "--local", &key, value];
    run(git, directory, &words).await.map(drop)
}

/// Loads the submodule that has become active last. The earlier ones are at their commits, and ask no server.
async fn update(git: Git<'_>, directory: &Path, name: &str, url: &str) -> Result<(), Error> {
    let repository = git.repository.submodule(url);
    let repository =
        repository.map_err(|why| failed(git, &format!("submodule {name:?}: {why}")))?;
    let own = Git {
        repository: &repository,
        ..git
    };
    let shallow = ["submodule", "--quiet", "update", "--depth=1"];
    if run(own, directory, &shallow).await.is_ok() {
        return Ok(());
    }
    let is_anonymous = own.key().is_none() && repository.own_login().is_none();
    let advice = if is_anonymous { git.advice } else { "" };
    let with_history = run(own, directory, &["submodule", "--quiet", "update"]).await;
    with_history
        .map(drop)
        .map_err(|error| Error::Failed(format!("submodule {error}{advice}")))
}

/// Returns the directories of the submodules that git has loaded. None of them is reached through a link.
async fn loaded(git: Git<'_>, directory: &Path) -> Result<Vec<PathBuf>, Error> {
    let words = [
        "submodule",
        "--quiet",
        "foreach",
        r#"printf '%s\0' "$sm_path""#,
    ];
    let unreadable = |error: std::io::Error| failed(git, &error.to_string());
    let directory = tokio::fs::canonicalize(directory)
        .await
        .map_err(unreadable)?;
    let mut all = Vec::new();
    for path in list(git, &directory, &words).await? {
        let named = directory.join(&path);
        let real = tokio::fs::canonicalize(&named).await.map_err(unreadable)?;
        if real != named || real == directory || !real.starts_with(&directory) {
            return Err(failed(git, &format!("submodule {path:?} is a link")));
        }
        all.push(real);
    }
    Ok(all)
}
