//! Converts networks, volumes, secrets and configs of a Compose file to the canonical form.

use serde_json::{Map, Value, json};

use super::{
    Context,
    fields::{self, given, put},
};

type Read = fn(&str, &Value, &str, &Context) -> Result<Value, String>;

pub const SECTIONS: [(&str, Read); 4] = [
    ("networks", network),
    ("volumes", volume),
    ("secrets", secret),
    ("configs", config),
];

/// Minor version of the file format from which on networks, secrets and configs have a `name`.
const NAMED_SINCE: u64 = 5;
const VOLUMES_NAMED_SINCE: u64 = 4;

/// Keys that name the source of a secret's or config's content; a definition has one of them.
/// docker's stacks have `file` only.
const SOURCES: [&str; 3] = ["file", "environment", "content"];

fn is_at_least(version: &str, minor: u64) -> bool {
    version
        .strip_prefix("3.")
        .and_then(|text| text.parse::<u64>().ok())
        .is_some_and(|found| found >= minor)
}

fn network(name: &str, network: &Value, version: &str, context: &Context) -> Result<Value, String> {
    let mut map = common(network);
    for key in ["internal", "attachable"] {
        put(&mut map, key, network[key].clone());
    }
    let mut ipam = Map::new();
    put(&mut ipam, "driver", network["ipam"]["driver"].clone());
    put(&mut ipam, "config", network["ipam"]["config"].clone());
    put(&mut map, "ipam", ipam.into());
    name_external(
        "network",
        name,
        &mut map,
        network,
        is_at_least(version, NAMED_SINCE),
        context,
    )?;
    Ok(map.into())
}

fn volume(name: &str, volume: &Value, version: &str, context: &Context) -> Result<Value, String> {
    let mut map = common(volume);
    if is_external(volume) {
        for key in ["driver", "driver_opts", "labels"] {
            if map.contains_key(key) {
                return Err(format!(
                    "conflicting parameters \"external\" and {key:?} specified for volume {name:?}"
                ));
            }
        }
    }
    name_external(
        "volume",
        name,
        &mut map,
        volume,
        is_at_least(version, VOLUMES_NAMED_SINCE),
        context,
    )?;
    Ok(map.into())
}

fn secret(name: &str, secret: &Value, version: &str, context: &Context) -> Result<Value, String> {
    file_object("secret", name, secret, version, context)
}

fn config(name: &str, config: &Value, version: &str, context: &Context) -> Result<Value, String> {
    file_object("config", name, config, version, context)
}

fn file_object(
    kind: &str,
    name: &str,
    object: &Value,
    version: &str,
    context: &Context,
) -> Result<Value, String> {
    let mut map = common(object);
    for key in ["file", "environment", "template_driver"] {
        put(&mut map, key, object[key].clone());
    }
    // An empty text is content too.
    if let Some(content) = given(object, "content") {
        map.insert("content".into(), content.clone());
    }
    let sources: Vec<&str> = SOURCES
        .into_iter()
        .filter(|key| map.contains_key(*key))
        .collect();
    if is_external(object) {
        name_external(
            kind,
            name,
            &mut map,
            object,
            is_at_least(version, NAMED_SINCE),
            context,
        )?;
    } else if map.contains_key("driver") {
        if let Some(source) = sources.first() {
            return Err(format!(
                "{kind} {name}: {kind}.driver and {kind}.{source} conflict; only use {kind}.driver"
            ));
        }
    } else if let [first, second, ..] = sources.as_slice() {
        return Err(format!(
            "{kind} {name}: {kind}.{first} and {kind}.{second} conflict; only use one of them"
        ));
    } else if sources.is_empty() || sources == ["file"] {
        let path = context.absolute(map.get("file").and_then(Value::as_str).unwrap_or_default());
        map.insert("file".into(), path.into());
    }
    Ok(map.into())
}

/// Converts the fields that all types have in common.
fn common(object: &Value) -> Map<String, Value> {
    let mut map = Map::new();
    for key in ["name", "driver"] {
        put(&mut map, key, object[key].clone());
    }
    put(
        &mut map,
        "driver_opts",
        fields::mapping(&object["driver_opts"]),
    );
    put(&mut map, "labels", fields::mapping(&object["labels"]));
    map.extend(
        object
            .as_object()
            .into_iter()
            .flatten()
            .filter(|(key, _)| key.starts_with("x-"))
            .map(|(key, value)| (key.clone(), value.clone())),
    );
    map
}

fn is_external(object: &Value) -> bool {
    given(object, "external")
        .is_some_and(|external| external.is_object() || *external == Value::Bool(true))
}

/// Sets the name of an external object: its `name`, the deprecated `external: {name: …}`, or its
/// key.
fn name_external(
    kind: &str,
    name: &str,
    map: &mut Map<String, Value>,
    object: &Value,
    is_old: bool,
    context: &Context,
) -> Result<(), String> {
    if !is_external(object) {
        return Ok(());
    }
    map.insert("external".into(), true.into());
    let old = object["external"]["name"].as_str().unwrap_or_default();
    match (old, map.contains_key("name")) {
        ("", true) => {}
        ("", false) => drop(map.insert("name".into(), json!(name))),
        (_, true) => {
            return Err(format!(
                "{kind} {name}: {kind}.external.name and {kind}.name conflict; only use {kind}.name"
            ));
        }
        (old, false) => {
            if is_old {
                context.warn(format!(
                    "{kind} {name}: {kind}.external.name is deprecated in favor of {kind}.name"
                ));
            }
            map.insert("name".into(), json!(old));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::{cell::RefCell, collections::BTreeMap};

    use super::*;

    fn canonical(object: Value) -> Result<Value, String> {
        let context = Context {
            directory: "/stack".into(),
            env: BTreeMap::new(),
            warnings: RefCell::default(),
        };
        config("page", &object, "3.8", &context)
    }

    #[test]
    fn content_has_one_source() {
        assert_eq!(
            canonical(json!({"file": "./a"})),
            Ok(json!({"file": "/stack/a"}))
        );
        for source in [json!({"environment": "PAGE"}), json!({"content": ""})] {
            assert_eq!(canonical(source.clone()), Ok(source));
        }
        assert_eq!(
            canonical(json!({"file": "a", "content": "b"})).unwrap_err(),
            "config page: config.file and config.content conflict; only use one of them"
        );
        assert_eq!(
            canonical(json!({"driver": "a", "environment": "B"})).unwrap_err(),
            "config page: config.driver and config.environment conflict; only use config.driver"
        );
    }
}
