//! Copies between two temporary directories.

use super::super::select;
use super::*;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;

struct Trees {
    _dir: tempfile::TempDir,
    from: std::path::PathBuf,
    to: std::path::PathBuf,
}

fn trees() -> Trees {
    let dir = tempfile::tempdir().unwrap();
    let (from, to) = (dir.path().join("from"), dir.path().join("to"));
    fs::create_dir_all(from.join("dir/sub")).unwrap();
    fs::create_dir(&to).unwrap();
    fs::write(from.join("a"), "a").unwrap();
    fs::write(from.join("dir/b"), "b").unwrap();
    fs::write(from.join("dir/sub/c.md"), "c").unwrap();
    Trees {
        _dir: dir,
        from,
        to,
    }
}

fn own(path: &Path) -> Ownership {
    let status = fs::metadata(path).unwrap();
    Ownership::Fixed(status.uid(), status.gid())
}

fn run(
    trees: &Trees,
    source: &str,
    path: &str,
    change: impl Fn(&mut Target<'_>),
) -> Result<(), Error> {
    let (from, to) = (
        Root::open(&trees.from).unwrap(),
        Root::open(&trees.to).unwrap(),
    );
    let mut target = Target {
        tree: &to,
        path: path.into(),
        owner: own(&trees.from),
        chmod: None,
        exclude: IgnoreFile::default(),
        keeps_parents: false,
    };
    change(&mut target);
    for file in select(&from, source, target.keeps_parents)?.open(&from) {
        copy(&file?, &target)?;
    }
    Ok(())
}

#[test]
fn target_decides_between_name_and_directory() {
    let trees = trees();
    run(&trees, "a", "/x/y", |_| ()).unwrap();
    run(&trees, "a", "/x/", |_| ()).unwrap();
    run(&trees, "a", "/x", |_| ()).unwrap();
    run(&trees, "dir", "/d", |_| ()).unwrap();
    for name in ["x/y", "x/a", "d/b", "d/sub/c.md"] {
        assert!(trees.to.join(name).is_file(), "{name}");
    }
    let error = run(&trees, "dir", "/x/a", |_| ()).unwrap_err();
    assert!(error.to_string().contains("mkdir /x/a"), "{error}");
}

#[test]
fn keeps_modes_times_and_hard_links() {
    let trees = trees();
    let file = trees.from.join("dir/b");
    fs::set_permissions(&file, fs::Permissions::from_mode(0o4751)).unwrap();
    fs::hard_link(&file, trees.from.join("dir/again")).unwrap();
    symlink("b", trees.from.join("dir/link")).unwrap();
    run(&trees, "dir", "/", |_| ()).unwrap();
    let status = |name: &str| fs::symlink_metadata(trees.to.join(name)).unwrap();
    assert_eq!(status("b").mode() & 0o7777, 0o4751);
    assert_eq!(status("b").mtime(), fs::metadata(&file).unwrap().mtime());
    assert_eq!(status("b").ino(), status("again").ino());
    assert!(status("link").is_symlink());
}

#[test]
fn applies_options_of_the_instruction() {
    let trees = trees();
    run(&trees, "dir", "/", |target| {
        target.exclude = IgnoreFile::of_patterns(["**/*.md"].into_iter()).unwrap();
        target.chmod = Some(Chmod::parse("u=rwX,go=").unwrap());
    })
    .unwrap();
    assert!(!trees.to.join("sub/c.md").exists());
    assert_eq!(
        fs::metadata(trees.to.join("b")).unwrap().mode() & 0o777,
        0o600
    );
    run(&trees, "dir/./sub/*", "/p", |target| {
        target.keeps_parents = true
    })
    .unwrap();
    assert!(trees.to.join("p/sub/c.md").exists());
}

#[test]
fn links_in_the_target_stay_inside() {
    let trees = trees();
    let outside = tempfile::tempdir().unwrap();
    symlink(outside.path(), trees.to.join("out")).unwrap();
    symlink("../../real", trees.to.join("up")).unwrap();
    fs::create_dir(trees.to.join("real")).unwrap();
    let _ = run(&trees, "a", "/out/", |_| ());
    run(&trees, "a", "/up/", |_| ()).unwrap();
    assert!(trees.to.join("real/a").exists());
    assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
}

#[test]
fn replaces_files_but_not_directories() {
    let trees = trees();
    fs::write(trees.to.join("kept"), "old").unwrap();
    symlink("kept", trees.to.join("a")).unwrap();
    run(&trees, "a", "/", |_| ()).unwrap();
    assert_eq!(fs::read(trees.to.join("kept")).unwrap(), b"old");
    fs::create_dir_all(trees.to.join("b/inner")).unwrap();
    let error = run(&trees, "dir", "/", |_| ()).unwrap_err();
    assert!(
        error.to_string().contains("over the directory /b"),
        "{error}"
    );
}
