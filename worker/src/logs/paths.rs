//! Location of log files: one directory per shim, the only one that the shim can access.
//!
//! ```text
//! <data root>/logs/<shim>/<task id>.log      and older parts: <task id>.log.1, <task id>.log.2, …
//!                  unsent/                   logs of removed tasks that a receiver has not got yet
//! ```
//! Owns: finding a log by the task's id alone, because the number of its shim is forgotten before
//! the log is. Files directly in the directory take precedence.
//! Never: follows a link that a shim could have created in place of a log.

use super::files;
use rustix::fs::OFlags;
use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use wsw_api::TaskId;
use wsw_api::log::MAX_LOG_FILES;

/// Name of the directory of the logs in the data root.
pub const LOGS: &str = "logs";
/// Subdirectory with a file `<task id>.json` for each log that is sent to a receiver. Such a log moves
/// there instead of being deleted, and then `<task id>.removed` is created.
pub const UNSENT: &str = "unsent";
pub const SHIPMENT: &str = "json";
pub const REMOVED: &str = "removed";

/// Returns the path of a task's log as if it were directly in the directory.
pub fn log_path(directory: &Path, task: TaskId) -> PathBuf {
    directory.join(format!("{task}.log"))
}

/// True for a file of the audit log, which stays when its node leaves the swarm.
pub fn is_of_audit(name: &OsStr) -> bool {
    let name = name.to_string_lossy();
    (wsw_api::access::AUDIT_LOGS.iter()).any(|id| name.starts_with(&format!("{id}.")))
}

/// Returns the directories that may contain logs.
pub fn directories(directory: &Path) -> Vec<PathBuf> {
    let mut all = vec![directory.to_owned()];
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    all.extend(
        entries
            .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
            .filter(|entry| entry.file_name() != UNSENT)
            .map(|entry| entry.path()),
    );
    all
}

/// Returns the parts of the tasks' logs that nobody writes to any more, the oldest first.
pub fn old_parts(directory: &Path) -> Vec<PathBuf> {
    let entries = directories(directory)
        .into_iter()
        .flat_map(std::fs::read_dir)
        .flatten()
        .flatten();
    let is_old = |name: &OsStr| {
        let part = name.to_str().and_then(|it| it.split_once(".log."));
        part.is_some_and(|(_, number)| number.parse::<u32>().is_ok()) && !is_of_audit(name)
    };
    let old = entries.filter(|it| is_old(&it.file_name()));
    let mut dated = Vec::from_iter(
        old.filter_map(|it| Some((it.metadata().ok()?.modified().ok()?, it.path()))),
    );
    dated.sort();
    dated.into_iter().map(|(_, path)| path).collect()
}

/// Returns the directory that contains a file with one of these names; none if there is no such file
/// yet.
pub fn find(directory: &Path, names: &[&OsStr]) -> Option<PathBuf> {
    directories(directory)
        .into_iter()
        .find(|directory| names.iter().any(|name| is_file(&directory.join(name))))
}

/// Returns true for regular files only, not for links or pipes.
fn is_file(path: &Path) -> bool {
    path.symlink_metadata().is_ok_and(|meta| meta.is_file())
}

/// Opens a log, but neither a link nor a pipe, which a shim could have created.
pub fn open(path: &Path) -> io::Result<File> {
    let flags = (OFlags::NOFOLLOW | OFlags::NONBLOCK).bits();
    OpenOptions::new()
        .read(true)
        .custom_flags(i32::try_from(flags).unwrap_or_default())
        .open(path)
}

