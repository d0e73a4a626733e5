//! Short forms of the Compose specification. Each function returns the long form, and leaves anything
//! else to the check of that.

use serde_json::{Map, Value, json};

use super::{entries, forms::Origin, items, texts};
use crate::compose::{ports, scalar, volume};

/// Key that marks a bind mount of a file of the client: its source was written as a relative path. Its value
/// is true, or `~` for a path from the home directory.
pub const IS_RELATIVE: &str = "x-relative";

type Long = Result<Value, String>;

/// Puts a text into a mapping.
fn under(key: &str, value: Value) -> Long {
    Ok(if value.is_string() {
        json!({key: value})
    } else {
        value
    })
}

pub(super) fn path(value: Value, _: &Origin<'_>) -> Long {
    under("path", value)
}

pub(super) fn source(value: Value, _: &Origin<'_>) -> Long {
    under("source", value)
}

pub(super) fn extends(value: Value, _: &Origin<'_>) -> Long {
    under("service", value)
}

pub(super) fn build(value: Value, _: &Origin<'_>) -> Long {
    under("context", value)
}

pub(super) fn context(value: Value, origin: &Origin<'_>) -> Long {
    let local = value
        .as_str()
        .filter(|it| !crate::image::build::is_remote(it));
    Ok(local.map(|it| origin.resolve(it).into()).unwrap_or(value))
}

/// Resolves the directories among the further contexts of a build.
pub(super) fn contexts(value: Value, origin: &Origin<'_>) -> Long {
    let mut all = super::forms::Form::Pairs.normalize(value, "", origin)?;
    for place in all.as_object_mut().into_iter().flat_map(Map::values_mut) {
        if place
            .as_str()
            .is_some_and(|it| !it.contains("://") && !it.starts_with("service:"))
        {
            *place = context(place.take(), origin)?;
        }
    }
    Ok(all)
}

pub(super) fn test(value: Value, _: &Origin<'_>) -> Long {
    Ok(if value.is_string() {
        json!(["CMD-SHELL", value])
    } else {
        value
    })
}

pub(super) fn count(value: Value, _: &Origin<'_>) -> Long {
    Ok(if value == "all" { json!(-1) } else { value })
}

pub(super) fn gpus(value: Value, _: &Origin<'_>) -> Long {
    Ok(if value == "all" {
        json!([{"count": -1}])
    } else {
        value
    })
}

/// Permissions as an octal text. YAML has read the digits of a number already.
pub(super) fn mode(value: Value, _: &Origin<'_>) -> Long {
    let octal = |text: &str| u64::from_str_radix(text.trim_start_matches("0o"), 8).ok();
    let mode = value.as_str().map_or(value.as_u64(), octal);
    Ok(format!("0{:o}", mode.ok_or("must be an octal number such as 0440")?).into())
}

pub(super) fn ulimit(value: Value, _: &Origin<'_>) -> Long {
    let number = |value: &Value| scalar::text(value).parse::<i64>().ok();
    let both = || Some(json!({"soft": number(&value["soft"])?, "hard": number(&value["hard"])?}));
    let found = number(&value).map(Value::from).or_else(both);
    Ok(found.ok_or("must be a number, or have the numbers soft and hard")?)
}

/// A list of names as a mapping without values.
pub(super) fn names(value: Value, _: &Origin<'_>) -> Long {
    if !value
        .as_array()
        .is_some_and(|all| all.iter().all(Value::is_string))
    {
        return Ok(value);
    }
    Ok(texts(&value).map(|name| (name, Value::Null)).collect())
}

pub(super) fn depends_on(value: Value, origin: &Origin<'_>) -> Long {
    let mut all = names(value, origin)?;
    for (_, dependency) in all.as_object_mut().into_iter().flatten() {
        default(dependency, "condition", json!("service_started"));
        default(dependency, "required", json!(true));
    }
    Ok(all)
}

/// Sets a key of a mapping that lacks it; null counts as an empty mapping.
pub(super) fn default(map: &mut Value, key: &str, value: Value) {
    if (map.is_null() || map.is_object()) && map[key].is_null() {
        map[key] = value;
    }
}

