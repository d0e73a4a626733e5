//! Local data from the time before its records, of the thirteenth feature level.

use super::objects::cluster;
use super::{Form, How, form};
use wsw_api::control::Write;
use wsw_api::id::{NodeId, ServiceId};
use wsw_api::local_data::{Content, Inventory, LocalData, NameDigest, UnrecordedData};
use wsw_api::object::Cluster;
use wsw_planner::Encoding;

pub fn all() -> Vec<Form> {
    let service = ServiceId::from_bytes([0x51; 16]);
    let [holder, silent] = [0x52, 0x53].map(|byte| NodeId::from_bytes([byte; 16]));
    let inventory = Inventory {
        level: 12,
        rows: vec![LocalData {
            name: NameDigest::of("/srv/rows"),
            service,
            stack: Some("shop".into()),
            content: Content::Written,
        }],
    };
    let cluster = Cluster {
        unrecorded_data: UnrecordedData {
            paths: [("/srv/rows".into(), inventory.rows.clone())].into(),
            volumes: [("cache".into(), Vec::new())].into(),
            nodes: [(holder, Some(inventory.clone())), (silent, None)].into(),
        },
        ..cluster()
    };
    let writes = vec![Write::SetInventories(vec![(holder, inventory)])];

    let stored = How::Stored(Encoding::Numbered);
    vec![
        form(stored, "cluster.unrecorded-data", &cluster),
        form(How::Named, "writes.inventories", &writes),
    ]
}
