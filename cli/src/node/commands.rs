//! The commands of `wsw node`.

use crate::args::{
    Arity, Command, Flag,
    common::{INSPECT, LIST, TASKS, go},
};

const UPDATE_FLAGS: &[Flag] = &[
    Flag::string(
        "availability",
        "Availability of the node (\"active\", \"pause\", \"drain\")",
    ),
    Flag::list("label-add", "Add or update a node label (\"key=value\")"),
    Flag::list("label-rm", "Remove a node label if exists"),
    Flag::string("role", "Role of the node (\"worker\", \"manager\")"),
];

const INSTALL_FLAGS: &[Flag] = &[
    Flag::string(
        "packages",
        "Directory with packages; without it this binary is sent",
    ),
    Flag::duration(
        "timeout",
        "Time to wait for a node to be ready (ns|us|ms|s|m|h)",
    )
    .default("2m"),
];

const ADD_FLAGS: &[Flag] = &[
    Flag::string(
        "advertise-addr",
        "Advertised address (format: \"<ip|interface>[:port]\")",
    ),
    Flag::string("role", "Role of the node (\"worker\", \"manager\")"),
];

pub const NODE: &[Command] = &[
    Command::leaf(
        "add",
        "[OPTIONS] ssh://[USER@]HOST[:PORT]",
        "Install wsw on a machine and join it to the swarm",
        Arity::Exact(1),
        go!(super::add),
    )
    .flags(&[ADD_FLAGS, INSTALL_FLAGS]),
    Command::leaf(
        "demote",
        "NODE [NODE...]",
        "Demote one or more nodes from manager in the swarm",
        Arity::AtLeast(1),
        go!(super::demote),
    ),
    Command::leaf(
        "inspect",
        "[OPTIONS] self|NODE [NODE...]",
        "Display detailed information on one or more nodes",
        Arity::AtLeast(1),
        go!(super::inspect),
    )
    .flags(&[INSPECT]),
    Command::leaf(
        "ls",
        "[OPTIONS]",
        "List nodes in the swarm",
        Arity::None,
        go!(super::ls),
    )
    .flags(&[LIST])
    .aliases(&["list"], &["node ls", "node list"]),
    Command::leaf(
        "promote",
        "NODE [NODE...]",
        "Promote one or more nodes to manager in the swarm",
        Arity::AtLeast(1),
        go!(super::promote),
    ),
    Command::leaf(
        "ps",
        "[OPTIONS] [NODE...]",
        "List tasks running on one or more nodes, defaults to current node",
        Arity::AtLeast(0),
        go!(super::ps),
    )
    .flags(&[TASKS]),
    Command::leaf(
        "rm",
        "[OPTIONS] NODE [NODE...]",
        "Remove one or more nodes from the swarm",
        Arity::AtLeast(1),
        go!(super::rm),
    )
    .flags(&[&[Flag::boolean("force", "Force remove a node from the swarm").short('f')]])
    .aliases(&["remove"], &["node rm", "node remove"]),
    Command::leaf(
        "update",
        "[OPTIONS] NODE",
        "Update a node",
        Arity::Exact(1),
        go!(super::update),
    )
    .flags(&[UPDATE_FLAGS]),
    Command::leaf(
        "upgrade",
        "[OPTIONS] [NODE...]",
        "Install a newer wsw on the nodes, one after the other",
        Arity::AtLeast(0),
        go!(super::upgrade),
    )
    .flags(&[INSTALL_FLAGS]),
];
