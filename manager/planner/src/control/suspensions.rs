//! What a restore takes away until an administrator confirms it.
//!
//! A backup cannot know what was withdrawn after it was made, and the repository may have been out of reach at
//! that moment. So a restore trusts no right that it finds:
//!
//! ```text
//! join tokens   are replaced
//! unlock key    is replaced by the client, which can show the new one; a problem until then
//! users         get no connection                       (removed, renewed, given a lower role)
//! stacks        no user, source, followed tag or backup uses their grants (revoked grants, removed sources)
//! nodes         get no session, certificate or peers    (removed, demoted)
//! ```
//! Invariant: a suspension stops no task.
//! Never: replaces the root. Its key is in the backup, and a rotation would wait for the lost nodes.

use super::Decision;
use super::sources::pause_source;
use crate::Store;
use std::collections::BTreeMap;
use wsw_api::access::User;
use wsw_api::entry::{Change, Guard, Outcome};
use wsw_api::error::{Error, Result};
use wsw_api::feature::Feature;
use wsw_api::id::{NodeId, UserId};
use wsw_api::object::{Cluster, Suspensions};
use wsw_api::spec::NodeRole;

/// Reason that a suspended node is given.
pub const NODE_IS_SUSPENDED: &str = "this node is suspended since the swarm was restored, until an administrator runs wsw swarm confirm";

/// Returns the changes that suspend everything in a restored state but its `manager`, whose binary knows
/// `own_level`. `token` makes a join token for a root certificate.
pub fn suspend<E>(
    view: &Store,
    manager: NodeId,
    own_level: u32,
    mut token: impl FnMut(&str) -> Result<String, E>,
) -> Result<Vec<Change>, E> {
    let Some(mut cluster) = view.cluster().map(|it| Cluster::clone(it)) else {
        return Ok(Vec::new());
    };
    let pending = cluster.rotation.as_deref_mut();
    let pending = pending.map(|it| (&it.root_ca, &mut it.join_tokens));
    for (root, tokens) in pending
        .into_iter()
        .chain([(&cluster.root_ca, &mut cluster.join_tokens)])
    {
        (tokens.worker, tokens.manager) = (token(root)?, token(root)?);
    }

    let mut changes = Vec::new();
    let level = Feature::Suspensions.level();
    if own_level >= level {
        // The backup may be of an earlier version, but this manager is the only one now.
        crate::feature_level::raise_to(view, &mut cluster, level);
        let mut sources = std::mem::take(&mut cluster.suspended.sources);
        for source in view.sources().filter(|it| !it.is_paused) {
            sources.insert(source.stack.clone());
            changes.push(pause_source(view, source, true));
        }
        let nodes = view.nodes().map(|it| it.id);
        cluster.suspended = Suspensions {
            users: view.users().map(|it| it.id).collect(),
            nodes: nodes.filter(|id| *id != manager).collect(),
            stacks: view.grants().keys().cloned().collect(),
            sources,
            has_old_unlock_key: cluster.unlock_key.is_some(),
        };
    }
    changes.push(Change::PutCluster(Box::new(cluster)));
    Ok(changes)
}

impl Store {
    pub fn is_node_suspended(&self, node: &NodeId) -> bool {
        (self.cluster()).is_some_and(|it| it.suspended.nodes.contains(node))
    }

    pub(crate) fn is_stack_suspended(&self, stack: &str) -> bool {
        (self.cluster()).is_some_and(|it| it.suspended.stacks.contains(stack))
    }

