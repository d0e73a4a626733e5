//! Process of a container: what the user set, else what its image sets.
//!
//! Owns: moby's rules for the merge. `inspect` shows the merged configuration.

use crate::convert::{check_env, health, some_list};
use serde_json::json;
use std::collections::BTreeSet;
use wsw_api::image::Image;
use wsw_api::{Error, Result};
use wsw_engine_types::create::{Config, Keys, Words};
use wsw_engine_types::task::HealthConfig;

/// Adds the image's settings to those of the user.
pub fn merge(config: &mut Config, image: &Image) -> Result<()> {
    check(config)?;
    if let Some(path) = config.working_dir.as_mut().filter(|path| !path.is_empty()) {
        *path = wsw_api::mount::clean(path);
    }
    merge_text(&mut config.user, &image.user);
    merge_text(&mut config.working_dir, &image.working_dir);
    merge_text(&mut config.stop_signal, &image.stop_signal);
    merge_keys(&mut config.exposed, &image.exposed_ports);
    merge_keys(&mut config.volumes, &image.volumes);
    config.env = Some(merged_env(config.env.take().unwrap_or_default(), image));
    let mut labels = image.labels.clone();
    labels.extend(config.labels.take().unwrap_or_default());
    config.labels = Some(labels);
    let of_image = image.healthcheck.as_ref().map(health::write);
    config.healthcheck = merged_check(config.healthcheck.take(), of_image);
    merge_command(config, image)
}

/// Refuses settings of the user with which no process can start.
fn check(config: &Config) -> Result<()> {
    check_env("Env", &config.env)?;
    if config.env.iter().flatten().any(String::is_empty) {
        return Err(Error::invalid(
            "invalid environment variable: Env has an empty entry",
        ));
    }
    match config.working_dir.as_deref() {
        Some(path) if !path.is_empty() && !path.starts_with('/') => Err(Error::invalid(format!(
            "the working directory '{path}' is invalid, it needs to be an absolute path"
        ))),
        _ => Ok(()),
    }
}

fn merge_text(own: &mut Option<String>, image: &str) {
    if own.as_deref().unwrap_or_default().is_empty() {
        *own = Some(image.to_owned());
    }
}

fn merge_keys(own: &mut Option<Keys>, image: &[String]) {
    let keys = own.get_or_insert_default();
    for key in image {
        keys.entry(key.clone()).or_insert_with(|| json!({}));
    }
}

/// Returns the user's variables, then those of the image that they do not replace.
fn merged_env(own: Vec<String>, image: &Image) -> Vec<String> {
    let name = |variable: &str| variable.split('=').next().unwrap_or_default().to_owned();
    let named: BTreeSet<String> = own.iter().map(|variable| name(variable)).collect();
    let rest = image.env.iter();
    let rest = rest.filter(|variable| !named.contains(&name(variable)));
    own.iter().chain(rest).cloned().collect()
}

/// Fills the fields that the user's check leaves out.
fn merged_check(own: Option<HealthConfig>, image: Option<HealthConfig>) -> Option<HealthConfig> {
    let Some(own) = own else { return image };
    let image = image.unwrap_or_default();
    let number = |own: Option<i64>, image: Option<i64>| own.filter(|value| *value != 0).or(image);
    Some(HealthConfig {
        test: own.test.filter(|test| !test.is_empty()).or(image.test),
        interval: number(own.interval, image.interval),
        timeout: number(own.timeout, image.timeout),
        start_period: number(own.start_period, image.start_period),
        start_interval: number(own.start_interval, image.start_interval),
        retries: number(own.retries, image.retries),
    })
}

/// Merges entry point and arguments: an entry point of the user drops the image's arguments, and
/// `[""]` clears the image's entry point.
fn merge_command(config: &mut Config, image: &Image) -> Result<()> {
    let words = |given: &Option<Words>| given.as_ref().map_or(0, |words| words.0.len());
    if words(&config.entrypoint) == 0 {
        if words(&config.cmd) == 0 {
            config.cmd = some_list(&image.cmd).map(Words);
        }
        if config.entrypoint.is_none() {
            config.entrypoint = some_list(&image.entrypoint).map(Words);
        }
    }
    let is_cleared =
        |entrypoint: &Words| matches!(entrypoint.0.as_slice(), [word] if word.is_empty());
    if config.entrypoint.as_ref().is_some_and(is_cleared) {
        config.entrypoint = None;
    }
    // A Wasm module is started without a command line, too.
    let is_missing = words(&config.entrypoint) + words(&config.cmd) == 0;
    if is_missing && image.wasm_kind.is_none() {
        return Err(Error::invalid("no command specified"));
    }
    Ok(())
}

/// Returns the merged command line as a task's command and arguments. Without an entry point, the
/// first argument is the command, so that the image's entry point stays out.
pub fn command_line(config: &Config) -> (Vec<String>, Vec<String>) {
    let words = |given: &Option<Words>| given.clone().unwrap_or_default().0;
    let (entrypoint, mut args) = (words(&config.entrypoint), words(&config.cmd));
    if entrypoint.is_empty() && !args.is_empty() {
        let rest = args.split_off(1);
        return (args, rest);
    }
    (entrypoint, args)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merged(json: &str) -> Result<Config> {
        let image = Image {
            entrypoint: vec!["/start".into()],
            cmd: vec!["serve".into()],
            env: vec!["A=image".into(), "B=image".into()],
            labels: [("from".to_owned(), "image".to_owned())].into(),
            exposed_ports: vec!["80/tcp".into()],
            working_dir: "/srv".into(),
            ..Image::default()
        };
        let mut config = serde_json::from_str(json).unwrap();
        merge(&mut config, &image).map(|()| config)
    }

    #[test]
    fn merges_command_lines_like_docker() {
        let line = |json: &str| {
            let (command, args) = command_line(&merged(json).unwrap());
            [command, args].concat().join(" ")
        };
        assert_eq!(line("{}"), "/start serve");
        assert_eq!(line(r#"{"Cmd":["test"]}"#), "/start test");
        assert_eq!(line(r#"{"Entrypoint":["sh"]}"#), "sh");
        assert_eq!(line(r#"{"Entrypoint":[""],"Cmd":["ls","-l"]}"#), "ls -l");
        assert_eq!(line(r#"{"Entrypoint":null,"Cmd":[]}"#), "/start serve");
    }

    #[test]
    fn refuses_a_container_without_a_command() {
        assert_eq!(
            merged(r#"{"Entrypoint":[""]}"#).unwrap_err().message,
            "no command specified"
        );
    }

    #[test]
    fn user_settings_replace_those_of_the_image() {
        let config =
            merged(r#"{"Env":["A=own"],"Labels":{"from":"user"},"ExposedPorts":{"81/tcp":{}}}"#)
                .unwrap();
        assert_eq!(config.env.unwrap(), ["A=own", "B=image"]);
        assert_eq!(config.labels.unwrap()["from"], "user");
        assert_eq!(config.exposed.unwrap().len(), 2);
        assert_eq!(config.working_dir.unwrap(), "/srv");
    }
}
