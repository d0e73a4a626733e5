//! The repository of a swarm's backups, in a directory.

use super::gateway::store;
use super::{Node, WSW};
use std::path::Path;
use std::process::Command;

pub const PASSWORD: &str = "correct horse";

pub fn set_repository(manager: &Node, directory: &Path) {
    store(manager, "secret", "keys", PASSWORD);
    let update = format!(
        "swarm update --backup-to {} --backup-secret keys",
        directory.display()
    );
    manager.line(&update).ok();
}

pub fn restore(node: &Node, directory: &Path, password: &str, flags: &[&str]) -> Command {
    let arguments = ["swarm", "restore", "--from", directory.to_str().unwrap()];
    let mut command = node.client(Path::new(*WSW), &[&arguments, flags].concat());
    command.env("RESTIC_PASSWORD", password);
    command
}
