//! Tests of requests that a shim sends for its guests.

use super::super::guests::{Guests, SharedDialer};
use async_trait::async_trait;
use rustix::net::{AddressFamily, RecvFlags, SocketAddrUnix, SocketType};
use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use wsw_api::TaskId;
use wsw_api::runtime::Result;
use wsw_api::shim::{
    GuestCall, GuestFrame, GuestRequest, GuestResult, HandoverOutcome, MAX_HANDOVER,
};
use wsw_container_net::ServiceDialer;
use wsw_shim_common::seqpacket;

const DB: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 2);
const OWN: Ipv4Addr = Ipv4Addr::new(10, 0, 1, 5);

/// Network with the service `db`. A connection to it gets both addresses as text.
struct OneService;

#[async_trait]
impl ServiceDialer for OneService {
    fn lookup(&self, _: TaskId, name: &str) -> Option<Vec<IpAddr>> {
        (name == "db").then(|| vec![DB.into()])
    }
    fn source(&self, _: TaskId, target: IpAddr) -> Option<IpAddr> {
        (target == DB).then(|| OWN.into())
    }
    async fn deliver(
        &self,
        client: SocketAddr,
        target: SocketAddr,
        connection: BorrowedFd<'_>,
    ) -> Result<HandoverOutcome> {
        if target.port() != 5432 {
            return Ok(HandoverOutcome::None);
        }
        let mut connection = UnixStream::from(connection.try_clone_to_owned().unwrap());
        write!(connection, "{client} {target}").unwrap();
        Ok(HandoverOutcome::Taken)
    }
    async fn wake(&self, _: IpAddr) -> bool {
        false
    }
}

fn receive(channel: &OwnedFd) -> GuestFrame {
    let mut buffer = [0_u8; MAX_HANDOVER];
    let (length, _) = rustix::net::recv(channel, &mut buffer, RecvFlags::empty()).unwrap();
    rmp_serde::from_slice(&buffer[..length]).unwrap()
}

fn task(number: u8) -> TaskId {
    TaskId::from_bytes([number; 16])
}

/// Sends a request as the shim does, and waits for its answer.
fn ask(channel: &OwnedFd, task: TaskId, call: GuestCall, with: Option<&OwnedFd>) -> GuestResult {
    let request = GuestRequest { seq: 7, task, call };
    let message = rmp_serde::to_vec_named(&request).unwrap();
    let descriptors: Vec<_> = with.iter().map(|descriptor| descriptor.as_fd()).collect();
    seqpacket::send(channel, &message, &descriptors).unwrap();
    let GuestFrame::Answer { seq, result } = receive(channel) else {
        panic!("no answer")
    };
    assert_eq!(seq, 7);
    result
}

#[tokio::test]
async fn guests_reach_only_their_own_tasks_networks() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("1.sock.fd");
    let listener = rustix::net::socket(AddressFamily::UNIX, SocketType::SEQPACKET, None).unwrap();
    rustix::net::bind(&listener, &SocketAddrUnix::new(&path).unwrap()).unwrap();
    rustix::net::listen(&listener, 1).unwrap();
    let dialer = SharedDialer::default();
    let guests = Guests::new(dialer.clone());
    let _admission = guests.admit(task(1), Default::default());
    drop(guests.admit(task(2), Default::default()));
    guests.serve(&path).unwrap();
    let shim = tokio::task::spawn_blocking(move || {
        let channel = rustix::net::accept(&listener).unwrap();
        assert_eq!(receive(&channel), GuestFrame::Serve);
        let lookup =
            |number, name: &str| ask(&channel, task(number), GuestCall::Lookup(name.into()), None);
        assert_eq!(lookup(1, "db"), GuestResult::Addresses(vec![DB]));
        assert_eq!(lookup(1, "example.com"), GuestResult::Unknown);
        assert_eq!(lookup(2, "db"), GuestResult::Refused, "it has ended");
        let outside = ask(
            &channel,
            task(1),
            GuestCall::Resolve("localhost".into()),
            None,
        );
        assert_eq!(outside, GuestResult::Refused, "it has no outbound list");
        let connect = |address: Ipv4Addr, port| {
            let target = SocketAddr::from((address, port));
            let (mut near, far) = UnixStream::pair().unwrap();
            let far = OwnedFd::from(far);
            let call = GuestCall::Connect { port: 4000, target };
            let result = ask(&channel, task(1), call, Some(&far));
            drop(far);
            let mut text = String::new();
            near.read_to_string(&mut text).unwrap();
            (result, text)
        };
        let greeting = format!("{OWN}:4000 {DB}:5432");
        assert_eq!(connect(DB, 5432), (GuestResult::Connected, greeting));
        assert_eq!(connect(DB, 1).0, GuestResult::Refused);
        assert_eq!(connect(OWN, 5432).0, GuestResult::Refused);
        let target = SocketAddr::from((DB, 5432));
        let call = GuestCall::Connect { port: 1, target };
        let result = ask(&channel, task(1), call, None);
        assert_eq!(result, GuestResult::Refused, "no descriptor");
    });
    // The first request waits for the worker.
    dialer.send_replace(Some(Arc::new(OneService)));
    shim.await.unwrap();
}
