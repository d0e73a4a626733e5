//! Drawn text of whole screens.

use crate::format::text;
use serde_json::{Value, json};
use wsw_api::exec::Size;
use wsw_engine_types::Decode;

use super::{
    keys::Key,
    layout::{draw, shown_nodes},
    model,
    view::{Pane, View},
};

const fn size(height: u16, width: u16) -> Size {
    Size { height, width }
}

fn drawn(view: &View, size: Size) -> Vec<String> {
    let lines = draw(view, size);
    lines.iter().map(super::line::Line::plain).collect()
}

fn node(id: &str, state: &str, manager: Value) -> Value {
    json!({"ID": id, "Description": {"Hostname": format!("node-{id}")}, "Status": {"State": state},
        "Spec": {"Availability": "active"}, "ManagerStatus": manager})
}

fn task(service: &str, slot: u64, state: &str, second: u8) -> Value {
    json!({"ID": format!("{service}{slot}"), "ServiceID": service, "Slot": slot, "NodeID": "1",
        "DesiredState": "running", "CreatedAt": format!("2026-01-02T03:04:{second:02}Z"),
        "Status": {"State": state}})
}

/// Two nodes, one of them down, and two services, one of them with an update under way.
fn view() -> View {
    let mut view = View {
        host: "unix:///w.sock".into(),
        ..View::default()
    };
    view.cluster.nodes = model::nodes(&Vec::decode(json!([
        node("2", "down", Value::Null),
        node("1", "ready", json!({"Leader": true})),
    ])));
    view.cluster.services = model::services(&Vec::decode(json!([
        {"ID": "w", "Spec": {"Name": "web", "Mode": {"Replicated": {"Replicas": 4}}},
            "ServiceStatus": {"RunningTasks": 3, "DesiredTasks": 4},
            "UpdateStatus": {"State": "updating", "StartedAt": "2026-01-02T03:04:05Z"}},
        {"ID": "a", "Spec": {"Name": "api", "Mode": {"Global": {}}},
            "ServiceStatus": {"RunningTasks": 2, "DesiredTasks": 2}},
    ])));
    view.cluster.set_tasks(model::tasks(&Vec::decode(json!([
        task("w", 3, "starting", 7),
        task("w", 2, "running", 6),
        task("w", 1, "running", 1),
        task("a", 1, "running", 9),
    ]))));
    view.settle();
    view
}

#[test]
fn draws_services_above_nodes_with_tasks() {
    let mut view = view();
    assert_eq!(
        drawn(&view, size(12, 80)),
        [
            "2 nodes (1 not ready)  2 services  5/6 tasks  unix:///w.sock",
            "  SERVICE    TASKS       STATUS",
            "> a api      2/2",
            "  b web      3/4         updating",
            "  NODE  a-z running  A-Z updated  + starting  - stopping  ! failed",
            "> node-1   leader  4     abB+",
            "  node-2   down",
            "",
            "",
            "",
            "",
            "q quit  Tab nodes  l logs  +/- scale  s scale to",
        ]
    );
    for key in [Key::Tab, Key::End, Key::Home, Key::Right] {
        view.press(key);
    }
    assert_eq!(
        drawn(&view, size(12, 80))[4],
        "  NODE  web.1: running",
        "the selected task is described"
    );
}

#[test]
fn sleeping_services_are_marked() {
    let mut view = View::default();
    view.cluster.services = model::services(&Vec::decode(json!([
        {"ID": "w", "Spec": {"Name": "web", "Mode": {"Replicated": {"Replicas": 1}}},
            "ServiceStatus": {"RunningTasks": 0, "DesiredTasks": 0},
            "ScaleStatus": {"Replicas": 0, "Asleep": true}},
    ])));
    view.settle();
    assert_eq!(drawn(&view, size(12, 80))[2], "> a web      0/0 asleep");
}

