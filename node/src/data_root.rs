//! The data root: one daemon, one format.
//!
//! Owns: the directory itself, its lock, its format version, the pid file.
//! Invariants: a data root of a newer format is refused and left unchanged; a second daemon on it
//! is refused. Other users may traverse both roots, because the API socket and the files of Wasm shims
//! are below them, so every entry has to close itself to others, whatever the umask.

use anyhow::{Context, Result, bail};
use rustix::fs::{FlockOperation, flock};
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use wsw_archive::{AtomicFile, Durability};
use wsw_settings::Paths;

/// Version of the directory's layout that this build writes and the newest that it reads. It is
/// raised whenever the previous release would misread a record or could not take over from the shims.
const FORMAT: u32 = 3;
/// Wait for the lock of a daemon that has died. A child that it was starting has the lock until it runs its program.
const INHERITED_LOCK_TIMEOUT: Duration = Duration::from_secs(10);
const LOCK_INTERVAL: Duration = Duration::from_millis(10);
/// File in a data root that had format 1, whose versions left published ports to the firewall.
pub(crate) const FROM_FORMAT_1: &str = "from-format-1";
/// Entries of the data root and of the exec root that 0.1.0 and 0.2.0 left open to other users.
const ONCE_OPEN: [&[&str]; 2] = [
    &[
        "containers",
        "daemon.log",
        "format",
        "installation-id",
        "lock",
        "swarm.json",
        "tasks",
    ],
    &["oci", "ports"],
];

