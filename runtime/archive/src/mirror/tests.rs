//! Tests of the mirror: kinds of files, changes between passes, and hostile senders.
#![cfg(test)]

use super::*;
use crate::Root;
use rustix::fs::FileType;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use wsw_test_support::corrupt::{Mutator, cases};

/// A directory with `source` and `copy`.
fn directories() -> (tempfile::TempDir, PathBuf, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let [source, copy] = ["source", "copy"].map(|name| dir.path().join(name));
    fs::create_dir(&source).unwrap();
    fs::create_dir(&copy).unwrap();
    (dir, source, copy)
}

/// Lists a tree without the mirror's own code: mode, time, links and content by path.
fn listing(top: &Path) -> BTreeMap<PathBuf, String> {
    let (mut all, mut open) = (BTreeMap::new(), vec![top.to_owned()]);
    while let Some(path) = open.pop() {
        let about = fs::symlink_metadata(&path).unwrap();
        let content = if about.is_file() {
            format!(
                "{} {:?}",
                about.nlink(),
                ring::digest::digest(&SHA256, &fs::read(&path).unwrap())
            )
        } else {
            format!("{:?}", fs::read_link(&path).ok())
        };
        if about.is_dir() {
            open.extend(
                fs::read_dir(&path)
                    .unwrap()
                    .map(|entry| entry.unwrap().path()),
            );
        }
        let text = format!(
            "{:o} {} {} {content}",
            about.mode(),
            about.uid(),
            about.mtime()
        );
        all.insert(path.strip_prefix(top).unwrap().to_owned(), text);
    }
    all
}

/// Makes a pass after each step, and applies them all. Returns the size of each pass.
fn mirror(source: &Path, copy: &Path, steps: &mut [&mut dyn FnMut()]) -> Vec<usize> {
    let mut sender = Sender::new(source, source.parent().unwrap()).unwrap();
    let (mut stream, mut sizes, count) = (Vec::new(), Vec::new(), steps.len());
    for (number, step) in (1..).zip(steps) {
        step();
        let (before, pass) = (
            stream.len(),
            if number == count {
                Pass::Last
            } else {
                Pass::Live
            },
        );
        sender.pass(pass, &mut stream, &mut |_| Ok(())).unwrap();
        sizes.push(stream.len() - before);
    }
    Receiver::new(copy)
        .unwrap()
        .run(&mut &stream[..], &mut || Ok(()))
        .unwrap();
    sizes
}

#[test]
fn keeps_holes_links_and_attributes() {
    let (_dir, source, copy) = directories();
    let flags = rustix::fs::XattrFlags::empty();
    let set = |name: &str| rustix::fs::setxattr(source.join("file"), name, b"1", flags).unwrap();
    let mut fill = || {
        fs::write(source.join("file"), "text").unwrap();
        set("user.old");
        fs::create_dir(source.join("closed")).unwrap();
        fs::hard_link(source.join("file"), source.join("closed/same")).unwrap();
        fs::set_permissions(source.join("closed"), fs::Permissions::from_mode(0o2750)).unwrap();
        symlink("/etc/passwd", source.join("link")).unwrap();
        rustix::fs::mknodat(
            rustix::fs::CWD,
            source.join("pipe"),
            FileType::Fifo,
            rustix::fs::Mode::RUSR,
            0,
        )
        .unwrap();
        let sparse = File::create(source.join("sparse")).unwrap();
        sparse.write_all_at(b"middle", 20 << 20).unwrap();
        sparse.set_len(40 << 20).unwrap();
    };
    let mut change = || {
        rustix::fs::removexattr(source.join("file"), "user.old").unwrap();
        set("user.new");
    };
    mirror(&source, &copy, &mut [&mut fill, &mut change]);
    assert_eq!(listing(&copy), listing(&source));
    assert!(fs::metadata(copy.join("sparse")).unwrap().blocks() * 512 <= 2 * BLOCK as u64);
    let mut names = [0; 64];
    let length = rustix::fs::listxattr(copy.join("closed/same"), &mut names[..]).unwrap();
    assert_eq!(&names[..length], b"user.new\0");
}

#[test]
fn sends_only_the_blocks_that_changed() {
    let (_dir, source, copy) = directories();
    let file = File::create(source.join("table")).unwrap();
    let sizes = mirror(
        &source,
        &copy,
        &mut [
            &mut || file.write_all_at(&vec![7; 20 * BLOCK], 0).unwrap(),
            &mut || file.write_all_at(b"changed", 5 * BLOCK as u64).unwrap(),
            &mut || file.write_all_at(&ZEROS, 9 * BLOCK as u64).unwrap(),
        ],
    );
    assert_eq!(
        sizes.iter().map(|size| size / BLOCK).collect::<Vec<_>>(),
        [20, 1, 0]
    );
    assert_eq!(listing(&copy), listing(&source));
}

