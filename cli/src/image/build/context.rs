//! Context of a build: the directory's files as a tar archive, without those of `.dockerignore`.
//!
//! Invariants: no ignored file is sent under its name; a Dockerfile that is ignored or elsewhere gets one
//! that the daemon removes. All files belong to root, as with docker, so that the same files give the same
//! image for every user.

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    path::{Path, PathBuf},
};

use tar::{Builder, EntryType, Header, HeaderMode};
use wsw_api::image::{POLICY_SUFFIX, policy_refusal};
use wsw_archive::ignore::IgnoreFile;

use crate::{
    errors::{Error, os_text},
    text_file,
};

const IGNORE_FILE: &str = ".dockerignore";
pub const DOCKERFILE: &str = "Dockerfile";
/// Name in the archive of a Dockerfile that is no part of the context.
const OUTSIDE: &str = ".dockerfile.outside";

/// Directory with its Dockerfile.
#[derive(Debug)]
pub struct Context {
    directory: PathBuf,
    ignored: IgnoreFile,
    /// Name of the Dockerfile in the archive.
    pub dockerfile: String,
    /// Content of a Dockerfile that is no part of the context.
    outside: Option<Vec<u8>>,
}

impl Context {
    /// Opens the directory. `dockerfile` is the value of `--file`; `-` reads standard input.
    pub fn open(directory: &str, dockerfile: &str) -> Result<Self, String> {
        let root = root(directory)?;
        let path = match dockerfile {
            "-" => {
                let mut content = Vec::new();
                let read = io::stdin().lock().read_to_end(&mut content);
                read.map_err(|error| format!("unable to prepare context: {error}"))?;
                return Self::with_dockerfile(directory, &content);
            }
            "" => root.join(DOCKERFILE),
            given => std::path::absolute(given).unwrap_or_else(|_| given.into()),
        };
        // The daemon would not see one that is ignored, or outside of the context.
        let mut policy = path.clone().into_os_string();
        policy.push(POLICY_SUFFIX);
        if fs::symlink_metadata(&policy).is_ok() {
            return Err(policy_refusal(&policy.to_string_lossy()));
        }
        let mut beside = path.clone().into_os_string();
        beside.push(IGNORE_FILE);
        let ignored = ignored(&[beside.into(), root.join(IGNORE_FILE)])?;
        let path = fs::canonicalize(&path).map_err(|error| {
            format!(
                "unable to prepare context: unable to evaluate symlinks in Dockerfile path: lstat {}: {}",
                path.display(),
                os_text(&error)
            )
        })?;
        let inside = path.strip_prefix(&root).ok().map(slashed);
        let (dockerfile, outside) = match inside.filter(|name| !ignored.excludes(name)) {
            Some(name) => (name, None),
            None => {
                let failed = |error| format!("unable to prepare context: {}", os_text(&error));
                (OUTSIDE.into(), Some(fs::read(&path).map_err(failed)?))
            }
        };
        Ok(Self {
            directory: root,
            ignored,
            dockerfile,
            outside,
        })
    }

    /// Opens the directory for a Dockerfile that is no file.
    pub fn with_dockerfile(directory: &str, content: &[u8]) -> Result<Self, String> {
        let directory = root(directory)?;
        Ok(Self {
            ignored: ignored(&[directory.join(IGNORE_FILE)])?,
            directory,
            dockerfile: OUTSIDE.into(),
            outside: Some(content.to_vec()),
        })
    }

    /// Opens the context of a Compose project. `dockerfile` is a path in it, or else the content.
    pub fn of_project(directory: &str, dockerfile: &str, is_inline: bool) -> Result<Self, String> {
        match is_inline {
            true => Self::with_dockerfile(directory, dockerfile.as_bytes()),
            false => Self::open(
                directory,
                &Path::new(directory).join(dockerfile).to_string_lossy(),
            ),
        }
    }

    /// True if a path in the directory is not sent.
    pub fn ignores(&self, inside: &Path) -> bool {
        self.ignored.excludes(&slashed(inside))
    }

    /// Writes the archive.
    pub fn pack(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut archive = Builder::new(out);
        let mut directories = vec![PathBuf::new()];
        while let Some(directory) = directories.pop() {
            let mut names: Vec<PathBuf> = fs::read_dir(self.directory.join(&directory))?
                .map(|entry| entry.map(|entry| directory.join(entry.file_name())))
                .collect::<io::Result<_>>()?;
            names.sort();
            for name in names {
                self.pack_one(&mut archive, &mut directories, name)?;
            }
        }
        if let Some(content) = &self.outside {
            append(&mut archive, &self.dockerfile, content)?;
        }
        archive.finish()
    }

