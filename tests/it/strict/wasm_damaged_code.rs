//! Compiled code that was damaged on disk.

use crate::harness::{Node, wat};
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};

#[test]
fn damaged_code_is_compiled_again() {
    let mut node = Node::start();
    let line = format!("run --rm {}", wat(node.directory(), "copy").display());
    node.line(&line).ok();
    let find = |extension: &str| {
        let entries = fs::read_dir(node.data_root().join("images/compiled")).expect("it exists");
        let mut paths = entries.flatten().map(|entry| entry.path());
        let found = paths.find(|path| path.extension().is_some_and(|own| own == extension));
        found.expect("the module was compiled")
    };
    let (code, checksum) = (find("cwasm"), find("sha256"));
    let good = fs::read(&code).expect("it exists");
    let mut flipped = good.clone();
    flipped[good.len() / 2] ^= 1;
    let cases = [
        (&code, &flipped[..]),
        (&code, &good[..100]),
        (&code, &[][..]),
        (&checksum, &[][..]),
    ];
    let inode = || fs::metadata(&code).expect("it exists").ino();
    for (file, damaged) in cases {
        let before = inode();
        fs::set_permissions(file, fs::Permissions::from_mode(0o644)).expect("it exists");
        fs::write(file, damaged).expect("it is writable");
        // A daemon reads no checksum of unchanged code that it has just made.
        if *file == checksum {
            node.terminate();
            node.restart();
        }
        node.line(&line).ok();
        assert_ne!(inode(), before, "{} bytes", damaged.len());
        assert!(fs::read(&code).expect("it exists") == good);
    }
    assert!(node.log().contains("compiled code is damaged"));

    let before = inode();
    node.terminate();
    node.restart();
    node.line(&line).ok();
    assert_eq!(inode(), before, "intact code is kept");
}
