//! Servers from Debian that `scripts/setup` has unpacked with their libraries.

use super::{Host, Prerequisite, cache};
use std::path::PathBuf;
use std::process::Command;

/// Path of a program, such as `usr/sbin/haproxy`.
pub fn path(program: &str) -> PathBuf {
    cache()
        .expect("HOME is set")
        .join("front-door")
        .join(program)
}

pub fn servers() -> Prerequisite<'static> {
    Prerequisite::Path(path("usr/sbin/knotd"), "run scripts/setup")
}

/// Value of `LD_LIBRARY_PATH` for them.
pub fn libraries() -> String {
    let all =
        ["lib", "usr/lib"].map(|it| path(&format!("{it}/{}-linux-gnu", std::env::consts::ARCH)));
    all.map(|it| it.display().to_string()).join(":")
}

pub fn command(host: &Host, program: &str) -> Command {
    let mut command = host.enter();
    command
        .arg(path(program))
        .env("LD_LIBRARY_PATH", libraries());
    command
}
