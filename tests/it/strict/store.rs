//! Image store of a daemon that is killed during pulls, loads and prunes: afterwards the index is
//! complete, no files accumulate, and the image of a running task remains.

use crate::harness::archive::Layout;
use crate::harness::{self, Node, Registry, WSW, digest, guest, require, stays};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

/// Number of kills. Each comes a little later in the operation than the one before, so that
/// together they cover a pull, a load and a prune.
const ROUNDS: u32 = 15;
const KILL_DELAY: Duration = Duration::from_millis(23);
/// Images in the registry, and as archives: several megabytes each, all different.
const IMAGES: usize = 4;

/// Wasm module with several megabytes of unused data.
fn large(mark: u8) -> Vec<u8> {
    let data: String = (0..3_000_000_u32)
        .map(|at| char::from(b'a' + ((at.wrapping_mul(2_654_435_761) >> 24) as u8 ^ mark) % 26))
        .collect();
    wat::parse_str(format!(r#"(module (memory (export "memory") 64) (data (i32.const 8) "{data}") (func (export "_start")))"#)).expect("it is WAT")
}

/// Checks the consistency of index and files.
fn check(node: &Node) {
    let images = node.data_root().join("images");
    let names = |directory: &str| -> BTreeSet<String> {
        std::fs::read_dir(images.join(directory))
            .expect("it exists")
            .map(|entry| {
                entry
                    .expect("it is")
                    .file_name()
                    .to_string_lossy()
                    .into_owned()
            })
            .collect()
    };
    let index: Value = serde_json::from_slice(
        &std::fs::read(images.join("index.json")).expect("there is an index"),
    )
    .expect("it is whole");
    let records = || index["images"].as_object().expect("it lists images").iter();
    let strings = |value: &Value| {
        value
            .as_array()
            .into_iter()
            .flatten()
            .filter_map(Value::as_str)
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };
    let wanted: BTreeSet<String> = records()
        .flat_map(|(_, record)| strings(&record["blobs"]))
        .map(|blob| blob.trim_start_matches("sha256:").to_owned())
        .collect();
    assert_eq!(
        names("blobs/sha256"),
        wanted,
        "blobs that the index names, and those that are there"
    );
    for blob in &wanted {
        let content = std::fs::read(images.join("blobs/sha256").join(blob)).expect("it exists");
        assert_eq!(
            digest(&content),
            format!("sha256:{blob}"),
            "a blob is not what its name says"
        );
    }
    for (name, to) in index["names"].as_object().expect("it has names") {
        assert!(
            records().any(|(digest, _)| digest == to),
            "{name} leads nowhere"
        );
    }
    let modules: BTreeSet<&str> = records()
        .filter_map(|(_, record)| record["image"]["module_digest"].as_str())
        .collect();
    for code in names("compiled") {
        let module = code.split('-').next().unwrap_or_default();
        assert!(
            modules.contains(format!("sha256:{module}").as_str()),
            "code of no image: {code}"
        );
    }
    assert_eq!(names("tmp"), BTreeSet::new(), "what was unpacked");
    assert!(
        names("").iter().all(|name| !name.starts_with('.')),
        "unfinished files: {:?}",
        names("")
    );
    let parts = names("downloads");
    assert!(
        parts.len() <= 2 * IMAGES && parts.iter().all(|name| name.ends_with(".part")),
        "downloads that grow: {parts:?}"
    );
}

/// Starts a client without waiting for it.
fn begin(node: &Node, words: &[&str]) -> Child {
    let mut command = node.client(Path::new(*WSW), words);
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("the binary starts")
}

#[test]
fn the_store_survives_kills_at_any_time() {
    require!(Registry::PROGRAM);
    let (mut node, registry) = (Node::swarm(), Registry::start());
    // This task runs throughout, so its image is in use.
    let echo = harness::image_tar(node.directory(), "kept", &guest("tick"));
    node.wsw(&["load", "-i", &echo.to_string_lossy()]).ok();
    node.wsw(&["service", "create", "-d", "--name", "kept", "kept"])
        .ok();
    let task = node.wait_running("kept", 1);
    let (mut remote, mut local) = (Vec::new(), Vec::new());
    for at in 0..IMAGES {
        let file = node.directory().join(format!("{at}.wasm"));
        std::fs::write(&file, large(at as u8)).expect("the directory is writable");
        registry.artifact("large", &at.to_string(), &file);
        remote.push(format!("{}/large:{at}", registry.host()));
        let tar = node.directory().join(format!("{at}.tar"));
        std::fs::write(
            &tar,
            Layout::artifact(&format!("local:{at}"), &large(100 + at as u8)).tar(),
        )
        .expect("the directory is writable");
        local.push(tar.to_string_lossy().into_owned());
    }
    for round in 0..ROUNDS {
        let at = round as usize % IMAGES;
        let mut clients = vec![
            begin(&node, &["pull", "-q", &remote[at]]),
            begin(&node, &["pull", "-q", &remote[(at + 1) % IMAGES]]),
            begin(&node, &["load", "-q", "-i", &local[at]]),
        ];
        if round % 3 != 0 {
            clients.push(begin(&node, &["image", "prune", "-a", "-f"]));
        }
        let pid = node.pid();
        stays(
            "the daemon lives until it is killed",
            KILL_DELAY * round,
            || {
                if Path::new(&format!("/proc/{pid}")).exists() {
                    Ok(())
                } else {
                    Err("it is gone".into())
                }
            },
        );
        node.kill();
        for mut client in clients {
            client.wait().expect("it is a child process");
        }
        node.restart();
        check(&node);
        // Immediately after the start, while the daemon is still adopting running tasks.
        node.wsw(&["image", "prune", "-a", "-f"]).ok();
        let kept = node.wsw(&["image", "ls", "-q", "kept"]).ok();
        assert_eq!(
            kept.lines().count(),
            1,
            "round {round}: the image of a running task went"
        );
    }
    assert_eq!(node.wait_running("kept", 1), task, "the task went on");
    // All interrupted transfers complete now.
    for (remote, local) in remote.iter().zip(&local) {
        node.wsw(&["pull", "-q", remote]).ok();
        node.wsw(&["load", "-i", local]).ok();
    }
    check(&node);
    node.line("service create -d --name once --restart-condition none local:3")
        .ok();
    node.wait_task("once", "complete");
    node.wsw(&["service", "rm", "once", "kept"]).ok();
    harness::until("nothing to be left of the store", || {
        node.wsw(&["image", "prune", "-a", "-f"]).ok();
        let left = std::fs::read_dir(node.data_root().join("images/blobs/sha256"))
            .expect("it exists")
            .count();
        if left == 0 {
            Ok(())
        } else {
            Err(format!("{left} blobs"))
        }
    });
    check(&node);
}
