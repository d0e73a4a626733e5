//! Finds the binaries that cargo builds together with the tests.

use std::path::PathBuf;

/// Path of the workspace's binary `name`.
///
/// It is derived from the path of the running test. Cargo does not compile a test again when the
/// target directory moves, so a path that is compiled in can be outdated.
///
/// # Panics
///
/// If the running test's path is unknown.
#[must_use]
#[allow(clippy::expect_used, reason = "a failed test is a panic")]
pub fn built(name: &str) -> PathBuf {
    let test = std::env::current_exe().expect("the test has a path");
    let deps = test.parent().expect("the test is in a directory");
    deps.with_file_name(name)
}
