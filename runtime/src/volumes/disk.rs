//! Volumes as directories, created and removed atomically.
//!
//! Owns: the names below `volumes/`. `.new-…` and `.gone-…` are interrupted steps; the name of a
//! volume never begins with a dot.

use super::options::Kind;
use super::standby::Armed;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use wsw_api::id::JobId;
use wsw_api::mount::volume_name;
use wsw_api::problem::Warning;
use wsw_api::time::Time;
use wsw_api::volume::{CopyId, DAMAGED, OwnCopy};
pub(super) use wsw_archive::space::used_by as size;
use wsw_archive::{files, untrusted};

/// Directory of the volume's files, which tasks mount.
pub(super) const DATA: &str = "_data";
const META: &str = "volume.json";
/// A removal that the swarm does not know yet.
pub(super) const REMOVED: &str = ".removed-";
/// Copies of a move: being received, complete, not needed, and replaced by another.
const INCOMING: &str = ".new-.";
pub(super) const RECEIVED: &str = ".received-";
const DISCARDED: &str = ".gone-.";
const OLD: &str = ".old-";
/// The copies of a standby, and what its home knows of them.
pub(super) const STANDBY: &str = ".standby-";
pub(super) const SENT: &str = ".sent-";
/// Exists if `volumes/` is an ext4 file system of its own.
const LOST_AND_FOUND: &str = "lost+found";
/// Bytes of a volume's name in that of its old copy. The copy of a longer one never expires.
const MAX_OLD_NAME: usize = 210;
/// Size of `volume.json`. Labels and options come through the API, whose bodies have at most 1 MiB.
const MAX_META: u64 = 2 << 20;
/// Mode of a volume's top directory, as with Docker: readable by all who can reach it.
const DATA_MODE: u32 = 0o755;

/// Metadata of a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Meta {
    pub created: Time,
    pub labels: BTreeMap<String, String>,
    pub options: BTreeMap<String, String>,
    /// Its identity in the swarm, from its last claim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copy: Option<CopyId>,
    /// Set while its tasks need a lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub armed: Option<Box<Armed>>,
}

impl Meta {
    /// True if any access to its `_data` may block.
    pub(super) fn is_external(&self) -> bool {
        Kind::read(&self.options).is_ok_and(|kind| kind.is_external())
    }

    pub(super) fn plugin(&self) -> Option<&str> {
        self.options.get(super::options::PLUGIN).map(String::as_str)
    }

    /// Stands in for metadata that cannot be read.
    pub(super) fn damaged() -> Self {
        Self {
            created: Time(0),
            labels: [(DAMAGED.to_owned(), META.to_owned())].into(),
            options: BTreeMap::new(),
            copy: None,
            armed: None,
        }
    }
}

/// Describes metadata that cannot be read, and the remedy.
pub(super) fn damage(directory: &Path, name: &str) -> Warning {
    let file = directory.join(name).join(META);
    Warning::new(
        format!(
            "{} is damaged, so the labels and options of the volume are unknown",
            file.display()
        ),
        format!("run `wsw volume create {name}` with them, which keeps its files"),
    )
}

/// Replaces the metadata of a volume, and makes its directory if that is missing.
pub(super) fn repair(directory: &Path, name: &str, meta: &Meta) -> io::Result<()> {
    fs::create_dir_all(directory.join(name).join(DATA))?;
    write(directory, name, meta)
}

pub(super) fn write(directory: &Path, name: &str, meta: &Meta) -> io::Result<()> {
    files::write_synced(
        &directory.join(name).join(META),
        &serde_json::to_vec(meta)?,
        0o600,
    )
}

/// True if a volume's directory has any file.
pub(super) fn has_files(data: &Path) -> bool {
    fs::read_dir(data).is_ok_and(|mut entries| entries.next().is_some())
}

