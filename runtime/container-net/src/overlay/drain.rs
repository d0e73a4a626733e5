//! Waits until the connections that a container accepted over its overlay networks have closed.
//!
//! The kernel does not report the end of a connection to others, so its list is read repeatedly.
//! Invariant: the last task of a service waits only for the answers that it owes. Nobody takes new connections
//! meanwhile, and the idle ones of a pool never close.

use super::{Attachments, Router};
use crate::kernel::sockets::{self, Ends};
use crate::kernel::tables::{self, ESTABLISHED, LISTENING, of_process as read};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::Instant;
use wsw_api::ServiceId;
use wsw_archive::files;

/// Time without a new connection after which the other nodes are taken to know that the task does not
/// serve any more. A busy node learns it late, and keeps sending connections until then.
const ANNOUNCEMENT_DELAY: Duration = Duration::from_millis(500);
/// First and longest pause between two looks at the list, which takes less than a millisecond.
const FIRST_PAUSE: Duration = Duration::from_millis(2);
const LONGEST_PAUSE: Duration = Duration::from_millis(100);

impl Router {
    /// True if no task of a service takes connections in these networks, and none would be woken for them. The
    /// table has a stopping task as serving for as long as it is too old to tell.
    pub fn is_unserved(&self, service: ServiceId, networks: &Attachments) -> bool {
        let table = &self.lock().table;
        let is_unserved = |network| {
            let row = table.service(network, service);
            row.is_some_and(|it| !it.can_sleep) && table.backends(network, service).next().is_none()
        };
        !networks.is_empty() && networks.ids().into_iter().all(is_unserved)
    }
}

/// Returns once the container with this process has no such connections and gets no new ones, or
/// after the limit.
pub async fn drain(
    pid: u32,
    networks: &Attachments,
    limit: Duration,
    is_last: &(dyn Fn() -> bool + Sync),
) {
    let look = move |is_last: bool| {
        let lists = read(pid, "tcp") + &read(pid, "tcp6");
        let namespace = PathBuf::from(format!("/proc/{pid}/ns/net"));
        let answered = is_last.then(|| sockets::answered(&namespace));
        (lists, passive_opens(&read(pid, "snmp")), answered)
    };
    let closed = async {
        let (mut known, mut quiet_since, mut pause) = (None, Instant::now(), FIRST_PAUSE);
        let mut served = BTreeSet::new();
        loop {
            let is_last = is_last();
            let Ok((lists, opens, answered)) = files::blocking(move || look(is_last)).await else {
                return;
            };
            if opens != known {
                (known, quiet_since) = (opens, Instant::now());
            }
            let answered = answered.into_iter().flatten();
            served.extend(answered.filter(|it| !it.1.is_streaming()).map(|it| it.0));
            let is_announced = is_last || quiet_since.elapsed() >= ANNOUNCEMENT_DELAY;
            if is_announced && inbound(&lists, networks).is_subset(&served) {
                return;
            }
            tokio::time::sleep(pause).await;
            pause = LONGEST_PAUSE.min(pause * 2);
        }
    };
    // Whoever is still connected then sees the end of the container.
    let _ = tokio::time::timeout(limit, closed).await;
}

/// Number of TCP connections that a network namespace has accepted so far, from its table `snmp`.
/// Most requests begin and end between two looks at the sockets.
fn passive_opens(snmp: &str) -> Option<u64> {
    let mut rows = snmp.lines().filter(|line| line.starts_with("Tcp:"));
    let mut columns = rows.next()?.split(' ').zip(rows.next()?.split(' '));
    let (_, count) = columns.find(|(name, _)| *name == "PassiveOpens")?;
    count.parse().ok()
}

/// Returns the open connections to listening ports of overlay addresses.
fn inbound(lists: &str, networks: &Attachments) -> BTreeSet<Ends> {
    let in_state = |wanted| tables::sockets(lists).filter(move |socket| socket.state == wanted);
    let ports: BTreeSet<u16> = in_state(LISTENING).map(|it| it.local.port()).collect();
    let accepted = in_state(ESTABLISHED).filter(|it| ports.contains(&it.local.port()));
    let own = accepted.filter(|it| networks.has(it.local.ip()));
    own.map(|it| (it.local, it.peer)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::overlay::attachments::NetworkInterface;
    use crate::overlay::fixture::network;
    use std::net::{IpAddr, SocketAddr};

    fn line(local: &str, state: u8) -> String {
        let local: SocketAddr = local.parse().unwrap();
        let octets = match local.ip() {
            IpAddr::V4(four) => four.octets().to_vec(),
            IpAddr::V6(six) => six.octets().to_vec(),
        };
        let words = octets.chunks(4).map(|word| {
            let number = u32::from_ne_bytes(word.try_into().unwrap());
            format!("{number:08X}")
        });
        let address = words.collect::<String>();
        format!(
            "   0: {address}:{:04X} 0401000A:C001 {state:02X} 00000000:00000000\n",
            local.port()
        )
    }

    #[test]
    fn counts_connections_that_have_closed() {
        let opens = || passive_opens(&read(std::process::id(), "snmp")).unwrap();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let before = opens();
        drop(std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap());
        drop(listener.accept().unwrap());
        assert!(opens() > before);
        assert_eq!(passive_opens(""), None);
    }

    #[test]
    fn waits_only_for_inbound_overlay_connections() {
        let networks = Attachments {
            networks: vec![NetworkInterface {
                network: network(),
                address: [10, 0, 1, 3].into(),
                number: None,
            }],
            servers: Vec::new(),
            own: Default::default(),
            options: Default::default(),
        };
        let heading = "  sl  local_address rem_address   st tx_queue rx_queue\n";
        let listening = heading.to_owned() + &line("[::]:80", LISTENING);
        for (local, expected) in [
            ("10.0.1.3:80", true),
            ("[::ffff:10.0.1.3]:80", true),
            ("10.0.1.3:40000", false),
            ("127.0.0.1:80", false),
            ("172.17.0.2:80", false),
        ] {
            let lists = listening.clone() + &line(local, ESTABLISHED);
            assert_eq!(!inbound(&lists, &networks).is_empty(), expected, "{local}");
            let closing = listening.clone() + &line(local, tables::CLOSE_WAIT);
            assert!(inbound(&closing, &networks).is_empty(), "{local}");
        }
    }
}
