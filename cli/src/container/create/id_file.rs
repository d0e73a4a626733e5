//! `--cidfile`: a file that gets the id of the container.

use std::path::PathBuf;

use crate::errors::{Error, os_text};

/// File that exists as long as it may get an id. It is removed again when there is none.
pub struct IdFile(Option<PathBuf>);

impl IdFile {
    /// Creates the file; without a path nothing is written.
    pub fn create(path: &str) -> Result<Self, Error> {
        if path.is_empty() {
            return Ok(Self(None));
        }
        let created = std::fs::OpenOptions::new()
            .write(true)
            .create_new(true)
            .open(path);
        match created {
            Ok(_) => Ok(Self(Some(path.into()))),
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {
                Err(Error::Plain(format!(
                    "container ID file found, make sure the other container isn't running or delete {path}"
                )))
            }
            Err(error) => Err(Error::Plain(format!(
                "failed to create the container ID file: open {path}: {}",
                os_text(&error)
            ))),
        }
    }

    pub fn write(mut self, id: &str) -> Result<(), Error> {
        let Some(path) = self.0.take() else {
            return Ok(());
        };
        std::fs::write(&path, id).map_err(|error| {
            Error::Plain(format!(
                "failed to write the container ID to the file: {}",
                os_text(&error)
            ))
        })
    }
}

impl Drop for IdFile {
    fn drop(&mut self) {
        if let Some(path) = &self.0 {
            let _ = std::fs::remove_file(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_removed_without_an_id() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("id").to_string_lossy().into_owned();
        drop(IdFile::create(&path).unwrap());
        assert!(!std::path::Path::new(&path).exists());
        IdFile::create(&path).unwrap().write("abc").unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "abc");
        assert!(IdFile::create(&path).is_err());
    }
}
