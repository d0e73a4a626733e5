//! Client programs on a terminal of their own.

use super::node::Node;
use super::wait::WAIT_TIMEOUT;
use std::path::Path;
use std::process::{Command, Stdio};

/// Command that runs a client on a terminal with 33 rows and 99 columns, for at most [`WAIT_TIMEOUT`]. Its
/// standard input and output are piped.
pub fn on_a_terminal(node: &Node, client: &Path, words: &[&str]) -> Command {
    let words: Vec<String> = words.iter().map(|word| format!("'{word}'")).collect();
    let line = format!(
        "stty rows 33 cols 99; exec '{}' -H '{}' {}",
        client.display(),
        node.host(),
        words.join(" ")
    );
    let limit = WAIT_TIMEOUT.as_secs().to_string();
    let mut command = Command::new("timeout");
    command
        .args([&limit, "script", "-q", "-e", "-c", &line, "/dev/null"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    command
}
