//! Manual page `wsw(1)` in roff: the command tables, the daemon's flags and the topics of `wsw help`.
//!
//! Owns: the layout of the page. The packages contain it; only `examples/client.rs` writes it, so it
//! is no part of the binary.

use crate::{
    args::{Command, Flag, help::usage_line, parse::visible},
    commands::ROOT,
    topics,
};

/// Returns the page.
pub fn page() -> String {
    let mut page = format!(
        ".TH WSW 1 \"\" \"wsw {}\" \"User Commands\"\n",
        env!("CARGO_PKG_VERSION")
    );
    page += &format!(".SH NAME\nwsw \\- {}\n", filled(ROOT.about));
    page += ".SH SYNOPSIS\n.B wsw\n[OPTIONS] COMMAND [ARG...]\n.SH OPTIONS\n";
    page += &flags(&ROOT);
    page += ".SH COMMANDS\n";
    page += &command_sections(&ROOT, ROOT.name);
    page += &daemon_section();
    for (name, about, _) in topics::TOPICS {
        let text = topics::find(name).unwrap_or_default();
        page += &format!(
            ".SH {}\n{}:\n{}",
            name.to_uppercase().replace('-', " "),
            filled(about),
            preformatted(&text)
        );
    }
    page += ".SH SEE ALSO\n.BR docker (1)\n";
    page
}

/// Describes all visible commands below a group, in alphabetical order.
fn command_sections(group: &Command, path: &str) -> String {
    let mut subs: Vec<&Command> = group.subs.iter().filter(|sub| !sub.hidden).collect();
    subs.sort_by_key(|sub| sub.name);
    let mut text = String::new();
    for sub in subs {
        let path = format!("{path} {}", sub.name);
        if sub.run.is_none() {
            text += &command_sections(sub, &path);
            continue;
        }
        text += &format!(
            ".SS {}\n{}\n{}",
            escaped(&usage_line(sub, &path)),
            filled(sub.long),
            flags(sub)
        );
        if !sub.details.is_empty() {
            text += &preformatted(sub.details);
        }
    }
    text
}

fn flags(command: &Command) -> String {
    visible(command.all_flags()).into_iter().map(flag).collect()
}

fn flag(flag: &Flag) -> String {
    let default = if flag.default.is_empty() {
        String::new()
    } else {
        format!(" (default {})", flag.default)
    };
    tagged(
        &flag.spelling(),
        flag.word,
        &format!("{}{default}", flag.help),
    )
}

fn daemon_section() -> String {
    let flags = daemon_flags().into_iter();
    let flags: String = flags
        .map(|(name, value, help)| tagged(&name, &value, &help))
        .collect();
    format!(".SH DAEMON OPTIONS\n{flags}")
}

/// Returns the flags of `wsw daemon`: name, value and help.
pub(crate) fn daemon_flags() -> Vec<(String, String, String)> {
    let command = <wsw_settings::Args as clap::Args>::augment_args(clap::Command::new("daemon"));
    let shown = command
        .get_arguments()
        .filter(|argument| !argument.is_hide_set());
    shown.map(daemon_flag).collect()
}

fn daemon_flag(argument: &clap::Arg) -> (String, String, String) {
    let long = argument.get_long().unwrap_or_default();
    let name = match argument.get_short() {
        Some(short) => format!("-{short}, --{long}"),
        None => format!("--{long}"),
    };
    let takes_value = argument.get_action().takes_values();
    let value = argument.get_value_names().unwrap_or_default().first();
    let value = value
        .filter(|_| takes_value)
        .map(ToString::to_string)
        .unwrap_or_default();
    let help = argument.get_help().map(ToString::to_string);
    (name, value, help.unwrap_or_default())
}

/// Paragraph with a hanging tag: the flag in bold, its value in italics.
fn tagged(name: &str, value: &str, text: &str) -> String {
    let value = if value.is_empty() {
        String::new()
    } else {
        format!(" \\fI{}\\fR", escaped(value))
    };
    format!(".TP\n\\fB{}\\fR{value}\n{}\n", escaped(name), filled(text))
}

/// Text that the reader's program wraps; line breaks of the source are kept.
fn filled(text: &str) -> String {
    lines(text).join("\n.br\n")
}

/// Text whose lines and columns stay as they are.
fn preformatted(text: &str) -> String {
    format!(".PP\n.nf\n{}\n.fi\n", lines(text.trim_end()).join("\n"))
}

/// Escapes each line. One that begins with a control character gets `\&`, which prints nothing.
fn lines(text: &str) -> Vec<String> {
    let line = |line: &str| {
        let guard = if line.starts_with(['.', '\'']) {
            "\\&"
        } else {
            ""
        };
        format!("{guard}{}", escaped(line))
    };
    text.lines().map(line).collect()
}

/// Replaces backslashes, and hyphens, which would otherwise be printed as a different character that
/// cannot be copied to a shell.
fn escaped(text: &str) -> String {
    text.replace('\\', "\\e").replace('-', "\\-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn contains_commands_flags_and_topics() {
        let page = page();
        for part in [
            ".SS wsw service create [OPTIONS] IMAGE",
            "\\fB\\-\\-replicas\\fR \\fIuint\\fR",
            ".SH DAEMON OPTIONS",
            "\\fB\\-\\-data\\-root\\fR \\fIDIR\\fR",
            ".SH EXIT CODES",
        ] {
            assert!(page.contains(part), "{part}");
        }
    }

    #[test]
    fn control_lines_are_only_known_requests() {
        const REQUESTS: [&str; 10] = [
            ".TH", ".SH", ".SS", ".TP", ".PP", ".br", ".nf", ".fi", ".B", ".BR",
        ];
        for line in page().lines().filter(|line| line.starts_with(['.', '\''])) {
            let request = line.split(' ').next().unwrap_or_default();
            assert!(REQUESTS.contains(&request), "{line}");
        }
    }

    #[test]
    fn escapes_characters_of_roff() {
        assert_eq!(lines(".a\\n -b\n'c"), ["\\&.a\\en \\-b", "\\&'c"]);
    }
}
