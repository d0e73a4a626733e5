//! Backups of volumes: what the claim records of them, and the credentials of a repository.
//!
//! Owns: the shapes, and the effect of the home's report.
//! Invariant: a claim names the secret of a repository, and never has its content.

use super::keys::RepositoryKey;
use super::moving::{Failure, cut};
use crate::id::{JobId, ServiceId};
use crate::time::{Nanos, Time};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Variables of a secret, by their prefixes. Others of restic would run commands or read files.
const VARIABLES: [&str; 3] = ["AWS_", "RESTIC_REST_USERNAME", "RESTIC_REST_PASSWORD"];
pub(super) const PASSWORD: &str = "RESTIC_PASSWORD";
/// Name of the repository with the swarm's state. That of a volume begins with a letter or digit.
pub const STATE_REPOSITORY: &str = "_swarm";
/// Reason of work that a user has ended.
pub const CANCELLED: &str = "it was cancelled";

/// Repository of restic with the snapshots of one volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repository {
    /// Path or URL, which ends with the volume's name.
    pub url: String,
    /// Name of the secret with its [`credentials`].
    pub secret: String,
}

/// One backup in a repository.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// Hexadecimal digits.
    pub id: String,
    pub at: Time,
    /// Its tag: the [identity](crate::access::identity) of the stack that it was made for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
}

/// Backups of one volume. Times are those of the leader's wall clock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Backups {
    /// Time from which its schedule counts, if it has one.
    pub since: Option<Time>,
    pub running: Option<Backup>,
    /// The last one that succeeded.
    pub last: Option<(Repository, Snapshot)>,
    /// Set if the latest attempt failed.
    pub failure: Option<Failure>,
    /// Reason why old snapshots were not removed after the last one.
    pub warning: Option<String>,
    pub is_overdue: bool,
    /// For the backup or restore of the volume that is in progress.
    #[serde(skip_serializing_if = "RepositoryKey::is_secret")]
    pub key: RepositoryKey,
}

/// Backups of the swarm's state and images.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SwarmBackups {
    pub repository: Repository,
    pub saves: Backups,
    /// Runs that read the last snapshots back.
    pub checks: Backups,
    /// A user has asked for the backup in progress.
    pub is_requested: bool,
    /// Digest of the volumes' homes when the last backup began.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub homes: u64,
}

/// Backup in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backup {
    /// Shared by the volumes of one task, which are copied in one pause.
    pub id: JobId,
    pub at: Time,
    pub repository: Repository,
    /// Options of `restic forget`; none keep all snapshots.
    pub keep: Vec<String>,
    /// Shell command to run first in a task.
    pub before: Option<String>,
    /// Longest pause of the tasks; they are not paused if it is 0.
    pub pause: Nanos,
    /// Bytes that restic has read.
    pub sent: u64,
    /// Tag of its snapshot. It removes only older ones with the same.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The commands of all services. Without them, any task that has the volume may run `before`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hooks: Vec<Hook>,
    /// Limit up to which a pause that was too short is tried again; 0 if a label has set `pause`.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub longest_pause: Nanos,
}

#[allow(clippy::trivially_copy_pass_by_ref)] // Required by serde.
pub(super) const fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// A shell command that runs once before a backup, in one of these tasks.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Hook {
    pub command: String,
    pub tasks: Vec<HookTasks>,
}

impl Backup {
    /// Returns the commands to run first, each with the tasks that may run it, if these are limited.
    pub fn commands(&self) -> Vec<(&str, Option<&[HookTasks]>)> {
        let hooks = self.hooks.iter();
        match &self.before {
            Some(command) if self.hooks.is_empty() => vec![(command, None)],
            _ => Vec::from_iter(hooks.map(|it| (it.command.as_str(), Some(it.tasks.as_slice())))),
        }
    }
}

/// Tasks in which the command before a backup may run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HookTasks {
    pub service: ServiceId,
    /// Version of a template that is within the grants of its stack. None if the stack has no limits.
    pub template: Option<u64>,
}

impl HookTasks {
    /// True if they include a task of this service and template.
    pub fn include(&self, service: ServiceId, template: Option<u64>) -> bool {
        self.service == service && (self.template.is_none() || self.template == template)
    }
}

/// Report of the home.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupProgress {
    Sending(u64),
    Done {
        snapshot: String,
        warning: Option<String>,
    },
    Failed(String),
}

impl Backups {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Ends the running backup, if there is one, as a failed one.
    pub fn abort(&mut self, reason: &str) {
        if let Some(id) = self.running.as_ref().map(|running| running.id) {
            self.apply(id, &BackupProgress::Failed(reason.to_owned()));
        }
    }

