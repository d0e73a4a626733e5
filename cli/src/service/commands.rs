//! The commands of `wsw service`.

use super::flags;
use crate::args::{
    Arity, Command, Flag,
    common::{INSPECT, LIST, TASKS, go},
};
use crate::container;

const ALL: Flag = Flag::boolean(
    "all",
    "Run it in all running tasks, and mark each line with its task",
)
.short('a');
const DETACH: Flag = Flag::boolean(
    "detach",
    "Exit immediately instead of waiting for the service to converge",
)
.short('d');
const QUIET_PROGRESS: Flag = Flag::boolean("quiet", "Suppress progress output").short('q');
const RUN: &[Flag] = &[
    Flag::string("entrypoint", "Overwrite the ENTRYPOINT of the service"),
    Flag::list("env", "Set environment variables").short('e'),
    Flag::list("env-file", "Read in a file of environment variables"),
    Flag::boolean("interactive", "Pass STDIN to the command").short('i'),
    Flag::boolean("rm", "Remove the task when it exits, which is always done"),
    Flag::boolean("tty", "Allocate a pseudo-TTY").short('t'),
    Flag::string(
        "user",
        "Username or UID (format: \"<name|uid>[:<group|gid>]\")",
    )
    .short('u'),
    Flag::string("workdir", "Working directory inside the container").short('w'),
];
const LOGS: &[Flag] = &[
    Flag::boolean("details", "Show extra details provided to logs"),
    Flag::boolean("follow", "Follow log output").short('f'),
    Flag::boolean("no-resolve", "Do not map IDs to Names in output"),
    Flag::boolean("no-task-ids", "Do not include task IDs in output"),
    Flag::boolean("no-trunc", "Do not truncate output"),
    Flag::boolean("raw", "Do not neatly format logs"),
    Flag::string(
        "since",
        "Show logs since timestamp (e.g. \"2013-01-02T13:23:37Z\") or relative (e.g. \"42m\" for 42 minutes)",
    ),
    Flag::string("tail", "Number of lines to show from the end of the logs")
        .short('n')
        .default("all"),
    Flag::boolean("timestamps", "Show timestamps").short('t'),
];

pub const SERVICE: &[Command] = &[
    Command::leaf(
        "create",
        "[OPTIONS] IMAGE [COMMAND] [ARG...]",
        "Create a new service",
        Arity::AtLeast(1),
        go!(super::create::run),
    )
    .flags(&[flags::COMMON, flags::CREATE])
    .rest_is_command(),
    Command::leaf(
        "exec",
        "[OPTIONS] SERVICE COMMAND [ARG...]",
        "Execute a command in a task of a service, on any node",
        Arity::AtLeast(2),
        go!(super::exec::run),
    )
    .flags(&[&[ALL], container::flags::EXEC])
    .rest_is_command(),
    Command::leaf(
        "inspect",
        "[OPTIONS] SERVICE [SERVICE...]",
        "Display detailed information on one or more services",
        Arity::AtLeast(1),
        go!(super::inspect::run),
    )
    .flags(&[INSPECT]),
    Command::leaf(
        "logs",
        "[OPTIONS] SERVICE|TASK",
        "Fetch the logs of a service or task",
        Arity::Exact(1),
        go!(super::logs::run),
    )
    .flags(&[LOGS]),
    Command::leaf(
        "ls",
        "[OPTIONS]",
        "List services",
        Arity::None,
        go!(super::ls::run),
    )
    .flags(&[LIST])
    .aliases(&["list"], &["service ls", "service list"]),
    Command::leaf(
        "promote",
        "SERVICE",
        "End the hold of an update, and begin its next stage",
        Arity::Exact(1),
        go!(super::delivery::promote),
    ),
    Command::leaf(
        "ps",
        "[OPTIONS] SERVICE [SERVICE...]",
        "List the tasks of one or more services",
        Arity::AtLeast(1),
        go!(super::ps::run),
    )
    .flags(&[TASKS]),
    Command::leaf(
        "refresh",
        "SERVICE",
        "Look for a new image now, as at the times of the label wsw.follow",
        Arity::Exact(1),
        go!(super::delivery::refresh),
    ),
    Command::leaf(
        "restart",
        "[OPTIONS] SERVICE [SERVICE...]",
        "Replace the tasks of one or more services",
        Arity::AtLeast(1),
        go!(super::lifecycle::restart),
    )
    .flags(&[&[DETACH, QUIET_PROGRESS]]),
    Command::leaf(
        "rm",
        "SERVICE [SERVICE...]",
        "Remove one or more services",
        Arity::AtLeast(1),
        go!(super::rm::run),
    )
    .aliases(&["remove"], &["service rm", "service remove"]),
    Command::leaf(
        "rollback",
        "[OPTIONS] SERVICE",
        "Revert changes to a service's configuration",
        Arity::Exact(1),
        go!(super::rollback::run),
    )
    .flags(&[&[DETACH, QUIET_PROGRESS]]),
    Command::leaf(
        "run",
        "[OPTIONS] SERVICE [COMMAND] [ARG...]",
        "Run a command in a new task with the settings of a service",
        Arity::AtLeast(1),
        go!(super::run::run),
    )
    .flags(&[RUN])
    .rest_is_command(),
    Command::leaf(
        "scale",
        "SERVICE=REPLICAS [SERVICE=REPLICAS...]",
        "Scale one or multiple replicated services",
        Arity::AtLeast(1),
        go!(super::scale::run),
    )
    .flags(&[&[DETACH]]),
    Command::leaf(
        "start",
        "[OPTIONS] SERVICE [SERVICE...]",
        "Start one or more stopped services",
        Arity::AtLeast(1),
        go!(super::lifecycle::start),
    )
    .flags(&[&[DETACH, QUIET_PROGRESS]]),
    Command::leaf(
        "stats",
        "[OPTIONS] SERVICE [SERVICE...]",
        "Display the resource usage of the tasks of services, on all nodes",
        Arity::AtLeast(1),
        go!(super::stats::run),
    )
    .flags(&[container::flags::STATS_OUTPUT]),
    Command::leaf(
        "stop",
        "[OPTIONS] SERVICE [SERVICE...]",
        "Stop the tasks of one or more services, and keep their settings",
        Arity::AtLeast(1),
        go!(super::lifecycle::stop),
    )
    .flags(&[&[DETACH, QUIET_PROGRESS]]),
    Command::leaf(
        "update",
        "[OPTIONS] SERVICE",
        "Update a service",
        Arity::Exact(1),
        go!(super::update::run),
    )
    .flags(&[flags::COMMON, flags::UPDATE]),
    Command::leaf(
        "why",
        "[OPTIONS] SERVICE",
        "Explain why a service is not running",
        Arity::Exact(1),
        go!(super::why::run),
    )
    .flags(&[&[Flag::boolean("json", "Print the answer as JSON")]]),
];
