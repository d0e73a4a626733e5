//! Files of a new standalone container, which has not run yet.
//!
//! Owns: its writable layer with mount points and working directory, its volumes with the image's files,
//! and the record from which files are copied. The root is mounted only if something has to be made
//! in it.
//! Invariant: a creation that fails leaves neither files nor volumes of its own.
//! Never: connects a container to a network.

use crate::executor::TaskRequest;
use crate::kernel;
use crate::oci::bundle::{self, entries, image_mounts, mounts, rootfs, users};
use crate::oci::create::{ImageLayers, group_and_runtime};
use crate::oci::{Containers, exited_files, removal};
use crate::process_spec::cwd;
use oci_spec::runtime::Mount as SpecMount;
use rustix::fs::Mode;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use wsw_api::image::Image;
use wsw_api::runtime::{Error, Result};
use wsw_api::spec::Mount;
use wsw_archive::Root;

/// Permissions of new directories.
pub(super) const DIRECTORY_MODE: u32 = 0o755;
/// Permissions of a tmpfs that sets none; the kernel's.
const TMPFS_MODE: u32 = 0o1777;

/// Makes the files and volumes of a new container.
pub(super) async fn make(
    oci: &Arc<Containers>,
    request: &TaskRequest,
    image: &Image,
) -> Result<()> {
    // Refuses an unknown runtime now, not at the start.
    group_and_runtime(oci, request)?;
    let _permit = oci
        .preparing
        .acquire()
        .await
        .map_err(|_| Error::Temporary("the runtime is closed".into()))?;
    let layers = ImageLayers::find(oci, request, image).await?;
    let (own, task) = (oci.clone(), request.task);
    let (request, image) = (request.clone(), image.clone());
    let made = wsw_archive::files::blocking(move || build(&own, &request, &image, &layers)).await?;
    if made.is_err()
        && let Err(error) = removal::discard(oci, task, None).await
    {
        tracing::warn!(%task, %error, "cannot remove the files of a container that was not created");
    }
    made
}

fn build(
    oci: &Containers,
    request: &TaskRequest,
    image: &Image,
    layers: &ImageLayers,
) -> Result<()> {
    let container = &request.spec.container;
    let writable = oci.writable.join(request.task.to_string());
    let mut listed = mounts::list(request, &[], &image.volumes);
    oci.api_sockets.redirect(request, &mut listed);
    let standalone = request.standalone.as_ref();
    let is_temporary = standalone.is_some_and(|one| one.settings.auto_remove);
    if has_plain_root(request, image, &listed) {
        rootfs::make_directories(&writable)?;
        let bundle = oci.bundles.path(request.task);
        exited_files::note(&writable, &image.digest, &[], None, &bundle, Vec::new())?;
        return if is_temporary {
            Ok(())
        } else {
            exited_files::sync_note(&writable)
        };
    }
    let bundle = oci.bundles.make(request.task)?;
    let root = bundle.join(bundle::ROOT);
    // Volumes get files of the image, which the unmount syncs. Mount points and the working directory
    // alone need no sync: a runtime makes them as well.
    let has_volumes = !container.mounts.is_empty() || !image.volumes.is_empty();
    if has_volumes {
        rootfs::mount(&layers.own, &writable, &root)?;
    } else {
        rootfs::mount_unsynced(&layers.own, &writable, &root)?;
    }
    let inputs = mounts::MountInputs {
        volumes: &oci.volumes,
        request,
        bundle: &bundle,
        fills: true,
        starts: false,
        has_rro: &|| false,
        roots: &oci.roots,
        paths: &oci.paths,
    };
    let mut found = mounts::find(&inputs, &listed)?;
    if let Some(host) = request.host() {
        let images = image_mounts::find(&host.image_mounts, &layers.mounted, &bundle, &writable)?;
        found.extend(images);
    }
    let failed = |e: io::Error| Error::io("make the directories of a container", &e);
    let opened = kernel::open_source(&root).map_err(failed)?;
    let directories = found.iter().filter(|mount| is_directory(mount));
    let targets = directories.map(|mount| (mount.destination().clone(), mount_point_mode(mount)));
    let working = (PathBuf::from(cwd(container, image)), DIRECTORY_MODE);
    for (directory, mode) in targets.chain([working]) {
        make_directories(opened.as_fd(), &directory, mode).map_err(|error| match error.kind() {
            io::ErrorKind::NotADirectory => Error::Invalid(format!(
                "Cannot mkdir: {} is not a directory",
                directory.display()
            )),
            _ => failed(error),
        })?;
    }
    let user = if container.user.is_empty() {
        &image.user
    } else {
        &container.user
    };
    // An unknown user is an error of the start, as with Docker.
    let user = users::find(&root, user, &container.groups).unwrap_or_default();
    let user = exited_files::user(&entries::user(&user));
    let donated = mounts::to_donate(request, &listed);
    exited_files::note(&writable, &image.digest, &found, user, &bundle, donated)?;
    if !has_volumes && !is_temporary {
        exited_files::sync_note(&writable)?;
    }
    drop(opened);
    rootfs::unmount(&bundle)?;
    oci.volumes.release(request.task)?;
    oci.bundles.remove(request.task)
}

