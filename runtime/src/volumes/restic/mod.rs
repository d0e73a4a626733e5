//! Calls of the program `restic` for one repository.
//!
//! Owns: its command lines and the reading of its output, from version 0.14 on.
//! Invariants: repository and credentials are in its environment, which other users cannot read. It is
//! never ended because it is slow, and it ends with the call's future and with the daemon. It writes only the
//! files of a [`CheckedSnapshot`].

mod keys;
mod order;
mod relay;

pub use order::Made;
use relay::Relay;
use serde::Deserialize;
use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::process::Stdio;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};
use tokio::process::Command;
use wsw_api::payload::PayloadData;
use wsw_api::volume::{Snapshot, credentials, has_s3_keys};
use wsw_archive::untrusted::{Kind, Listing};

/// Length of a line of output. The list of snapshots is one line, with 500 bytes for each.
const MAX_LINE: u64 = 32 << 20;
/// Last lines of its standard error that an error quotes.
const ERROR_LINES: usize = 4;

/// See the module's documentation.
#[derive(Clone)]
pub struct Restic {
    url: String,
    credentials: BTreeMap<String, String>,
}

/// Line of `backup --json`.
#[derive(Deserialize)]
struct Status {
    bytes_done: Option<u64>,
    snapshot_id: Option<String>,
}

/// Error of a command with `--json`, from version 0.18 on.
#[derive(Deserialize)]
struct Exit {
    message: String,
}

/// Output of `stats --json`.
#[derive(Deserialize)]
struct Statistics {
    total_size: u64,
}

/// What a restore will write.
pub(super) struct RestorePlan {
    /// Length of the snapshot's files.
    pub bytes: u64,
    pub keeps_holes: bool,
}

/// A snapshot whose files have passed a [`Listing`]. It has the whole ID, which is the digest of its content.
pub struct CheckedSnapshot(String);

/// Line of `ls --json`.
#[derive(Deserialize)]
#[serde(tag = "struct_type", rename_all = "lowercase")]
enum Line {
    Snapshot {
        id: String,
    },
    Node {
        name: String,
        path: String,
        r#type: String,
    },
}

impl Restic {
    pub fn new(url: &str, secret: &PayloadData) -> Result<Self, String> {
        let credentials =
            credentials(secret.reveal()).map_err(|why| format!("its secret: {why}"))?;
        Ok(Self {
            url: url.to_owned(),
            credentials,
        })
    }

    /// Removes the locks of processes that have died.
    pub(super) async fn unlock(&self) -> Result<(), String> {
        self.run(&["unlock"], None, |_| ()).await
    }

    /// The same, but creates the repository unless it exists.
    pub async fn open(&self) -> Result<(), String> {
        let Err(error) = self.unlock().await else {
            return Ok(());
        };
        // Old versions have no exit code for this. `init` refuses an existing repository.
        if !error.contains("unable to open config file") {
            return Err(error);
        }
        // A disk that is not mounted would otherwise get a repository in its mount point.
        let parent = Path::new(&self.url)
            .parent()
            .filter(|path| path.is_absolute());
        if let Some(missing) = parent.filter(|path| !path.is_dir()) {
            return Err(format!("there is no directory {}", missing.display()));
        }
        self.run(&["init"], None, |_| ()).await
    }

    /// Saves `name` in a directory.
    pub async fn back_up(
        &self,
        directory: &Path,
        name: &str,
        tag: Option<&str>,
        mut progress: impl FnMut(u64),
    ) -> Result<Made, String> {
        let order = self.order_last().await?;
        let mut snapshot = None;
        let read = |line: &str| {
            if let Ok(status) = serde_json::from_str::<Status>(line) {
                status.bytes_done.into_iter().for_each(&mut progress);
                snapshot = status.snapshot_id.or(snapshot.take());
            }
        };
        // Without `--force` it would trust the times of files, which writes through `mmap` may keep.
        let mut arguments = vec!["backup", "--json", "--force", name];
        arguments.extend(tag.into_iter().flat_map(|tag| ["--tag", tag]));
        arguments.extend(order.as_deref());
        match (self.run(&arguments, Some(directory), read).await, snapshot) {
            (Ok(()), snapshot) => Ok(Made {
                id: snapshot.ok_or("restic has named no snapshot")?,
                is_out_of_order: order.is_some(),
            }),
            (Err(error), None) => Err(error),
            // It saves a snapshot without the files that it cannot read.
            (Err(error), Some(id)) => Err(match self.run(&["forget", &id], None, |_| ()).await {
                Ok(()) => error,
                Err(_) => format!("snapshot {id:.8} is incomplete, and cannot be removed; {error}"),
            }),
        }
    }

