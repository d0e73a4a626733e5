//! Checksums of compiled code, which a shim executes without looking at it.
//!
//! Owns: the file `<code>.sha256` beside each file of code, and the results of recent checks.
//! Invariant: code without a matching checksum counts as missing. All calls block.

use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};
use wsw_api::code::Tier;
use wsw_archive::files;
use wsw_images::copy_hashed;

/// What the name of a checksum adds to that of its code.
pub(super) const SUFFIX: &str = ".sha256";
/// Size limit of a checksum's file, which has one digest.
const MAX_CHECKSUM: u64 = 128;
/// Time for which an unchanged file is not read again. A failing disk changes no timestamp.
const VERIFICATION_TTL: Duration = Duration::from_secs(300);

/// Inode, size and change time, which differ after any write.
type Version = (u64, u64, i64, i64);

fn version(code: &Path) -> Option<Version> {
    let data = fs::metadata(code).ok()?;
    Some((data.ino(), data.len(), data.ctime(), data.ctime_nsec()))
}

fn checksum_file(code: &Path) -> PathBuf {
    let mut path = code.as_os_str().to_owned();
    path.push(SUFFIX);
    path.into()
}

pub(super) fn digest(code: &Path) -> io::Result<String> {
    Ok(copy_hashed(&mut File::open(code)?, &mut io::sink())?.0)
}

/// Files that matched their checksums.
#[derive(Default)]
pub(super) struct Verified(Mutex<BTreeMap<PathBuf, (Version, Instant)>>);

impl Verified {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<PathBuf, (Version, Instant)>> {
        let mut known = self.0.lock();
        known.retain(|_, (_, at)| at.elapsed() < VERIFICATION_TTL);
        known
    }

    /// Moves complete code to its path in the cache, with its checksum. It replaces baseline code.
    pub(super) fn publish(&self, file: &Path, code: &Path) -> io::Result<()> {
        files::write_synced(&checksum_file(code), digest(file)?.as_bytes(), 0o444)?;
        files::publish(file, code, 0o444)?;
        if let Some(found) = version(code) {
            self.lock().insert(code.to_owned(), (found, Instant::now()));
        }
        let baseline = Tier::Baseline.path(code);
        if baseline != code {
            files::remove(&baseline)?;
            files::remove(&checksum_file(&baseline))?;
        }
        Ok(())
    }

    /// Returns true if the code exists and matches its checksum.
    pub(super) fn check(&self, code: &Path) -> bool {
        let Some(found) = version(code) else {
            return false;
        };
        if self.lock().get(code).is_some_and(|known| known.0 == found) {
            return true;
        }
        // Versions 0.1.0 and 0.2.0 wrote none.
        let Ok(wanted) = files::read_bounded(&checksum_file(code), MAX_CHECKSUM) else {
            return false;
        };
        let is_intact = digest(code).is_ok_and(|digest| digest.as_bytes() == wanted);
        if is_intact {
            self.lock().insert(code.to_owned(), (found, Instant::now()));
        } else {
            tracing::warn!(path = %code.display(), "compiled code is damaged and will be replaced");
        }
        is_intact
    }

    /// Sets the modification time of code without causing another check.
    pub(super) fn touch(&self, code: &Path, now: SystemTime) -> io::Result<()> {
        let before = version(code);
        File::open(code)?.set_modified(now)?;
        if let Some(after) = version(code)
            && let Some((known, _)) = self.lock().get_mut(code)
            && before == Some(*known)
        {
            *known = after;
        }
        Ok(())
    }
}
