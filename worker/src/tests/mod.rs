//! Tests of the whole worker with a scripted executor, handover and leader.

mod agent;
mod crash;
pub(crate) mod fake;
mod fetches;
mod ingress;
mod leader;
mod load;
mod log_files;
mod logs;
mod networks;
mod offline;
mod overlay;
mod payloads;
mod script;
mod scripted_container;
mod standalone;
mod standalone_exits;
mod stored;
mod udp;
mod writers;
