//! Waits until the connections that a container accepted over its overlay networks have closed.
//!
//! The kernel does not report the end of a connection to others, so its list is read repeatedly.

use super::Attachments;
use crate::kernel::tables::{self, ESTABLISHED, LISTENING, of_process as read};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;
use wsw_archive::files;

/// Time without a new connection after which the other nodes are taken to know that the task does not
/// serve any more. A busy node learns it late, and keeps sending connections until then.
const ANNOUNCEMENT_DELAY: Duration = Duration::from_millis(500);
/// Pause between two looks at the list, which takes less than a millisecond.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns once the container with this process has no such connections and gets no new ones, or
/// after the limit.
pub async fn drain(pid: u32, networks: &Attachments, limit: Duration) {
    let look = move || {
        let lists = read(pid, "tcp") + &read(pid, "tcp6");
        (lists, passive_opens(&read(pid, "snmp")))
    };
    let closed = async {
        let (mut known, mut quiet_since) = (None, Instant::now());
        while let Ok((lists, opens)) = files::blocking(look).await {
            if opens != known {
                (known, quiet_since) = (opens, Instant::now());
            }
            if quiet_since.elapsed() >= ANNOUNCEMENT_DELAY && !has_inbound(&lists, networks) {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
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

/// Returns true if a connection to a listening port of an overlay address is open.
fn has_inbound(lists: &str, networks: &Attachments) -> bool {
    let in_state = |wanted| {
        let sockets = tables::sockets(lists).filter(move |socket| socket.state == wanted);
        sockets.map(|socket| socket.local)
    };
    let ports: BTreeSet<u16> = in_state(LISTENING).map(|local| local.port()).collect();
    in_state(ESTABLISHED).any(|local| ports.contains(&local.port()) && networks.has(local.ip()))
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
            assert_eq!(has_inbound(&lists, &networks), expected, "{local}");
            let closing = listening.clone() + &line(local, tables::CLOSE_WAIT);
            assert!(!has_inbound(&closing, &networks), "{local}");
        }
    }
}
