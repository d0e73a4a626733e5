//! The daemon's configuration file, with the keys of dockerd's `daemon.json`.
//!
//! Owns: the translation of keys to flags. A key is the name of a flag, or its plural, so a new flag
//! needs nothing here.
//! Invariant: a key has its effect, states what the daemon does anyway, or is named in a warning
//! or an error.

use anyhow::{Context, Result, bail, ensure};
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};
use serde_json::{Map, Value};
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};

/// Size limit of the file; real ones have a few hundred bytes.
const MAX_FILE: u64 = 1 << 20;

/// Keys of dockerd without a flag here, with the only value that describes this daemon.
const FIXED: [(&str, &str); 10] = [
    ("default-runtime", "runc"),
    ("experimental", "false"),
    ("features", "buildkit=true"),
    ("icc", "true"),
    ("ip-forward", "true"),
    ("ip-masq", "true"),
    ("ip6tables", "true"),
    ("iptables", "true"),
    ("live-restore", "true"),
    ("storage-driver", "overlay2"),
];

/// Keys that tune a part of dockerd which wsw does not have, with the reason.
const WITHOUT_EFFECT: [(&str, &str); 4] = [
    ("builder", "the build cache keeps up to 20 GiB"),
    ("exec-opts", "wsw makes the cgroups of containers itself"),
    (
        "shutdown-timeout",
        "tasks keep running when the daemon stops",
    ),
    (
        "userland-proxy",
        "--dnat decides how published ports are forwarded",
    ),
];

/// Flags that make no sense in the file.
const COMMAND_LINE_ONLY: [&str; 3] = ["config-file", "validate", "without-effect"];

/// Returns the flags that the file adds to a command line. Only the default file may be missing.
pub(crate) fn flags(command: &Command, given: &ArgMatches) -> Result<Vec<String>> {
    let named = given.get_one::<PathBuf>("config_file");
    let Some(path) = named.cloned().or_else(crate::paths::default_config_file) else {
        return Ok(Vec::new());
    };
    // A user's home directory may be closed to the account that runs the daemon.
    if named.is_none() && path.symlink_metadata().is_err() {
        return Ok(Vec::new());
    }
    read(&path)
        .and_then(|text| translate(&text, command, given))
        .with_context(|| format!("configuration file {}", path.display()))
}

fn read(path: &Path) -> Result<String> {
    let mut text = String::new();
    let mut file = std::fs::File::open(path)?.take(MAX_FILE + 1);
    match file.read_to_string(&mut text) {
        _ if file.limit() == 0 => bail!("it is larger than {MAX_FILE} bytes"),
        Err(error) if error.kind() == ErrorKind::InvalidData => bail!("save it as UTF-8"),
        Err(error) => Err(error.into()),
        Ok(_) => Ok(text),
    }
}

fn translate(text: &str, command: &Command, given: &ArgMatches) -> Result<Vec<String>> {
    let text = text.trim_start_matches('\u{feff}');
    if text.trim().is_empty() {
        return Ok(Vec::new());
    }
    let mut keys: Map<String, Value> = serde_json::from_str(text)?;
    // The only flags that dockerd keeps in an object.
    match keys.remove("proxies") {
        Some(Value::Object(proxies)) => keys.extend(proxies),
        None | Some(Value::Null) => {}
        Some(_) => bail!("\"proxies\": must be an object"),
    }
    let (mut words, mut errors) = (Vec::new(), Vec::new());
    for (key, value) in &keys {
        match flags_of_key(key, value, command, given) {
            Ok(more) => words.extend(more),
            Err(error) => errors.push(format!("{key:?}: {error}")),
        }
    }
    ensure!(errors.is_empty(), "{}", errors.join("; "));
    Ok(words)
}

