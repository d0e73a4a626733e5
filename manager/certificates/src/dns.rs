//! Questions to the authoritative servers of a zone.
//!
//! Invariant: a resolver is asked only for servers and their addresses. It would remember that a challenge
//! did not exist yet.

use anyhow::{Context, Result, bail};
use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use wsw_api::gateway::settings::DNS_PORT;

/// Time limit of one question, and the rounds over all addresses.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
const ROUNDS: usize = 2;
/// Size of an answer over UDP that no router splits.
const MAX_UDP_ANSWER: u16 = 1_232;
/// Aliases that lead to a challenge, and servers of a zone.
const MAX_ALIASES: usize = 8;
const MAX_SERVERS: usize = 16;

/// Recursive servers.
pub struct Resolver(Vec<SocketAddr>);

/// Authoritative server.
pub struct Server {
    pub name: String,
    addresses: Vec<SocketAddr>,
}

fn text(name: &Name) -> String {
    name.to_ascii().trim_end_matches('.').to_ascii_lowercase()
}

/// Returns the data of the records of this name.
fn data_of<'a>(records: &'a [Record], name: &'a str) -> impl Iterator<Item = &'a RData> {
    records
        .iter()
        .filter(move |it| text(&it.name) == name)
        .map(|it| &it.data)
}

fn servers_in(records: &[Record], name: &str) -> Vec<String> {
    let all = data_of(records, name).filter_map(|data| match data {
        RData::NS(server) => Some(text(server)),
        _ => None,
    });
    all.take(MAX_SERVERS).collect()
}

impl Resolver {
    /// Without servers, those of the machine are asked.
    pub async fn new(servers: &[SocketAddr]) -> Self {
        if !servers.is_empty() {
            return Self(servers.to_vec());
        }
        let file = tokio::fs::read_to_string("/etc/resolv.conf")
            .await
            .unwrap_or_default();
        let named = file
            .lines()
            .filter_map(|line| line.strip_prefix("nameserver")?.split_whitespace().next());
        Self(
            named
                .filter_map(|it| Some(SocketAddr::new(it.parse().ok()?, DNS_PORT)))
                .collect(),
        )
    }

    /// None if the resolver gives no answer.
    pub async fn addresses(&self, name: &str) -> Option<Vec<IpAddr>> {
        let mut all = Vec::new();
        for kind in [RecordType::A, RecordType::AAAA] {
            match ask(&self.0, (name, kind), true).await {
                Some(answer) => {
                    all.extend(answer.answers.iter().filter_map(|it| it.data.ip_addr()))
                }
                None if all.is_empty() => return None,
                None => {}
            }
        }
        Some(all)
    }

    async fn servers(&self, names: Vec<String>) -> Vec<Server> {
        let mut servers = Vec::new();
        for name in names {
            let all = self.addresses(&name).await.into_iter().flatten();
            let addresses = all.map(|it| SocketAddr::new(it, DNS_PORT)).collect();
            servers.push(Server { name, addresses });
        }
        servers
    }

    /// Returns the servers of the nearest zone above a name.
    async fn servers_above(&self, mut name: &str) -> Option<Vec<Server>> {
        loop {
            name = name.split_once('.')?.1;
            let answer = ask(&self.0, (name, RecordType::NS), true).await?;
            let names = servers_in(&answer.answers, name);
            if !names.is_empty() {
                return Some(self.servers(names).await);
            }
        }
    }

    /// Follows the aliases of a name; returns the last name, and the servers of its zone.
    pub async fn follow(&self, mut name: String) -> Result<(String, Vec<Server>)> {
        for _ in 0..MAX_ALIASES {
            let servers = self.servers_above(&name).await.with_context(|| {
                format!("the leader finds no name server for {name}; check acme-resolvers")
            })?;
            let (mut alias, records) = self.alias(&servers, &name).await;
            if let Some((_, parent)) = name.split_once('.').filter(|_| alias.is_some()) {
                // The alias of a wildcard ends when the name gets a record of its own.
                let sibling = format!("wsw-{:x}.{parent}", rand::random::<u64>());
                let (of_wildcard, _) = self.alias(&servers, &sibling).await;
                alias = alias.filter(|own| Some(own) != of_wildcard.as_ref());
            }
            match (alias, servers_in(&records, &name)) {
                (Some(target), _) => name = target,
                (None, own) if own.is_empty() => return Ok((name, servers)),
                (None, own) => return Ok((name, self.servers(own).await)),
            }
        }
        bail!("the aliases of {name} form a loop")
    }

