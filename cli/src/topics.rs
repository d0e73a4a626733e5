//! `wsw help TOPIC`: pages that belong to no command: labels, files, the environment, exit codes,
//! formats.
//!
//! Owns: the list of topics. Their texts come from the table of labels, or are the code blocks of the
//! manual that begin with "```text wsw help TOPIC".

use crate::label_help;
use wsw_api::labels::Group;

/// Name, summary, and the source of the text.
type Topic = (&'static str, &'static str, Source);

pub enum Source {
    /// One group of labels, or all.
    Labels(Option<Group>),
    Page(&'static str),
}

const CLIENT: Source = Source::Page(include_str!("../../docs/reference/client.md"));

pub const TOPICS: &[Topic] = &[
    ("labels", "Labels that wsw reads", Source::Labels(None)),
    (
        "automation",
        "Service labels: scaling, schedules, order of start",
        Source::Labels(Some(Group::Automation)),
    ),
    (
        "files",
        "Where a node keeps what",
        Source::Page(include_str!("../../docs/operate/daemon.md")),
    ),
    (
        "backup",
        "How to back up and restore a manager",
        Source::Page(include_str!("../../docs/operate/backup.md")),
    ),
    (
        "environment",
        "Variables that client, daemon and guests know",
        CLIENT,
    ),
    ("exit-codes", "What wsw and tasks end with", CLIENT),
    (
        "formats",
        "Templates for --format, conditions for --filter",
        CLIENT,
    ),
];

/// Returns the text of a topic.
pub fn find(name: &str) -> Option<String> {
    let page = match TOPICS.iter().find(|(topic, ..)| *topic == name)?.2 {
        Source::Labels(group) => return Some(label_help::text(group)),
        Source::Page(page) => page,
    };
    let (_, block) = page.split_once(&format!("```text wsw help {name}"))?;
    let (_, text) = block.split_once('\n')?;
    text.split_once("```").map(|(text, _)| text.to_owned())
}

/// Lists the topics for the root's help.
pub fn list() -> String {
    let lines: String = TOPICS
        .iter()
        .map(|(name, about, _)| format!("  {name:<11} {about}\n"))
        .collect();
    format!("\nTopics (wsw help TOPIC):\n{lines}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_fit_a_terminal() {
        for (name, ..) in TOPICS {
            let page = find(name).expect(name);
            let widest = page.lines().map(str::len).max().unwrap_or(0);
            assert!(widest <= 120 && page.ends_with('\n'), "{name}: {widest}");
        }
    }
}
