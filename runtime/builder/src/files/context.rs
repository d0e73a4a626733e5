//! A build context that arrives as a tar, compressed or not.
//!
//! Owns: unpacking it below one directory with its limit, and reading the Dockerfile and the ignore file
//! from it.

use crate::Error;
use crate::ignore::IgnoreFile;
use crate::language::MAX_DOCKERFILE;
use rustix::fs::FileType;
use std::io::{self, Read};
use std::path::Path;
use wsw_api::image::{POLICY_SUFFIX, policy_refusal};
use wsw_archive::{Owner, Renames, Root, UnpackOptions, path};

/// Size of an unpacked context, or of an archive that `ADD` unpacks. A small compressed archive may
/// unpack to any size.
pub const MAX_CONTEXT: u64 = 64 << 30;

/// Unpacks a context into an existing directory. Blocking.
pub fn unpack(archive: impl Read + Send + 'static, directory: &Path) -> Result<(), Error> {
    let unreadable = |error: &dyn std::fmt::Display| {
        Error::Failed(format!("failed to read the build context: {error}"))
    };
    let archive = super::DECOMPRESSOR
        .open(archive)
        .map_err(|error| unreadable(&error))?;
    let mut limited = Limited::new(archive);
    let root = Root::open(directory).map_err(|error| unreadable(&error))?;
    let options = UnpackOptions {
        directory: "/",
        shown_directory: "/",
        owner: Owner::Caller,
        keeps_kinds: false,
    };
    wsw_archive::unpack(&root, options, &Renames::default(), &mut limited)
        .map_err(|error| unreadable(&error))?;
    // The client sends all bytes, also those after the archive's end.
    io::copy(&mut limited, &mut io::sink()).map_err(|error| unreadable(&error))?;
    Ok(())
}

/// Reader of an uncompressed archive that fails beyond [`MAX_CONTEXT`].
pub(crate) struct Limited<R> {
    reader: R,
    left: u64,
}

impl<R> Limited<R> {
    pub(crate) fn new(reader: R) -> Self {
        let left = MAX_CONTEXT;
        Self { reader, left }
    }
}

impl<R: Read> Read for Limited<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.reader.read(buffer)?;
        let Some(left) = self.left.checked_sub(read as u64) else {
            return Err(io::Error::other(format!(
                "it is larger than {} GiB",
                MAX_CONTEXT >> 30
            )));
        };
        self.left = left;
        Ok(read)
    }
}

/// Reads the Dockerfile of a context. `name` is the client's; empty for the default. Blocking.
pub fn dockerfile(directory: &Path, name: &str) -> Result<Vec<u8>, Error> {
    let missing = |name: &str| Error::Failed(format!("Cannot locate specified Dockerfile: {name}"));
    let tree = Root::open(directory).map_err(|error| super::at("open", "context", error))?;
    let names = match name {
        "" => vec!["Dockerfile", "dockerfile"],
        name => vec![name],
    };
    let found = names.iter().find_map(|name| tree.find(name).ok());
    let shown = names.first().copied().unwrap_or_default();
    let node = found.ok_or_else(|| missing(shown))?;
    let mut policies = names.iter().map(|name| format!("{name}{POLICY_SUFFIX}"));
    if let Some(policy) = policies.find(|policy| tree.find(policy).is_ok()) {
        return Err(Error::Failed(policy_refusal(&policy)));
    }
    // An archive may have a pipe or device of this name.
    if node.kind() != FileType::RegularFile {
        return Err(missing(shown));
    }
    let file = node
        .read()
        .map_err(|error| super::at("open", shown, error))?;
    let mut bytes = Vec::new();
    // One byte more than allowed: the parser refuses it by its size.
    file.take(MAX_DOCKERFILE as u64 + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| super::at("read", shown, error))?;
    if bytes.is_empty() {
        return Err(Error::Failed(format!(
            "the Dockerfile ({shown}) cannot be empty"
        )));
    }
    Ok(bytes)
}

