//! Docker's text forms of `--security-opt` and `--device-cgroup-rule`, which labels of services have,
//! too.

use super::HostOptions;
use crate::confine::{Confinement, Seccomp};
use crate::error::{Error, Result};
use crate::values::switch;

/// Applies one entry of `SecurityOpt`; none if its form is wrong.
pub fn security_option(
    text: &str,
    out: &mut Confinement,
    options: &mut HostOptions,
) -> Result<Option<()>> {
    // Old clients write a colon.
    let (key, value) = text.split_once(['=', ':']).unwrap_or((text, ""));
    match (key, value) {
        ("no-new-privileges", _) if let Some(is_on) = switch(value) => {
            out.no_new_privileges = is_on
        }
        ("writable-cgroups", _) if switch(value) == Some(true) => {
            return Err(Error::unimplemented(
                "HostConfig.SecurityOpt: writable-cgroups: not supported by this version of wsw; leave it out",
            ));
        }
        ("writable-cgroups", _) if switch(value) == Some(false) => {}
        ("seccomp", "unconfined") => out.seccomp = Seccomp::Unconfined,
        ("seccomp", "builtin") => out.seccomp = Seccomp::Default,
        ("seccomp", profile) if !profile.is_empty() => {
            out.seccomp = Seccomp::Custom(profile.to_owned());
        }
        ("apparmor", "unconfined") => out.apparmor_disabled = true,
        ("apparmor", "docker-default") => out.apparmor_disabled = false,
        ("apparmor", profile) if !profile.is_empty() => {
            return Err(Error::unimplemented(format!(
                "HostConfig.SecurityOpt: the AppArmor profile {profile:?} is not supported by this version of wsw; use docker-default or unconfined"
            )));
        }
        // Labels are for SELinux, which this node does not use.
        ("label", value) if !value.is_empty() => {}
        ("disable", "") => {}
        // Docker's client sends empty lists of paths instead; other clients send the word.
        ("systempaths", "unconfined") => {
            options.masked_paths = Some(Vec::new());
            options.read_only_paths = Some(Vec::new());
        }
        _ => return Ok(None),
    }
    Ok(Some(()))
}

/// Checks rules such as `c 13:* rwm`.
pub fn device_rules(rules: &[String]) -> Result<Vec<String>> {
    let is_number = |text: &str| text == "*" || text.parse::<u32>().is_ok();
    for rule in rules {
        let words: Vec<&str> = rule.split(' ').collect();
        let is_valid = match words.as_slice() {
            [kind, numbers, permissions] => {
                ["a", "b", "c"].contains(kind)
                    && numbers
                        .split_once(':')
                        .is_some_and(|(major, minor)| is_number(major) && is_number(minor))
                    && !permissions.is_empty()
                    && permissions.chars().all(|letter| "rwm".contains(letter))
            }
            _ => false,
        };
        if !is_valid {
            return Err(Error::invalid(format!(
                "invalid device cgroup rule format: '{rule}'"
            )));
        }
    }
    Ok(rules.to_vec())
}
