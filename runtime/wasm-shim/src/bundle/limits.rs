//! Limits of a task on memory and CPU time, in the form of a container's bundle.

use super::Error;
use crate::cpu::{CpuLimit, DEFAULT_PERIOD};
use oci_spec::runtime::Spec;
use std::time::Duration;

pub(super) fn memory(spec: &Spec) -> Result<Option<u64>, Error> {
    let resources = spec
        .linux()
        .as_ref()
        .and_then(|linux| linux.resources().as_ref());
    let limit = resources
        .and_then(|resources| resources.memory().as_ref())
        .and_then(oci_spec::runtime::LinuxMemory::limit);
    match limit {
        // As in runc, -1 means no limit.
        None | Some(-1 | 0) => Ok(None),
        Some(bytes) => u64::try_from(bytes).map(Some).map_err(|_| Error::Refused {
            field: "linux.resources.memory.limit",
            reason: "must not be negative",
        }),
    }
}

pub(super) fn cpu(spec: &Spec) -> Result<Option<CpuLimit>, Error> {
    let resources = spec
        .linux()
        .as_ref()
        .and_then(|linux| linux.resources().as_ref());
    let Some(cpu) = resources.and_then(|resources| resources.cpu().as_ref()) else {
        return Ok(None);
    };
    let refused = |field| Error::Refused {
        field,
        reason: "must be a number of microseconds above zero",
    };
    let period = match cpu.period() {
        None | Some(0) => DEFAULT_PERIOD,
        Some(micros) => Duration::from_micros(micros),
    };
    match cpu.quota() {
        // As in runc, zero and negative values mean no limit.
        None | Some(..=0) => Ok(None),
        Some(micros) => {
            let quota = u64::try_from(micros).map_err(|_| refused("linux.resources.cpu.quota"))?;
            Ok(Some(CpuLimit {
                quota: Duration::from_micros(quota),
                period,
            }))
        }
    }
}
