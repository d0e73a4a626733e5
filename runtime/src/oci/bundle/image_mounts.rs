//! Images that are mounted into a container (`--mount type=image`).
//!
//! ```text
//! <bundle>/images/<n>/    an image's files        <n>-part/   a directory of them, if the mount names one
//! ```
//! Owns: their mounts, which are removed with the bundle.
//! Never: changes an image: what a container writes is in its own directory.

use crate::kernel;
use crate::mounts::source;
use crate::oci::bundle::entries;
use crate::oci::bundle::rootfs;
use oci_spec::runtime::Mount;
use rustix::fs::FileType;
use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use wsw_api::runtime::{Error, Result};
use wsw_api::standalone::ImageMount;
use wsw_images::Images;

/// Directory in a bundle, and in the directory of a container's own files.
const DIRECTORY: &str = "images";

/// Returns the unpacked layers of each image.
pub(crate) async fn layers(images: &Images, mounts: &[ImageMount]) -> Result<Vec<Vec<PathBuf>>> {
    let mut all = Vec::new();
    for mount in mounts {
        let image = images.find(mount.reference())?;
        if !image.is_linux() {
            let why = format!("{} has no files that a container can use", image.describe());
            return Err(source::invalid("image", why));
        }
        all.push(images.layers(&image).await?);
    }
    Ok(all)
}

/// Mounts the images below the bundle, and returns their entries for the runtime spec. Blocking.
pub(crate) fn find(
    mounts: &[ImageMount],
    layers: &[Vec<PathBuf>],
    bundle: &Path,
    writable: &Path,
) -> Result<Vec<Mount>> {
    let one = |(index, (mount, layers)): (usize, (&ImageMount, &Vec<PathBuf>))| {
        let name = index.to_string();
        let root = bundle.join(DIRECTORY).join(&name);
        rootfs::mount(layers, &writable.join(DIRECTORY).join(&name), &root)?;
        let shown = if mount.subpath.is_empty() {
            root
        } else {
            let part = bundle.join(DIRECTORY).join(format!("{name}-part"));
            show_part(&root, &mount.subpath, &part).map_err(|error| {
                let path = &mount.subpath;
                source::invalid("image", format!("cannot access path {path}: {error}"))
            })?;
            part
        };
        let access = if mount.read_only { "ro" } else { "rw" };
        Ok::<_, Error>(entries::bind(
            &mount.target,
            shown,
            &["rbind", access, "rprivate"],
        ))
    };
    mounts.iter().zip(layers).enumerate().map(one).collect()
}

/// Mounts a directory or file of an image. Links cannot lead out of the image.
fn show_part(root: &Path, subpath: &str, mount_point: &Path) -> io::Result<()> {
    let root = kernel::open_source(root)?;
    let part = kernel::open_path(root.as_fd(), Path::new(subpath))?;
    match FileType::from_raw_mode(rustix::fs::fstat(&part)?.st_mode) {
        FileType::Directory => std::fs::create_dir_all(mount_point)?,
        _ => drop(std::fs::File::create(mount_point)?),
    }
    let tree = kernel::clone_tree(part.as_fd(), false)?;
    kernel::isolate(tree.as_fd())?;
    kernel::attach(tree.as_fd(), mount_point)
}