fn flag_of<'a>(key: &str, command: &'a Command) -> Option<(&'a str, &'a Arg)> {
    let singular = match key {
        "runtimes" => "add-runtime",
        "insecure-registries" => "insecure-registry",
        other => other.strip_suffix('s').unwrap_or(other),
    };
    let flags = command.get_arguments();
    flags
        .filter_map(|flag| Some((flag.get_long()?, flag)))
        .filter(|(name, _)| !COMMAND_LINE_ONLY.contains(name))
        .find(|(name, _)| [key, singular].contains(name))
}

fn flags_of_key(
    key: &str,
    value: &Value,
    command: &Command,
    given: &ArgMatches,
) -> Result<Vec<String>> {
    if let Some((_, why)) = WITHOUT_EFFECT.iter().find(|(name, _)| *name == key) {
        return Ok(vec![format!(
            "--without-effect={key:?} has no effect: {why}"
        )]);
    }
    let Some((name, flag)) = flag_of(key, command) else {
        let fixed = FIXED.iter().find(|(name, _)| *name == key);
        let (_, only) = fixed.context("not a setting of wsw (see wsw daemon --help)")?;
        let is_same = values(key, value)?.iter().all(|value| value == only);
        ensure!(is_same, "only {only} is supported");
        return Ok(Vec::new());
    };
    let mut values = values(name, value)?;
    let id = flag.get_id().as_str();
    if given.value_source(id) == Some(ValueSource::CommandLine) {
        let typed: Vec<_> = given.get_raw(id).into_iter().flatten().collect();
        values.retain(|value| !typed.iter().any(|typed| *typed == value.as_str()));
        // Lists add up, so that `hosts` works beside the unit's `-H fd://`.
        ensure!(
            values.is_empty() || matches!(flag.get_action(), ArgAction::Append),
            "the flag --{name} has another value; remove one of them"
        );
    }
    let mut words = Vec::new();
    for value in values {
        match (flag.get_action(), value.as_str()) {
            (ArgAction::SetTrue, "true") => words.push(format!("--{name}")),
            (ArgAction::SetTrue, "false") => {}
            (ArgAction::SetTrue, _) => bail!("must be true or false"),
            _ => words.push(format!("--{name}={value}")),
        }
    }
    // Parsed alone, so that the error names the key.
    if let Err(error) = command.clone().try_get_matches_from(&words) {
        let text = error.to_string();
        let first = text.split("\n\n").next().unwrap_or_default();
        bail!("{}", first.trim_start_matches("error: "));
    }
    let is_list = matches!(flag.get_action(), ArgAction::Append);
    ensure!(is_list || !value.is_object(), "must be a single value");
    Ok(words)
}

/// Writes a value as the arguments of its flag. As in Go, `null` and `""` mean that it is not set.
fn values(flag: &str, value: &Value) -> Result<Vec<String>> {
    match value {
        Value::Null => Ok(Vec::new()),
        Value::String(text) if text.is_empty() => Ok(Vec::new()),
        Value::Array(items) => items.iter().map(|item| element(flag, item)).collect(),
        Value::Object(map) => {
            let mut all = Vec::new();
            for (name, value) in map {
                let entries = entry(flag, value)?.into_iter();
                all.extend(entries.map(|text| format!("{name}={text}")));
            }
            Ok(all)
        }
        single => Ok(vec![scalar(single)?]),
    }
}

fn element(flag: &str, item: &Value) -> Result<String> {
    if flag != "default-address-pool" {
        return scalar(item);
    }
    let (base, size) = (field(item, "base")?, field(item, "size")?);
    Ok(format!("base={base},size={size}"))
}

/// Writes what follows `NAME=` for an entry of a map.
fn entry(flag: &str, value: &Value) -> Result<Vec<String>> {
    let text = match (flag, value) {
        ("default-ulimit", _) => format!("{}:{}", field(value, "Soft")?, field(value, "Hard")?),
        ("add-runtime", Value::Object(map)) => field(value, "runtimeType")
            .ok()
            .filter(|_| map.len() == 1)
            .context("only runtimeType, the path of a containerd shim, is supported")?,
        ("default-network-opt", Value::Object(_)) => return values("", value),
        _ => scalar(value)?,
    };
    Ok(vec![text])
}

