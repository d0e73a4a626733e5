//! A struct that gains fields, read by the versions before and after.

use super::Encoding::{Numbered, Positional};
use super::*;
use crate::fixture::{World, spec};
use crate::store::Snapshot;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Old {
    port: u16,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct New {
    port: u16,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    weight: Option<u8>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    retries: Option<u8>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    fallback: Option<Old>,
}

fn bytes(encoding: Encoding, value: &impl Serialize) -> Vec<u8> {
    let mut bytes = Vec::new();
    encoding.write(&mut bytes, value).unwrap();
    bytes
}

#[test]
fn unused_new_fields_change_no_byte() {
    for encoding in [Positional, Numbered] {
        let old = bytes(encoding, &Old::default());
        assert_eq!(bytes(encoding, &New::default()), old);
        assert_eq!(from_slice::<New>(&old).unwrap(), New::default());
    }
}

#[test]
fn every_combination_of_new_fields_round_trips() {
    for used in 0..8 {
        let new = New {
            port: 80,
            weight: (used & 1 != 0).then_some(3),
            retries: (used & 2 != 0).then_some(5),
            fallback: (used & 4 != 0).then_some(Old { port: 81 }),
        };
        assert_eq!(from_slice::<New>(&bytes(Numbered, &new)).unwrap(), new);
    }
}

#[test]
fn earlier_version_refuses_a_used_field() {
    let new = New {
        retries: Some(5),
        ..New::default()
    };
    assert!(from_slice::<Old>(&bytes(Positional, &new)).is_err());
    let written = bytes(Numbered, &new);
    assert_eq!(written, [0x82, 0, 0, 2, 5]);
    for read in [from_slice::<Old>(&written), from_reader(&written[..])] {
        assert_eq!(read.unwrap_err().to_string(), "unknown field in Old");
    }
}

#[test]
fn write_errors_keep_their_kind() {
    for encoding in [Positional, Numbered] {
        let written = encoding.write(&mut &mut [0; 1][..], &Old::default());
        assert_eq!(written.unwrap_err().kind(), io::ErrorKind::WriteZero);
    }
}

#[test]
fn numbers_add_little_to_a_task() {
    const TASKS: usize = 200;
    let mut world = World::new(1);
    world.create(spec("web", TASKS as u64));
    let snapshot = world.store.to_snapshot();
    assert_eq!(snapshot.tasks.len(), TASKS);
    let [old, new] = [Positional, Numbered].map(|encoding| bytes(encoding, &snapshot));
    assert!(new.len() - old.len() < 32 * TASKS);
    assert_eq!(size(&snapshot), new.len());
    assert_eq!(from_slice::<Snapshot>(&new).unwrap(), snapshot);
}
