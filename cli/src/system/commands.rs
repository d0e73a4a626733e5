//! The commands of `wsw system`, and `wsw inspect` and `wsw version`.

use crate::args::{
    Arity, Command, Flag, check,
    common::{FILTER, FORMAT, INSPECT_FORMAT, INSPECT_HELP, go},
};

const EVENTS_FLAGS: &[Flag] = &[
    FILTER,
    Flag::string("format", INSPECT_HELP),
    Flag::string("since", "Show all events created since timestamp"),
    Flag::string("until", "Stream events until this timestamp"),
];

const PRUNE_FLAGS: &[Flag] = &[
    Flag::boolean("all", "Remove all unused images not just dangling ones").short('a'),
    Flag::custom(
        "filter",
        "filter",
        check::filter,
        "Provide filter values (e.g. \"label=<key>=<value>\")",
    ),
    Flag::boolean("force", "Do not prompt for confirmation").short('f'),
    Flag::boolean("volumes", "Prune anonymous volumes"),
];

const INSPECT_FLAGS: &[Flag] = &[
    INSPECT_FORMAT,
    Flag::boolean("size", "Display total file sizes if the type is container").short('s'),
    Flag::string("type", "Only inspect objects of the given type"),
];

pub const INFO: Command = Command::leaf(
    "info",
    "[OPTIONS]",
    "Display system-wide information",
    Arity::None,
    go!(super::info),
)
.flags(&[&[INSPECT_FORMAT]])
.aliases(&[], &["system info", "info"]);

pub const DOCTOR: Command = Command::leaf(
    "doctor",
    "",
    "Check this node and print each problem with its fix",
    Arity::None,
    go!(super::doctor::run),
)
.details(super::doctor::DETAILS);

pub const EVENTS: Command = Command::leaf(
    "events",
    "[OPTIONS]",
    "Get real time events from the server",
    Arity::None,
    go!(super::events),
)
.flags(&[EVENTS_FLAGS])
.aliases(&[], &["system events", "events"]);

pub const SYSTEM: &[Command] = &[
    Command::leaf(
        "df",
        "[OPTIONS]",
        "Show docker disk usage",
        Arity::None,
        go!(super::df),
    )
    .flags(&[&[
        FORMAT,
        Flag::boolean("verbose", "Show detailed information on space usage").short('v'),
    ]]),
    Command::leaf(
        "dial-stdio",
        "",
        "Proxy the stdio stream to the daemon connection. Should not be invoked manually.",
        Arity::None,
        go!(super::dial),
    )
    .hidden(),
    EVENTS,
    INFO,
    Command::leaf(
        "prune",
        "[OPTIONS]",
        "Remove unused data",
        Arity::None,
        go!(super::prune),
    )
    .flags(&[PRUNE_FLAGS]),
];

pub const INSPECT: Command = Command::leaf(
    "inspect",
    "[OPTIONS] NAME|ID [NAME|ID...]",
    "Return low-level information on objects",
    Arity::AtLeast(1),
    go!(super::inspect),
)
.flags(&[INSPECT_FLAGS]);

pub const VERSION: Command = Command::leaf(
    "version",
    "[OPTIONS]",
    "Show the version information",
    Arity::None,
    go!(super::version),
)
.flags(&[&[INSPECT_FORMAT]]);
