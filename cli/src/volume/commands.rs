//! The commands of `wsw volume`.

use super::flags;
use crate::args::{
    Arity, Command, Flag, check,
    common::{FORMAT, INSPECT_FORMAT, go},
};

const LS_FLAGS: &[Flag] = &[
    Flag::boolean(
        "cluster",
        "Display only cluster volumes, and use cluster volume list formatting",
    ),
    Flag::custom(
        "filter",
        "filter",
        check::filter,
        "Provide filter values (e.g. \"dangling=true\")",
    )
    .short('f'),
    FORMAT,
    Flag::boolean("quiet", "Only display volume names").short('q'),
];

pub const VOLUME: &[Command] = &[
    Command::leaf(
        "backup",
        "[OPTIONS] VOLUME",
        "Save a snapshot of a volume in its repository",
        Arity::Exact(1),
        go!(super::back_up),
    )
    .flags(&[flags::REPOSITORY, flags::WAIT]),
    Command::leaf(
        "cancel",
        "VOLUME",
        "Cancel the move, promotion, backup or restore of a volume",
        Arity::Exact(1),
        go!(super::cancel),
    ),
    Command::leaf(
        "claim",
        "[OPTIONS] VOLUME NODE",
        "Make a node the home of a volume, without copying its data",
        Arity::Exact(2),
        go!(super::claim),
    )
    .flags(&[flags::CLAIM]),
    Command::leaf(
        "create",
        "[OPTIONS] [VOLUME]",
        "Create a volume",
        Arity::AtMost(1),
        go!(super::create),
    )
    .flags(&[flags::CREATE]),
    Command::leaf(
        "export",
        "[OPTIONS] VOLUME [NODE:]DIRECTORY",
        "Copy the files of a volume to a new or empty directory",
        Arity::Exact(2),
        go!(super::transfer::export),
    )
    .flags(&[flags::TRANSFER]),
    Command::leaf(
        "import",
        "[OPTIONS] VOLUME [NODE:]DIRECTORY",
        "Fill a volume with the files of a directory",
        Arity::Exact(2),
        go!(super::transfer::import),
    )
    .flags(&[flags::IMPORT, flags::TRANSFER]),
    Command::leaf(
        "inspect",
        "[OPTIONS] VOLUME [VOLUME...]",
        "Display detailed information on one or more volumes",
        Arity::AtLeast(1),
        go!(super::inspect),
    )
    .flags(&[&[INSPECT_FORMAT]]),
    Command::leaf(
        "ls",
        "[OPTIONS]",
        "List volumes",
        Arity::None,
        go!(super::ls),
    )
    .flags(&[LS_FLAGS])
    .aliases(&["list"], &["volume ls", "volume list"]),
    Command::leaf(
        "move",
        "[OPTIONS] VOLUME NODE",
        "Move a volume and its tasks to another node",
        Arity::Exact(2),
        go!(super::move_to),
    )
    .flags(&[flags::MOVE, flags::WAIT]),
    Command::leaf(
        "promote",
        "[OPTIONS] VOLUME",
        "Make the standby of a volume its home, after the loss of a node",
        Arity::Exact(1),
        go!(super::promote),
    )
    .flags(&[flags::CLAIM, flags::WAIT]),
    Command::leaf(
        "prune",
        "[OPTIONS]",
        "Remove unused local volumes",
        Arity::None,
        go!(super::prune),
    )
    .flags(&[flags::PRUNE]),
    Command::leaf(
        "release",
        "VOLUME [VOLUME...]",
        "Let the swarm forget the home of one or more volumes",
        Arity::AtLeast(1),
        go!(super::release),
    ),
    Command::leaf(
        "restore",
        "[OPTIONS] VOLUME",
        "Replace the files of a volume by a snapshot",
        Arity::Exact(1),
        go!(super::restore),
    )
    .flags(&[flags::RESTORE, flags::REPOSITORY, flags::WAIT]),
    Command::leaf(
        "rm",
        "[OPTIONS] VOLUME [VOLUME...]",
        "Remove one or more volumes",
        Arity::AtLeast(1),
        go!(super::rm),
    )
    .long("Remove one or more volumes. You cannot remove a volume that is in use by a container.")
    .flags(&[flags::RM])
    .aliases(&["remove"], &["volume rm", "volume remove"]),
    Command::leaf(
        "snapshots",
        "[OPTIONS] VOLUME",
        "List the backups of a volume",
        Arity::Exact(1),
        go!(super::snapshots),
    )
    .flags(&[flags::SNAPSHOTS, flags::REPOSITORY]),
    Command::leaf(
        "update",
        "[OPTIONS] [VOLUME]",
        "Update a volume (cluster volumes only)",
        Arity::Exact(1),
        go!(super::update),
    )
    .flags(&[flags::UPDATE]),
];
