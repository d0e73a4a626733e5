//! Every test belongs to `make test` or to a part of `make test-long`, and the lists of tests in
//! `.config/nextest.toml` are true.

use crate::{files, none, root};

const PROCESS_TESTS: &str = "binary_id(wsw::it)";

fn read(file: &str) -> String {
    std::fs::read_to_string(root().join(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
}

/// Value of a key in the first table with this header, without quotes and white space.
fn setting(header: &str, key: &str) -> String {
    let config = read(".config/nextest.toml");
    let value = || {
        let (_, table) = config.split_once(&format!("\n{header}\n"))?;
        let (_, value) = table
            .split("\n[")
            .next()?
            .split_once(&format!("{key} = "))?;
        let (text, _) = value.trim_start_matches('\'').split_once('\'')?;
        Some(text.split_whitespace().collect())
    };
    value().unwrap_or_else(|| panic!("{header} has no {key}"))
}

fn filter(profile: &str) -> String {
    setting(&format!("[profile.{profile}]"), "default-filter")
}

/// Beginnings of names that a filter has as `test(/^NAME/)` or `test(/^(ONE|OTHER)::/)`.
fn prefixes(filter: &str) -> Vec<String> {
    let patterns = filter.split("test(/^").skip(1);
    let patterns = patterns.filter_map(|rest| Some(rest.split_once("/)")?.0));
    patterns
        .flat_map(|pattern| match pattern.strip_suffix(")::") {
            Some(list) => list[1..]
                .split('|')
                .map(|name| format!("{name}::"))
                .collect(),
            None => vec![pattern.to_owned()],
        })
        .collect()
}

/// The filter that selects these prefixes.
fn any_of(prefixes: &[String]) -> String {
    let terms: Vec<String> = prefixes
        .iter()
        .map(|name| format!("test(/^{name}/)"))
        .collect();
    terms.join("|")
}

fn is_process_test(prefix: &str) -> bool {
    let (module, name) = prefix.split_once("::").unwrap_or_default();
    let source = std::fs::read_to_string(root().join(format!("tests/it/{module}.rs")));
    source.is_ok_and(|source| name.is_empty() || source.contains(&format!("#[test]\nfn {name}")))
}

#[test]
fn what_make_test_leaves_out_is_in_a_part_of_test_long() {
    assert!(read("scripts/test").contains("run_tests default\n"));
    let left_out = prefixes(&filter("default"));
    assert_eq!(filter("default"), format!("not({})", any_of(&left_out)));
    // `endurance` has all tests with processes, except those of other parts.
    let elsewhere = prefixes(&filter("endurance"));
    let rest = format!("{PROCESS_TESTS}&not({})", any_of(&elsewhere));
    assert_eq!(filter("endurance"), rest);

    let script = read("scripts/test-long");
    let calls = script.split("run_tests ").skip(1);
    let profiles: Vec<&str> = calls.filter_map(|rest| rest.lines().next()).collect();
    assert!(profiles.contains(&"endurance"), "{profiles:?}");
    let filters: Vec<String> = profiles.into_iter().map(filter).collect();
    let mut offences = left_out;
    offences.retain(|prefix| !is_process_test(prefix));
    let has_no_part = |prefix: &String| !filters.contains(&any_of(std::slice::from_ref(prefix)));
    offences.extend(elsewhere.into_iter().filter(has_no_part));
    none(
        "tests that no command runs, or that do not exist",
        &offences,
    );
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
    let strict = prefixes(&setting("[[profile.default.overrides]]", "filter"));
    let mut offences = strict.clone();
    offences.retain(|prefix| !is_process_test(prefix));
    for (name, text) in files(|name| name.ends_with(".rs")) {
        let module = name
            .strip_prefix("tests/it/")
            .filter(|rest| !rest.contains('/'));
        if let Some(module) = module
            && (text.contains("Load::") || text.contains("Recorder::"))
            && !strict.contains(&module.replace(".rs", "::"))
        {
            offences.push(name);
        }
    }
    none(
        "missing in the list without retries, or in tests/it",
        &offences,
    );
}