/// Deletes logs with their older parts in all subdirectories. Missing files are ignored.
pub fn remove(logs: &[PathBuf]) {
    let parents = logs
        .iter()
        .filter_map(|path| path.parent())
        .collect::<BTreeSet<_>>();
    for parent in parents {
        let names = || {
            logs.iter()
                .filter(|path| path.parent() == Some(parent))
                .filter_map(|path| path.file_name())
        };
        let directories = directories(parent);
        for name in names() {
            let unsent = parent.join(UNSENT).join(name);
            let is_shipped = unsent.with_extension(SHIPMENT).exists();
            for directory in &directories {
                remove_one(&directory.join(name), is_shipped.then_some(&unsent));
            }
            if is_shipped && let Err(error) = File::create(unsent.with_extension(REMOVED)) {
                tracing::warn!(path = %unsent.display(), %error, "cannot mark a log as complete");
            }
        }
    }
}

/// Deletes or moves a log until its names end, the newest file first: a reader never skips to a newer
/// one. One name may be missing if the writer was killed during a rotation.
pub fn remove_one(current: &Path, target: Option<&Path>) {
    let mut missing = 0;
    for number in 0..=MAX_LOG_FILES {
        let path = files::path(current, number);
        let done = match target {
            Some(target) => std::fs::rename(&path, files::path(target, number)),
            None => std::fs::remove_file(&path),
        };
        match done {
            Ok(()) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => missing += 1,
            Err(error) => tracing::warn!(path = %path.display(), %error, "cannot remove log"),
        }
        if missing > files::MAX_GAP {
            return;
        }
    }
}

/// Deletes all logs but those that `is_kept` names. The directories stay, because running shims are
/// confined to them by inode.
pub fn remove_all(directory: &Path, is_kept: impl Fn(&OsStr) -> bool) -> io::Result<()> {
    let shipments = std::fs::read_dir(directory.join(UNSENT))
        .into_iter()
        .flatten()
        .flatten();
    let shipped = shipments.map(|entry| directory.join(entry.file_name()));
    let shipped = shipped.filter(|path| path.extension() == Some(SHIPMENT.as_ref()));
    let shipped = shipped.map(|path| path.with_extension("log"));
    remove(
        &shipped
            .filter(|path| !path.file_name().is_some_and(&is_kept))
            .collect::<Vec<_>>(),
    );
    for directory in directories(directory) {
        let entries = match std::fs::read_dir(&directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            if !entry.file_type()?.is_dir() && !is_kept(&entry.file_name()) {
                std::fs::remove_file(entry.path())?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_and_deletes_logs_in_all_directories() {
        let dir = tempfile::tempdir().unwrap();
        let file = |shim: &str, name: &str| dir.path().join(shim).join(name);
        ["1", "2"]
            .iter()
            .for_each(|shim| std::fs::create_dir(dir.path().join(shim)).unwrap());
        for path in [
            file("1", "a.log"),
            file("2", "b.log.1"),
            file("2", "b.log.2"),
            file("2", "b.log.3"),
            file("2", "c.log"),
            file("", "d.log"),
        ] {
            std::fs::write(path, "").unwrap();
        }
        std::os::unix::fs::symlink("/etc/passwd", file("2", "e.log")).unwrap();
        let found = |name: &str| find(dir.path(), &[OsStr::new(name)]);
        assert_eq!(
            (found("a.log"), found("b.log.1")),
            (Some(dir.path().join("1")), Some(dir.path().join("2")))
        );
        assert_eq!(
            (found("d.log"), found("e.log")),
            (Some(dir.path().to_owned()), None)
        );
        remove(&["a.log", "b.log", "d.log", "e.log", "f.log"].map(|name| dir.path().join(name)));
        assert!(
            ["a.log", "b.log.1", "b.log.2", "b.log.3", "d.log"]
                .iter()
                .all(|name| found(name).is_none())
        );
        assert!(found("c.log").is_some() && Path::new("/etc/passwd").exists());
        remove_all(dir.path(), |name| name == "c.log").unwrap();
        assert!(found("c.log").is_some());
        remove_all(dir.path(), |_| false).unwrap();
        assert!(found("c.log").is_none() && dir.path().join("2").is_dir());
    }
}
