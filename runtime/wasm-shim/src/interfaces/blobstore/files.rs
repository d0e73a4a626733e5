//! Containers and objects in a volume. All calls block.
//!
//! ```text
//! <volume>/blobs/<container>/<object>     names with `%`, `/` and a leading `.` percent-encoded
//! <volume>/blobs/.new/<number>            an object that is being written
//! ```
//! Invariant: an object appears as a whole, by renaming, once it is on the disk. No link is followed.

use super::super::directory::Directory;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str};
use std::{
    fs::File,
    io::{self, ErrorKind},
    path::Path,
    time::{Duration, UNIX_EPOCH},
};

/// Size of a name in its encoded form: that of a file's name.
const MAX_BLOB_NAME: usize = 255;
const RESERVED: &AsciiSet = &CONTROLS.add(b'%').add(b'/');
const NEW: &str = ".new";
/// Age of an unfinished object at which it counts as the leftover of a crash.
const ABANDONED: Duration = Duration::from_secs(24 * 3_600);

/// Returns the file name for the name of a container or an object.
pub(super) fn file_name(name: &str) -> io::Result<String> {
    let mut encoded = String::new();
    for (at, letter) in name.char_indices() {
        match letter {
            '.' if at == 0 => encoded += "%2E",
            _ if letter.is_ascii() => {
                encoded.extend(percent_encoding::percent_encode(&[letter as u8], RESERVED))
            }
            _ => encoded.push(letter),
        }
    }
    if encoded.is_empty() || encoded.len() > MAX_BLOB_NAME {
        return Err(io::Error::other(format!(
            "a name has 1 to {MAX_BLOB_NAME} bytes"
        )));
    }
    Ok(encoded)
}

/// Names what was not found in an error.
fn missing(what: &str, name: &str) -> impl FnOnce(io::Error) -> io::Error {
    move |error| match error.kind() {
        ErrorKind::NotFound => {
            io::Error::new(ErrorKind::NotFound, format!("no such {what}: {name}"))
        }
        _ => error,
    }
}

/// Turns "not found" into false.
pub(super) fn exists<T>(found: io::Result<T>) -> io::Result<bool> {
    match found {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        found => found.map(|_| true),
    }
}

/// Seconds since 1970 at which a file was written, or a directory created.
pub(super) fn created_at(file: &File) -> io::Result<u64> {
    let found = file.metadata()?;
    let created = found.created().ok().filter(|_| found.is_dir());
    let age = created
        .unwrap_or(found.modified()?)
        .duration_since(UNIX_EPOCH);
    Ok(age.unwrap_or_default().as_secs())
}

/// The store in a volume.
pub(super) struct Blobs(Directory);

impl Blobs {
    pub(super) fn open(volume: &Path) -> io::Result<Self> {
        Directory::open(volume)?.create_directory("blobs").map(Self)
    }

    pub(super) fn create(&self, container: &str) -> io::Result<()> {
        self.0.create_directory(&file_name(container)?)?;
        self.0.sync()
    }

    pub(super) fn container(&self, name: &str) -> io::Result<Directory> {
        self.0
            .directory(&file_name(name)?)
            .map_err(missing("container", name))
    }

    pub(super) fn object(&self, container: &str, name: &str) -> io::Result<File> {
        let file = self.container(container)?.read(&file_name(name)?);
        file.map_err(missing("object", name))
    }

    /// Names of a container's objects, in order.
    pub(super) fn list(&self, container: &str) -> io::Result<Vec<String>> {
        let files = self.container(container)?.names()?;
        let decoded = |file: &String| percent_decode_str(file).decode_utf8_lossy().into_owned();
        let mut names: Vec<String> = files.iter().map(decoded).collect();
        names.sort_unstable();
        Ok(names)
    }

    /// Removes objects; missing ones are passed over.
    pub(super) fn remove(&self, container: &str, names: &[String]) -> io::Result<()> {
        let directory = self.container(container)?;
        let remove = |name: &String| exists(directory.remove(&file_name(name)?)).map(drop);
        names.iter().try_for_each(remove)
    }

    pub(super) fn clear(&self, container: &str) -> io::Result<()> {
        let directory = self.container(container)?;
        let remove = |file: &String| exists(directory.remove(file)).map(drop);
        directory.names()?.iter().try_for_each(remove)
    }

    pub(super) fn remove_container(&self, name: &str) -> io::Result<()> {
        self.clear(name)?;
        self.0.remove_directory(&file_name(name)?)
    }

    /// Moves a file of any directory to an object's place.
    pub(super) fn place(
        &self,
        from: &Directory,
        file: &str,
        container: &str,
        name: &str,
    ) -> io::Result<()> {
        let target = self.container(container)?;
        (from.rename(file, &target, &file_name(name)?)).map_err(missing("object", file))?;
        target.sync()
    }

    /// Begins a new object, and removes those that crashes have left.
    pub(super) fn begin(&self) -> io::Result<NewObject> {
        let directory = self.0.create_directory(NEW)?;
        for name in directory.names()? {
            let written = directory
                .read(&name)
                .and_then(|file| file.metadata()?.modified());
            if written.is_ok_and(|at| at.elapsed().is_ok_and(|age| age > ABANDONED)) {
                exists(directory.remove(&name))?;
            }
        }
        let name = format!("{:032x}", rand::random::<u128>());
        let file = directory.write(&name)?;
        Ok(NewObject {
            file,
            directory,
            name,
        })
    }
}

/// Content that becomes an object, or is removed when it is dropped.
pub(super) struct NewObject {
    pub file: File,
    directory: Directory,
    name: String,
}

impl NewObject {
    pub(super) fn publish(self, blobs: &Blobs, container: &str, name: &str) -> io::Result<()> {
        self.file.sync_data()?;
        blobs.place(&self.directory, &self.name, container, name)
    }
}

impl Drop for NewObject {
    fn drop(&mut self) {
        // It is gone if it was published.
        let _ = self.directory.remove(&self.name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_name_is_one_file_of_its_container() {
        let volume = tempfile::tempdir().unwrap();
        let blobs = Blobs::open(volume.path()).unwrap();
        let mut names = [".", "..", "../x", ".new", "%2E", "a/b c", "größe\0"].map(str::to_owned);
        blobs.create("..").unwrap();
        for name in &names {
            blobs.begin().unwrap().publish(&blobs, "..", name).unwrap();
        }
        names.sort();
        assert_eq!(blobs.list("..").unwrap(), names);
        assert!(file_name("").is_err() && file_name(&"/".repeat(100)).is_err());
        drop(blobs.begin().unwrap());
        blobs.remove_container("..").unwrap();
        assert_eq!(blobs.0.names().unwrap(), [NEW]);
        assert_eq!(blobs.0.directory(NEW).unwrap().names().unwrap(), [""; 0]);
    }
}
