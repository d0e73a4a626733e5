//! Harness of the whole-binary tests: nodes in temporary directories, clients, guests, and functions
//! that wait for a state.
//!
//! Owns: starting, stopping and cleaning up real processes.
//! Never: assertions about the product's behaviour, or a sleep in place of waiting for a state.

pub mod acme;
pub mod archive;
mod bridges;
pub mod cases;
mod client;
mod cluster;
mod command;
mod comparison;
pub mod containers;
pub mod differential;
mod disk;
mod dns_server;
pub mod dockerd;
mod emulation;
pub mod gateway;
pub mod git;
pub mod gitea;
mod guests;
mod home;
mod http;
pub mod inbox;
mod leftovers;
mod load;
mod managers;
mod memory;
pub mod name_servers;
mod net;
mod node;
pub mod overlay;
pub mod place;
mod ports;
pub mod programs;
pub mod project;
mod proxy;
pub mod raft_log;
mod recorder;
mod registry;
mod release;
mod remains;
pub mod repository;
pub mod root_authority;
pub mod servers;
pub mod shop;
pub mod spin;
pub mod ssh;
mod stateful;
pub mod team;
mod terminal;
pub mod untrusted_peer;
mod user;
mod variants;
mod wait;

pub use client::{Client, connect_from, has, lab};
pub use cluster::{Cluster, load_everywhere};
pub use command::{Follow, Run, run, run_for, run_with_input};
pub use comparison::{Comparison, renamed};
pub use disk::{LoopDisk, SmallDisk};
pub use dns_server::DnsServer;
pub use emulation::Architecture;
pub use guests::{foreign, foreign_guest, guest, guest_path, image_tar, large_guest, module, wat};
pub use home::Home;
pub use http::{Response, get, get_as, get_from, over_unix, wait_body};
pub use leftovers::{kill, kill_and_wait, kill_below, processes_below, remove_group, shims_below};
pub use load::{Failure, Load};
pub use managers::{Managers, WAN};
pub use memory::{memory_kib, peak_memory_kib};
pub use net::{Host, Net};
pub use node::{Node, Setup};
pub use ports::{free_tcp_port, free_udp_port};
pub use proxy::Proxy;
pub use recorder::Recorder;
pub use registry::{Authority, Registry, digest};
pub use release::{Release, Version};
pub use stateful::Workload;
pub use terminal::on_a_terminal;
pub use user::{give_to_ordinary_user, ordinary_user};
pub(crate) use variants::{for_each_kind, for_each_place, for_each_release, variant};
pub use wait::{WAIT_TIMEOUT, multiply_limits, settled, stays, until, until_value, within};
pub use wsw_test_support::prerequisites::Prerequisite::{self, Root};
pub use wsw_test_support::require;
pub use wsw_test_support::size::sized;

use std::sync::LazyLock;

/// Binary under test.
pub static WSW: LazyLock<&str> = LazyLock::new(|| {
    let path = wsw_test_support::programs::built("wsw");
    path.display().to_string().leak()
});

/// Cache directory of `scripts/setup`.
pub fn cache() -> Option<std::path::PathBuf> {
    std::env::var_os("WSW_CACHE")
        .map(std::path::PathBuf::from)
        .or_else(|| {
            let base = std::env::var_os("XDG_CACHE_HOME").map(std::path::PathBuf::from);
            Some(
                base.or_else(|| {
                    Some(std::path::PathBuf::from(std::env::var_os("HOME")?).join(".cache"))
                })?
                .join("wsw"),
            )
        })
}

/// Newest docker, Compose, buildx, runc or crun of conda-forge.
pub fn conda_program(name: &str) -> std::path::PathBuf {
    cache().expect("HOME is set").join("newest/bin").join(name)
}

/// Prerequisite of tests with [`conda_program`], which `scripts/setup` fetches only with micromamba.
pub fn has_conda_programs() -> Prerequisite<'static> {
    of_conda(conda_program("docker"))
}

pub fn of_conda(program: std::path::PathBuf) -> Prerequisite<'static> {
    match program.exists() || wsw_test_support::prerequisites::is_installed("micromamba") {
        true => Prerequisite::Path(program, "run scripts/setup"),
        false => Prerequisite::Feature("micromamba", false),
    }
}