/// Lock of the data root, held by the daemon; the kernel releases it with the process.
#[derive(Debug)]
pub struct Lock(#[allow(dead_code, reason = "held for its lock")] File);

/// Creates the roots, takes the lock and checks the format.
pub fn prepare(paths: &Paths) -> Result<Lock> {
    for (flag, dir) in [
        ("--data-root", &paths.data_root),
        ("--exec-root", &paths.exec_root),
    ] {
        fs::create_dir_all(dir)
            .with_context(|| format!("{flag} {}: cannot create it", dir.display()))?;
        fs::set_permissions(dir, Permissions::from_mode(0o711))
            .with_context(|| format!("{flag} {}: cannot set its mode", dir.display()))?;
    }
    let lock = lock(&paths.data_root)?;
    check_format(&paths.data_root)?;
    for (root, names) in [&paths.data_root, &paths.exec_root]
        .into_iter()
        .zip(ONCE_OPEN)
    {
        for path in names.iter().map(|name| root.join(name)) {
            close_to_others(&path)
                .with_context(|| format!("cannot set the mode of {}", path.display()))?;
        }
    }
    Ok(lock)
}

fn close_to_others(path: &Path) -> std::io::Result<()> {
    match fs::metadata(path) {
        Ok(found) => {
            let mode = found.permissions().mode() & 0o700;
            fs::set_permissions(path, Permissions::from_mode(mode))
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// Creates or empties a file that only the daemon's user can read.
fn create_private(path: &Path) -> std::io::Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);
    options.open(path)
}

fn lock(root: &Path) -> Result<Lock> {
    let path = root.join("lock");
    let mut file = OpenOptions::new()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .mode(0o600)
        .open(&path)
        .with_context(|| format!("cannot open {}", path.display()))?;
    let deadline = Instant::now() + INHERITED_LOCK_TIMEOUT;
    while flock(&file, FlockOperation::NonBlockingLockExclusive).is_err() {
        let holder = fs::read_to_string(&path).unwrap_or_default();
        let holder = holder.trim();
        let is_running = Path::new("/proc").join(holder).join("exe").exists();
        if is_running || Instant::now() >= deadline {
            bail!(
                "data root {} is in use by another wsw daemon (pid {holder}): stop it, or use another --data-root",
                root.display(),
            );
        }
        std::thread::sleep(LOCK_INTERVAL);
    }
    file.set_len(0)?;
    // It is only for the message above, and the disk may be full.
    let _ = file.write_all(std::process::id().to_string().as_bytes());
    Ok(Lock(file))
}

fn check_format(root: &Path) -> Result<()> {
    let path = root.join("format");
    match fs::read_to_string(&path) {
        Ok(text) => match text.trim().parse::<u32>() {
            Ok(FORMAT) => Ok(()),
            // Older records are read as they are. The number changes before the first new one is written.
            Ok(found) if found < FORMAT => {
                if found == 1 {
                    write_synced(&root.join(FROM_FORMAT_1), b"")?;
                }
                write_synced(&path, format!("{FORMAT}\n").as_bytes())
            }
            Ok(found) => bail!(
                "data root {} has format {found}, this wsw reads up to {FORMAT}: run a newer wsw, nothing was changed",
                root.display()
            ),
            Err(_) => bail!(
                "data root {}: the file `format` does not hold a number; restore it, nothing was changed",
                root.display()
            ),
        },
        Err(error) if error.kind() == ErrorKind::NotFound => {
            write_synced(&path, format!("{FORMAT}\n").as_bytes())
        }
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

/// Temporary name, sync, rename: a file is there whole or not at all.
pub fn write_synced(path: &Path, bytes: &[u8]) -> Result<()> {
    AtomicFile::create(path.with_extension("tmp"), 0o600)
        .and_then(|new| new.write_to(path, bytes, Durability::Full))
        .with_context(|| format!("cannot write {}", path.display()))
}

/// The pid file; removed when the daemon exits by itself. The lock, not this file, keeps a second
/// daemon out.
#[derive(Debug)]
pub struct PidFile(PathBuf);

impl PidFile {
    /// Writes this process's id. Other users may read it only outside of the exec root.
    pub fn write(paths: &Paths) -> Result<Self> {
        let path = &paths.pidfile;
        if let Some(parent) = path.parent() {
            fs::create_dir_all(parent).with_context(|| {
                format!("--pidfile {}: cannot create its directory", path.display())
            })?;
        }
        let created = if path.starts_with(&paths.exec_root) {
            create_private(path)
        } else {
            File::create(path)
        };
        created
            .and_then(|mut file| file.write_all(std::process::id().to_string().as_bytes()))
            .with_context(|| format!("--pidfile {}: cannot write it", path.display()))?;
        Ok(Self(path.to_owned()))
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refuses_a_newer_format_and_keeps_it() {
        let dir = tempfile::tempdir().unwrap();
        check_format(dir.path()).unwrap();
        check_format(dir.path()).unwrap();
        fs::write(dir.path().join("format"), "99\n").unwrap();
        assert!(
            check_format(dir.path())
                .unwrap_err()
                .to_string()
                .contains("format 99")
        );
        assert_eq!(
            fs::read_to_string(dir.path().join("format")).unwrap(),
            "99\n"
        );
    }

    #[test]
    fn raises_an_older_format_and_marks_only_the_first() {
        for (older, is_marked) in [("1\n", true), ("2\n", false)] {
            let dir = tempfile::tempdir().unwrap();
            fs::write(dir.path().join("format"), older).unwrap();
            check_format(dir.path()).unwrap();
            let raised = fs::read_to_string(dir.path().join("format")).unwrap();
            assert_eq!(raised, format!("{FORMAT}\n"));
            assert_eq!(dir.path().join(FROM_FORMAT_1).exists(), is_marked);
        }
    }

    #[test]
    fn waits_for_the_child_of_a_dead_daemon() {
        let dir = tempfile::tempdir().unwrap();
        let Lock(inherited) = lock(dir.path()).unwrap();
        fs::write(dir.path().join("lock"), u32::MAX.to_string()).unwrap();
        let mut command = std::process::Command::new("sleep");
        let mut child = command.arg("0.2").stdin(inherited).spawn().unwrap();
        drop(command);

        lock(dir.path()).unwrap();
        child.wait().unwrap();
    }

    #[test]
    fn refuses_a_second_lock() {
        let dir = tempfile::tempdir().unwrap();
        let held = lock(dir.path()).unwrap();
        assert!(lock(dir.path()).unwrap_err().to_string().contains("in use"));
        drop(held);
        lock(dir.path()).unwrap();
    }
}
