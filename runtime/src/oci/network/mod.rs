//! Network steps in the lifecycle of a container, on top of [`wsw_container_net`].

mod changes;
mod fence;
pub(crate) mod removals;
pub(crate) mod standalone;
