//! Parts that the command tables of several groups share.

use super::{Flag, check};

/// Wraps a command's async function in the type that the tables store.
macro_rules! go {
    ($run:path) => {
        |session, matches| Box::pin($run(session, matches))
    };
}
pub(crate) use go;

pub const FORMAT_HELP: &str = "Format output using a custom template:\n'table':            Print output in table format with column headers (default)\n\
     'table TEMPLATE':   Print output in table format using the given Go template\n'json':             Print in JSON format\n\
     'TEMPLATE':         Print output using the given Go template.\nRefer to https://docs.docker.com/go/formatting/ for more information about formatting output with templates";
pub const INSPECT_HELP: &str = "Format output using a custom template:\n'json':             Print in JSON format\n\
     'TEMPLATE':         Print output using the given Go template.\nRefer to https://docs.docker.com/go/formatting/ for more information about formatting output with templates";

pub const FORMAT: Flag = Flag::string("format", FORMAT_HELP);
pub const INSPECT_FORMAT: Flag = Flag::string("format", INSPECT_HELP).short('f');
pub const FILTER: Flag = Flag::custom(
    "filter",
    "filter",
    check::filter,
    "Filter output based on conditions provided",
)
.short('f');
const QUIET_IDS: Flag = Flag::boolean("quiet", "Only display IDs").short('q');
const PRETTY: Flag = Flag::boolean("pretty", "Print the information in a human friendly format");

pub const LIST: &[Flag] = &[FILTER, FORMAT, QUIET_IDS];
pub const INSPECT: &[Flag] = &[INSPECT_FORMAT, PRETTY];
pub const TASKS: &[Flag] = &[
    FILTER,
    Flag::string("format", "Pretty-print tasks using a Go template"),
    Flag::boolean("no-resolve", "Do not map IDs to Names"),
    Flag::boolean("no-trunc", "Do not truncate output"),
    Flag::boolean("quiet", "Only display task IDs").short('q'),
];
