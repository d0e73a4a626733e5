//! The vocabulary of wsw: typed ids, specs, objects, task states, errors, log entries and wire
//! messages.
//!
//! Owns: what things are called, what shape they have in the Raft log, on sessions and between the
//! daemon and its shims.
//! Invariants: PURE (no tokio, clock, rng, I/O, `HashMap`); every stored number is fixed-width,
//! never `usize`.
//! Never: decides anything (crate `planner`), knows a Docker spelling (crate `dockerapi`) or a file
//! path on disk.

pub mod ability;
pub mod access;
pub mod alert;
pub mod api_socket;
pub mod application;
pub mod architecture;
pub mod automation;
pub mod budget;
pub mod cgroup;
pub mod code;
pub mod confine;
pub mod control;
pub mod credential;
pub mod defaults;
pub mod entry;
pub mod error;
pub mod event;
pub mod exec;
pub mod feature;
pub mod fetch;
pub mod files;
pub mod floating;
pub mod follow;
pub mod gateway;
pub mod generic;
pub mod health;
pub mod hooks;
pub mod host_labels;
pub mod human_size;
pub mod id;
pub mod image;
pub mod join;
pub mod keyvalue;
pub mod labels;
pub mod local_data;
pub mod local_task;
pub mod log;
pub mod log_stream;
mod meta;
pub mod metrics;
pub mod mount;
pub mod network;
pub mod network_options;
pub mod object;
pub mod offline;
pub mod outbound;
pub mod outside;
pub mod overlay;
mod owner;
pub mod passwords;
pub mod payload;
pub mod peer_api;
pub mod placeholders;
pub mod plugin;
pub mod presence;
pub mod problem;
pub mod ranges;
pub mod reference;
pub mod registry;
pub mod relay;
pub mod release;
pub mod restrictions;
pub mod runtime;
pub mod sandbox;
pub mod service_labels;
pub mod session;
mod settings_file;
pub mod shim;
pub mod signal;
pub mod source;
pub mod spec;
pub mod stages;
pub mod standalone;
pub mod subnet;
pub mod task;
pub mod template;
pub mod time;
pub mod trust;
pub mod unlock;
pub mod usage;
pub mod values;
pub mod volume;
pub mod worker_only;

pub use error::{Class, Error, Result};
pub use id::{ClusterId, NetworkId, NodeId, PayloadId, RequestId, ServiceId, SessionId, TaskId};
pub use local_task::LocalTask;
pub use object::{Cluster, Node, Service, Template};
pub use task::{DesiredState, Task, TaskState, TaskStatus};
pub use time::Time;
