//! Rules of the source tree that no compiler checks: sizes, module documentation, purity,
//! dependencies, and words that do not belong into a repository.

use crate::{files, none, root};

const LONGEST_FILE: usize = 900;
const LONGEST_FUNCTION: usize = 125;
/// Tests may be longer, because many are tables of cases or consecutive steps of one cluster.
const LONGEST_TEST: usize = 170;
/// Crates that only compute: no clock, no random numbers, no input or output.
const PURE: [&str; 2] = ["api", "manager/planner"];

fn rust_files() -> Vec<(String, String)> {
    files(|name| name.ends_with(".rs"))
}

#[test]
fn files_are_short_and_documented() {
    let mut offences = Vec::new();
    for (name, text) in rust_files() {
        let lines = text.lines().count();
        if lines > LONGEST_FILE {
            offences.push(format!(
                "{name}: {lines} lines, at most {LONGEST_FILE}: split by subject"
            ));
        }
        if !text.starts_with("//!") {
            offences.push(format!("{name}: opens without a //! paragraph"));
        }
    }
    none("files", &offences);
}

#[test]
fn functions_are_short() {
    let mut long = Vec::new();
    for (name, text) in rust_files() {
        let lines: Vec<&str> = text.lines().collect();
        for (index, line) in lines.iter().enumerate() {
            let trimmed = line.trim_start();
            let is_function = !trimmed.starts_with("//")
                && (trimmed.starts_with("fn ") || trimmed.contains(" fn "))
                && trimmed.contains('(');
            if !is_function || line.ends_with(';') || line.ends_with("}") {
                continue;
            }
            // rustfmt puts the closing brace into the column of the function's first line.
            let end = format!("{}}}", &line[..line.len() - trimmed.len()]);
            let length = lines[index..]
                .iter()
                .position(|line| *line == end)
                .map_or(0, |length| length + 1);
            let limit = if name.contains("test") {
                LONGEST_TEST
            } else {
                LONGEST_FUNCTION
            };
            if length > limit {
                long.push(format!("{name}:{}: {length} lines", index + 1));
            }
        }
    }
    none("functions that should be several", &long);
}

#[test]
fn no_stubs_or_ignored_tests() {
    let words = [
        ["to", "do!("].concat(),
        ["unimple", "mented!("].concat(),
        ["#[ig", "nore"].concat(),
        ["FIX", "ME"].concat(),
        ["dbg", "!("].concat(),
        // The scripts' builds accept unstable features: see `cargo_environment`.
        ["#![fea", "ture("].concat(),
    ];
    none(
        "stubs and switched-off tests",
        &lines_with(&rust_files(), &words),
    );
}

/// Checkouts share compiled tests, and a cache can be restored at another path.
#[test]
fn no_path_is_compiled_in() {
    let words = ["MANIFEST_DIR", "BIN_EXE", "TARGET_TMPDIR"];
    let words = words.map(|name| format!("env!(\"CARGO_{name}"));
    none(
        "use a relative path, or `programs::built`",
        &lines_with(&rust_files(), &words),
    );
}

/// A test that returns early by itself would pass in CI without having tested anything.
#[test]
fn tests_are_skipped_only_by_require() {
    let mut offences = Vec::new();
    for (name, text) in rust_files() {
        let is_test = name.contains("test") && !name.starts_with("tests/support/");
        if !is_test || name == file!() {
            continue;
        }
        let lines: Vec<&str> = text.lines().map(str::trim).collect();
        for (index, pair) in lines.windows(2).enumerate() {
            let prints = pair[0].contains("ln!(\"skipped");
            let returns = pair[0].contains("is_root() {") && pair[1] == "return;";
            if prints || (returns && !name.contains("/harness/")) {
                offences.push(format!("{name}:{}", index + 1));
            }
        }
    }
    none("tests that skip themselves: use `require!`", &offences);
}

#[test]
fn no_machine_paths_or_registries() {
    let checked = |name: &str| {
        [
            ".rs",
            ".toml",
            ".md",
            ".wat",
            ".service",
            ".sysusers",
            ".sh",
        ]
        .iter()
        .any(|end| name.ends_with(end))
            || !name.contains('.')
    };
    let words = [
        ["/ro", "ot/"].concat(),
        ["/wo", "rk/"].concat(),
        ["/ho", "me/"].concat(),
        ["deb.deb", "ian.org"].concat(),
        ["crates", ".io"].concat(),
        ["static.rust", "-lang"].concat(),
        ["registry-1.do", "cker"].concat(),
    ];
    let files = files(checked);
    assert!(
        files.iter().any(|(name, _)| name == "scripts/setup"),
        "scripts are checked too"
    );
    none("machine paths and registries", &lines_with(&files, &words));
}

fn lines_with(files: &[(String, String)], words: &[String]) -> Vec<String> {
    let mut offences = Vec::new();
    for (name, text) in files {
        for (index, line) in text.lines().enumerate() {
            if let Some(word) = words.iter().find(|word| line.contains(word.as_str())) {
                offences.push(format!("{name}:{}: {word}", index + 1));
            }
        }
    }
    offences
}

/// Direct dependencies in a manifest, without those of tests.
fn dependencies(manifest: &str) -> Vec<String> {
    let mut section = "";
    let mut names = Vec::new();
    for line in manifest.lines() {
        if line.starts_with('[') {
            section = line.trim();
        } else if matches!(section, "[dependencies]" | "[build-dependencies]")
            && let Some((name, _)) = line.split_once(['.', '=', ' '])
            && !name.starts_with('#')
        {
            names.push(name.to_owned());
        }
    }
    names
}

