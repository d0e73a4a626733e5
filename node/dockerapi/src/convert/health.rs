//! Health checks: the configuration in a spec, and a container's results.
//!
//! Owns: SwarmKit's error messages. Never: runs a check.

use super::{go_nanos, some_list};
use crate::time;
use wsw_api::health::{Health, HealthConfig, MIN_PERIOD};
use wsw_api::{Error, Result};
use wsw_engine_types::container as results;
use wsw_engine_types::task as api;

/// Converts the configuration from the API.
pub fn read(config: api::HealthConfig) -> Result<HealthConfig> {
    let invalid = |text: String| {
        Error::invalid(format!(
            "rpc error: code = InvalidArgument desc = ContainerSpec: {text}"
        ))
    };
    let nanos = |name: &str, value: Option<i64>| match u64::try_from(value.unwrap_or_default()) {
        Ok(0) => Ok(0),
        Ok(nanos) if nanos >= MIN_PERIOD => Ok(nanos),
        _ => Err(invalid(format!(
            "{name} in HealthConfig cannot be less than 1ms"
        ))),
    };
    let retries = config.retries.unwrap_or_default();
    if retries < 0 {
        return Err(invalid("Retries in HealthConfig cannot be negative".into()));
    }
    Ok(HealthConfig {
        test: config.test.unwrap_or_default(),
        interval: nanos("Interval", config.interval)?,
        timeout: nanos("Timeout", config.timeout)?,
        start_period: nanos("StartPeriod", config.start_period)?,
        start_interval: nanos("StartInterval", config.start_interval)?,
        retries: u32::try_from(retries).map_err(|_| {
            invalid(format!(
                "Retries in HealthConfig cannot be more than {}",
                u32::MAX
            ))
        })?,
    })
}

/// Converts the configuration to the API.
pub fn write(config: &HealthConfig) -> api::HealthConfig {
    let nanos = |value: u64| if value == 0 { None } else { go_nanos(value) };
    api::HealthConfig {
        test: some_list(&config.test),
        interval: nanos(config.interval),
        timeout: nanos(config.timeout),
        start_period: nanos(config.start_period),
        start_interval: nanos(config.start_interval),
        retries: (config.retries > 0).then_some(config.retries.into()),
    }
}

/// Converts a container's results for `inspect`.
pub fn write_result(health: &Health) -> results::Health {
    let result = |probe: &wsw_api::health::Probe| results::HealthResult {
        start: time::rfc3339(probe.start),
        end: time::rfc3339(probe.end),
        code: probe.code,
        output: probe.output.clone(),
    };
    results::Health {
        status: health.state.as_str().into(),
        failing: health.failing,
        log: health.log.iter().map(result).collect(),
    }
}
