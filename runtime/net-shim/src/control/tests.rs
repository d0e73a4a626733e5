//! Commands over real sockets, with descriptors.

use super::*;
use crate::tests::{ask, device, encoded, name_sockets, network, response, rows, send, task_id};
use rustix::net::{AddressFamily, SocketFlags, SocketType};
use std::os::fd::{AsFd, BorrowedFd};
use tokio::net::UnixStream;
use wsw_api::overlay::shim::{Resolver, Target};
use wsw_api::usage::ServedCount;
use wsw_test_support::corrupt::{Input, Mutator, cases};

/// A shim without a process.
struct Fixture {
    control: Arc<Control>,
    runtime: tokio::runtime::Runtime,
}

impl Fixture {
    fn new() -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let control = Control::new(Arc::default(), Services::new(None));
        Self { control, runtime }
    }

    /// Connects like a daemon: the returned end blocks.
    fn connect(&self) -> OwnedFd {
        let flags = SocketFlags::CLOEXEC;
        let (near, far) =
            rustix::net::socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)
                .unwrap();
        let far = std::os::unix::net::UnixStream::from(far);
        far.set_nonblocking(true).unwrap();
        let control = self.control.clone();
        self.runtime.spawn(async move {
            let far = UnixStream::from_std(far).unwrap();
            control.serve_connection(far.into()).await
        });
        near
    }
}

fn state(socket: &OwnedFd) -> State {
    let mut state = State::default();
    let mut answer = ask(socket, Command::State, &[]);
    while let Answer::StatePart(part) = answer {
        state.extend(part);
        answer = response(socket).answer;
    }
    match answer {
        Answer::State(last) => state.extend(last),
        other => panic!("{other:?}"),
    }
    state
}

fn failure(answer: Answer) -> String {
    match answer {
        Answer::Failed(reason) => reason,
        other => panic!("{other:?}"),
    }
}

fn resolver() -> Resolver {
    Resolver {
        task: task_id(1),
        networks: vec![network(1)],
        servers: Vec::new(),
        own: Default::default(),
    }
}

fn target() -> Target {
    Target {
        service: ServiceId::from_bytes([1; 16]),
        task: task_id(3),
        address: "10.0.1.3".parse().unwrap(),
        in_router: true,
        proxy_protocol: false,
        subnets: None,
    }
}

#[test]
fn state_stays_when_a_daemon_leaves() {
    let fixture = Fixture::new();
    let (sockets, _) = name_sockets();
    let first = fixture.connect();
    let descriptors = sockets.each_ref().map(AsFd::as_fd);
    assert_eq!(
        ask(&first, Command::Resolve(resolver()), &descriptors),
        Answer::Done
    );
    assert_eq!(ask(&first, Command::Table(rows()), &[]), Answer::Done);
    assert_eq!(ask(&first, Command::Admit(target()), &[]), Answer::Done);
    drop(first);
    let second = fixture.connect();
    let found = state(&second);
    assert_eq!((found.contract, found.carries), (CONTRACT, None));
    assert_eq!(found.resolvers, [task_id(1)]);
    assert_eq!(found.targets, [target()]);
    assert_eq!(
        ask(&second, Command::StopResolving(task_id(1)), &[]),
        Answer::Done
    );
    assert_eq!(state(&second).resolvers, []);
}

#[test]
fn large_states_are_answered_in_parts() {
    let fixture = Fixture::new();
    let socket = fixture.connect();
    let targets: Vec<Target> = (0..3_000_u128)
        .map(|number| Target {
            task: TaskId::from_bytes(number.to_be_bytes()),
            ..target()
        })
        .collect();
    for target in &targets {
        fixture.control.services.admit(target.clone());
    }
    assert_eq!(state(&socket).targets, targets);
    assert_eq!(state(&socket).contract, CONTRACT);
}

