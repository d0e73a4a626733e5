//! Routes and certificates, which the ninth feature level added.

use super::objects::{node_id, service_id};
use super::stored::store;
use super::{Form, How, form};
use std::sync::Arc;
use wsw_api::control::Write;
use wsw_api::entry::Change;
use wsw_api::gateway::certificate::{Certificate, Challenge, Failure, Issued, Order};
use wsw_api::gateway::labels::{self, Owner};
use wsw_api::gateway::settings::Settings;
use wsw_api::gateway::shim::{Answer, Command, Listener, State};
use wsw_api::gateway::table::{Changes, Key, Row, ServiceRow, TaskRow};
use wsw_api::payload::PayloadData;
use wsw_api::session::WorkerFrame;
use wsw_api::{TaskId, Time};
use wsw_planner::Encoding;
use wsw_planner::store::Snapshot;

const HOST: &str = "shop.example.com";
const ISSUER: &str = "https://ca.example.com/directory";

fn pem() -> PayloadData {
    PayloadData::new(b"pem".to_vec())
}

fn certificate(challenge: Challenge) -> Certificate {
    Certificate {
        host: HOST.into(),
        version: 7,
        issued: Some(Issued {
            issuer: ISSUER.into(),
            pem: pem(),
            not_before: Time(1),
            not_after: Time(4),
            renew_at: Time(3),
            check_at: Some(Time(2)),
        }),
        order: Some(Order {
            issuer: ISSUER.into(),
            url: "https://ca.example.com/order/1".into(),
            key: pem(),
            challenge: Some(challenge),
        }),
        failure: Some(Failure {
            issuer: ISSUER.into(),
            reason: "dns".into(),
            attempts: 2,
            refusals: 1,
            retry_at: Time(5),
        }),
        records: Vec::new(),
    }
}

fn rows(challenge: Challenge) -> Changes {
    let settings = [
        ("route", "shop.example.com/a"),
        ("allow", "10.0.0.0/8"),
        ("strip", "true"),
        ("sticky", "cookie"),
    ];
    let labels = settings.map(|(name, value)| (format!("wsw.http.{name}"), value.into()));
    let (service, node) = (service_id(), node_id());
    let labels = labels.into();
    let owner = Owner::alone(service, &labels);
    let routes = labels::routes(owner).unwrap().into_iter().map(Arc::new);
    let task = TaskRow {
        node,
        slot: 1,
        shim: None,
        template: None,
    };
    vec![
        (
            Key::Settings,
            Some(Row::Settings(Settings::default().serving)),
        ),
        (Key::Routes(service), Some(Row::Routes(routes.collect()))),
        (
            Key::Service(service),
            Some(Row::Service(ServiceRow::default())),
        ),
        (Key::Task(service, TaskId::default()), Some(Row::Task(task))),
        (Key::Certificate(HOST.into()), Some(Row::Certificate(pem()))),
        (Key::Challenge(HOST.into()), Some(Row::Challenge(challenge))),
        (Key::Confirm, Some(Row::Confirm(7))),
        (Key::Confirm, None),
    ]
}

pub fn all() -> Vec<Form> {
    let http = Challenge::Http {
        token: "t".into(),
        answer: "t.a".into(),
    };
    let own = Arc::new(certificate(http.clone()));
    let changes = [
        Change::SetCertificate(
            HOST.into(),
            Some(Arc::new(certificate(Challenge::TlsAlpn(pem())))),
        ),
        Change::SetCertificate(HOST.into(), None),
        Change::SetIssuer(ISSUER.into(), Some(pem())),
    ];
    let writes = [
        Write::PutCertificate(Box::new((*own).clone())),
        Write::RemoveCertificate {
            host: HOST.into(),
            version: 7,
        },
        Write::RenewCertificate { host: HOST.into() },
        Write::SetIssuer {
            issuer: ISSUER.into(),
            old: None,
            new: Some(pem()),
        },
    ];
    let snapshot = Snapshot {
        certificates: vec![own],
        issuers: vec![(ISSUER.into(), pem())],
        ..store().to_snapshot()
    };
    // What a daemon needs to replace the process of another version.
    let listener = Listener {
        is_tls: true,
        address: Some([127, 0, 0, 1].into()),
        port: 443,
        dns: None,
    };
    let answers = [
        Answer::State(State::default()),
        Answer::Listeners(vec![listener]),
        Answer::Done,
    ];
    let commands = [Command::State, Command::Listeners, Command::Retire];
    let stored = How::Stored(Encoding::Numbered);
    vec![
        form(stored, "gateway.changes", &changes),
        form(stored, "gateway.snapshot", &snapshot),
        form(How::Named, "gateway.writes", &writes),
        form(How::Named, "gateway.rows", &rows(http)),
        form(How::Named, "gateway.confirm", &WorkerFrame::Confirm(7)),
        form(How::Named, "gateway.commands", &commands),
        form(How::Named, "gateway.answers", &answers),
    ]
}
