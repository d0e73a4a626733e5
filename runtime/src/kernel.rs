//! Mount calls of the kernel: a tree is cloned, changed and attached by descriptors, so that no
//! path is looked up twice.
//!
//! Owns: the flags that every mount of a task has (nosuid, nodev, noexec).
//! Never: decides what is mounted.

use rustix::fs::{AtFlags, CWD};
use rustix::mount::{
    FsMountFlags, FsOpenFlags, MountAttrFlags, MountPropagationFlags, MoveMountFlags,
    OpenTreeFlags, UnmountFlags,
};
use rustix::thread::{LinkNameSpaceType, UnshareFlags};
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

/// Guests are not programs of this machine: files on a mount cannot be executed, act as devices, or
/// change the user.
const ALWAYS: MountAttrFlags = MountAttrFlags::MOUNT_ATTR_NOSUID
    .union(MountAttrFlags::MOUNT_ATTR_NODEV)
    .union(MountAttrFlags::MOUNT_ATTR_NOEXEC);
/// Bytes per file of a tmpfs, which limits the number of files: the kernel uses about a KiB for
/// each, which does not count towards the size.
const TMPFS_BYTES_PER_FILE: u64 = 4_096;
/// Minimum number of files of a tmpfs, however small it is.
const TMPFS_MIN_FILES: u64 = 64;

/// `struct mount_attr` of `mount_setattr(2)`.
#[repr(C)]
#[derive(Default)]
struct MountAttr {
    attr_set: u64,
    attr_clr: u64,
    propagation: u64,
    userns_fd: u64,
}

/// Makes a detached copy of what `source` shows.
pub(crate) fn clone_tree(source: BorrowedFd<'_>, recursive: bool) -> io::Result<OwnedFd> {
    let mut flags = OpenTreeFlags::OPEN_TREE_CLONE
        | OpenTreeFlags::OPEN_TREE_CLOEXEC
        | OpenTreeFlags::AT_EMPTY_PATH;
    if recursive {
        flags |= OpenTreeFlags::AT_RECURSIVE;
    }
    Ok(rustix::mount::open_tree(source, c"", flags)?)
}

/// Makes a detached copy of the mount on a directory, without the mounts in it.
pub(crate) fn clone_of(path: &Path) -> io::Result<OwnedFd> {
    clone_tree(open_source(path)?.as_fd(), false)
}

/// Makes a detached tree private and safe, and read-only if requested (`deep` includes the mounts
/// in it).
pub(crate) fn restrict(tree: BorrowedFd<'_>, read_only: bool, deep: bool) -> io::Result<()> {
    let private = u64::from(MountPropagationFlags::PRIVATE.bits());
    set_attributes(
        tree,
        &MountAttr {
            attr_set: u64::from(ALWAYS.bits()),
            propagation: private,
            ..MountAttr::default()
        },
        true,
    )?;
    if !read_only {
        return Ok(());
    }
    make_read_only(tree, deep)
}

/// Makes a detached tree read-only (`deep` includes the mounts in it).
pub(crate) fn make_read_only(tree: BorrowedFd<'_>, deep: bool) -> io::Result<()> {
    set_attributes(
        tree,
        &MountAttr {
            attr_set: u64::from(MountAttrFlags::MOUNT_ATTR_RDONLY.bits()),
            ..MountAttr::default()
        },
        deep,
    )
}

/// Keeps later mounts in a detached tree from appearing where it was copied from, and the other way
/// round.
pub(crate) fn isolate(tree: BorrowedFd<'_>) -> io::Result<()> {
    let propagation = u64::from(MountPropagationFlags::PRIVATE.bits());
    set_attributes(
        tree,
        &MountAttr {
            propagation,
            ..MountAttr::default()
        },
        true,
    )
}

/// True if the kernel can make a whole tree of mounts read-only (Linux 5.12).
pub(crate) fn has_recursive_read_only() -> bool {
    // A call without attributes changes nothing.
    set_attributes(CWD, &MountAttr::default(), false).is_ok()
}

/// Maps the owners of a detached tree by a user namespace. Fails for file systems that do not
/// support it.
pub(crate) fn map_owners(tree: BorrowedFd<'_>, namespace: BorrowedFd<'_>) -> io::Result<()> {
    let userns_fd = u64::try_from(namespace.as_raw_fd()).unwrap_or_default();
    set_attributes(
        tree,
        &MountAttr {
            attr_set: u64::from(MountAttrFlags::MOUNT_ATTR_IDMAP.bits()),
            userns_fd,
            ..MountAttr::default()
        },
        true,
    )
}

#[allow(unsafe_code, reason = "rustix has no mount_setattr")]
fn set_attributes(tree: BorrowedFd<'_>, attributes: &MountAttr, deep: bool) -> io::Result<()> {
    let flags = libc::AT_EMPTY_PATH | if deep { libc::AT_RECURSIVE } else { 0 };
    let pointer = std::ptr::from_ref(attributes);
    let size = size_of::<MountAttr>();
    // SAFETY: the kernel reads an empty string and `size` bytes of the struct, both alive for the
    // call; the descriptor is borrowed.
    let done = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            tree.as_raw_fd(),
            c"".as_ptr(),
            flags,
            pointer,
            size,
        )
    };
    if done == 0 {
        Ok(())
    } else {
        Err(io::Error::last_os_error())
    }
}