    /// Packs one entry of a directory, and adds a directory to those that are still to be read.
    fn pack_one(
        &self,
        archive: &mut Builder<&mut dyn Write>,
        directories: &mut Vec<PathBuf>,
        name: PathBuf,
    ) -> io::Result<()> {
        let path = self.directory.join(&name);
        let status = path.symlink_metadata()?;
        let shown = slashed(&name);
        let is_ignored = self.ignored.excludes(&shown);
        if status.is_dir() && !self.ignored.excludes_content(&shown) {
            directories.push(name.clone());
        }
        if is_ignored {
            return Ok(());
        }
        let mut header = Header::new_gnu();
        header.set_metadata_in_mode(&status, HeaderMode::Complete);
        // Without the bits of the file's type.
        let mode = header.mode()? & 0o7777;
        header.set_mode(mode);
        header.set_uid(0);
        header.set_gid(0);
        if status.is_dir() {
            archive.append_data(&mut header, &name, io::empty())
        } else if status.is_symlink() {
            header.set_entry_type(EntryType::Symlink);
            header.set_size(0);
            archive.append_link(&mut header, &name, fs::read_link(&path)?)
        } else if status.is_file() {
            let file = File::open(&path)
                .map_err(|error| io::Error::other(format!("open {}: {error}", path.display())))?;
            archive.append_data(&mut header, &name, Whole(file.take(status.len())))
        } else {
            // Sockets and pipes are no files of an image.
            Ok(())
        }
    }
}

fn root(directory: &str) -> Result<PathBuf, String> {
    let missing = |_| format!("unable to prepare context: path {directory:?} not found");
    let root = fs::canonicalize(directory).map_err(missing)?;
    if !root.is_dir() {
        return Err(format!(
            "unable to prepare context: context must be a directory: {}",
            root.display()
        ));
    }
    Ok(root)
}

/// Appends a file that is no file of the directory.
pub fn append(archive: &mut Builder<impl Write>, name: &str, content: &[u8]) -> io::Result<()> {
    let mut header = Header::new_gnu();
    header.set_mode(0o600);
    header.set_uid(0);
    header.set_gid(0);
    header.set_size(content.len() as u64);
    archive.append_data(&mut header, name, content)
}

/// Reads the first of these ignore files that exists.
fn ignored(paths: &[PathBuf]) -> Result<IgnoreFile, String> {
    for path in paths {
        // Anything else with this name is an error: without its patterns too much would be sent.
        if !path.exists() {
            continue;
        }
        let failed = |why: &dyn std::fmt::Display| {
            format!("error checking context: {}: {why}", path.display())
        };
        let text = text_file::read(path).map_err(|why| failed(&why))?;
        return IgnoreFile::parse(&text).map_err(|why| failed(&why));
    }
    Ok(IgnoreFile::default())
}

/// Path with slashes on every system.
fn slashed(path: &Path) -> String {
    let parts: Vec<_> = path
        .components()
        .map(|part| part.as_os_str().to_string_lossy())
        .collect();
    parts.join("/")
}

/// File whose length is announced already: an error if it became shorter.
struct Whole(io::Take<File>);

impl Read for Whole {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.0.read(buffer)?;
        if read == 0 && !buffer.is_empty() && self.0.limit() > 0 {
            return Err(io::Error::other("a file became shorter while it was sent"));
        }
        Ok(read)
    }
}

/// Turns a failed packing into the command's error.
pub fn failed(error: &io::Error) -> Error {
    Error::Plain(format!("error sending the build context: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packed(context: &Context) -> Vec<String> {
        let mut archive = Vec::new();
        context.pack(&mut archive).unwrap();
        let mut archive = tar::Archive::new(archive.as_slice());
        let entries = archive.entries().unwrap().map(Result::unwrap);
        entries
            .map(|entry| {
                assert_eq!(entry.header().uid().unwrap(), 0);
                slashed(&entry.path().unwrap())
            })
            .collect()
    }

    #[test]
    fn sends_what_is_not_ignored() {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        for name in ["sub", "other"] {
            fs::create_dir(at(name)).unwrap();
        }
        for (name, text) in [
            ("Dockerfile", "FROM scratch"),
            (".dockerignore", "*\n!sub/keep"),
            ("a", "1"),
            ("sub/keep", "2"),
            ("sub/drop", "3"),
            ("other/x", "4"),
        ] {
            fs::write(at(name), text).unwrap();
        }
        let path = directory.path().to_string_lossy();
        let context = Context::open(&path, "").unwrap();
        assert_eq!(packed(&context), ["sub/keep", &context.dockerfile]);

        let other = tempfile::tempdir().unwrap();
        fs::write(other.path().join("web"), "FROM scratch").unwrap();
        fs::write(other.path().join("web.dockerignore"), "*\n!a").unwrap();
        let context = Context::open(&path, &other.path().join("web").to_string_lossy()).unwrap();
        assert_eq!(packed(&context), ["a", &context.dockerfile]);
    }

    #[test]
    fn sends_a_dockerfile_from_elsewhere() {
        let (directory, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let file = other.path().join("web");
        fs::write(&file, "FROM scratch").unwrap();
        let context =
            Context::open(&directory.path().to_string_lossy(), &file.to_string_lossy()).unwrap();
        assert!(context.dockerfile.starts_with(".dockerfile."));
        assert_eq!(packed(&context), std::slice::from_ref(&context.dockerfile));
        let missing = Context::open("/nosuch", "").unwrap_err();
        assert_eq!(
            missing,
            "unable to prepare context: path \"/nosuch\" not found"
        );
    }
}