    /// Lists the snapshots, the oldest first.
    pub(super) async fn snapshots(&self) -> Result<Vec<Snapshot>, String> {
        let all = self.tagged_snapshots().await?.into_iter();
        let owned = |(snapshot, tags): (Snapshot, Vec<String>)| Snapshot {
            owner: tags.into_iter().next(),
            ..snapshot
        };
        Ok(all.map(owned).collect())
    }

    /// Checks the files of a snapshot, which anybody with the repository's password may have made.
    pub async fn check(
        &self,
        snapshot: &str,
        mut listing: Listing,
    ) -> Result<CheckedSnapshot, String> {
        let (mut whole_id, mut checked) = (None, Ok(()));
        let mut add = |line: &str| match serde_json::from_str(line) {
            Ok(Line::Snapshot { id })
                if whole_id.is_none() && id.starts_with(&snapshot.to_ascii_lowercase()) =>
            {
                whole_id = Some(id);
                Ok(())
            }
            Ok(Line::Node { name, path, r#type }) => {
                let kind = match r#type.as_str() {
                    "dir" => Kind::Directory,
                    "file" => Kind::File,
                    "symlink" => Kind::Symlink,
                    _ => Kind::Special,
                };
                listing.add(&path, &name, kind)
            }
            _ => Err("restic's list of its files cannot be read".to_owned()),
        };
        let read = |line: &str| {
            if checked.is_ok() {
                checked = add(line);
            }
        };
        self.run(&["ls", "--json", "--no-lock", snapshot], None, read)
            .await?;
        let checked = checked.and_then(|()| listing.finish());
        checked.map_err(|why| format!("snapshot {snapshot:.8} is refused: {why}"))?;
        whole_id
            .map(CheckedSnapshot)
            .ok_or_else(|| format!("snapshot {snapshot:.8} not found"))
    }

    /// Measures a snapshot.
    pub(super) async fn plan_restore(
        &self,
        CheckedSnapshot(snapshot): &CheckedSnapshot,
    ) -> Result<RestorePlan, String> {
        let mut keeps_holes = false;
        let read = |line: &str| keeps_holes |= line.contains("--sparse");
        self.run(&["restore", "--help"], None, read).await?;
        let mut found: Option<Statistics> = None;
        let read = |line: &str| found = serde_json::from_str(line).ok().or(found.take());
        self.run(&["stats", "--json", "--no-lock", snapshot], None, read)
            .await?;
        let bytes = found
            .ok_or("restic has not measured the snapshot")?
            .total_size;
        Ok(RestorePlan { bytes, keeps_holes })
    }

    /// Writes the files of a snapshot into a directory, and reads them again.
    pub(super) async fn restore(
        &self,
        CheckedSnapshot(snapshot): &CheckedSnapshot,
        plan: &RestorePlan,
        directory: &Path,
    ) -> Result<(), String> {
        let mut arguments = vec!["restore", "--no-lock", "--verify", "--target=.", snapshot];
        arguments.extend(plan.keeps_holes.then_some("--sparse"));
        self.run(&arguments, Some(directory), |_| ()).await
    }

    /// Writes one file or directory of a snapshot below a directory.
    pub async fn extract(
        &self,
        CheckedSnapshot(snapshot): &CheckedSnapshot,
        path: &str,
        directory: &Path,
    ) -> Result<(), String> {
        let arguments = [
            "restore",
            "--no-lock",
            "--verify",
            "--target=.",
            "--include",
            path,
            snapshot,
        ];
        self.run(&arguments, Some(directory), |_| ()).await
    }

    /// Reads all files of a snapshot, which verifies their hashes.
    pub async fn read_back(&self, snapshot: &str) -> Result<(), String> {
        let arguments = ["dump", "--no-lock", snapshot, "/"];
        self.run_with((Stdio::null(), Stdio::null()), &arguments, None, |_| ())
            .await
    }

