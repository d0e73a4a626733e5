//! Queries and replies over real sockets, with upstream DNS servers on the loopback device.

use super::container::{receive, send};
use super::*;
use crate::tests::{name_sockets, network, rows, task_id};
use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream, UdpSocket};

/// Time after which the next server is asked. Only servers that never answer reach it.
const SERVER_TIMEOUT: Duration = Duration::from_secs(1);

/// Reaction of a DNS server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Behaviour {
    Answers,
    Fails(ResponseCode),
    IsSilent,
    /// Sends replies to other queries first.
    IsConfused,
}

/// Queries with their replies.
type Log = Mutex<Vec<(Vec<u8>, Vec<u8>)>>;

/// DNS server of the outside world, which remembers the queries and its replies.
struct Server {
    address: IpAddr,
    log: Arc<Log>,
    _tasks: [AbortOnDropHandle<()>; 2],
}

impl Server {
    async fn start(last: u8, port: u16, behaviour: Behaviour) -> Self {
        let address = IpAddr::from([127, 0, 0, last]);
        let udp = UdpSocket::bind((address, port)).await.unwrap();
        let tcp = TcpListener::bind((address, port)).await.unwrap();
        let log = Arc::new(Mutex::new(Vec::new()));
        let (log_udp, log_tcp) = (log.clone(), log.clone());
        let datagrams = tokio::spawn(async move {
            let mut buffer = [0; 4_096];
            loop {
                let (length, client) = udp.recv_from(&mut buffer).await.unwrap();
                for reply in replies(&buffer[..length], behaviour, &log_udp) {
                    udp.send_to(&reply, client).await.unwrap();
                }
            }
        });
        let connections = tokio::spawn(async move {
            loop {
                let (mut stream, _) = tcp.accept().await.unwrap();
                let question = receive(&mut stream, 4_096).await.unwrap().unwrap();
                for reply in replies(&question, behaviour, &log_tcp) {
                    send(&mut stream, &reply).await.unwrap();
                }
            }
        });
        Self {
            address,
            log,
            _tasks: [datagrams, connections].map(AbortOnDropHandle::new),
        }
    }

    fn asked(&self) -> usize {
        self.log.lock().len()
    }
}

fn replies(question: &[u8], behaviour: Behaviour, log: &Log) -> Vec<Vec<u8>> {
    let asked = Message::from_vec(question).unwrap();
    let mut reply = Message::response(asked.id, OpCode::Query);
    reply.add_query(asked.queries[0].clone());
    if let Behaviour::Fails(code) = behaviour {
        reply.metadata.response_code = code;
    } else {
        let data = RData::A(Ipv4Addr::new(192, 0, 2, 1).into());
        reply.add_answer(Record::from_rdata(asked.queries[0].name.clone(), 9, data));
    }
    let bytes = reply.to_vec().unwrap();
    log.lock().push((question.to_owned(), bytes.clone()));
    match behaviour {
        Behaviour::IsSilent => Vec::new(),
        Behaviour::IsConfused => {
            let mut other_id = bytes.clone();
            other_id[0] ^= 1;
            reply.queries[0].name = name("other.example");
            vec![
                other_id,
                reply.to_vec().unwrap(),
                question.to_owned(),
                bytes,
            ]
        }
        Behaviour::Answers | Behaviour::Fails(_) => vec![bytes],
    }
}

fn name(text: &str) -> Name {
    let mut name = Name::from_ascii(text).unwrap();
    name.set_fqdn(true);
    name
}

fn question(text: &str, kind: RecordType) -> Message {
    let mut message = Message::query();
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(name(text), kind));
    message
}

/// Port that is free on the loopback device.
fn free_port() -> u16 {
    let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    socket.local_addr().unwrap().port()
}

/// DNS server of one container.
struct Service {
    resolvers: Resolvers,
    udp: SocketAddr,
    tcp: SocketAddr,
}

impl Service {
    fn start(networks: &[u8], port: u16, servers: &[&Server]) -> Self {
        let shared = Arc::new(Shared::default());
        shared.table_mut().apply(&rows());
        let resolvers = Resolvers::with_upstreams(shared, Upstreams::new(port, SERVER_TIMEOUT));
        let resolver = Resolver {
            task: task_id(1),
            networks: networks.iter().map(|number| network(*number)).collect(),
            servers: servers.iter().map(|server| server.address).collect(),
            own: Default::default(),
        };
        let ([udp, tcp], [udp_addr, tcp_addr]) = name_sockets();
        resolvers.serve(resolver, udp, tcp, Vec::new()).unwrap();
        Self {
            resolvers,
            udp: udp_addr,
            tcp: tcp_addr,
        }
    }

    async fn ask_raw(&self, question: &[u8]) -> Vec<u8> {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        socket.connect(self.udp).await.unwrap();
        socket.send(question).await.unwrap();
        let mut buffer = vec![0; 65_535];
        let length = socket.recv(&mut buffer).await.unwrap();
        buffer.truncate(length);
        buffer
    }

