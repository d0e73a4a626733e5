//! Tests of API writes: refusals with their messages, and decisions.

mod automation;
mod cluster;
mod containers;
mod keyvalue;
mod networks;
mod nodes;
mod services;
mod specs;

use crate::fixture::World;
use wsw_api::control::Write;
use wsw_api::error::Class;
use wsw_api::spec::{PortConfig, PublishMode};

fn port(published: u16, target: u16, mode: PublishMode) -> PortConfig {
    PortConfig {
        published,
        target,
        mode,
        ..PortConfig::default()
    }
}

fn refused(world: &mut World, write: Write) -> (Class, String) {
    let before = world.store.to_snapshot();
    let error = world.write(write).unwrap_err();
    let after = world.store.to_snapshot();
    assert_eq!(
        (before.services, before.nodes, before.tasks),
        (after.services, after.nodes, after.tasks),
        "a refusal changes nothing"
    );
    (error.class, error.message)
}
