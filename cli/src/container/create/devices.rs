//! `--device`, `--gpus`, and limits of block devices.

use wsw_engine_types::{
    Map,
    create::{Device, DeviceRequest, ThrottleDevice, WeightDevice},
};

use crate::args::{
    Matches,
    values::{self, pairs},
};

/// Access to a device without a mode of its own: read, write, make its file.
const FULL_ACCESS: &str = "rwm";

/// Devices of the node, and requests that a driver fulfils.
pub struct Devices {
    pub mapped: Vec<Device>,
    pub requested: Vec<DeviceRequest>,
}

pub fn devices(matches: &Matches) -> Result<Devices, String> {
    let mut mapped = Vec::new();
    let mut names = Vec::new();
    for device in matches.list("device") {
        if is_qualified(device) {
            names.push(device.clone());
        } else {
            mapped.push(map(device)?);
        }
    }
    let mut requested = Vec::new();
    for text in matches.list("gpus") {
        requested.push(gpus(text)?);
    }
    if !names.is_empty() {
        requested.push(DeviceRequest {
            driver: Some("cdi".into()),
            ids: Some(names),
            ..DeviceRequest::default()
        });
    }
    Ok(Devices { mapped, requested })
}

/// Recognizes a name of the Container Device Interface: `vendor.com/class=name`.
fn is_qualified(device: &str) -> bool {
    device
        .split_once('=')
        .and_then(|(kind, name)| Some((kind.split_once('/')?, name)))
        .is_some_and(|((vendor, class), name)| {
            !vendor.is_empty() && !class.is_empty() && !class.contains('/') && !name.is_empty()
        })
}

/// Parses `/dev/x[:/dev/y][:rwm]`.
fn map(device: &str) -> Result<Device, String> {
    let is_mode = |text: &str| !text.is_empty() && text.chars().all(|c| FULL_ACCESS.contains(c));
    let bad = || format!("bad format for path: {device}");
    let parts: Vec<&str> = device.split(':').collect();
    let (source, target, mode) = match *parts.as_slice() {
        [source] => (source, source, FULL_ACCESS),
        [source, mode] if is_mode(mode) => (source, source, mode),
        [source, target] => (source, target, FULL_ACCESS),
        [_, _, mode] if !is_mode(mode) => return Err(format!("bad mode specified: {mode}")),
        [source, target, mode] => (source, target, mode),
        _ => return Err(bad()),
    };
    if source.is_empty() {
        return Err(bad());
    }
    if !target.starts_with('/') {
        return Err(format!("{target} is not an absolute path"));
    }
    Ok(Device {
        path: Some(source.into()),
        target: Some(target.into()),
        permissions: Some(mode.into()),
    })
}

/// Parses one `--gpus`: `all`, a number, or `device=…,capabilities=…`.
pub fn gpus(text: &str) -> Result<DeviceRequest, String> {
    let mut seen: Vec<String> = Vec::new();
    let mut request = DeviceRequest {
        driver: Some(String::new()),
        capabilities: Some(vec![vec!["gpu".into()]]),
        options: Some(Map::new()),
        ..DeviceRequest::default()
    };
    let list = |value: &str| value.split(',').map(str::to_owned).collect::<Vec<_>>();
    for field in values::split_csv(text)? {
        let (key, value) = match field.split_once('=') {
            Some((key, value)) => (key, value),
            None => ("count", field.as_str()),
        };
        if seen.iter().any(|known| known == key) {
            return Err(format!(
                "gpu request key '{key}' can be specified only once"
            ));
        }
        seen.push(key.to_owned());
        match key {
            "driver" => request.driver = Some(value.into()),
            "count" => request.count = Some(count(value)?),
            "device" => request.ids = Some(list(value)),
            "capabilities" => {
                let mut wanted = list(value);
                wanted.push("gpu".into());
                request.capabilities = Some(vec![wanted]);
            }
            "options" => request.options = Some(pairs(&values::split_csv(value)?)),
            key => return Err(format!("unexpected key '{key}' in '{field}'")),
        }
    }
    if request.count.is_none() && request.ids.is_none() {
        request.count = Some(1);
    }
    Ok(request)
}

fn count(text: &str) -> Result<i64, String> {
    if text == "all" {
        return Ok(-1);
    }
    text.parse().map_err(|_| {
        format!(
            "invalid count ({text}): value must be either \"all\" or an integer: invalid syntax"
        )
    })
}

/// Converts `--blkio-weight-device`.
pub fn weights(given: &[String]) -> Vec<WeightDevice> {
    limits(given)
        .map(|(path, weight)| WeightDevice {
            path: Some(path),
            weight: Some(weight),
        })
        .collect()
}

/// Converts `--device-read-bps` and the other limits per second.
pub fn rates(given: &[String]) -> Vec<ThrottleDevice> {
    limits(given)
        .map(|(path, rate)| ThrottleDevice {
            path: Some(path),
            rate: Some(rate),
        })
        .collect()
}

/// Splits each `/dev/sda:100` into a path and a number.
fn limits<T: TryFrom<i64>>(given: &[String]) -> impl Iterator<Item = (String, T)> {
    given.iter().filter_map(|text| {
        let (path, number) = text.split_once(':')?;
        // The flag's check has accepted the number.
        let number = values::parse_bytes(number).ok()?;
        Some((path.to_owned(), number.try_into().ok()?))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn maps_devices_like_docker() {
        let mapped = |source: &str, target: &str, mode: &str| json!({"PathOnHost": source, "PathInContainer": target, "CgroupPermissions": mode});
        for (text, expected) in [
            ("/dev/a", mapped("/dev/a", "/dev/a", "rwm")),
            ("/dev/a:r", mapped("/dev/a", "/dev/a", "r")),
            ("/dev/a:/dev/b", mapped("/dev/a", "/dev/b", "rwm")),
            ("/dev/a:/dev/b:rw", mapped("/dev/a", "/dev/b", "rw")),
        ] {
            assert_eq!(json!(map(text).unwrap()), expected, "{text}");
        }
        for (text, why) in [
            ("a:b:c:d", "bad format for path: a:b:c:d"),
            ("/dev/null:/x:q", "bad mode specified: q"),
            ("/dev/null:x", "x is not an absolute path"),
        ] {
            assert_eq!(map(text), Err(why.to_owned()));
        }
        assert!(is_qualified("vendor.com/gpu=0") && !is_qualified("/dev/by=x"));
    }

    #[test]
    fn parses_gpu_requests() {
        assert_eq!(gpus("all").unwrap().count, Some(-1));
        let some = gpus("\"device=0,1\",capabilities=utility").unwrap();
        assert_eq!(some.ids(), ["0", "1"]);
        assert_eq!(some.capabilities(), [["utility", "gpu"]]);
        assert_eq!(some.count, None);
        assert_eq!(gpus("driver=x").unwrap().count, Some(1));
        assert_eq!(gpus("a=b").unwrap_err(), "unexpected key 'a' in 'a=b'");
        assert!(gpus("x").unwrap_err().starts_with("invalid count (x): "));
    }
}
