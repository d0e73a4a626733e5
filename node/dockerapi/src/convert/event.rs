//! Events of `docker events`: their creation, their filters and their JSON.

mod creation;
mod filter;
mod json;
#[cfg(test)]
mod tests;

pub use creation::{of_image, of_network, of_prune, of_task, of_volume};
pub use filter::{FILTERS, matches};
pub use json::{action, scope, write};
