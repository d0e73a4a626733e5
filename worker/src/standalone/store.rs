//! Records of standalone containers on disk: `<data root>/standalone/<task id>/container.json`.
//!
//! Invariants: a record is complete, because it is written under a temporary name, synced and
//! renamed. The first one is synced later, but before the client knows of the container. That of a
//! container that removes itself (`--rm`) is not synced, because it would be removed after a failure of
//! the machine anyway. Such a container has a marker beside its record, and is deleted at the next
//! start if the record is empty or missing; so is one that has neither files nor a log. Every other
//! record that cannot be read stays as it is, with the container's files and log.
//! A removal that has begun is noted beside the record, because the
//! container's files are deleted first.
//! Never: decides anything about a container. Blocking.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use wsw_api::TaskId;
use wsw_api::problem::Warning;
use wsw_api::standalone::Standalone;
use wsw_archive::files::sync_directory;
use wsw_archive::{AtomicFile, Durability};

/// Directory in the data root.
pub const DIRECTORY: &str = "standalone";
const RECORD: &str = "container.json";
const TEMPORARY: &str = "container.json.new";
/// Exists once the removal of the container has begun.
const REMOVAL: &str = "removal";
/// Exists for a container that removes itself.
const AUTO_REMOVE: &str = "auto-remove";
/// Content of [`REMOVAL`] if the container's own volumes are removed with it.
const WITH_VOLUMES: &[u8] = b"volumes";
/// Beginning of an image's digest, and the number of hexadecimal digits that follow.
const DIGEST: (&str, usize) = ("sha256:", 64);

/// Records that were read at the start.
#[derive(Debug, Default)]
pub struct StoredContainers {
    pub containers: Vec<Standalone>,
    /// Containers whose record cannot be read, with the digests in its text: one of them is the
    /// image's.
    pub unreadable: BTreeMap<TaskId, BTreeSet<String>>,
    /// Containers whose removal was interrupted, and whether it includes their own volumes.
    pub removed: BTreeMap<TaskId, bool>,
}

/// Reads all records.
pub fn load(directory: &Path) -> io::Result<StoredContainers> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)?;
    let mut loaded = StoredContainers::default();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        let Some(id) = name.to_str().and_then(|name| name.parse::<TaskId>().ok()) else {
            continue;
        };
        let path = entry.path().join(RECORD);
        let bytes = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            // One bad record must not keep the daemon from starting.
            Err(error) => {
                tracing::error!(%error, "{}", damage(directory, id));
                loaded.unreadable.insert(id, BTreeSet::new());
                continue;
            }
            Ok(bytes) => bytes,
        };
        if bytes.is_empty() && !has_data(directory, id) {
            tracing::info!(path = %path.display(), "deleting a container that has no record and no data to keep");
            fs::remove_dir_all(entry.path())?;
            continue;
        }
        match serde_json::from_slice::<Standalone>(&bytes) {
            Ok(record) if record.id == id => {
                if let Ok(note) = fs::read(entry.path().join(REMOVAL)) {
                    loaded.removed.insert(id, note == WITH_VOLUMES);
                }
                loaded.containers.push(record);
            }
            Ok(record) => {
                tracing::error!(path = %path.display(), id = %record.id, "this record belongs to another container; ignoring it");
                loaded.unreadable.insert(id, digests(&bytes));
            }
            Err(error) => {
                tracing::error!(%error, "{}", damage(directory, id));
                loaded.unreadable.insert(id, digests(&bytes));
            }
        }
    }
    Ok(loaded)
}

/// Returns true if a container has files or a log, and nobody asked for their removal.
fn has_data(directory: &Path, id: TaskId) -> bool {
    let own = directory_of(directory, id);
    let name = format!("{id}.log");
    let log = crate::logs::paths::find(&directory.with_file_name(super::LOGS), &[name.as_ref()]);
    let is_wanted = !own.join(AUTO_REMOVE).exists() && !own.join(REMOVAL).exists();
    is_wanted && (files(directory, id).exists() || log.is_some())
}

