//! Key-value stores, which the eighth feature level added.

use super::objects::node_id;
use super::stored::store;
use super::{Form, How, form};
use std::sync::Arc;
use wsw_api::control::Write;
use wsw_api::entry::{Change, Outcome};
use wsw_api::keyvalue::{
    Action, Batch, BatchId, Call, Operation, Receipt, Reply, Request, Response, Value,
};
use wsw_api::{Error, TaskId};
use wsw_planner::Encoding;
use wsw_planner::store::Snapshot;

pub fn all() -> Vec<Form> {
    let (node, value) = (node_id(), || Value::new(b"7".to_vec()));
    let call = |action| Call {
        task: TaskId::from_bytes([0x5c; 16]),
        store: "shop".into(),
        operation: Operation {
            bucket: "default".into(),
            key: "visits".into(),
            action,
        },
    };
    let swap = Action::Swap {
        old: Some(value()),
        new: value(),
    };
    let actions = [
        Action::Set(value()),
        Action::Delete,
        Action::Add(-1),
        Action::AddUnsigned(1),
        swap,
    ];
    let batch = Batch {
        id: BatchId {
            writer: 3,
            serial: 4,
        },
        calls: actions.map(call).into(),
    };
    let replies = [Reply::Done, Reply::Flag(true), Reply::Value(Some(value()))].map(Ok);
    let replies = replies
        .into_iter()
        .chain([Err(Error::forbidden("full"))])
        .collect();
    let (receipt, key) = (
        Arc::new(Receipt {
            node,
            batch: batch.id,
            replies,
        }),
        call(Action::Get).key(),
    );
    let changes = [
        Change::SetValues(vec![(key.clone(), Some(value())), (key.clone(), None)]),
        Change::RemoveKeyValueStore("shop".into()),
    ];
    let snapshot = Snapshot {
        values: vec![(Arc::new(key.clone()), value())],
        receipts: vec![receipt.clone()],
        ..store().to_snapshot()
    };
    let reads =
        [Action::Get, Action::Exists, Action::List].map(|action| Request::Read(call(action)));
    let keys = Reply::Keys {
        keys: vec!["a".into()],
        next: Some("b".into()),
    };
    let writes = [
        Write::WriteValues {
            node,
            batch: batch.clone(),
        },
        Write::SetValue {
            key,
            value: Some(value()),
        },
        Write::RemoveKeyValueStore {
            name: "shop".into(),
        },
    ];
    let stored = How::Stored(Encoding::Numbered);
    vec![
        form(stored, "values.changes", &changes),
        form(
            stored,
            "values.outcome",
            &Outcome::ValuesWritten(receipt.clone()),
        ),
        form(stored, "values.snapshot", &snapshot),
        form(How::Named, "values.reads", &reads),
        form(How::Named, "values.batch", &Request::Write(batch)),
        form(
            How::Named,
            "values.responses",
            &[Response::Read(keys), Response::Written(receipt)],
        ),
        form(How::Named, "values.writes", &writes),
    ]
}
