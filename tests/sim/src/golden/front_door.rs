//! Floating addresses, DNS-01, and further steps of routes, which the twelfth feature level added.

use super::objects::{node_id, service_id};
use super::stored::store;
use super::{Form, How, form};
use std::net::IpAddr;
use std::sync::Arc;
use wsw_api::Time;
use wsw_api::control::Write;
use wsw_api::entry::Change;
use wsw_api::floating::{Assignment, Holder, Standing};
use wsw_api::gateway::certificate::{Certificate, Challenge, Order, Record};
use wsw_api::gateway::labels::{self, Owner};
use wsw_api::gateway::table::{Key, Row};
use wsw_api::object::NodeDescription;
use wsw_api::payload::PayloadData;
use wsw_planner::Encoding;
use wsw_planner::store::Snapshot;

pub fn all() -> Vec<Form> {
    let (node, address) = (node_id(), IpAddr::from([192, 0, 2, 50]));
    let failure = Some("why".to_owned());
    let holder = Holder {
        node,
        previous: Some(node),
        is_moved: true,
        failure: failure.clone(),
    };
    let certificate = Certificate {
        host: ".example.com".into(),
        order: Some(Order {
            issuer: "issuer".into(),
            url: "url".into(),
            key: PayloadData::new(b"pem".to_vec()),
            challenge: Some(Challenge::Dns(vec!["value".into()])),
        }),
        records: vec![Record {
            job: "job".into(),
            name: "name".into(),
            value: "value".into(),
            is_added: true,
            attempts: 1,
            retry_at: Time(2),
        }],
        ..Certificate::default()
    };
    let (rival, why) = ("mac".into(), "why".into());
    let standings = [
        Standing::Able,
        Standing::Holds,
        Standing::Conflict { rival, holds: true },
        Standing::Leaving,
        Standing::Unable(why),
    ];
    let description = Arc::new(NodeDescription {
        floating: standings.map(|it| (address, it)).into(),
        ..NodeDescription::default()
    });
    let changes = [
        Change::SetHolders(vec![(address, Some(holder.clone())), (address, None)]),
        Change::SetCertificate(certificate.host.clone(), Some(Arc::new(certificate))),
        Change::NodeDescription {
            id: node,
            description,
        },
    ];
    let snapshot = Snapshot {
        holders: vec![(address, holder)],
        ..store().to_snapshot()
    };
    let settings = [
        ("route", "example.com"),
        ("rate", "100/m"),
        ("protocol", "https"),
    ];
    let labels = settings
        .map(|(name, value)| (format!("wsw.http.{name}"), value.into()))
        .into();
    let routes = labels::routes(Owner::alone(service_id(), &labels)).unwrap();
    let assignment = Assignment {
        holder: Some(node),
        previous: Some(node),
        is_routed: true,
    };
    let rows = [
        (
            Key::Routes(service_id()),
            Row::Routes(routes.into_iter().map(Arc::new).collect()),
        ),
        (
            Key::Page(Default::default()),
            Row::Page(PayloadData::new(b"html".to_vec())),
        ),
        (Key::Address(address), Row::Address(assignment)),
    ];
    let stored = How::Stored(Encoding::Numbered);
    vec![
        form(stored, "front-door.changes", &changes),
        form(stored, "front-door.snapshot", &snapshot),
        form(
            How::Named,
            "front-door.write",
            &Write::EndAddressMove {
                address,
                node,
                failure,
            },
        ),
        form(How::Named, "front-door.rows", &rows),
    ]
}
