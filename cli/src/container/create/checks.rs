//! Checks of flag values of `run` and `create`, with docker's error texts.

use super::{devices, networks};
use crate::args::values;

/// Lowest and highest weight of a block device; zero disables it.
const WEIGHTS: std::ops::RangeInclusive<u64> = 10..=1000;

pub fn attach(value: &str) -> Result<(), String> {
    match value.to_lowercase().as_str() {
        "stdin" | "stdout" | "stderr" => Ok(()),
        _ => Err("valid streams are STDIN, STDOUT and STDERR".into()),
    }
}

pub fn uint16(value: &str) -> Result<(), String> {
    values::parse_uint(value, 16).map(drop)
}

pub fn windows(_: &str) -> Result<(), String> {
    Err("only supported on a Docker daemon running on windows".into())
}

pub fn gpus(value: &str) -> Result<(), String> {
    devices::gpus(value).map(drop)
}

pub fn network(value: &str) -> Result<(), String> {
    networks::parse(value).map(drop)
}

pub fn link(value: &str) -> Result<(), String> {
    if value.is_empty() {
        return Err("empty string specified for links".into());
    }
    if value.split(':').count() > 2 {
        return Err(format!("bad format for links: {value}"));
    }
    Ok(())
}

/// Checks a search domain; `.` stands for none.
pub fn domain(value: &str) -> Result<(), String> {
    let name = value.trim_matches(' ');
    let is_label = |label: &str| {
        let is_inner = |c: char| c.is_ascii_alphanumeric() || c == '-';
        !label.is_empty()
            && label.chars().all(is_inner)
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    let has_letter = name.contains(|c: char| c.is_ascii_alphabetic());
    let labels = name.strip_suffix('.').unwrap_or(name);
    if name == "." || (has_letter && labels.split('.').all(is_label)) {
        return Ok(());
    }
    Err(format!("{name} is not a valid domain"))
}

/// Settings of the kernel that belong to a container's namespaces.
pub fn sysctl(value: &str) -> Result<(), String> {
    const ALLOWED: [&str; 8] = [
        "kernel.msgmax",
        "kernel.msgmnb",
        "kernel.msgmni",
        "kernel.sem",
        "kernel.shmall",
        "kernel.shmmax",
        "kernel.shmmni",
        "kernel.shm_rmid_forced",
    ];
    let is_allowed = value.split_once('=').is_some_and(|(name, _)| {
        ALLOWED.contains(&name) || name.starts_with("net.") || name.starts_with("fs.mqueue.")
    });
    if is_allowed {
        Ok(())
    } else {
        Err(format!("sysctl '{value}' is not allowed"))
    }
}

/// Checks `c 13:* rwm`.
pub fn device_rule(value: &str) -> Result<(), String> {
    let number =
        |text: &str| text == "*" || (!text.is_empty() && text.chars().all(|c| c.is_ascii_digit()));
    let fields: Vec<&str> = value.split(' ').collect();
    let is_valid = match fields.as_slice() {
        [kind, numbers, access] => {
            ["a", "b", "c"].contains(kind)
                && numbers
                    .split_once(':')
                    .is_some_and(|(major, minor)| number(major) && number(minor))
                && (1..=3).contains(&access.len())
                && access.chars().all(|c| "rwm".contains(c))
        }
        _ => false,
    };
    if is_valid {
        Ok(())
    } else {
        Err(format!("invalid device cgroup format '{value}'"))
    }
}

pub fn weight_device(value: &str) -> Result<(), String> {
    let weight = device_and_number(value)?.1;
    match values::parse_uint(weight, 16) {
        Ok(weight) if weight == 0 || WEIGHTS.contains(&weight) => Ok(()),
        _ => Err(format!("invalid weight for device: {value}")),
    }
}

pub fn rate_device(value: &str) -> Result<(), String> {
    match values::parse_bytes(device_and_number(value)?.1) {
        Ok(rate) if rate >= 0 => Ok(()),
        _ => Err(format!(
            "invalid rate for device: {value}. The correct format is <device-path>:<number>[<unit>]. Number must be a positive integer. Unit is optional and can be kb, mb, or gb"
        )),
    }
}

pub fn iops_device(value: &str) -> Result<(), String> {
    match values::parse_decimal(device_and_number(value)?.1) {
        Ok(_) => Ok(()),
        Err(_) => Err(format!(
            "invalid rate for device: {value}. The correct format is <device-path>:<number>. Number must be a positive integer"
        )),
    }
}

/// Splits `/dev/sda:100`.
fn device_and_number(value: &str) -> Result<(&str, &str), String> {
    let (path, number) = value
        .split_once(':')
        .ok_or_else(|| format!("bad format: {value}"))?;
    if !path.starts_with("/dev/") {
        return Err(format!("bad format for device path: {value}"));
    }
    Ok((path, number))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::flag::Check;

    #[test]
    fn accepts_dockers_values_only() {
        for (check, good, bad) in [
            (attach as Check, &["STDIN", "stderr"][..], &["x"][..]),
            (link, &["db", "db:alias"], &["", "a:b:c"]),
            (domain, &[".", "example.com", "a.b."], &["a..b", "-a", "1"]),
            (
                sysctl,
                &["net.core.somaxconn=1", "kernel.sem=1"],
                &["a", "vm.x=1", "net.x"],
            ),
            (
                device_rule,
                &["c 13:* rwm", "a *:* r"],
                &["x", "c 13 r", "c 1:2 rx"],
            ),
            (
                weight_device,
                &["/dev/sda:100", "/dev/sda:0"],
                &["/dev/sda:1", "sda:100"],
            ),
            (rate_device, &["/dev/sda:1mb"], &["/dev/sda:x", "/dev/sda"]),
            (iops_device, &["/dev/sda:100"], &["/dev/sda:1m"]),
        ] {
            for value in good {
                assert_eq!(check(value), Ok(()), "{value}");
            }
            for value in bad {
                assert!(check(value).is_err(), "{value}");
            }
        }
    }
}
