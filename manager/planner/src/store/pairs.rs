//! An index in which a key has several values.

use imbl::OrdSet;
use wsw_api::id::ServiceId;

/// The default of a value has to be the least one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Pairs<K: Ord, V: Ord = ServiceId>(OrdSet<(K, V)>);

impl<K: Ord, V: Ord> Default for Pairs<K, V> {
    fn default() -> Self {
        Self(OrdSet::new())
    }
}

impl<K: Ord + Clone, V: Ord + Copy + Default> Pairs<K, V> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn has(&self, key: K) -> bool {
        self.get(key).next().is_some()
    }

    /// Values of a key, in order.
    pub(crate) fn get(&self, key: K) -> impl Iterator<Item = V> + use<'_, K, V> {
        let later = self.0.range((key.clone(), V::default())..);
        later.map_while(move |(own, value)| (*own == key).then_some(*value))
    }

    /// All keys in order, each as often as it has values.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &K> {
        self.0.iter().map(|(key, _)| key)
    }

    /// Returns the greatest key below this one.
    pub(crate) fn before(&self, key: K) -> Option<&K> {
        let mut earlier = self.0.range(..(key, V::default()));
        earlier.next_back().map(|(key, _)| key)
    }

    /// Takes a value from some keys, and then gives it to others.
    pub(crate) fn replace(
        &mut self,
        value: V,
        old: impl IntoIterator<Item = K>,
        new: impl IntoIterator<Item = K>,
    ) {
        for key in old {
            self.0.remove(&(key, value));
        }
        self.0.extend(new.into_iter().map(|key| (key, value)));
    }
}
