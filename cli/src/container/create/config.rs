//! The process and the image's settings of a container: `Config` in the API.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{fields::Fields, ports::Ports, volumes::Volumes};
use crate::{
    args::{Matches, values::pairs},
    errors::Error,
    service::environment,
    settings,
    text_file::{self, Unreadable},
};

/// Builds `Config` without the image.
pub fn config(
    matches: &Matches,
    command: &[String],
    ports: Ports,
    volumes: Volumes,
) -> Result<Fields, Error> {
    let mut config = Fields::default();
    for (name, flag) in [
        ("Hostname", "hostname"),
        ("Domainname", "domainname"),
        ("User", "user"),
        ("WorkingDir", "workdir"),
        ("StopSignal", "stop-signal"),
    ] {
        config.set(name, matches.text_or(flag, ""));
    }
    let attached = |stream: &str| {
        let given = matches.list("attach");
        given.iter().any(|one| one.eq_ignore_ascii_case(stream))
    };
    let (stdin, is_default) = (matches.on("interactive"), matches.list("attach").is_empty());
    config.set("AttachStdin", stdin || attached("stdin"));
    config.set("AttachStdout", is_default || attached("stdout"));
    config.set("AttachStderr", is_default || attached("stderr"));
    config.set("Tty", matches.on("tty"));
    config.set("OpenStdin", stdin);
    // The client's end of input is the container's.
    config.set("StdinOnce", stdin);
    config.set("ExposedPorts", json!(ports.exposed));
    config.set("Volumes", json!(volumes.anonymous));
    config.set("Cmd", command);
    if let Some(entrypoint) = matches.text("entrypoint") {
        // An empty text removes the image's.
        config.always("Entrypoint", json!([entrypoint]));
    }
    config.set("Env", env(matches)?);
    config.set("Labels", json!(labels(matches)?));
    if let Some(seconds) = matches.int("stop-timeout") {
        config.always("StopTimeout", seconds);
    }
    config.set("Healthcheck", health(matches).map_err(Error::Plain)?);
    Ok(config)
}

/// Variables of the client's proxies, of files and of flags, in this order.
fn env(matches: &Matches) -> Result<Vec<String>, Error> {
    let mut given = Vec::new();
    for path in matches.list("env-file") {
        given.extend(environment::file(path)?);
    }
    let single = matches.list("env").iter();
    given.extend(single.map(|text| environment::with_caller_value(text)));
    let mut all: Vec<String> = proxies(&settings::read()["proxies"]["default"])
        .into_iter()
        .filter(|(name, _)| !given.iter().any(|text| is_variable(text, name)))
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    all.extend(given);
    Ok(all)
}

fn is_variable(text: &str, name: &str) -> bool {
    text.split('=').next() == Some(name)
}

/// Converts the proxies of docker's `config.json` to variables, in upper and lower case.
pub fn proxies(given: &Value) -> BTreeMap<String, String> {
    let mut all = BTreeMap::new();
    for (key, name) in [
        ("httpProxy", "HTTP_PROXY"),
        ("httpsProxy", "HTTPS_PROXY"),
        ("noProxy", "NO_PROXY"),
        ("ftpProxy", "FTP_PROXY"),
        ("allProxy", "ALL_PROXY"),
    ] {
        if let Some(value) = wsw_gojson::field(given, key)
            .as_str()
            .filter(|value| !value.is_empty())
        {
            all.insert(name.to_owned(), value.to_owned());
            all.insert(name.to_lowercase(), value.to_owned());
        }
    }
    all
}

/// Labels of files, then of flags.
fn labels(matches: &Matches) -> Result<BTreeMap<String, String>, Error> {
    let mut lines = Vec::new();
    for path in matches.list("label-file") {
        let text = text_file::read(path).map_err(|why| match why {
            Unreadable::Io(_) => Error::Plain(format!("open {path}: {why}")),
            why => Error::Plain(format!("invalid label file ({path}): {why}")),
        })?;
        let used = text.lines().map(str::trim_start);
        lines.extend(
            used.filter(|line| !line.is_empty() && !line.starts_with('#'))
                .map(str::to_owned),
        );
    }
    lines.extend_from_slice(matches.list("label"));
    Ok(pairs(&lines))
}

fn health(matches: &Matches) -> Result<Fields, String> {
    let mut health = Fields::default();
    let command = matches.text_or("health-cmd", "");
    if !command.is_empty() {
        health.set("Test", json!(["CMD-SHELL", command]));
    }
    for (name, flag) in [
        ("Interval", "health-interval"),
        ("Timeout", "health-timeout"),
        ("StartPeriod", "health-start-period"),
        ("StartInterval", "health-start-interval"),
    ] {
        health.set(name, not_negative(flag, matches.nanos(flag))?);
    }
    let retries = not_negative("health-retries", matches.int("health-retries"))?;
    health.set("Retries", retries);
    if !matches.on("no-healthcheck") {
        return Ok(health);
    }
    if !health.is_empty() {
        return Err("--no-healthcheck conflicts with --health-* options".into());
    }
    health.set("Test", json!(["NONE"]));
    Ok(health)
}

fn not_negative(flag: &str, value: Option<i64>) -> Result<i64, String> {
    match value.unwrap_or(0) {
        value if value < 0 => Err(format!("--{flag} cannot be negative")),
        value => Ok(value),
    }
}