/// Options of a tmpfs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Tmpfs {
    pub size: u64,
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    /// Maximum number of files; zero derives it from the size.
    pub files: u64,
}

/// Default number of files of a tmpfs with this size.
pub(crate) fn tmpfs_files(size: u64) -> u64 {
    (size / TMPFS_BYTES_PER_FILE).max(TMPFS_MIN_FILES)
}

/// Creates a detached, empty tmpfs.
pub(crate) fn tmpfs(options: &Tmpfs, read_only: bool) -> io::Result<OwnedFd> {
    let context = rustix::mount::fsopen("tmpfs", FsOpenFlags::FSOPEN_CLOEXEC)?;
    let files = if options.files > 0 {
        options.files
    } else {
        tmpfs_files(options.size)
    };
    let mode = format!("{:o}", options.mode);
    for (key, value) in [
        ("size", options.size.to_string()),
        ("mode", mode),
        ("uid", options.uid.to_string()),
        ("gid", options.gid.to_string()),
    ] {
        rustix::mount::fsconfig_set_string(context.as_fd(), key, value)?;
    }
    rustix::mount::fsconfig_set_string(context.as_fd(), "nr_inodes", files.to_string())?;
    rustix::mount::fsconfig_create(context.as_fd())?;
    let read_only = if read_only {
        MountAttrFlags::MOUNT_ATTR_RDONLY
    } else {
        MountAttrFlags::empty()
    };
    Ok(rustix::mount::fsmount(
        context.as_fd(),
        FsMountFlags::FSMOUNT_CLOEXEC,
        ALWAYS | read_only,
    )?)
}

/// Attaches a detached tree to a directory or file that no other user can move.
pub(crate) fn attach(tree: BorrowedFd<'_>, mount_point: &Path) -> io::Result<()> {
    Ok(rustix::mount::move_mount(
        tree,
        c"",
        CWD,
        mount_point,
        MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH,
    )?)
}

/// Attaches a detached tree to a descriptor of [`open_path`].
pub(crate) fn attach_to(tree: BorrowedFd<'_>, mount_point: BorrowedFd<'_>) -> io::Result<()> {
    let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
    Ok(rustix::mount::move_mount(
        tree,
        c"",
        mount_point,
        c"",
        flags,
    )?)
}

/// Removes all mounts on `mount_point`. Processes with open files keep them.
pub(crate) fn detach(mount_point: &Path) -> io::Result<()> {
    loop {
        match rustix::mount::unmount(mount_point, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW) {
            Ok(()) => {}
            // Nothing more is mounted there, or the path does not exist.
            Err(rustix::io::Errno::INVAL | rustix::io::Errno::NOENT) => return Ok(()),
            Err(error) => return Err(error.into()),
        }
    }
}

/// Runs `work` on a thread that has the mounts and the root directory of another namespace.
#[allow(
    unsafe_code,
    reason = "rustix marks unshare as unsafe for the sake of shared descriptors"
)]
pub(crate) fn in_mount_namespace(
    namespace: BorrowedFd<'_>,
    work: impl FnOnce() -> io::Result<()> + Send,
) -> io::Result<()> {
    let enter = move || {
        // SAFETY: this thread gets a root and a working directory of its own; descriptors stay shared.
        unsafe { rustix::thread::unshare_unsafe(UnshareFlags::FS) }?;
        rustix::thread::move_into_link_name_space(namespace, Some(LinkNameSpaceType::Mount))?;
        work()
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, enter)?;
        let ended = |_| io::Error::other("the thread in a mount namespace has ended");
        thread.join().map_err(ended)?
    })
}

/// Mount points at or below `directory`, the innermost first.
pub(crate) fn mounted_below(directory: &Path) -> Vec<PathBuf> {
    let table = std::fs::read("/proc/self/mountinfo").unwrap_or_default();
    let mut points = points(&table);
    points.retain(|point| point.starts_with(directory));
    points.sort_unstable();
    points.reverse();
    points
}

/// Mount point of the file system that contains a path, and whether later mounts in it appear
/// elsewhere (`shared`) or only arrive from elsewhere (`slave`).
pub(crate) struct Peers {
    pub point: PathBuf,
    pub shared: bool,
    pub slave: bool,
}

/// Finds the mount that contains a path without links.
pub(crate) fn peers_of(path: &Path) -> Peers {
    peers_in(
        &std::fs::read("/proc/self/mountinfo").unwrap_or_default(),
        path,
    )
}

