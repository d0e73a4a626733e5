//! Tests of the commits between snapshots, with SQLite itself on both sides.
#![cfg(test)]

use super::*;
use rusqlite::Connection;
use std::fs;
use std::path::PathBuf;
use wsw_test_support::corrupt::{Mutator, cases};

/// A database with the table `t`, and the copy of a standby.
struct Pair {
    directory: tempfile::TempDir,
    database: Connection,
    positions: Positions,
    snapshots: usize,
}

fn copy_files(from: &Path, to: &Path) {
    let _ = fs::remove_dir_all(to);
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap().flatten() {
        fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
    }
}

impl Pair {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("source")).unwrap();
        let database = Connection::open(directory.path().join("source/a.db")).unwrap();
        let schema = "PRAGMA journal_mode=WAL; PRAGMA synchronous=OFF; PRAGMA cache_size=2; CREATE TABLE t (b)";
        database.execute_batch(schema).unwrap();
        let mut pair = Self {
            directory,
            database,
            positions: Positions(BTreeMap::new()),
            snapshots: 0,
        };
        pair.replicate();
        pair
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn run(&self, statements: &str) {
        self.database.execute_batch(statements).unwrap();
    }

    fn replicate(&mut self) {
        let (home, standby) = (self.path("source"), self.path("standby"));
        match self.positions.take_commits(&home).unwrap() {
            Some(all) => (all.iter())
                .for_each(|(name, at, bytes)| append(&standby, name, *at, bytes).unwrap()),
            None => {
                (self.positions, self.snapshots) =
                    (Positions::read(&home).unwrap(), self.snapshots + 1);
                copy_files(&home, &standby);
            }
        }
    }

    /// Number of rows that a promotion would find.
    fn promoted(&self) -> u32 {
        copy_files(&self.path("standby"), &self.path("promoted"));
        let copy = Connection::open(self.path("promoted/a.db")).unwrap();
        let check: String = copy
            .query_row("PRAGMA integrity_check", [], |row| row.get(0))
            .unwrap();
        assert_eq!(check, "ok");
        copy.query_row("SELECT count(*) FROM t", [], |row| row.get(0))
            .unwrap()
    }
}

const INSERT: &str = "INSERT INTO t VALUES (randomblob(20000));";

#[test]
fn the_copy_has_every_commit_and_needs_a_snapshot_only_for_a_new_log() {
    let mut pair = Pair::new();
    for rows in 1..=40 {
        pair.run(INSERT);
        // The first leaves the log as it is while a reader could need it, and the next write begins it anew.
        match rows {
            10 => pair.run("PRAGMA wal_checkpoint(PASSIVE)"),
            20 | 21 => pair.run("PRAGMA wal_checkpoint(TRUNCATE)"),
            _ => {}
        }
        pair.replicate();
        assert_eq!(pair.promoted(), rows);
    }
    assert_eq!(pair.snapshots, 5);
}

#[test]
fn frames_of_an_open_transaction_wait_for_its_commit() {
    let mut pair = Pair::new();
    for (end, rows) in [("ROLLBACK", 1), ("COMMIT", 12)] {
        let before = pair.promoted();
        pair.run(&format!("BEGIN; {}", INSERT.repeat(10)));
        pair.replicate();
        assert_eq!(pair.promoted(), before);
        pair.run(&format!("{end}; {INSERT}"));
        pair.replicate();
        assert_eq!(pair.promoted(), rows);
    }
    assert_eq!(pair.snapshots, 1);
}

#[test]
fn a_commit_that_is_half_written_is_sent_when_it_is_whole() {
    let mut pair = Pair::new();
    pair.run(INSERT);
    let log = File::options()
        .read(true)
        .write(true)
        .open(pair.path("source/a.db-wal"))
        .unwrap();
    let (at, mut end) = (log.metadata().unwrap().len() - 100, [0; 100]);
    log.read_exact_at(&mut end, at).unwrap();
    log.write_all_at(&[1; 100], at).unwrap();
    pair.replicate();
    assert_eq!(pair.promoted(), 0);
    log.write_all_at(&end, at).unwrap();
    pair.replicate();
    assert_eq!((pair.promoted(), pair.snapshots), (1, 1));
}

#[test]
fn corrupted_logs_and_links_do_no_harm() {
    let mut pair = Pair::new();
    pair.run("INSERT INTO t VALUES (1)");
    let (home, log) = (pair.path("copy"), pair.path("copy/a.db-wal"));
    copy_files(&pair.path("source"), &home);
    let (valid, mut mutator) = (fs::read(&log).unwrap(), Mutator::new(1));
    for _ in cases(500) {
        let bytes = mutator.mutant(&valid);
        fs::write(&log, &bytes).unwrap();
        let sent = pair.positions.clone().take_commits(&home).unwrap();
        for (_, at, commits) in sent.into_iter().flatten() {
            assert_eq!(commits, valid[at as usize..]);
        }
    }
    fs::remove_file(&log).unwrap();
    std::os::unix::fs::symlink(pair.path("source/a.db-wal"), &log).unwrap();
    assert_eq!(pair.positions.take_commits(&home).unwrap(), None);
    for name in ["a.db-wal", "../source/a.db-wal", "missing"] {
        assert!(append(&home, name, 0, b"x").is_err(), "{name}");
    }
}
