//! Consistency of `docs/reference/limits.md` with the source: each row has the value of the constant that its
//! comment names, and each limit in an error message has a row or is listed as internal.

use crate::{files, none, root};
use std::collections::{BTreeMap, BTreeSet};

/// Limits in error messages that guard parsers and protocols, far beyond ordinary use.
const INTERNAL: &[&str] = &[
    "MAX_ADDRESS",
    "MAX_BLOBS",
    "MAX_BODY_BYTES",
    "MAX_BUILD_CONNECTIONS",
    "MAX_CHAIN",
    "MAX_CONNECTIONS",
    "MAX_KEYS",
    "MAX_NAMES",
    "MAX_PIECES",
    "MAX_REGISTRY_AUTH",
    "MAX_RELEASED",
    "MAX_REMOTES",
    "MAX_SESSIONS",
    "MAX_STEPS",
    "MAX_TRIES",
    "MAX_WORD",
];

/// Row of a table, whose last cell is `LIMIT <!-- module::NAME -->`.
struct Row {
    limit: String,
    module: String,
    name: String,
}

fn rows() -> Vec<Row> {
    let row = |line: &str| {
        let (_, cell) = line.strip_suffix(" --> |")?.rsplit_once(" | ")?;
        let (limit, constant) = cell.split_once(" <!-- ")?;
        let (module, name) = constant.rsplit_once("::")?;
        Some(Row {
            limit: limit.to_owned(),
            module: module.replace("::", "/"),
            name: name.to_owned(),
        })
    };
    let page =
        std::fs::read_to_string(root().join("docs/reference/limits.md")).expect("the page exists");
    page.lines()
        .filter(|line| line.starts_with("| ") && *line != "| what | limit |")
        .map(|line| row(line).unwrap_or_else(|| panic!("no constant is named: {line}")))
        .collect()
}

/// Source files of the daemon, without tests, by their path.
fn sources() -> Vec<(String, String)> {
    let mut sources = files(|name| name.ends_with(".rs"));
    let others = ["tests", "guest-examples/", "cli/"];
    sources.retain(|(path, _)| !others.iter().any(|other| path.contains(other)));
    sources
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
    let (rows, sources) = (rows(), sources());
    assert!(rows.len() > 40, "only {} rows were found", rows.len());
    let (mut known, mut offences) = (BTreeMap::new(), Vec::new());
    for Row {
        limit,
        module,
        name,
    } in rows
    {
        let paths = [format!("/{module}.rs"), format!("/{module}/mod.rs")];
        let found: Vec<u128> = sources
            .iter()
            .filter(|(path, _)| paths.iter().any(|end| path.ends_with(end)))
            .filter_map(|(_, source)| value(source, &name, &known))
            .collect();
        if let [found] = found[..]
            && written(&limit) == Some(found)
        {
            known.insert(name, found);
        } else {
            offences.push(format!("{module}::{name}: {limit}, but found {found:?}"));
        }
    }
    none("rows of docs/reference/limits.md that differ", &offences);
}

#[test]
fn every_limit_in_an_error_is_documented() {
    let listed: BTreeSet<String> = rows().into_iter().map(|row| row.name).collect();
    let mut offences = Vec::new();
    for (path, text) in sources() {
        let text = text.split("#[cfg(test)]").next().unwrap_or_default();
        for piece in text.split("{MAX_").skip(1) {
            // `{MAX_…}` alone is a limit in a message; in a list of imports a comma follows.
            let (rest, next) = piece.split_at(
                piece
                    .find(|c: char| !c.is_ascii_uppercase() && c != '_')
                    .unwrap_or(piece.len()),
            );
            let name = format!("MAX_{rest}");
            if next.starts_with('}') && !listed.contains(&name) && !INTERNAL.contains(&&*name) {
                offences.push(format!("{name} ({path})"));
            }
        }
    }
    none(
        "limits without a row in docs/reference/limits.md",
        &offences,
    );
}