/// Names of the ignore file of a Dockerfile; the first that exists counts.
pub fn ignore_file_names(dockerfile: &str) -> [String; 2] {
    let dockerfile = match dockerfile {
        "" => "Dockerfile",
        name => name,
    };
    [
        format!("{dockerfile}.dockerignore"),
        ".dockerignore".to_owned(),
    ]
}

/// Reads the ignore file of a context; an empty one if there is none. Blocking.
pub fn ignore_file(directory: &Path, dockerfile: &str) -> Result<IgnoreFile, Error> {
    let tree = Root::open(directory).map_err(|error| super::at("open", "context", error))?;
    let names = ignore_file_names(dockerfile);
    let bytes = names
        .iter()
        .find_map(|name| tree.read(name, MAX_DOCKERFILE as u64).ok()?);
    Ok(IgnoreFile::read(&bytes.unwrap_or_default())?)
}

/// Removes the Dockerfile and the ignore file if the latter excludes them. Clients apply all other
/// patterns themselves and send these two in any case. Blocking.
pub fn remove_excluded(directory: &Path, dockerfile: &str) -> Result<(), Error> {
    let ignore = ignore_file(directory, dockerfile)?;
    let dockerfile = match dockerfile {
        "" => "Dockerfile",
        name => name,
    };
    let dockerfile = path::clean(&format!("/{dockerfile}"));
    for name in [dockerfile.trim_start_matches('/'), ".dockerignore"] {
        let is_plain = !name.contains('/');
        // Clients give this name to a Dockerfile from outside of the context.
        if is_plain && (ignore.excludes(name) || name.starts_with(".dockerfile.")) {
            match std::fs::remove_file(directory.join(name)) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(super::at("remove", name, error)),
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    fn archive(files: &[(&str, &str)]) -> io::Cursor<Vec<u8>> {
        let mut archive = tar::Builder::new(Vec::new());
        for (name, content) in files {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            header.set_mode(0o644);
            // `set_path` refuses names that lead out of the archive.
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            header.set_cksum();
            archive.append(&header, content.as_bytes()).unwrap();
        }
        io::Cursor::new(archive.into_inner().unwrap())
    }

    #[test]
    fn unpacks_a_context_below_its_directory() {
        let dir = tempfile::tempdir().unwrap();
        let context = dir.path().join("context");
        fs::create_dir(&context).unwrap();
        let files = [
            ("Dockerfile", "FROM a"),
            ("b/c", "x"),
            (".dockerignore", "Dockerfile\nb\n"),
        ];
        unpack(archive(&files), &context).unwrap();
        assert_eq!(dockerfile(&context, "").unwrap(), b"FROM a");
        remove_excluded(&context, "").unwrap();
        assert!(!context.join("Dockerfile").exists() && context.join("b/c").exists());
        assert!(dockerfile(&context, "b").is_err());
        assert!(unpack(archive(&[("../out", "x")]), &context).is_err());
        assert!(!dir.path().join("out").exists());
    }

    #[test]
    fn own_ignore_file_of_a_dockerfile_comes_first() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(".dockerignore"), "a").unwrap();
        fs::write(dir.path().join("x.Dockerfile.dockerignore"), "b").unwrap();
        assert!(ignore_file(dir.path(), "").unwrap().excludes("a"));
        let own = ignore_file(dir.path(), "x.Dockerfile").unwrap();
        assert!(own.excludes("b") && !own.excludes("a"));
    }

    #[test]
    fn explains_missing_and_broken_contexts() {
        let dir = tempfile::tempdir().unwrap();
        let error = dockerfile(dir.path(), "x/Dockerfile")
            .unwrap_err()
            .to_string();
        assert_eq!(error, "Cannot locate specified Dockerfile: x/Dockerfile");
        let error = unpack(io::Cursor::new(b"hello".repeat(200)), dir.path()).unwrap_err();
        assert!(error.to_string().contains("build context"), "{error}");
    }
}
