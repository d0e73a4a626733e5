//! Sources: a branch or tag of a Git repository, whose commits the swarm deploys to one stack.
//!
//! ```text
//! new commit ──> attempt ──┬─> released, unchanged, failed      final for this commit, until a user asks again
//!                   ^      └─> postponed ─┐
//!                   └─────────────────────┘
//! ```
//! Owns: the stored shapes, and the contract with the process that runs `wsw deploy`.
//! Invariant: each attempt has a user of its own, which ends with it. So the process of a former leader, or of
//! an earlier commit, can change nothing.

use crate::access::User;
use crate::id::{SourceId, TaskId, UserId};
use crate::payload::PayloadData;
use crate::time::{Nanos, Time};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Hidden subcommand that deploys a checkout.
pub const SUBCOMMAND: &str = "source-deploy";
/// Its exit code when a registry or the managers were not available (`EX_TEMPFAIL`).
pub const TRY_AGAIN: u8 = 75;
/// Beginning of the path of a webhook. The source's id follows.
pub const WEBHOOK: &str = "/.well-known/wsw/sync/";
/// Size of the names and values of a source's single variables. Each of its releases keeps them.
pub const MAX_VARIABLE_BYTES: usize = 64 << 10;

/// Variables that users have set one by one. They take precedence over those of the secret.
pub type Variables = BTreeMap<String, PayloadData>;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Source {
    pub id: SourceId,
    pub stack: String,
    /// Counts attempts and the changes of users.
    pub version: u64,
    pub settings: Settings,
    pub is_paused: bool,
    pub request: Option<Request>,
    /// Why the last request to the repository has failed.
    pub error: Option<String>,
    /// The last one.
    pub attempt: Option<Attempt>,
    /// Last release that an attempt has found to be as the project says.
    pub baseline: u64,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub variables: Variables,
}

/// What an administrator has chosen.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    /// `URL#REFERENCE:DIRECTORY`, without a password.
    pub address: String,
    /// Names of secrets: a token or a private key, the project's variables, and the logins of registries.
    pub login_secret: Option<String>,
    pub env_secret: Option<String>,
    pub registry_secret: Option<String>,
    /// Values of `--file` and `--profile` for `wsw deploy`.
    pub files: Vec<String>,
    pub profiles: Vec<String>,
    /// Time between two requests to the repository.
    pub interval: Nanos,
    /// Bytes of a checkout.
    pub max_size: u64,
    /// Keys of an SSH server. The first contact sets them if there are none.
    pub known_hosts: String,
    /// Further repositories, or groups of them, that get the login as submodules.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub login_for: Vec<String>,
}

impl Settings {
    /// The secrets, each with its flag.
    pub fn secrets(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let all = [
            ("--login-secret", &self.login_secret),
            ("--env-secret", &self.env_secret),
            ("--registry-secret", &self.registry_secret),
        ];
        (all.into_iter()).filter_map(|(flag, name)| Some((flag, name.as_deref()?)))
    }
}

/// A user wants the current commit deployed, even if it was tried before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    Again,
    /// Also if a service then leaves its data behind.
    Forced,
}

/// The deployment of one commit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    pub commit: String,
    /// By the wall clock.
    pub at: Time,
    /// Has the role `deploy` in the stack, until there is an outcome.
    pub user: Arc<User>,
    /// Lowest number that its release can have.
    pub first_release: u64,
    pub is_forced: bool,
    pub outcome: Option<Outcome>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The release with this number has begun.
    Released(u64),
    Unchanged,
    Failed(String),
    /// The cause is not in the commit, which is tried again.
    Postponed(String),
}

/// A write to the source of a stack.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SourceWrite {
    Add(Settings),
    Update(Settings),
    Remove,
    Sync(Request),
    SetPaused(bool),
    /// The leader has asked the repository, when the source had this version.
    Asked {
        version: u64,
        error: Option<String>,
        known_hosts: String,
    },
    /// The leader begins an attempt with the commit that it was told then.
    Begin {
        version: u64,
        commit: String,
    },
    /// The outcome counts only if the attempt has made no release.
    End {
        user: UserId,
        outcome: Outcome,
    },
    /// Sets variables, or removes those without a value, and asks for a deployment.
    SetVariables(BTreeMap<String, Option<PayloadData>>),
}

impl Attempt {
    /// Id of its own log on the manager that has made it.
    pub fn log_id(&self) -> TaskId {
        TaskId::from_bytes(*self.user.id.as_bytes())
    }
}

impl Source {
    /// The attempt that has no outcome yet.
    pub fn running(&self) -> Option<&Attempt> {
        (self.attempt.as_ref()).filter(|attempt| attempt.outcome.is_none())
    }

    /// True if this commit needs an attempt.
    pub fn wants(&self, commit: &str) -> bool {
        let is_open = |last: &Attempt| {
            last.commit != commit || matches!(last.outcome, Some(Outcome::Postponed(_)))
        };
        self.request.is_some() || self.attempt.as_ref().is_none_or(is_open)
    }

    /// Id of its log on each manager.
    pub const fn log_id(&self) -> TaskId {
        TaskId::from_bytes(*self.id.as_bytes())
    }
}

/// Standard input of [`SUBCOMMAND`], as JSON. The project is in its working directory.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Deployment {
    /// Of `wsw`.
    pub arguments: Vec<String>,
    pub commit: String,
    /// Content of a file like `.env`.
    pub variables: Vec<u8>,
    /// Those that replace some of them.
    pub overrides: BTreeMap<String, String>,
    pub is_forced: bool,
}
