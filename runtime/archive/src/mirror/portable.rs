//! Both sides with the standard library alone: for other systems than Linux, and for users other than root.
//!
//! Content, symbolic links, permissions and the times of files are kept. Sent files belong to root, and
//! received ones to the user. Devices, pipes and extended attributes are left out.
//! Invariant: the receiver enters only directories that it has found to be no links, and every name is one
//! component.

use super::{BLOCK, Change, MAX_DEPTH, Properties, ZEROS, out_of_order, read_message};
use std::ffi::{CStr, CString};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, SystemTime};

#[cfg(any(test, not(target_os = "linux")))]
pub(super) use source::Found;

#[cfg(any(test, not(target_os = "linux")))]
mod source {
    use super::super::{DIRECTORY, Entry, Identity, REGULAR, SOCKET};
    use super::*;

    const SYMBOLIC_LINK: u32 = 0o120_000;

    /// A file with its status.
    pub(in crate::mirror) struct Found(PathBuf, fs::Metadata);

    impl crate::mirror::Source for Found {
        fn top(path: &Path) -> io::Result<Self> {
            Ok(Self(path.to_owned(), path.metadata()?))
        }

        fn clean(&self) -> io::Result<bool> {
            Ok(false)
        }
    }

    impl Entry for Found {
        fn properties(&self) -> io::Result<Properties> {
            let Self(path, status) = self;
            let permissions = std::os::unix::fs::MetadataExt::mode(status) & 0o7777;
            let modified = status.modified()?.duration_since(SystemTime::UNIX_EPOCH);
            let modified = modified.unwrap_or_default();
            let mut own = Properties {
                // Any other kind of file is left out, as a socket is.
                mode: SOCKET,
                modified: (modified.as_secs() as i64, modified.subsec_nanos()),
                ..Properties::default()
            };
            if status.is_dir() {
                own.mode = DIRECTORY | permissions;
            } else if status.is_file() {
                (own.mode, own.size) = (REGULAR | permissions, status.len());
            } else if status.is_symlink() {
                let target = path.read_link()?;
                let target = (target.to_string_lossy()).replace(std::path::MAIN_SEPARATOR, "/");
                (own.mode, own.link_target) = (SYMBOLIC_LINK | 0o777, Some(CString::new(target)?));
            }
            Ok(own)
        }

        fn identity(&self) -> Identity {
            Identity::default()
        }

        fn list(&self) -> io::Result<Vec<CString>> {
            let mut names = Vec::new();
            for entry in fs::read_dir(&self.0)? {
                names.push(CString::new(entry?.file_name().into_encoded_bytes())?);
            }
            names.sort();
            Ok(names)
        }

        fn child(&self, name: &CStr) -> io::Result<Self> {
            let path = below(&self.0, name.to_bytes())?;
            let status = path.symlink_metadata()?;
            Ok(Self(path, status))
        }

        fn content(&self) -> io::Result<File> {
            File::open(&self.0)
        }

        fn next_data(_: &File, from: u64) -> io::Result<Option<u64>> {
            Ok(Some(from))
        }
    }
}

fn path_of(bytes: &[u8]) -> &Path {
    Path::new(std::ffi::OsStr::from_bytes(bytes))
}

/// Returns the path of one name in a directory.
fn below(directory: &Path, name: &[u8]) -> io::Result<PathBuf> {
    let name = path_of(name);
    match name.components().next() {
        Some(Component::Normal(first)) if first == name.as_os_str() => Ok(directory.join(name)),
        _ => Err(io::Error::other(format!("{name:?} is no name of a file"))),
    }
}

pub(super) fn remove(path: &Path) -> io::Result<()> {
    match path.symlink_metadata() {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Ok(status) if status.is_dir() => fs::remove_dir_all(path),
        _ => fs::remove_file(path),
    }
}

/// Sets permissions, with those that the owner needs for the next pass, and without the set-ID bits.
fn set_mode(path: &Path, properties: &Properties, own: u32) -> io::Result<()> {
    fs::set_permissions(
        path,
        std::os::unix::fs::PermissionsExt::from_mode((properties.mode & 0o777) | own),
    )?;
    Ok(())
}

fn create_link(target: &CStr, path: &Path) -> io::Result<()> {
    std::os::unix::fs::symlink(path_of(target.to_bytes()), path)
}

