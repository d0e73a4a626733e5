//! Invalid network input: random datagrams and malformed frames on every kind of stream, sent to
//! real daemons. The cluster's processes, sessions and tasks continue, and memory use is limited.

use crate::harness::root_authority::{CertificateSpec, RootAuthority, identity_text};
use crate::harness::untrusted_peer::UntrustedPeer;
use crate::harness::{Cluster, Node, guest, memory_kib, sized, until};
use std::collections::BTreeMap;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;
use wsw_api::control::{Request, Write};
use wsw_api::session::WorkerFrame;
use wsw_manager::raft::stored::{StoredId, StoredVote};
use wsw_manager::raft::wire::{Append, EncodedEntry, Hello, PeerRequest};
use wsw_net::{Connection, FrameReceiver, FrameSender, Protocol, dial_unknown};

/// Datagrams sent to each node.
const DATAGRAMS: usize = 20_000;
/// Memory in KiB that a daemon may retain afterwards: buffers of the QUIC library and of the
/// allocator.
const MOST: u64 = 96 << 10;

/// Pseudorandom bytes.
struct Bytes(u64);

impl Bytes {
    fn next(&mut self) -> u64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        self.0 >> 33
    }

    fn some(&mut self, most: u64) -> Vec<u8> {
        (0..self.next() % most).map(|_| self.next() as u8).collect()
    }
}

/// Cluster with one manager and one worker, each running a task, and its state before the test.
struct Baseline {
    cluster: Cluster,
    worker: String,
    sessions: usize,
    running: BTreeMap<String, i64>,
    pids: Vec<i32>,
    memory: Vec<u64>,
}

impl Baseline {
    fn new(cluster: Cluster) -> Self {
        cluster.load_everywhere("tick", &guest("tick"));
        cluster
            .manager
            .line("service create -d --name t --mode global tick")
            .ok();
        let running = cluster.manager.wait_running("t", 2);
        let worker = cluster.workers[0].id();
        let sessions = cluster.sessions(&worker);
        let nodes = [&cluster.manager, &cluster.workers[0]];
        let (pids, memory) = (
            nodes.iter().map(|node| node.pid()).collect(),
            nodes.iter().map(|node| memory_kib(node.pid())).collect(),
        );
        Self {
            cluster,
            worker,
            sessions,
            running,
            pids,
            memory,
        }
    }

    fn nodes(&self) -> [&Node; 2] {
        [&self.cluster.manager, &self.cluster.workers[0]]
    }

    /// Checks that sessions, tasks, processes and memory use are unchanged and that the cluster
    /// still works.
    #[track_caller]
    fn check_unchanged(&self, name: &str) {
        let manager = &self.cluster.manager;
        self.cluster.wait_states(&["ready"], 2);
        manager
            .line(&format!(
                "service create -d --name {name} --replicas 4 tick"
            ))
            .ok();
        manager.wait_running(name, 4);
        manager.wsw(&["service", "rm", name]).ok();
        assert_eq!(manager.running("t"), self.running, "the same tasks run");
        assert_eq!(
            self.cluster.sessions(&self.worker),
            self.sessions,
            "no session ended"
        );
        for (index, node) in self.nodes().into_iter().enumerate() {
            assert_eq!(node.pid(), self.pids[index]);
            assert!(!node.log().contains("panicked"), "{}", node.log());
            until("the memory for garbage to be released", || {
                let now = memory_kib(node.pid());
                if now < self.memory[index] + MOST {
                    Ok(())
                } else {
                    Err(format!("{} KiB, {} before", now, self.memory[index]))
                }
            });
        }
    }
}

#[test]
fn random_datagrams_have_no_effect() {
    let baseline = Baseline::new(Cluster::of(1));
    std::thread::scope(|scope| {
        for (index, node) in baseline.nodes().into_iter().enumerate() {
            let at: SocketAddr = node.remote().parse().expect("it is an address");
            scope.spawn(move || {
                let (socket, mut bytes) = (
                    UdpSocket::bind((node.addr(), 0)).expect("a port is free"),
                    Bytes(index as u64 + 1),
                );
                for number in 0..DATAGRAMS {
                    let mut datagram = bytes.some(1_500);
                    // Headers like those of QUIC: long ones of known and unknown versions, with
                    // connection IDs of all lengths, and short ones.
                    if let Some(head) = datagram.first_chunk_mut::<6>() {
                        let kind = head[0] & 0x3f;
                        match number % 4 {
                            0 => *head = [0xc0 | kind, 0, 0, 0, 1, bytes.next() as u8 % 24],
                            1 => *head = [0x80 | kind, 0x0a, 0x1a, 0x2a, 0x3a, 8],
                            2 => head[0] = 0x40 | kind,
                            _ => {}
                        }
                    }
                    // A full socket buffer drops datagrams, as a network does.
                    let _lost = socket.send_to(&datagram, at);
                }
            });
        }
    });
    baseline.check_unchanged("after");
}

