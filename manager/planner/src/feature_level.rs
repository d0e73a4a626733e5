//! The swarm's feature level: what may be written, when the level rises, and which nodes know too
//! little to be managers.
//!
//! Owns: these decisions, on applied state. [`wsw_api::feature`] explains the mechanism and has the
//! table of features.
//! Invariants: the level is at most what each manager has announced, the leader included; it never
//! falls.

use crate::{Encoding, Store, unrecorded_data};
use wsw_api::error::{Error, Result};
use wsw_api::feature::{FIRST_LEVEL, Feature, announced};
use wsw_api::object::Cluster;

impl Store {
    /// Level up to which features may be written.
    pub fn feature_level(&self) -> u32 {
        self.cluster()
            .map_or(FIRST_LEVEL, |cluster| cluster.feature_level)
    }

    /// True when every manager can read the feature: only then may it be written.
    pub fn knows(&self, feature: Feature) -> bool {
        feature.level() <= self.feature_level()
    }

    /// Encoding for entries and snapshots that every manager can read.
    pub fn encoding(&self) -> Encoding {
        if self.knows(Feature::FieldNumbers) {
            Encoding::Numbered
        } else {
            Encoding::Positional
        }
    }

    /// Returns an error for users that names the managers to upgrade, unless every manager can read
    /// the feature.
    pub fn require(&self, feature: Feature) -> Result<()> {
        if self.knows(feature) {
            return Ok(());
        }
        let old: Vec<&str> = self
            .managers()
            .filter(|node| announced(&node.description) < feature.level())
            .map(|node| node.description.hostname.as_str())
            .collect();
        Err(Error::unavailable(format!(
            "this needs a newer version of wsw on every manager; upgrade {} first",
            old.join(", ")
        )))
    }
}

/// Returns the cluster with the level that all managers have announced, if that is above the current
/// one. `own` is the level that the leader's binary knows: its announcement in the state may be
/// that of another version, which ran before it.
pub fn raise(view: &Store, own: u32) -> Option<Box<Cluster>> {
    let cluster = view.cluster()?;
    let lowest = view
        .managers()
        .map(|node| announced(&node.description))
        .min()?;
    let level = lowest.min(own);
    (level > cluster.feature_level).then(|| {
        let mut raised = Box::new(Cluster::clone(cluster));
        raise_to(view, &mut raised, level);
        raised
    })
}

/// Raises the level of the cluster if it is lower, and begins the migrations of the levels between.
pub(crate) fn raise_to(view: &Store, cluster: &mut Cluster, level: u32) {
    let with_records = Feature::UnnamedData.level();
    if cluster.feature_level < with_records && level >= with_records {
        cluster.unrecorded_data = unrecorded_data::list(view);
    }
    cluster.feature_level = cluster.feature_level.max(level);
}

