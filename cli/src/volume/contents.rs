//! Size and digest of local files, by which a deployment sees that they have changed since an import.

use std::{
    fs::{self, Metadata},
    io,
    path::Path,
    time::SystemTime,
};

use sha2::{Digest, Sha256};

use crate::errors::os_text;

/// Bytes that are read. They go to small files, such as settings, whose times differ in each checkout.
const READ_BYTES: u64 = 16 << 20;
const SMALL_FILE: u64 = 256 << 10;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Contents {
    /// Entries other than directories.
    pub files: u64,
    pub bytes: u64,
    pub digest: String,
}

/// Looks at a directory or file. Links within a directory are not followed. An error names its path.
pub fn of(top: &Path) -> Result<Contents, String> {
    let (mut all, mut digest, mut budget) = (Contents::default(), Sha256::new(), READ_BYTES);
    let mut next = vec![top.to_owned()];
    while let Some(path) = next.pop() {
        let name = path.strip_prefix(top).unwrap_or(&path);
        let mut add = || {
            let status = match path == top {
                true => path.metadata()?,
                false => path.symlink_metadata()?,
            };
            digest.update(name.to_string_lossy().replace('\\', "/") + "\0");
            if status.is_dir() {
                let entries = fs::read_dir(&path)?.map(|entry| Ok(entry?.path()));
                let mut entries = entries.collect::<io::Result<Vec<_>>>()?;
                entries.sort();
                next.extend(entries);
            } else {
                digest.update(Sha256::digest(fingerprint(&path, &status, &mut budget)?));
                all.files += 1;
                all.bytes += status.len();
            }
            io::Result::Ok(())
        };
        match add() {
            // A running application has removed it meanwhile.
            Err(error) if error.kind() == io::ErrorKind::NotFound && path != top => {}
            added => added.map_err(|error| format!("{}: {}", path.display(), os_text(&error)))?,
        }
    }
    let bytes = digest.finalize().into_iter().take(16);
    all.digest = bytes.map(|byte| format!("{byte:02x}")).collect();
    Ok(all)
}

fn fingerprint(path: &Path, status: &Metadata, budget: &mut u64) -> io::Result<Vec<u8>> {
    if status.is_symlink() {
        return Ok(path.read_link()?.into_os_string().into_encoded_bytes());
    }
    if !status.is_file() || status.len() == 0 {
        return Ok(Vec::new());
    }
    if status.len() <= SMALL_FILE.min(*budget) {
        // A file costs a block at least, so that a million tiny ones are not all opened.
        *budget = budget.saturating_sub(status.len().max(4_096));
        return fs::read(path);
    }
    let modified = status.modified()?.duration_since(SystemTime::UNIX_EPOCH);
    Ok(format!(
        "{} {}",
        status.len(),
        modified.unwrap_or_default().as_secs()
    )
    .into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_and_names_count_and_times_of_small_files_do_not() {
        let directory = tempfile::tempdir().unwrap();
        let (top, file) = (directory.path(), directory.path().join("file"));
        fs::write(&file, "one").unwrap();
        let first = of(top).unwrap();
        assert_eq!((first.files, first.bytes), (1, 3));
        let opened = fs::File::options().write(true).open(&file).unwrap();
        opened.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        assert_eq!(of(top).unwrap(), first);
        fs::write(&file, "two").unwrap();
        let second = of(top).unwrap();
        fs::rename(&file, top.join("other")).unwrap();
        assert!(second != first && of(top).unwrap() != second);
        assert!(of(&file).unwrap_err().contains("file: no such file"));
    }
}
