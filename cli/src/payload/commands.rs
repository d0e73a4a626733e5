//! The commands of `wsw secret` and `wsw config`.

use wsw_api::payload::PayloadKind;

use super::{create, inspect, ls, rm, update};
use crate::args::{
    Arity, Command, Flag, check,
    common::{INSPECT, LIST},
};

const TEMPLATE_DRIVER: Flag = Flag::string("template-driver", "Template driver");
const CREATE_SECRET: &[Flag] = &[
    Flag::string("driver", "Secret driver").short('d'),
    Flag::list("label", "Secret labels")
        .short('l')
        .checked(check::label),
    TEMPLATE_DRIVER,
];
const CREATE_CONFIG: &[Flag] = &[
    Flag::list("label", "Config labels")
        .short('l')
        .checked(check::label),
    TEMPLATE_DRIVER,
];
const UPDATE_DETAILS: &str = "\
The new content takes over the name; the earlier one stays as NAME.v1, NAME.v2 and so on. Services that
use it are updated by their own --update-* settings, and \"wsw service rollback\" returns to the earlier
content. Prints the ID of the new version.";

/// Wraps a command's async function for one kind.
macro_rules! go {
    ($run:path, $kind:ident) => {
        |session, matches| Box::pin($run(session, matches, PayloadKind::$kind))
    };
}

/// Builds the commands that both kinds have; `create` differs in its arguments and flags.
macro_rules! commands {
    ($kind:ident, $argument:literal, $word:literal, $create:expr) => {
        &[
            $create,
            Command::leaf(
                "inspect",
                concat!("[OPTIONS] ", $argument, " [", $argument, "...]"),
                concat!("Display detailed information on one or more ", $word, "s"),
                Arity::AtLeast(1),
                go!(inspect::run, $kind),
            )
            .flags(&[INSPECT]),
            Command::leaf(
                "ls",
                "[OPTIONS]",
                concat!("List ", $word, "s"),
                Arity::None,
                go!(ls::run, $kind),
            )
            .flags(&[LIST])
            .aliases(&["list"], &[concat!($word, " ls"), concat!($word, " list")]),
            Command::leaf(
                "rm",
                concat!($argument, " [", $argument, "...]"),
                concat!("Remove one or more ", $word, "s"),
                Arity::AtLeast(1),
                go!(rm, $kind),
            )
            .aliases(
                &["remove"],
                &[concat!($word, " rm"), concat!($word, " remove")],
            ),
            Command::leaf(
                "update",
                concat!($argument, " file|-"),
                concat!(
                    "Store new content of a ",
                    $word,
                    " and update the services that use it"
                ),
                Arity::Exact(2),
                go!(update::run, $kind),
            )
            .details(UPDATE_DETAILS),
        ]
    };
}

pub const SECRET: &[Command] = commands!(
    Secret,
    "SECRET",
    "secret",
    Command::leaf(
        "create",
        "[OPTIONS] SECRET [file|-]",
        "Create a secret from a file or STDIN as content",
        Arity::Between(1, 2),
        go!(create::run, Secret),
    )
    .flags(&[CREATE_SECRET])
);

pub const CONFIG: &[Command] = commands!(
    Config,
    "CONFIG",
    "config",
    Command::leaf(
        "create",
        "[OPTIONS] CONFIG file|-",
        "Create a config from a file or STDIN",
        Arity::Exact(2),
        go!(create::run, Config),
    )
    .flags(&[CREATE_CONFIG])
);
