//! Tests of the events that clients get.

use super::*;
use crate::filters::Filters;
use std::collections::BTreeMap;
use wsw_api::event::{Action, Event, Kind, TaskEvent, What};
use wsw_api::time::SECOND;
use wsw_api::{NodeId, ServiceId, TaskId, Time};

fn died() -> Event {
    let what = What::Exited {
        code: 137,
        ran_for: 3 * SECOND,
    };
    let (task, service, node) = (
        TaskId::from_bytes([1; 16]),
        ServiceId::from_bytes([2; 16]),
        NodeId::from_bytes([3; 16]),
    );
    let mut event = of_task(&TaskEvent {
        at: Time(5 * SECOND),
        task,
        service,
        slot: 2,
        node,
        template: None,
        what,
    });
    event
        .attributes
        .insert("image".into(), "reg:5000/app:v1@sha256:aa".into());
    event.attributes.insert("name".into(), "web.2.x".into());
    event
}

#[test]
fn converts_a_task_exit_to_a_die_event() {
    let line = serde_json::to_value(write(&died())).unwrap();
    assert_eq!(
        (&line["Type"], &line["Action"], &line["scope"]),
        (&"container".into(), &"die".into(), &"local".into())
    );
    let attributes = &line["Actor"]["Attributes"];
    assert_eq!(
        (&attributes["exitCode"], &attributes["execDuration"]),
        (&"137".into(), &"3".into())
    );
    assert!(
        attributes["com.docker.swarm.service.id"].is_string()
            && line["from"] == "reg:5000/app:v1@sha256:aa"
    );
}

#[test]
fn events_on_one_node_have_local_scope() {
    let of = |action, driver| {
        let network = ("abc", "app", driver);
        let event = of_network(Time(0), action, network, TaskId::default());
        serde_json::to_value(write(&event)).unwrap()
    };
    let event = of(Action::Connect, "overlay");
    assert_eq!(event["scope"], "local");
    assert_eq!(event["Action"], "connect");
    assert_eq!(event["Actor"]["Attributes"]["name"], "app");
    assert_eq!(of(Action::Create, "bridge")["scope"], "local");
    assert_eq!(of(Action::Create, "overlay")["scope"], "swarm");
    let pruned = of_prune(Time(0), Kind::Network, 0);
    assert_eq!(
        serde_json::to_value(write(&pruned)).unwrap()["scope"],
        "local"
    );
}

#[test]
fn filters_events_like_moby() {
    let wants = |json: &str| matches(&died(), &Filters::parse(Some(json), FILTERS).unwrap());
    for yes in [
        "{}",
        r#"{"type":["container"],"event":["die","start"]}"#,
        r#"{"container":["web.2"]}"#,
        r#"{"service":["web"]}"#,
        r#"{"image":["reg:5000/app"]}"#,
        r#"{"label":["exitCode=137"],"scope":["local"]}"#,
    ] {
        assert!(wants(yes), "{yes}");
    }
    for no in [
        r#"{"type":["image"]}"#,
        r#"{"event":["di"]}"#,
        r#"{"container":["eb"]}"#,
        r#"{"image":["reg:5000/ap"]}"#,
        r#"{"scope":["swarm"]}"#,
    ] {
        assert!(!wants(no), "{no}");
    }
    let image = of_image(Time(0), Action::Pull, "app:v1", None, BTreeMap::new());
    assert!(matches(
        &image,
        &Filters::parse(Some(r#"{"image":["app"]}"#), FILTERS).unwrap()
    ));
}

#[test]
fn commits_name_their_image() {
    let mut event = TaskEvent {
        at: Time(0),
        task: TaskId::from_bytes([1; 16]),
        service: ServiceId::from_bytes([2; 16]),
        slot: 1,
        node: NodeId::from_bytes([3; 16]),
        template: None,
        what: What::Committed {
            image: "sha256:aa".into(),
            name: "app:1".into(),
            comment: "note".into(),
        },
    };
    let line = serde_json::to_value(write(&of_task(&event))).unwrap();
    let attributes = &line["Actor"]["Attributes"];
    let named = ["comment", "imageID", "imageRef"].map(|name| attributes[name].as_str());
    assert_eq!(named, [Some("note"), Some("sha256:aa"), Some("app:1")]);
    assert_eq!(line["Action"], "commit");
    event.what = What::Exported;
    assert_eq!(write(&of_task(&event)).action.as_deref(), Some("export"));
}

#[test]
fn names_images_in_events_like_moby() {
    let named = |action, id: &str, tag| {
        of_image(Time(0), action, id, tag, BTreeMap::new()).attributes["name"].clone()
    };
    assert_eq!(named(Action::Pull, "reg:5000/app:v1", None), "reg:5000/app");
    assert_eq!(
        (
            named(Action::Load, "sha256:aa", None),
            named(Action::Tag, "sha256:aa", Some("app"))
        ),
        ("sha256:aa".into(), "app:latest".into())
    );
}
