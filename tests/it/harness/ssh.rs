//! A script that takes the place of `ssh`, and runs the command on this machine.

use super::{Node, WSW};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

const SSH: &str = "#!/bin/sh
while [ \"$1\" != -- ]; do shift; done
shift 2
exec sh -c \"$*\"
";

/// Directory of a machine that has `wsw` under these names, and the script.
pub fn programs(node: &Node, names: &[&str]) -> PathBuf {
    let directory = node.directory().join(names.concat());
    if std::fs::create_dir(&directory).is_err() {
        return directory;
    }
    for name in names {
        symlink(*WSW, directory.join(name)).unwrap();
    }
    let ssh = directory.join("ssh");
    std::fs::write(&ssh, SSH).unwrap();
    std::fs::set_permissions(&ssh, PermissionsExt::from_mode(0o755)).unwrap();
    directory
}

/// `wsw` with these arguments, which reaches a node through the script.
pub fn client(node: &Node, arguments: &[&str]) -> Command {
    let mut command = node.client(Path::new(*WSW), &["-H", "ssh://somebody@elsewhere"]);
    let path = format!("{}:/usr/bin:/bin", programs(node, &["wsw"]).display());
    command.args(arguments).env("PATH", path);
    command
}
