//! Every test is compiled, and `make test` or a part of `make test-long` runs it.

use crate::{files, none, root};

fn read(file: &str) -> String {
    std::fs::read_to_string(root().join(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
}

#[test]
fn all_parts_and_test_scripts_are_run() {
    let long = read("scripts/test-long");
    let (_, list) = long.split_once("\nparts=(").expect("it lists its parts");
    let listed: Vec<&str> = list
        .split(')')
        .next()
        .unwrap_or_default()
        .split(' ')
        .collect();
    let defined = long
        .lines()
        .filter_map(|line| line.strip_prefix("part_")?.split('(').next());
    assert_eq!(defined.collect::<Vec<_>>(), listed);

    let commands = read("scripts/test") + &long;
    let is_test = |name: &str| name.starts_with("test-") || name.starts_with("check");
    let scripts = files(|name| is_test(name) || matches!(name, "lint" | "vm" | "demo"));
    let mut offences: Vec<String> = scripts.into_iter().map(|(name, _)| name).collect();
    offences.retain(|name| name.starts_with("scripts/") && !commands.contains(name.as_str()));
    none("scripts that no command runs", &offences);
}

/// Cargo says nothing about a file that no module declares.
#[test]
fn all_files_with_tests_are_compiled() {
    let sources = files(|name| name.ends_with(".rs"));
    let mut offences = Vec::new();
    for (name, _) in sources.iter().filter(|(_, text)| text.contains("test]")) {
        let path = name.trim_end_matches(".rs").trim_end_matches("/mod");
        let (directory, module) = path.rsplit_once('/').unwrap_or(("", path));
        let is_in_a_module = directory.contains("/src/");
        let is_target =
            matches!(module, "lib" | "main") || (directory.ends_with("tests") && !is_in_a_module);
        let is_declared = sources.iter().any(|(parent, text)| {
            parent.starts_with(directory)
                && (text.contains(&format!("mod {module};"))
                    || text.contains(&format!("{module}.rs\"]")))
        });
        if !is_target && !is_declared {
            offences.push(name.clone());
        }
    }
    none("files with tests that are no module", &offences);
}

/// `Load` counts lost requests, and `Recorder` lost writes.
#[test]
fn tests_of_losses_are_not_retried() {
    let mut offences = Vec::new();
    for (name, text) in files(|name| name.ends_with(".rs")) {
        let is_retried = name
            .rsplit_once('/')
            .is_some_and(|(directory, _)| directory == "tests/it");
        if is_retried && (text.contains("Load::") || text.contains("Recorder::")) {
            offences.push(name);
        }
    }
    none("files that belong in tests/it/strict", &offences);
}
