//! Stores in temporary directories.

use super::*;
use std::{fs, os::unix::fs::symlink};

fn lock_file(bucket: &Bucket) -> File {
    Directory::open(&bucket.store)
        .unwrap()
        .write("lock")
        .unwrap()
}

#[test]
fn values_survive_in_their_buckets() {
    let directory = tempfile::tempdir().unwrap();
    let open = |name| Bucket::new(directory.path(), name).unwrap();
    let (one, two) = (open("one"), open("../two"));
    assert_eq!(one.get("a").unwrap(), None);
    one.set("a", b"1").unwrap();
    two.set("a", b"2").unwrap();
    one.set("a", b"3").unwrap();
    assert_eq!(open("one").get("a").unwrap().as_deref(), Some(&b"3"[..]));
    assert!(two.exists("a").unwrap() && !two.exists("b").unwrap());
    one.delete("a").unwrap();
    one.delete("a").unwrap();
    assert_eq!(one.get("a").unwrap(), None);
    assert!(one.directory().unwrap().is_none());
    assert_eq!(two.get("a").unwrap().as_deref(), Some(&b"2"[..]));
    let totals = two.totals(&mut lock_file(&two)).unwrap();
    assert_eq!(totals, two.count().unwrap());
    assert_eq!(totals.values, 1);
}

#[test]
fn links_in_the_store_lead_nowhere() {
    let directory = tempfile::tempdir().unwrap();
    let (store_path, other) = (
        directory.path().join("store"),
        directory.path().join("other"),
    );
    fs::create_dir(&store_path).unwrap();
    // Has the form of a value with an empty key.
    fs::write(&other, b"\0\0\0\0secret").unwrap();
    let bucket = Bucket::new(&store_path, "b").unwrap();
    bucket.set("k", b"v").unwrap();
    let values = store_path.join(BUCKETS).join(&bucket.name);
    symlink("../../../other", values.join(digest("link").unwrap())).unwrap();
    assert!(bucket.get("link").is_err());
    // Its file would have the size of the other one.
    bucket.set("link", b"ab").unwrap();
    symlink("../other", store_path.join(NEW)).unwrap();
    assert!(bucket.set("k", b"longer").is_err());
    assert_eq!(fs::read(&other).unwrap(), b"\0\0\0\0secret");
    assert_eq!(bucket.get("k").unwrap().as_deref(), Some(&b"v"[..]));
}

#[test]
fn lists_every_key_once() {
    let directory = tempfile::tempdir().unwrap();
    let bucket = Bucket::new(directory.path(), "").unwrap();
    let all: Vec<String> = (0..=PAGE).map(|number| format!("key {number}")).collect();
    for key in &all {
        bucket.set(key, b"").unwrap();
    }
    let first = bucket.list(None).unwrap();
    let second = bucket.list(first.next.as_deref()).unwrap();
    assert_eq!((first.keys.len(), second.keys.len()), (PAGE, 1));
    assert_eq!(second.next, None);
    let mut listed = [first.keys, second.keys].concat();
    listed.sort_unstable();
    let mut all = all;
    all.sort_unstable();
    assert_eq!(listed, all);
}

#[test]
fn numbers_and_swaps_are_atomic() {
    let directory = tempfile::tempdir().unwrap();
    let bucket = Bucket::new(directory.path(), "n").unwrap();
    let count = |bucket: Bucket| {
        move || {
            for _ in 0..50 {
                bucket.increment("n", 2_u64).unwrap();
            }
        }
    };
    let threads = [0, 1, 2].map(|_| std::thread::spawn(count(bucket.clone())));
    for thread in threads {
        thread.join().unwrap();
    }
    assert_eq!(bucket.get("n").unwrap().as_deref(), Some(&b"300"[..]));
    assert_eq!(bucket.increment("n", -301_i64).unwrap(), -1);
    assert!(bucket.increment("n", 0_u64).is_err());
    bucket.set("n", b"x").unwrap();
    assert!(matches!(
        bucket.increment("n", 1_i64),
        Err(Error::NotANumber(1))
    ));
    let present = bucket.swap("n", None, b"y").unwrap().unwrap_err();
    assert_eq!(present.as_deref(), Some(&b"x"[..]));
    assert_eq!(bucket.swap("n", Some(b"x"), b"y").unwrap(), Ok(()));
}

