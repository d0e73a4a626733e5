//! What a restore has suspended, as the operator remembers it.
//!
//! Invariant: a node gets a session, and the user a write, exactly when the operator has confirmed them. The user
//! also needs the confirmation of its stack, which is not that of the project.

use super::swarm::{Answer, Swarm};
use crate::chance;
use crate::checks::Checks;
use crate::host::now;
use std::collections::BTreeSet;
use wsw_api::access::{Grant, Role, User};
use wsw_api::automation::STACK;
use wsw_api::control::{Request, Write};
use wsw_api::id::{NodeId, RequestId, UserId};
use wsw_api::payload::{PayloadData, PayloadKind, PayloadSpec};
use wsw_api::spec::Annotations;
use wsw_planner::{Draft, Store};

const ANA: UserId = UserId::from_bytes([7; 16]);
const BLOG: &str = "blog";
/// Names of the user and of its stack for `swarm confirm`.
const OF_USER: [&str; 2] = ["user:ana", "stack:blog"];
const ALL: &str = "*";

/// Names for `swarm confirm` that nobody has typed since the last restore.
#[derive(Default)]
pub struct Unconfirmed(BTreeSet<String>);

impl Unconfirmed {
    pub fn after_restore(store: &Store) -> Self {
        let nodes = store.nodes().map(|node| format!("node:{}", node.id));
        Self(nodes.chain(OF_USER.map(String::from)).collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Chooses one name, or all of them.
    pub fn choose(&self) -> String {
        let one = chance::below(2) == 0 && !self.is_empty();
        let name = one.then(|| chance::one(&Vec::from_iter(&self.0)).cloned());
        name.flatten().unwrap_or_else(|| ALL.into())
    }

    pub fn check_node(&self, node: NodeId, is_admitted: bool, checks: &Checks) {
        let is_confirmed = !self.0.contains(&format!("node:{node}"));
        if is_admitted != is_confirmed {
            checks.fail(format!(
                "node {node} is confirmed: {is_confirmed}, but gets a session: {is_admitted}"
            ));
        }
    }
}

impl Swarm {
    pub fn add_user(&mut self) {
        let grants = Write::ChangeGrants {
            stack: BLOG.into(),
            add: vec![Grant::Metadata],
            remove: Vec::new(),
        };
        let user = Box::new(User {
            id: ANA,
            name: "ana".into(),
            role: Role::Deploy,
            stacks: [BLOG.into()].into(),
            ..User::default()
        });
        for write in [grants, Write::PutUser { user, old: None }] {
            assert_eq!(self.write(write), Ok(()));
        }
    }

    pub fn confirm(&mut self, name: &str) -> Answer {
        // The name of a node that has been removed is refused.
        self.unconfirmed.0.retain(|it| name != ALL && it != name);
        let names = vec![name.to_owned()];
        self.write(Write::Confirm { names })
    }

    /// Tries a write of the user, and discards it.
    pub fn check_user(&self) {
        let spec = Box::new(PayloadSpec {
            annotations: Annotations {
                name: format!("{BLOG}_key"),
                labels: [(STACK.into(), BLOG.into())].into(),
            },
            data: PayloadData::new(b"word".to_vec()),
            templated: false,
        });
        let kind = PayloadKind::Secret;
        let write = Box::new(Write::CreatePayload { kind, spec });
        let request = Request {
            id: RequestId::from_bytes(chance::id()),
            write: Write::AsUser { user: ANA, write },
        };
        let answer = Draft::new(&self.store, now()).write(&request, &mut chance::id);

        let is_confirmed = !OF_USER.iter().any(|it| self.unconfirmed.0.contains(*it));
        if answer.is_ok() != is_confirmed {
            self.checks.fail(format!(
                "the user and its stack are confirmed: {is_confirmed}, but its write gets {answer:?}"
            ));
        }
    }
}
