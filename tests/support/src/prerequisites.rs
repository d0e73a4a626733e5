//! Prerequisites of a test: root, a program, a file, a kernel feature.
//!
//! [`require!`](crate::require) is the only way for a test to end early. The test is then reported as
//! `skipped: NAME: REASON` on standard error, and in the file that `WSW_TEST_SKIPPED` names, which
//! `make test` prints at the end.
//!
//! Invariant: with `WSW_TEST_ALL=1`, which `.ci/run` sets, only a missing feature skips a test. Any
//! other missing prerequisite fails it, so that a broken setup never passes without having tested.

#![allow(clippy::panic, reason = "a failed test is a panic")]

use std::io::Write;
use std::path::{Path, PathBuf};

/// Something outside the source tree without which a test cannot run.
#[derive(Debug, Clone)]
pub enum Prerequisite<'a> {
    /// The effective user is root.
    Root,
    /// A program on the search path.
    Program(&'a str),
    /// A file or directory, and the command that creates it.
    Path(PathBuf, &'a str),
    /// A feature of kernel or machine that no script can install, and whether it is there.
    Feature(&'a str, bool),
}

impl Prerequisite<'_> {
    /// Reason for skipping the test; none if the prerequisite is there.
    fn missing(&self) -> Option<String> {
        match self {
            Self::Root => {
                (!rustix::process::geteuid().is_root()).then(|| "must run as root".to_owned())
            }
            Self::Program(name) => {
                (!is_installed(name)).then(|| format!("{name} is not installed: run scripts/setup"))
            }
            Self::Path(path, remedy) => {
                (!path.exists()).then(|| format!("{} is missing: {remedy}", path.display()))
            }
            Self::Feature(feature, present) => {
                (!present).then(|| format!("this machine has no {feature}"))
            }
        }
    }
}

/// Returns true if a program is on the search path.
pub fn is_installed(name: &str) -> bool {
    let directories = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&directories).any(|directory| directory.join(name).is_file())
}

/// Ends the test, a function without a result, unless all prerequisites are there.
///
/// ```no_run
/// use wsw_test_support::{prerequisites::Prerequisite, require};
/// fn mounts_a_file_system() {
///     require!(Prerequisite::Root);
/// }
/// ```
#[macro_export]
macro_rules! require {
    ($($prerequisite:expr),+ $(,)?) => {{
        fn here() {}
        let test = ::core::any::type_name_of_val(&here);
        if !$crate::prerequisites::are_met(test, &[$($prerequisite),+]) {
            return;
        }
    }};
}

/// Reports the first missing prerequisite of a test, and whether it may run. `inner` is the path of
/// an item inside the test function.
///
/// # Panics
/// If one is missing in a run that must not skip tests.
#[track_caller]
pub fn are_met(inner: &str, prerequisites: &[Prerequisite<'_>]) -> bool {
    let missing = prerequisites
        .iter()
        .find_map(|prerequisite| Some((prerequisite, prerequisite.missing()?)));
    let Some((prerequisite, reason)) = missing else {
        return true;
    };
    let name = test_name(inner);
    assert!(
        !must_run_all() || matches!(prerequisite, Prerequisite::Feature(..)),
        "{name} must not be skipped in this run: {reason}"
    );
    report(&format!("skipped: {name}: {reason}\n"));
    false
}

/// `module::test` of `crate::module::test::{{closure}}::here`.
fn test_name(inner: &str) -> String {
    let parts: Vec<&str> = inner
        .split("::")
        .filter(|part| *part != "{{closure}}")
        .collect();
    parts[1..parts.len() - 1].join("::")
}

fn must_run_all() -> bool {
    std::env::var_os("WSW_TEST_ALL").is_some_and(|value| value == "1")
}

fn report(line: &str) {
    // Not `eprintln!`: its output is captured and dropped with that of a passing test.
    let _ = std::io::stderr().write_all(line.as_bytes());
    if let Some(file) = std::env::var_os("WSW_TEST_SKIPPED") {
        let written = append(Path::new(&file), line);
        written.unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    }
}

fn append(file: &Path, line: &str) -> std::io::Result<()> {
    let mut file = std::fs::OpenOptions::new()
        .create(true)
        .append(true)
        .open(file)?;
    file.write_all(line.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_those_of_the_test_runner() {
        assert_eq!(test_name("it::oci::runs::here"), "oci::runs");
        assert_eq!(test_name("it::oci::runs::{{closure}}::here"), "oci::runs");
    }

    #[test]
    fn missing_prerequisites_have_a_reason() {
        let reason = |prerequisite: Prerequisite<'_>| prerequisite.missing().unwrap_or_default();
        assert_eq!(reason(Prerequisite::Program("sh")), "");
        assert_eq!(
            reason(Prerequisite::Program("no-such-program")),
            "no-such-program is not installed: run scripts/setup"
        );
        assert_eq!(reason(Prerequisite::Feature("netem", true)), "");
        assert_eq!(
            reason(Prerequisite::Feature("netem", false)),
            "this machine has no netem"
        );
        assert_eq!(
            reason(Prerequisite::Path(
                "/no/such/file".into(),
                "run `make guests`"
            )),
            "/no/such/file is missing: run `make guests`"
        );
    }
}