/// Directory in which the runtime keeps the files that a container wrote.
fn files(directory: &Path, id: TaskId) -> PathBuf {
    directory_of(&directory.with_file_name("containers"), id).join("upper")
}

/// Describes a record that cannot be read, and the remedy.
pub fn damage(directory: &Path, id: TaskId) -> Warning {
    let (own, files) = (directory_of(directory, id), files(directory, id));
    Warning::new(
        format!(
            "{} is damaged, so its container is not listed; its files, log and volumes are kept",
            own.join(RECORD).display()
        ),
        format!(
            "restore the file, or copy what you need from {} and delete {}; then restart the daemon",
            files.display(),
            own.display()
        ),
    )
}

/// Returns all digests in the text of a record.
fn digests(record: &[u8]) -> BTreeSet<String> {
    let (prefix, digits) = DIGEST;
    let text = String::from_utf8_lossy(record);
    let matches = text.match_indices(prefix);
    let found = matches.filter_map(|(at, _)| text.get(at..at + prefix.len() + digits));
    let is_digest = |digest: &&str| {
        let mut digits = digest.bytes().skip(prefix.len());
        digits.all(|digit| digit.is_ascii_hexdigit())
    };
    found.filter(is_digest).map(str::to_owned).collect()
}

/// Writes the first record of a container. [`sync_first`] has to follow.
pub fn create(directory: &Path, record: &Standalone) -> io::Result<()> {
    let own = directory_of(directory, record.id);
    DirBuilder::new().mode(0o700).create(&own)?;
    let marked = if is_durable(record) {
        Ok(())
    } else {
        fs::write(own.join(AUTO_REMOVE), "")
    };
    let written = marked.and_then(|()| write(&own, record, false));
    if written.is_err() {
        // The error of the write says more.
        let _ = fs::remove_dir_all(&own);
    }
    written
}

/// Lets the first record of a container outlast a failure of the machine.
pub fn sync_first(directory: &Path, record: &Standalone) -> io::Result<()> {
    if !is_durable(record) {
        return Ok(());
    }
    let own = directory_of(directory, record.id);
    sync_directory(&own.join(RECORD))?;
    sync_directory(&own)?;
    sync_directory(directory)
}

/// Replaces the record of a container; fails when the container was removed.
pub fn save(directory: &Path, record: &Standalone) -> io::Result<()> {
    write(
        &directory_of(directory, record.id),
        record,
        is_durable(record),
    )
}

fn write(own: &Path, record: &Standalone, is_synced: bool) -> io::Result<()> {
    let bytes = serde_json::to_vec(record)?;
    let durability = if is_synced {
        Durability::Full
    } else {
        Durability::None
    };
    // The environment may contain passwords.
    AtomicFile::create(own.join(TEMPORARY), 0o600)?.write_to(&own.join(RECORD), &bytes, durability)
}

/// Returns true if a container has to outlast a failure of the machine.
fn is_durable(record: &Standalone) -> bool {
    !record.settings.auto_remove
}

/// Notes that the removal of a container has begun. Not synced: file systems write it before later
/// deletions.
pub fn begin_removal(directory: &Path, id: TaskId, volumes: bool) -> io::Result<()> {
    let note: &[u8] = if volumes { WITH_VOLUMES } else { b"" };
    fs::write(directory_of(directory, id).join(REMOVAL), note)
}

/// Deletes the record of a container. One that is gone already is no error.
pub fn remove(directory: &Path, id: TaskId) -> io::Result<()> {
    let own = directory_of(directory, id);
    // First, so that an interrupted removal leaves a directory without a record.
    ignore_missing(fs::remove_file(own.join(RECORD)))?;
    ignore_missing(fs::remove_dir_all(&own))
}

/// Returns true for the log of a standalone container, which stays when the node leaves a swarm.
/// `logs` is the directory of all logs.
pub fn owns_log(logs: &Path, name: &OsStr) -> bool {
    let id = name
        .to_str()
        .and_then(|name| name.split('.').next())
        .and_then(|id| id.parse::<TaskId>().ok());
    let directory = logs.parent().map(|root| root.join(DIRECTORY));
    directory
        .zip(id)
        .is_some_and(|(directory, id)| directory_of(&directory, id).is_dir())
}

