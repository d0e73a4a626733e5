//! Writes to key-value stores, and the rules for services that name a store.
//!
//! Invariant: a call that fails changes nothing, and does not affect the others of its batch.

use super::Decision;
use crate::Store;
use crate::constraint::Constraint;
use crate::keyvalue::{check_call, check_exists, find};
use crate::refusal::invalid;
use crate::store::Values;
use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::entry::{Change, Outcome};
use wsw_api::error::{Error, Result};
use wsw_api::feature::Feature;
use wsw_api::id::NodeId;
use wsw_api::keyvalue::{
    Action, Batch, BatchId, Call, Key, MAX_BATCH_BYTES, Operation, Receipt, Reply, Value, sum,
};
use wsw_api::labels::{self, KEYVALUE, SQLITE};
use wsw_api::spec::{ServiceMode, ServiceSpec};
use wsw_api::volume::settings;

/// Values with the changes of a decision so far.
struct Edit {
    values: Values,
    changed: BTreeMap<Key, Option<Value>>,
}

impl Edit {
    fn new(view: &Store) -> Result<Self> {
        view.require(Feature::KeyValues)?;
        Ok(Self {
            values: view.values().clone(),
            changed: BTreeMap::new(),
        })
    }

    fn apply(&mut self, key: Key, action: &Action) -> Result<Reply> {
        let present = self.values.get(&key);
        let number = present.map(Value::reveal);
        let counted = |sum: Value| (Some(sum.clone()), Reply::Value(Some(sum)));
        let (new, reply) = match action {
            Action::Set(value) => (Some(value.clone()), Reply::Done),
            Action::Delete => (None, Reply::Done),
            Action::Add(by) => counted(sum(number, *by)?),
            Action::AddUnsigned(by) => counted(sum(number, *by)?),
            Action::Swap { old, .. } if old.as_ref() != present => return Ok(Reply::Flag(false)),
            Action::Swap { new, .. } => (Some(new.clone()), Reply::Flag(true)),
            Action::Get | Action::Exists | Action::List => {
                return Err(Error::invalid("a batch has writes only"));
            }
        };
        if let Some(new) = &new {
            self.values.check_room(&key, new)?;
        }
        self.values.set(&key, new.as_ref());
        self.changed.insert(key, new);
        Ok(reply)
    }

    fn decide(self, outcome: Outcome) -> Decision {
        Decision {
            guards: Vec::new(),
            changes: vec![Change::SetValues(self.changed.into_iter().collect())],
            outcome,
        }
    }
}

/// Carries out a batch, unless it or a later one of its node was applied. The answer passes the log in
/// either case, so that no former leader gives it.
pub(super) fn write(view: &Store, node: NodeId, batch: &Batch) -> Result<Decision> {
    let mut edit = Edit::new(view)?;
    if view.node(&node).is_none() || batch.size() > MAX_BATCH_BYTES {
        return Err(invalid("the batch is too large, or its node is unknown"));
    }
    let receipt = |batch, replies| {
        Arc::new(Receipt {
            node,
            batch,
            replies,
        })
    };
    let last = view.receipt(&node).cloned();
    let last = last.unwrap_or_else(|| receipt(BatchId::default(), Vec::new()));
    if batch.id.serial <= last.batch.serial {
        return Ok(edit.decide(Outcome::ValuesWritten(last)));
    }
    let apply = |call: &Call| {
        check_call(view, node, call)?;
        edit.apply(call.key(), &call.operation.action)
    };
    let replies = batch.calls.iter().map(apply).collect();
    Ok(edit.decide(Outcome::ValuesWritten(receipt(batch.id, replies))))
}

/// Sets or removes a value for an operator.
pub(super) fn set(view: &Store, key: &Key, value: Option<&Value>) -> Result<Decision> {
    let mut edit = Edit::new(view)?;
    wsw_api::mount::volume_name(&key.store).map_err(|_| {
        Error::invalid(
            "store: a name has 2 to 255 letters, digits and characters of \"_.-\", and begins with a letter or digit",
        )
    })?;
    let operation = Operation {
        bucket: key.bucket.clone(),
        key: key.key.clone(),
        action: value.cloned().map_or(Action::Delete, Action::Set),
    };
    operation.check()?;
    if value.is_none() {
        find(view, key)?;
    }
    edit.apply(key.clone(), &operation.action)?;
    Ok(edit.decide(Outcome::Done))
}

pub(super) fn remove_store(view: &Store, name: &str) -> Result<Decision> {
    check_exists(view, name)?;
    Ok(Decision {
        guards: Vec::new(),
        changes: vec![Change::RemoveKeyValueStore(name.to_owned())],
        outcome: Outcome::Done,
    })
}

/// True if tasks of the service may find different volumes by this name.
fn has_copies(view: &Store, spec: &ServiceSpec, volume: &str) -> bool {
    let constraints = Constraint::parse_all(&spec.task.placement.constraints);
    if constraints.is_ok_and(|all| all.iter().any(Constraint::names_one_node)) {
        return false;
    }
    let at_once = match spec.mode {
        ServiceMode::Replicated { replicas } => replicas,
        ServiceMode::ReplicatedJob { max_concurrent, .. } => max_concurrent,
        ServiceMode::Global | ServiceMode::GlobalJob => return true,
    };
    !view.claims_volumes()
        || settings::is_per_node([&spec.annotations.labels])
        || (view.volume_claim(volume))
            .map_or(at_once > 1 && !view.knows(Feature::UnnamedData), |claim| {
                !claim.binds()
            })
}

/// Checks the stores that a service names; returns warnings.
pub(super) fn check_service(view: &Store, spec: &ServiceSpec) -> Result<Vec<String>> {
    let labels = &spec.task.container.labels;
    if labels::swarm_store(labels).is_some() {
        view.require(Feature::KeyValues)?;
    }
    let split = labels::volumes(labels).filter(|(_, volume)| has_copies(view, spec, volume));
    let pin = "start it with one replica, or name its node in a constraint";
    split
        .map(|(label, volume)| match label {
            SQLITE => Err(invalid(format!(
                "label {label}: a database is on one node, but this service could run on several; {pin}"
            ))),
            KEYVALUE => Ok(format!(
                "each node of this service gets a key-value store of its own; for one that all tasks share, set {label}=swarm:{volume}"
            )),
            _ => Ok(format!(
                "each node of this service gets a volume {volume} of its own; for one that all tasks share, {pin}"
            )),
        })
        .collect()
}
