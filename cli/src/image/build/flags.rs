//! Flags of `wsw build`, with docker's texts.

use crate::args::{Flag, check, ulimit};

pub const BUILD: &[Flag] = &[
    Flag::list("add-host", "Add a custom host-to-IP mapping (\"host:ip\")")
        .checked(check::extra_host),
    Flag::list("build-arg", "Set build-time variables"),
    Flag::custom(
        "cache-from",
        "strings",
        check::any,
        "Images to consider as cache sources",
    ),
    Flag::string(
        "cgroup-parent",
        "Set the parent cgroup for the \"RUN\" instructions during build",
    ),
    Flag::boolean("compress", "Compress the build context using gzip"),
    Flag::int(
        "cpu-period",
        "Limit the CPU CFS (Completely Fair Scheduler) period",
    ),
    Flag::int(
        "cpu-quota",
        "Limit the CPU CFS (Completely Fair Scheduler) quota",
    ),
    Flag::int("cpu-shares", "CPU shares (relative weight)").short('c'),
    Flag::string("cpuset-cpus", "CPUs in which to allow execution (0-3, 0,1)"),
    Flag::string("cpuset-mems", "MEMs in which to allow execution (0-3, 0,1)"),
    Flag::boolean("disable-content-trust", "Skip image verification").default("true"),
    Flag::string(
        "file",
        "Name of the Dockerfile (Default is \"PATH/Dockerfile\")",
    )
    .short('f'),
    Flag::boolean("force-rm", "Always remove intermediate containers"),
    Flag::string("iidfile", "Write the image ID to the file"),
    Flag::string("isolation", "Container isolation technology"),
    Flag::list("label", "Set metadata for an image").checked(check::label),
    Flag::custom("memory", "bytes", check::bytes, "Memory limit").short('m'),
    Flag::custom(
        "memory-swap",
        "bytes",
        check::swap,
        "Swap limit equal to memory plus swap: -1 to enable unlimited swap",
    ),
    Flag::string(
        "network",
        "Set the networking mode for the RUN instructions during build",
    )
    .default("default"),
    Flag::boolean("no-cache", "Do not use cache when building the image"),
    Flag::string(
        "platform",
        "Set platform if server is multi-platform capable",
    ),
    Flag::boolean(
        "pull",
        "Always attempt to pull a newer version of the image",
    ),
    Flag::boolean(
        "quiet",
        "Suppress the build output and print image ID on success",
    )
    .short('q'),
    Flag::boolean(
        "rm",
        "Remove intermediate containers after a successful build",
    )
    .default("true"),
    Flag::custom("security-opt", "strings", check::any, "Security options"),
    Flag::custom("shm-size", "bytes", check::bytes, "Size of \"/dev/shm\""),
    Flag::list(
        "tag",
        "Name and optionally a tag in the \"name:tag\" format",
    )
    .short('t'),
    Flag::string("target", "Set the target build stage to build."),
    Flag::custom("ulimit", "ulimit", ulimit::check, "Ulimit options").default("[]"),
];
