//! Persistent record of a shim for a later daemon process: `<exec root>/wasm/<n>.shim.json`, in a
//! directory that the shims cannot write to.
//!
//! Owns: that file. Written before the process is started, removed when it is gone.

use super::pool::Group;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use wsw_api::runtime::{Error, Result};
use wsw_api::shim::Network;
use wsw_archive::files;

const SUFFIX: &str = ".shim.json";
const MAX_RECORD: u64 = 64 * 1024;

/// Record of one shim.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub number: u32,
    /// Engine for which its tasks' code was compiled.
    pub engine: String,
    /// Version of `wsw_api::shim`.
    pub contract: u32,
    pub capacity: u32,
    pub group: Group,
    pub network: Network,
    pub boot: String,
}

fn path(directory: &Path, number: u32) -> PathBuf {
    directory.join(format!("{number}{SUFFIX}"))
}

impl Record {
    pub(crate) fn write(&self, directory: &Path) -> Result<()> {
        let target = path(directory, self.number);
        let bytes = serde_json::to_vec(self)
            .map_err(|error| Error::Invalid(format!("shim record: {error}")))?;
        files::write_unsynced(&target, &bytes)
            .map_err(|e| Error::io(format_args!("write {}", target.display()), &e))
    }
}

pub(crate) fn remove(directory: &Path, number: u32) {
    let _ = files::remove(&path(directory, number));
}

/// Reads all records in the order of their numbers. Removes unreadable ones: their tasks will not
/// find a shim.
pub(crate) fn read_all(directory: &Path) -> Vec<Record> {
    let mut records = Vec::new();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let Some(number) = name
            .to_str()
            .and_then(|name| name.strip_suffix(SUFFIX)?.parse::<u32>().ok())
        else {
            continue;
        };
        let bytes = files::read_bounded(&entry.path(), MAX_RECORD).ok();
        match bytes
            .and_then(|bytes| serde_json::from_slice::<Record>(&bytes).ok())
            .filter(|record| record.number == number)
        {
            Some(record) => records.push(record),
            None => remove(directory, number),
        }
    }
    records.sort_by_key(|record| record.number);
    records
}

/// Returns the keys of the engines of all recorded shims. Some of these shims may have exited.
pub(crate) fn engines(directory: &Path) -> BTreeSet<String> {
    let records = read_all(directory).into_iter();
    records.map(|record| record.engine).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Records of this and of a newer version, with each form of a group.
    #[test]
    fn reads_records_of_other_versions() {
        let service = wsw_api::ServiceId::from_bytes([9; 16]);
        let text = |group: &str, more: &str| {
            format!(
                r#"{{"number":7,"engine":"48","contract":2,"capacity":5000,"group":{group},"network":"inet","boot":"b"{more}}}"#
            )
        };
        let record = |group| Record {
            number: 7,
            engine: "48".into(),
            contract: 2,
            capacity: 5_000,
            group,
            network: Network::Inet,
            boot: "b".into(),
        };
        let own = format!(r#"{{"Service":"{service}"}}"#);
        for (written, group) in [
            (r#""Shared""#, Group::Shared),
            (r#"{"Stack":"shop"}"#, Group::Stack("shop".into())),
            (own.as_str(), Group::Service(service)),
        ] {
            for more in ["", r#","colour":["red"]"#] {
                assert_eq!(
                    serde_json::from_str::<Record>(&text(written, more)).unwrap(),
                    record(group.clone()),
                    "{written}{more}"
                );
            }
        }
        let directory = tempfile::tempdir().unwrap();
        fs::write(path(directory.path(), 7), text(r#""Shared""#, "")).unwrap();
        fs::write(path(directory.path(), 8), "{").unwrap();
        assert_eq!(read_all(directory.path()), [record(Group::Shared)]);
        assert_eq!(engines(directory.path()), BTreeSet::from(["48".to_owned()]));
        assert!(!path(directory.path(), 8).exists());
    }
}
