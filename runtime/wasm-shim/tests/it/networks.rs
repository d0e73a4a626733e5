//! Tasks in overlay networks: connections that their guests open, and connections for one task. The
//! test answers the guests' requests in the role of the daemon.

use crate::{
    guests,
    harness::{self, Shim, service},
};
use serde_json::json;
use std::{
    io::{BufRead, BufReader, Write},
    net::{SocketAddr, TcpStream},
    os::fd::OwnedFd,
};
use wsw_api::{
    id::TaskId,
    shim::{
        self, GuestCall, GuestFrame, GuestRequest, GuestResult, HandoverOutcome, MAX_HANDOVER,
        Network,
    },
};
use wsw_shim_common::seqpacket;

fn send(channel: &OwnedFd, frame: &GuestFrame) {
    harness::send(channel, &rmp_serde::to_vec_named(frame).unwrap(), &[]);
}

/// Receives the next request of a guest.
fn receive(channel: &OwnedFd) -> (GuestRequest, Option<OwnedFd>) {
    let mut message = seqpacket::receive(channel, MAX_HANDOVER).unwrap().unwrap();
    let request = rmp_serde::from_slice(&message.bytes).unwrap();
    (request, message.descriptors.pop())
}

#[tokio::test]
async fn guests_connect_to_their_networks_through_the_daemon() {
    let shim = Shim::start_with(10, Network::Inet).await;
    let channel = harness::open_handover(&shim.socket());
    send(&channel, &GuestFrame::Serve);
    let mut channel = Some(channel);
    for (port, result, code) in [
        (80, GuestResult::Connected, 0),
        (8081, GuestResult::Refused, 1),
    ] {
        let task = TaskId::from_bytes([code; 16]);
        let id = task.to_string();
        let program = shim.program(&guests::connect([10, 0, 1, 2], port));
        shim.run(&id, &program, |config| {
            config["annotations"][shim::NETWORKS] = json!("10.0.1.0/24");
        })
        .await;
        let own = channel.take().unwrap();
        let answering = tokio::task::spawn_blocking(move || {
            let (request, connection) = receive(&own);
            assert_eq!(request.task, task);
            let GuestCall::Connect {
                port: client,
                target,
            } = request.call
            else {
                panic!("{request:?}")
            };
            assert_eq!(target, SocketAddr::from(([10, 0, 1, 2], port)));
            let connection = TcpStream::from(connection.unwrap());
            assert_eq!(connection.peer_addr().unwrap().port(), client);
            let seq = request.seq;
            send(&own, &GuestFrame::Answer { seq, result });
            own
        });
        channel = Some(answering.await.unwrap());
        assert_eq!(shim.wait(&id).await.code, u32::from(code));
    }
}

fn status(connection: &mut TcpStream) -> String {
    write!(connection, "GET / HTTP/1.1\r\nHost: test\r\n\r\n").unwrap();
    let mut line = String::new();
    BufReader::new(connection).read_line(&mut line).unwrap();
    line.split(' ').nth(1).unwrap().to_owned()
}

#[tokio::test]
async fn connections_to_one_task_stay_there() {
    let mut shim = Shim::start(10).await;
    let server = shim.program(guests::SERVER);
    let [busy, free, missing] = [1, 2, 3].map(|number| TaskId::from_bytes([number; 16]));
    for task in [busy, free] {
        shim.run(&task.to_string(), &server, |config| {
            config["annotations"][shim::MAX_INSTANCES] = json!("1");
            config["annotations"][shim::QUEUE] = json!("0");
        })
        .await;
    }
    let mut spinning = shim.connect_to(service(), Some(busy)).unwrap();
    write!(spinning, "GET /s HTTP/1.1\r\nHost: test\r\n\r\n").unwrap();
    shim.instantiated(&busy.to_string()).await;
    let mut connect = |task| shim.connect_to(service(), Some(task));
    assert_eq!(status(&mut connect(busy).unwrap()), "503");
    assert_eq!(status(&mut connect(free).unwrap()), "200");
    assert_eq!(connect(missing).unwrap_err(), HandoverOutcome::None);
}
