//! Traffic counters of a container's interfaces, from the kernel's table `/proc/<pid>/net/dev`.
//!
//! Owns: adding them up for `docker stats`. A container that is just ending has none.

use std::path::Path;
use wsw_api::usage::{Counts, Traffic};
use wsw_archive::files;

/// Size limit of the table: two lines of headings and one per interface.
const MAX_TABLE: u64 = 64 << 10;
const LOOPBACK: &str = "lo";

pub fn traffic_of(pid: u32) -> Option<Traffic> {
    // The file belongs to root: nobody else can replace it by a link.
    let table = files::read_bounded(Path::new(&format!("/proc/{pid}/net/dev")), MAX_TABLE).ok()?;
    read(&String::from_utf8_lossy(&table))
}

/// Adds up the counters of all interfaces but the loopback; none without such an interface.
fn read(table: &str) -> Option<Traffic> {
    let interfaces = table.lines().filter_map(|line| line.split_once(':'));
    interfaces
        .filter(|(name, _)| name.trim() != LOOPBACK)
        .filter_map(|(_, columns)| counters(columns))
        .reduce(|sum, interface| Traffic {
            received: add(sum.received, interface.received),
            sent: add(sum.sent, interface.sent),
        })
}

fn add(sum: Counts, interface: Counts) -> Counts {
    Counts {
        bytes: sum.bytes.saturating_add(interface.bytes),
        packets: sum.packets.saturating_add(interface.packets),
        errors: sum.errors.saturating_add(interface.errors),
        dropped: sum.dropped.saturating_add(interface.dropped),
    }
}

fn counters(columns: &str) -> Option<Traffic> {
    let numbers: Vec<u64> = columns
        .split_whitespace()
        .map_while(|column| column.parse().ok())
        .collect();
    let counts = |first: usize| {
        let [bytes, packets, errors, dropped] = numbers.get(first..first + 4)?.try_into().ok()?;
        Some(Counts {
            bytes,
            packets,
            errors,
            dropped,
        })
    };
    Some(Traffic {
        received: counts(0)?,
        sent: counts(8)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_the_kernels_table() {
        let table = "Inter-|   Receive                                                |  Transmit\n face |bytes    packets errs drop fifo frame compressed multicast|bytes    packets errs drop fifo colls carrier compressed\n\
                         lo:       0       0    0    0    0     0          0         0        0       0    0    0    0     0       0          0\n\
                       eth0:    1532      18    1    2    0     0          0         0     1026      13    3    4    0     0       0          0\n";
        let found = read(table).unwrap();
        assert_eq!(
            found.received,
            Counts {
                bytes: 1_532,
                packets: 18,
                errors: 1,
                dropped: 2
            }
        );
        assert_eq!(
            found.sent,
            Counts {
                bytes: 1_026,
                packets: 13,
                errors: 3,
                dropped: 4
            }
        );
        let more = format!("{table}  eth1: 8 2 0 0 0 0 0 0 4 1 0 0 0 0 0 0\n");
        let sum = read(&more).unwrap();
        assert_eq!((sum.received.bytes, sum.sent.packets), (1_540, 14));
        assert_eq!((read("lo: 1 2 3 4"), read("eth0: 1 2")), (None, None));
    }
}