#[test]
fn refuses_what_exceeds_its_limits() {
    let directory = tempfile::tempdir().unwrap();
    let bucket = Bucket::new(directory.path(), "b").unwrap();
    let long = "k".repeat(MAX_KEY + 1);
    assert!(matches!(bucket.set(&long, b""), Err(Error::KeyTooLong)));
    let large = vec![0; MAX_VALUE + 1];
    assert!(matches!(bucket.set("k", &large), Err(Error::ValueTooLarge)));
    // Wrong totals are counted again instead of refusing the value.
    let full = Totals {
        values: MAX_VALUES,
        bytes: MAX_STORE,
    };
    store_totals(&mut lock_file(&bucket), full).unwrap();
    bucket.set("k", b"v").unwrap();
    assert!(full.after(None, Some(1)).check().is_err());
    assert!(full.after(Some(5), Some(5)).check().is_ok());
}

#[test]
fn a_full_store_is_not_counted_for_each_refusal() {
    let directory = tempfile::tempdir().unwrap();
    let bucket = Bucket::new(directory.path(), "b").unwrap();
    bucket.set("large", b"v").unwrap();
    let large = directory
        .path()
        .join(bucket.path(&digest("large").unwrap()));
    File::options()
        .write(true)
        .open(&large)
        .unwrap()
        .set_len(MAX_STORE)
        .unwrap();
    fs::write(directory.path().join("lock"), "").unwrap();
    assert!(matches!(bucket.set("k", b"v"), Err(Error::Full)));
    // Only counting would notice this.
    fs::remove_file(large).unwrap();
    assert!(matches!(bucket.set("k", b"v"), Err(Error::Full)));
    let counted = File::open(directory.path().join(COUNTED)).unwrap();
    counted
        .set_modified(std::time::SystemTime::now() - RECOUNT_INTERVAL)
        .unwrap();
    bucket.set("k", b"v").unwrap();
}

#[test]
fn damaged_files_affect_their_own_keys_only() {
    let huge = format!("{0} {0}", u64::MAX);
    for content in [
        &b""[..],
        b"\x03\0",
        b"\x03\0\0\0b",
        &[0; 9],
        &[0xff; 9],
        huge.as_bytes(),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let bucket = Bucket::new(directory.path(), "b").unwrap();
        bucket.set("good", b"1").unwrap();
        bucket.set("bad", b"2").unwrap();
        let path = bucket.path(&digest("bad").unwrap());
        for name in [path.as_str(), "lock", "b/stray"] {
            fs::write(directory.path().join(name), content).unwrap();
        }
        assert_eq!(bucket.list(None).unwrap().keys, ["good"], "{content:?}");
        assert!(bucket.damage().unwrap().contains(&path));
        assert!(bucket.get("bad").unwrap_err().to_string().contains(&path));
        assert_eq!(fs::read(directory.path().join(&path)).unwrap(), content);
        bucket.set("bad", b"3").unwrap();
        assert_eq!(bucket.list(None).unwrap().keys.len(), 2);
    }
}

#[test]
fn changes_of_one_group_see_each_other() {
    let directory = tempfile::tempdir().unwrap();
    let bucket = Bucket::new(directory.path(), "").unwrap();
    let count = |client: u32| {
        let own = client.to_string();
        let next = |_| {
            bucket.set(&own, b"x").unwrap();
            bucket.delete(&own).unwrap();
            bucket.increment("invoice", 1_i64).unwrap()
        };
        Vec::from_iter((0..10).map(next))
    };
    let mut numbers = std::thread::scope(|threads| {
        let clients = Vec::from_iter((0..16).map(|client| threads.spawn(move || count(client))));
        Vec::from_iter(clients.into_iter().flat_map(|it| it.join().unwrap()))
    });

    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(1..=160));
    assert_eq!(bucket.list(None).unwrap().keys, ["invoice"]);
    assert_eq!(
        bucket.totals(&mut lock_file(&bucket)).unwrap(),
        bucket.count().unwrap()
    );
}

#[test]
fn a_reader_sees_no_half_of_a_value_that_is_overwritten() {
    let directory = tempfile::tempdir().unwrap();
    let bucket = Bucket::new(directory.path(), "").unwrap();
    let file = directory.path().join(bucket.path(&digest("a").unwrap()));
    let inode = || std::os::unix::fs::MetadataExt::ino(&file.metadata().unwrap());
    bucket.set("a", &[0; 400]).unwrap();
    let first = inode();

    std::thread::scope(|threads| {
        let writer = threads.spawn(|| (1..=50).for_each(|it| bucket.set("a", &[it; 400]).unwrap()));
        while !writer.is_finished() {
            let value = bucket.get("a").unwrap().unwrap();
            assert_eq!(value, [value[0]; 400]);
        }
    });
    assert_eq!(
        (inode(), bucket.get("a").unwrap()),
        (first, Some(vec![50; 400]))
    );

    bucket.set("a", b"shorter").unwrap();
    assert_eq!(bucket.get("a").unwrap().as_deref(), Some(&b"shorter"[..]));
    let totals = bucket.totals(&mut lock_file(&bucket)).unwrap();
    assert_eq!(totals, bucket.count().unwrap());
}
