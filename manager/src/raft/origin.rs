//! The file `origin`, by which a copy of the `raft/` directory is recognized.
//!
//! It records the [stamp](super::disk::Disk::stamp) of the file `synced`. That file changes with each
//! write, so a restore replaces it even if it skips the files that are equal.
//! Invariants: a directory without the record is an original, like those of earlier versions. A record
//! that cannot be decoded counts as that of a copy.
//! Never: recognizes a snapshot of a whole file system or machine, which keeps the stamp.

use super::disk::Directory;
use super::{stored, synced};
use std::io;
use tracing::warn;

pub const FILE: &str = "origin";

/// Reports whether the directory is a copy. One without a record gets it.
pub fn is_copy(directory: &Directory) -> io::Result<bool> {
    let Some(record) = directory.read_small(FILE)? else {
        adopt(directory);
        return Ok(false);
    };
    let recorded = stored::read::<u64>(&record).ok();
    match directory.disk.stamp(&directory.path.join(synced::FILE)) {
        Ok(stamp) => Ok(recorded != Some(stamp)),
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(true),
        Err(err) => Err(err),
    }
}

/// Records the directory as the original. After a failure the next start does so.
pub fn adopt(directory: &Directory) {
    if let Err(err) = record(directory) {
        warn!(%err, "recording the origin of the Raft directory failed");
    }
}

fn record(directory: &Directory) -> io::Result<()> {
    let path = directory.path.join(synced::FILE);
    if directory.read_small(synced::FILE)?.is_none() {
        directory.disk.create(&path)?;
    }
    let mut bytes = Vec::new();
    stored::write(&mut bytes, &directory.disk.stamp(&path)?)?;
    directory.write_small(FILE, &bytes)
}

/// Makes the directory count as a copy, before acknowledged entries are removed from it.
pub fn disown(directory: &Directory) -> io::Result<()> {
    directory.write_small(FILE, &[])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::crypto::DataKey;
    use crate::raft::synced::Mark;
    use std::fs;

    #[test]
    fn copies_are_recognized_and_renames_are_not() {
        let parent = tempfile::tempdir().unwrap();
        let key = DataKey::generate(1).unwrap();
        let [first, moved, copy] = ["first", "moved", "copy"]
            .map(|name| Directory::of_machine(parent.path().join(name), key.clone()));
        fs::create_dir(&first.path).unwrap();
        assert!(!is_copy(&first).unwrap());
        let (sequence, end) = (0, 96);
        Mark { sequence, end }.write(&first, &mut None).unwrap();
        fs::rename(&first.path, &moved.path).unwrap();
        assert!(!is_copy(&moved).unwrap());

        fs::create_dir(&copy.path).unwrap();
        let born = |at: &Directory| at.path.join(synced::FILE).metadata().unwrap().created();
        // The clock of birth times is coarse.
        loop {
            for name in [FILE, synced::FILE] {
                fs::copy(moved.path.join(name), copy.path.join(name)).unwrap();
            }
            if !born(&copy).is_ok_and(|time| time == born(&moved).unwrap()) {
                break;
            }
            fs::remove_file(copy.path.join(synced::FILE)).unwrap();
        }
        assert!(is_copy(&copy).unwrap());
        assert!(is_copy(&copy).unwrap(), "a restart does not forget it");
        adopt(&copy);
        assert!(!is_copy(&copy).unwrap());
        disown(&copy).unwrap();
        assert!(is_copy(&copy).unwrap());
    }
}
