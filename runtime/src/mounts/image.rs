//! Files of a Wasm task's image: its read-only root directory.
//!
//! A guest only receives whole directories. The one that is made for a secret, a config or a bind-mounted
//! file would hide the image's directory of that name, so it gets a copy of what the image has there.

use super::{MountSource, Mounts, ResolvedMount, layout};
use std::fs;
use std::io;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use wsw_api::mount::is_root;
use wsw_api::runtime::{Error, Result};

/// Size limit of such a copy, which each task has in memory: the default size of a tmpfs.
const MAX_COPY: u64 = 64 << 20;
/// What an entry takes at least: one page.
const MIN_SIZE: u64 = 4 << 10;

impl Mounts {
    /// Adds the image as `/`, unless the task has a directory there.
    pub(super) fn add_image(&self, found: &mut Vec<ResolvedMount>, image: &Path) -> Result<()> {
        if !layout::plan(found, Path::new(""))?
            .iter()
            .any(|directory| is_root(&directory.target))
        {
            found.push(self.own_directory(Path::new("/"), image.to_owned())?);
        }
        Ok(())
    }
}

/// Completes the directories below `directory` in which single files are mounted.
pub(super) fn fill_around_files(
    image: &Path,
    found: &[ResolvedMount],
    directory: &Path,
) -> Result<()> {
    for (index, one) in found.iter().enumerate() {
        if matches!(one.what, MountSource::Tree { is_file: true, .. }) {
            let (first, parent, _) = layout::locate_file(found, &one.target)?;
            if first == index {
                fill(image, &parent, &directory.join(index.to_string()))?;
            }
        }
    }
    Ok(())
}

/// Copies what the image has below `target` to a directory, except for the names that exist there.
pub(super) fn fill(image: &Path, target: &Path, directory: &Path) -> Result<()> {
    let inside = image.join(target.strip_prefix("/").unwrap_or(target));
    let (Ok(image), Ok(source)) = (image.canonicalize(), inside.canonicalize()) else {
        return Ok(());
    };
    if !source.starts_with(image) || !source.is_dir() {
        return Ok(());
    }
    let target = target.display();
    copy(&source, directory).map_err(|error| match error.kind() {
        io::ErrorKind::FileTooLarge => Error::Unsupported(format!(
            "a Wasm task cannot have secrets, configs or bound files in {target}, where its image has more than {} MiB; use a target in another directory",
            MAX_COPY >> 20
        )),
        _ => Error::io(format_args!("copy {target} of the image"), &error),
    })
}

fn copy(from: &Path, to: &Path) -> io::Result<()> {
    let (mut pending, mut left) = (vec![(from.to_owned(), to.to_owned())], MAX_COPY);
    while let Some((from, to)) = pending.pop() {
        for entry in fs::read_dir(from)? {
            let entry = entry?;
            let (data, new) = (entry.metadata()?, to.join(entry.file_name()));
            if new.symlink_metadata().is_ok() {
                continue;
            }
            left = left
                .checked_sub(data.len().max(MIN_SIZE))
                .ok_or(io::ErrorKind::FileTooLarge)?;
            if data.is_dir() {
                fs::create_dir(&new)?;
                fs::set_permissions(&new, fs::Permissions::from_mode(0o755))?;
                pending.push((entry.path(), new));
            } else if data.is_symlink() {
                symlink(fs::read_link(entry.path())?, new)?;
            } else {
                fs::copy(entry.path(), new)?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_are_limited_and_stay_in_the_image() {
        let dir = tempfile::tempdir().unwrap();
        let (image, own) = (dir.path().join("image"), dir.path().join("own"));
        fs::create_dir(&image).unwrap();
        fs::create_dir(&own).unwrap();
        fs::File::create(image.join("large"))
            .unwrap()
            .set_len(MAX_COPY + 1)
            .unwrap();
        fill(&image, Path::new("/.."), &own).unwrap();
        let error = fill(&image, Path::new("/"), &own).unwrap_err();
        assert!(error.to_string().contains("more than 64 MiB"), "{error}");
        assert_eq!(fs::read_dir(&own).unwrap().count(), 0);
    }
}
