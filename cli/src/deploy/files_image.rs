//! The build context of an image that has nothing but a file or directory of the project.
//!
//! `COPY` would give the files to root, so they are in an archive that `ADD` unpacks. The second stage
//! makes the image the same when only their times have changed, as in a new checkout.

use std::{
    collections::BTreeSet,
    io::{self, Write},
    path::{Path, PathBuf},
};

use wsw_api::volume::project::IN_IMAGE;
use wsw_archive::listed::Listed;

use crate::{image::build::context, platform};

const ARCHIVE: &str = "files.tar";

/// Writes the context. The paths in `hidden` are empty, since volumes are mounted on them.
pub(super) fn pack(path: &Path, hidden: &[PathBuf], out: &mut dyn Write) -> io::Result<()> {
    pack_archive(&|out| archive(path, hidden, out), out)
}

/// Writes a context with some files of a path, under the names that they have in its volume.
pub(super) fn pack_listed(files: &[Listed], out: &mut dyn Write) -> io::Result<()> {
    pack_archive(&|out| archive_listed(files, out), out)
}

fn archive_listed(files: &[Listed], out: &mut dyn Write) -> io::Result<()> {
    let (mut archive, top) = (tar::Builder::new(out), Path::new(IN_IMAGE));
    archive.append_data(&mut header_of(None), top, io::empty())?;
    let mut directories = BTreeSet::new();
    for file in files {
        let above = Path::new(&file.name)
            .ancestors()
            .zip(file.path.ancestors())
            .skip(1);
        let above = Vec::from_iter(above.filter(|it| it.0.parent().is_some()));
        for (name, path) in above
            .into_iter()
            .rev()
            .filter(|it| directories.insert(it.0))
        {
            archive.append_data(
                &mut header_of(Some(&path.metadata()?)),
                top.join(name),
                io::empty(),
            )?;
        }

        let name = top.join(&file.name);
        if file.is_link {
            let mut header = header_of(Some(&file.path.symlink_metadata()?));
            archive.append_link(&mut header, name, file.path.read_link()?)?;
        } else {
            let (opened, status) = (std::fs::File::open(&file.path)?, file.path.metadata()?);
            archive.append_data(
                &mut header_of(Some(&status)),
                name,
                io::Read::take(opened, status.len()),
            )?;
        }
    }
    archive.finish()
}

/// Returns the header of a file, or else that of a directory of root.
fn header_of(status: Option<&std::fs::Metadata>) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(tar::EntryType::Directory);
    header.set_size(0);
    header.set_mode(0o755);
    header.set_mtime(0);
    if let Some(status) = status {
        header.set_metadata(status);
    }
    let (uid, gid) = status.and_then(platform::owner).unwrap_or_default();
    header.set_uid(uid.into());
    header.set_gid(gid.into());
    header
}

fn pack_archive(
    archive: &dyn Fn(&mut dyn Write) -> io::Result<()>,
    out: &mut dyn Write,
) -> io::Result<()> {
    let mut counted = Counted(io::sink(), 0);
    archive(&mut counted)?;
    let mut header = tar::Header::new_gnu();
    header.set_path(ARCHIVE)?;
    header.set_size(counted.1);
    header.set_mode(0o644);
    header.set_cksum();
    out.write_all(header.as_bytes())?;
    let mut written = Counted(&mut *out, 0);
    archive(&mut written)?;
    if written.1 != counted.1 {
        return Err(io::Error::other(
            "the files have changed while they were read",
        ));
    }
    let dockerfile =
        format!("FROM scratch AS all\nADD {ARCHIVE} /\nFROM scratch\nCOPY --from=all / /\n");
    let mut rest = tar::Builder::new(out);
    context::append(&mut rest, context::DOCKERFILE, dockerfile.as_bytes())?;
    rest.finish()
}

fn archive(top: &Path, hidden: &[PathBuf], out: &mut dyn Write) -> io::Result<()> {
    let mut archive = tar::Builder::new(out);
    let mut next = vec![(top.to_owned(), PathBuf::from(IN_IMAGE))];
    while let Some((path, name)) = next.pop() {
        let is_hidden = hidden.contains(&path);
        let status = match path == top {
            true => path.metadata(),
            false => path.symlink_metadata(),
        };
        if is_hidden {
            let mut header = header_of(None);
            header.set_entry_type(match path.is_file() {
                true => tar::EntryType::Regular,
                false => tar::EntryType::Directory,
            });
            archive.append_data(&mut header, name, io::empty())?;
            continue;
        }
        let status = match status {
            // A directory on the way to a hidden path that does not exist yet.
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            status => Some(status?),
        };
        let mut header = header_of(status.as_ref());
        match status {
            Some(status) if status.is_symlink() => {
                archive.append_link(&mut header, name, path.read_link()?)?
            }
            Some(status) if status.is_file() => {
                let file = io::Read::take(std::fs::File::open(&path)?, status.len());
                archive.append_data(&mut header, name, file)?
            }
            Some(status) if !status.is_dir() => {}
            status => {
                archive.append_data(&mut header, &name, io::empty())?;
                let below = hidden
                    .iter()
                    .filter_map(|it| it.strip_prefix(&path).ok()?.iter().next());
                let mut names: Vec<_> = below.map(ToOwned::to_owned).collect();
                for entry in status
                    .map(|_| path.read_dir())
                    .transpose()?
                    .into_iter()
                    .flatten()
                {
                    names.push(entry?.file_name());
                }
                names.sort();
                names.dedup();
                next.extend(names.iter().rev().map(|it| (path.join(it), name.join(it))));
            }
        }
    }
    archive.finish()
}

/// Counts the bytes that pass.
pub(super) struct Counted<W>(pub W, pub u64);

impl<W: Write> Write for Counted<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.0.write(bytes)?;
        self.1 += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}
