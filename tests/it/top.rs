//! `wsw top` on a terminal: the swarm's view with its keys, and the terminal afterwards.

use crate::harness::{Node, WSW, guest, on_a_terminal};
use crate::oci_attach::AttachClient;
use std::path::Path;

/// Sequence that leaves the alternate screen.
const LEAVE: &str = "\x1b[?1049l";

#[test]
fn top_scales_shows_logs_and_restores_terminal() {
    let node = Node::swarm();
    let guest = guest("tick").display().to_string();
    node.wsw(&["service", "create", "-q", "--name", "tick", &guest])
        .ok();

    let mut command = on_a_terminal(&node, Path::new(*WSW), &["top"]);
    command.env("TERM", "xterm").env("NO_COLOR", "1");
    let mut top = AttachClient::of(&mut command);
    top.shows("1/1 tasks");
    top.shows("a tick ");
    top.types(b"+");
    top.shows("Scale tick to 2");
    top.types(b"\r");
    top.shows("tick scaled to 2");
    top.shows("2/2 tasks");
    top.shows(" service update tick replicas=2");
    // The log of the first task.
    top.types(b"\t");
    top.shows("tick.1: running");
    top.types(b"l");
    top.shows("Log of tick.1");
    top.shows("tick 1");
    // Suspending has no effect without a shell that could continue the program, but it gives the
    // terminal back for a moment.
    top.types(b"q\x1aq");
    let (out, code) = top.ends();
    assert_eq!(code, 0, "{out}");
    assert_eq!(out.matches(LEAVE).count(), 2, "{out}");
    assert!(out.trim_end().ends_with(LEAVE), "{out}");
    let has_colours = ["\x1b[32m", "\x1b[33m"]
        .iter()
        .any(|code| out.contains(code));
    assert!(!has_colours, "{out}");
}

#[test]
fn top_without_terminal_names_the_reason() {
    let node = Node::start();
    let refused = node.wsw(&["top"]).failed();
    assert!(refused.contains("needs a terminal"), "{refused}");
}
