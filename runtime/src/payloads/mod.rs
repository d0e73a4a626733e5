//! Secrets and configs as files of tasks, for containers and Wasm tasks.
//!
//! ```text
//! <memory>/<task id>/<i>/<name>    <i>: one directory for each directory of the task that has such files
//!                    private/      files of the daemon that contain secrets
//! <memory>/logs/<task id>          URL of the log's receiver, until the log is sent
//! ```
//! Owns: these directories (`memory` has their path), the content of the files with its placeholders
//! replaced, and their owners.
//! Invariants: content is written to a tmpfs only; a task's directory is complete before anything
//! refers to it, stays while the task runs, with or without a daemon, and is removed with the task.
//! Never: mounts anything; puts content into an error or a log.

mod memory;
mod targets;
#[cfg(test)]
pub(crate) mod tests;

use crate::executor::TaskRequest;
use std::borrow::Cow;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt, chown, fchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use targets::{Target, Targets};
use wsw_api::TaskId;
use wsw_api::passwords::{self, LOKI_URL, Of};
use wsw_api::payload::{PayloadKind, PayloadRef};
use wsw_api::placeholders::PayloadFields;
use wsw_api::runtime::{Error, Result};
use wsw_api::spec::ContainerSpec;
use wsw_archive::files;
use wsw_shim_common::users::User;

/// Name of the directory of [`Payloads::private`].
const PRIVATE: &str = "private";
/// Name of the directory of [`Payloads::keep_log_url`].
const LOGS: &str = "logs";

/// Users that can read the files of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Readers {
    /// Those that the service's spec names: the files become part of a container.
    OfSpec,
    /// The shims' user, or only the daemon's own without root. A Wasm guest has no user, so the
    /// owner and mode in the spec have no meaning for it.
    Shim(Option<User>),
}

/// Directory with files of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PayloadDirectory {
    /// Path in the task.
    pub target: PathBuf,
    /// Path on the node.
    pub source: PathBuf,
    /// Paths in the task and on the node.
    pub files: Vec<(PathBuf, PathBuf)>,
}

/// Returns the paths that a task's configs, or its secrets, have in the task.
pub(crate) fn paths(container: &ContainerSpec, kind: PayloadKind) -> Result<Vec<String>> {
    let targets = targets::resolve(container)?;
    let of_kind = targets
        .iter()
        .filter(|(_, target)| target.reference.kind == kind);
    Ok(of_kind
        .map(|(path, _)| path.to_string_lossy().into_owned())
        .collect())
}

/// Returns the path in the task of the secret that is the value of each variable.
pub(crate) fn variables(container: &ContainerSpec) -> Result<BTreeMap<&str, PathBuf>> {
    let targets = targets::resolve(container)?;
    let all = wsw_api::host_labels::secret_env(container)
        .map_err(|error| Error::Invalid(error.message))?;
    let paths = all.into_iter().filter_map(|(variable, secret)| {
        let (path, _) = targets.iter().find(|(_, it)| it.reference == secret)?;
        Some((variable, path.clone()))
    });
    Ok(paths.collect())
}

/// Secrets and configs of this node's tasks.
#[derive(Debug, Clone)]
pub(crate) struct Payloads {
    memory: Arc<Path>,
}

impl Payloads {
    /// Chooses the directory in memory, which is created when a task needs it.
    pub(crate) fn new(exec_root: &Path) -> Self {
        Self {
            memory: memory::path(exec_root).into(),
        }
    }

    fn directory(&self, task: TaskId) -> PathBuf {
        self.memory.join(task.to_string())
    }

    /// Writes the files of a task and returns them by directory. Replaces those of an interrupted
    /// attempt. Blocking.
    pub(crate) fn write(
        &self,
        request: &TaskRequest,
        readers: Readers,
    ) -> Result<Vec<PayloadDirectory>> {
        if request.spec.container.payloads.is_empty() {
            return Ok(Vec::new());
        }
        let targets = targets::resolve(&request.spec.container)?;
        memory::open(&self.memory)?;
        self.remove(request.task)?;
        let written = write_all(&self.directory(request.task), request, &targets, readers);
        if written.is_err() {
            self.remove(request.task)?;
        }
        written
    }

    /// Makes a directory in memory for other files of a task that contain secrets. Blocking.
    pub(crate) fn private(&self, task: TaskId) -> Result<PathBuf> {
        memory::open(&self.memory)?;
        let directory = self.directory(task).join(PRIVATE);
        files::directory(&directory, 0o700)?;
        Ok(directory)
    }

    /// Writes the URL of a task's log receiver to a file, if its password comes from a secret. So the log is sent
    /// on after a restart of the daemon, and after the task is gone.
    pub(crate) async fn keep_log_url(&self, request: &TaskRequest) -> Result<Option<PathBuf>> {
        let options = request.spec.log_driver.as_ref().map(|it| &it.options);
        let Some(options) = options.filter(|it| passwords::names_secret(Of::Log, it)) else {
            return Ok(None);
        };
        let resolved = passwords::resolve(Of::Log, options, &|name| password(request, name));
        let url = resolved.map_err(Error::Invalid)?.remove(LOKI_URL);

        let (memory, task) = (self.memory.clone(), request.task);
        let write = move || {
            memory::open(&memory)?;
            let directory = memory.join(LOGS);
            files::directory(&directory, 0o700)?;
            let path = directory.join(task.to_string());
            files::write_synced(&path, url.unwrap_or_default().as_bytes(), 0o600)
                .map_err(|e| Error::io("store the password of the log's receiver", &e))?;
            Ok(Some(path))
        };
        files::blocking(write).await?
    }

