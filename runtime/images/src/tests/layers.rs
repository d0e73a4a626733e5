//! Layers of real overlays, images that are made of them, and imported archives.
//!
//! Invariant of the random histories: whatever is done in an overlay, the layer of it shows the same
//! files, taken over from the writable directory or unpacked from its archive.

use crate::fixture::*;
use crate::layers::pack::Layer;
use crate::{NewImage, WrittenDirectory, changes, export};
use rustix::fs::XattrFlags;
use rustix::mount::{MountFlags, UnmountFlags};
use serde_json::json;
use std::collections::BTreeMap;
use std::ffi::CString;
use std::fs;
use std::io::{Cursor, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use wsw_api::standalone::ChangeKind::{Added, Deleted, Modified};
use wsw_test_support::corrupt::{Mutator, cases};
use wsw_test_support::prerequisites::Prerequisite;
use wsw_test_support::require;

/// Random histories in a plain `cargo test`; each has four layers.
const FEW: usize = 6;
/// Value of `security.capability` for `cap_net_bind_service`.
const CAPABILITY: [u8; 20] = [1, 0, 0, 2, 0, 4, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
/// `xz` of a tar with `./etc/` and `./etc/motd`.
const XZ: &str = "fd377a585a0000016922de360200210116000000742fe5a3e027ff006e5d00170bc9281969c4f6fd8f80d00236dbfe2eddea290ad9756a7a0c5a1c4792352c70097e085d2da01eac657a2538227974f9b425bd2d0a9123bf1874e3041de6e4368d581f617f5052d3bc403155993b502665fe5bd29aa855872dc6c7ef0be2294e281ec88516f79176d6a3569c00000000424b607a0001860180500000239239b73e300d8b020000000001595a";

/// Mounted overlay; unmounted when dropped.
struct Overlay {
    root: PathBuf,
    upper: PathBuf,
}

impl Overlay {
    /// Mounts the layers, the lowest first, with a writable directory.
    fn mount(layers: &[PathBuf], scratch: &Path) -> Self {
        let names = ["root", "upper", "work", "empty"];
        let [root, upper, work, empty] = names.map(|name| scratch.join(name));
        for directory in [&root, &upper, &work, &empty] {
            fs::create_dir_all(directory).unwrap();
        }
        let lower: Vec<String> = layers
            .iter()
            .rev()
            .chain([&empty])
            .map(|layer| layer.display().to_string())
            .collect();
        let options = format!(
            "redirect_dir=off,metacopy=off,lowerdir={},upperdir={},workdir={}",
            lower.join(":"),
            upper.display(),
            work.display()
        );
        let options = CString::new(options).unwrap();
        rustix::mount::mount(
            "overlay",
            &root,
            "overlay",
            MountFlags::empty(),
            options.as_c_str(),
        )
        .unwrap();
        Self { root, upper }
    }

    fn written(&self) -> WrittenDirectory {
        WrittenDirectory {
            path: self.upper.clone(),
            had_container: false,
        }
    }
}

impl Drop for Overlay {
    fn drop(&mut self) {
        let _ = rustix::mount::unmount(&self.root, UnmountFlags::DETACH);
    }
}

/// Describes all files of a tree. A directory's time changes with each removed entry and is left out.
fn listing(root: &Path) -> BTreeMap<PathBuf, String> {
    let mut all = BTreeMap::new();
    let mut files = BTreeMap::new();
    let mut directories = vec![root.to_owned()];
    while let Some(directory) = directories.pop() {
        let entries = fs::read_dir(&directory).unwrap();
        let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
        paths.sort();
        for path in paths {
            let status = fs::symlink_metadata(&path).unwrap();
            let name = path.strip_prefix(root).unwrap().to_owned();
            let owner = (status.uid(), status.gid());
            let mut text = format!("{:o} {owner:?}", status.mode());
            for attribute in ["user.note", "security.capability"] {
                let mut value = [0_u8; 64];
                if let Ok(length) = rustix::fs::lgetxattr(&path, attribute, &mut value[..]) {
                    text += &format!(" {attribute}={:?}", &value[..length]);
                }
            }
            if status.is_dir() {
                directories.push(path);
            } else {
                text += &format!(" at {}", status.mtime());
            }
            if status.is_symlink() {
                text += &format!(" to {:?}", fs::read_link(root.join(&name)).unwrap());
            } else if status.is_file() {
                let content = fs::read(root.join(&name)).unwrap();
                text += &format!(" {}", crate::blobs::digest_of(&content));
                files
                    .entry((status.dev(), status.ino()))
                    .or_insert_with(Vec::new)
                    .push(name.clone());
            }
            all.insert(name, text);
        }
    }
    for mut names in files.into_values().filter(|names| names.len() > 1) {
        names.sort();
        for name in &names {
            *all.get_mut(name).unwrap() += &format!(" linked {names:?}");
        }
    }
    all
}

/// Random path with up to three parts, which often exists already.
fn random_path(root: &Path, random: &mut Mutator) -> PathBuf {
    let long = "n".repeat(150);
    let names = ["a", "b", "c", "ü x", ".hidden", &long];
    let parts = 1 + random.below(3);
    (0..parts).fold(root.to_owned(), |path, _| {
        path.join(names[random.below(names.len())])
    })
}

/// Does one thing that a program in a container does. Most of them fail at times, as there.
fn change(root: &Path, random: &mut Mutator) {
    let path = random_path(root, random);
    let _ = fs::create_dir_all(path.parent().unwrap());
    match random.below(14) {
        0..=3 => drop(fs::write(&path, random.bytes(9_000))),
        4 => {
            if let Ok(mut file) = fs::OpenOptions::new().append(true).open(&path) {
                file.write_all(&random.bytes(50)).unwrap();
            }
        }
        5 => drop(fs::create_dir(&path)),
        // Never out of the directory: this test runs as root.
        6 => drop(symlink(["a", "b"][random.below(2)], &path)),
        7 => drop(fs::hard_link(random_path(root, random), &path)),
        8 => drop(fs::remove_file(&path)),
        9 => drop(fs::remove_dir_all(&path)),
        10 => drop(fs::rename(random_path(root, random), &path)),
        11 => {
            let mode = random.below(0o10000) as u32 | 0o400;
            if !path.is_symlink() {
                drop(fs::set_permissions(&path, fs::Permissions::from_mode(mode)));
            }
        }
        12 => drop(chown(&path, Some(random.below(3) as u32), Some(70_000))),
        _ => {
            let capability = ("security.capability", &CAPABILITY[..]);
            let (name, value) = [("user.note", &b"x"[..]), capability][random.below(2)];
            let _ = rustix::fs::setxattr(&path, name, value, XattrFlags::empty());
        }
    }
}

async fn directories(store: &Store, layers: &[Layer]) -> Vec<PathBuf> {
    store.images.layer_directories(layers).await.unwrap()
}

#[tokio::test]
async fn layers_show_what_was_done_in_overlays() {
    require!(Prerequisite::Root);
    for seed in cases(FEW) {
        let mut random = Mutator::new(seed as u64);
        let mut store = Store::new();
        let mut layers = Vec::new();
        for number in 0..4 {
            let scratch = tempfile::tempdir_in(store.dir.path()).unwrap();
            let overlay = Overlay::mount(&directories(&store, &layers).await, scratch.path());
            for _ in 0..25 {
                change(&overlay.root, &mut random);
            }
            let wanted = listing(&overlay.root);
            let written = overlay.written();
            drop(overlay);
            let key = number.to_string();
            layers = store
                .images
                .add_layer(&key, &layers, written)
                .await
                .unwrap();

            let check = async |store: &Store, how: &str| {
                let scratch = tempfile::tempdir_in(store.dir.path()).unwrap();
                let overlay = Overlay::mount(&directories(store, &layers).await, scratch.path());
                let found = listing(&overlay.root);
                assert_eq!(found, wanted, "seed {seed}, layer {number}, {how}");
            };
            check(&store, "taken over").await;
            fs::remove_dir_all(store.dir.path().join("layers")).unwrap();
            store = store.reopen();
            check(&store, "unpacked").await;

            let mut archive = Vec::new();
            let mut merged = directories(&store, &layers).await;
            merged.reverse();
            export(&merged, &mut archive).unwrap();
            let imported = store
                .images
                .import_layer(Cursor::new(archive))
                .await
                .unwrap();
            let config = json!({"architecture": "amd64", "os": "linux", "config": {}});
            let image = NewImage {
                config,
                ..NewImage::default()
            };
            let image = store
                .images
                .assemble_with(Some(imported), image)
                .await
                .unwrap();
            let image = store.images.resolve(&image).unwrap();
            let only = store.images.layers_of(&image).await.unwrap();
            let scratch = tempfile::tempdir_in(store.dir.path()).unwrap();
            let overlay = Overlay::mount(&directories(&store, &only).await, scratch.path());
            let found = listing(&overlay.root);
            assert_eq!(found, wanted, "seed {seed}, layer {number}, exported");
        }
    }
}

#[tokio::test]
async fn lists_changes_like_docker() {
    require!(Prerequisite::Root);
    let store = Store::new();
    let scratch = tempfile::tempdir_in(store.dir.path()).unwrap();
    let base = scratch.path().join("base");
    for directory in ["d/sub", "e", "same"] {
        fs::create_dir_all(base.join(directory)).unwrap();
    }
    for file in ["d/f", "e/g", "h", "same/i"] {
        fs::write(base.join(file), file).unwrap();
    }
    let overlay = Overlay::mount(std::slice::from_ref(&base), scratch.path());
    let root = &overlay.root;
    fs::create_dir_all(root.join("new/in")).unwrap();
    fs::remove_file(root.join("h")).unwrap();
    fs::remove_dir_all(root.join("d")).unwrap();
    fs::create_dir(root.join("d")).unwrap();
    fs::write(root.join("d/z"), "").unwrap();
    fs::set_permissions(root.join("e"), fs::Permissions::from_mode(0o700)).unwrap();
    // Opened for writing, but not changed; and mount points.
    drop(
        fs::OpenOptions::new()
            .append(true)
            .open(root.join("same/i")),
    );
    for directory in ["proc", "etc"] {
        fs::create_dir(root.join(directory)).unwrap();
    }
    fs::write(root.join("etc/hosts"), "").unwrap();
    let written = WrittenDirectory {
        had_container: true,
        ..overlay.written()
    };
    let found = changes(&written, &[base]).unwrap();
    let found: Vec<_> = found
        .iter()
        .map(|change| (change.path.as_str(), change.kind))
        .collect();
    let wanted = [
        ("/d", Modified),
        ("/d/f", Deleted),
        ("/d/sub", Deleted),
        ("/d/z", Added),
        ("/e", Modified),
        ("/h", Deleted),
        ("/new", Added),
        ("/new/in", Added),
    ];
    assert_eq!(found, wanted);
}

#[tokio::test]
async fn unchanged_directories_make_no_layer() {
    let store = Store::new();
    let scratch = tempfile::tempdir_in(store.dir.path()).unwrap();
    for directory in ["proc", "sys", "etc"] {
        fs::create_dir(scratch.path().join(directory)).unwrap();
    }
    fs::write(scratch.path().join("etc/resolv.conf"), "").unwrap();
    let written = |had_container| WrittenDirectory {
        path: scratch.path().to_owned(),
        had_container,
    };
    let pack = async |had_container| {
        let packed = store.images.pack_layer(&[], written(had_container)).await;
        packed.unwrap().map(|new| new.layer)
    };
    assert_eq!(pack(true).await, None);
    let layer = pack(false).await;
    assert!(layer.is_some());
    assert_eq!(pack(false).await, layer, "the same bytes again");
}

#[tokio::test]
async fn refuses_files_that_would_remove_others() {
    let store = Store::new();
    let scratch = tempfile::tempdir_in(store.dir.path()).unwrap();
    fs::write(scratch.path().join(".wh.passwd"), "").unwrap();
    let written = WrittenDirectory {
        path: scratch.path().to_owned(),
        had_container: false,
    };
    let error = store.images.pack_layer(&[], written).await.err().unwrap();
    assert!(error.message.contains("stand for removed files"), "{error}");
    assert_eq!(store.files(), Vec::<String>::new());
}

#[tokio::test]
async fn held_layers_survive_other_removals() {
    let store = Store::new();
    let scratch = tempfile::tempdir_in(store.dir.path()).unwrap();
    let written = scratch.path().join("upper");
    fs::create_dir(&written).unwrap();
    fs::write(written.join("f"), "f").unwrap();
    let directory = WrittenDirectory {
        path: written.clone(),
        had_container: false,
    };
    let layers = store
        .images
        .add_layer("step", &[], directory)
        .await
        .unwrap();
    assert!(!written.exists(), "it is the unpacked layer now");
    store.load(artifact("app:1", &module("app"))).await.unwrap();
    let removed = store.images.remove("app:1", false, BTreeMap::new).await;
    removed.unwrap();
    let store = store.reopen();
    assert_eq!(store.images.held_layers("step"), Some(layers.clone()));
    let [directory] = directories(&store, &layers).await.try_into().unwrap();
    assert_eq!(fs::read(directory.join("f")).unwrap(), b"f");
    let released = store.images.release_layers(vec!["step".into()]).await;
    released.unwrap();
    assert!(!directory.exists() && store.files().is_empty());
    let again = store.images.hold_layers("step", layers).await;
    assert!(again.unwrap_err().message.contains("was removed"));
}

#[tokio::test]
async fn steps_reach_the_disk_after_the_answer() {
    let store = Store::new();
    store.images.hold_layers("one", Vec::new()).await.unwrap();
    assert_eq!(store.images.held_layers("one"), Some(Vec::new()));
    store.images.hold_layers("two", Vec::new()).await.unwrap();
    let store = store.reopen();
    assert_eq!(store.images.held_keys(), ["one", "two"]);
    store
        .images
        .release_layers(vec!["one".into()])
        .await
        .unwrap();
    assert_eq!(store.reopen().images.held_keys(), ["two"]);
}

#[tokio::test]
async fn imports_archives_in_all_compressions() {
    let plain = tar(&[("etc/motd", b"hi\n")]);
    let mut bzip2 = bzip2::write::BzEncoder::new(Vec::new(), bzip2::Compression::fast());
    bzip2.write_all(&plain).unwrap();
    let archives = [
        ("gzip", gzip(&plain)),
        ("zstd", zstd(&plain)),
        ("bzip2", bzip2.finish().unwrap()),
        ("xz", hex::decode(XZ).unwrap()),
        ("none", plain),
    ];
    for (name, archive) in archives {
        let store = Store::new();
        let layer = store
            .images
            .import_layer(Cursor::new(archive))
            .await
            .unwrap();
        let config = json!({"architecture": "amd64", "os": "linux", "config": {"Cmd": ["/x"]}});
        let image = NewImage {
            config,
            names: vec!["system:1".into()],
            ..NewImage::default()
        };
        let digest = store
            .images
            .assemble_with(Some(layer), image)
            .await
            .unwrap();
        let image = store.images.resolve("system:1").unwrap();
        assert_eq!((&image.digest, image.layers.len()), (&digest, 1), "{name}");
        assert_eq!(image.cmd, ["/x"], "{name}");
        // Another node can load it.
        let saved = store.images.save(&["system:1".into()], None).await;
        let mut saved = Box::pin(saved.unwrap());
        let mut bytes = Vec::new();
        tokio::io::AsyncReadExt::read_to_end(&mut saved, &mut bytes)
            .await
            .unwrap();
        assert_eq!(Store::new().load(bytes).await.unwrap(), ["system:1"]);
    }
}

#[tokio::test]
async fn imports_what_tar_writes() {
    require!(Prerequisite::Root, Prerequisite::Program("tar"));
    for seed in cases(FEW) {
        let mut random = Mutator::new(1_000 + seed as u64);
        let store = Store::new();
        let scratch = tempfile::tempdir_in(store.dir.path()).unwrap();
        for _ in 0..40 {
            change(scratch.path(), &mut random);
        }
        let archive = Command::new("tar")
            .arg("-C")
            .arg(scratch.path())
            .args(["--format=pax", "--sparse", "--xattrs", "--xattrs-include=*"])
            .args(["-cf", "-", "."])
            .output()
            .unwrap();
        assert!(archive.status.success(), "{archive:?}");
        let archive = Cursor::new(archive.stdout);
        let imported = store.images.import_layer(archive).await.unwrap();
        let image = NewImage {
            config: json!({"architecture": "amd64", "os": "linux"}),
            ..NewImage::default()
        };
        let image = store.images.assemble_with(Some(imported), image).await;
        let image = store.images.resolve(&image.unwrap()).unwrap();
        let layers = store.images.layers_of(&image).await.unwrap();
        let [directory] = directories(&store, &layers).await.try_into().unwrap();
        assert_eq!(listing(&directory), listing(scratch.path()), "seed {seed}");
    }
}

#[tokio::test]
async fn corrupted_imports_leave_nothing() {
    let mut random = Mutator::new(5);
    let store = Store::new();
    let valid = tar(&[("./bin/sh", b"program"), ("./etc/passwd", b"root")]);
    let (mut taken, mut refused) = (0, 0);
    for number in cases(200) {
        let archive = match number % 3 {
            0 => random.mutant(&gzip(&valid)),
            1 => random.mutant(&hex::decode(XZ).unwrap()),
            _ => random.mutant(&valid),
        };
        match store.images.import_layer(Cursor::new(archive)).await {
            Ok(_) => taken += 1,
            Err(error) => {
                refused += 1;
                assert!(!error.message.is_empty());
            }
        }
        assert_eq!(store.files(), Vec::<String>::new());
    }
    assert!(taken > 0 && refused > 0, "{taken} taken, {refused} refused");
}
