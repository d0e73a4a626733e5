//! `wsw up` and `wsw down`: run a daemon in the background and create a swarm of one node.
//!
//! The daemon runs in its own session and therefore survives the shell. Tasks survive the daemon,
//! which `down` reports; `down --all` leaves the swarm and stops standalone containers first. Settings
//! are kept for the next `up` ([`settings`]).

#[cfg(target_os = "linux")]
mod background;
#[cfg(target_os = "linux")]
mod running;
#[cfg(target_os = "linux")]
mod settings;

#[cfg(target_os = "linux")]
pub use background::{down, up};

use super::{
    Session,
    args::{Flag, Matches},
    errors::Error,
};

pub const UP: &[Flag] = &[
    Flag::string(
        "advertise-addr",
        "Address that other nodes reach this one at (default the listen address); a loopback address publishes ports on loopback only",
    ),
    Flag::string("data-root", "Root directory of persistent state"),
    Flag::string(
        "exec-root",
        "Root directory for execution state: bundles and sockets",
    ),
    Flag::string("listen-addr", "Address of node-to-node traffic").default("127.0.0.1:2377"),
    Flag::string(
        "log-level",
        "Logging level of the daemon (\"debug\", \"info\", \"warn\", \"error\")",
    )
    .default("info"),
    Flag::string("pidfile", "Path to use for the daemon's PID file").short('p'),
];

pub const DOWN: &[Flag] = &[
    Flag::boolean(
        "all",
        "Leave the swarm first, so that its tasks end too, and stop all containers",
    )
    .short('a'),
    Flag::boolean(
        "force",
        "The same as --all, without asking about key-value stores",
    )
    .short('f'),
];

/// Help text below the options of `up`.
pub const UP_DETAILS: &str = "\
Starts \"wsw daemon\" in a session of its own unless one answers, waits until it is ready (30 s at
most), and makes a swarm of this node unless it is part of one. Running it again changes nothing.
By default the swarm listens on loopback, so published ports are open to this machine only;
--listen-addr 0.0.0.0:2377 opens them to all.

Settings are kept: after \"wsw down\", a plain \"wsw up\" starts the daemon as before, and a flag changes
the setting that it names. While the daemon runs, a flag that differs from its setting is refused.

Files:
  up.json                       the settings: in the default data root, or beside a socket elsewhere
  daemon.log in the data root   what the daemon says; its end is shown when it does not come up
  \"wsw help files\"             the default directories

Exit codes:
  0    the daemon answers and the node is part of a swarm
  1    it did not come up; the message says why
  125  a flag that is unknown or has a bad value

Examples:
  wsw up
  wsw up --listen-addr 0.0.0.0:2377 --advertise-addr 192.0.2.7
  wsw -H unix:///tmp/w/wsw.sock up --data-root /tmp/w/data --exec-root /tmp/w/run";

/// Help text below the options of `down`.
pub const DOWN_DETAILS: &str = "\
Stops the daemon with SIGTERM and waits until it is gone (30 s at most; nothing is killed by force).
Tasks go on and the next \"wsw up\" finds them; other nodes replace them only if the machine stops
answering too. With --all the node leaves its swarm first: tasks end, services
and their state are removed; images and volumes stay. Containers of \"wsw run\" are stopped and stay.
The only manager asks first if the swarm has key-value stores, which end with it.

Exit codes:
  0    no daemon runs any more
  1    it did not stop, or the question was not answered with y; the message says why
  125  a flag that is unknown or has a bad value

Examples:
  wsw down
  wsw down --all";

/// Handles `wsw -H … daemon`: the daemon's flags must follow its name.
pub async fn misplaced_daemon(_: Session, _: Matches) -> Result<(), Error> {
    Err(Error::plain(
        "the daemon takes its flags behind the word: wsw daemon -H unix:///path/to.sock",
    ))
}

#[cfg(not(target_os = "linux"))]
pub async fn up(_: Session, _: Matches) -> Result<(), Error> {
    Err(needs_linux())
}

#[cfg(not(target_os = "linux"))]
pub async fn down(_: Session, _: Matches) -> Result<(), Error> {
    Err(needs_linux())
}

#[cfg(not(target_os = "linux"))]
fn needs_linux() -> Error {
    Error::plain("the daemon runs on Linux only: name the daemon of another machine with -H")
}