/// Returns true for a container without mounts, working directory and named user: nothing has to be made
/// or read in its root before it runs.
fn has_plain_root(request: &TaskRequest, image: &Image, mounts: &[Mount]) -> bool {
    let container = &request.spec.container;
    let host = request.host();
    let has_images = host.is_some_and(|host| !host.image_mounts.is_empty());
    mounts.is_empty()
        && !has_images
        && container.user.is_empty()
        && image.user.is_empty()
        && cwd(container, image).trim_matches('/').is_empty()
}

fn is_directory(mount: &SpecMount) -> bool {
    entries::has_type(mount, "tmpfs") || mount.source().as_deref().is_some_and(Path::is_dir)
}

/// Returns the permissions of a new mount point. runc gives those of an existing directory to the tmpfs
/// that it mounts there.
fn mount_point_mode(mount: &SpecMount) -> u32 {
    if !entries::has_type(mount, "tmpfs") {
        return DIRECTORY_MODE;
    }
    let mut words = mount.options().iter().flatten().rev();
    let digits = words.find_map(|word| word.strip_prefix("mode="));
    digits
        .and_then(|digits| u32::from_str_radix(digits, 8).ok())
        .unwrap_or(TMPFS_MODE)
}

/// Makes a directory, which gets the mode, and its parents in a container's root. Links are followed
/// within the root.
pub(super) fn make_directories(root: BorrowedFd<'_>, path: &Path, mode: u32) -> io::Result<()> {
    let mut names = Vec::new();
    for part in path.components() {
        match part {
            Component::Normal(name) => names.push(name),
            Component::ParentDir => drop(names.pop()),
            _ => {}
        }
    }
    let root = Root::untrusted(root.try_clone_to_owned()?);
    let mut prefix = PathBuf::from("/");
    let last = names.len().saturating_sub(1);
    for (position, name) in names.into_iter().enumerate() {
        let mode = if position == last {
            mode
        } else {
            DIRECTORY_MODE
        };
        prefix.push(name);
        if let Some(new) = root.create_directory(prefix.as_os_str().as_bytes(), mode)? {
            // The umask has reduced the mode.
            rustix::fs::fchmod(new, Mode::from_raw_mode(mode))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::payloads::tests::request;
    use std::os::unix::fs::symlink;
    use wsw_api::spec::ContainerSpec;

    #[test]
    fn plain_containers_need_no_root() {
        let is_plain = |container: ContainerSpec, mounts: &[Mount]| {
            has_plain_root(&request(container, &[]), &Image::default(), mounts)
        };
        assert!(is_plain(ContainerSpec::default(), &[]));
        assert!(!is_plain(ContainerSpec::default(), &[Mount::default()]));
        let in_directory = ContainerSpec {
            dir: "/srv".into(),
            ..ContainerSpec::default()
        };
        assert!(!is_plain(in_directory, &[]));
        let with_user = ContainerSpec {
            user: "www".into(),
            ..ContainerSpec::default()
        };
        assert!(!is_plain(with_user, &[]));
    }

    #[test]
    fn directories_stay_within_the_root() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("root");
        std::fs::create_dir_all(root.join("srv")).unwrap();
        symlink("/srv", root.join("data")).unwrap();
        let opened = kernel::open_source(&root).unwrap();
        make_directories(opened.as_fd(), Path::new("/data/a/../b"), DIRECTORY_MODE).unwrap();
        assert!(root.join("srv/b").is_dir() && !root.join("srv/a").exists());
        std::fs::write(root.join("file"), "x").unwrap();
        assert!(make_directories(opened.as_fd(), Path::new("/file/a"), DIRECTORY_MODE).is_err());
    }

    #[test]
    fn tmpfs_keeps_its_mode() {
        for (kind, options, mode) in [
            ("tmpfs", &["mode=755", "rw", "mode=700"][..], 0o700),
            ("tmpfs", &[], 0o1777),
            ("bind", &["mode=700"], 0o755),
        ] {
            let mount = entries::mount("/a", kind, "", options);
            assert_eq!(mount_point_mode(&mount), mode, "{mount:?}");
        }
    }
}