/// Refuses a manager that knows less than the log may contain.
pub fn check_manager(view: &Store, known: u32) -> std::result::Result<(), String> {
    let needed = view.feature_level();
    if known >= needed {
        return Ok(());
    }
    Err(format!(
        "the version of wsw on this node is too old for a manager of this swarm: it knows feature level {known}, the swarm uses {needed}. Upgrade wsw on the node first"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{World, cluster_object, node_id};
    use std::sync::Arc;
    use wsw_api::control::Write;
    use wsw_api::entry::Change;
    use wsw_api::feature::announce;
    use wsw_api::object::ManagerStatus;
    use wsw_api::spec::NodeRole;
    use wsw_api::spec::{Availability, NodeSpec};

    /// Level of [`Feature::Test`].
    const NEW: u32 = Feature::Test.level();

    /// Makes a node a manager of a version with this level.
    fn set_manager(world: &mut World, number: u64, level: u32) {
        world.set_node(number, |node| {
            node.spec.role = NodeRole::Manager;
            node.manager = Some(ManagerStatus {
                raft_id: number * 10,
                addr: format!("10.0.0.{number}:2377"),
            });
            let description = Arc::make_mut(&mut node.description);
            description.engine_labels.clear();
            announce(description, level);
        });
    }

    /// Managers 1 and following with these levels, then one worker of the first release.
    fn swarm(levels: &[u32]) -> World {
        let mut world = World::new(levels.len() as u64 + 1);
        world.apply(vec![Change::PutCluster(Box::new(cluster_object()))]);
        for (number, level) in (1..).zip(levels) {
            set_manager(&mut world, number, *level);
        }
        world.set_node(levels.len() as u64 + 1, |node| {
            Arc::make_mut(&mut node.description).engine_labels.clear();
        });
        world
    }

    /// Raises the level as the leader does; returns the level from then on.
    fn raise_now(world: &mut World) -> u32 {
        let raised = raise(&world.store, NEW);
        world.apply(raised.map(Change::PutCluster).into_iter().collect());
        assert_eq!(raise(&world.store, NEW), None, "once is enough");
        world.store.feature_level()
    }

    fn write_role(world: &mut World, number: u64, role: NodeRole) -> Result<()> {
        let node = world.store.node(&node_id(number)).unwrap();
        let write = Write::UpdateNode {
            id: node.id,
            version: node.meta.version,
            spec: Box::new(NodeSpec {
                role,
                ..node.spec.clone()
            }),
        };
        world.write(write).map(drop)
    }

    #[test]
    fn mixed_managers_keep_the_lowest_level() {
        let mut world = swarm(&[NEW, FIRST_LEVEL, NEW]);
        assert_eq!(raise_now(&mut world), FIRST_LEVEL);
        assert!(!world.store.knows(Feature::Test));
        assert_eq!(
            world.store.require(Feature::Test).unwrap_err().message,
            "this needs a newer version of wsw on every manager; upgrade n2 first"
        );
    }

    #[test]
    fn level_rises_with_the_last_upgrade() {
        let mut world = swarm(&[NEW, FIRST_LEVEL, NEW]);
        set_manager(&mut world, 2, NEW - 1);
        assert_eq!(raise_now(&mut world), NEW - 1);
        assert!(!world.store.knows(Feature::Test));
        set_manager(&mut world, 2, NEW);
        assert_eq!(raise_now(&mut world), NEW);
        assert!(world.store.knows(Feature::Test));
        assert_eq!(world.store.require(Feature::Test), Ok(()));
    }

    #[test]
    fn fields_are_numbered_from_level_six() {
        for (level, encoding) in [(5, Encoding::Positional), (6, Encoding::Numbered)] {
            let mut world = swarm(&[NEW, level]);
            raise_now(&mut world);
            assert_eq!(world.store.encoding(), encoding);
        }
    }

    #[test]
    fn manager_that_is_down_counts() {
        let mut world = swarm(&[NEW, FIRST_LEVEL]);
        world.node_status(2, wsw_api::object::NodeState::Down);
        assert_eq!(raise_now(&mut world), FIRST_LEVEL);
    }

    #[test]
    fn demoted_manager_counts_until_it_left_raft() {
        let mut world = swarm(&[NEW, FIRST_LEVEL]);
        write_role(&mut world, 2, NodeRole::Worker).unwrap();
        assert_eq!(raise_now(&mut world), FIRST_LEVEL);
        world.set_node(2, |node| node.manager = None);
        assert_eq!(raise_now(&mut world), NEW);
    }

    #[test]
    fn removed_manager_does_not_count() {
        let mut world = swarm(&[NEW, FIRST_LEVEL]);
        world.apply(vec![Change::RemoveNode(node_id(2))]);
        assert_eq!(raise_now(&mut world), NEW);
    }

    #[test]
    fn leader_raises_no_further_than_it_knows() {
        let world = swarm(&[NEW, NEW]);
        assert_eq!(raise(&world.store, FIRST_LEVEL), None);
    }

    #[test]
    fn level_is_never_lowered() {
        let mut world = swarm(&[NEW]);
        assert_eq!(raise_now(&mut world), NEW);
        set_manager(&mut world, 1, FIRST_LEVEL);
        assert_eq!(raise_now(&mut world), NEW);
    }

    #[test]
    fn promotion_needs_the_level_of_the_swarm() {
        let mut world = swarm(&[NEW]);
        raise_now(&mut world);
        let refused = write_role(&mut world, 2, NodeRole::Manager).unwrap_err();
        assert_eq!(
            refused.message,
            "rpc error: code = FailedPrecondition desc = the version of wsw on this node is too old for a manager of this swarm: it knows feature level 1, the swarm uses 1000. Upgrade wsw on the node first"
        );
        world.set_node(2, |node| {
            announce(Arc::make_mut(&mut node.description), NEW);
        });
        write_role(&mut world, 2, NodeRole::Manager).unwrap();
    }

    #[test]
    fn worker_only_build_is_not_promoted() {
        let mut world = swarm(&[NEW]);
        world.set_node(2, |node| {
            let labels = &mut Arc::make_mut(&mut node.description).engine_labels;
            labels.insert(wsw_api::worker_only::LABEL.into(), "true".into());
        });
        let refused = write_role(&mut world, 2, NodeRole::Manager).unwrap_err();
        assert!(refused.message.contains("worker-only build"), "{refused}");
    }

    #[test]
    fn joining_manager_needs_the_level_of_the_swarm() {
        let mut world = swarm(&[NEW]);
        raise_now(&mut world);
        let join = |role, feature_level| Write::AddNode {
            id: node_id(7),
            role,
            availability: Availability::Active,
            hostname: "h7".into(),
            addr: "10.0.0.7:2377".into(),
            feature_level,
        };
        let refused = world.write(join(NodeRole::Manager, NEW - 1)).unwrap_err();
        assert!(refused.message.contains("too old"), "{refused}");
        assert!(world.store.node(&node_id(7)).is_none());
        world.write(join(NodeRole::Manager, NEW)).unwrap();
        let joined = world.store.node(&node_id(7)).unwrap();
        assert_eq!(announced(&joined.description), NEW);
    }

    #[test]
    fn old_worker_may_join() {
        let mut world = swarm(&[NEW]);
        raise_now(&mut world);
        let join = Write::AddNode {
            id: node_id(7),
            role: NodeRole::Worker,
            availability: Availability::Active,
            hostname: "h7".into(),
            addr: "10.0.0.7:2377".into(),
            feature_level: FIRST_LEVEL,
        };
        world.write(join).unwrap();
    }
}
