//! The regular files and symbolic links below a directory, and their digests for a [`wsw_api::volume::project::Manifest`].

use sha2::{Digest, Sha256};
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

fn hex(digest: Sha256) -> String {
    let bytes = digest.finalize().into_iter().take(16);
    bytes.map(|byte| format!("{byte:02x}")).collect()
}

pub fn digest_of_file(mut file: impl Read) -> io::Result<String> {
    let (mut digest, mut buffer) = (Sha256::new(), vec![0; 64 << 10]);
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(hex(digest)),
            read => digest.update(buffer.get(..read).unwrap_or_default()),
        }
    }
}

pub fn digest_of_link(target: &[u8]) -> String {
    format!("link:{}", hex(Sha256::new_with_prefix(target)))
}

/// A regular file or a symbolic link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    /// Relative, with slashes.
    pub name: String,
    pub path: PathBuf,
    pub bytes: u64,
    pub is_link: bool,
}

impl Listed {
    pub fn digest(&self) -> io::Result<String> {
        match self.is_link {
            true => Ok(digest_of_link(
                self.path.read_link()?.as_os_str().as_encoded_bytes(),
            )),
            false => digest_of_file(File::open(&self.path)?),
        }
    }
}

/// Lists a directory that nobody else changes, without following links. Returns none if it has more than `most` files.
pub fn list(
    top: &Path,
    most: usize,
    is_left_out: &dyn Fn(&Path) -> bool,
) -> io::Result<Option<Vec<Listed>>> {
    let (mut all, mut next) = (Vec::new(), vec![(top.to_owned(), String::new())]);
    while let Some((directory, prefix)) = next.pop() {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let (path, status) = (entry.path(), entry.metadata()?);
            if is_left_out(&path) {
                continue;
            }
            let name = entry.file_name().into_string();
            let name = name.map_err(|it| {
                io::Error::other(format!("the name {} is not UTF-8", it.display()))
            })?;
            if status.is_dir() {
                next.push((path, format!("{prefix}{name}/")));
            } else if status.is_file() || status.is_symlink() {
                all.push(Listed {
                    name: format!("{prefix}{name}"),
                    path,
                    bytes: status.len(),
                    is_link: status.is_symlink(),
                });
            }
            if all.len() > most {
                return Ok(None);
            }
        }
    }
    all.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(Some(all))
}