fn peers_in(table: &[u8], path: &Path) -> Peers {
    let mut found = Peers {
        point: PathBuf::from("/"),
        shared: false,
        slave: false,
    };
    // Of mounts at the same path the last one is visible.
    for line in table.split(|byte| *byte == b'\n') {
        let Some(point) = points(line).pop() else {
            continue;
        };
        if path.starts_with(&point) && point.starts_with(&found.point) {
            let fields = line.split(|byte| *byte == b' ').skip(6);
            let optional: Vec<_> = fields.take_while(|field| *field != b"-").collect();
            let has = |tag: &[u8]| optional.iter().any(|field| field.starts_with(tag));
            found = Peers {
                point,
                shared: has(b"shared:"),
                slave: has(b"master:"),
            };
        }
    }
    found
}

/// Mount points of the calling thread's namespace with the types of their file systems, the
/// outermost first.
pub(crate) fn table() -> io::Result<Vec<(PathBuf, String)>> {
    let table = std::fs::read("/proc/thread-self/mountinfo")?;
    let lines = table.split(|byte| *byte == b'\n');
    let mounts = lines.filter_map(|line| {
        let fields = line.split(|byte| *byte == b' ');
        let kind = fields.skip_while(|field| *field != b"-").nth(1)?;
        Some((
            points(line).pop()?,
            String::from_utf8_lossy(kind).into_owned(),
        ))
    });
    let mut mounts: Vec<_> = mounts.collect();
    mounts.sort_unstable();
    Ok(mounts)
}

/// Mount points in a `mountinfo` table, in which blanks and similar characters are octal.
pub(crate) fn points(table: &[u8]) -> Vec<PathBuf> {
    use std::os::unix::ffi::OsStringExt;
    let field = |line: &[u8]| line.split(|byte| *byte == b' ').nth(4).map(unescape);
    table
        .split(|byte| *byte == b'\n')
        .filter_map(field)
        .map(|bytes| std::ffi::OsString::from_vec(bytes).into())
        .collect()
}

fn unescape(field: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(field.len());
    let mut rest = field;
    while let Some((first, after)) = rest.split_first() {
        let code = after
            .get(..3)
            .filter(|_| *first == b'\\')
            .and_then(|digits| u8::from_str_radix(std::str::from_utf8(digits).ok()?, 8).ok());
        out.push(code.unwrap_or(*first));
        rest = if code.is_some() {
            after.get(3..).unwrap_or_default()
        } else {
            after
        };
    }
    out
}

/// Opens a path only for mounting from it. `NO_MAGICLINKS` blocks paths through `/proc/<pid>/fd`.
pub(crate) fn open_source(path: &Path) -> io::Result<OwnedFd> {
    use rustix::fs::{OFlags, ResolveFlags};
    Ok(wsw_archive::open_resolved(
        CWD,
        path,
        OFlags::PATH | OFlags::CLOEXEC,
        ResolveFlags::NO_MAGICLINKS,
    )?)
}

/// Opens a path below a directory only for mounting from it. Links cannot lead out of the directory.
pub(crate) fn open_below(directory: BorrowedFd<'_>, path: &Path) -> io::Result<OwnedFd> {
    use rustix::fs::{OFlags, ResolveFlags};
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    Ok(wsw_archive::open_resolved(
        directory,
        path,
        flags,
        ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS,
    )?)
}

/// Opens a directory of a container's root by a path as the container sees it.
pub(crate) fn open_in_root(root: BorrowedFd<'_>, path: &Path) -> io::Result<OwnedFd> {
    use rustix::fs::{OFlags, ResolveFlags};
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    Ok(wsw_archive::open_resolved(
        root,
        path,
        flags,
        ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS,
    )?)
}

/// Opens any file of a container's root by a path as the container sees it.
pub(crate) fn open_path(root: BorrowedFd<'_>, path: &Path) -> io::Result<OwnedFd> {
    use rustix::fs::{OFlags, ResolveFlags};
    Ok(wsw_archive::open_resolved(
        root,
        path,
        OFlags::PATH | OFlags::CLOEXEC,
        ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS,
    )?)
}

/// Status of a descriptor of [`open_source`].
pub(crate) fn status(source: BorrowedFd<'_>) -> io::Result<rustix::fs::Stat> {
    Ok(rustix::fs::statat(source, c"", AtFlags::EMPTY_PATH)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_mount_points_with_blanks() {
        let table = b"29 1 8:1 / / rw shared:1 - ext4 /dev/sda1 rw\n30 29 0:5 / /a\\040b\\134 rw - tmpfs tmpfs rw\n";
        assert_eq!(points(table), [PathBuf::from("/"), PathBuf::from("/a b\\")]);
    }

    #[test]
    fn finds_the_innermost_mount_of_a_path() {
        let table = b"29 1 8:1 / / rw shared:1 - ext4 /dev/sda1 rw\n30 29 0:5 / /srv rw master:1 - tmpfs t rw\n31 29 0:6 / /s rw - tmpfs t rw\n";
        let inner = peers_in(table, Path::new("/srv/data"));
        assert_eq!(
            (inner.point.as_path(), inner.shared, inner.slave),
            (Path::new("/srv"), false, true)
        );
        assert!(peers_in(table, Path::new("/home")).shared);
    }
}
