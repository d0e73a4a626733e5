//! Checks a container's `CpusetCpus` and `CpusetMems` against this machine when they are set. The
//! kernel would refuse them only at the next start.

use std::ops::RangeInclusive;
use wsw_api::{Error, Result};

/// Refuses lists that are invalid or name what is not online.
pub(crate) fn check(cpus: &str, mems: &str) -> Result<()> {
    for (field, list, device) in [("CpusetCpus", cpus, "cpu"), ("CpusetMems", mems, "node")] {
        if list.is_empty() {
            continue;
        }
        let invalid = |why: String| Error::invalid(format!("HostConfig.{field}: {why}"));
        let wanted = ranges(list)
            .ok_or_else(|| invalid(format!("invalid value {list:?}; use a list such as 0-2,5")))?;
        // Without this file the kernel decides at the start.
        let online = std::fs::read_to_string(format!("/sys/devices/system/{device}/online"));
        let online = online.as_deref().unwrap_or_default().trim();
        if ranges(online).is_some_and(|online| !covers(&online, &wanted)) {
            return Err(invalid(format!("requested {list}, available: {online}")));
        }
    }
    Ok(())
}

fn ranges(list: &str) -> Option<Vec<RangeInclusive<u32>>> {
    let range = |text: &str| {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let range = first.trim().parse::<u32>().ok()?..=last.trim().parse().ok()?;
        (!range.is_empty()).then_some(range)
    };
    list.split(',').map(range).collect()
}

/// The kernel joins adjacent ranges, so each wanted one lies within a single one of them.
fn covers(online: &[RangeInclusive<u32>], wanted: &[RangeInclusive<u32>]) -> bool {
    wanted.iter().all(|wanted| {
        let mut online = online.iter();
        online.any(|range| range.contains(wanted.start()) && range.contains(wanted.end()))
    })
}