    async fn ask(&self, question: &Message) -> Message {
        let reply = self.ask_raw(&question.to_vec().unwrap()).await;
        let reply = Message::from_vec(&reply).unwrap();
        assert_eq!((reply.id, &reply.queries), (question.id, &question.queries));
        assert_eq!(reply.message_type, MessageType::Response);
        reply
    }

    async fn ask_tcp(&self, question: &Message) -> Message {
        let mut stream = TcpStream::connect(self.tcp).await.unwrap();
        exchange(&mut stream, question).await
    }

    /// Result code and data of the records.
    async fn look_up(&self, text: &str, kind: RecordType) -> String {
        let reply = self.ask(&question(text, kind)).await;
        let mut found = format!("{:?}", reply.response_code);
        for record in &reply.answers {
            assert_eq!((&record.name, record.record_type()), (&name(text), kind));
            found += &format!(" {} {}", record.ttl, record.data);
        }
        found
    }
}

async fn exchange(stream: &mut TcpStream, question: &Message) -> Message {
    send(stream, &question.to_vec().unwrap()).await.unwrap();
    let reply = receive(stream, 65_535).await.unwrap().unwrap();
    Message::from_vec(&reply).unwrap()
}

#[tokio::test]
async fn names_of_the_cluster_are_never_forwarded() {
    let port = free_port();
    let server = Server::start(21, port, Behaviour::Answers).await;
    let front = Service::start(&[1], port, &[&server]);
    let back = Service::start(&[2, 1], port, &[&server]);
    use RecordType as Type;
    for (service, text, kind, wanted) in [
        (&front, "web", Type::A, "NoError 60 10.0.1.2"),
        (&front, "WEB.front", Type::A, "NoError 60 10.0.1.2"),
        (&front, "web", Type::AAAA, "NoError"),
        (&front, "web", Type::MX, "NoError"),
        (&front, "web", Type::TXT, "NoError"),
        (&front, "tasks.web", Type::A, "NoError 5 10.0.1.3"),
        (&front, "tasks.none", Type::A, "NXDomain"),
        (&front, "tasks.none.front", Type::AAAA, "NXDomain"),
        (&back, "web", Type::A, "NoError 60 10.0.2.2"),
        (&back, "web", Type::AAAA, "NoError 60 fd00:2::a00:202"),
        (&back, "web.front", Type::AAAA, "NoError"),
        (
            &front,
            "3.1.0.10.in-addr.arpa",
            Type::PTR,
            "NoError 5 s1.1.t3.front.",
        ),
        (&front, "3.1.0.10.in-addr.arpa", Type::TXT, "NoError"),
        (&front, "9.1.0.10.in-addr.arpa", Type::PTR, "NXDomain"),
    ] {
        let found = service.look_up(text, kind).await;
        assert_eq!(found, wanted, "{text} {kind}");
    }
    let reverse = Name::from("fd00:2::a00:204".parse::<IpAddr>().unwrap()).to_string();
    let found = back.look_up(&reverse, Type::PTR).await;
    assert_eq!(found, "NoError 5 s2.1.t4.back.");
    assert_eq!(server.asked(), 0);
}

#[tokio::test]
async fn other_names_are_forwarded_unchanged() {
    let port = free_port();
    let server = Server::start(21, port, Behaviour::Answers).await;
    let service = Service::start(&[1], port, &[&server]);
    // One of them is the address of a service in a network that the container is not in.
    let names = [
        "example.com",
        "tasks.example.com",
        "single",
        "2.2.0.10.in-addr.arpa",
    ];
    for text in names {
        let asked = question(text, RecordType::A).to_vec().unwrap();
        let received = service.ask_raw(&asked).await;
        let log = server.log.lock().pop().unwrap();
        assert_eq!((asked, received), log, "{text}");
    }
    let asked = question("example.com", RecordType::A);
    assert_eq!(service.ask_tcp(&asked).await.answers.len(), 1);
    let counters = service.resolvers.shared.counters.read();
    assert_eq!((counters.queries, counters.queries_forwarded), (5, 5));
}

#[tokio::test]
async fn next_server_is_asked_after_a_failure() {
    let port = free_port();
    let refusing = Server::start(21, port, Behaviour::Fails(ResponseCode::Refused)).await;
    let failing = Server::start(22, port, Behaviour::Fails(ResponseCode::ServFail)).await;
    let silent = Server::start(23, port, Behaviour::IsSilent).await;
    let good = Server::start(24, port, Behaviour::Answers).await;
    let unknown = Server::start(25, port, Behaviour::Fails(ResponseCode::NXDomain)).await;
    let asked = question("example.com", RecordType::A);

    let service = Service::start(&[1], port, &[&refusing, &silent, &good]);
    assert_eq!(service.ask(&asked).await.answers.len(), 1);
    assert_eq!(service.ask_tcp(&asked).await.answers.len(), 1);
    assert_eq!([refusing.asked(), silent.asked(), good.asked()], [2, 2, 2]);

    // A fourth server is never asked.
    let service = Service::start(&[1], port, &[&refusing, &failing, &refusing, &good]);
    assert_eq!(
        service.ask(&asked).await.response_code,
        ResponseCode::ServFail
    );
    assert_eq!(good.asked(), 2);

    let service = Service::start(&[1], port, &[&unknown, &good]);
    assert_eq!(
        service.ask(&asked).await.response_code,
        ResponseCode::NXDomain
    );
    assert_eq!(good.asked(), 2);
}

