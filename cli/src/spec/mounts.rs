//! Parses `--mount` and `--network` (comma-separated `key=value` lists) into parts of a
//! service's spec.

use wsw_engine_types::{
    Map,
    mount::{BindOptions, ImageOptions, Mount, VolumeOptions},
    network::Attachment,
};

use super::ports::is_long;
use crate::{
    args::values,
    request::{part, set},
};

pub fn check(value: &str) -> Result<(), String> {
    parse(value).map(drop)
}

pub fn check_network(value: &str) -> Result<(), String> {
    network(value).map(drop)
}

fn boolean(key: &str, value: Option<&str>) -> Result<bool, String> {
    value.map_or(Ok(true), |value| {
        values::parse_bool(value).map_err(|_| format!("invalid value for {key}: {value}"))
    })
}

/// Parses one `--mount`.
pub fn parse(text: &str) -> Result<Mount, String> {
    let mut mount = Mount {
        kind: Some("volume".into()),
        ..Default::default()
    };
    for field in values::split_csv(text)? {
        let (key, value) = field
            .split_once('=')
            .map_or((field.as_str(), None), |(key, value)| (key, Some(value)));
        let key = key.to_lowercase();
        let bare = ["readonly", "ro", "volume-nocopy", "bind-nonrecursive"].contains(&key.as_str());
        if value.is_none() && !bare {
            return Err(format!("invalid field '{field}' must be a key=value pair"));
        }
        mount_field(&mut mount, &key, value, &field)?;
    }
    let kind = mount.kind.clone().unwrap_or_default();
    if kind.is_empty() {
        return Err("type is required".into());
    }
    if mount.target.as_deref().unwrap_or_default().is_empty() {
        return Err("target is required".into());
    }
    for (has_options, of) in [
        (mount.volume.is_some(), "volume"),
        (mount.image.is_some(), "image"),
        (mount.bind.is_some(), "bind"),
        (mount.tmpfs.is_some(), "tmpfs"),
    ] {
        if has_options && kind != of {
            return Err(format!(
                "cannot mix '{of}-*' options with mount type '{kind}'"
            ));
        }
    }
    check_recursion(&mount)?;
    Ok(mount)
}

fn mount_field(
    mount: &mut Mount,
    key: &str,
    value: Option<&str>,
    field: &str,
) -> Result<(), String> {
    let text = value.unwrap_or_default();
    let wrong = || format!("invalid value for {key}: {text}");
    match key {
        "type" => mount.kind = Some(text.to_lowercase()),
        "source" | "src" => mount.source = Some(absolute(text)),
        "target" | "dst" | "destination" => mount.target = Some(text.to_owned()),
        "readonly" | "ro" => {
            if boolean(key, value)? {
                mount.read_only = Some(true);
            }
        }
        "consistency" => mount.consistency = Some(text.to_lowercase()),
        "bind-propagation" => bind(mount).propagation = Some(text.to_lowercase()),
        "bind-nonrecursive" => bind(mount).non_recursive = Some(boolean(key, value)?),
        "bind-recursive" => match text {
            "enabled" => {}
            "disabled" => bind(mount).non_recursive = Some(true),
            "writable" => bind(mount).read_only_non_recursive = Some(true),
            "readonly" => bind(mount).read_only_force_recursive = Some(true),
            _ => {
                return Err(format!(
                    "{} (must be \"enabled\", \"disabled\", \"writable\", or \"readonly\")",
                    wrong()
                ));
            }
        },
        "volume-subpath" => volume(mount).subpath = Some(text.to_owned()),
        "volume-nocopy" => volume(mount).no_copy = Some(boolean(key, value)?),
        "volume-label" => pair(&mut volume(mount).labels, text),
        "volume-driver" => {
            let driver = volume(mount).driver.get_or_insert_default();
            driver.name = Some(text.to_owned());
        }
        "volume-opt" => {
            let driver = volume(mount).driver.get_or_insert_default();
            pair(&mut driver.options, text);
        }
        "image-subpath" => {
            let options = ImageOptions {
                subpath: Some(text.to_owned()),
            };
            mount.image = Some(part(&options));
        }
        "tmpfs-size" => {
            let size = values::parse_bytes(text).map_err(|_| wrong())?;
            mount.tmpfs.get_or_insert_default().size = Some(size);
        }
        "tmpfs-mode" => {
            let mode = u32::from_str_radix(text, 8).map_err(|_| wrong())?;
            mount.tmpfs.get_or_insert_default().mode = Some(mode);
        }
        _ => return Err(format!("unexpected key '{key}' in '{field}'")),
    }
    Ok(())
}