/// Reads all volumes and deletes the directories of interrupted steps. A volume whose metadata cannot
/// be read has none.
pub(super) fn scan(directory: &Path) -> io::Result<Vec<(String, Option<Meta>)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let Ok(name) = entry.file_name().into_string() else {
            continue;
        };
        if name.starts_with(".new-") || name.starts_with(".gone-") {
            if let Err(error) = wsw_archive::remove_tree(&entry.path()) {
                tracing::warn!(path = %entry.path().display(), %error, "cannot delete a removed volume");
            }
            continue;
        }
        if [REMOVED, RECEIVED, OLD, STANDBY, SENT, LOST_AND_FOUND]
            .iter()
            .any(|prefix| name.starts_with(prefix))
        {
            continue;
        }
        if volume_name(&name).is_err() || !entry.file_type()?.is_dir() {
            tracing::warn!(path = %entry.path().display(), "ignoring a directory that is not a volume");
            continue;
        }
        match read(directory, &name) {
            Ok(meta) => found.push((name, Some(meta))),
            Err(error) => {
                tracing::error!(%error, "{}", damage(directory, &name));
                found.push((name, None));
            }
        }
    }
    Ok(found)
}

/// Reads the metadata of a volume.
pub(super) fn read(directory: &Path, name: &str) -> io::Result<Meta> {
    let bytes = files::read_bounded(&directory.join(name).join(META), MAX_META)?;
    Ok(serde_json::from_slice(&bytes)?)
}

fn removal(directory: &Path, copy: CopyId) -> PathBuf {
    directory.join(format!("{REMOVED}{}-{}", copy.volume, copy.epoch))
}

/// Records that a user removes this copy, which is then not mistaken for a lost one.
pub(super) fn note_removal(directory: &Path, copy: CopyId) -> io::Result<()> {
    // An empty file, which a full disk accepts.
    fs::File::create(removal(directory, copy))?;
    files::sync_directory(directory)
}

pub(super) fn forget_removal(directory: &Path, copy: CopyId) -> io::Result<()> {
    files::remove(&removal(directory, copy))
}

/// Lists the copies with a record of this kind: [`REMOVED`] or [`RECEIVED`].
pub(super) fn copies(directory: &Path, prefix: &str) -> BTreeSet<CopyId> {
    let copy = |entry: fs::DirEntry| {
        let name = entry.file_name();
        let (volume, epoch) = name.to_str()?.strip_prefix(prefix)?.split_once('-')?;
        Some(CopyId {
            volume: volume.parse().ok()?,
            epoch: epoch.parse().ok()?,
        })
    };
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(copy).collect()
}

/// Lists the directories of this kind: [`STANDBY`] or [`SENT`].
pub(super) fn jobs(directory: &Path, prefix: &str) -> Vec<JobId> {
    (hidden(directory).filter_map(|name| name.strip_prefix(prefix)?.parse().ok())).collect()
}

pub(super) fn received(directory: &Path, copy: CopyId) -> PathBuf {
    directory.join(format!("{RECEIVED}{}-{}", copy.volume, copy.epoch))
}

/// Returns a name that nothing in the directory has.
fn unique(directory: &Path, prefix: &str) -> PathBuf {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let (now, number) = (crate::clock::now().0, NEXT.fetch_add(1, Ordering::Relaxed));
    directory.join(format!("{prefix}{now}-{number}"))
}

/// Directory of a copy that is deleted on drop, unless it was renamed.
pub(super) struct Incomplete(PathBuf);

