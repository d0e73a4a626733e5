//! `wsw container` and `wsw ps`: containers and Wasm tasks of the daemon's own node, and its top-level
//! commands (`run`, `start`, `stop`…).

mod act;
mod attach;
pub mod attached;
pub mod commands;
mod cp;
pub mod create;
pub mod exec;
mod files;
pub mod flags;
mod inspect;
mod logs;
mod ls;
mod port;
mod prune;
mod run;
mod start;
mod stats;
mod update;
mod watch;

pub use act::{kill, pause, rename, restart, rm, stop, top, unpause, wait};
pub use attach::run as attach;
pub use cp::run as cp;
pub use create::run as create;
pub use exec::run as exec;
pub use files::{commit, diff, export};
pub use inspect::{get as inspect_one, run as inspect};
pub use logs::run as logs;
pub use ls::{COLUMNS, row, run as ls};
pub use port::run as port;
pub use prune::run as prune;
pub use run::run;
pub use start::run as start;
pub use stats::run as stats;
pub use update::run as update;
