//! Tests of the configuration and settings of plugins.

use super::*;

const CONFIG: &str = r#"{
    "Interface": {"Socket": "p.sock", "Types": ["docker.volumedriver/1.0"]},
    "Entrypoint": ["p"], "Network": {"Type": "host"},
    "Args": {"Name": "args", "Settable": ["value"]},
    "Env": [{"Name": "A", "Value": "0", "Settable": ["value"]}, {"Name": "B", "Value": "1"}],
    "Mounts": [{"Name": "state", "Source": "/a", "Destination": "/b", "Type": "bind", "Settable": ["source"]}],
    "Linux": {"Capabilities": ["CAP_SYS_ADMIN"], "Devices": [{"Path": "/dev/fuse"}]}
}"#;

fn plugin() -> Plugin {
    Plugin::new(
        "0".into(),
        "p:latest".into(),
        String::new(),
        serde_json::from_str(CONFIG).unwrap(),
    )
}

#[test]
fn privileges_are_what_reaches_the_node() {
    let all = plugin().config.privileges().into_iter();
    let shown: Vec<_> = all
        .map(|own| format!("{}: {}", own.name, own.value.join(" ")))
        .collect();
    assert_eq!(
        shown,
        [
            "network: host",
            "mount: /a",
            "device: /dev/fuse",
            "capabilities: CAP_SYS_ADMIN"
        ]
    );
}

#[test]
fn settings_reach_the_container() {
    let mut plugin = plugin();
    for argument in ["A=x=y", "state.source=/c", "args=-v -w"] {
        plugin.set(argument).unwrap();
    }
    let container = plugin.container("image", "/s", "/p").spec.container;
    assert_eq!(
        (container.env.join(" "), container.args.join(",")),
        ("A=x=y B=1".into(), "-v,-w".into())
    );
    assert_eq!(container.mounts.last().unwrap().source, "/c");
    for (argument, error) in [
        ("B=2", r#""B" is not settable"#),
        (
            "state.destination=/d",
            r#""state.destination" is not settable"#,
        ),
        (
            "C=2",
            r#"setting "C" not found in the plugin configuration"#,
        ),
    ] {
        assert_eq!(plugin.set(argument).unwrap_err().message, error);
    }
}

#[test]
fn other_kinds_are_refused_by_name() {
    let mut config = plugin().config;
    assert_eq!(config.check(), Ok(()));
    config.interface.types = vec!["docker.logdriver/1.0".into()];
    assert!(
        config
            .check()
            .unwrap_err()
            .message
            .contains("not [docker.logdriver/1.0]")
    );
}