impl Incomplete {
    pub(super) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for Incomplete {
    fn drop(&mut self) {
        let Some(directory) = self.0.parent().map(Path::to_owned) else {
            return;
        };
        // It may have a million files. What remains is deleted at the next start.
        if discard(&directory, &self.0).is_ok() {
            sweep_later(directory);
        }
    }
}

/// Calls [`sweep`] in a thread of its own.
pub(super) fn sweep_later(directory: PathBuf) {
    let _ = std::thread::Builder::new().spawn(move || sweep(&directory));
}

/// Creates an empty directory that only the daemon reads.
pub(super) fn make_scratch(directory: &Path) -> io::Result<Incomplete> {
    let scratch = Incomplete(unique(directory, INCOMING));
    fs::DirBuilder::new().mode(0o700).create(&scratch.0)?;
    Ok(scratch)
}

/// Creates the directory for a further copy of a volume.
pub(super) fn make_incoming(directory: &Path) -> io::Result<Incomplete> {
    let incoming = Incomplete(unique(directory, INCOMING));
    fs::DirBuilder::new().mode(0o711).create(&incoming.0)?;
    fs::create_dir(incoming.0.join(DATA))?;
    Ok(incoming)
}

/// Keeps a complete copy until its claim names it, in place of that of an earlier attempt.
pub(super) fn complete_incoming(
    directory: &Path,
    incoming: &Path,
    meta: &Meta,
    copy: CopyId,
) -> io::Result<()> {
    untrusted::check_directory(&incoming.join(DATA))?;
    files::write_synced(&incoming.join(META), &serde_json::to_vec(meta)?, 0o600)?;
    discard_received(directory, copy)?;
    fs::rename(incoming, received(directory, copy))?;
    files::sync_directory(directory)
}

/// Makes a copy the volume of this name.
pub(super) fn place(directory: &Path, copy: &Path, name: &str) -> io::Result<()> {
    fs::rename(copy, directory.join(name))?;
    files::sync_directory(directory)
}

/// Leaves a copy to [`sweep`], if it exists.
pub(super) fn discard(directory: &Path, copy: &Path) -> io::Result<()> {
    match fs::rename(copy, unique(directory, DISCARDED)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        renamed => renamed,
    }
}

pub(super) fn discard_received(directory: &Path, copy: CopyId) -> io::Result<()> {
    discard(directory, &received(directory, copy))
}

/// A copy that is set aside, as `.old-TIME-NUMBER-VOLUME`.
pub(super) struct Aside {
    pub directory: String,
    pub since: Time,
    /// None for a copy of version 0.3.0.
    pub volume: Option<String>,
    pub stamp: Option<CopyId>,
}

/// Renames a copy of a volume that is not the current one.
pub(super) fn set_aside(directory: &Path, copy: &Path, name: &str) -> io::Result<()> {
    let old = aside_path(directory, name);
    fs::rename(copy, &old)?;
    tracing::info!(volume = name, path = %old.display(), "keeping the old copy of a volume");
    files::sync_directory(directory)
}

fn aside_path(directory: &Path, name: &str) -> PathBuf {
    let mut old = unique(directory, OLD).into_os_string();
    old.push(format!("-{name:.MAX_OLD_NAME$}"));
    old.into()
}

/// Gives a volume the files of a copy in one step. Its own files are set aside without a stamp, so that
/// only a user deletes them; their name is returned.
pub(super) fn exchange(
    directory: &Path,
    name: &str,
    copy: &Incomplete,
    meta: &Meta,
) -> io::Result<Option<String>> {
    let (volume, mut other) = (directory.join(name), copy.0.clone());
    let aside = has_files(&volume.join(DATA)).then(|| aside_path(directory, name));
    // First, because the next start deletes what is in the directory of an incomplete copy.
    if let Some(aside) = &aside {
        let old = serde_json::to_vec(&Meta {
            copy: None,
            armed: None,
            ..meta.clone()
        })?;
        files::write_synced(&other.join(META), &old, 0o600)?;
        fs::rename(&other, aside)?;
        files::sync_directory(directory)?;
        other.clone_from(aside);
    }
    let (here, flags) = (rustix::fs::CWD, rustix::fs::RenameFlags::EXCHANGE);
    rustix::fs::renameat_with(here, other.join(DATA), here, volume.join(DATA), flags)?;
    files::sync_directory(&volume)?;
    Ok(aside.and_then(|path| Some(path.file_name()?.to_str()?.to_owned())))
}

/// Makes a copy that is set aside the volume of this name again.
pub(super) fn reinstate(directory: &Path, old: &Aside, name: &str) -> io::Result<()> {
    fs::rename(directory.join(&old.directory), directory.join(name))?;
    files::sync_directory(directory)
}

/// Names of the entries that are no volumes.
fn hidden(directory: &Path) -> impl Iterator<Item = String> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|name| name.starts_with('.'))
}