fn manifest(directory: &str) -> String {
    std::fs::read_to_string(root().join(directory).join("Cargo.toml"))
        .unwrap_or_else(|error| panic!("{directory}: {error}"))
}

#[test]
fn deciding_crates_are_pure() {
    let banned = [
        "tokio",
        "tokio-util",
        "quinn",
        "rand",
        "getrandom",
        "hyper",
        "axum",
        "rustix",
        "libc",
        "openraft",
        "wasmtime",
        "ttrpc",
        "socket2",
        "tracing",
    ];
    let words = [
        "std::fs",
        "std::net::Tcp",
        "std::thread",
        "std::process",
        "Instant::now",
        "SystemTime",
        "HashMap",
        "HashSet",
        "std::env",
        "println!",
    ];
    let mut offences = Vec::new();
    for directory in PURE {
        for name in dependencies(&manifest(directory))
            .iter()
            .filter(|name| banned.contains(&name.as_str()))
        {
            offences.push(format!("{directory}/Cargo.toml: {name}"));
        }
        for (name, text) in rust_files().iter().filter(|(name, _)| {
            name.starts_with(&format!("{directory}/src/")) && !name.contains("test")
        }) {
            // Code after the marker belongs to tests.
            let code = text.split("#[cfg(test)]").next().unwrap_or_default();
            for (index, line) in code
                .lines()
                .enumerate()
                .filter(|(_, line)| !line.trim_start().starts_with("//"))
            {
                offences.extend(
                    words
                        .iter()
                        .filter(|word| line.contains(*word))
                        .map(|word| format!("{name}:{}: {word}", index + 1)),
                );
            }
        }
    }
    none("impure", &offences);
}

/// The crates that a crate may use, by the table in ARCHITECTURE.md.
fn permitted<'a>(architecture: &'a str, name: &str) -> Option<Vec<&'a str>> {
    let quoted = |cell: &'a str| cell.split('`').skip(1).step_by(2);
    let (_, table) = architecture.split_once("| crate | may use |")?;
    let mut rows = table.lines().take_while(|row| !row.is_empty());
    rows.find_map(|row| {
        let mut cells = row.split('|').skip(1);
        quoted(cells.next()?).find(|found| *found == name)?;
        Some(quoted(cells.next()?).collect())
    })
}

#[test]
fn dependencies_point_downwards() {
    let architecture = std::fs::read_to_string(root().join("ARCHITECTURE.md")).expect("it exists");
    let mut offences = Vec::new();
    for (path, manifest) in crate::product_manifests() {
        let Some(user) = path.rsplit('/').nth(1) else {
            continue;
        };
        let Some(below) = permitted(&architecture, user) else {
            offences.push(format!("{user} is not in the table of ARCHITECTURE.md"));
            continue;
        };
        for name in dependencies(&manifest) {
            if name == "wasmtime" && user != "wasm-shim" {
                offences.push(format!("{user} uses wasmtime: only wasm-shim knows it"));
            }
            if let Some(used) = name.strip_prefix("wsw-")
                && !below.contains(&used)
            {
                offences.push(format!("{user} uses {used}"));
            }
        }
    }
    none("dependencies", &offences);
}

#[test]
fn scripts_are_executable_and_strict() {
    use std::os::unix::fs::PermissionsExt;
    let mut offences = Vec::new();
    for entry in std::fs::read_dir(root().join("scripts"))
        .expect("it exists")
        .flatten()
        .map(|entry| entry.path())
        .chain([root().join(".ci/run")])
    {
        let text = std::fs::read_to_string(&entry).expect("it is text");
        let runnable = std::fs::metadata(&entry)
            .expect("it exists")
            .permissions()
            .mode()
            & 0o111
            != 0;
        if entry.extension().is_none()
            && !(runnable
                && text.starts_with("#!/usr/bin/env bash\n")
                && text.contains("\nset -euo pipefail\n"))
        {
            offences.push(entry.display().to_string());
        }
    }
    none("scripts: executable, bash, `set -euo pipefail`", &offences);
}

/// Names of the crates that a package is built from.
fn crates_of(arguments: &[&str]) -> Vec<String> {
    let tree = std::process::Command::new(env!("CARGO"))
        .args(["tree", "--locked", "-e", "normal"])
        .args(["--prefix", "none"])
        .args(arguments)
        // With this setting cargo lists the dependencies of the whole workspace.
        .env_remove("CARGO_RESOLVER_FEATURE_UNIFICATION")
        .current_dir(root())
        .output()
        .expect("cargo runs");
    assert!(
        tree.status.success(),
        "{}",
        String::from_utf8_lossy(&tree.stderr)
    );
    let tree = String::from_utf8_lossy(&tree.stdout);
    let names = tree.lines().filter_map(|line| line.split(' ').next());
    let names: Vec<String> = names.map(str::to_owned).collect();
    assert!(names.iter().any(|name| name == "clap"), "a complete list");
    names
}

#[track_caller]
fn without(names: &[String], unwanted: &[&str]) {
    let found: Vec<&&str> = unwanted
        .iter()
        .filter(|name| names.iter().any(|found| found == *name))
        .collect();
    assert!(found.is_empty(), "it depends on {found:?}");
}

#[test]
fn client_builds_without_the_node() {
    without(
        &crates_of(&["-p", "wsw-cli"]),
        &[
            "wasmtime",
            "cranelift-codegen",
            "openraft",
            "quinn",
            "axum",
            "wsw-runtime",
            "wsw-manager",
        ],
    );
}

#[test]
fn reduced_builds_have_fewer_dependencies() {
    let reduced = crates_of(&["-p", "wsw", "--no-default-features"]);
    without(&reduced, &["cranelift-codegen"]);
    assert!(reduced.iter().any(|name| name == "wasmtime"));
}
