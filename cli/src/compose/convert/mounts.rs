//! Converts the volumes of a service to mounts of its tasks.

use serde_json::Value;
use wsw_engine_types::{
    Driver,
    mount::{BindOptions, Mount, TmpfsOptions, VolumeOptions},
};

use super::{Namespace, field};
use crate::request::set;

/// Options that belong to one type of mount, with docker's error text for those of another type.
const PARTS: [(&str, &str, &str); 3] = [
    ("bind", "bind", "bind options"),
    ("volume", "volume", "volume options"),
    ("tmpfs", "tmpfs", "tmpfs options"),
];

pub fn all(volumes: &Value, stack: &Value, namespace: Namespace<'_>) -> Result<Vec<Mount>, String> {
    volumes
        .as_array()
        .into_iter()
        .flatten()
        .map(|volume| mount(volume, stack, namespace))
        .collect()
}

fn mount(volume: &Value, stack: &Value, namespace: Namespace<'_>) -> Result<Mount, String> {
    let kind = volume["type"].as_str().unwrap_or("volume");
    let source = volume["source"].as_str().unwrap_or_default();
    let own: &[&str] = match kind {
        "volume" => &["volume"],
        "bind" | "npipe" => &["bind"],
        "tmpfs" => &["tmpfs"],
        "cluster" | "image" => &[],
        _ => return Err("volume type must be volume, bind, tmpfs, npipe, or cluster".into()),
    };
    if source.is_empty() && !["volume", "tmpfs"].contains(&kind) {
        return Err(format!("invalid {kind} source, source cannot be empty"));
    }
    if kind == "tmpfs" && !source.is_empty() {
        return Err("invalid tmpfs source, source must be empty".into());
    }
    if let Some((_, _, words)) = PARTS
        .iter()
        .find(|(part, ..)| volume.get(part).is_some() && !own.contains(part))
    {
        return Err(format!("{words} are incompatible with type {kind}"));
    }
    let mut mount = Mount {
        kind: Some(kind.to_owned()),
        target: Some(volume["target"].as_str().unwrap_or_default().to_owned()),
        source: set(source.to_owned()),
        read_only: field(&volume["read_only"])?,
        consistency: field(&volume["consistency"])?,
        ..Default::default()
    };
    match kind {
        "volume" if !source.is_empty() => named(&mut mount, volume, source, stack, namespace)?,
        "bind" | "npipe" if volume["bind"].is_object() => {
            let recursive = &volume["bind"]["recursive"];
            mount.bind = Some(BindOptions {
                propagation: field(&volume["bind"]["propagation"])?,
                create_mountpoint: field(&volume["bind"]["create_host_path"])?,
                non_recursive: set(recursive == "disabled"),
                read_only_non_recursive: set(recursive == "writable"),
                read_only_force_recursive: set(recursive == "readonly"),
            });
        }
        "tmpfs" if volume["tmpfs"].is_object() => {
            mount.tmpfs = Some(TmpfsOptions {
                size: field(&volume["tmpfs"]["size"])?,
                mode: field(&volume["tmpfs"]["mode"])?,
                ..Default::default()
            });
        }
        _ => {}
    }
    Ok(mount)
}

/// Completes the mount of a volume that the stack defines.
fn named(
    mount: &mut Mount,
    volume: &Value,
    source: &str,
    stack: &Value,
    namespace: Namespace<'_>,
) -> Result<(), String> {
    let object = stack
        .get(source)
        .ok_or_else(|| format!("undefined volume {source:?}"))?;
    mount.source = Some(namespace.object(source, object));
    let mut options = VolumeOptions {
        no_copy: field(&volume["volume"]["nocopy"])?,
        subpath: field(&volume["volume"]["subpath"])?,
        ..Default::default()
    };
    if object["external"] != Value::Bool(true) {
        options.labels = Some(namespace.labels(&object["labels"]));
        if object.get("driver").is_some() || object.get("driver_opts").is_some() {
            options.driver = Some(Driver {
                name: Some(object["driver"].as_str().unwrap_or_default().to_owned()),
                options: field(&object["driver_opts"])?,
            });
        }
    }
    mount.volume = Some(options);
    Ok(())
}
