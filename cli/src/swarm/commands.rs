//! The commands of `wsw swarm`.

use super::flags;
use crate::args::{Arity, Command, common::go};
use wsw_api::worker_only::Part;

pub const SWARM: &[Command] = &[
    Command::leaf(
        "backup",
        "[OPTIONS] [FILE|-]",
        "Back up everything to the swarm's repository, or write its state to a file",
        Arity::AtMost(1),
        go!(super::backup),
    )
    .flags(&[flags::BACKUP])
    .needs(Part::Manager),
    Command::leaf(
        "ca",
        "[OPTIONS]",
        "Display and rotate the root CA",
        Arity::None,
        go!(super::ca),
    )
    .flags(&[flags::CA, flags::CA_SPEC])
    .needs(Part::Manager),
    Command::leaf(
        "confirm",
        "[OPTIONS] [KIND:NAME...]",
        "List the nodes, stacks and users that a restore has suspended, or give them their rights back",
        Arity::AtLeast(0),
        go!(super::confirm),
    )
    .flags(&[super::confirm::FLAGS])
    .needs(Part::Manager),
    INIT.needs(Part::Manager),
    Command::leaf(
        "join",
        "[OPTIONS] HOST:PORT",
        "Join a swarm as a node and/or manager",
        Arity::Exact(1),
        go!(super::join),
    )
    .flags(&[flags::JOIN]),
    Command::leaf(
        "join-token",
        "[OPTIONS] (worker|manager)",
        "Manage join tokens",
        Arity::Exact(1),
        go!(super::join_token),
    )
    .flags(&[flags::JOIN_TOKEN])
    .needs(Part::Manager),
    Command::leaf(
        "leave",
        "[OPTIONS]",
        "Leave the swarm",
        Arity::None,
        go!(super::leave),
    )
    .flags(&[flags::LEAVE]),
    Command::leaf(
        "restore",
        "[OPTIONS] [FILE]",
        "Make this node the manager of the swarm in a backup",
        Arity::AtMost(1),
        go!(super::restore),
    )
    .flags(&[flags::RESTORE])
    .needs(Part::Manager),
    Command::leaf(
        "unlock",
        "",
        "Unlock swarm",
        Arity::None,
        go!(super::unlock),
    )
    .needs(Part::Manager),
    Command::leaf(
        "unlock-key",
        "[OPTIONS]",
        "Manage the unlock key",
        Arity::None,
        go!(super::unlock_key),
    )
    .flags(&[flags::UNLOCK_KEY])
    .needs(Part::Manager),
    UPDATE.needs(Part::Manager),
];

pub const INIT: Command = Command::leaf(
    "init",
    "[OPTIONS]",
    "Initialize a swarm",
    Arity::None,
    go!(super::init),
)
.flags(&[flags::INIT, flags::SPEC, flags::CA_SPEC]);

pub const UPDATE: Command = Command::leaf(
    "update",
    "[OPTIONS]",
    "Update the swarm",
    Arity::None,
    go!(super::update),
)
.flags(&[
    flags::UPDATE,
    super::access::FLAGS,
    flags::BACKUPS,
    flags::SPEC,
    flags::CA_SPEC,
]);