/// Shim of containerd 2, which implements version 3 of the Task API.
pub fn newer_shim() -> std::path::PathBuf {
    let directory = cache().expect("HOME is set");
    directory.join("containerd-2/containerd-shim-runc-v2")
}

/// Docker's plugin for builds, with which the stock `docker build` speaks BuildKit's protocol.
pub fn buildx() -> std::path::PathBuf {
    plugin("docker-buildx")
}

/// Docker Compose: the plugin, which also is a program of its own.
pub fn docker_compose() -> std::path::PathBuf {
    plugin("docker-compose")
}

/// Debian's build of a plugin, or that of conda-forge if `WSW_TEST_NEWEST` names it.
fn plugin(name: &str) -> std::path::PathBuf {
    match std::env::var("WSW_TEST_NEWEST").is_ok_and(|names| names.contains(name)) {
        true => conda_program(name),
        false => cache().expect("HOME is set").join(name).join(name),
    }
}

/// Prometheus, with `promtool` in the same directory.
pub fn prometheus() -> std::path::PathBuf {
    let directory = cache().expect("HOME is set");
    directory.join("prometheus/prometheus")
}

/// Makes Docker's plugins for builds and Compose available to clients whose files are in this directory.
pub fn link_plugins(files: &std::path::Path, plugins: &[std::path::PathBuf]) {
    let directory = files.join("cli-plugins");
    std::fs::create_dir_all(&directory).expect("the directory is writable");
    for plugin in plugins {
        let name = plugin.file_name().expect("it is a file");
        std::os::unix::fs::symlink(plugin, directory.join(name)).expect("the directory is new");
    }
}

/// Python interpreter with Docker's SDK.
pub fn docker_python() -> std::path::PathBuf {
    let directory = cache().expect("HOME is set");
    directory.join("docker-python/bin/python")
}

/// Stock docker clients of this machine: the one on the search path, Debian's, and one of version
/// 28 or newer. `scripts/setup` fetches those that are missing.
pub fn docker_clients() -> Vec<std::path::PathBuf> {
    let cache = cache();
    let on_path = std::env::var_os("PATH")
        .into_iter()
        .flat_map(|path| std::env::split_paths(&path).collect::<Vec<_>>())
        .map(|directory| directory.join("docker"));
    let mut found: Vec<_> = on_path.filter(|file| file.is_file()).take(1).collect();
    for fetched in ["docker-debian", "docker-newest"] {
        found.extend(
            cache
                .iter()
                .map(|directory| directory.join(fetched).join("usr/bin/docker"))
                .filter(|file| file.is_file()),
        );
    }
    assert!(
        !found.is_empty(),
        "no docker client on this machine: run scripts/setup"
    );
    found
}

/// `wsw` and all docker clients.
pub fn clients() -> Vec<std::path::PathBuf> {
    std::iter::once(std::path::PathBuf::from(*WSW))
        .chain(docker_clients())
        .collect()
}

/// Returns true if the tests run as root. Nodes of other users differ in some respects.
pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Newest docker client. Exact comparisons use it alone, because older versions differ among
/// themselves.
pub fn newest_docker() -> std::path::PathBuf {
    static NEWEST: LazyLock<Option<(u32, std::path::PathBuf)>> = LazyLock::new(|| {
        let clients = docker_clients().into_iter();
        clients.map(|docker| (major(&docker), docker)).max()
    });
    let (version, newest) = NEWEST.clone().expect("there is one");
    assert!(
        version >= 28,
        "no docker client of version 28 or newer on this machine: run scripts/setup"
    );
    newest
}

/// Major version of a docker client.
fn major(docker: &std::path::Path) -> u32 {
    let version = std::process::Command::new(docker)
        .arg("--version")
        .output()
        .expect("the client starts");
    let text = String::from_utf8_lossy(&version.stdout).into_owned();
    text.split_whitespace()
        .nth(2)
        .and_then(|version| version.split('.').next()?.parse().ok())
        .unwrap_or_else(|| panic!("{text:?}"))
}
