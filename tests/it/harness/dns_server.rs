//! DNS server of a test: answers for a few names, and remembers all queries.

use super::net::Host;
use parking_lot::Mutex;
use std::net::{Ipv4Addr, UdpSocket};
use std::sync::{Arc, mpsc};

/// Length of a message's header.
const HEADER: usize = 12;
/// Length of what follows the name in a query.
const TYPE_AND_CLASS: usize = 4;
/// Record type of an IPv4 address.
const A: [u8; 2] = [0, 1];

/// Server on port 53 of an address. Its thread runs until the process exits.
pub struct DnsServer {
    asked: Arc<Mutex<Vec<String>>>,
}

impl DnsServer {
    /// Starts the server in the network of a host. Other names than these do not exist.
    pub fn start(
        host: &Host,
        address: Ipv4Addr,
        names: &'static [(&'static str, Ipv4Addr)],
    ) -> Self {
        let asked = Arc::new(Mutex::new(Vec::new()));
        let (list, host) = (Arc::clone(&asked), host.clone());
        let (ready, is_ready) = mpsc::channel();
        std::thread::spawn(move || {
            host.enter_thread();
            let socket = UdpSocket::bind((address, 53)).expect("root can bind the port");
            ready.send(()).expect("the test waits");
            let mut buffer = [0; 512];
            while let Ok((length, client)) = socket.recv_from(&mut buffer) {
                let query = &buffer[..length];
                let name = name(query);
                let reply = answer(query, &name, names);
                list.lock().push(name);
                let _ = socket.send_to(&reply, client);
            }
        });
        is_ready.recv().expect("the server starts");
        Self { asked }
    }

    /// Names that were asked for so far, in lower case.
    pub fn asked(&self) -> Vec<String> {
        self.asked.lock().clone()
    }
}

fn name(query: &[u8]) -> String {
    let mut rest = query.get(HEADER..).unwrap_or_default();
    let mut labels = Vec::new();
    while let Some((length, after)) = rest.split_first().filter(|(length, _)| **length > 0) {
        let (label, after) = after.split_at(usize::from(*length).min(after.len()));
        labels.push(String::from_utf8_lossy(label).to_ascii_lowercase());
        rest = after;
    }
    labels.join(".")
}

fn answer(query: &[u8], name: &str, names: &[(&str, Ipv4Addr)]) -> Vec<u8> {
    // The name has a length byte before each label and a zero at its end.
    let kind = HEADER + name.len() + 1 + usize::from(!name.is_empty());
    let end = (kind + TYPE_AND_CLASS).min(query.len());
    let known = names.iter().find(|(known, _)| *known == name);
    let is_address = query.get(kind..kind + 2) == Some(&A[..]);
    let address = known.filter(|_| is_address).map(|(_, address)| address);
    let code = if known.is_some() { 0 } else { 3 };
    let count = u8::from(address.is_some());
    let mut reply = query[..2].to_vec();
    reply.extend([0x81, 0x80 | code, 0, 1, 0, count, 0, 0, 0, 0]);
    reply.extend(&query[HEADER..end]);
    if let Some(address) = address {
        // Pointer to the query's name, type, class, five seconds, length.
        reply.extend([0xc0, 0x0c, 0, 1, 0, 1, 0, 0, 0, 5, 0, 4]);
        reply.extend(address.octets());
    }
    reply
}
