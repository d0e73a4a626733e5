//! The command tree: docker's groups and names. Each group's folder has the table of its commands in
//! `commands.rs`: name, arguments, flags and the function that runs it.
//!
//! Owns: the root, the commands that belong to no group, and the flags that several groups share.

use super::{
    args::{Arity, Command, Flag, check, help},
    completion,
    container::commands as container,
    dashboard,
    example::EXAMPLE,
    image, login, network, node, payload, service, stack, swarm, system, top, up, volume,
};

/// Wraps a command's async function in the type that the tables store.
macro_rules! go {
    ($run:path) => {
        |session, matches| Box::pin($run(session, matches))
    };
}
pub(super) use go;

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

const LOGIN: &[Flag] = &[
    Flag::string("password", "Password or Personal Access Token (PAT)").short('p'),
    Flag::boolean(
        "password-stdin",
        "Take the Password or Personal Access Token (PAT) from stdin",
    ),
    Flag::string("username", "Username").short('u'),
];

const COMPLETION: &[Command] = &[
    Command::leaf(
        "bash",
        "",
        "Print the completion script for bash",
        Arity::None,
        go!(completion::run),
    ),
    Command::leaf(
        "fish",
        "",
        "Print the completion script for fish",
        Arity::None,
        go!(completion::run),
    ),
    Command::leaf(
        "powershell",
        "",
        "Print the completion script for powershell",
        Arity::None,
        go!(completion::run),
    ),
    Command::leaf(
        "zsh",
        "",
        "Print the completion script for zsh",
        Arity::None,
        go!(completion::run),
    ),
];

/// The root command, `wsw`.
pub static ROOT: Command = TREE;

/// The same commands for a program that is called `docker`.
pub static DOCKER: Command = Command {
    name: "docker",
    ..TREE
};

/// Flags that select the daemon and the connection to it.
const GLOBAL: &[Flag] = &[
    Flag::string(
        "config",
        "Location of the files of docker's client (default \"$DOCKER_CONFIG\", or \"~/.docker\")",
    ),
    Flag::string(
        "context",
        "Name of the context of docker's client to use to connect to the daemon (overrides DOCKER_HOST env var)",
    )
    .short('c'),
    Flag::custom("host", "list", check::any, "Daemon socket to connect to").short('H'),
    Flag::boolean("tls", "Use TLS; implied by --tlsverify"),
    Flag::string("tlscacert", "Trust certs signed only by this CA"),
    Flag::string("tlscert", "Path to TLS certificate file"),
    Flag::string("tlskey", "Path to TLS key file"),
    Flag::boolean("tlsverify", "Use TLS and verify the remote"),
    Flag::boolean("version", "Print version information and quit").short('v'),
    // Accepted for scripts that are written for docker.
    Flag {
        hidden: true,
        ..Flag::boolean("debug", "").short('D')
    },
    Flag {
        hidden: true,
        ..Flag::string("log-level", "").short('l')
    },
];

const TREE: Command = Command::group(
    "wsw",
    "A workload orchestrator: containers and WebAssembly side by side",
    &[
        Command::group("builder", "Manage builds", image::commands::BUILDER),
        Command::group("config", "Manage Swarm configs", payload::commands::CONFIG),
        Command::group("container", "Manage containers", container::CONTAINER),
        Command::group("image", "Manage images", image::commands::IMAGE),
        Command::group("network", "Manage networks", network::commands::NETWORK),
        Command::group("node", "Manage Swarm nodes", node::commands::NODE),
        Command::group("secret", "Manage Swarm secrets", payload::commands::SECRET),
        Command::group(
            "service",
            "Manage Swarm services",
            service::commands::SERVICE,
        ),
        Command::group("stack", "Manage Swarm stacks", stack::commands::STACK),
        Command::group("swarm", "Manage Swarm", swarm::commands::SWARM),
        Command::group("system", "Manage the daemon", system::commands::SYSTEM),
        Command::group("volume", "Manage volumes", volume::commands::VOLUME),
        Command::group(
            "completion",
            "Print the completion script of a shell",
            COMPLETION,
        ),
        container::ATTACH,
        image::commands::BUILD,
        container::COMMIT,
        container::CP,
        container::CREATE,
        Command::leaf(
            "daemon",
            "[OPTIONS]",
            "Run the daemon of this node",
            Arity::AtLeast(0),
            go!(up::misplaced_daemon),
        ),
        Command::leaf(
            "dashboard",
            "[OPTIONS]",
            "Show the swarm in a web browser",
            Arity::None,
            go!(dashboard::run),
        )
        .flags(&[dashboard::FLAGS])
        .details(dashboard::DETAILS),
        system::commands::DOCTOR,
        Command::leaf(
            "down",
            "[OPTIONS]",
            "Stop the daemon that runs in the background",
            Arity::None,
            go!(up::down),
        )
        .flags(&[up::DOWN])
        .details(up::DOWN_DETAILS),
        container::DIFF,
        system::commands::EVENTS,
        Command::group(
            "example",
            "Write a small WebAssembly program to try services with",
            EXAMPLE,
        ),
        container::EXEC,
        container::EXPORT,
        image::commands::HISTORY,
        image::commands::ls("images", &[]),
        image::commands::IMPORT,
        system::commands::INFO,
        system::commands::INSPECT,
        container::KILL,
        image::commands::LOAD,
        container::LOGS,
        container::PAUSE,
        container::PORT,
        Command::leaf(
            "login",
            "[OPTIONS] [SERVER]",
            "Authenticate to a registry",
            Arity::AtMost(1),
            go!(login::login),
        )
        .flags(&[LOGIN]),
        Command::leaf(
            "logout",
            "[SERVER]",
            "Log out from a registry",
            Arity::AtMost(1),
            go!(login::logout),
        ),
        container::ls("ps", &[]),
        image::commands::PULL,
        image::commands::PUSH,
        container::RENAME,
        container::RESTART,
        container::RM,
        image::commands::rm("rmi", &[]),
        container::RUN,
        image::commands::SAVE,
        container::START,
        container::STATS,
        container::STOP,
        image::commands::TAG,
        top::TOP,
        container::UNPAUSE,
        container::UPDATE,
        Command::leaf(
            "up",
            "[OPTIONS]",
            "Start a daemon in the background and make a swarm of one",
            Arity::None,
            go!(up::up),
        )
        .flags(&[up::UP])
        .details(up::UP_DETAILS),
        system::commands::VERSION,
        container::WAIT,
    ],
)
.flags(&[GLOBAL]);

/// Help text of a command below the root.
pub fn help_of(words: &[&str]) -> String {
    let mut command = &ROOT;
    for word in words {
        command = command.find(word).unwrap_or(command);
    }
    help::help(command, &format!("{} {}", ROOT.name, words.join(" ")))
}
