//! The manual: the clients accept its commands.
//!
//! `manual_commands.rs` runs the commands. `walkthrough.rs` and others have their expected results;
//! this file only keeps the text true.

use crate::harness::{Home, WSW, buildx, docker_compose, link_plugins, newest_docker, run};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use wsw_tidy::none;
use wsw_tidy::pages::{code, commands, pages, quoted};

/// Search path that begins with the directories of these programs.
pub fn search_path(programs: &[&Path]) -> OsString {
    let directories = programs.iter().filter_map(|program| program.parent());
    let directories = directories.map(PathBuf::from);
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::join_paths(directories.chain(std::env::split_paths(&path))).expect("no colons")
}

/// Client program that finds no daemon: it exits after its arguments were checked.
fn client(home: &Path, program: &Path) -> Command {
    let nowhere = format!("unix://{}", home.join("nowhere").display());
    let mut command = Command::new(program);
    command
        .env("WSW_HOST", &nowhere)
        .env("DOCKER_HOST", &nowhere)
        .env("DOCKER_CONFIG", home)
        .env_remove("DOCKER_CONTEXT")
        .current_dir(home);
    command
}

/// Commands that would start a process which does not end; their flags are checked with `--help`.
const ENDLESS: [&str; 3] = ["wsw up", "wsw daemon", "wsw wasm-shim"];

fn is_endless(command: &str) -> bool {
    ENDLESS.iter().any(|start| command.starts_with(start))
}

#[test]
fn clients_accept_all_commands() {
    let (home, docker) = (Home::new(), newest_docker());
    link_plugins(home.path(), &[buildx(), docker_compose()]);
    let path = search_path(&[Path::new(*WSW), &docker]);
    let (mut checked, mut offences) = (0, Vec::new());
    for (name, text) in pages() {
        let lines = code(&text);
        let typed = lines.into_iter().flat_map(commands);
        let is_ours = |line: &&str| line.starts_with("wsw ") || line.starts_with("docker ");
        for command in typed.filter(is_ours) {
            let help = if is_endless(command) { " --help" } else { "" };
            let mut shell = client(home.path(), Path::new("sh"));
            shell
                .env("PATH", &path)
                .args(["-c", &format!("{command}{help}")]);
            let run = run(&mut shell);
            checked += 1;
            // `run` refers to its help also when there is no daemon.
            let is_read = run.err.contains(": Cannot connect to the ");
            let is_refused = run.code == 125 || run.err.contains("--help' for more information");
            if is_refused && !is_read {
                offences.push(format!("{name}: {run}"));
            }
        }
    }
    assert!(checked > 40, "only {checked} commands were found");
    none("commands that a client refuses", &offences);
}

/// Sentences leave out arguments and values, so only commands and flags are checked.
#[test]
fn commands_in_sentences_exist() {
    let (home, docker) = (Home::new(), newest_docker());
    link_plugins(home.path(), &[buildx(), docker_compose()]);
    let pages = pages();
    let quotes = pages.iter().flat_map(|(_, text)| quoted(text));
    let is_concrete = |text: &&str| !text.contains("COMMAND") && !text.contains("TOPIC");
    let mut offences = Vec::new();
    let commands: BTreeSet<&str> = quotes.filter(is_concrete).collect();
    for command in commands {
        let words = command.split_whitespace().skip(1);
        let words = words.map(|word| word.trim_matches('\''));
        if command.starts_with("wsw ") {
            let help = is_endless(command).then_some("--help");
            let mut wsw = client(home.path(), Path::new(*WSW));
            let run = run(wsw.args(words.chain(help)));
            if run.err.contains("unknown ") || run.err.contains("unexpected argument") {
                offences.push(run.to_string());
            }
        } else if command.starts_with("docker ") {
            let run = run(client(home.path(), &docker).args(words.chain(["--help"])));
            // The help of a group instead of one of its commands.
            let usage = run.out.lines().next().unwrap_or_default();
            let usage = usage.replace("Usage:", "").replace(" [OPTIONS]", "");
            let group = usage.trim().strip_suffix(" COMMAND");
            let is_unknown = group.is_some_and(|group| command.len() > group.len());
            if is_unknown || run.err.contains("unknown ") {
                offences.push(run.to_string());
            }
        }
    }
    none("commands that do not exist", &offences);
}

#[test]
fn help_begins_with_the_readme_commands() {
    let home = Home::new();
    let help = run(client(home.path(), Path::new(*WSW)).arg("--help")).ok();
    let first = help.split("Commands:").nth(1).expect("it lists commands");
    for name in [
        "up", "deploy", "example", "run", "service", "top", "doctor", "down",
    ] {
        assert!(first.contains(&format!("\n  {name} ")), "{name}: {help}");
    }
}