/// Reads a field of a Go struct, whose name may have any case.
fn field(object: &Value, name: &str) -> Result<String> {
    let mut fields = object.as_object().into_iter().flatten();
    let found = fields.find(|(key, _)| key.eq_ignore_ascii_case(name));
    scalar(found.with_context(|| format!("{name} is missing"))?.1)
}

fn scalar(value: &Value) -> Result<String> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Bool(_) | Value::Number(_) => Ok(value.to_string()),
        _ => bail!("expected a string, a number or a boolean"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wsw_test_support::corrupt::{Mutator, cases};

    const SAMPLE: &str = r#"{
        "data-root": "/srv/a b", "debug": true,
        "default-address-pools": [{"base": "10.9.0.0/16", "Size": 24}],
        "default-ulimits": {"nofile": {"Name": "nofile", "Hard": 9, "Soft": 8}},
        "features": {"buildkit": true}, "hosts": ["fd://", "unix:///s"],
        "insecure-registries": ["r:5000"], "labels": ["--a=b,c"], "live-restore": true,
        "log-opts": {"max-file": "3"}, "pidfile": null,
        "runtimes": {"kata": {"runtimeType": "/k"}}, "tls": false, "userns-remap": ""
    }"#;

    fn translated(text: &str) -> Result<Vec<String>> {
        let command = crate::args::command();
        let typed = ["-H", "fd://", "--log-level", "warn"];
        let given = command.clone().try_get_matches_from(typed).unwrap();
        translate(text, &command, &given)
    }

    #[test]
    fn translates_dockerds_keys_to_flags() {
        let expected = [
            "--data-root=/srv/a b",
            "--debug",
            "--default-address-pool=base=10.9.0.0/16,size=24",
            "--default-ulimit=nofile=8:9",
            "--host=unix:///s",
            "--insecure-registry=r:5000",
            "--label=--a=b,c",
            "--log-opt=max-file=3",
            "--add-runtime=kata=/k",
            "--tls=false",
        ];
        assert_eq!(translated(SAMPLE).unwrap(), expected);
        for nothing in [
            "",
            "\u{feff}{}\r\n",
            r#"{"log-level":"warn","debug":false}"#,
        ] {
            assert!(translated(nothing).unwrap().is_empty(), "{nothing}");
        }
    }

    #[test]
    fn names_each_refused_key() {
        for (key, value, expected) in [
            ("bogus", "1", "not a setting"),
            ("config-file", r#""/x""#, "not a setting"),
            ("iptables", "false", "only true"),
            ("userns-remap", r#""default""#, "not supported"),
            ("log-level", r#""info""#, "--log-level has another value"),
            ("debug", r#""yes""#, "true or false"),
            ("data-root", r#"{"a":"b"}"#, "single value"),
            ("data-root", r#"["/a","/b"]"#, "multiple times"),
            ("default-ipc-mode", r#""host""#, "shareable"),
            ("labels", "[[]]", "expected a string"),
            (
                "default-ulimits",
                r#"{"core":{"Soft":1}}"#,
                "Hard is missing",
            ),
            ("runtimes", r#"{"a":{"path":"/a"}}"#, "only runtimeType"),
        ] {
            let error = translated(&format!(r#"{{"{key}":{value},"zz":1}}"#)).unwrap_err();
            for part in [&format!("{key:?}: "), expected, "\"zz\": "] {
                assert!(error.to_string().contains(part), "{key}: {error}");
            }
        }
    }

    #[test]
    fn corrupted_files_give_flags_or_errors() {
        let (mut random, valid) = (Mutator::new(1), serde_json::from_str(SAMPLE).unwrap());
        for _ in cases(50) {
            let words = translated(&random.json(&valid).to_string()).unwrap_or_default();
            assert!(words.iter().all(|word| word.starts_with("--")), "{words:?}");
        }
    }
}
