//! Writes to the stores of the swarm.

use crate::fixture::{World, spec};
use crate::keyvalue::read;
use wsw_api::control::Write;
use wsw_api::entry::Outcome;
use wsw_api::keyvalue::{
    Action, Batch, BatchId, Call, MAX_SWARM_STORE, MAX_SWARM_VALUE, Operation, PAGE, Reply, Value,
};
use wsw_api::labels::KEYVALUE;
use wsw_api::{NodeId, Result, TaskId};

/// A task with the store `shop`.
struct Guest {
    world: World,
    node: NodeId,
    task: TaskId,
}

impl Guest {
    fn new() -> Self {
        let (mut world, mut spec) = (World::latest(2), spec("web", 1));
        spec.task.container.labels = [(KEYVALUE.into(), "swarm:shop".into())].into();
        world.create(spec);
        world.settle();
        let task = world.store.tasks().next().unwrap().clone();
        Self {
            world,
            node: task.node.unwrap(),
            task: task.id,
        }
    }

    fn call(&self, key: &str, action: Action) -> Call {
        let operation = Operation {
            bucket: "default".into(),
            key: key.into(),
            action,
        };
        Call {
            task: self.task,
            store: "shop".into(),
            operation,
        }
    }

    fn write(&mut self, serial: u64, calls: Vec<Call>) -> Vec<Result<Reply>> {
        let (node, id) = (self.node, BatchId { writer: 1, serial });
        match self.world.write(Write::WriteValues {
            node,
            batch: Batch { id, calls },
        }) {
            Ok(Outcome::ValuesWritten(receipt)) => receipt.replies.clone(),
            other => panic!("{other:?}"),
        }
    }

    fn read(&self, key: &str, action: Action) -> Reply {
        read(&self.world.store, self.node, &self.call(key, action)).unwrap()
    }
}

fn value(text: &str) -> Value {
    Value::new(text.into())
}

#[test]
fn batch_is_applied_once_and_in_order() {
    let mut guest = Guest::new();
    let swap = |old| Action::Swap {
        old: Some(value(old)),
        new: value("x"),
    };
    let calls =
        [Action::Add(2), swap("1"), swap("2"), Action::Add(1)].map(|it| guest.call("a", it));
    let replies = guest.write(5, calls.to_vec());
    let sum = Reply::Value(Some(value("2")));
    assert_eq!(
        replies[..3],
        [sum, Reply::Flag(false), Reply::Flag(true)].map(Ok)
    );
    assert!(replies[3].is_err(), "x is no number");
    for serial in [5, 4] {
        assert_eq!(
            guest.write(serial, vec![guest.call("a", Action::Delete)]),
            replies
        );
    }
    assert_eq!(guest.read("a", Action::Get), Reply::Value(Some(value("x"))));
}

#[test]
fn node_reaches_only_the_stores_of_its_tasks() {
    let mut guest = Guest::new();
    let other_store = Call {
        store: "bank".into(),
        ..guest.call("a", Action::Add(1))
    };
    assert!(guest.write(1, vec![other_store])[0].is_err());
    let other = guest.world.store.nodes().find(|node| node.id != guest.node);
    guest.node = other.unwrap().id;
    assert!(guest.write(1, vec![guest.call("a", Action::Add(1))])[0].is_err());
    assert!(
        read(
            &guest.world.store,
            guest.node,
            &guest.call("a", Action::Get)
        )
        .is_err()
    );
    assert_eq!(guest.world.store.values().stores().count(), 0);
}

#[test]
fn full_store_takes_only_what_does_not_grow_it() {
    let (mut guest, large) = (Guest::new(), Value::new(vec![0; MAX_SWARM_VALUE]));
    let fitting = MAX_SWARM_STORE / MAX_SWARM_VALUE as u64 - 1;
    let mut set = |serial, key: u64| {
        let call = guest.call(&key.to_string(), Action::Set(large.clone()));
        guest.write(serial, vec![call]).remove(0)
    };
    assert!((1..=fitting).all(|key| set(key, key).is_ok()));
    assert!(
        set(1_000, 0)
            .unwrap_err()
            .message
            .contains("the store is full")
    );
    assert_eq!(set(1_001, 1), Ok(Reply::Done));
}

#[test]
fn keys_are_listed_in_pages() {
    let mut guest = Guest::new();
    let calls = (0..=PAGE).map(|key| guest.call(&format!("{key:04}"), Action::Add(1)));
    guest.write(1, calls.collect());
    let Reply::Keys {
        keys,
        next: Some(next),
    } = guest.read("", Action::List)
    else {
        panic!("no second page");
    };
    assert_eq!(keys.len(), PAGE);
    let keys = vec![format!("{PAGE:04}")];
    assert_eq!(
        guest.read(&next, Action::List),
        Reply::Keys { keys, next: None }
    );
}
