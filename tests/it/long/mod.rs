//! Tests that only `make test-long` runs. Other files have a module `long` for some of theirs.

mod cluster_events;
mod compare_logs;
mod compose_to_swarm;
mod cron;
mod deploy_edits;
pub mod external;
mod gateway_servers;
mod oci_clients;
mod overlay_stack;
mod problems_routes;
pub mod volume_postgres;
mod volume_servers;
