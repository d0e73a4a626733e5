//! Trees that are packed and unpacked again, and trees whose owner moves links during the copy.

use super::*;
use crate::error::CopyError;
use crate::path;
use crate::path::Renames;
use rustix::fs::{Mode, OFlags};
use std::fs;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt, symlink};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

fn open(path: &Path) -> OwnedFd {
    rustix::fs::open(
        path,
        OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC,
        Mode::empty(),
    )
    .unwrap()
}

fn root(path: &Path) -> Root {
    Root::untrusted(open(path))
}

fn packed(root: &Root, path: &str, name: &str) -> Result<Vec<u8>, CopyError> {
    let (node, _) = root.stat(&path::absolute(path))?;
    let mut packer = Packer::new(root, Vec::new());
    packer.pack(node, name.as_bytes()).unwrap();
    Ok(packer.finish().unwrap())
}

fn unpacked(root: &Root, to: &str, bytes: &[u8], keeps_kinds: bool) -> Result<(), CopyError> {
    unpack(
        root,
        UnpackOptions {
            directory: to,
            shown_directory: to,
            owner: Owner::Caller,
            keeps_kinds,
        },
        &Renames::default(),
        &mut &bytes[..],
    )
}

#[test]
fn preserves_a_tree_through_an_archive() {
    let dir = tempfile::tempdir().unwrap();
    let (from, to) = (dir.path().join("from"), dir.path().join("to"));
    let long = "ü".repeat(90);
    fs::create_dir_all(from.join("a/b")).unwrap();
    fs::create_dir(&to).unwrap();
    fs::write(from.join("a/f"), vec![7_u8; 70_000]).unwrap();
    fs::write(from.join("a/b").join(&long), "x").unwrap();
    fs::hard_link(from.join("a/f"), from.join("a/b/again")).unwrap();
    fs::set_permissions(from.join("a/b"), fs::Permissions::from_mode(0o2750)).unwrap();
    symlink("../f", from.join("a/b/link")).unwrap();
    rustix::fs::mknodat(
        rustix::fs::CWD,
        from.join("a/pipe"),
        rustix::fs::FileType::Fifo,
        Mode::RUSR,
        0,
    )
    .unwrap();
    let socket = std::os::unix::net::UnixListener::bind(from.join("a/socket")).unwrap();
    let bytes = packed(&root(&from), "a", "new").unwrap();
    unpacked(&root(&to), "/", &bytes, true).unwrap();
    drop(socket);
    let made = to.join("new");
    assert_eq!(fs::read(made.join("f")).unwrap(), vec![7_u8; 70_000]);
    assert_eq!(fs::read(made.join("b").join(&long)).unwrap(), b"x");
    assert_eq!(
        fs::read_link(made.join("b/link")).unwrap(),
        Path::new("../f")
    );
    let status = |path: &str| fs::symlink_metadata(made.join(path)).unwrap();
    assert_eq!(
        (status("f").ino(), status("b").mode() & 0o7777),
        (status("b/again").ino(), 0o2750)
    );
    assert!(status("pipe").file_type().is_fifo() && !made.join("socket").exists());
    assert_eq!(
        status("b").mtime(),
        fs::metadata(from.join("a/b")).unwrap().mtime()
    );
}

#[test]
fn never_follows_links_out_of_the_root() {
    let dir = tempfile::tempdir().unwrap();
    let (tree, outside) = (dir.path().join("tree"), dir.path().join("outside"));
    fs::create_dir_all(tree.join("in")).unwrap();
    fs::create_dir(&outside).unwrap();
    fs::write(outside.join("secret"), "secret").unwrap();
    fs::write(tree.join("mine"), "mine").unwrap();
    symlink(&outside, tree.join("abs")).unwrap();
    symlink("../outside", tree.join("rel")).unwrap();
    symlink("/", tree.join("in/top")).unwrap();
    symlink("/proc/self/root", tree.join("magic")).unwrap();
    let root = root(&tree);
    for path in [
        "abs/secret",
        "rel/secret",
        "../outside/secret",
        "in/../../outside/secret",
        "magic/etc",
        "abs/",
    ] {
        assert!(
            matches!(packed(&root, path, "x"), Err(CopyError::NotFound)),
            "{path}"
        );
    }
    assert!(
        packed(&root, "in/top/mine", "x").is_ok(),
        "a link within the tree is followed"
    );
    assert_eq!(root.stat("/rel").unwrap().1.link_target, "/outside");
    assert_eq!(root.stat("/in/top").unwrap().1.link_target, "/");
    // An archive whose entry is behind a link of the tree.
    let source = dir.path().join("source");
    fs::create_dir(&source).unwrap();
    fs::write(source.join("secret"), "overwritten").unwrap();
    let bytes = packed(&Root::untrusted(open(&source)), "secret", "abs/secret").unwrap();
    assert!(
        unpacked(&root, "/", &bytes, false).is_err(),
        "the link has no target in the tree"
    );
    let bytes = packed(
        &Root::untrusted(open(&source)),
        "secret",
        "../outside/secret",
    )
    .unwrap();
    assert!(matches!(
        unpacked(&root, "/", &bytes, false),
        Err(CopyError::Invalid(_))
    ));
    assert_eq!(fs::read(outside.join("secret")).unwrap(), b"secret");
}