/// Invalid content for a stream of frames. `limit` is the maximum frame size, `valid` the content
/// of a valid frame.
fn nonsense(bytes: &mut Bytes, limit: u32, valid: &[u8]) -> Vec<Vec<u8>> {
    let framed = |length: u32, body: &[u8]| [&length.to_le_bytes()[..], body].concat();
    let whole = |body: &[u8]| framed(body.len() as u32, body);
    let unknown =
        rmp_serde::to_vec_named(&BTreeMap::from([("Confess", BTreeMap::from([("all", 1)]))]))
            .expect("it is written");
    let deep = [0x91; 3_000];
    let mut input = vec![
        Vec::new(),
        vec![7],
        framed(limit + 1, &[0; 64]),
        framed(u32::MAX, &[]),
        framed(limit, &[0xc1; 100]),
        framed(valid.len() as u32 + 1, valid),
        whole(&valid[..valid.len() / 2]),
        whole(&[valid, &[0xc0][..]].concat()),
        whole(&unknown),
        whole(&[0xdd, 0xff, 0xff, 0xff, 0xff]),
        whole(&[0xdf, 0xff, 0xff, 0xff, 0xff]),
        whole(&deep),
        whole(&[]),
    ];
    input.extend((0..sized(4, 30)).map(|_| bytes.some(2_000)));
    input.extend((0..sized(4, 30)).map(|_| whole(&bytes.some(2_000))));
    input
}

/// Sends bytes on a new stream, which is then finished or dropped. Responses are ignored.
async fn say(
    connection: &Connection,
    first: &[u8],
    input: &[u8],
    finish: bool,
) -> Result<(), wsw_net::Error> {
    let (mut send, mut receive) = connection.open().await?;
    send.write(first).await?;
    send.write(input).await?;
    if finish {
        // The peer may stop reading earlier.
        let _stopped = tokio::time::timeout(Duration::from_secs(1), send.finish()).await;
        while let Ok(Ok(Some(_))) =
            tokio::time::timeout(Duration::from_secs(1), receive.read(1 << 16)).await
        {}
    }
    Ok(())
}

/// Encodes a frame.
fn frame(value: &impl serde::Serialize) -> Vec<u8> {
    let body = rmp_serde::to_vec_named(value).expect("it is written");
    [&(body.len() as u32).to_le_bytes()[..], &body].concat()
}

/// Sends invalid content as an unknown node that wants to join.
fn joins(baseline: &Baseline, bytes: &mut Bytes) {
    let at: SocketAddr = baseline
        .cluster
        .manager
        .remote()
        .parse()
        .expect("it is an address");
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .expect("there are threads");
    for (number, input) in nonsense(bytes, 16 << 10, &[0x80]).iter().enumerate() {
        runtime.block_on(async {
            let (connection, _) = dial_unknown(at, Arc::new(|_: &[u8; 32]| true))
                .await
                .expect("anybody may ask");
            let _closed = say(&connection, &[], input, number % 2 == 0).await;
        });
    }
    assert_eq!(baseline.cluster.states().len(), 2, "no node was admitted");
}

