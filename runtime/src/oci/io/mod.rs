//! Standard input and output of a container's first process.

mod log_buffer;
pub(crate) mod logs;
pub(crate) mod output_broadcast;
pub(crate) mod stdin;