/// A second thread keeps exchanging a directory and a link that leads out of the tree.
#[test]
fn stays_in_the_root_while_links_are_moved() {
    let dir = tempfile::tempdir().unwrap();
    let (tree, outside) = (dir.path().join("tree"), dir.path().join("outside"));
    fs::create_dir_all(tree.join("x/deep")).unwrap();
    fs::create_dir_all(outside.join("deep")).unwrap();
    fs::write(tree.join("x/deep/f"), "mine").unwrap();
    fs::write(outside.join("deep/f"), "secret").unwrap();
    symlink(&outside, tree.join("y")).unwrap();
    let source = dir.path().join("source");
    fs::create_dir_all(source.join("deep")).unwrap();
    fs::write(source.join("deep/f"), "new").unwrap();
    let bytes = packed(&Root::untrusted(open(&source)), "deep", "deep").unwrap();
    let over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !over.load(Ordering::Relaxed) {
                rustix::fs::renameat_with(
                    open(&tree),
                    "x",
                    open(&tree),
                    "y",
                    rustix::fs::RenameFlags::EXCHANGE,
                )
                .unwrap();
            }
        });
        let root = root(&tree);
        for _ in 0..2_000 {
            if let Ok(archive) = packed(&root, "x", "x") {
                assert!(!archive.windows(6).any(|window| window == b"secret"));
            }
            // May fail, but must not write outside the tree.
            let _ = unpacked(&root, "/x", &bytes, false);
        }
        over.store(true, Ordering::Relaxed);
    });
    assert_eq!(fs::read(outside.join("deep/f")).unwrap(), b"secret");
    assert_eq!(fs::read_dir(outside.join("deep")).unwrap().count(), 1);
}

#[test]
fn refuses_to_change_kinds_and_reports_damage() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir_all(dir.path().join("d/e")).unwrap();
    fs::write(dir.path().join("f"), "f").unwrap();
    let root = root(dir.path());
    let (file, directory) = (
        packed(&root, "f", "d").unwrap(),
        packed(&root, "d", "f").unwrap(),
    );
    let message = |done: Result<(), CopyError>| done.unwrap_err().to_string();
    assert_eq!(
        message(unpacked(&root, "/", &file, true)),
        "cannot overwrite directory \"/d\" with non-directory \"/\""
    );
    assert_eq!(
        message(unpacked(&root, "/", &directory, true)),
        "cannot overwrite non-directory \"/f\" with directory \"/\""
    );
    assert_eq!(
        message(unpacked(&root, "/f", &file, true)),
        "extraction point is not a directory"
    );
    assert!(matches!(
        unpacked(&root, "/nope", &file, true),
        Err(CopyError::NotFound)
    ));
    assert!(message(unpacked(&root, "/d", &file[..512], false)).contains("cut off"));
    assert!(message(unpacked(&root, "/d", &[b'x'; 2_000], false)).contains("checksum"));
    unpacked(&root, "/", &file, false).unwrap();
    assert_eq!(fs::read(dir.path().join("d")).unwrap(), b"f");
}

#[test]
fn refuses_pseudo_file_systems() {
    let root = root(Path::new("/"));
    for path in ["/proc/version", "/proc/self/environ", "/sys/kernel"] {
        assert!(
            matches!(root.stat(path), Err(CopyError::NotFound)),
            "{path}"
        );
    }
    assert!(unpacked(&root, "/proc/sys/kernel", &[0; 1_024], false).is_err());
}
