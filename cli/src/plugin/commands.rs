//! The commands of `wsw plugin`, with docker's texts.

use crate::args::{
    Arity, Command, Flag, check,
    common::{FORMAT, INSPECT_FORMAT, go},
};

const CREATE: &[Flag] = &[Flag::boolean("compress", "Compress the context using gzip")];
const DISABLE: &[Flag] =
    &[Flag::boolean("force", "Force the disable of an active plugin").short('f')];
const ENABLE: &[Flag] = &[Flag::int("timeout", "HTTP client timeout (in seconds)").default("30")];
const INSTALL: &[Flag] = &[
    Flag::string("alias", "Local name for plugin"),
    Flag::boolean("disable", "Do not enable the plugin on install"),
    Flag::boolean(
        "grant-all-permissions",
        "Grant all permissions necessary to run the plugin",
    ),
];
const LS: &[Flag] = &[
    Flag::custom(
        "filter",
        "filter",
        check::filter,
        "Provide filter values (e.g. \"enabled=true\")",
    )
    .short('f'),
    FORMAT,
    Flag::boolean("no-trunc", "Don't truncate output"),
    Flag::boolean("quiet", "Only display plugin IDs").short('q'),
];
const RM: &[Flag] = &[Flag::boolean("force", "Force the removal of an active plugin").short('f')];

pub const PLUGIN: &[Command] = &[
    Command::leaf(
        "create",
        "[OPTIONS] PLUGIN PLUGIN-DATA-DIR",
        "Create a plugin from a rootfs and configuration. Plugin data directory must contain config.json and rootfs directory.",
        Arity::Exact(2),
        go!(super::create),
    )
    .flags(&[CREATE]),
    Command::leaf("disable", "[OPTIONS] PLUGIN", "Disable a plugin", Arity::Exact(1), go!(super::disable)).flags(&[DISABLE]),
    Command::leaf("enable", "[OPTIONS] PLUGIN", "Enable a plugin", Arity::Exact(1), go!(super::enable)).flags(&[ENABLE]),
    Command::leaf("inspect", "[OPTIONS] PLUGIN [PLUGIN...]", "Display detailed information on one or more plugins", Arity::AtLeast(1), go!(super::inspect))
        .flags(&[&[INSPECT_FORMAT]]),
    Command::leaf("install", "[OPTIONS] PLUGIN [KEY=VALUE...]", "Install a plugin", Arity::AtLeast(1), go!(super::install)).flags(&[INSTALL]),
    Command::leaf("ls", "[OPTIONS]", "List plugins", Arity::None, go!(super::ls))
        .flags(&[LS])
        .aliases(&["list"], &["plugin ls", "plugin list"]),
    Command::leaf("rm", "[OPTIONS] PLUGIN [PLUGIN...]", "Remove one or more plugins", Arity::AtLeast(1), go!(super::rm))
        .flags(&[RM])
        .aliases(&["remove"], &["plugin rm", "plugin remove"]),
    Command::leaf("set", "PLUGIN KEY=VALUE [KEY=VALUE...]", "Change settings for a plugin", Arity::AtLeast(2), go!(super::set)),
];