    /// Applies a report about the backup with this id, if that is the running one.
    pub fn apply(&mut self, id: JobId, progress: &BackupProgress) {
        let Some(mut running) = self.running.take_if(|running| running.id == id) else {
            return;
        };
        let at = running.at;
        match progress {
            BackupProgress::Sending(bytes) => {
                running.sent = *bytes;
                self.running = Some(running);
            }
            BackupProgress::Done { snapshot, warning } => {
                let (id, owner) = (cut(snapshot), running.owner);
                self.last = Some((running.repository, Snapshot { id, at, owner }));
                self.warning = warning.as_deref().map(cut);
                (self.failure, self.is_overdue) = (None, false);
            }
            BackupProgress::Failed(reason) => {
                let reason = cut(reason);
                self.failure = Some(Failure { reason, at });
            }
        }
    }
}

/// True for the name of a variable that [`credentials`] can have.
pub fn is_credential(name: &str) -> bool {
    name == PASSWORD || VARIABLES.iter().any(|known| name.starts_with(known))
}

/// True if [`credentials`] have the keys for S3. Without them, restic looks for those of the node.
pub fn has_s3_keys(credentials: &BTreeMap<String, String>) -> bool {
    let is_set = |name: &str| credentials.get(name).is_some_and(|it| !it.is_empty());
    is_set("AWS_ACCESS_KEY_ID") && is_set("AWS_SECRET_ACCESS_KEY")
}

/// Reads the secret of a repository as environment variables of restic. It has lines `NAME=VALUE`, or
/// the password alone. No error quotes it.
pub fn credentials(secret: &[u8]) -> Result<BTreeMap<String, String>, String> {
    let text = str::from_utf8(secret).ok();
    let text = text.filter(|text| !text.contains('\0'));
    let text = text.ok_or("it is not text in UTF-8")?;
    let text = text.trim_start_matches('\u{feff}').trim();
    if text.lines().count() == 1 && !text.contains(&format!("{PASSWORD}=")) {
        return Ok([(PASSWORD.to_owned(), text.to_owned())].into());
    }
    let mut variables = BTreeMap::new();
    for (line, number) in text.lines().map(str::trim).zip(1..) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let line = line.strip_prefix("export ").unwrap_or(line);
        let pair = line.split_once('=').filter(|(name, _)| is_credential(name));
        let (name, value) = pair.ok_or_else(|| {
            format!(
                "line {number} is not NAME=VALUE with one of the names {PASSWORD}, RESTIC_REST_USERNAME, RESTIC_REST_PASSWORD and AWS_…"
            )
        })?;
        let unquoted = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
        let value = unquoted('"').or_else(|| unquoted('\'')).unwrap_or(value);
        variables.insert(name.to_owned(), value.to_owned());
    }
    match variables.get(PASSWORD) {
        Some(password) if !password.is_empty() => Ok(variables),
        _ => Err(format!("it has no {PASSWORD}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_credentials_as_users_save_them() {
        for text in [
            "p=w #d",
            "\u{feff}p=w #d\r\n",
            "RESTIC_PASSWORD=p=w #d\n",
            "\u{feff}# keys\r\n\r\nexport RESTIC_PASSWORD='p=w #d'\r\nAWS_ACCESS_KEY_ID=\"a\"\r\n",
        ] {
            assert_eq!(credentials(text.as_bytes()).unwrap()[PASSWORD], "p=w #d");
        }
    }

    #[test]
    fn refuses_credentials_without_quoting_them() {
        for (text, wanted) in [
            (&b""[..], "has no RESTIC_PASSWORD"),
            (b"AWS_A=hunter2\nAWS_B=c", "has no RESTIC_PASSWORD"),
            (b"RESTIC_PASSWORD=a\nhunter2", "line 2"),
            (
                b"RESTIC_PASSWORD=a\nRESTIC_PASSWORD_COMMAND=hunter2",
                "line 2",
            ),
            (b"\xff\xfeh\0u\0", "UTF-8"),
        ] {
            let error = credentials(text).unwrap_err();
            assert!(
                error.contains(wanted) && !error.contains("hunter2"),
                "{error}"
            );
        }
    }

    proptest::proptest! {
        #[test]
        fn accepted_credentials_can_be_an_environment(text in "((export )?(RESTIC_PASSWORD|AWS_.|.)=?['\"\\x00a=]{0,4}\r?\n){0,4}") {
            for (name, value) in credentials(text.as_bytes()).unwrap_or_default() {
                assert!(!name.contains(['=', '\0']) && !value.contains('\0'));
            }
        }
    }
}