#[test]
fn wrong_descriptors_change_nothing() {
    let fixture = Fixture::new();
    let socket = fixture.connect();
    let (sockets, _) = name_sockets();
    let [udp, tcp] = sockets.each_ref().map(AsFd::as_fd);
    let resolve = Command::Resolve(resolver());
    let carry = Command::Carry {
        node: NodeId::from_bytes([1; 16]),
    };
    let cases: [(&Command, &[BorrowedFd<'_>], &str); 9] = [
        (&resolve, &[], "0 descriptors instead of 2"),
        (&resolve, &[udp], "1 descriptors instead of 2"),
        (&resolve, &[udp, tcp, udp], "3 descriptors instead of 2"),
        (&resolve, &[udp; 253], "too large"),
        (&resolve, &[tcp, udp], "no UDP socket"),
        (&resolve, &[udp, udp], "no listening socket"),
        (&carry, &[udp], "1 descriptors instead of 2"),
        (&Command::State, &[udp], "1 descriptors instead of 0"),
        (&Command::Exit, &[udp], "1 descriptors instead of 0"),
    ];
    for (command, descriptors, wanted) in cases {
        let reason = failure(ask(&socket, command.clone(), descriptors));
        assert!(reason.contains(wanted), "{command:?}: {reason}");
    }
    assert_eq!(state(&socket).resolvers, []);
    assert!(!fixture.control.exit.is_cancelled());
}

#[test]
fn unknown_and_large_messages_are_refused() {
    let fixture = Fixture::new();
    let socket = fixture.connect();
    // Commands of a newer daemon: without and with content.
    for command in [&b"\xa6Dances"[..], b"\x81\xa6Dances\xc0"] {
        let message = [b"\x82\xa3seq\x09\xa7command", command].concat();
        send(&socket, &message, &[]);
        let Response { seq, answer } = response(&socket);
        let reason = failure(answer);
        assert!(seq == 9 && reason.contains("Dances"), "{seq}: {reason}");
    }
    let mut change = rows();
    change.services[0].names = vec!["x".repeat(MAX_MESSAGE)];
    send(&socket, &encoded(300, Command::Table(change)), &[]);
    let Response { seq, answer } = response(&socket);
    assert_eq!(
        (seq, failure(answer).as_str()),
        (300, "the message is too large")
    );
    assert_eq!(fixture.control.shared.table().networks().count(), 0);
    assert_eq!(state(&socket).contract, CONTRACT);
}

#[test]
fn parts_of_a_change_take_effect_together() {
    let fixture = Fixture::new();
    let socket = fixture.connect();
    let networks = || fixture.control.shared.table().networks().count();
    let mut first = rows();
    let rest = TableChange {
        tasks: std::mem::take(&mut first.tasks),
        ..TableChange::default()
    };
    assert_eq!(
        ask(&socket, Command::TablePart(first.clone()), &[]),
        Answer::Done
    );
    assert_eq!(networks(), 0);
    // An incomplete change ends with its connection.
    drop(socket);
    let socket = fixture.connect();
    let empty = Command::Table(TableChange::default());
    assert_eq!(ask(&socket, empty, &[]), Answer::Done);
    assert_eq!(networks(), 0);
    assert_eq!(ask(&socket, Command::TablePart(first), &[]), Answer::Done);
    assert_eq!(ask(&socket, Command::Table(rest), &[]), Answer::Done);
    assert_eq!(networks(), 2);
    assert_eq!(fixture.control.shared.table().tasks().count(), 102);
}

#[test]
fn keys_need_a_device() {
    use wsw_api::overlay::tunnel::{Cipher, ReceiveKeys, Secret};
    let fixture = Fixture::new();
    let socket = fixture.connect();
    let keys = ReceiveKeys {
        peer: NodeId::from_bytes([1; 16]),
        index: 1,
        cipher: Cipher::Aes128Gcm,
        secret: Secret::new([0; 32]),
    };
    let peer = keys.peer;
    let reason = failure(ask(&socket, Command::Receive(keys), &[]));
    assert!(reason.contains("Carry"), "{reason}");
    assert_eq!(ask(&socket, Command::Forget(peer), &[]), Answer::Done);
}

#[test]
fn refused_keys_are_reported() {
    use wsw_api::overlay::tunnel::{Cipher, Secret, SendKeys};
    let fixture = Fixture::new();
    let socket = fixture.connect();
    let (_containers, device) = device();
    let port = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let node = NodeId::from_bytes([1; 16]);
    let descriptors = [device.as_fd(), port.as_fd()];
    let carried = ask(&socket, Command::Carry { node }, &descriptors);
    assert_eq!(carried, Answer::Done);
    let keys = SendKeys {
        peer: NodeId::from_bytes([2; 16]),
        addr: port.local_addr().unwrap(),
        max_datagram: 1_200,
        index: 1,
        cipher: Cipher::Aes128Gcm,
        secret: Secret::new([0; 32]),
        known: true,
    };
    let reason = failure(ask(&socket, Command::Send(keys), &[]));
    assert!(reason.contains("does not have"), "{reason}");
    let found = state(&socket);
    assert_eq!((found.carries, found.tunnels), (Some(node), Vec::new()));
}

#[test]
fn drained_targets_are_answered_when_done() {
    let fixture = Fixture::new();
    let socket = fixture.connect();
    assert_eq!(ask(&socket, Command::Admit(target()), &[]), Answer::Done);
    let drain = Command::Drain {
        service: target().service,
        task: target().task,
        limit_ms: 1_000,
    };
    assert_eq!(ask(&socket, drain, &[]), Answer::Done);
    assert_eq!(state(&socket).targets, []);
}

#[test]
fn corrupted_requests_are_answered() {
    let fixture = Fixture::new();
    let socket = fixture.connect();
    let valid = encoded(7, Command::Table(rows()));
    let mut mutator = Mutator::new(1);
    for _ in cases(500) {
        let bytes = mutator.mutant(&valid);
        // An empty message is the end of a connection, and a longer one cannot be sent.
        if bytes.is_empty() || bytes.len() > MAX_MESSAGE {
            continue;
        }
        let _input = Input {
            what: "net shim's request",
            bytes: &bytes,
        };
        send(&socket, &bytes, &[]);
        response(&socket);
    }
    assert_eq!(state(&socket).contract, CONTRACT);
}

#[test]
fn counts_only_services_with_containers() {
    let fixture = Fixture::new();
    let socket = fixture.connect();
    let (own, other) = (target().service, ServiceId::from_bytes([9; 16]));
    let served = || ask(&socket, Command::Served(vec![own, other]), &[]);
    assert_eq!(served(), Answer::Served(Vec::new()));
    assert_eq!(ask(&socket, Command::Admit(target()), &[]), Answer::Done);
    assert_eq!(
        served(),
        Answer::Served(vec![(own, ServedCount::default())])
    );
}
