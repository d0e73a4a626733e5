//! Key-value stores of the swarm, and the receipts of the nodes that write to them.
//!
//! Invariant: a store exists as long as it has a value.

use super::Store;
use imbl::OrdMap;
use std::sync::Arc;
use wsw_api::error::{Error, Result};
use wsw_api::id::NodeId;
use wsw_api::keyvalue::{Key, MAX_SWARM_STORE, MAX_SWARM_STORES, Receipt, Value};

/// Values of all stores. A clone is cheap.
#[derive(Debug, Clone, Default)]
pub struct Values {
    pub(super) all: OrdMap<Arc<Key>, Value>,
    sizes: OrdMap<String, StoreSize>,
    bytes: u64,
}

/// Number and size of the values of a store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StoreSize {
    pub keys: u64,
    pub bytes: u64,
}

impl Values {
    pub fn get(&self, key: &Key) -> Option<&Value> {
        self.all.get(key)
    }

    /// All stores, ordered by name.
    pub fn stores(&self) -> impl Iterator<Item = (&String, &StoreSize)> {
        self.sizes.iter()
    }

    /// Values of a key's store in order, from this key on.
    pub fn from(&self, first: Key) -> impl Iterator<Item = (&Key, &Value)> {
        let store = first.store.clone();
        let later = self.all.range(Arc::new(first)..);
        (later.map(|(key, value)| (&**key, value))).take_while(move |(key, _)| key.store == store)
    }

    /// All values of a store in order.
    pub fn of(&self, store: &str) -> impl Iterator<Item = (&Key, &Value)> {
        self.from(Key {
            store: store.to_owned(),
            ..Key::default()
        })
    }

    /// Returns these stores alone.
    pub(super) fn only(&self, is_kept: impl Fn(&str) -> bool) -> Self {
        let mut kept = Self::default();
        for (name, _) in self.stores().filter(|(name, _)| is_kept(name)) {
            self.of(name)
                .for_each(|(key, value)| kept.set(key, Some(value)));
        }
        kept
    }

    pub(super) fn rows(&self) -> Vec<(Arc<Key>, Value)> {
        self.all.clone().into_iter().collect()
    }

    /// Refuses a value that would let its store, or all together, grow beyond the limit.
    pub(crate) fn check_room(&self, key: &Key, value: &Value) -> Result<()> {
        let old = self.get(key).map_or(0, |old| key.size_with(old));
        let growth = key.size_with(value).saturating_sub(old);
        let own = self.sizes.get(&key.store).map_or(0, |size| size.bytes);
        if own + growth > MAX_SWARM_STORE {
            return Err(Error::forbidden(format!(
                "the store is full: it may have {MAX_SWARM_STORE} bytes"
            )));
        }
        if self.bytes + growth > MAX_SWARM_STORES {
            return Err(Error::forbidden(format!(
                "the swarm's stores are full: together they may have {MAX_SWARM_STORES} bytes"
            )));
        }
        Ok(())
    }

    /// Sets or removes a value.
    pub(crate) fn set(&mut self, key: &Key, new: Option<&Value>) {
        let old = match new {
            Some(new) => self.all.insert(Arc::new(key.clone()), new.clone()),
            None => self.all.remove(key),
        };
        let bytes = |value: Option<&Value>| value.map_or(0, |value| key.size_with(value));
        let size = self.sizes.entry(key.store.clone()).or_default();
        size.keys = size.keys + u64::from(new.is_some()) - u64::from(old.is_some());
        size.bytes = size.bytes + bytes(new) - bytes(old.as_ref());
        self.bytes = self.bytes + bytes(new) - bytes(old.as_ref());
        if size.keys == 0 {
            self.sizes.remove(&key.store);
        }
    }

    pub(super) fn remove_store(&mut self, name: &str) {
        let before = self.clone();
        before.of(name).for_each(|(key, _)| self.set(key, None));
    }
}

impl Store {
    pub fn values(&self) -> &Values {
        &self.values
    }

    /// Receipt of the node's last batch of writes.
    pub(crate) fn receipt(&self, node: &NodeId) -> Option<&Arc<Receipt>> {
        self.receipts.get(node)
    }
}
