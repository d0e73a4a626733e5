//! The commit of a repository's default branch, without a list of all merge requests at each request.
//!
//! Invariant: a new commit is always one that the server has named as its `HEAD`.

use crate::node::build::git::{self, Git};
use parking_lot::Mutex;
use std::time::{Duration, Instant};
use wsw_builder::Error;

/// Time after which a source notices that another branch has become the default, although nobody has pushed.
const MAX_AGE: Duration = Duration::from_secs(600);

#[derive(Clone)]
struct Known {
    url: String,
    name: String,
    commit: String,
    listed: Instant,
}

#[derive(Default)]
pub(super) struct DefaultBranch(Mutex<Option<Known>>);

impl DefaultBranch {
    pub fn forget(&self) {
        self.0.lock().take();
    }

    pub async fn commit(&self, git: Git<'_>) -> Result<String, Error> {
        let url = git.repository.url.clone();
        let known = self.0.lock().clone();
        if let Some(known) = known.filter(|it| it.url == url && it.listed.elapsed() < MAX_AGE)
            && git::commit_of_branch(git, &known.name).await?.as_ref() == Some(&known.commit)
        {
            return Ok(known.commit);
        }

        self.forget();
        let Some((name, commit)) = git::default_branch(git).await? else {
            return git::commit(git, git::BRANCHES_FIRST).await;
        };
        *self.0.lock() = Some(Known {
            url,
            name,
            commit: commit.clone(),
            listed: Instant::now(),
        });
        Ok(commit)
    }
}
