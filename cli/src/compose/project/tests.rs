//! Files as users save them, and files that nobody meant. `tests/it/deploy_files.rs` compares with Compose.

use std::collections::BTreeMap;

use proptest::prelude::*;
use serde_json::json;
use wsw_test_support::corrupt::{Mutator, cases};

use super::{Options, Project, dotenv, forms, load, variables::Variables};

/// Loads the project `app` from these files.
pub fn project(files: &[(&str, &[u8])]) -> (tempfile::TempDir, Result<Project, String>) {
    checkout(files, None)
}

/// With a secret, it is the checkout of a source.
pub fn checkout(
    files: &[(&str, &[u8])],
    env_secret: Option<&[u8]>,
) -> (tempfile::TempDir, Result<Project, String>) {
    let directory = tempfile::tempdir().unwrap();
    for (name, content) in files {
        let path = directory.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }
    let loaded = load(Options {
        directory: directory.path().into(),
        env_secret,
        name: "app",
        ..Options::default()
    });
    (directory, loaded)
}

#[test]
fn reads_the_encodings_and_line_ends_of_all_editors() {
    let compose = "services:\n  web:\n    image: web\n    env_file: .env\n    user: $A\n    command: |\n      echo\n      é\n";
    let variables = "export A=\"1\"\nB='two\nlines' # why\nC=é\n";
    let encodings: [fn(&str) -> Vec<u8>; 6] = [
        |it| it.trim_end().into(),
        |it| format!("\u{feff}{it}").into(),
        |it| it.replace('\n', "\r\n").into(),
        |it| it.replace('\n', "\r").into(),
        |it| {
            format!("\u{feff}{it}")
                .replace('\n', "\r\n")
                .encode_utf16()
                .flat_map(u16::to_le_bytes)
                .collect()
        },
        |it| {
            format!("\u{feff}{it}")
                .encode_utf16()
                .flat_map(u16::to_be_bytes)
                .collect()
        },
    ];
    for encode in encodings {
        let model = project(&[
            ("compose.yaml", &encode(compose)),
            (".env", &encode(variables)),
        ])
        .1
        .unwrap()
        .model;
        let web = &model["services"]["web"];
        assert_eq!(
            web["environment"],
            json!({"A": "1", "B": "two\nlines", "C": "é"})
        );
        assert_eq!(
            (&web["user"], &web["command"]),
            (&json!("1"), &json!(["echo", "é"]))
        );
    }
}

#[test]
fn errors_name_the_place_and_no_value() {
    let compose: &[u8] = b"services: {web: {image: web, tty: $A}}";
    for (variables, part) in [
        (&b"A=hidden"[..], "services.web.tty"),
        (b"\nA=\"hidden", ".env: line 2: the quote is not closed"),
        (b"A=1\nhidden word=1", ".env: line 2"),
        (b"A=${hidden", "line 1: A: invalid interpolation"),
        (b"A=1\nB=hidden\xe9", "line 2: save the file as UTF-8"),
    ] {
        let error = project(&[("compose.yaml", compose), (".env", variables)])
            .1
            .err()
            .unwrap();
        assert!(error.contains(part) && !error.contains("hidden"), "{error}");
    }
    let loaded = project(&[("compose.yaml", b"services: {web: {image: web$TAG}}")])
        .1
        .unwrap();
    assert_eq!(
        loaded.warnings,
        ["the variable TAG is not set; it is taken as empty"]
    );
}

#[test]
fn variables_and_files_cannot_multiply_without_end() {
    let doubling = format!("A=x\n{}", "A=$A$A\n".repeat(64));
    assert!(
        project(&[(".env", doubling.as_bytes())])
            .1
            .err()
            .unwrap()
            .contains("16 MiB")
    );
    let nested = "${A:-".repeat(10_000) + &"}".repeat(10_000);
    assert!(Variables::default().substitute(&nested).is_err());
    let files: Vec<_> = (0..40)
        .map(|at| (format!("{at}"), format!("include: ['{0}', '{0}x']", at + 1)))
        .collect();
    let twins: Vec<_> = files
        .iter()
        .map(|(name, text)| (format!("{name}x"), text.clone()))
        .collect();
    let mut all: Vec<_> = files
        .iter()
        .chain(&twins)
        .map(|(name, text)| (name.as_str(), text.as_bytes()))
        .collect();
    all.extend([
        ("compose.yaml", &b"include: ['0']"[..]),
        ("40", b"{}"),
        ("40x", b"{}"),
    ]);
    assert!(
        project(&all)
            .1
            .err()
            .unwrap()
            .contains("more than 5000 files")
    );
}

#[test]
fn corrupted_variables_are_read_or_refused() {
    let (valid, mut mutator) = (
        include_bytes!("../../../../tests/it/projects/variables/.env"),
        Mutator::new(1),
    );
    for _ in cases(2_000) {
        let text = String::from_utf8_lossy(&mutator.mutant(valid)).into_owned();
        let result = dotenv::parse(&text, &Variables::default(), &mut BTreeMap::new());
        assert!(
            result.err().is_none_or(|error| error.starts_with("line ")),
            "{text:?}"
        );
    }
}

proptest! {
    #[test]
    fn quoted_values_stay_as_they_are(value in "[a$\\{}:#'\"\\\\ \né=-]{0,30}") {
        let escaped = value.replace('\\', "\\\\").replace('"', "\\\"");
        let mut found = BTreeMap::new();
        dotenv::parse(&format!("A=\"{}\" # b", escaped.replace('$', "\\$")), &Variables::default(), &mut found).unwrap();
        prop_assert_eq!(&found["A"], &value);
        prop_assert_eq!(&Variables::default().substitute(&value.replace('$', "$$")).unwrap(), &value);
        prop_assert_eq!(forms::words(&format!("a \"{escaped}\"")), Some(vec!["a".to_owned(), value]));
    }
}
