//! Parses `--ulimit` of services, containers and builds.

use wsw_api::confine::ULIMITS;
use wsw_engine_types::task::Ulimit;

use super::values;

pub fn check(value: &str) -> Result<(), String> {
    parse(value).map(drop)
}

/// Parses one `--ulimit name=soft[:hard]`.
pub fn parse(text: &str) -> Result<Ulimit, String> {
    let (name, limits) = text
        .split_once('=')
        .ok_or_else(|| format!("invalid ulimit argument: {text}"))?;
    if !ULIMITS.contains(&name) {
        return Err(format!("invalid ulimit type: {name}"));
    }
    let parts: Vec<&str> = limits.split(':').collect();
    if parts.len() > 2 {
        return Err(format!(
            "too many limit value arguments - {limits}, can only have up to two, `soft[:hard]`"
        ));
    }
    let soft = values::parse_int(parts[0])?;
    let hard = parts
        .get(1)
        .map_or(Ok(soft), |hard| values::parse_int(hard))?;
    if hard != -1 && (soft == -1 || soft > hard) {
        return Err(format!(
            "ulimit soft limit must be less than or equal to hard limit: {soft} > {hard}"
        ));
    }
    Ok(Ulimit {
        name: Some(name.to_owned()),
        hard: Some(hard),
        soft: Some(soft),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::request::part;

    #[test]
    fn parses_ulimits() {
        assert_eq!(
            part(&parse("nofile=1:2").unwrap()),
            json!({"Name": "nofile", "Soft": 1, "Hard": 2})
        );
        assert_eq!(parse("foo=1").unwrap_err(), "invalid ulimit type: foo");
    }
}
