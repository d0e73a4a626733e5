//! `wsw help TOPIC`: pages that belong to no command: labels, files, the environment, exit codes,
//! formats.
//!
//! Owns: the list of topics. Their texts are part of the manual: the code blocks that begin with
//! "```text wsw help TOPIC".

/// Name, summary, page of the manual.
type Topic = (&'static str, &'static str, &'static str);

const AUTOMATION: &str = include_str!("../../docs/guides/scaling.md");
const BACKUP: &str = include_str!("../../docs/operate/backup.md");
const COMMAND_LINE: &str = include_str!("../../docs/reference/client.md");
const DAEMON: &str = include_str!("../../docs/operate/daemon.md");
const WASM: &str = include_str!("../../docs/wasm/permissions.md");

pub const TOPICS: &[Topic] = &[
    ("labels", "Container labels that wsw reads", WASM),
    (
        "automation",
        "Service labels: scaling, schedules, order of start",
        AUTOMATION,
    ),
    ("files", "Where a node keeps what", DAEMON),
    ("backup", "How to back up and restore a manager", BACKUP),
    (
        "environment",
        "Variables that client, daemon and guests know",
        COMMAND_LINE,
    ),
    ("exit-codes", "What wsw and tasks end with", COMMAND_LINE),
    (
        "formats",
        "Templates for --format, conditions for --filter",
        COMMAND_LINE,
    ),
];

/// Returns the text of a topic.
pub fn find(name: &str) -> Option<&'static str> {
    let (.., page) = TOPICS.iter().find(|(topic, ..)| *topic == name)?;
    let (_, block) = page.split_once(&format!("```text wsw help {name}"))?;
    let (_, text) = block.split_once('\n')?;
    text.split_once("```").map(|(text, _)| text)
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
    use std::collections::BTreeSet;

    use super::*;
    use wsw_api::{automation, labels};

    /// Labels that a topic describes.
    fn described(topic: &str) -> Vec<&'static str> {
        let lines = find(topic).unwrap().lines();
        lines
            .filter(|line| line.starts_with("  wsw."))
            .filter_map(|line| line.split_whitespace().next())
            .collect()
    }

    #[test]
    fn automation_page_is_complete() {
        let all = BTreeSet::from(automation::LABELS);
        assert_eq!(BTreeSet::from_iter(described("automation")), all);
    }

    #[test]
    fn labels_page_is_complete() {
        let named = [
            labels::ALLOW_OUTBOUND,
            labels::LOOPBACK,
            labels::MAX_INSTANCES,
            labels::QUEUE,
            labels::REQUEST_TIMEOUT,
            labels::REUSE,
            labels::KEYVALUE,
            labels::SQLITE,
            labels::BLOBSTORE,
            labels::TRUSTED_PROXIES,
            labels::GROUP,
            labels::RUNTIME,
            labels::PROXY_PROTOCOL,
        ];
        assert_eq!(described("labels"), named);
    }

    #[test]
    fn pages_fit_a_terminal() {
        for (name, ..) in TOPICS {
            let page = find(name).expect(name);
            let widest = page.lines().map(str::len).max().unwrap_or(0);
            assert!(widest <= 120 && page.ends_with('\n'), "{name}: {widest}");
        }
    }
}
