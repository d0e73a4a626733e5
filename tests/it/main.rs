//! Tests of the whole binary: real daemons, shims and clients, in one test binary.
//!
//! They need the guests (`make guests`) and docker clients (`scripts/setup`). Invariants: each test
//! has its own nodes in a temporary directory, shares nothing with others and leaves nothing behind;
//! it waits for states, never for a period, and does not assert that anything is fast. A test that
//! needs root, a kernel feature or a program declares that with `require!`.

#![allow(
    clippy::expect_used,
    clippy::unwrap_used,
    clippy::panic,
    reason = "a failed test is a panic, in its helpers too"
)]

mod alerts;
mod api_sockets;
mod api_ssh;
mod archives;
mod async_guests;
mod bad_api;
mod bad_cli;
mod bad_image_documents;
mod bad_images;
mod bad_routes;
mod bench;
mod blobs;
mod build;
mod build_bases;
mod build_git;
mod buildx;
mod client_messages;
mod code;
mod compare_commands;
mod compare_help;
mod compare_lists;
mod compatibility_page;
mod compose;
mod compose_build;
mod compose_oracle;
mod container_requests;
mod containers;
mod daemon_config;
mod dashboard;
mod dependencies;
mod deploy_faults;
mod deploy_files;
mod deploy_manual;
mod deploy_paths;
mod differential_build;
mod differential_defaults;
mod differential_everyday;
mod differential_hosts;
mod differential_json;
mod differential_mounts;
mod differential_options;
mod differential_services;
mod discovery;
mod doctor;
mod evidence;
mod faults_reports;
mod front_door;
mod gateway;
mod gateway_certificates;
mod gateway_traefik;
mod harness;
mod http;
mod ingress;
mod ingress_logs;
mod jobs;
mod joined_services;
mod labels;
mod large_swarm;
mod limits;
mod log_drivers;
mod logins;
mod long;
mod manual;
mod manual_commands;
mod manual_units;
mod metrics;
mod network_drivers;
mod networks;
mod newest_clients;
mod oci;
mod oci_attach;
mod oci_cluster;
mod oci_control;
mod oci_cp;
mod oci_exec;
mod oci_exec_api;
mod oci_failures;
mod oci_health;
mod oci_hosts;
mod oci_inspect;
mod oci_layers;
mod oci_network;
mod oci_runtimes;
mod oci_setup;
mod oci_shims;
mod oci_stop;
mod openssl_certificates;
mod overlay_containers;
mod overlay_vips;
mod placement;
mod ports;
mod problems;
mod python_client;
mod reach;
mod recovery;
mod registry;
mod registry_mirrors;
mod rolling_failures;
mod rolling_leader;
mod run;
mod service_options;
mod service_run;
mod services;
mod spin_applications;
mod spin_databases;
mod stack;
mod stack_files;
mod stack_requests;
mod stack_secrets;
mod standalone;
mod strict;
mod top;
mod up_down;
mod update;
mod volume_transfers;
mod walkthrough;
mod wasm_names;
mod wasm_toolchains;
mod why;
