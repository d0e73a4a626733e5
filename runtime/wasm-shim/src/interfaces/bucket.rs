//! A bucket of the task's key-value store, which is in a volume or belongs to the swarm.
//!
//! Invariants: a task without a store opens none, and its log names the label. Calls that reach the
//! disk count as the task's file calls.

use super::store;
use crate::{bundle::KeyValueStore, guest::ComponentGuest, task::Task};
use std::{io, path::Path, sync::Arc};
use wsw_api::{
    keyvalue::{Action, Operation, Reply, Value},
    labels::KEYVALUE,
};

/// Size of the values or keys that one call returns, which the host holds in memory.
const MAX_BATCH: usize = 16 << 20;

/// See the module's documentation.
#[derive(Clone)]
pub(super) struct Bucket {
    task: Arc<Task>,
    name: String,
}

pub(super) type Pairs = Vec<Option<(String, Vec<u8>)>>;

impl Bucket {
    /// Opens a bucket, which exists with its first value; none if access is denied.
    pub(super) fn open(guest: &ComponentGuest, name: String) -> Option<Self> {
        let task = guest.task.clone();
        if task.spec.keyvalue.is_none() {
            super::refused(
                &task,
                "wasi:keyvalue",
                "a volume or a store of the swarm",
                KEYVALUE,
            );
            return None;
        }
        let is_listed = guest
            .manifest()
            .is_none_or(|own| own.stores.contains(&name));
        if !is_listed {
            super::not_listed(&task, "key_value_stores");
        }
        is_listed.then_some(Self { task, name })
    }

    async fn call(&self, key: String, action: Action) -> io::Result<Reply> {
        let bucket = self.name.clone();
        let operation = Operation {
            bucket,
            key,
            action,
        };
        let Some(KeyValueStore::Volume(directory)) = self.task.spec.keyvalue.clone() else {
            return self.task.net.call_swarm_store(&operation).await;
        };
        let task = self.task.clone();
        let call = move || in_volume(&task, &directory, operation).map_err(io::Error::other);
        self.task.files.run(call).await?
    }

    /// Makes a call that is answered with a value.
    async fn value(&self, key: String, action: Action) -> io::Result<Option<Vec<u8>>> {
        match self.call(key, action).await? {
            Reply::Value(value) => Ok(value.map(|value| value.reveal().to_vec())),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }

    pub(super) async fn get(&self, key: String) -> io::Result<Option<Vec<u8>>> {
        self.value(key, Action::Get).await
    }

    pub(super) async fn exists(&self, key: String) -> io::Result<bool> {
        Ok(self.call(key, Action::Exists).await? == Reply::Flag(true))
    }

    pub(super) async fn set(&self, key: String, value: Vec<u8>) -> io::Result<()> {
        self.call(key, Action::Set(Value::new(value)))
            .await
            .map(drop)
    }

    pub(super) async fn delete(&self, key: String) -> io::Result<()> {
        self.call(key, Action::Delete).await.map(drop)
    }

    /// Carries out an addition, and returns the sum.
    pub(super) async fn add<N: std::str::FromStr>(
        &self,
        key: String,
        action: Action,
    ) -> io::Result<N> {
        let sum = self.value(key, action).await?;
        let sum = sum.and_then(|sum| str::from_utf8(&sum).ok()?.parse().ok());
        sum.ok_or_else(|| io::ErrorKind::InvalidData.into())
    }

    /// Replaces a value if it is still `old`.
    pub(super) async fn swap(
        &self,
        key: String,
        old: Option<Vec<u8>>,
        new: Vec<u8>,
    ) -> io::Result<bool> {
        let (old, new) = (old.map(Value::new), Value::new(new));
        Ok(self.call(key, Action::Swap { old, new }).await? == Reply::Flag(true))
    }

    /// Lists a page of keys, and the cursor of the next one.
    pub(super) async fn page(
        &self,
        from: Option<String>,
    ) -> io::Result<(Vec<String>, Option<String>)> {
        match self.call(from.unwrap_or_default(), Action::List).await? {
            Reply::Keys { keys, next } => Ok((keys, next)),
            _ => Err(io::ErrorKind::InvalidData.into()),
        }
    }

    pub(super) async fn all_keys(&self) -> io::Result<Vec<String>> {
        let (mut all, mut from, mut size) = (Vec::new(), None, 0);
        loop {
            let (keys, next) = self.page(from).await?;
            count(&mut size, keys.iter().map(String::len).sum())?;
            all.extend(keys);
            if next.is_none() {
                return Ok(all);
            }
            from = next;
        }
    }

    pub(super) async fn get_many(&self, keys: Vec<String>) -> io::Result<Pairs> {
        let (mut found, mut size) = (Vec::new(), 0);
        for key in keys {
            let value = self.get(key.clone()).await?;
            count(&mut size, value.as_ref().map_or(0, Vec::len))?;
            found.push(value.map(|value| (key, value)));
        }
        Ok(found)
    }
}

fn count(size: &mut usize, more: usize) -> io::Result<()> {
    *size += more;
    if *size > MAX_BATCH {
        return Err(io::Error::other(format!(
            "the answer is larger than {MAX_BATCH} bytes: get less at a time"
        )));
    }
    Ok(())
}

/// Carries out an operation on a store in a volume. Blocking.
fn in_volume(task: &Task, directory: &Path, operation: Operation) -> store::Result<Reply> {
    let (bucket, key) = (
        store::Bucket::new(directory, &operation.bucket)?,
        &operation.key,
    );
    let number = |text: String| Reply::Value(Some(Value::new(text.into_bytes())));
    let reply = match operation.action {
        Action::Get => bucket
            .get(key)
            .map(|value| Reply::Value(value.map(Value::new))),
        Action::Exists => bucket.exists(key).map(Reply::Flag),
        Action::List => {
            (bucket.list(Some(key))).map(|store::Keys { keys, next }| Reply::Keys { keys, next })
        }
        Action::Set(value) => bucket.set(key, value.reveal()).map(|()| Reply::Done),
        Action::Delete => bucket.delete(key).map(|()| Reply::Done),
        Action::Add(by) => bucket.increment(key, by).map(|sum| number(sum.to_string())),
        Action::AddUnsigned(by) => bucket.increment(key, by).map(|sum| number(sum.to_string())),
        Action::Swap { old, new } => {
            let swapped = bucket.swap(key, old.as_ref().map(Value::reveal), new.reveal());
            swapped.map(|swapped| Reply::Flag(swapped.is_ok()))
        }
    };
    if let Some(damage) = bucket.damage() {
        task.net.note(damage, || format!("wsw: {damage}"));
    }
    reply
}
