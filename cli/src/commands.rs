//! The command tree: docker's groups and names. Each group's directory has the table of its commands in
//! `commands.rs`: name, arguments, flags and the function that runs it.
//!
//! Owns: the root, and the commands that belong to no group.

use super::{
    alert,
    args::{Arity, Command, Flag, check, common::go},
    audit, binary, completion,
    container::commands as container,
    context, dashboard, deploy,
    example::EXAMPLE,
    image, kv, login, network, node, payload, plugin, port_forward, route, service, source, stack,
    swarm, system, top, up, user, volume,
};
use wsw_api::worker_only::Part;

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

/// The same commands for a binary that is called `docker`.
pub static DOCKER: Command = Command {
    name: binary::DOCKER,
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
    binary::WSW,
    "A workload orchestrator: containers and WebAssembly side by side",
    &[
        Command::group(
            "alert",
            "Show problems, and manage the messages about them",
            alert::ALERT,
        )
        .needs(Part::Manager),
        Command::group("builder", "Manage builds", image::commands::BUILDER),
        Command::group("config", "Manage Swarm configs", payload::commands::CONFIG)
            .needs(Part::Manager),
        Command::group("container", "Manage containers", container::CONTAINER),
        Command::group("context", "Manage contexts", context::CONTEXT),
        Command::group("image", "Manage images", image::commands::IMAGE),
        Command::group("kv", "Manage the swarm's key-value stores", kv::KV).needs(Part::Manager),
        Command::group("network", "Manage networks", network::commands::NETWORK),
        Command::group("node", "Manage Swarm nodes", node::commands::NODE).needs(Part::Manager),
        Command::group("plugin", "Manage plugins", plugin::commands::PLUGIN),
        Command::group("route", "Manage routes of the HTTP gateway", route::ROUTE)
            .needs(Part::Manager),
        Command::group("secret", "Manage Swarm secrets", payload::commands::SECRET)
            .needs(Part::Manager),
        Command::group(
            "service",
            "Manage Swarm services",
            service::commands::SERVICE,
        )
        .needs(Part::Manager),
        Command::group(
            "source",
            "Manage the Git repositories that stacks follow",
            source::SOURCE,
        )
        .needs(Part::Manager),
        Command::group("stack", "Manage Swarm stacks", stack::commands::STACK).needs(Part::Manager),
        Command::group("swarm", "Manage Swarm", swarm::commands::SWARM),
        Command::group("system", "Manage the daemon", system::commands::SYSTEM),
        Command::group("user", "Manage users and their roles", user::USER).needs(Part::Manager),
        Command::group("volume", "Manage volumes", volume::commands::VOLUME),
        Command::group(
            "completion",
            "Print the completion script of a shell",
            COMPLETION,
        ),
        container::ATTACH,
        audit::AUDIT,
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
        .details(dashboard::DETAILS)
        .needs(Part::Dashboard),
        deploy::DEPLOY,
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
        port_forward::PORT_FORWARD,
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
