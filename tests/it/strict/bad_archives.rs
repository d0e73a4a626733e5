//! Corrupted and malicious image archives. Each is rejected with a message that names the problem,
//! leaves the image store unchanged and uses little of the daemon's memory. Afterwards a valid
//! archive still loads and runs.

use crate::harness::archive::{
    ARTIFACT_CONFIG, LAYER, Layout, OCI_CONFIG, OCI_INDEX, OCI_MANIFEST, WASM, entry, file, gzip,
    saved, tar_of, zstd_bomb,
};
use crate::harness::{self, Comparison, Node, WSW, digest, peak_memory_kib, run};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;
use tar::EntryType;

/// Description of the problem, the archive, and text expected in the error message.
pub type Row = (&'static str, Vec<u8>, &'static str);

/// Limit for the daemon's peak memory. A debug build starts with about 40 MiB; the largest document
/// that it reads has 4 MiB.
const MEMORY: u64 = 320 << 20;

pub fn module() -> Vec<u8> {
    wat::parse_str(r#"(module (memory (export "memory") 1) (func (export "_start")))"#)
        .expect("it is WAT")
}

/// Sizes of all files in the image store, and the text of its index.
fn store(node: &Node) -> (BTreeMap<String, u64>, Vec<u8>) {
    let images = node.data_root().join("images");
    let mut files = BTreeMap::new();
    for directory in ["", "blobs/sha256", "compiled", "tmp", "downloads"] {
        for entry in std::fs::read_dir(images.join(directory))
            .expect("it is the store")
            .flatten()
        {
            // Files of an interrupted request may be removed meanwhile.
            let Ok(data) = entry.metadata() else {
                continue;
            };
            files.insert(
                format!("{directory}/{}", entry.file_name().to_string_lossy()),
                if data.is_dir() { 0 } else { data.len() },
            );
        }
    }
    (
        files,
        std::fs::read(images.join("index.json")).expect("it has one"),
    )
}

/// Starts a node whose image store contains one image, `kept`.
fn node() -> Node {
    let node = Node::swarm();
    let file = node.directory().join("kept.tar");
    std::fs::write(&file, Layout::artifact("kept:1", &module()).tar())
        .expect("the directory is writable");
    node.wsw(&["load", "-i", &file.to_string_lossy()]).ok();
    node
}

/// Loads every archive with both clients, and checks the image store and the daemon afterwards.
pub fn refused(rows: Vec<Row>) {
    let mut node = node();
    let (before, file) = (store(&node), node.directory().join("bad.tar"));
    let path = file.to_string_lossy().into_owned();
    let mut comparison = Comparison::new(&harness::docker_clients()[0])
        .once()
        .exact();
    for (name, archive, expected) in rows {
        std::fs::write(&file, archive).expect("the directory is writable");
        let ours = comparison.words(&node, &["load", "-i", &path]);
        assert_eq!(ours.code, 1, "{name}: {ours}");
        assert!(
            ours.err.contains(expected),
            "{name}: the error lacks {expected:?}: {ours}"
        );
        assert!(
            store(&node) == before,
            "{name}: the store changed: {:?}",
            store(&node).0
        );
    }
    comparison.finish();
    goes_on(&mut node);
}

/// Checks that the daemon is healthy and that the stored image runs, also after a restart.
fn goes_on(node: &mut Node) {
    let peak = peak_memory_kib(node.pid());
    assert!(peak << 10 < MEMORY, "the daemon took {} MiB", peak >> 10);
    assert!(!node.log().contains("panicked"), "{}", node.log());
    node.kill();
    node.restart();
    node.line("service create -d --name kept --restart-condition none kept:1")
        .ok();
    node.wait_task("kept", "complete");
}

#[test]
fn rejects_files_that_are_no_archives() {
    let good = Layout::artifact("app:1", &module()).tar();
    let index = |index: &str| tar_of(&[file("index.json", index.as_bytes())]);
    refused(vec![
        ("nothing", vec![], "no files"),
        ("text", b"hello".to_vec(), "archive: "),
        ("zeros", vec![0; 1 << 16], "no files"),
        ("letters", vec![b'x'; 4096], "archive: "),
        ("text in gzip", gzip(b"hello"), "archive: "),
        ("half of a gzip", gzip(&good)[..100].to_vec(), "archive: "),
        (
            "gzip with a corrupted end",
            [&gzip(&good)[..200], &[0xff; 200]].concat(),
            "archive: ",
        ),
        (
            "a zstd that is none",
            [&[0x28, 0xb5, 0x2f, 0xfd][..], &[0xff; 100]].concat(),
            "archive: ",
        ),
        (
            "another file",
            tar_of(&[file("x", b"x")]),
            "neither index.json",
        ),
        ("an index that is no JSON", index("{"), "index.json: "),
        (
            "an index of nothing",
            index(r#"{"schemaVersion":2,"manifests":[]}"#),
            "lists no image",
        ),
        ("an index that is a list", index("[]"), "index.json: "),
        ("deep JSON", index(&"[".repeat(1_000_000)), "index.json: "),
        (
            "deep JSON where nobody looks",
            index(&format!("{{\"x\":{}", "[".repeat(1_000_000))),
            "index.json: ",
        ),
        (
            "an index of an OCI layout that is too large",
            index(&format!("{{\"x\":\"{}\"}}", "x".repeat(5 << 20))),
            "index.json is larger than 4 MiB",
        ),
    ]);
}

#[test]
fn rejects_invalid_names_and_entries() {
    let special = |kind, link| tar_of(&[entry(b"manifest.json", kind, link, 0, b"")]);
    let named = |name: &str| tar_of(&[file(name, b"x")]);
    refused(vec![
        ("up", named("../x"), "\"../x\" leads out of the archive"),
        (
            "down and up",
            named("a/../../x"),
            "leads out of the archive",
        ),
        (
            "absolute",
            named("/etc/x"),
            "\"/etc/x\" has an absolute path",
        ),
        (
            "a link that leads out",
            special(EntryType::Symlink, "../../etc/passwd"),
            "leads out of the archive",
        ),
        (
            "an absolute link",
            special(EntryType::Symlink, "/etc/passwd"),
            "leads out of the archive",
        ),
        (
            "a link in a circle",
            special(EntryType::Symlink, "manifest.json"),
            "leads in a circle",
        ),
        (
            "a hard link that leads out",
            special(EntryType::Link, "../etc/passwd"),
            "leads out of the archive",
        ),
        (
            "an absolute hard link",
            special(EntryType::Link, "/etc/passwd"),
            "leads out of the archive",
        ),
        (
            "a device of bytes",
            special(EntryType::Char, ""),
            "\"manifest.json\" is of a type (device or pipe)",
        ),
        (
            "a device of blocks",
            special(EntryType::Block, ""),
            "is of a type (device or pipe)",
        ),
        (
            "a pipe",
            special(EntryType::Fifo, ""),
            "is of a type (device or pipe)",
        ),
        (
            "a sparse file",
            special(EntryType::GNUSparse, ""),
            "archive: ",
        ),
        (
            "a file twice",
            tar_of(&[file("index.json", b"{}"), file("index.json", b"{}")]),
            "\"index.json\" appears twice",
        ),
        (
            "nothing but a name that is no text",
            tar_of(&[entry(b"\xff\xfe", EntryType::Regular, "", 0, b"")]),
            "neither index.json",
        ),
        (
            "a name without an end",
            tar_of(&[entry(
                b"././@LongLink",
                EntryType::GNULongName,
                "",
                300_000,
                &[b'a'; 300_000],
            )]),
            "larger than 256 KiB",
        ),
        (
            "attributes without an end",
            tar_of(&[entry(b"x", EntryType::XHeader, "", 1 << 40, b"")]),
            "larger than 256 KiB",
        ),
        (
            "attributes that are none",
            tar_of(&[entry(b"x", EntryType::XHeader, "", 4, b"abcd")]),
            "archive: ",
        ),
        (
            "the largest size of all",
            tar_of(&[entry(b"x", EntryType::Regular, "", u64::MAX >> 1, b"x")]),
            "archive: ",
        ),
        (
            "a size of 8 GiB",
            tar_of(&[entry(b"x", EntryType::Regular, "", 8 << 30, b"x")]),
            "ends in the middle",
        ),
        // The response arrives long before the client has sent everything.
        (
            "a bad name before much else",
            [file("../x", b"x"), vec![0; 64 << 20]].concat(),
            "leads out of the archive",
        ),
    ]);
}

/// Index that refers to another index, `depth` times.
fn nested(depth: usize) -> Vec<u8> {
    let mut layout = Layout::artifact("deep:1", &module());
    let mut inner = layout.manifests.pop().expect("it has one");
    for _ in 0..depth {
        inner = layout.blob(
            OCI_INDEX,
            json!({"schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": [inner]})
                .to_string()
                .as_bytes(),
        );
    }
    layout.manifests.push(inner);
    layout.tar()
}

#[test]
fn rejects_archives_truncated_anywhere() {
    let mut node = node();
    let before = store(&node);
    let (plain, packed) = (
        Layout::artifact("app:1", &module()).tar(),
        gzip(&Layout::artifact("app:1", &module()).tar()),
    );
    // The last file and the padding of the uncompressed archive are not required; compressed, both
    // take about ten bytes.
    for (archive, needed) in [
        (&plain, plain.len() - 1024 - 1024),
        (&packed, packed.len() - 80),
    ] {
        for length in (0..needed)
            .step_by(needed / 60 + 1)
            .chain([1, 511, 512, 513, needed - 1])
            .filter(|length| *length < needed)
        {
            let answer = node.api("POST", "/images/load", &archive[..length]);
            assert_eq!(
                answer.status,
                400,
                "{length} of {}: {answer:?}",
                archive.len()
            );
            assert!(
                answer.message().starts_with("archive: "),
                "{length}: {answer:?}"
            );
            assert!(store(&node) == before, "{length}: the store changed");
        }
    }
    let whole = node.api("POST", "/images/load", &plain);
    assert!(
        whole.status == 200 && whole.body.contains("Loaded image: app:1"),
        "{whole:?}"
    );
    node.wsw(&["rmi", "app:1"]).ok();
    assert_eq!(node.wsw(&["image", "ls", "-q"]).ok().lines().count(), 1);
    goes_on(&mut node);
}

/// A client that disconnects in the middle leaves no files and does not block later ones.
#[test]
fn disconnected_clients_leave_no_files() {
    use std::io::Write;
    let mut node = node();
    let before = store(&node);
    let archive = Layout::artifact("app:1", &module()).tar();
    for _ in 0..12 {
        let mut stream =
            std::os::unix::net::UnixStream::connect(node.socket()).expect("the daemon listens");
        let head = format!(
            "POST /images/load HTTP/1.1\r\nHost: x\r\nContent-Type: application/x-tar\r\nContent-Length: {}\r\n\r\n",
            archive.len()
        );
        stream.write_all(head.as_bytes()).expect("the daemon reads");
        stream
            .write_all(&archive[..archive.len() / 2])
            .expect("the daemon reads");
    }
    harness::until("the store to be as it was", || {
        let now = store(&node);
        if now == before {
            Ok(())
        } else {
            Err(format!("{:?}", now.0))
        }
    });
    let file = node.directory().join("app.tar");
    std::fs::write(&file, archive).expect("the directory is writable");
    run(&mut node.client(Path::new(*WSW), &["load", "-i", &file.to_string_lossy()])).ok();
    goes_on(&mut node);
}

mod long {
    use super::*;

    #[test]
    fn rejects_decompression_bombs() {
        let directory = |at: usize| {
            entry(
                format!("d{at}").as_bytes(),
                EntryType::Directory,
                "",
                0,
                b"",
            )
        };
        // Ten thousand entries, compressed a hundred times in a row: a million entries in a few
        // megabytes.
        let piece = gzip(&(0..10_000).flat_map(directory).collect::<Vec<_>>());
        let million = piece.repeat(100);
        let zeros = gzip(&vec![0; 1 << 20]).repeat(100);
        let start = entry(b"x", EntryType::Regular, "", 7 << 30, b"");
        let vast = entry(b"x", EntryType::Regular, "", 1 << 40, b"");
        // Valid image with a decompression bomb as its only layer.
        let layer = |content: &[u8]| {
            let mut layout = Layout::default();
            let config = json!({"architecture": "wasm", "os": "wasi", "config": {"Entrypoint": ["/app.wasm"]}});
            let descriptor = layout.manifest((OCI_CONFIG, &config), &[(LAYER, content)]);
            layout.name(descriptor, "bomb:1");
            layout.tar()
        };
        let descriptor = json!({"mediaType": OCI_MANIFEST, "digest": digest(b"x"), "size": 1});
        let index = |count: usize| {
            let index = json!({"schemaVersion": 2, "manifests": vec![descriptor.clone(); count]});
            tar_of(&[file("index.json", index.to_string().as_bytes())])
        };
        let layers = |count: usize| {
            let mut layout = Layout::default();
            let layers = vec![(WASM, &b"\0asm"[..]); count];
            let descriptor = layout.manifest((ARTIFACT_CONFIG, &json!({})), &layers);
            layout.name(descriptor, "many:1");
            layout.tar()
        };
        let row =
            |at: usize| json!({"Config": "c", "RepoTags": [format!("app:{at}")], "Layers": []});
        let images: Value = (0..1_001).map(row).collect();
        let tags: Value = (0..2_000).map(|at| json!(format!("app:{at}"))).collect();
        refused(vec![
            (
                "a gzip without end",
                [gzip(&vast), zeros.clone()].concat(),
                "at most 65536 MiB of one are taken",
            ),
            (
                "a zstd without end",
                zstd_bomb(&vast, 1_024),
                "at most 65536 MiB of one are taken",
            ),
            (
                "a layer of gzip that is cut off",
                layer(&[gzip(&start), zeros].concat()),
                "was it cut off?",
            ),
            (
                "a layer of zstd that is cut off",
                layer(&zstd_bomb(&start, 1_024)),
                "was it cut off?",
            ),
            (
                "a million entries",
                million.clone(),
                "more than 200000 entries",
            ),
            (
                "a layer of a million entries",
                layer(&million),
                "more than 100000 entries",
            ),
            (
                "an index of 100,000 manifests",
                index(100_000),
                "index.json is larger than 4 MiB",
            ),
            (
                "an index of 20,000 manifests",
                index(20_000),
                "index.json: manifests: there are 20000; at most 1000",
            ),
            (
                "129 layers",
                layers(129),
                "layers: there are 129; at most 128",
            ),
            (
                "20,000 layers",
                layers(20_000),
                "layers: there are 20000; at most 128",
            ),
            ("indexes in indexes", nested(6), "more than 3 levels deep"),
            (
                "1,001 images of docker save",
                saved(&images, &[("c", b"{}")]),
                "manifest.json: images: there are 1001; at most 1000",
            ),
            (
                "an image of many layers of docker save",
                saved(
                    &json!([{"Config": "c", "Layers": vec!["l"; 10_000]}]),
                    &[("c", b"{}")],
                ),
                "manifest.json: Layers: there are 10000",
            ),
            (
                "an image of 2,000 names",
                saved(
                    &json!([{"Config": "c", "RepoTags": tags, "Layers": []}]),
                    &[("c", b"{}")],
                ),
                "names: there are 2000; at most 1000",
            ),
        ]);
    }
}
