//! The commands of `wsw image`; most are also top-level commands (`wsw pull`).

use crate::args::{
    Arity, Command, Flag, check,
    common::{FILTER, FORMAT, FORMAT_HELP, INSPECT_FORMAT, go},
};
use wsw_api::worker_only::Part;

const LS_FLAGS: &[Flag] = &[
    Flag::boolean("all", "Show all images (default hides intermediate images)").short('a'),
    Flag::boolean("digests", "Show digests"),
    FILTER,
    FORMAT,
    Flag::boolean("no-trunc", "Don't truncate output"),
    Flag::boolean("quiet", "Only show image IDs").short('q'),
    Flag::boolean(
        "tree",
        "List multi-platform images as a tree (EXPERIMENTAL)",
    ),
];

const LOAD_FLAGS: &[Flag] = &[
    Flag::string("input", "Read from tar archive file, instead of STDIN").short('i'),
    Flag::string(
        "platform",
        "Load only the given platform variant. Formatted as \"os[/arch[/variant]]\" (e.g., \"linux/amd64\")",
    ),
    Flag::boolean("quiet", "Suppress the load output").short('q'),
];

const INSPECT_FLAGS: &[Flag] = &[
    INSPECT_FORMAT,
    Flag::string(
        "platform",
        "Inspect a specific platform of the multi-platform image.\nIf the image or the server is not multi-platform capable, the command will error out if the platform does not match.\n\
         'os[/arch[/variant]]': Explicit platform (eg. linux/amd64)",
    ),
];

const RM_FLAGS: &[Flag] = &[
    Flag::boolean("force", "Force removal of the image").short('f'),
    Flag::boolean("no-prune", "Do not delete untagged parents"),
    Flag::custom(
        "platform",
        "strings",
        check::any,
        "Remove only the given platform variant. Formatted as \"os[/arch[/variant]]\" (e.g., \"linux/amd64\")",
    ),
];

const PULL_FLAGS: &[Flag] = &[
    Flag::boolean("all-tags", "Download all tagged images in the repository").short('a'),
    Flag::boolean("disable-content-trust", "Skip image verification").default("true"),
    Flag::string(
        "platform",
        "Set platform if server is multi-platform capable",
    ),
    Flag::boolean("quiet", "Suppress verbose output").short('q'),
];

const PUSH_FLAGS: &[Flag] = &[
    Flag::boolean("all-tags", "Push all tags of an image to the repository").short('a'),
    Flag::boolean("disable-content-trust", "Skip image signing").default("true"),
    Flag::string(
        "platform",
        "Push a platform-specific manifest as a single-platform image to the registry.\n\
         Image index won't be pushed, meaning that other manifests, including attestations won't be preserved.\n\
         'os[/arch[/variant]]': Explicit platform (eg. linux/amd64)",
    ),
    Flag::boolean("quiet", "Suppress verbose output").short('q'),
];

const SAVE_FLAGS: &[Flag] = &[
    Flag::string("output", "Write to a file, instead of STDOUT").short('o'),
    Flag::string(
        "platform",
        "Save only the given platform variant. Formatted as \"os[/arch[/variant]]\" (e.g., \"linux/amd64\")",
    ),
];

const HISTORY_FLAGS: &[Flag] = &[
    Flag::string("format", FORMAT_HELP),
    Flag::boolean("human", "Print sizes and dates in human readable format")
        .short('H')
        .default("true"),
    Flag::boolean("no-trunc", "Don't truncate output"),
    Flag::string(
        "platform",
        "Show history for the given platform. Formatted as \"os[/arch[/variant]]\" (e.g., \"linux/amd64\")",
    ),
    Flag::boolean("quiet", "Only show image IDs").short('q'),
];

const PRUNE_FLAGS: &[Flag] = &[
    Flag::boolean("all", "Remove all unused images, not just dangling ones").short('a'),
    Flag::custom(
        "filter",
        "filter",
        check::filter,
        "Provide filter values (e.g. \"until=<timestamp>\")",
    ),
    Flag::boolean("force", "Do not prompt for confirmation").short('f'),
];

const LS_ALIASES: &[&str] = &["image ls", "image list", "images"];

const RM_ALIASES: &[&str] = &["image rm", "image remove", "rmi"];