#[tokio::test]
async fn containers_without_servers_get_a_failure() {
    let service = Service::start(&[1], free_port(), &[]);
    let asked = question("example.com", RecordType::A);
    assert_eq!(
        service.ask(&asked).await.response_code,
        ResponseCode::ServFail
    );
    assert_eq!(
        service.ask_tcp(&asked).await.response_code,
        ResponseCode::ServFail
    );
}

#[tokio::test]
async fn replies_to_other_queries_are_ignored() {
    let port = free_port();
    let server = Server::start(21, port, Behaviour::IsConfused).await;
    let service = Service::start(&[1], port, &[&server]);
    let asked = question("example.com", RecordType::A).to_vec().unwrap();
    let received = service.ask_raw(&asked).await;
    let log = server.log.lock().pop().unwrap();
    assert_eq!(received, log.1);
}

#[tokio::test]
async fn long_answers_are_complete_over_tcp() {
    let service = Service::start(&[1], free_port(), &[]);
    let mut asked = question("many", RecordType::A);
    let short = service.ask(&asked).await;
    assert!(short.truncation && (1..100).contains(&short.answers.len()));
    assert!(short.to_vec().unwrap().len() <= 512);
    let whole = service.ask_tcp(&asked).await;
    assert!(!whole.truncation && whole.answers.len() == 100);
    let mut edns = Edns::new();
    edns.set_max_payload(4_000);
    asked.set_edns(edns.clone());
    let large = service.ask(&asked).await;
    assert!(!large.truncation && large.answers.len() == 100 && large.edns.is_some());
    let orders = [&whole, &large].map(|reply| format!("{:?}", reply.answers));
    assert_ne!(orders[0], orders[1], "100 addresses were shuffled alike");
    edns.set_version(1);
    asked.set_edns(edns);
    let code = service.ask(&asked).await.response_code;
    assert_eq!(u16::from(code), u16::from(ResponseCode::BADVERS));
}

#[tokio::test]
async fn clients_at_once_get_their_own_replies() {
    let port = free_port();
    let server = Server::start(21, port, Behaviour::Answers).await;
    let service = Service::start(&[1], port, &[&server]);
    let asked: Vec<_> = (0..200)
        .map(|number| match number % 2 {
            0 => ("web".to_owned(), "NoError 60 10.0.1.2"),
            _ => (format!("host{number}.example.com"), "NoError 9 192.0.2.1"),
        })
        .collect();
    let found = asked
        .iter()
        .map(|(text, _)| service.look_up(text, RecordType::A));
    let found = futures_util::future::join_all(found).await;
    for (found, (text, wanted)) in found.iter().zip(&asked) {
        assert_eq!(found, wanted, "{text}");
    }
    assert_eq!(server.asked(), 100);
}

#[tokio::test]
async fn connections_above_the_limit_wait() {
    let service = Service::start(&[1], free_port(), &[]);
    let asked = question("web", RecordType::A);
    let mut streams = Vec::new();
    for _ in 0..16 {
        let mut stream = TcpStream::connect(service.tcp).await.unwrap();
        exchange(&mut stream, &asked).await;
        // A connection serves several queries.
        exchange(&mut stream, &asked).await;
        streams.push(stream);
    }
    let mut waiting = TcpStream::connect(service.tcp).await.unwrap();
    send(&mut waiting, &asked.to_vec().unwrap()).await.unwrap();
    // UDP goes on meanwhile, and both sockets belong to one future.
    assert_eq!(service.ask(&asked).await.answers.len(), 1);
    assert_eq!(
        waiting.try_read(&mut [0; 2]).unwrap_err().kind(),
        io::ErrorKind::WouldBlock
    );
    streams.pop();
    assert!(receive(&mut waiting, 512).await.unwrap().is_some());
}

#[tokio::test]
async fn stopped_services_release_their_ports() {
    let port = free_port();
    let silent = Server::start(21, port, Behaviour::IsSilent).await;
    let service = Service::start(&[1], port, &[&silent]);
    let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let asked = question("example.com", RecordType::A).to_vec().unwrap();
    client.send_to(&asked, service.udp).await.unwrap();
    while silent.asked() == 0 {
        tokio::task::yield_now().await;
    }
    assert_eq!(service.resolvers.tasks(), [task_id(1)]);
    service.resolvers.stop(task_id(1)).await;
    assert_eq!(service.resolvers.tasks(), []);
    std::net::UdpSocket::bind(service.udp).unwrap();
    std::net::TcpListener::bind(service.tcp).unwrap();
}