fn bind(mount: &mut Mount) -> &mut BindOptions {
    mount.bind.get_or_insert_default()
}

/// Options of a volume; docker sends them with a driver, an empty one included.
fn volume(mount: &mut Mount) -> &mut VolumeOptions {
    mount.volume.get_or_insert_with(|| VolumeOptions {
        driver: Some(Default::default()),
        ..Default::default()
    })
}

fn pair(map: &mut Option<Map>, text: &str) {
    let (key, value) = text.split_once('=').unwrap_or((text, ""));
    if !key.is_empty() {
        let map = map.get_or_insert_default();
        map.insert(key.to_owned(), value.to_owned());
    }
}

fn check_recursion(mount: &Mount) -> Result<(), String> {
    let Some(options) = &mount.bind else {
        return Ok(());
    };
    let read_only = mount.read_only == Some(true);
    let refused = |mode: &str, needs: &str| {
        Err(format!(
            "option 'bind-recursive={mode}' requires '{needs}' to be specified in conjunction"
        ))
    };
    if options.read_only_non_recursive == Some(true) && !read_only {
        return refused("writable", "readonly");
    }
    if options.read_only_force_recursive == Some(true) {
        if !read_only {
            return refused("readonly", "readonly");
        }
        if options.propagation.as_deref() != Some("rprivate") {
            return refused("readonly", "bind-propagation=rprivate");
        }
    }
    Ok(())
}

fn absolute(path: &str) -> String {
    if !path.starts_with('.') {
        return path.to_owned();
    }
    std::path::absolute(path).map_or_else(
        |_| path.to_owned(),
        |path| {
            path.components()
                .collect::<std::path::PathBuf>()
                .display()
                .to_string()
        },
    )
}

/// Parses one `--network`; its target is still a name.
pub fn network(text: &str) -> Result<Attachment, String> {
    if !is_long(text) {
        return Ok(Attachment {
            target: Some(text.to_owned()),
            ..Default::default()
        });
    }
    let mut target = String::new();
    let mut aliases: Vec<String> = Vec::new();
    let mut options = Map::new();
    for field in values::split_csv(text)? {
        let lower = field.to_lowercase();
        let Some((key, value)) = lower.split_once('=').filter(|(key, _)| !key.is_empty()) else {
            return Err(format!("invalid field {field}"));
        };
        match (key.trim(), value.trim()) {
            ("name", value) => target = value.to_owned(),
            ("alias", value) => aliases.push(value.to_owned()),
            ("driver-opt", value) => {
                let (key, value) = value
                    .split_once('=')
                    .filter(|(key, _)| !key.is_empty())
                    .ok_or("invalid key value pair format in driver options")?;
                options.insert(key.trim().to_owned(), value.trim().to_owned());
            }
            // Addresses belong to containers: docker accepts them here and drops them.
            ("ip" | "ip6" | "mac-address" | "link-local-ip", _) => {}
            ("gw-priority", value) => {
                value
                    .parse::<i64>()
                    .map_err(|_| format!("invalid gw-priority ({value}): invalid syntax"))?;
            }
            (key, _) => return Err(format!("invalid field key {key}")),
        }
    }
    if target.is_empty() {
        return Err("network name/id is not specified".into());
    }
    Ok(Attachment {
        target: Some(target),
        aliases: set(aliases),
        options: set(options),
    })
}

#[cfg(test)]
mod unit {
    use serde_json::json;

    use super::*;

    #[test]
    fn parses_and_refuses_mounts_like_docker() {
        assert_eq!(
            part(&parse("type=bind,source=/a,target=/b,ro").unwrap()),
            json!({"Type": "bind", "Source": "/a", "Target": "/b", "ReadOnly": true})
        );
        assert_eq!(
            part(&parse("source=v,target=/b,volume-label=a=1,volume-nocopy").unwrap()),
            json!({"Type": "volume", "Source": "v", "Target": "/b", "VolumeOptions": {"NoCopy": true, "Labels": {"a": "1"}, "DriverConfig": {}}})
        );
        assert_eq!(
            parse("x").unwrap_err(),
            "invalid field 'x' must be a key=value pair"
        );
        assert_eq!(parse("source=a").unwrap_err(), "target is required");
        assert_eq!(
            parse("type=bind,target=/b,tmpfs-size=1m").unwrap_err(),
            "cannot mix 'tmpfs-*' options with mount type 'bind'"
        );
    }

    #[test]
    fn parses_networks() {
        assert_eq!(
            part(&network("name=n,alias=a").unwrap()),
            json!({"Target": "n", "Aliases": ["a"]})
        );
    }
}
