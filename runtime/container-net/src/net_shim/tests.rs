//! Tests with a shim that this process plays: it answers commands and takes connections.

use super::NetShim;
use parking_lot::Mutex;
use rustix::net::{
    AddressFamily, RecvFlags, SendFlags, Shutdown, SocketAddrUnix, SocketFlags, SocketType,
};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::sync::Arc;
use std::thread;
use wsw_api::overlay::shim::{
    Answer, CONTRACT, Command, MAX_MESSAGE, Request, Response, State, Target,
};
use wsw_api::runtime::Error;
use wsw_api::shim::{Handover, HandoverAnswer, HandoverOutcome};
use wsw_api::{ServiceId, TaskId};
use wsw_shim_common::binary::Binary;

pub(crate) const SERVICE: ServiceId = ServiceId::from_bytes([1; 16]);

pub(crate) fn task(number: u8) -> TaskId {
    TaskId::from_bytes([number; 16])
}

pub(crate) fn target(number: u8) -> Target {
    Target {
        service: SERVICE,
        task: task(number),
        address: [10, 0, 0, number].into(),
        in_router: false,
        proxy_protocol: false,
        subnets: None,
    }
}

/// Shim with a record of its commands.
pub(crate) struct Shim {
    state: Arc<Mutex<State>>,
    commands: Arc<Mutex<Vec<Command>>>,
    connections: Arc<Mutex<Vec<Arc<OwnedFd>>>>,
    directory: tempfile::TempDir,
}

impl Shim {
    pub(crate) fn start(contract: u32, targets: Vec<Target>) -> Self {
        let state = State {
            contract,
            targets,
            ..State::default()
        };
        let shim = Self {
            state: Arc::new(Mutex::new(state)),
            commands: Arc::default(),
            connections: Arc::default(),
            directory: tempfile::tempdir().unwrap(),
        };
        shim.open();
        shim
    }

    /// Makes the sockets, as each process does.
    fn open(&self) {
        let (state, commands) = (self.state.clone(), self.commands.clone());
        self.listen("shim.sock", move |bytes| {
            let Request { seq, command } = rmp_serde::from_slice(bytes).unwrap();
            let mut answers = Vec::new();
            match &command {
                Command::State => {
                    let mut parts = state.lock().clone().split(2);
                    let last = parts.pop().unwrap();
                    answers.extend(parts.into_iter().map(Answer::StatePart));
                    answers.push(Answer::State(last));
                }
                Command::Forget(_) => answers.push(Answer::Failed("no such node".into())),
                _ => answers.push(Answer::Done),
            }
            commands.lock().push(command);
            let encode = |answer| rmp_serde::to_vec_named(&Response { seq, answer }).unwrap();
            answers.into_iter().map(encode).collect()
        });
        let commands = self.commands.clone();
        self.listen("shim.sock.fd", move |bytes| {
            let handover: Handover = rmp_serde::from_slice(bytes).unwrap();
            // As many tasks as it has received until now.
            let commands = commands.lock();
            let admits = |command: &&Command| matches!(command, Command::Admit(_));
            let outcome = match commands.iter().filter(admits).count() {
                0 => HandoverOutcome::None,
                _ => HandoverOutcome::Taken,
            };
            let seq = handover.seq;
            vec![rmp_serde::to_vec_named(&HandoverAnswer { seq, outcome }).unwrap()]
        });
    }

    /// `answer` returns the messages that answer one.
    fn listen(&self, name: &str, answer: impl Fn(&[u8]) -> Vec<Vec<u8>> + Send + Sync + 'static) {
        let kind = SocketType::SEQPACKET;
        let flags = SocketFlags::CLOEXEC;
        let socket = rustix::net::socket_with(AddressFamily::UNIX, kind, flags, None).unwrap();
        let path = SocketAddrUnix::new(self.directory.path().join(name)).unwrap();
        rustix::net::bind(&socket, &path).unwrap();
        rustix::net::listen(&socket, 16).unwrap();
        let (answer, connections) = (Arc::new(answer), self.connections.clone());
        thread::spawn(move || {
            while let Ok(connection) = rustix::net::accept(&socket) {
                let (connection, answer) = (Arc::new(connection), answer.clone());
                connections.lock().push(connection.clone());
                thread::spawn(move || {
                    let mut bytes = vec![0; MAX_MESSAGE];
                    while let Ok((_, length @ 1..)) =
                        rustix::net::recv(&connection, &mut bytes, RecvFlags::empty())
                    {
                        for message in answer(&bytes[..length]) {
                            // The daemon may have closed its end.
                            let _ = rustix::net::send(&connection, &message, SendFlags::NOSIGNAL);
                        }
                    }
                });
            }
        });
    }