#[test]
fn draws_what_fits_on_any_size() {
    let mut view = view();
    view.add_event("03:04:05 node update node-2 state=down".into());
    for focus in [Pane::Services, Pane::Nodes] {
        view.focus = focus;
        for height in 1..40 {
            for width in [1, 2, 9, 20, 49, 50, 200] {
                let lines = drawn(&view, size(height, width));
                assert_eq!(lines.len(), usize::from(height));
                let widest = lines.iter().map(|line| text::columns(line)).max();
                assert!(widest <= Some(width.into()), "{width}: {lines:#?}");
            }
        }
    }
    let small = drawn(&view, size(4, 30));
    assert_eq!(small[1..3], ["> node-1   abB+", "  node-2"]);
}

#[test]
fn many_tasks_continue_around_the_selected_one() {
    let mut view = view();
    let tasks: Vec<Value> = (1..=100)
        .map(|slot| task("a", slot, "running", 1))
        .collect();
    view.cluster.nodes.truncate(1);
    view.cluster
        .set_tasks(model::tasks(&Vec::decode(json!(tasks))));
    view.press(Key::Tab);
    view.settle();
    // 18 tasks in a row, and room for 3 of 6 rows.
    let lines = drawn(&view, size(6, 30));
    assert_eq!(lines[2], format!("> node-1   {}", "a".repeat(18)));
    assert_eq!(lines[4], format!("{}{}…", " ".repeat(11), "a".repeat(18)));
    for _ in 0..100 {
        view.press(Key::Right);
    }
    let lines = drawn(&view, size(6, 30));
    assert_eq!(lines[1], "  NODE  api.100: running");
    assert_eq!(lines[4], format!("{}{}…", " ".repeat(11), "a".repeat(10)));
}

#[test]
fn only_nodes_on_the_screen_are_requested() {
    let mut view = View::default();
    let nodes: Vec<Value> = (0..1000)
        .map(|number| node(&number.to_string(), "ready", Value::Null))
        .collect();
    view.cluster.nodes = model::nodes(&Vec::decode(json!(nodes)));
    view.settle();
    view.press(Key::Tab);
    let first = shown_nodes(&view, size(24, 80));
    assert!(first.len() < 24 && first[..2] == ["0", "1"], "{first:?}");
    view.press(Key::End);
    let last = shown_nodes(&view, size(24, 80));
    assert_eq!(
        (last.len(), last.last()),
        (first.len(), Some(&"999".into()))
    );
    let lines = drawn(&view, size(24, 80));
    assert!(lines.iter().any(|line| line == "> node-999"));
}

#[test]
fn names_cannot_control_the_terminal() {
    let mut view = view();
    let hostile = "\x1b]0;x\x07\u{9b}2J";
    view.cluster.services[0].name = hostile.into();
    view.cluster.services[1].update = hostile.into();
    view.cluster.nodes[0].name = hostile.into();
    view.cluster.nodes[0].note = hostile.into();
    view.problem = hostile.into();
    view.add_event(hostile.into());
    let check = |view: &View| {
        for line in drawn(view, size(30, 100)) {
            assert!(!line.contains(char::is_control), "{line:?}");
        }
    };
    check(&view);
    view.notice = hostile.into();
    check(&view);
    view.press(Key::Enter);
    view.add_log_line(hostile.into());
    check(&view);
    assert!(drawn(&view, size(30, 100))[1].contains("?]0;x?"));
}

#[test]
fn logs_are_wrapped_and_scrolled() {
    let mut view = view();
    view.press(Key::Enter);
    for line in ["zero", "one", "abcdefghijkl"] {
        view.add_log_line(line.into());
    }
    assert_eq!(
        drawn(&view, size(5, 10)),
        ["Log of api", "one", "abcdefghij", "kl", "q back  U…"]
    );
    view.press(Key::Up);
    assert_eq!(drawn(&view, size(5, 10))[1..4], ["zero", "one", ""]);
}
