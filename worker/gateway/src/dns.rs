//! The DNS server for the challenges of certificates: `_acme-challenge.DOMAIN`, and no other name.
//!
//! Invariants: it asks no other server. Over UDP, whose senders can be forged, only a few answers a second
//! are longer than their questions; all others ask for TCP.

use crate::rate;
use crate::shared::Shared;
use crate::table::Table;
use hickory_proto::op::{Edns, Message, MessageType, OpCode, ResponseCode};
use hickory_proto::rr::rdata::{NS, SOA, TXT};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, UdpSocket};
use wsw_api::gateway::certificate::{CHALLENGE_LABEL, Challenge};
use wsw_api::gateway::route::Rate;
use wsw_api::time::MILLISECOND;

/// Size of a question; it has one name and a few options.
const MAX_QUESTION: u16 = 1_232;
/// Answers over UDP that are longer than their questions. An authority asks some ten times for an order.
const LONG_ANSWERS: Rate = Rate {
    interval: 50 * MILLISECOND,
    burst: 100,
};
/// Lifetime of a TCP connection.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// No resolver keeps an answer: the next order has other values.
const TTL: u32 = 0;

pub async fn serve_udp(shared: Arc<Shared>, socket: UdpSocket) {
    let mut buffer = vec![0; MAX_QUESTION.into()];
    loop {
        let Ok((length, client)) = socket.recv_from(&mut buffer).await else {
            continue;
        };
        let Some(reply) = answer(&shared.table.read(), &buffer[..length]) else {
            continue;
        };
        let may_be_long = || {
            rate::spend(
                &mut shared.long_answers.lock(),
                LONG_ANSWERS,
                shared.rates.now(),
            )
            .is_ok()
        };
        let limit = usize::from(reply.max_payload());
        let whole = reply.to_vec().ok();
        let whole = whole.filter(|it| it.len() <= length || (it.len() <= limit && may_be_long()));
        if let Some(bytes) = whole.or_else(|| {
            reply
                .truncate()
                .to_vec()
                .ok()
                .filter(|it| it.len() <= length)
        }) {
            // A client that is not reached asks again.
            let _ = socket.try_send_to(&bytes, client);
        }
    }
}

pub async fn serve_tcp(shared: &Shared, stream: TcpStream) {
    let _ = tokio::time::timeout(CONNECTION_TIMEOUT, converse(shared, stream)).await;
}

async fn converse(shared: &Shared, mut stream: TcpStream) -> io::Result<()> {
    while let length @ ..=MAX_QUESTION = stream.read_u16().await? {
        let mut question = vec![0; length.into()];
        stream.read_exact(&mut question).await?;
        let reply = answer(&shared.table.read(), &question);
        let bytes = reply
            .ok_or(io::ErrorKind::InvalidData)?
            .to_vec()
            .map_err(io::Error::other)?;
        let length = u16::try_from(bytes.len()).map_err(io::Error::other)?;
        stream
            .write_all(&[&length.to_be_bytes()[..], &bytes].concat())
            .await?;
    }
    Ok(())
}

/// None for anything but one question.
fn answer(table: &Table, bytes: &[u8]) -> Option<Message> {
    let question = Message::from_vec(bytes).ok()?;
    let ([query], MessageType::Query) = (&question.queries[..], question.metadata.message_type)
    else {
        return None;
    };
    let mut reply = Message::response(question.metadata.id, question.metadata.op_code);
    reply.metadata.recursion_desired = question.metadata.recursion_desired;
    // With the case of its name, which resolvers vary.
    reply.add_query(query.clone());
    if question.edns.is_some() {
        let mut options = Edns::new();
        options.set_max_payload(question.max_payload().min(MAX_QUESTION));
        reply.set_edns(options);
    }
    let name = query.name.to_ascii().to_ascii_lowercase();
    let domain = name
        .strip_prefix(CHALLENGE_LABEL)
        .and_then(|it| it.strip_suffix('.'));
    let server = domain.and_then(|it| table.settings.zones.get(it.strip_prefix('.')?));
    let is_usual = question.metadata.op_code == OpCode::Query && query.query_class == DNSClass::IN;
    let Some((certificate, server)) = domain.zip(server).filter(|_| is_usual) else {
        reply.metadata.response_code = ResponseCode::Refused;
        return Some(reply);
    };
    let server = Name::from_ascii(format!("{server}.")).ok()?;
    let record = |data| Record::from_rdata(query.name.clone(), TTL, data);
    let soa = || {
        record(RData::SOA(SOA::new(
            server.clone(),
            server.clone(),
            1,
            0,
            0,
            0,
            TTL,
        )))
    };
    reply.metadata.authoritative = true;
    match (query.query_type, table.challenge(certificate)) {
        (RecordType::TXT, Some(Challenge::Dns(values))) => {
            let texts = values
                .iter()
                .filter_map(|it| TXT::try_from(it.clone()).ok());
            reply.add_answers(texts.map(RData::TXT).map(record))
        }
        (RecordType::SOA, _) => reply.add_answer(soa()),
        (RecordType::NS, _) => reply.add_answer(record(RData::NS(NS(server.clone())))),
        _ => reply.add_authority(soa()),
    };
    Some(reply)
}

#[cfg(test)]
mod tests {
    use super::*;
    use hickory_proto::op::Query;
    use proptest::prelude::*;
    use wsw_api::gateway::table::{Key, Row};

    fn table() -> Table {
        let mut table = Table::default();
        table
            .settings
            .zones
            .insert("a.org".into(), "ns.a.org".into());
        let challenge = Row::Challenge(Challenge::Dns(vec!["1".into(), "2".into()]));
        table.apply(
            false,
            vec![(Key::Challenge(".a.org".into()), Some(challenge))],
        );
        table
    }

    fn question(name: &str, kind: RecordType) -> Vec<u8> {
        let mut message = Message::new(7, MessageType::Query, OpCode::Query);
        message.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
        message.to_vec().unwrap()
    }

    #[test]
    fn only_the_name_of_a_challenge_has_answers() {
        for (name, kind, code, records) in [
            (
                "_ACME-challenge.a.Org.",
                RecordType::TXT,
                ResponseCode::NoError,
                2,
            ),
            (
                "_acme-challenge.a.org.",
                RecordType::NS,
                ResponseCode::NoError,
                1,
            ),
            (
                "_acme-challenge.a.org.",
                RecordType::ANY,
                ResponseCode::NoError,
                0,
            ),
            (
                "_acme-challenge.b.org.",
                RecordType::TXT,
                ResponseCode::Refused,
                0,
            ),
            (
                "x._acme-challenge.a.org.",
                RecordType::TXT,
                ResponseCode::Refused,
                0,
            ),
            ("a.org.", RecordType::A, ResponseCode::Refused, 0),
        ] {
            let reply = answer(&table(), &question(name, kind)).unwrap();
            assert_eq!(
                (reply.metadata.response_code, reply.answers.len()),
                (code, records)
            );
            assert_eq!(reply.queries[0].name.to_ascii(), name);
            assert!(
                answer(&table(), &reply.to_vec().unwrap()).is_none(),
                "two servers form no loop"
            );
        }
    }

    proptest! {
        #[test]
        fn no_damage_panics(changes in prop::collection::vec(any::<(prop::sample::Index, u8)>(), 1..5)) {
            let mut bytes = question("_acme-challenge.a.org.", RecordType::TXT);
            for (at, byte) in changes {
                *at.get_mut(&mut bytes) = byte;
            }
            answer(&table(), &bytes).map(|it| it.to_vec());
        }
    }
}