/// `external: {name: …}`.
pub(super) fn external(mut value: Value, _: &Origin<'_>) -> Long {
    if value["external"].is_object() {
        let name = std::mem::replace(&mut value["external"], true.into())["name"].take();
        default(&mut value, "name", name);
    }
    Ok(value)
}

/// Sorted `HOST=ADDRESS`.
pub(super) fn hosts(value: Value, _: &Origin<'_>) -> Long {
    let mut pairs = Vec::new();
    for item in items(&value) {
        let pair = item
            .as_str()
            .and_then(|it| it.split_once('=').or(it.split_once(':')));
        pairs.push(pair.ok_or("must be a list of HOST=ADDRESS")?);
    }
    for (host, addresses) in entries(&value) {
        pairs.extend(
            texts(addresses)
                .chain(addresses.as_str())
                .map(|it| (host.as_str(), it)),
        );
    }
    if pairs.is_empty() && !super::super::fields::is_zero(&value) {
        return Err("must be a list of HOST=ADDRESS".into());
    }
    pairs.sort_unstable();
    let line =
        |(host, address): (&str, &str)| format!("{host}={}", address.trim_matches(['[', ']']));
    Ok(pairs.into_iter().map(line).collect())
}

pub(super) fn device(value: Value, _: &Origin<'_>) -> Long {
    let Some(text) = value.as_str() else {
        return Ok(value);
    };
    let (source, target, permissions) = match text.split(':').collect::<Vec<_>>()[..] {
        [source] => (source, source, "rwm"),
        [source, target] => (source, target, "rwm"),
        [source, target, permissions] => (source, target, permissions),
        _ => return Err("must be SOURCE[:TARGET[:PERMISSIONS]]".into()),
    };
    Ok(json!({"source": source, "target": target, "permissions": permissions}))
}

pub(super) fn ports(value: Value, _: &Origin<'_>) -> Long {
    let Value::Array(given) = value else {
        return Ok(value);
    };
    let mut all = Vec::new();
    for port in given {
        if port.is_object() {
            all.push(port);
            continue;
        }
        let mut bindings = ports::parse(&scalar::text(&port))?;
        bindings.sort_by_key(|it| format!("{}/{}", it.target, it.protocol));
        all.extend(bindings.into_iter().map(|it| {
            let published = match it.host {
                (0, 0) => String::new(),
                (first, last) if first == last => first.to_string(),
                (first, last) => format!("{first}-{last}"),
            };
            json!({"host_ip": it.address, "published": published, "target": it.target, "protocol": it.protocol})
        }));
    }
    for port in &mut all {
        for (key, value) in [
            ("mode", "ingress"),
            ("protocol", "tcp"),
            ("host_ip", ""),
            ("published", ""),
        ] {
            default(port, key, value.into());
        }
    }
    Ok(all.into())
}

pub(super) fn mount(value: Value, origin: &Origin<'_>) -> Long {
    let mut mount: Map<String, Value> = match value {
        Value::String(text) => short_mount(&text)?,
        Value::Object(map) => map,
        other => return Ok(other),
    };
    if let Some(Value::String(target)) = mount.get_mut("target").filter(|it| *it != "/") {
        *target = target.trim_end_matches('/').to_owned();
    }
    let is_bind = mount.get("type").is_some_and(|it| it == "bind");
    if let Some(Value::String(source)) = mount.get_mut("source").filter(|_| is_bind)
        && !volume::is_absolute(source)
    {
        let mark = if source.starts_with('~') {
            json!("~")
        } else {
            json!(true)
        };
        *source = origin.resolve(source);
        mount.insert(IS_RELATIVE.into(), mark);
    }
    Ok(mount.into())
}

fn short_mount(text: &str) -> Result<Map<String, Value>, String> {
    let mut mount = volume::parse(text)?;
    if mount.get("type").is_some_and(|it| it == "bind") {
        let bind = mount.entry("bind").or_insert(Value::Null);
        bind["create_host_path"] = true.into();
        let mut options = text.rsplit(':').take(1).flat_map(|it| it.split(','));
        bind["selinux"] = options.find(|it| ["z", "Z"].contains(it)).into();
    }
    Ok(mount)
}
