//! The repository of a source with its login, and the files of one commit.
//!
//! Invariants: a private key is in memory only. A checkout can be read by the user of `wsw deploy` alone, who
//! cannot change it.

use super::default_branch::DefaultBranch;
use crate::node::Node;
use crate::node::build::git::{self, Git};
use crate::node::build::ssh::Ssh;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use wsw_api::credential::Bound;
use wsw_api::source::{Attempt, Outcome, Source};
use wsw_archive::files;
use wsw_builder::git::{Login, Repository, directory_within};
use wsw_planner::Store;
use wsw_planner::control::secret_of_source;
use wsw_settings::Paths;

/// Directory of the checkouts in the data root, and of their sockets in the exec root.
pub(super) const DIRECTORY: &str = "sources";

const LOGIN_ADVICE: &str =
    "; it gets the source's login only after wsw source update --login-for URL";

pub(super) struct Remote {
    repository: Repository,
    ssh: Option<Bound<Ssh>>,
}

impl Remote {
    pub(super) fn new(view: &Store, source: &Source) -> Result<Self, String> {
        let settings = &source.settings;
        let mut repository =
            Repository::of_source(&settings.address).map_err(|it| it.to_string())?;
        let name = settings.login_secret.as_deref();
        let secret = name
            .map(|name| secret_of_source(view, &source.stack, name))
            .transpose()?;
        let named = |why: &str| format!("secret {}: {why}", name.unwrap_or_default());
        // Whoever can push chooses the submodules, and must not read other repositories through them.
        let places = repository.login_places(&settings.login_for)?;
        let mut ssh = None;
        if repository.is_ssh() {
            let key = wsw_builder::git::private_key(secret.unwrap_or_default()).map_err(named)?;
            let prepared = Ssh::new(&key, &settings.known_hosts);
            let prepared = prepared.map_err(|error| format!("cannot pass the key to ssh: {error}"));
            ssh = Some(Bound::new(prepared?, places));
        } else {
            let login = secret.map(Login::of_secret).transpose().map_err(named)?;
            let login = login.map(|login| login.for_forge(&repository));
            repository.login = login.map(|login| Bound::new(login, places));
        }
        Ok(Self { repository, ssh })
    }

    fn git(&self) -> Git<'_> {
        let has_login = self.ssh.is_some() || self.repository.login.is_some();
        Git {
            repository: &self.repository,
            ssh: self.ssh.as_ref(),
            advice: if has_login { LOGIN_ADVICE } else { "" },
        }
    }

    pub(super) async fn commit(&self, default: &DefaultBranch) -> Result<String, String> {
        let commit = match self.repository.reference.as_str() {
            "" => default.commit(self.git()).await,
            _ => git::commit(self.git(), git::BRANCHES_FIRST).await,
        };
        commit.map_err(|error| error.to_string())
    }

    /// The keys of its SSH server, also those that a request has added.
    pub(super) fn known_hosts(&self) -> String {
        self.git().key().map(Ssh::known_hosts).unwrap_or_default()
    }
}

/// Files of a commit. They are removed when this is dropped.
pub(super) struct Checkout {
    /// Has nothing but the next two.
    private: PathBuf,
    pub top: PathBuf,
    /// For temporary files of `wsw deploy`.
    pub scratch: PathBuf,
    /// The directory that the address names.
    pub project: PathBuf,
}

impl Checkout {
    pub(super) async fn load(
        node: &Node,
        remote: &Remote,
        source: &Source,
        attempt: &Attempt,
    ) -> Result<Self, Outcome> {
        let parent = node.paths.data_root.join(DIRECTORY);
        // Names in a deployment come from paths, so all attempts have the same one.
        let private = parent.join(source.id.to_string());
        let mut own = Self {
            top: private.join(&source.stack),
            scratch: private.join(".tmp"),
            project: PathBuf::new(),
            private,
        };
        let unavailable = |error: &dyn std::fmt::Display| Outcome::Postponed(error.to_string());
        files::directory(&parent, 0o711).map_err(|it| unavailable(&it))?;
        files::directory(&own.private, 0o710).map_err(|it| unavailable(&it))?;
        files::directory(&own.scratch, 0o700).map_err(|it| unavailable(&it))?;
        let user = node.runtime.source_user();
        chown(&own.private, None, user.map(|it| it.gid)).map_err(|it| unavailable(&it))?;
        chown(&own.scratch, user.map(|it| it.uid), None).map_err(|it| unavailable(&it))?;
        let limit = source.settings.max_size;
        let too_large = || {
            Outcome::Failed(format!(
                "the repository is larger than {limit} bytes; raise --max-size with wsw source update"
            ))
        };
        tokio::select! {
            loaded = git::check_out(remote.git(), &attempt.commit, false, &own.top) => loaded.map_err(|it| unavailable(&it))?,
            () = git::exceeds(own.top.clone(), limit) => return Err(too_large()),
        }
        let top = own.top.clone();
        let size = files::blocking(move || set_modes(top)).await;
        if size
            .map_err(|it| unavailable(&it))?
            .map_err(|it| unavailable(&it))?
            > limit
        {
            return Err(too_large());
        }
        let directory = &remote.repository.directory;
        own.project = directory_within(&own.top, directory)
            .map_err(|_| Outcome::Failed(format!("the repository has no directory {directory}")))?;
        Ok(own)
    }
}

impl Drop for Checkout {
    fn drop(&mut self) {
        let path = (self.private).with_extension(rand::random::<u64>().to_string());
        // What is left goes with the next start.
        let _ = fs::rename(&self.private, &path);
        tokio::task::spawn_blocking(move || fs::remove_dir_all(path));
    }
}

/// Gives all files the modes that Git has for them, whatever the daemon's umask. Returns their size.
fn set_modes(top: PathBuf) -> io::Result<u64> {
    let set = |path: &Path, mode| fs::set_permissions(path, Permissions::from_mode(mode));
    let (mut directories, mut size) = (vec![top], 0);
    while let Some(directory) = directories.pop() {
        set(&directory, 0o755)?;
        for entry in fs::read_dir(directory)? {
            let (path, status) = entry.and_then(|it| Ok((it.path(), it.metadata()?)))?;
            if status.is_dir() {
                directories.push(path);
            } else if status.is_file() {
                let is_executable = status.permissions().mode() & 0o100 != 0;
                set(&path, if is_executable { 0o755 } else { 0o644 })?;
                size += status.len();
            }
        }
    }
    Ok(size)
}

/// Removes what an earlier daemon process has left.
pub(super) async fn remove_all(paths: &Paths) {
    for root in [&paths.data_root, &paths.exec_root] {
        // It is usually not there.
        let _ = tokio::fs::remove_dir_all(root.join(DIRECTORY)).await;
    }
}
