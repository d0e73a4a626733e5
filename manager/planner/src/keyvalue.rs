//! Reads of key-value stores, for guests and operators.
//!
//! Invariant: a node reaches only the stores that its tasks name.
//! Never: changes a value (`control/keyvalue.rs`).

use crate::Store;
use wsw_api::error::{Error, Result};
use wsw_api::id::NodeId;
use wsw_api::keyvalue::{Action, Call, Key, PAGE, Reply, Value};
use wsw_api::labels;

/// Refuses a call that is too large, or that the node may not make.
pub(crate) fn check_call(view: &Store, node: NodeId, call: &Call) -> Result<()> {
    let task = view.task(&call.task).filter(|task| task.node == Some(node));
    let template = task.and_then(|task| view.template(&task.service, task.template));
    let named = template.and_then(|own| labels::swarm_store(&own.spec.container.labels));
    if named != Some(&call.store) {
        return Err(Error::forbidden(
            "the swarm knows no such task with this store",
        ));
    }
    call.operation.check()
}

/// Answers a call that changes nothing.
pub fn read(view: &Store, node: NodeId, call: &Call) -> Result<Reply> {
    check_call(view, node, call)?;
    let (values, key) = (view.values(), call.key());
    match call.operation.action {
        Action::Get => Ok(Reply::Value(values.get(&key).cloned())),
        Action::Exists => Ok(Reply::Flag(values.get(&key).is_some())),
        Action::List => {
            let later = values.from(key).map(|(key, _)| key);
            let later = later.take_while(|key| key.bucket == call.operation.bucket);
            let mut later = later.map(|key| key.key.clone());
            let keys = later.by_ref().take(PAGE).collect();
            let next = later.next();
            Ok(Reply::Keys { keys, next })
        }
        _ => Err(Error::invalid("a write belongs into a batch")),
    }
}

/// Returns a value for an operator.
pub fn find<'a>(view: &'a Store, name: &Key) -> Result<&'a Value> {
    let Key { store, bucket, key } = name;
    check_exists(view, store)?;
    let missing = || format!("store {store} has no key {key:?} in bucket {bucket:?}");
    (view.values().get(name)).ok_or_else(|| Error::not_found(missing()))
}

/// Refuses the name of a store without values.
pub fn check_exists(view: &Store, name: &str) -> Result<()> {
    let first = view.values().of(name).next().map(drop);
    first.ok_or_else(|| Error::not_found(format!("no such store: {name}")))
}