    /// Closes all connections, and continues to listen.
    pub(crate) fn disconnect(&self) {
        for connection in self.connections.lock().drain(..) {
            rustix::net::shutdown(&connection, Shutdown::Both).unwrap();
        }
    }

    /// Daemon's side.
    pub(crate) fn client(&self) -> Arc<NetShim> {
        // No test starts a process.
        let binary = Binary::script(Path::new("/nonexistent"));
        NetShim::new(Arc::new(binary), None, self.directory.path().to_owned())
    }

    /// Commands since the last call, without queries for the state.
    pub(crate) fn commands(&self) -> Vec<Command> {
        let mut commands = std::mem::take(&mut *self.commands.lock());
        commands.retain(|command| *command != Command::State);
        commands
    }
}

#[tokio::test]
async fn adopts_a_running_shim() {
    let shim = Shim::start(CONTRACT, vec![target(1)]);
    let client = shim.client();
    assert_eq!(client.adopt().await.unwrap().targets, [target(1)]);
    let command = Command::Admit(target(2));
    let answer = client.call(command.clone(), Vec::new()).await;
    assert_eq!(answer, Ok(Answer::Done));
    assert_eq!(shim.commands(), [command]);
    assert_eq!(*client.process().borrow(), 0);
}

#[tokio::test]
async fn joins_the_parts_of_a_large_state() {
    let targets: Vec<Target> = (1..=5).map(target).collect();
    let shim = Shim::start(CONTRACT, targets.clone());
    let client = shim.client();
    assert_eq!(client.adopt().await.unwrap().targets, targets);
    // The second state does not begin with the first one.
    assert_eq!(client.adopt().await.unwrap().targets, targets);
}

#[tokio::test]
async fn a_refusal_is_an_error() {
    let shim = Shim::start(CONTRACT, Vec::new());
    let command = Command::Forget(wsw_api::NodeId::from_bytes([1; 16]));
    let client = shim.client();
    client.adopt().await.unwrap();
    let refused = client.call(command, Vec::new()).await;
    let expected = Error::Refused("net shim: no such node".into());
    assert_eq!(refused, Err(expected));
}

#[tokio::test]
async fn reconnects_to_a_living_shim() {
    let shim = Shim::start(CONTRACT, Vec::new());
    let client = shim.client();
    client.adopt().await.unwrap();
    shim.disconnect();
    let command = Command::Admit(target(1));
    // The first call may notice the end of the connection.
    while client.call(command.clone(), Vec::new()).await.is_err() {}
    assert_eq!(shim.commands().last(), Some(&command));
    assert_eq!(*client.process().borrow(), 0);
}

#[tokio::test]
async fn another_process_follows_a_closed_one() {
    let shim = Shim::start(CONTRACT, vec![target(1)]);
    let client = shim.client();
    client.adopt().await.unwrap();
    client.close().await;
    assert_eq!(shim.commands(), [Command::Exit]);
    let dismiss = Command::Dismiss {
        service: SERVICE,
        task: task(1),
    };
    assert_eq!(client.call(dismiss, Vec::new()).await, Ok(Answer::Done));
    assert!(shim.commands().is_empty(), "it needs no process");
    shim.open();
    let admit = Command::Admit(target(2));
    client.call(admit.clone(), Vec::new()).await.unwrap();
    assert_eq!(shim.commands(), [admit]);
}

#[tokio::test]
async fn leaves_containers_to_another_version() {
    let shim = Shim::start(CONTRACT + 1, vec![target(1)]);
    let client = shim.client();
    assert_eq!(client.adopt().await.unwrap().contract, CONTRACT + 1);
    let refused = client.call(Command::Admit(target(2)), Vec::new()).await;
    let error = refused.unwrap_err();
    assert!(error.is_temporary(), "{error}");
    let dismiss = Command::Dismiss {
        service: SERVICE,
        task: task(1),
    };
    client.call(dismiss.clone(), Vec::new()).await.unwrap();
    assert_eq!(shim.commands(), [dismiss]);
}

#[tokio::test]
async fn ends_an_unused_shim_of_another_version() {
    let shim = Shim::start(CONTRACT + 1, Vec::new());
    assert_eq!(shim.client().adopt().await, None);
    assert_eq!(shim.commands(), [Command::Exit]);
}
