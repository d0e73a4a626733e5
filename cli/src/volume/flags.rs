//! Flags of `wsw volume`, with docker's texts.

use crate::args::{Flag, check};

const AVAILABILITY: Flag = Flag::string(
    "availability",
    "Cluster Volume availability (\"active\", \"pause\", \"drain\")",
)
.default("active");

pub const CREATE: &[Flag] = &[
    AVAILABILITY,
    Flag::string("driver", "Specify volume driver name")
        .short('d')
        .default("local"),
    Flag::string("group", "Cluster Volume group (cluster volumes)"),
    Flag::custom("label", "list", check::label, "Set metadata for a volume"),
    Flag::custom(
        "limit-bytes",
        "bytes",
        check::bytes,
        "Minimum size of the Cluster Volume in bytes",
    ),
    Flag::custom("opt", "map", check::any, "Set driver specific options")
        .short('o')
        .default("map[]"),
    Flag::custom(
        "required-bytes",
        "bytes",
        check::bytes,
        "Maximum size of the Cluster Volume in bytes",
    ),
    Flag::string(
        "scope",
        "Cluster Volume access scope (\"single\", \"multi\")",
    )
    .default("single"),
    Flag::custom("secret", "map", check::any, "Cluster Volume secrets").default("map[]"),
    Flag::string(
        "sharing",
        "Cluster Volume access sharing (\"none\", \"readonly\", \"onewriter\", \"all\")",
    )
    .default("none"),
    Flag::list(
        "topology-preferred",
        "A topology that the Cluster Volume would be preferred in",
    ),
    Flag::list(
        "topology-required",
        "A topology that the Cluster Volume must be accessible from",
    ),
    Flag::string("type", "Cluster Volume access type (\"mount\", \"block\")").default("block"),
];
/// Flags of [`CREATE`] for cluster volumes.
pub const CLUSTER: &[&str] = &[
    "availability",
    "group",
    "limit-bytes",
    "required-bytes",
    "scope",
    "secret",
    "sharing",
    "topology-preferred",
    "topology-required",
    "type",
];
pub const CLAIM: &[Flag] = &[Flag::boolean("force", "Do not prompt for confirmation").short('f')];
pub const WAIT: &[Flag] = &[
    Flag::boolean("detach", "Exit immediately instead of waiting for the end").short('d'),
    Flag::boolean("quiet", "Suppress progress output").short('q'),
];
pub const MOVE: &[Flag] =
    &[Flag::boolean("force", "Also move to a node with another CPU architecture").short('f')];
pub const REPOSITORY: &[Flag] = &[
    Flag::string(
        "secret",
        "Secret with the repository's password (default: from the volume's labels)",
    ),
    Flag::string(
        "to",
        "Directory or URL of the backups (default: from the volume's labels)",
    ),
];
pub const SNAPSHOTS: &[Flag] = &[
    Flag::string("format", "Format output using a Go template, or 'json'"),
    Flag::string(
        "node",
        "Node that reads the repository (default: the volume's home)",
    ),
    Flag::boolean("quiet", "Only display IDs").short('q'),
];
pub const RESTORE: &[Flag] = &[
    Flag::string("as", "Restore into the volume of this name"),
    Flag::string(
        "at",
        "Use the last snapshot up to this time (e.g. 2026-12-01T03:00, or 48h)",
    ),
    Flag::boolean("force", "Do not prompt for confirmation").short('f'),
    Flag::string("node", "New home of the volume (default: its current one)"),
    Flag::string("snapshot", "ID of the snapshot (default: the last one)"),
];
pub const UPDATE: &[Flag] = &[AVAILABILITY];
pub const RM: &[Flag] =
    &[Flag::boolean("force", "Force the removal of one or more volumes").short('f')];
pub const PRUNE: &[Flag] = &[
    Flag::boolean("all", "Remove all unused volumes, not just anonymous ones").short('a'),
    Flag::custom(
        "filter",
        "filter",
        check::filter,
        "Provide filter values (e.g. \"label=<label>\")",
    ),
    Flag::boolean("force", "Do not prompt for confirmation").short('f'),
];
pub const IMPORT: &[Flag] =
    &[Flag::boolean("force", "Replace the files that the volume has").short('f')];
pub const TRANSFER: &[Flag] = &[
    Flag::string(
        "node",
        "Node of a volume without a claim (default: the daemon's)",
    ),
    Flag::boolean("quiet", "Suppress progress output").short('q'),
    Flag::string(
        "stop",
        "Run this shell command after the first pass, to stop what writes to the files",
    ),
    Flag::boolean("wait", "Wait for Enter after the first pass"),
];
