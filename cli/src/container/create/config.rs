//! The process and the image's settings of a container: `Config` in the API.

use std::collections::BTreeMap;

use serde_json::Value;
use wsw_engine_types::{
    create::{Config, Words},
    task::HealthConfig,
};

use crate::{
    args::{Matches, values::pairs},
    errors::Error,
    request::set,
    settings,
    spec::environment,
    text_file::{self, Unreadable},
};

/// Builds `Config` without the image, ports and volumes.
pub fn config(matches: &Matches, command: &[String]) -> Result<Config, Error> {
    let text = |flag| set(matches.text_or(flag, "").to_owned());
    let attached = |stream: &str| {
        let given = matches.list("attach");
        given.iter().any(|one| one.eq_ignore_ascii_case(stream))
    };
    let (stdin, is_default) = (matches.on("interactive"), matches.list("attach").is_empty());
    Ok(Config {
        hostname: text("hostname"),
        domain_name: text("domainname"),
        user: text("user"),
        working_dir: text("workdir"),
        stop_signal: text("stop-signal"),
        stop_timeout: matches.int("stop-timeout"),
        attach_stdin: set(stdin || attached("stdin")),
        attach_stdout: set(is_default || attached("stdout")),
        attach_stderr: set(is_default || attached("stderr")),
        tty: set(matches.on("tty")),
        open_stdin: set(stdin),
        // The client's end of input is the container's.
        stdin_once: set(stdin),
        cmd: set(Words(command.to_vec())),
        // An empty text removes the image's.
        entrypoint: matches
            .text("entrypoint")
            .map(|word| Words(vec![word.into()])),
        env: set(env(matches)?),
        labels: set(labels(matches)?),
        healthcheck: set(health(matches).map_err(Error::Plain)?),
        ..Config::default()
    })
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

fn health(matches: &Matches) -> Result<HealthConfig, String> {
    let duration = |flag| not_negative(flag, matches.nanos(flag));
    let command = set(matches.text_or("health-cmd", ""));
    let mut health = HealthConfig {
        test: command.map(|command| vec!["CMD-SHELL".into(), command.into()]),
        interval: set(duration("health-interval")?),
        timeout: set(duration("health-timeout")?),
        start_period: set(duration("health-start-period")?),
        start_interval: set(duration("health-start-interval")?),
        retries: set(not_negative(
            "health-retries",
            matches.int("health-retries"),
        )?),
    };
    if !matches.on("no-healthcheck") {
        return Ok(health);
    }
    if health != HealthConfig::default() {
        return Err("--no-healthcheck conflicts with --health-* options".into());
    }
    health.test = Some(vec!["NONE".into()]);
    Ok(health)
}

fn not_negative(flag: &str, value: Option<i64>) -> Result<i64, String> {
    match value.unwrap_or(0) {
        value if value < 0 => Err(format!("--{flag} cannot be negative")),
        value => Ok(value),
    }
}