pub const fn ls(name: &'static str, aliases: &'static [&'static str]) -> Command {
    Command::leaf(
        name,
        "[OPTIONS] [REPOSITORY[:TAG]]",
        "List images",
        Arity::AtMost(1),
        go!(super::ls),
    )
    .flags(&[LS_FLAGS])
    .aliases(aliases, LS_ALIASES)
}

pub const fn rm(name: &'static str, aliases: &'static [&'static str]) -> Command {
    Command::leaf(
        name,
        "[OPTIONS] IMAGE [IMAGE...]",
        "Remove one or more images",
        Arity::AtLeast(1),
        go!(super::rm),
    )
    .flags(&[RM_FLAGS])
    .aliases(aliases, RM_ALIASES)
}

pub const HISTORY: Command = Command::leaf(
    "history",
    "[OPTIONS] IMAGE",
    "Show the history of an image",
    Arity::Exact(1),
    go!(super::history),
)
.flags(&[HISTORY_FLAGS])
.aliases(&[], &["image history", "history"]);

pub const LOAD: Command = Command::leaf(
    "load",
    "[OPTIONS]",
    "Load an image from a tar archive or STDIN",
    Arity::None,
    go!(super::load),
)
.flags(&[LOAD_FLAGS])
.aliases(&[], &["image load", "load"]);

pub const PULL: Command = Command::leaf(
    "pull",
    "[OPTIONS] NAME[:TAG|@DIGEST]",
    "Download an image from a registry",
    Arity::Exact(1),
    go!(super::pull),
)
.flags(&[PULL_FLAGS])
.aliases(&[], &["image pull", "pull"]);

pub const PUSH: Command = Command::leaf(
    "push",
    "[OPTIONS] NAME[:TAG]",
    "Upload an image to a registry",
    Arity::Exact(1),
    go!(super::push),
)
.flags(&[PUSH_FLAGS])
.aliases(&[], &["image push", "push"]);

pub const SAVE: Command = Command::leaf(
    "save",
    "[OPTIONS] IMAGE [IMAGE...]",
    "Save one or more images to a tar archive (streamed to STDOUT by default)",
    Arity::AtLeast(1),
    go!(super::save),
)
.flags(&[SAVE_FLAGS])
.aliases(&[], &["image save", "save"]);

pub const TAG: Command = Command::leaf(
    "tag",
    "SOURCE_IMAGE[:TAG] TARGET_IMAGE[:TAG]",
    "Create a tag TARGET_IMAGE that refers to SOURCE_IMAGE",
    Arity::Exact(2),
    go!(super::tag),
)
.aliases(&[], &["image tag", "tag"])
.rest_is_command();

const IMPORT_FLAGS: &[Flag] = &[
    Flag::list(
        "change",
        "Apply Dockerfile instruction to the created image",
    )
    .short('c'),
    Flag::string("message", "Set commit message for imported image").short('m'),
    Flag::string(
        "platform",
        "Set platform if server is multi-platform capable",
    ),
];

pub const BUILD: Command = Command::leaf(
    "build",
    "[OPTIONS] PATH | URL | -",
    "Build an image from a Dockerfile",
    Arity::Exact(1),
    go!(super::build),
)
.flags(&[super::BUILD])
.aliases(&[], &["image build", "build", "builder build"])
.needs(Part::Builder);

pub const IMPORT: Command = Command::leaf(
    "import",
    "[OPTIONS] file|URL|- [REPOSITORY[:TAG]]",
    "Import the contents from a tarball to create a filesystem image",
    Arity::AtLeast(1),
    go!(super::import),
)
.flags(&[IMPORT_FLAGS])
.aliases(&[], &["image import", "import"]);

/// The commands of `wsw builder`.
pub const BUILDER: &[Command] = &[
    BUILD,
    Command::leaf(
        "prune",
        "",
        "Remove build cache",
        Arity::None,
        go!(super::prune_cache),
    )
    .flags(&[&[
        Flag::boolean(
            "all",
            "Remove all unused build cache, not just dangling ones",
        )
        .short('a'),
        Flag::custom(
            "filter",
            "filter",
            check::filter,
            "Provide filter values (e.g. \"until=24h\")",
        ),
        Flag::boolean("force", "Do not prompt for confirmation").short('f'),
        Flag::custom(
            "keep-storage",
            "bytes",
            check::bytes,
            "Amount of disk space to keep for cache",
        ),
    ]]),
];

pub const IMAGE: &[Command] = &[
    BUILD,
    HISTORY,
    Command::leaf(
        "inspect",
        "[OPTIONS] IMAGE [IMAGE...]",
        "Display detailed information on one or more images",
        Arity::AtLeast(1),
        go!(super::inspect),
    )
    .flags(&[INSPECT_FLAGS]),
    IMPORT,
    LOAD,
    ls("ls", &["list"]),
    Command::leaf(
        "prune",
        "[OPTIONS]",
        "Remove unused images",
        Arity::None,
        go!(super::prune),
    )
    .flags(&[PRUNE_FLAGS]),
    PULL,
    PUSH,
    rm("rm", &["remove", "rmi"]),
    SAVE,
    TAG,
];