/// Makes one random change among few names, so that kinds of files replace each other.
fn change_randomly(top: &Path, random: &mut Mutator) {
    let mut path = || {
        (0..=random.below(3)).fold(top.to_owned(), |path, _| {
            path.join(["a", "b", "c"][random.below(3)])
        })
    };
    let (path, other) = (path(), path());
    let file = || {
        File::options()
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path)
    };
    let offset = random.below(4 * BLOCK) as u64;
    // Many of them are impossible in the current tree.
    let _ = match random.below(9) {
        0 | 1 => file().and_then(|file| file.write_all_at(&random.bytes(2 * BLOCK), offset)),
        2 => file().and_then(|file| file.set_len(offset)),
        3 | 4 => fs::create_dir(&path),
        5 => fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path)),
        6 => fs::rename(&path, other),
        7 => fs::hard_link(&path, other),
        _ => symlink("missing/file", &path),
    };
}

#[test]
fn copy_equals_the_source_after_random_changes() {
    let mut random = Mutator::new(31);
    for case in cases(25) {
        let (_dir, source, copy) = directories();
        let random = std::cell::RefCell::new(&mut random);
        let step = || (0..25).for_each(|_| change_randomly(&source, &mut random.borrow_mut()));
        let mut steps = [step; 3];
        let [first, second, third] = &mut steps;
        mirror(&source, &copy, &mut [first, second, third]);
        assert_eq!(listing(&copy), listing(&source), "case {case}");
    }
}

#[test]
fn receiver_stays_in_its_directory() {
    let (dir, source, copy) = directories();
    fs::write(source.join("secret"), "kept").unwrap();
    let name = |text: &str| CString::new(text).unwrap();
    let link = |target: &str| {
        let top = Root::open(&source).unwrap().find("").unwrap();
        let link_target = Some(name(target));
        Change::Special(
            name("link"),
            Properties {
                link_target,
                ..Properties::of(&top).unwrap()
            },
        )
    };
    let hard = |path: &str| Change::Link {
        name: name("new"),
        path: path.into(),
    };
    let before = listing(&source);
    for changes in [
        vec![Change::Enter(name(".."))],
        vec![Change::Remove(name("../source/secret"))],
        vec![hard("../source/secret")],
        vec![link("../source"), hard("link/secret")],
        vec![
            link("../source/secret"),
            Change::Open {
                name: name("link"),
                is_new: false,
            },
        ],
    ] {
        let mut stream = Vec::new();
        changes
            .iter()
            .for_each(|change| write_message(&mut stream, change).unwrap());
        for result in both_receivers(&copy, &stream) {
            let kind = result.unwrap_err().kind();
            assert_ne!(
                kind,
                io::ErrorKind::UnexpectedEof,
                "{changes:?} was applied"
            );
        }
    }
    assert_eq!(listing(&source), before);
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
}

#[test]
fn corrupted_streams_cause_no_panic() {
    let (dir, source, _) = directories();
    fs::create_dir(source.join("in")).unwrap();
    fs::write(source.join("in/file"), "text").unwrap();
    fs::hard_link(source.join("in/file"), source.join("same")).unwrap();
    let (mut valid, mut random) = (Vec::new(), Mutator::new(5));
    let mut sender = Sender::new(&source, dir.path()).unwrap();
    sender
        .pass(Pass::Last, &mut valid, &mut |_| Ok(()))
        .unwrap();
    for case in cases(200) {
        let copy = dir.path().join(case.to_string());
        fs::create_dir(&copy).unwrap();
        // Without its end a stream is never accepted, and never waits for a sync.
        let stream = random.mutant(&valid[..valid.len() * 2 / 3]);
        assert!(both_receivers(&copy, &stream).iter().all(Result::is_err));
    }
}

fn both_receivers(copy: &Path, stream: &[u8]) -> [io::Result<()>; 2] {
    [
        Receiver::new(copy).and_then(|it| it.run(&mut &*stream, &mut || Ok(()))),
        portable::Receiver::new(copy).run(&mut &*stream, &mut || Ok(())),
    ]
}

