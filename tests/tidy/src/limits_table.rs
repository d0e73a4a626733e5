//! Consistency of `docs/limits.md` with the source: each row names a constant and its value, and
//! each limit named in an error message has a row.

use crate::root;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// Row of the table: limit as text, source file and constant.
struct Row {
    limit: String,
    file: String,
    name: String,
}

fn read(file: &str) -> String {
    std::fs::read_to_string(root().join(file))
        .unwrap_or_else(|error| panic!("{file}, named in docs/limits.md: {error}"))
}

/// Rows whose last cell has the form `file` `CONSTANT`.
fn rows() -> Vec<Row> {
    let row = |line: &str| {
        let cells = line
            .trim()
            .trim_matches('|')
            .split('|')
            .map(str::trim)
            .collect::<Vec<_>>();
        let [_, limit, constant] = cells.as_slice() else {
            return None;
        };
        let mut parts = constant.split('`').filter(|part| !part.trim().is_empty());
        Some(Row {
            limit: (*limit).to_owned(),
            file: parts.next()?.to_owned(),
            name: parts.next()?.to_owned(),
        })
    };
    read("docs/limits.md")
        .lines()
        .filter(|line| line.starts_with("| "))
        .filter_map(row)
        .collect()
}

/// Numeric value of `64 GiB`, `1,000` or `15 s`.
fn written(limit: &str) -> Option<u128> {
    let (number, unit) = limit.split_once(' ').unwrap_or((limit, ""));
    let number: u128 = number.replace(',', "").parse().ok()?;
    let factor = match unit {
        "" | "bytes" | "s" => 1,
        "KiB" => 1 << 10,
        "MiB" => 1 << 20,
        "GiB" => 1 << 30,
        "TiB" => 1 << 40,
        _ => return None,
    };
    Some(number * factor)
}

/// Value of a constant: numbers, other constants, `<<`, `*` and `/`, evaluated from left to right.
fn value(source: &str, name: &str, others: &BTreeMap<String, u128>) -> Option<u128> {
    let definition = source
        .lines()
        .find_map(|line| {
            line.split_once(&format!("const {name}: "))?
                .1
                .split_once(" = ")
        })?
        .1;
    let definition = definition
        .trim_end_matches(';')
        .replace("Duration::from_secs(", "")
        .replace([')', '('], "")
        .replace("i32::MAX as u32", "2147483647");
    let (mut value, mut operator) = (None, "");
    for word in definition.split(' ') {
        match word {
            "<<" | "*" | "/" => operator = word,
            word => {
                let number = word.replace('_', "").parse().ok();
                let operand = number
                    .or_else(|| others.get(word).copied())
                    .or_else(|| self::value(source, word, others))?;
                value = Some(match (value, operator) {
                    (None, _) => operand,
                    (Some(left), "<<") => left << operand,
                    (Some(left), "*") => left * operand,
                    (Some(left), "/") => left / operand,
                    _ => return None,
                });
            }
        }
    }
    value
}

#[test]
fn the_table_matches_the_constants() {
    let (rows, mut known) = (rows(), BTreeMap::new());
    assert!(
        rows.len() > 40,
        "the table is read wrongly: {} rows",
        rows.len()
    );
    for Row { limit, file, name } in &rows {
        let found = value(&read(file), name, &known).unwrap_or_else(|| {
            panic!("docs/limits.md: {file} has no constant {name} that can be read")
        });
        assert_eq!(
            written(limit),
            Some(found),
            "docs/limits.md says {limit:?} for {name} in {file}"
        );
        known.insert(name.clone(), found);
    }
}

/// Source files of the program, without tests.
fn sources(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() && !path.ends_with("tests") {
            sources(&path, found);
        } else if path.extension().is_some_and(|end| end == "rs") {
            found.push(path);
        }
    }
}

#[test]
fn every_limit_in_an_error_is_documented() {
    let listed: BTreeSet<String> = rows().into_iter().map(|row| row.name).collect();
    let mut files = Vec::new();
    for part in [
        "api",
        "archive",
        "builder",
        "buildkit",
        "planner",
        "manager",
        "worker",
        "worker/ingress",
        "runtime",
        "dockerapi",
        "net",
        "wasm-shim",
        ".",
    ] {
        sources(&root().join(part).join("src"), &mut files);
    }
    let mut missing = BTreeSet::new();
    for file in files {
        let text = std::fs::read_to_string(&file).expect("it is a source file");
        let text = text.split("#[cfg(test)]").next().unwrap_or_default();
        for piece in text.split("{MAX_").skip(1) {
            // `{MAX_…}` alone is a limit in a message; in a list of imports a comma follows.
            let (rest, next) = piece.split_at(
                piece
                    .find(|c: char| !c.is_ascii_uppercase() && c != '_')
                    .unwrap_or(piece.len()),
            );
            let name = format!("MAX_{rest}");
            if next.starts_with('}') && !listed.contains(&name) {
                missing.insert(format!(
                    "{name} ({})",
                    file.strip_prefix(root()).unwrap_or(&file).display()
                ));
            }
        }
    }
    assert!(
        missing.is_empty(),
        "docs/limits.md lacks rows for {missing:#?}"
    );
}
