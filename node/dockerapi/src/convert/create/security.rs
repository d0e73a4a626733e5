//! Privileges, DNS servers, hosts, kernel parameters and limits of a container's processes.
//!
//! Owns: Docker's text forms of them (`--add-host`). [`wsw_api::confine`] checks
//! the values.

use wsw_api::confine::{Confinement, Dns, FieldPaths, Seccomp, Ulimit, capability};
use wsw_api::standalone::{HostOptions, Namespace, security_option};
use wsw_api::{Error, Result};
use wsw_engine_types::create::{HostConfig, Words};
use wsw_engine_types::{Map, task as api};

const DOMAIN: &str = "kernel.domainname";

/// Converts all of these settings. Those that services do not have go into `options`.
pub fn read(host: &HostConfig, options: &mut HostOptions) -> Result<Confinement> {
    let ulimit = |limit: &api::Ulimit| Ulimit {
        name: limit.name.clone().unwrap_or_default(),
        soft: limit.soft.unwrap_or(0),
        hard: limit.hard.unwrap_or(0),
    };
    let mut out = Confinement {
        hosts: hosts(host.hosts.as_deref().unwrap_or_default())?,
        dns: Dns {
            nameservers: host.dns.clone().unwrap_or_default(),
            search: host.dns_search.clone().unwrap_or_default(),
            options: host.dns_options.clone().unwrap_or_default(),
        },
        sysctls: sysctls(host, options),
        capability_add: capabilities("CapAdd", &host.capability_add)?,
        capability_drop: capabilities("CapDrop", &host.capability_drop)?,
        ulimits: host.ulimits.iter().flatten().map(ulimit).collect(),
        oom_score_adj: host.oom_score_adj.unwrap_or_default(),
        ..Confinement::default()
    };
    for (index, text) in host.security.iter().flatten().enumerate() {
        security_option(text, &mut out, options)?.ok_or_else(|| {
            Error::invalid(format!("invalid --security-opt {}: {text:?}", index + 1))
        })?;
        if let Seccomp::Custom(profile) = &out.seccomp {
            check_profile(profile)?;
        }
    }
    out.check(&FieldPaths::CONTAINER)?;
    Ok(out)
}

/// Converts names with slashes to those with dots. `kernel.domainname` replaces `Domainname`.
fn sysctls(host: &HostConfig, options: &mut HostOptions) -> Map {
    let dotted = |(name, value): (&String, &String)| {
        // Beside slashes, a dot is part of an interface's name.
        let separator = if name.contains('.') { "/" } else { "." };
        (name.replace('/', separator), value.clone())
    };
    let mut all: Map = host.sysctls.iter().flatten().map(dotted).collect();
    let is_valid = |domain: &String| wsw_api::confine::check_name(DOMAIN, domain).is_ok();
    if options.uts != Namespace::Host && all.get(DOMAIN).is_some_and(is_valid) {
        options.domain = all.remove(DOMAIN).unwrap_or_default();
    }
    all
}

fn capabilities(field: &str, given: &Option<Words>) -> Result<Vec<String>> {
    let names = given.iter().flat_map(|words| &words.0);
    let one = |name: &String| {
        capability(name)
            .map_err(|error| Error::invalid(format!("invalid {field}: {}", error.message)))
    };
    names.map(one).collect()
}

/// Converts `name:address` to a line of `/etc/hosts`. The address may contain colons.
fn hosts(list: &[String]) -> Result<Vec<String>> {
    let one = |text: &String| {
        let (name, address) = text
            .split_once([':', '='])
            .filter(|(name, address)| !name.is_empty() && !address.is_empty())
            .ok_or_else(|| Error::invalid(format!("bad format for add-host: {text:?}")))?;
        let bare = address
            .strip_prefix('[')
            .and_then(|rest| rest.strip_suffix(']'));
        Ok(format!("{} {name}", bare.unwrap_or(address)))
    };
    list.iter().map(one).collect()
}

fn check_profile(text: &str) -> Result<()> {
    let wrong = |why: &str| Error::invalid(format!("opening seccomp profile failed: {why}"));
    let json: serde_json::Value =
        wsw_gojson::from_str(text).map_err(|error| wrong(&error.to_string()))?;
    if wsw_gojson::field(&json, "defaultAction").is_string() {
        Ok(())
    } else {
        Err(wrong("it has no defaultAction"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_json(json: &str) -> Result<(Confinement, HostOptions)> {
        let mut options = HostOptions::default();
        read(&serde_json::from_str(json).unwrap(), &mut options).map(|out| (out, options))
    }

    #[test]
    fn reads_hosts_with_both_address_families() {
        let (out, _) = read_json(
            r#"{"ExtraHosts":["db:10.0.0.1","six:::1","box=[::2]","host.docker.internal:host-gateway"]}"#,
        )
        .unwrap();
        assert_eq!(
            out.hosts,
            [
                "10.0.0.1 db",
                "::1 six",
                "::2 box",
                "host-gateway host.docker.internal"
            ]
        );
    }

    #[test]
    fn reads_security_options_in_both_spellings() {
        let (out, options) = read_json(
            r#"{"SecurityOpt":["no-new-privileges","seccomp:unconfined","apparmor=unconfined","label=disable","systempaths=unconfined"]}"#,
        )
        .unwrap();
        assert!(out.no_new_privileges && out.apparmor_disabled);
        assert_eq!(out.seccomp, Seccomp::Unconfined);
        assert_eq!(options.masked_paths, Some(Vec::new()));
    }

    #[test]
    fn errors_name_the_field_of_the_request() {
        for (json, message) in [
            (
                r#"{"CapAdd":["FLY"]}"#,
                "invalid CapAdd: unknown capability: \"CAP_FLY\"",
            ),
            (
                r#"{"Dns":["here"]}"#,
                "HostConfig.Dns: here is not an ip address",
            ),
            (
                r#"{"SecurityOpt":["seccomp"]}"#,
                "invalid --security-opt 1: \"seccomp\"",
            ),
            (
                r#"{"ExtraHosts":["db"]}"#,
                "bad format for add-host: \"db\"",
            ),
        ] {
            assert_eq!(read_json(json).unwrap_err().message, message, "{json}");
        }
    }
}