    /// True if restic gets this variable of the daemon. The daemon's login for S3 is only for a secret without one.
    fn inherits(&self, name: &str) -> bool {
        let is_login =
            name.starts_with("MINIO_") || (name.starts_with("AWS_") && !name.ends_with("_REGION"));
        match is_login {
            true => self.url.starts_with("s3:") && !has_s3_keys(&self.credentials),
            false => !name.starts_with("RESTIC_"),
        }
    }

    /// Runs one command, and passes the lines of its output to `read`.
    async fn run(
        &self,
        arguments: &[&str],
        directory: Option<&Path>,
        read: impl FnMut(&str),
    ) -> Result<(), String> {
        self.run_with((Stdio::null(), Stdio::piped()), arguments, directory, read)
            .await
    }

    #[allow(
        unsafe_code,
        reason = "the standard library has no safe way to this call"
    )]
    async fn run_with(
        &self,
        (input, output): (Stdio, Stdio),
        arguments: &[&str],
        directory: Option<&Path>,
        read: impl FnMut(&str),
    ) -> Result<(), String> {
        let relay = Relay::start(&self.url, &self.credentials).await?;
        let mut command = Command::new("restic");
        let names = std::env::vars_os().map(|(name, _)| name);
        for name in names.filter(|name| !self.inherits(&name.to_string_lossy())) {
            command.env_remove(name);
        }
        command
            .arg("--no-cache")
            .args(arguments)
            .envs(&self.credentials)
            .env(
                "RESTIC_REPOSITORY",
                relay.as_ref().map_or(self.url.clone(), Relay::repository),
            )
            .env("RESTIC_PROGRESS_FPS", "0.2")
            .current_dir(directory.unwrap_or(Path::new("/")))
            .stdin(input)
            .stdout(output)
            .stderr(Stdio::piped());
        // Without a terminal, ssh asks no questions.
        let detach = || Ok(rustix::process::setsid().map(drop)?);
        // SAFETY: between fork and exec the closure only makes a system call.
        unsafe { command.pre_exec(detach) };
        let started = crate::child::spawn(command).await;
        let mut child = started.map_err(|error| match error.kind() {
            std::io::ErrorKind::NotFound => {
                "the program restic is not installed on the node".into()
            }
            _ => format!("cannot start restic: {error}"),
        })?;
        let mut errors = VecDeque::new();
        let remember = |line: &str| {
            let exit = serde_json::from_str::<Exit>(line).ok();
            let line = exit.as_ref().map_or(line, |it| it.message.trim());
            let line = relay
                .as_ref()
                .map_or(line.to_owned(), |it| it.with_server(line));
            // The lines of a stack trace have no space, and would displace the cause.
            errors.extend(line.contains(' ').then(|| wsw_api::volume::cut(&line)));
            errors.drain(..errors.len().saturating_sub(ERROR_LINES));
        };
        tokio::join!(
            lines(child.stdout.take(), read),
            lines(child.stderr.take(), remember)
        );
        let status = child.wait().await.map_err(|error| error.to_string())?;
        errors.extend(relay.and_then(|it| it.failure()));
        match status {
            status if status.success() => Ok(()),
            status if errors.is_empty() => Err(format!("restic has ended with {status}")),
            _ => Err(format!("restic: {}", Vec::from(errors).join(" "))),
        }
    }
}

async fn lines(output: Option<impl AsyncRead + Unpin>, mut read: impl FnMut(&str)) {
    let Some(mut output) = output.map(BufReader::new) else {
        return;
    };
    let mut line = Vec::new();
    while let Ok(1..) = (&mut output)
        .take(MAX_LINE)
        .read_until(b'\n', &mut line)
        .await
    {
        read(String::from_utf8_lossy(&line).trim());
        line.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_daemons_login_is_only_for_s3_without_keys() {
        let keys = "RESTIC_PASSWORD=p\nAWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b";
        for (url, secret, name, expected) in [
            ("s3:h/db", "p", "AWS_SESSION_TOKEN", true),
            ("s3:h/db", keys, "AWS_SESSION_TOKEN", false),
            ("s3:h/db", keys, "AWS_DEFAULT_REGION", true),
            ("s3:h/db", keys, "PATH", true),
            ("sftp:h:db", "p", "MINIO_SECRET_KEY", false),
            ("s3:h/db", "p", "RESTIC_PASSWORD_FILE", false),
        ] {
            let restic = Restic::new(url, &PayloadData::new(secret.into())).unwrap();
            assert_eq!(restic.inherits(name), expected, "{url} {name}");
        }
    }
}