    /// Returns true if the task has files here.
    pub(crate) fn has(&self, task: TaskId) -> bool {
        self.directory(task).exists()
    }

    /// Removes the files of a task, if there are any. Blocking.
    pub(crate) fn remove(&self, task: TaskId) -> Result<()> {
        if !memory::is_private(&self.memory) {
            return Ok(());
        }
        files::remove_tree(&self.directory(task))
            .map_err(|e| Error::io("remove the task's secrets and configs", &e))
    }

    /// Removes the files of all other tasks than these: a previous daemon process was interrupted
    /// before it removed them.
    pub(crate) async fn sweep(&self, kept: BTreeSet<TaskId>) {
        let own = self.clone();
        let done = files::blocking(move || own.remove_others(&kept)).await;
        if let Err(error) = done {
            tracing::warn!(%error, "cannot search for leftover secrets and configs");
        }
    }

    /// Removes the directory in memory before the daemon exits, unless a task has files in it.
    pub(crate) fn close(&self) {
        // Both fail unless the directory is empty.
        let _ = fs::remove_dir(self.memory.join(LOGS));
        let _ = fs::remove_dir(&self.memory);
    }

    fn remove_others(&self, kept: &BTreeSet<TaskId>) {
        if !memory::is_private(&self.memory) {
            return;
        }
        for entry in fs::read_dir(&self.memory).into_iter().flatten().flatten() {
            let name = entry.file_name();
            let task = name.to_str().and_then(|name| name.parse::<TaskId>().ok());
            if name == LOGS || task.is_some_and(|task| kept.contains(&task)) {
                continue;
            }
            if let Err(error) = files::remove_tree(&entry.path()) {
                tracing::warn!(path = %entry.path().display(), %error, "cannot remove leftover secrets and configs");
            }
        }
    }
}

fn write_all(
    directory: &Path,
    request: &TaskRequest,
    targets: &Targets<'_>,
    readers: Readers,
) -> Result<Vec<PayloadDirectory>> {
    // Not recursive: the directory above was checked, and another user could replace a missing one.
    DirBuilder::new()
        .mode(0o700)
        .create(directory)
        .map_err(|e| Error::io(format_args!("make {}", directory.display()), &e))?;
    let mut directories = BTreeMap::<&Path, PayloadDirectory>::new();
    for (path, target) in targets {
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            continue;
        };
        let content = content(request, target.reference)?;
        let number = directories.len();
        let found = match directories.entry(parent) {
            Entry::Occupied(found) => found.into_mut(),
            Entry::Vacant(vacant) => {
                let source = directory.join(number.to_string());
                make_directory(&source, readers)?;
                vacant.insert(PayloadDirectory {
                    target: parent.to_owned(),
                    source,
                    files: Vec::new(),
                })
            }
        };
        let source = found.source.join(name);
        write_file(&source, &content, target, readers).map_err(|error| {
            Error::io(
                format_args!("store {}", targets::name(target.reference)),
                &error,
            )
        })?;
        found.files.push((path.clone(), source));
    }
    Ok(directories.into_values().collect())
}

/// Returns the password in one of a task's secrets, without a last line break.
pub(crate) fn password(request: &TaskRequest, name: &str) -> Result<String, String> {
    let secret = passwords::secret(&request.spec.container, name)?;
    let content = content(request, secret).map_err(|error| error.to_string())?;
    let text = wsw_api::host_labels::secret_value(&content);
    let text = text.map_err(|_| format!("the secret {name:?} is not text"))?;
    Ok(text.to_owned())
}

/// Content of a task's file.
pub(crate) fn content<'a>(
    request: &'a TaskRequest,
    reference: &PayloadRef,
) -> Result<Cow<'a, [u8]>> {
    let name = || targets::name(reference);
    let payload = request
        .payloads
        .iter()
        .find(|payload| payload.id == reference.id)
        .ok_or_else(|| Error::Temporary(format!("{} is not on this node yet", name())))?;
    if !payload.templated {
        return Ok(Cow::Borrowed(payload.data.reveal()));
    }
    let container = &request.spec.container;
    let fields = PayloadFields {
        task: request.fields(),
        env: &container.env,
        references: &container.payloads,
        payloads: &request.payloads,
    };
    fields
        .expand(payload.data.reveal())
        .map(Cow::Owned)
        .map_err(|why| Error::Invalid(format!("{}: {why}", name())))
}

fn make_directory(path: &Path, readers: Readers) -> Result<()> {
    let Readers::Shim(Some(user)) = readers else {
        return files::directory(path, 0o700);
    };
    files::directory(path, 0o750)?;
    chown(path, None, Some(user.gid))
        .map_err(|e| Error::io(format_args!("chown {}", path.display()), &e))
}

fn write_file(
    path: &Path,
    content: &[u8],
    target: &Target<'_>,
    readers: Readers,
) -> io::Result<()> {
    let (uid, gid, mode) = match readers {
        Readers::OfSpec => (Some(target.uid), Some(target.gid), target.mode),
        Readers::Shim(Some(user)) => (None, Some(user.gid), 0o440),
        Readers::Shim(None) => (None, None, 0o400),
    };
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    file.write_all(content)?;
    fchown(&file, uid, gid)?;
    file.set_permissions(Permissions::from_mode(mode))
}
