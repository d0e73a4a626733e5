//! Load of the connections that the kernel forwards: the rules count those that begin, and the open
//! ones are sampled in the containers.

use super::{Ports, rules};
use crate::kernel::netlink::{DUMP, HEADER, Message, Socket, attributes};
use std::collections::BTreeMap;
use std::io;
use std::time::Instant;
use wsw_api::time::Nanos;
use wsw_api::usage::ServedCount;
use wsw_api::{ServiceId, TaskId};

const GET_OBJECTS: u16 = (10 << 8) | 19;
/// `struct nfgenmsg` for IPv4.
const IPV4: [u8; 4] = [2, 0, 0, 0];
const OBJECT_TABLE: u16 = 1;
const OBJECT_NAME: u16 = 2;
const OBJECT_DATA: u16 = 4;
const COUNTER_PACKETS: u16 = 2;

/// Connections of a service on both paths. The sum only grows, although a new net shim and a reload
/// of the firewall reset their counters.
#[derive(Debug, Default)]
pub(super) struct Meter {
    sum: ServedCount,
    copied: ServedCount,
    forwarded: u64,
    at: Option<Instant>,
}

impl Meter {
    /// `open` includes connections that the net shim copies.
    fn add(&mut self, copied: ServedCount, forwarded: u64, open: u64, now: Instant) -> ServedCount {
        let elapsed = now - self.at.replace(now).unwrap_or(now);
        let elapsed = Nanos::try_from(elapsed.as_nanos()).unwrap_or(Nanos::MAX);
        let mut growth = copied.since(self.copied);
        growth.begun += forwarded.checked_sub(self.forwarded).unwrap_or(forwarded);
        growth.busy = growth.busy.max(elapsed.saturating_mul(open));
        (self.copied, self.forwarded) = (copied, forwarded);
        self.sum = self.sum.plus(growth);
        self.sum
    }
}

impl Ports {
    /// Adds the forwarded connections to the counts of the net shim. Blocking.
    pub(crate) fn add_load(&self, counts: &mut [(ServiceId, ServedCount)]) {
        let counters = self.counters();
        for (service, count) in counts {
            let tasks: Vec<TaskId> = match self.lock().backends.get(service) {
                Some(tasks) => tasks.keys().copied().collect(),
                None => continue,
            };
            let open = tasks.into_iter();
            let open = open.filter_map(|task| self.inbound(*service, task));
            let open = open.map(|inbound| inbound.count(true) as u64).sum();
            let forwarded = counters.get(&rules::counter(*service)).copied();
            let mut state = self.lock();
            let meter = state.meters.entry(*service).or_default();
            *count = meter.add(*count, forwarded.unwrap_or(0), open, Instant::now());
        }
    }

    /// Number of connections and flows that were forwarded to services.
    pub fn total(&self) -> u64 {
        self.counters().get(rules::TOTAL).copied().unwrap_or(0)
    }

    /// Counters of the table by name; none without the table.
    pub(super) fn counters(&self) -> BTreeMap<String, u64> {
        read_counters(&self.firewall.table(super::PORTS)).unwrap_or_default()
    }
}

fn read_counters(table: &str) -> io::Result<BTreeMap<String, u64>> {
    let request = Message::new(GET_OBJECTS, DUMP, &IPV4)
        .attribute(OBJECT_TABLE, format!("{table}\0").as_bytes());
    let mut counters = BTreeMap::new();
    Socket::open_netfilter()?.dump(request, |message| counters.extend(counter(message)))?;
    Ok(counters)
}

/// Rules of NAT see the first packet of each connection only.
fn counter(message: &[u8]) -> Option<(String, u64)> {
    let part = |of, wanted| Some(attributes(of).find(|(kind, _)| *kind == wanted)?.1);
    let body = message.get(HEADER + IPV4.len()..)?;
    let name = str::from_utf8(part(body, OBJECT_NAME)?).ok()?;
    let packets = part(part(body, OBJECT_DATA)?, COUNTER_PACKETS)?;
    let packets = u64::from_be_bytes(packets.try_into().ok()?);
    Some((name.trim_end_matches('\0').to_owned(), packets))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn counts_each_connection_once_across_resets() {
        let (mut meter, start) = (Meter::default(), Instant::now());
        let count = |begun, busy| ServedCount { begun, busy };
        let at = |nanos| start + Duration::from_nanos(nanos);
        assert_eq!(meter.add(count(1, 0), 5, 3, at(0)), count(6, 0));
        assert_eq!(meter.add(count(2, 10), 7, 3, at(10)), count(9, 30));
        assert_eq!(meter.add(count(2, 20), 1, 0, at(20)), count(10, 40));
    }
}