    /// Refuses a user that is suspended, or has a role in a stack that is.
    pub(crate) fn check_not_suspended(&self, user: &User) -> Result<()> {
        let Some(suspended) = self.cluster().map(|it| &it.suspended) else {
            return Ok(());
        };
        let (kind, name) = match user.stacks.intersection(&suspended.stacks).next() {
            _ if suspended.users.contains(&user.id) => ("user", &user.name),
            Some(stack) => ("stack", stack),
            None => return Ok(()),
        };
        Err(Error::unauthenticated(format!(
            "{kind} {name} is suspended since the swarm was restored, until an administrator runs: wsw swarm confirm {kind}:{name}"
        )))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Key {
    Node(NodeId),
    Stack(String),
    User(UserId),
}

/// One suspension.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Suspended {
    key: Key,
    /// `KIND:NAME`. A node whose host name is not its alone has its ID there.
    pub name: String,
    /// What a confirmation gives back.
    pub rights: String,
}

impl Suspended {
    fn is_meant_by(&self, pattern: &str) -> bool {
        let is_id = matches!(&self.key, Key::Node(id) if pattern == format!("node:{id}"));
        let kind = pattern
            .strip_suffix('*')
            .filter(|it| it.is_empty() || it.ends_with(':'));
        is_id || self.name == pattern || kind.is_some_and(|kind| self.name.starts_with(kind))
    }
}

/// Lists the suspensions of what still exists: nodes, stacks, users.
pub fn list(view: &Store) -> Vec<Suspended> {
    let Some(suspended) = view.cluster().map(|it| &it.suspended) else {
        return Vec::new();
    };
    let nodes = Vec::from_iter(suspended.nodes.iter().filter_map(|id| view.node(id)));
    let mut namesakes = BTreeMap::<&str, usize>::new();
    for node in &nodes {
        *namesakes.entry(&node.description.hostname).or_default() += 1;
    }
    let nodes = nodes.iter().map(|node| {
        // A node chooses its host name.
        let host = node.description.hostname.as_str();
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        let is_usable =
            !host.is_empty() && host.bytes().all(is_plain) && host.parse::<NodeId>().is_err();
        let role = match node.spec.role {
            NodeRole::Manager => "manager",
            NodeRole::Worker => "worker",
        };
        Suspended {
            key: Key::Node(node.id),
            name: match is_usable && namesakes.get(host) == Some(&1) {
                true => format!("node:{host}"),
                false => format!("node:{}", node.id),
            },
            rights: format!("{role} at {}", node.status.addr),
        }
    });

    let stacks = suspended.stacks.iter().filter_map(|stack| {
        let mut rights = Vec::from_iter(view.grants().get(stack)?.iter().map(ToString::to_string));
        let source = view
            .source(stack)
            .filter(|_| suspended.sources.contains(stack));
        rights.extend(source.map(|it| format!("source {}", it.settings.address)));
        Some(Suspended {
            key: Key::Stack(stack.clone()),
            name: format!("stack:{stack}"),
            rights: rights.join(", "),
        })
    });

    let users = suspended
        .users
        .iter()
        .filter_map(|id| view.user(id))
        .map(|user| {
            let stacks = Vec::from_iter(user.stacks.iter().map(String::as_str)).join(", ");
            Suspended {
                key: Key::User(user.id),
                name: format!("user:{}", user.name),
                rights: match user.is_admin() {
                    true => user.role.as_str().to_owned(),
                    false => format!("{} in {stacks}", user.role.as_str()),
                },
            }
        });
    let mut all: Vec<Suspended> = nodes.chain(stacks).chain(users).collect();
    all.sort_by(|one, other| one.name.cmp(&other.name));
    all
}

/// Ends the suspensions with these names. An unknown name changes nothing.
pub(super) fn confirm(view: &Store, names: &[String]) -> Result<Decision> {
    const PATTERNS: [&str; 4] = ["*", "node:*", "stack:*", "user:*"];
    view.require(Feature::Suspensions)?;
    let old = view
        .cluster()
        .ok_or_else(|| Error::unavailable("this node is not part of a swarm"))?;
    let all = list(view);
    let is_known = |name: &&String| {
        PATTERNS.contains(&name.as_str()) || all.iter().any(|it| it.is_meant_by(name))
    };
    if let Some(unknown) = names.iter().find(|name| !is_known(name)) {
        return Err(Error::not_found(format!(
            "{unknown} is not suspended; wsw swarm confirm lists the names"
        )));
    }

    let mut left = Suspensions {
        has_old_unlock_key: old.suspended.has_old_unlock_key,
        ..Suspensions::default()
    };
    let mut changes = Vec::new();
    for one in all {
        let is_confirmed = names.iter().any(|name| one.is_meant_by(name));
        match one.key {
            Key::Node(id) => left.nodes.extend((!is_confirmed).then_some(id)),
            Key::User(id) => left.users.extend((!is_confirmed).then_some(id)),
            Key::Stack(stack) => {
                let source = view
                    .source(&stack)
                    .filter(|it| it.is_paused && old.suspended.sources.contains(&stack));
                if is_confirmed {
                    changes.extend(source.map(|it| pause_source(view, it, false)));
                } else {
                    left.sources.extend(source.map(|_| stack.clone()));
                    left.stacks.insert(stack);
                }
            }
        }
    }
    changes.push(Change::PutCluster(Box::new(Cluster {
        suspended: left,
        ..Cluster::clone(old)
    })));
    Ok(Decision {
        guards: vec![Guard::ClusterVersion(old.meta.version)],
        changes,
        outcome: Outcome::Done,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backups::check_writable;
    use crate::dispatcher::{Heartbeat, Sessions};
    use crate::fixture::{World, node_id};
    use wsw_api::access::{Kind, Name, Role};
    use wsw_api::control::Write;
    use wsw_api::feature::LATEST_LEVEL;
    use wsw_api::id::SessionId;
    use wsw_api::object::NodeState;
    use wsw_api::source::{Settings, SourceWrite};
    use wsw_api::time::{SECOND, Time};
    use wsw_api::volume::Repository;

    const ANA: UserId = UserId::from_bytes([7; 16]);

    /// A backup of 0.4.0 with three nodes and a stack that has a user and a source, restored on the first node.
    fn restored() -> World {
        let mut world = World::latest(3);
        let settings = Settings {
            interval: SECOND,
            max_size: 1,
            ..Settings::default()
        };
        let (stack, write) = ("shop".into(), Box::new(SourceWrite::Add(settings)));
        world.write(Write::Source { stack, write }).unwrap();
        let user = Box::new(User {
            id: ANA,
            name: "ana".into(),
            role: Role::Deploy,
            stacks: ["shop".into()].into(),
            ..User::default()
        });
        world.write(Write::PutUser { user, old: None }).unwrap();
        let mut cluster = Cluster::clone(world.store.cluster().unwrap());
        cluster.feature_level = 12;
        world.apply(vec![Change::PutCluster(Box::new(cluster))]);

        let token = |_: &str| Ok::<_, ()>("new".to_owned());
        world.apply(suspend(&world.store, node_id(1), LATEST_LEVEL, token).unwrap());
        world
    }

    fn confirm(world: &mut World, name: &str) -> Result<Outcome> {
        let names = vec![name.to_owned()];
        world.write(Write::Confirm { names })
    }

    #[test]
    fn a_user_needs_its_own_confirmation_and_that_of_its_stack() {
        let mut world = restored();
        let tokens = &world.store.cluster().unwrap().join_tokens;
        assert_eq!([&tokens.worker, &tokens.manager], ["new"; 2]);
        let refusal = |world: &World| {
            world
                .store
                .current_user(&ANA, Time(0))
                .err()
                .map(|it| it.message)
        };
        let is_paused = |world: &World| world.store.source("shop").unwrap().is_paused;
        assert!(refusal(&world).unwrap().ends_with("confirm user:ana"));

        assert!(confirm(&mut world, "user:an*").is_err());
        confirm(&mut world, "user:ana").unwrap();
        assert!(refusal(&world).unwrap().ends_with("confirm stack:shop"));
        let (stack, write) = ("shop".into(), Box::new(SourceWrite::SetPaused(false)));
        let write = Box::new(Write::Source { stack, write });
        assert!(world.write(Write::AsUser { user: ANA, write }).is_err());
        assert!(is_paused(&world));

        confirm(&mut world, "stack:*").unwrap();
        assert_eq!((refusal(&world), is_paused(&world)), (None, false));
        assert_eq!(list(&world.store).len(), 2, "the other nodes");
        confirm(&mut world, "*").unwrap();
        assert!(world.store.cluster().unwrap().suspended.is_empty());
    }

    #[test]
    fn a_suspended_stack_backs_nothing_up_to_its_own_place() {
        let mut world = restored();
        let owner = (Name::new(Kind::Volume, "shop_db"), Some("shop".to_owned()));
        world.apply(vec![Change::SetOwners(vec![owner])]);
        let repository = Repository {
            url: "rest:https://example.com/shop_db".into(),
            secret: "keys".into(),
        };
        let check = |world: &World| check_writable(&world.store, "shop_db", &repository);
        assert!(check(&world).unwrap_err().ends_with("confirm stack:shop"));
        confirm(&mut world, "stack:shop").unwrap();
        check(&world).unwrap();
    }

    #[test]
    fn a_node_gets_no_session_but_is_not_down_while_it_asks_for_one() {
        let mut world = restored();
        let (asking, silent) = (node_id(2), node_id(3));
        let mut sessions = Sessions::new(Heartbeat::default());
        world.apply(sessions.lead(&world.store, Time(0)));
        let hello = |sessions: &mut Sessions, view: &Store, now| {
            let description = &view.node(&asking).unwrap().description;
            let boot = SessionId::default();
            sessions
                .hello(view, asking, boot, description, "", now, &mut || [1; 16])
                .is_ok()
        };
        for now in (0..120).map(|second| Time(second * SECOND)) {
            assert!(!hello(&mut sessions, &world.store, now));
            world.apply(sessions.expire(&world.store, now));
        }
        let states = [asking, silent].map(|id| world.store.node(&id).unwrap().status.state);
        assert_eq!(states, [NodeState::Unknown, NodeState::Down]);

        confirm(&mut world, &format!("node:{asking}")).unwrap();
        assert!(hello(&mut sessions, &world.store, Time(120 * SECOND)));
        assert!(world.store.is_node_suspended(&silent));
    }
}
