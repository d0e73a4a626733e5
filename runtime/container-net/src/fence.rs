//! The fence of a container whose volumes can fail over: rules in its own namespace that drop all it sends to
//! others, once its lease is over.
//!
//! Invariant: the kernel closes the fence by itself. It kills nothing, and connections go on after a renewal.

use crate::kernel::{namespace, program};
use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

const TABLE: &str = "inet wsw_fence";

/// End of a lease.
#[derive(Debug, Clone, Copy)]
pub struct Deadline {
    /// Read before `left` was computed.
    pub now: SystemTime,
    pub left: Duration,
}

/// Lets the container send until a deadline, or for good. A namespace that is gone needs no fence. Blocking.
pub fn set(path: &Path, deadline: Option<Deadline>) -> Result<(), String> {
    let script = script(deadline);
    let run = move || program::nft(&script).map_err(io::Error::other);
    match namespace::enter(path, run) {
        Err(error) if namespace::exists(path) => Err(error.to_string()),
        _ => Ok(()),
    }
}

/// Returns one transaction. A packet has to pass two clocks. The time-out of a set counts from the moment at
/// which `nft` gets to run, and stands still in a suspended machine. The wall clock can be set back.
fn script(deadline: Option<Deadline>) -> String {
    let removal = format!("table {TABLE}\ndelete table {TABLE}\n");
    let Some(Deadline { now, left }) = deadline else {
        return removal;
    };
    let end = (now + left).duration_since(SystemTime::UNIX_EPOCH);
    let (end, left) = (end.unwrap_or_default().as_secs(), left.as_millis());
    // A time-out of 0 would be none.
    let elements = match left {
        0 => String::new(),
        _ => format!("elements = {{ ipv4 timeout {left}ms, ipv6 timeout {left}ms }};"),
    };
    format!(
        "{removal}table {TABLE} {{
            set lease {{ type nf_proto; flags timeout; {elements} }}
            chain output {{
                type filter hook output priority filter; policy drop;
                oif lo accept
                meta time < {end} meta nfproto @lease accept
            }}
        }}\n"
    )
}