#[test]
fn portable_sides_keep_the_content_after_random_changes() {
    wsw_test_support::require!(wsw_test_support::prerequisites::Prerequisite::Root);
    // Without times and the number of names.
    let content = |top: &Path| {
        let short = |text: String| {
            let words: Vec<&str> = text.split(' ').collect();
            format!("{} {}", words[0], words[words.len() - 1])
        };
        Vec::from_iter((listing(top).into_iter()).map(|(path, text)| (path, short(text))))
    };
    let mut random = Mutator::new(32);
    for case in cases(15) {
        let (dir, source, copy) = directories();
        let mut senders = [(); 2].map(|()| Sender::new(&source, dir.path()).unwrap());
        let (mut portable, mut native) = (Vec::new(), Vec::new());
        for pass in [Pass::Live, Pass::Last] {
            (0..40).for_each(|_| change_randomly(&source, &mut random));
            let sent =
                senders[0].pass_over::<portable::Found>(pass, &mut portable, &mut |_| Ok(()));
            sent.unwrap();
            senders[1].pass(pass, &mut native, &mut |_| Ok(())).unwrap();
        }
        receive(&copy, &mut &portable[..], &mut || Ok(())).unwrap();
        assert_eq!(content(&copy), content(&source), "case {case}");
        let second = dir.path().join("second");
        fs::create_dir(&second).unwrap();
        let received = portable::Receiver::new(&second).run(&mut &native[..], &mut || Ok(()));
        received.unwrap();
        assert_eq!(content(&second), content(&source), "case {case}");
    }
}

#[test]
fn copy_is_complete_only_when_the_source_rests() {
    let (dir, source, copy) = directories();
    let file = source.join("table");
    let send = |writes: usize| {
        let (mut stream, mut left) = (Vec::new(), 0..writes);
        fs::write(&file, "first").unwrap();
        // The size stays, and so may the second of the change.
        let mut write = || (left.next()).map_or(Ok(()), |it| fs::write(&file, format!("row {it}")));
        let mut sender = Sender::new(&file, dir.path()).unwrap();
        let sent = sender.until_unchanged(&mut stream, &mut write, &mut |_| Ok(()));
        sent.map(|()| stream)
    };
    let error = send(10).unwrap_err().to_string();
    assert!(error.contains("keep changing"), "{error}");
    let stream = send(2).unwrap();
    receive(&copy, &mut &stream[..], &mut || Ok(())).unwrap();
    assert_eq!(fs::read(copy.join("table")).unwrap(), b"row 1");
}

/// A standby applies a pass again after a crash, and the home continues from its saved manifest.
#[test]
fn an_interrupted_pass_can_be_applied_again() {
    let (dir, source, copy) = directories();
    let write = |name: &str, byte| fs::write(source.join(name), vec![byte; 3 * BLOCK]).unwrap();
    fs::create_dir(source.join("directory")).unwrap();
    for name in ["changed", "directory/inner", "gone", "replaced"] {
        write(name, 1);
    }
    fs::hard_link(source.join("changed"), source.join("link")).unwrap();
    let mut sender = Sender::new(&source, dir.path()).unwrap();
    let (mut first, mut second, saved) = (Vec::new(), Vec::new(), dir.path().join("saved"));
    sender
        .pass(Pass::Last, &mut first, &mut |_| Ok(()))
        .unwrap();
    sender.save(&mut File::create(&saved).unwrap()).unwrap();

    let changed = File::options().write(true).open(source.join("changed"));
    changed.unwrap().write_all_at(b"new", BLOCK as u64).unwrap();
    fs::remove_file(source.join("link")).unwrap();
    fs::rename(source.join("gone"), source.join("replaced")).unwrap();
    fs::remove_dir_all(source.join("directory")).unwrap();
    fs::write(source.join("directory"), "a file now").unwrap();
    fs::write(source.join("link"), "its own").unwrap();
    let mut sender = Sender::load(&source, dir.path(), File::open(saved).unwrap()).unwrap();
    sender
        .pass(Pass::Last, &mut second, &mut |_| Ok(()))
        .unwrap();
    assert!(
        (4 * BLOCK..5 * BLOCK).contains(&second.len()),
        "{}",
        second.len()
    );

    let apply = |mut changes: &[u8]| Receiver::new(&copy).unwrap().pass(&mut changes);
    let end = second.len();
    for cut in (0..end).step_by(9_973).chain((end - 400..end).step_by(20)) {
        fs::remove_dir_all(&copy).unwrap();
        fs::create_dir(&copy).unwrap();
        assert!(apply(&first).unwrap());
        apply(&second[..cut]).unwrap_err();
        assert!(apply(&second).unwrap());
        assert_eq!(listing(&copy), listing(&source), "cut at {cut}");
    }
}
