//! `wsw info`, `doctor`, `version`, `events`, `inspect` and `system`.

pub mod commands;
mod df;
mod dial;
mod doctor;
mod events;
mod info;
mod inspect;
mod prune;
mod version;

pub use df::run as df;
pub use dial::run as dial;
pub use events::run as events;
pub use info::run as info;
pub use inspect::run as inspect;
pub use prune::run as prune;
pub use version::run as version;
