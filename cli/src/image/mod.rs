//! `wsw image` and its top-level forms (`images`, `load`, `pull`, `push`, `rmi`, `save`, `tag`,
//! `history`, `build`, `import`).

pub mod build;
pub mod commands;
mod history;
mod import;
mod inspect;
mod load;
mod ls;
pub mod progress;
mod prune;
mod pull;
mod rm;
mod save;

pub use build::{BUILD, run as build};
pub use history::run as history;
pub use import::run as import;
pub use inspect::{get as inspect_one, run as inspect};
pub use load::{bytes as load_bytes, run as load};
pub use ls::{COLUMNS, rows, run as ls};
pub use prune::{cache as prune_cache, run as prune};
pub use pull::{fetch, pull, push};
pub use rm::run as rm;
pub use save::{save, tag};