/// Sends invalid Raft requests, log entries and snapshots on a connection with a valid handshake.
fn managers(baseline: &Baseline, peer: &UntrustedPeer, bytes: &mut Bytes) {
    let at = &baseline.cluster.manager;
    let vote = StoredVote(1, 1, true);
    let meta = rmp_serde::from_slice(
        &rmp_serde::to_vec(&(
            Option::<StoredId>::None,
            Option::<StoredId>::None,
            (vec![[1_u64]], BTreeMap::<u64, String>::new()),
        ))
        .expect("it is written"),
    );
    let write = Write::RemoveService {
        id: "0000000000000000000000000".parse().expect("it is an id"),
    };
    let mut asks = vec![
        frame(&PeerRequest::Append(Append {
            vote,
            prev: None,
            commit: None,
            entries: vec![(1, EncodedEntry(bytes.some(400)))],
        })),
        frame(&PeerRequest::Append(Append {
            vote,
            prev: Some(StoredId(9, 9, 9)),
            commit: Some(StoredId(9, 9, u64::MAX)),
            entries: Vec::new(),
        })),
        frame(&PeerRequest::Transfer {
            from: vote,
            to: 1,
            last: None,
        }),
        frame(&PeerRequest::Write(Box::new(Request {
            id: wsw_api::id::RequestId::from_bytes([0; 16]),
            write,
        }))),
    ];
    if let Ok(meta) = meta {
        asks.push(
            [
                frame(&PeerRequest::Snapshot { vote, meta }),
                bytes.some(5_000),
            ]
            .concat(),
        );
    }
    for input in nonsense(bytes, 8 << 20, &frame(&PeerRequest::ReadIndex)[4..])
        .iter()
        .chain(&asks)
    {
        for finish in [true, false] {
            peer.block_on(async {
                let connection = peer.dial(at, Protocol::Raft).await.expect("a manager may");
                let (send, receive) = connection.open().await.expect("there is a stream");
                let mut greeting = FrameSender::<Hello>::new(send, 1 << 10);
                greeting
                    .send(&Hello {
                        incarnation: None,
                        to: None,
                    })
                    .await
                    .expect("it is sent");
                let _finished = greeting.finish().await;
                FrameReceiver::<Hello>::new(receive, 1 << 10)
                    .only()
                    .await
                    .expect("it is answered");
                let _stopped = say(&connection, &[], input, finish).await;
                // A valid request on the same connection gets a response.
                let (send, receive) = connection.open().await.expect("there is a stream");
                let mut ask = FrameSender::<PeerRequest>::new(send, 1 << 10);
                ask.send(&PeerRequest::ReadIndex).await.expect("it is sent");
                let answer = FrameReceiver::<wsw_manager::raft::wire::Reply>::new(receive, 1 << 20)
                    .only()
                    .await
                    .expect("it is answered");
                assert!(
                    matches!(answer, wsw_manager::raft::wire::Reply::Read(_)),
                    "{answer:?}"
                );
                connection.close(wsw_net::Close::Done, "");
            });
        }
    }
    // Invalid content instead of the handshake.
    for input in nonsense(bytes, 8 << 20, &[0x80]) {
        peer.block_on(async {
            let connection = peer.dial(at, Protocol::Raft).await.expect("a manager may");
            let _closed = say(&connection, &[], &input, true).await;
        });
    }
}

mod long {
    use super::*;

    #[test]
    fn malformed_frames_end_only_their_connection() {
        let (authority, cluster) = (RootAuthority::new(400), Cluster::of(1));
        authority.install(&cluster.manager);
        let baseline = Baseline::new(cluster);
        let peer = |node: &Node, role| {
            let key = identity_text(node, "node.key");
            UntrustedPeer::new(
                &authority.pem,
                &authority.certify(&CertificateSpec::of(node, role), &key),
                &key,
                node.addr(),
            )
        };
        let (manager, worker) = (
            peer(&baseline.cluster.manager, "swarm-manager"),
            peer(&baseline.cluster.workers[0], "swarm-worker"),
        );
        let mut bytes = Bytes(3);
        let valid = rmp_serde::to_vec_named(&WorkerFrame::Statuses {
            seq: 7,
            rows: Vec::new(),
        })
        .expect("it is written");
        let incarnation = frame(&WorkerFrame::Incarnation {
            manager: None,
            heard: 0,
        });
        let kinds: [(&UntrustedPeer, &Node, Protocol, u32, &[u8]); 8] = [
            (
                &worker,
                &baseline.cluster.manager,
                Protocol::Session,
                8 << 20,
                &[],
            ),
            (
                &worker,
                &baseline.cluster.manager,
                Protocol::Session,
                8 << 20,
                &incarnation,
            ),
            (
                &worker,
                &baseline.cluster.manager,
                Protocol::Blob,
                4 << 10,
                &[],
            ),
            (
                &manager,
                &baseline.cluster.workers[0],
                Protocol::Blob,
                4 << 10,
                &[],
            ),
            (
                &manager,
                &baseline.cluster.workers[0],
                Protocol::Relay,
                512,
                &[],
            ),
            (
                &worker,
                &baseline.cluster.manager,
                Protocol::Relay,
                512,
                &[],
            ),
            (
                &manager,
                &baseline.cluster.workers[0],
                Protocol::Logs,
                512,
                &[],
            ),
            (
                &manager,
                &baseline.cluster.workers[0],
                Protocol::Frames,
                256,
                &[],
            ),
        ];
        for (peer, at, kind, limit, first) in kinds {
            for (number, input) in nonsense(&mut bytes, limit, &valid).iter().enumerate() {
                peer.block_on(async {
                    let connection = peer
                        .dial(at, kind)
                        .await
                        .unwrap_or_else(|error| panic!("{}: {error}", kind.name()));
                    // The peer may have closed the connection in the meantime.
                    let _closed = say(&connection, first, input, number % 2 == 0).await;
                    connection.close(wsw_net::Close::Done, "");
                });
            }
        }
        joins(&baseline, &mut bytes);
        managers(&baseline, &manager, &mut bytes);
        baseline.check_unchanged("after");
    }
}