/// Lists the copies that are set aside, the oldest first.
pub(super) fn asides(directory: &Path) -> Vec<Aside> {
    let aside = |name: String| {
        let mut parts = name.strip_prefix(OLD)?.splitn(3, '-');
        Some(Aside {
            since: Time(parts.next()?.parse().ok()?),
            volume: parts.nth(1).map(str::to_owned),
            stamp: read(directory, &name).ok().and_then(|meta| meta.copy),
            directory: name,
        })
    };
    let mut all: Vec<Aside> = hidden(directory).filter_map(aside).collect();
    all.sort_by_key(|old| old.since);
    all
}

/// Measures all copies that are no volumes.
pub(super) fn own_copies(directory: &Path) -> Vec<OwnCopy> {
    let kinds = [INCOMING, RECEIVED, DISCARDED, OLD, STANDBY];
    let names = hidden(directory).filter(|name| kinds.iter().any(|kind| name.starts_with(kind)));
    let measure = |name: String| {
        let mut path = directory.join(&name);
        path.extend((!name.starts_with(STANDBY)).then_some(DATA));
        OwnCopy {
            created: read(directory, &name).map_or_else(|_| crate::clock::now(), |it| it.created),
            bytes: size(&path),
            is_in_use: !name.starts_with(OLD),
            path,
            name,
        }
    };
    names.map(measure).collect()
}

/// Deletes the discarded copies. Their space is free when it returns, whichever thread has begun.
pub(super) fn sweep(directory: &Path) {
    static SWEEPING: Mutex<()> = Mutex::new(());
    let _turn = SWEEPING.lock();
    for name in hidden(directory).filter(|name| name.starts_with(DISCARDED)) {
        if let Err(error) = wsw_archive::remove_tree(&directory.join(&name)) {
            tracing::warn!(name, %error, "cannot delete an old copy of a volume");
        }
    }
}

/// Creates a volume's directory. The name must not exist yet.
pub(super) fn make(directory: &Path, name: &str, meta: &Meta) -> io::Result<()> {
    let temp = directory.join(format!(".new-{name}"));
    let made = (|| {
        fs::DirBuilder::new().mode(0o711).create(&temp)?;
        fs::set_permissions(&temp, fs::Permissions::from_mode(0o711))?;
        let data = temp.join(DATA);
        fs::create_dir(&data)?;
        fs::set_permissions(&data, fs::Permissions::from_mode(DATA_MODE))?;
        files::write_synced(&temp.join(META), &serde_json::to_vec(meta)?, 0o600)?;
        fs::rename(&temp, directory.join(name))?;
        files::sync_directory(directory)
    })();
    if made.is_err() {
        let _ = fs::remove_dir_all(&temp);
    }
    made
}

/// Renames a removed volume. The caller deletes the returned directory.
pub(super) fn rename_removed(directory: &Path, name: &str) -> io::Result<PathBuf> {
    let gone = directory.join(format!(".gone-{name}"));
    if gone.exists() {
        wsw_archive::remove_tree(&gone)?;
    }
    fs::rename(directory.join(name), &gone)?;
    files::sync_directory(directory)?;
    Ok(gone)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_volume_metadata_with_unknown_fields() {
        let meta = Meta {
            created: Time(5),
            labels: [("a".into(), "b".into())].into(),
            options: [("type".into(), "tmpfs".into())].into(),
            copy: None,
            armed: None,
        };
        for more in ["", r#","colour":1"#] {
            let text = format!(
                r#"{{"created":5,"labels":{{"a":"b"}},"options":{{"type":"tmpfs"}}{more}}}"#
            );
            assert_eq!(serde_json::from_str::<Meta>(&text).unwrap(), meta);
        }
    }
}