    /// Returns the target of a name's CNAME record, and all records of the answer.
    async fn alias(&self, servers: &[Server], name: &str) -> (Option<String>, Vec<Record>) {
        let question = (name, RecordType::CNAME);
        let answer = match ask(&all_of(servers), question, false).await {
            // A firewall may allow the resolver alone.
            None => ask(&self.0, question, true).await,
            answer => answer,
        };
        let records = answer.map_or_else(Vec::new, |it| [it.answers, it.authorities].concat());
        let alias = data_of(&records, name).find_map(|data| match data {
            RData::CNAME(target) => Some(text(target)),
            _ => None,
        });
        (alias, records)
    }

    /// Returns the servers to which the zone above a name leads it; none if that zone does not answer.
    pub async fn delegation(&self, name: &str) -> Option<Vec<String>> {
        let above = self.servers_above(name).await?;
        let answer = ask(&all_of(&above), (name, RecordType::NS), false).await?;
        Some(servers_in(
            &[answer.answers, answer.authorities].concat(),
            name,
        ))
    }
}

fn all_of(servers: &[Server]) -> Vec<SocketAddr> {
    servers.iter().flat_map(|it| it.addresses.clone()).collect()
}

impl Server {
    /// Returns the TXT records of a name; none if the server does not answer with authority.
    pub async fn texts(&self, name: &str) -> Option<Vec<String>> {
        let answer = ask(&self.addresses, (name, RecordType::TXT), false).await?;
        let texts = data_of(&answer.answers, name).filter_map(|data| match data {
            RData::TXT(own) => String::from_utf8(own.txt_data.concat()).ok(),
            _ => None,
        });
        answer.metadata.authoritative.then(|| texts.collect())
    }
}

/// Returns the first answer that says what exists.
async fn ask(
    servers: &[SocketAddr],
    (name, kind): (&str, RecordType),
    recurses: bool,
) -> Option<Message> {
    let mut question = Message::new(rand::random(), MessageType::Query, OpCode::Query);
    question.metadata.recursion_desired = recurses;
    question.add_query(Query::query(
        Name::from_ascii(format!("{name}.")).ok()?,
        kind,
    ));
    let mut options = Edns::new();
    options.set_max_payload(MAX_UDP_ANSWER);
    question.set_edns(options);
    for server in servers.iter().cycle().take(ROUNDS * servers.len()) {
        if let Ok(Ok(answer)) =
            tokio::time::timeout(QUERY_TIMEOUT, exchange(*server, &question)).await
            && matches!(
                answer.metadata.response_code,
                ResponseCode::NoError | ResponseCode::NXDomain
            )
        {
            return Some(answer);
        }
    }
    None
}

async fn exchange(server: SocketAddr, question: &Message) -> Result<Message> {
    let any: IpAddr = match server {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let (socket, bytes) = (UdpSocket::bind((any, 0)).await?, question.to_vec()?);
    socket.connect(server).await?;
    socket.send(&bytes).await?;
    let mut buffer = vec![0; MAX_UDP_ANSWER.into()];
    let length = socket.recv(&mut buffer).await?;
    let mut answer = Message::from_vec(&buffer[..length])?;
    if answer.metadata.truncation {
        let mut stream = TcpStream::connect(server).await?;
        let length = u16::try_from(bytes.len())?.to_be_bytes();
        stream.write_all(&[&length[..], &bytes].concat()).await?;
        buffer.resize(stream.read_u16().await?.into(), 0);
        stream.read_exact(&mut buffer).await?;
        answer = Message::from_vec(&buffer)?;
    }
    let fits = answer.metadata.id == question.metadata.id && answer.queries == question.queries;
    fits.then_some(answer)
        .context("it answers another question")
}