/// Applies the changes of a sender to a directory that nothing else uses.
pub(super) struct Receiver {
    top: PathBuf,
    /// The entered directories below the top.
    directories: Vec<PathBuf>,
    file: Option<File>,
    /// Path of the last entry.
    path: PathBuf,
}

impl Receiver {
    pub(super) fn new(directory: &Path) -> Self {
        Self {
            top: directory.to_owned(),
            directories: Vec::new(),
            file: None,
            path: directory.to_owned(),
        }
    }

    /// Applies all passes, and calls `answer` after each but the last.
    pub(super) fn run(
        mut self,
        input: &mut impl Read,
        answer: &mut dyn FnMut() -> io::Result<()>,
    ) -> io::Result<()> {
        loop {
            match read_message(input)? {
                Change::Pause => answer()?,
                Change::Verify(_) => return Ok(()),
                Change::Abort(why) => return Err(io::Error::other(why)),
                change => self.apply(change, input).map_err(|error| {
                    io::Error::new(error.kind(), format!("{}: {error}", self.path.display()))
                })?,
            }
        }
    }

    /// Selects an entry of the current directory. Returns its status, if it exists.
    fn select(&mut self, name: &CString) -> io::Result<Option<fs::Metadata>> {
        self.file = None;
        self.path = below(
            self.directories.last().unwrap_or(&self.top),
            name.as_bytes(),
        )?;
        Ok(self.path.symlink_metadata().ok())
    }

    fn file_at(&mut self, offset: u64) -> io::Result<&mut File> {
        let file = self.file.as_mut().ok_or_else(out_of_order)?;
        file.seek(SeekFrom::Start(offset)).map(|_| file)
    }

    fn apply(&mut self, change: Change, input: &mut impl Read) -> io::Result<()> {
        match change {
            Change::Enter(name) if self.directories.len() < MAX_DEPTH => {
                if !self.select(&name)?.is_some_and(|it| it.is_dir()) {
                    remove(&self.path)?;
                    fs::create_dir(&self.path)?;
                }
                self.directories.push(self.path.clone());
                Ok(())
            }
            Change::Leave(properties) => {
                self.file = None;
                self.path = self.directories.pop().unwrap_or_else(|| self.top.clone());
                set_mode(&self.path, &properties, 0o700)
            }
            Change::Remove(name) => self.select(&name).and_then(|_| remove(&self.path)),
            Change::Open { name, is_new } => {
                let is_file = self.select(&name)?.is_some_and(|it| it.is_file());
                match is_new {
                    true => remove(&self.path)?,
                    false => is_file.then_some(()).ok_or_else(out_of_order)?,
                }
                let mut options = File::options();
                std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
                self.file = Some(options.write(true).create_new(is_new).open(&self.path)?);
                Ok(())
            }
            Change::Write { offset, length } if length as usize <= BLOCK => {
                let mut block = vec![0; length as usize];
                input.read_exact(&mut block)?;
                self.file_at(offset)?.write_all(&block)
            }
            Change::Clear { offset } => self.file_at(offset)?.write_all(&ZEROS),
            Change::Close(properties) => {
                let file = self.file.take().ok_or_else(out_of_order)?;
                file.set_len(properties.size)?;
                let seconds = Duration::from_secs(properties.modified.0.try_into().unwrap_or(0));
                let time = SystemTime::UNIX_EPOCH.checked_add(seconds);
                time.map_or(Ok(()), |time| file.set_modified(time))?;
                set_mode(&self.path, &properties, 0o600)
            }
            Change::Special(name, properties) => {
                self.select(&name).and_then(|_| remove(&self.path))?;
                (properties.link_target).map_or(Ok(()), |target| create_link(&target, &self.path))
            }
            Change::Link { name, path } => {
                self.select(&name).and_then(|_| remove(&self.path))?;
                let mut first = self.top.clone();
                for (depth, name) in path.split(|byte| *byte == b'/').enumerate() {
                    if depth > 0 && !first.symlink_metadata()?.is_dir() {
                        return Err(out_of_order());
                    }
                    first = below(&first, name)?;
                }
                match first.symlink_metadata() {
                    Ok(status) if status.is_symlink() => {
                        let target = first.read_link()?.into_os_string().into_encoded_bytes();
                        create_link(&CString::new(target)?, &self.path)
                    }
                    Ok(_) => fs::hard_link(first, &self.path),
                    // A device or pipe, which was left out.
                    Err(_) => Ok(()),
                }
            }
            _ => Err(out_of_order()),
        }
    }
}
