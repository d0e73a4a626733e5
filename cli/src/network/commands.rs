//! The commands of `wsw network`.

use super::flags;
use crate::args::{
    Arity, Command, Flag, check,
    common::{FORMAT, INSPECT_FORMAT, go},
};

const LS_FLAGS: &[Flag] = &[
    Flag::custom(
        "filter",
        "filter",
        check::filter,
        "Provide filter values (e.g. \"driver=bridge\")",
    )
    .short('f'),
    FORMAT,
    Flag::boolean("no-trunc", "Do not truncate the output"),
    Flag::boolean("quiet", "Only display network IDs").short('q'),
];

pub const NETWORK: &[Command] = &[
    Command::leaf(
        "connect",
        "[OPTIONS] NETWORK CONTAINER",
        "Connect a container to a network",
        Arity::Exact(2),
        go!(super::connect),
    )
    .flags(&[flags::CONNECT]),
    Command::leaf(
        "create",
        "[OPTIONS] NETWORK",
        "Create a network",
        Arity::Exact(1),
        go!(super::create),
    )
    .flags(&[flags::CREATE]),
    Command::leaf(
        "disconnect",
        "[OPTIONS] NETWORK CONTAINER",
        "Disconnect a container from a network",
        Arity::Exact(2),
        go!(super::disconnect),
    )
    .flags(&[flags::DISCONNECT]),
    Command::leaf(
        "inspect",
        "[OPTIONS] NETWORK [NETWORK...]",
        "Display detailed information on one or more networks",
        Arity::AtLeast(1),
        go!(super::inspect),
    )
    .flags(&[&[
        INSPECT_FORMAT,
        Flag::boolean("verbose", "Verbose output for diagnostics").short('v'),
    ]]),
    Command::leaf(
        "ls",
        "[OPTIONS]",
        "List networks",
        Arity::None,
        go!(super::ls),
    )
    .flags(&[LS_FLAGS])
    .aliases(&["list"], &["network ls", "network list"]),
    Command::leaf(
        "prune",
        "[OPTIONS]",
        "Remove all unused networks",
        Arity::None,
        go!(super::prune),
    )
    .flags(&[flags::PRUNE]),
    Command::leaf(
        "rm",
        "NETWORK [NETWORK...]",
        "Remove one or more networks",
        Arity::AtLeast(1),
        go!(super::rm),
    )
    .flags(&[flags::RM])
    .aliases(&["remove"], &["network rm", "network remove"]),
];
