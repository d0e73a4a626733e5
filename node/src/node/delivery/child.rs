//! The process that runs `wsw deploy` for a source.
//!
//! Invariants: it reads no file outside of the checkout, writes only temporary ones, and opens no TCP connection.
//! Its only way out is a socket on which it is the attempt's user. It never runs unconfined.

use super::checkout::{Checkout, DIRECTORY};
use super::log::Log;
use crate::node::Node;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixListener;
use wsw_api::access;
use wsw_api::log::Stream;
use wsw_api::source::{Attempt, Deployment, Outcome, SUBCOMMAND, Source, TRY_AGAIN};
use wsw_api::volume::cut;
use wsw_archive::files;
use wsw_planner::Store;
use wsw_planner::control::secret_of_source;
use wsw_shim_common::confine::{self, Needs};
use wsw_shim_common::users::User;

/// Longer lines of its output are split.
const MAX_LINE: u64 = 16 << 10;
const NICENESS: i32 = 10;
/// Beginnings of the lines on its standard error that are not the cause of a failure.
const ASIDES: [&str; 3] = ["WARNING: ", "  | ", "Nothing was deployed."];

/// Confines this process. The arguments are the directories of [`Needs::Project`], and any `UID:GID`.
pub fn confine(arguments: &[String]) -> io::Result<()> {
    let [files, sockets, scratch, user @ ..] = arguments else {
        return Err(io::ErrorKind::InvalidInput.into());
    };
    let user = user
        .first()
        .map(|it| User::parse(it).ok_or(io::ErrorKind::InvalidInput));
    // It may be that low already.
    let _ = rustix::process::setpriority_process(None, NICENESS);
    // A project that takes all memory must not cost the daemon. A rootless daemon may have no such file.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    let [files, sockets, scratch] = [files, sockets, scratch].map(Path::new);
    confine::process(
        user.transpose()?,
        Needs::Project {
            files,
            sockets,
            scratch,
        },
    )
}

pub(super) struct Prepared {
    command: Command,
    deployment: Deployment,
}

pub(super) fn prepare(
    node: &Node,
    view: &Store,
    source: &Source,
    attempt: &Attempt,
) -> Result<Prepared, Outcome> {
    let (settings, stack) = (&source.settings, &source.stack);
    let secret = |name: &Option<String>| {
        let found = name
            .as_ref()
            .map(|name| secret_of_source(view, stack, name));
        found.transpose().map_err(Outcome::Postponed)
    };
    let mut command = node.runtime.binary().command(SUBCOMMAND, None, None);
    let mut arguments = vec![
        "deploy".to_owned(),
        "--yes".to_owned(),
        format!("--project-name={stack}"),
    ];
    arguments.extend(settings.files.iter().map(|it| format!("--file={it}")));
    arguments.extend(settings.profiles.iter().map(|it| format!("--profile={it}")));
    if let Some(logins) = secret(&settings.registry_secret)? {
        command.env("DOCKER_AUTH_CONFIG", OsStr::from_bytes(logins));
        arguments.push("--with-registry-auth".into());
    }
    let deployment = Deployment {
        arguments,
        commit: attempt.commit.clone(),
        variables: secret(&settings.env_secret)?.unwrap_or_default().to_vec(),
        overrides: (source.variables.iter())
            .map(|(name, value)| (name.clone(), String::from_utf8_lossy(value.reveal()).into()))
            .collect(),
        is_forced: attempt.is_forced,
    };
    Ok(Prepared {
        command,
        deployment,
    })
}

/// Path of a socket, which is removed when this is dropped.
struct Socket(PathBuf);

impl Socket {
    fn bind(directory: &Path, user: Option<User>) -> io::Result<(Self, UnixListener)> {
        static NEXT: AtomicU32 = AtomicU32::new(1);
        files::directory(directory, 0o711).map_err(io::Error::other)?;
        let own = Self(directory.join(format!("{}.sock", NEXT.fetch_add(1, Ordering::Relaxed))));
        let listener = UnixListener::bind(&own.0)?;
        std::fs::set_permissions(&own.0, PermissionsExt::from_mode(0o600))?;
        chown(&own.0, user.map(|user| user.uid), None)?;
        Ok((own, listener))
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        // What is left goes with the next start.
        let _ = files::remove(&self.0);
    }
}

/// Runs the process to its end. An error is a cause that the log does not have.
pub(super) async fn run(
    node: &Node,
    Prepared {
        mut command,
        mut deployment,
    }: Prepared,
    (checkout, user): (&Checkout, &access::User),
    log: &mut Log,
) -> Result<Outcome, Outcome> {
    let failed = |error: io::Error| Outcome::Postponed(format!("cannot run wsw deploy: {error}"));
    let backend = node.backend.borrow().as_ref().and_then(|it| it.upgrade());
    let backend = backend.ok_or_else(|| Outcome::Postponed("the daemon is starting".into()))?;
    let (sockets, account) = (
        node.paths.exec_root.join(DIRECTORY),
        node.runtime.source_user(),
    );
    let (socket, listener) = Socket::bind(&sockets, account).map_err(failed)?;
    (deployment.arguments).insert(0, format!("--host=unix://{}", socket.0.display()));
    command
        .args([&checkout.top, &sockets, &checkout.scratch])
        .env("TMPDIR", &checkout.scratch)
        .args(account.map(|User { uid, gid }| format!("{uid}:{gid}")))
        .current_dir(&checkout.project)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = (tokio::process::Command::from(command)
        .kill_on_drop(true)
        .spawn())
    .map_err(failed)?;
    let input = serde_json::to_vec(&deployment).map_err(|error| failed(error.into()))?;
    let (stdin, stdout, stderr) = (child.stdin.take(), child.stdout.take(), child.stderr.take());
    let server = wsw_dockerapi::serve_source(listener, backend, user, child.id());
    let (log, mut reason) = (parking_lot::Mutex::new(log), String::new());
    let top = format!("{}/", checkout.top.display());
    let exchange = async {
        tokio::join!(
            child.wait(),
            // The exit status has the cause of a failure.
            async { stdin?.write_all(&input).await.ok() },
            each_line(stdout, |line| log.lock().add(Stream::Stdout, line)),
            each_line(stderr, |line| {
                let text = String::from_utf8_lossy(line).replace(&top, "");
                log.lock().add(Stream::Stderr, text.as_bytes());
                if !ASIDES.iter().any(|aside| text.starts_with(aside)) {
                    reason = cut(format!("{reason} {}", text.trim()).trim());
                }
            }),
        )
    };
    let status = tokio::select! {
        (status, ..) = exchange => status.map_err(failed)?,
        () = server => return Err(Outcome::Postponed("the socket of wsw deploy has closed".into())),
    };
    match status.code() {
        Some(0) => Ok(Outcome::Unchanged),
        Some(code) if code == i32::from(TRY_AGAIN) => Ok(Outcome::Postponed(reason)),
        Some(_) => Ok(Outcome::Failed(reason)),
        None => Err(Outcome::Postponed(format!(
            "wsw deploy has exited with {status}"
        ))),
    }
}

async fn each_line(
    pipe: Option<impl AsyncRead + Unpin>,
    mut take: impl FnMut(&[u8]),
) -> Option<()> {
    let (mut reader, mut line) = (BufReader::new(pipe?), Vec::new());
    while (&mut reader)
        .take(MAX_LINE)
        .read_until(b'\n', &mut line)
        .await
        .ok()?
        > 0
    {
        take(line.strip_suffix(b"\n").unwrap_or(&line));
        line.clear();
    }
    Some(())
}
