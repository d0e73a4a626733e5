//! Comparison of two managers' states: the bytes of a checksum, and the names of what differs.
//!
//! Invariants: the bytes depend on the tables alone, not on byte order, word size or the way in which
//! the store was built. A list of differences has names, never contents.

use super::Store;
use crate::Encoding;
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use std::io::{self, Write};
use wsw_api::keyvalue::Key;
use wsw_api::payload::PayloadKind;

/// Most objects that are named in one list.
const MAX_NAMED: usize = 50;

/// Objects that differ.
#[derive(Default)]
struct Listing {
    named: Vec<String>,
    more: usize,
}

impl Listing {
    fn add<K: Ord + Clone, V: PartialEq + Clone>(
        &mut self,
        dropped: &OrdMap<K, V>,
        taken: &OrdMap<K, V>,
        name: impl Fn(&K, &V) -> String,
    ) {
        for item in dropped.diff(taken) {
            let ((key, value), fate) = match item {
                DiffItem::Remove(key, value) => ((key, value), "removed"),
                DiffItem::Update { old, .. } => (old, "replaced"),
                DiffItem::Add(key, value) => ((key, value), "added"),
            };
            if self.named.len() < MAX_NAMED {
                self.named.push(format!("{} ({fate})", name(key, value)));
            } else {
                self.more += 1;
            }
        }
    }
}

impl Store {
    /// Writes all tables, for a checksum. Another version may write the same state differently.
    pub fn write_tables(&self, out: &mut impl Write) -> io::Result<()> {
        Encoding::Numbered.write(out, &self.to_snapshot())
    }

    /// Describes what changes when this state is dropped for another one.
    pub fn describe_replacement(&self, taken: &Self) -> String {
        let mut list = Listing::default();
        if self.cluster != taken.cluster {
            list.named.push("the swarm's settings (replaced)".into());
        }
        list.add(&self.volumes, &taken.volumes, |name, _| {
            format!("claim of volume {name}")
        });
        list.add(&self.payloads, &taken.payloads, |_, it| match it.kind {
            PayloadKind::Secret => format!("secret {}", it.name()),
            PayloadKind::Config => format!("config {}", it.name()),
        });
        list.add(&self.services, &taken.services, |_, it| {
            format!("service {}", it.name())
        });
        list.add(&self.networks, &taken.networks, |_, it| {
            format!("network {}", it.name())
        });
        list.add(&self.releases, &taken.releases, |(stack, number), _| {
            format!("release {number} of stack {stack}")
        });
        list.add(&self.certificates, &taken.certificates, |host, _| {
            format!("certificate of {host}")
        });
        list.add(&self.values.all, &taken.values.all, |key, _| {
            let Key { store, key, .. } = &**key;
            format!("key {key:?} of store {store}")
        });
        list.add(&self.users, &taken.users, |_, it| {
            format!("user {}", it.name)
        });
        list.add(&self.grants, &taken.grants, |stack, _| {
            format!("grants of stack {stack}")
        });
        list.add(&self.sources, &taken.sources, |stack, _| {
            format!("source of stack {stack}")
        });
        list.add(&self.nodes, &taken.nodes, |id, _| format!("node {id}"));
        list.add(&self.tasks, &taken.tasks, |id, _| format!("task {id}"));
        match (list.named.join(", "), list.more) {
            (named, _) if named.is_empty() => "internal records only".into(),
            (named, 0) => named,
            (named, more) => format!("{named}, and {more} more"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::World;
    use wsw_api::entry::{Change, Entry};
    use wsw_api::payload::PayloadData;

    fn with_values(
        mut store: Store,
        rows: impl IntoIterator<Item = (String, &'static str)>,
    ) -> Store {
        let row = |(key, value): (String, &str)| {
            let key = Key {
                store: "shop".into(),
                key,
                ..Key::default()
            };
            (key, Some(PayloadData::new(value.as_bytes().to_vec())))
        };
        let entry = Entry {
            changes: vec![Change::SetValues(rows.into_iter().map(row).collect())],
            ..Entry::default()
        };
        store.apply(store.index() + 1, &entry);
        store
    }

    fn bytes(store: &Store) -> Vec<u8> {
        let mut bytes = Vec::new();
        store.write_tables(&mut bytes).unwrap();
        bytes
    }

    #[test]
    fn bytes_follow_the_tables_alone() {
        let state = |value| with_values(World::new(2).store, [("orders".into(), value)]);
        let mut reloaded = Store::from_snapshot(state("1").to_snapshot()).unwrap();
        reloaded.set_wall_ahead(7);
        assert_eq!(bytes(&reloaded), bytes(&state("1")));
        assert_ne!(bytes(&state("2")), bytes(&state("1")));
    }

    #[test]
    fn differences_have_names_and_no_contents() {
        let state = |rows: [(&str, _); 3]| {
            with_values(
                Store::default(),
                rows.map(|(key, value)| (key.into(), value)),
            )
        };
        let dropped = state([("lost", "sesame"), ("orders", "2"), ("same", "x")]);
        let taken = state([("new", "sesame"), ("orders", "1"), ("same", "x")]);
        assert_eq!(
            dropped.describe_replacement(&taken),
            r#"key "lost" of store shop (removed), key "new" of store shop (added), key "orders" of store shop (replaced)"#
        );
        let keys = (0..MAX_NAMED + 3).map(|number| (number.to_string(), "x"));
        let many = with_values(Store::default(), keys).describe_replacement(&Store::default());
        assert!(many.ends_with("(removed), and 3 more"), "{many}");
    }
}
