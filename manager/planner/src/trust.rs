//! The cluster's root certificate: the trust settings of nodes, and the end of a rotation.
//!
//! Owns: both decisions, on applied state.
//! Invariant: a new root is trusted only when every node of the cluster has a certificate of it.
//! Nodes that are away delay the rotation until they return or are removed.
//! Never: creates a certificate.

use crate::Store;
use wsw_api::entry::Change;
use wsw_api::object::Cluster;
use wsw_api::trust::{Issuer, Trust};

/// Issuer that the nodes' certificates should have.
pub fn issuer(cluster: &Cluster) -> &Issuer {
    cluster
        .rotation
        .as_ref()
        .map_or(&cluster.issuer, |rotation| &rotation.issuer)
}

/// Trust settings for nodes; none if the state is of a version without them.
pub fn wanted(view: &Store) -> Option<Trust> {
    let cluster = view.cluster()?;
    let issuer = issuer(cluster);
    (*issuer != Issuer::default()).then(|| Trust {
        root: cluster.root_ca.clone(),
        issuer: issuer.clone(),
    })
}

/// Completes a rotation once no node has a certificate of the old root.
pub fn finish(view: &Store) -> Option<Change> {
    let rotation = view.cluster()?.rotation.as_ref()?;
    let all = view
        .nodes()
        .all(|node| node.description.issuer == rotation.issuer);
    all.then(|| Change::FinishRotation {
        root_ca: rotation.root_ca.clone(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{cluster, cluster_object, node_id, put};
    use std::sync::Arc;
    use wsw_api::time::Time;
    use wsw_api::trust::JoinTokens;
    use wsw_api::trust::RootRotation;

    fn issuer_of(name: &str) -> Issuer {
        Issuer {
            subject: "swarm-ca".into(),
            public_key: name.into(),
        }
    }

    fn rotation(name: &str) -> RootRotation {
        let text = |what: &str| format!("{what} of {name}");
        let join_tokens = JoinTokens {
            worker: text("worker"),
            manager: text("manager"),
        };
        RootRotation {
            root_ca: text("root"),
            root_key: text("key"),
            cross_signed: text("cross"),
            issuer: issuer_of(name),
            join_tokens,
        }
    }

    /// Two nodes, and a rotation in progress.
    fn rotating() -> Store {
        let mut store = cluster(2);
        let old = Cluster {
            root_ca: "root of old".into(),
            issuer: issuer_of("old"),
            rotation: Some(Box::new(rotation("new"))),
            ..cluster_object()
        };
        put(&mut store, Time(1), vec![Change::PutCluster(Box::new(old))]);
        store
    }

    fn renewed(store: &mut Store, number: u64, name: &str) {
        let mut description = (*store.node(&node_id(number)).unwrap().description).clone();
        description.issuer = issuer_of(name);
        put(
            store,
            Time(2),
            vec![Change::NodeDescription {
                id: node_id(number),
                description: Arc::new(description),
            }],
        );
    }

    #[test]
    fn new_root_is_trusted_after_all_renewals() {
        let mut store = rotating();
        assert_eq!(
            wanted(&store),
            Some(Trust {
                root: "root of old".into(),
                issuer: issuer_of("new")
            })
        );
        renewed(&mut store, 1, "new");
        renewed(&mut store, 2, "old");
        assert_eq!(finish(&store), None, "one has an old certificate");
        renewed(&mut store, 2, "new");
        let change = finish(&store).unwrap();
        put(&mut store, Time(3), vec![change.clone()]);
        let after = store.cluster().unwrap();
        assert_eq!(
            (
                after.root_ca.as_str(),
                after.root_key.as_str(),
                after.join_tokens.worker.as_str()
            ),
            ("root of new", "key of new", "worker of new")
        );
        assert_eq!(
            (
                &after.issuer,
                after.cross_signed.as_deref(),
                &after.rotation
            ),
            (&issuer_of("new"), Some("cross of new"), &None)
        );
        assert_eq!(
            wanted(&store),
            Some(Trust {
                root: "root of new".into(),
                issuer: issuer_of("new")
            })
        );
        assert_eq!(finish(&store), None);
        let version = after.meta.version;
        put(&mut store, Time(4), vec![change]);
        assert_eq!(
            store.cluster().unwrap().meta.version,
            version,
            "a second time changes nothing"
        );
    }

    #[test]
    fn absent_node_delays_the_rotation_until_removed() {
        let mut store = rotating();
        renewed(&mut store, 1, "new");
        assert_eq!(finish(&store), None);
        put(&mut store, Time(3), vec![Change::RemoveNode(node_id(2))]);
        assert!(finish(&store).is_some());
    }

    #[test]
    fn ignores_the_end_of_a_replaced_rotation() {
        let mut store = rotating();
        let late = Change::FinishRotation {
            root_ca: "root of new".into(),
        };
        let replaced = Cluster {
            rotation: Some(Box::new(rotation("newer"))),
            ..(**store.cluster().unwrap()).clone()
        };
        put(
            &mut store,
            Time(3),
            vec![Change::PutCluster(Box::new(replaced)), late],
        );
        assert_eq!(store.cluster().unwrap().root_ca, "root of old");
        assert_eq!(issuer(store.cluster().unwrap()), &issuer_of("newer"));
    }
}