fn directory_of(directory: &Path, id: TaskId) -> PathBuf {
    directory.join(id.to_string())
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::fake::task_id;
    use std::sync::Arc;
    use wsw_api::Time;

    fn record(number: u8) -> Standalone {
        Standalone {
            id: task_id(number),
            name: format!("web{number}"),
            created: Time(1),
            settings: Arc::default(),
            image: "sha256:aa".into(),
            last_run: None,
            restarts: 0,
            is_stopped: false,
        }
    }

    #[test]
    fn keeps_records_until_they_are_removed() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join(DIRECTORY);
        assert!(load(&directory).unwrap().containers.is_empty());
        create(&directory, &record(1)).unwrap();
        create(&directory, &record(2)).unwrap();
        sync_first(&directory, &record(2)).unwrap();
        let changed = Standalone {
            restarts: 3,
            ..record(2)
        };
        save(&directory, &changed).unwrap();
        remove(&directory, task_id(1)).unwrap();
        remove(&directory, task_id(1)).unwrap();
        assert!(save(&directory, &record(1)).is_err(), "it was removed");
        assert!(sync_first(&directory, &record(1)).is_err());
        assert_eq!(load(&directory).unwrap().containers, [changed]);
    }

    #[test]
    fn deletes_directories_without_a_record() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join(DIRECTORY);
        load(&directory).unwrap();
        create(&directory, &record(1)).unwrap();
        fs::remove_file(directory_of(&directory, task_id(1)).join(RECORD)).unwrap();
        create(&directory, &record(2)).unwrap();
        fs::write(directory_of(&directory, task_id(2)).join(RECORD), "").unwrap();
        assert!(load(&directory).unwrap().containers.is_empty());
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 0);
    }

    #[test]
    fn keeps_the_files_of_containers_with_empty_or_missing_records() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join(DIRECTORY);
        load(&directory).unwrap();
        for number in 1..=3 {
            let mut record = record(number);
            Arc::make_mut(&mut record.settings).auto_remove = number == 3;
            create(&directory, &record).unwrap();
            fs::create_dir_all(files(&directory, record.id)).unwrap();
            fs::write(directory_of(&directory, record.id).join(RECORD), "").unwrap();
        }
        fs::remove_file(directory_of(&directory, task_id(2)).join(RECORD)).unwrap();
        let kept: Vec<_> = load(&directory).unwrap().unreadable.into_keys().collect();
        assert_eq!(kept, [task_id(1), task_id(2)]);
    }

    #[test]
    fn leaves_unreadable_records_alone() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join(DIRECTORY);
        load(&directory).unwrap();
        create(&directory, &record(1)).unwrap();
        let path = directory_of(&directory, task_id(1)).join(RECORD);
        let image = format!("sha256:{}", "a1".repeat(32));
        let text = format!("{{\"id\": 7, \"image\": \"{image}\", \"other\": \"sha256:a1\"");
        fs::write(&path, &text).unwrap();
        let loaded = load(&directory).unwrap();
        let unreadable = BTreeMap::from([(task_id(1), BTreeSet::from([image]))]);
        assert_eq!(loaded.unreadable, unreadable);
        assert_eq!(fs::read(&path).unwrap(), text.as_bytes());

        // A damaged disk reports an error instead of content, as a directory does.
        fs::remove_file(&path).unwrap();
        fs::create_dir(&path).unwrap();
        let unreadable = BTreeMap::from([(task_id(1), BTreeSet::new())]);
        assert_eq!(load(&directory).unwrap().unreadable, unreadable);
    }

    #[test]
    fn recognizes_logs_of_its_containers() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join(DIRECTORY);
        load(&directory).unwrap();
        create(&directory, &record(1)).unwrap();
        let logs = root.path().join("logs");
        let owns = |name: String| owns_log(&logs, OsStr::new(&name));
        assert!(owns(format!("{}.log", task_id(1))) && owns(format!("{}.log.2", task_id(1))));
        assert!(!owns(format!("{}.log", task_id(2))) && !owns("x".into()));
    }
}
