//! Formats `--help` in docker's layout: usage line, aliases, commands, and flags wrapped to the
//! terminal's width.

use crate::{platform, topics, wrap::wrap};

use super::{
    flag::{Command, Flag},
    parse::visible,
};

/// Width when standard input is not a terminal.
const DEFAULT_WIDTH: usize = 80;
/// Minimum width of a command's name.
const NAME_WIDTH: usize = 11;
/// Commands that the root's help lists first, in the order in which a new user needs them.
const COMMON: [&str; 12] = [
    "up",
    "deploy",
    "example",
    "run",
    "ps",
    "logs",
    "build",
    "service",
    "top",
    "dashboard",
    "doctor",
    "down",
];

/// Formats the usage line without "Usage:".
pub fn usage_line(command: &Command, path: &str) -> String {
    match (path.contains(' '), command.usage) {
        (false, _) => format!("{path} [OPTIONS] COMMAND [ARG...]"),
        (true, "") => path.to_owned(),
        (true, usage) => format!("{path} {usage}"),
    }
}

pub fn help(command: &Command, path: &str) -> String {
    let mut text = String::from("Usage:  ");
    let is_root = !path.contains(' ');
    if command.run.is_some() {
        text += &usage_line(command, path);
    } else {
        text += path;
        text += if is_root {
            " [OPTIONS] COMMAND"
        } else {
            " COMMAND"
        };
    }
    text += &format!("\n\n{}\n", command.long);
    if !command.alias_paths.is_empty() {
        let binary = path.split(' ').next().unwrap_or_default();
        let paths: Vec<_> = command
            .alias_paths
            .iter()
            .map(|alias| format!("{binary} {alias}"))
            .collect();
        text += &format!("\nAliases:\n  {}\n", paths.join(", "));
    }
    let flags = visible(command.all_flags());
    if !is_root && !flags.is_empty() {
        text += &format!("\nOptions:\n{}", flag_table(&flags, width()));
    }
    if !command.details.is_empty() {
        text += &format!("\n{}\n", command.details);
    }
    text += &command_lists(command, is_root);
    if is_root {
        text += &format!("\nGlobal Options:\n{}", flag_table(&flags, width()));
        text += &topics::list();
    }
    if command.run.is_none() {
        text += &format!("\nRun '{path} COMMAND --help' for more information on a command.\n");
    }
    text
}

fn command_lists(command: &Command, is_root: bool) -> String {
    let rank = |sub: &Command| COMMON.iter().position(|name| is_root && *name == sub.name);
    let shown = command.subs.iter().filter(|sub| !sub.hidden);
    let (common, others): (Vec<&Command>, Vec<_>) = shown.partition(|sub| rank(sub).is_some());
    let (groups, leaves): (Vec<_>, Vec<_>) = others.into_iter().partition(|sub| sub.run.is_none());
    let list = |title: &str, subs: &[&Command]| -> String {
        let mut sorted = subs.to_vec();
        sorted.sort_by_key(|sub| (rank(sub), sub.name));
        let lines: String = sorted
            .iter()
            .map(|sub| format!("  {:<NAME_WIDTH$} {}\n", sub.name, sub.about))
            .collect();
        if lines.is_empty() {
            lines
        } else {
            format!("\n{title}:\n{lines}")
        }
    };
    if !is_root {
        return list("Commands", &leaves);
    }
    let (swarm, management): (Vec<_>, Vec<_>) = groups
        .into_iter()
        .partition(|sub| sub.about.contains("Swarm"));
    list("Common Commands", &common)
        + &list("Management Commands", &management)
        + &list("Swarm Commands", &swarm)
        + &list("Commands", &leaves)
}

fn width() -> usize {
    platform::input_size()
        .map_or(DEFAULT_WIDTH, |size| usize::from(size.width))
        .max(1)
        - 1
}

pub(crate) fn flag_table(flags: &[&Flag], width: usize) -> String {
    let heads: Vec<String> = flags
        .iter()
        .map(|flag| {
            let name = match flag.short {
                Some(short) => format!("  -{short}, --{}", flag.long),
                None => format!("      --{}", flag.long),
            };
            if flag.is_boolean() {
                name
            } else {
                format!("{name} {}", flag.word)
            }
        })
        .collect();
    let longest = heads.iter().map(String::len).max().unwrap_or(0);
    let mut table = String::new();
    for (flag, head) in flags.iter().zip(&heads) {
        let default = match (flag.default, flag.word) {
            ("", _) => String::new(),
            (value, "string") => format!(" (default {value:?})"),
            (value, _) => format!(" (default {value})"),
        };
        table += &format!(
            "{head:<longest$}   {}\n",
            wrap(longest + 3, width, &format!("{}{default}", flag.help))
        );
    }
    table
}
