//! What a restore suspends, of the thirteenth feature level.

use super::objects::cluster;
use super::{Form, How, form};
use wsw_api::control::Write;
use wsw_api::id::{NodeId, UserId};
use wsw_api::object::{Cluster, Suspensions};
use wsw_planner::Encoding;

pub fn all() -> Vec<Form> {
    let cluster = Cluster {
        suspended: Suspensions {
            users: [UserId::from_bytes([0x40; 16])].into(),
            nodes: [NodeId::from_bytes([0x41; 16])].into(),
            stacks: ["shop".into()].into(),
            sources: ["shop".into()].into(),
            has_old_unlock_key: true,
        },
        ..cluster()
    };
    let names = vec!["user:ana".into()];
    vec![
        form(
            How::Stored(Encoding::Numbered),
            "cluster.suspended",
            &cluster,
        ),
        form(How::Named, "writes.confirm", &Write::Confirm { names }),
    ]
}
