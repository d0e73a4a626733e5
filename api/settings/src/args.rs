//! Flags of `wsw daemon`.

use crate::{config_file, help};
use std::num::NonZeroU8;
use std::path::PathBuf;

/// Flags of `wsw daemon`; dockerd's names wherever dockerd has the flag.
#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// Daemon socket to listen on, several times for several: unix://PATH, fd:// (sockets passed by
    /// systemd) or tcp://IP:PORT (on loopback, or with --tlsverify) [default: unix:///run/wsw/wsw.sock, or
    /// $XDG_RUNTIME_DIR/wsw/wsw.sock]. As root a Unix socket is for root and the group wsw (0660),
    /// else for the user alone
    #[arg(short = 'H', long = "host", value_name = "SOCKET")]
    pub hosts: Vec<String>,
    /// Root directory of persistent state; made when missing, for one daemon only [default:
    /// /var/lib/wsw, or $XDG_DATA_HOME/wsw]
    #[arg(long, value_name = "DIR")]
    pub data_root: Option<PathBuf>,
    /// Root directory for execution state: bundles and sockets; the record of what runs, so it must
    /// outlive the daemon, not the machine [default: /run/wsw, or $XDG_RUNTIME_DIR/wsw]
    #[arg(long, value_name = "DIR")]
    pub exec_root: Option<PathBuf>,
    /// Path to use for the daemon's PID file [default: wsw.pid in the exec root]
    #[arg(short, long, value_name = "FILE")]
    pub pidfile: Option<PathBuf>,
    /// Logging level of what goes to standard error: debug, info, warn, error, fatal
    #[arg(short, long, value_name = "LEVEL", default_value = "info")]
    pub log_level: String,
    /// Enable debug mode: the same as --log-level debug
    #[arg(short = 'D', long)]
    pub debug: bool,
    /// Use TLS for tcp:// addresses; implied by --tlsverify. --tls=false allows plain TCP on every
    /// address: who reaches it controls this machine
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub tls: Option<bool>,
    /// Use TLS and verify the remote: clients need a certificate that --tlscacert has signed
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub tlsverify: Option<bool>,
    /// Trust certs signed only by this CA [default: ca.pem in $DOCKER_CERT_PATH or ~/.docker]
    #[arg(long, value_name = "FILE")]
    pub tlscacert: Option<PathBuf>,
    /// Path to TLS certificate file [default: cert.pem in the same directory]
    #[arg(long, value_name = "FILE")]
    pub tlscert: Option<PathBuf>,
    /// Path to TLS key file [default: key.pem in the same directory]
    #[arg(long, value_name = "FILE")]
    pub tlskey: Option<PathBuf>,
    /// Address of node-to-node traffic; wins over what `swarm init` asks [default: 0.0.0.0:2377]
    #[arg(long, value_name = "IP:PORT")]
    pub listen_addr: Option<String>,
    /// Address that other nodes reach this one at: IP[:PORT] or an interface; wins over what `swarm
    /// init` asks. A loopback address publishes ports on loopback only [default: chosen from the
    /// listen address]
    #[arg(long, value_name = "IP:PORT")]
    pub advertise_addr: Option<String>,
    /// Serve /metrics for Prometheus, /healthz and /readyz on this TCP address, for everyone who reaches
    /// it; metrics name routes and services. Without an IP address it is on loopback (:9323)
    #[arg(long, value_name = "IP:PORT")]
    pub metrics_addr: Option<String>,
    /// Serve the dashboard, a web page with a live picture of the swarm, on this address: PORT for
    /// this machine alone, or IP:PORT. The login token is in the file dashboard-token of the exec
    /// root [default: no dashboard]
    #[arg(long, value_name = "ADDRESS")]
    pub dashboard_addr: Option<String>,
    /// Speak plain HTTP, or TLS without checking certificates, to this registry (HOST[:PORT] or
    /// CIDR; loopback always is one)
    #[arg(long = "insecure-registry", value_name = "REGISTRY")]
    pub insecure_registries: Vec<String>,
    /// Mirror of Docker Hub (https://HOST[:PORT]) to pull from first; several are tried in order
    #[arg(long = "registry-mirror", value_name = "URL")]
    pub registry_mirrors: Vec<String>,
    /// Layers that are downloaded at a time [default: 3 for each image, 6 in all]
    #[arg(long, value_name = "NUMBER")]
    pub max_concurrent_downloads: Option<NonZeroU8>,
    /// Layers of an image that are uploaded at a time [default: 5]
    #[arg(long, value_name = "NUMBER")]
    pub max_concurrent_uploads: Option<NonZeroU8>,
    /// Proxy for the daemon's own HTTP requests [default: $HTTP_PROXY]
    #[arg(long, value_name = "URL")]
    pub http_proxy: Option<String>,
    /// Proxy for its HTTPS requests [default: $HTTPS_PROXY]
    #[arg(long, value_name = "URL")]
    pub https_proxy: Option<String>,
    /// Hosts and networks that it reaches without a proxy [default: $NO_PROXY]
    #[arg(long, value_name = "LIST")]
    pub no_proxy: Option<String>,
    /// Directory of registries' certificates, one directory HOST[:PORT] each: *.crt are authorities,
    /// *.cert with *.key are shown to it [default: /etc/docker/certs.d, or
    /// $XDG_CONFIG_HOME/docker/certs.d when not root]
    #[arg(long, value_name = "DIR")]
    pub registry_certs: Option<PathBuf>,
    /// Key of the secrets that this node stores to start tasks offline; made when first needed
    /// [default: /etc/wsw/offline.key, or $XDG_CONFIG_HOME/wsw/offline.key when not root]
    #[arg(long, value_name = "FILE")]
    pub offline_key: Option<PathBuf>,
    /// A further shim for containers: NAME=PATH of a program that speaks containerd's Task API;
    /// services ask for it with the label wsw.runtime=NAME
    #[arg(long = "add-runtime", value_name = "NAME=PATH")]
    pub add_runtimes: Vec<String>,
    /// Default ulimits for containers: NAME=SOFT[:HARD] [default: open files and core as the daemon
    /// was started with]
    #[arg(long = "default-ulimit", value_name = "ULIMIT")]
    pub default_ulimits: Vec<String>,
    /// Range for the network of this node's containers: base=NETWORK,size=PREFIX, once for each
    /// [default: 172.17.0.0 to 172.31.255.255, 192.168.0.0/16 and 10.128.0.0/9, where this node has
    /// no route to them]
    #[arg(long = "default-address-pool", value_name = "POOL")]
    pub default_address_pools: Vec<String>,
    /// Address of the node in the default network, bridge: the first one of its subnet, such as
    /// 172.26.0.1/16 [default: from the address pools]
    #[arg(long, value_name = "IP/PREFIX")]
    pub bip: Option<String>,
    /// MTU of the default network, bridge [default: 1500]
    #[arg(long, value_name = "BYTES")]
    pub mtu: Option<u16>,
    /// Enable IPv6 in the default network, bridge
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub ipv6: Option<bool>,
    /// IPv6 subnet of the default network, with --ipv6 [default: a unique local /64]
    #[arg(long, value_name = "SUBNET")]
    pub fixed_cidr_v6: Option<String>,
    /// Option of the networks that are created through this daemon, unless they set it themselves
    #[arg(long = "default-network-opt", value_name = "DRIVER=KEY=VALUE")]
    pub default_network_opts: Vec<String>,
    /// DNS server of containers that name none [default: the node's]
    #[arg(long, value_name = "IP", value_delimiter = ',')]
    pub dns: Vec<std::net::IpAddr>,
    /// DNS search domain of containers that name none [default: the node's]
    #[arg(long, value_name = "DOMAIN")]
    pub dns_search: Vec<String>,
    /// DNS option of containers that name none [default: the node's]
    #[arg(long = "dns-opt", value_name = "OPTION")]
    pub dns_opts: Vec<String>,
    /// Forward published ports to containers in the kernel. --dnat=false uses a slower proxy, to which
    /// the firewall's input rules apply [default: true]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub dnat: Option<bool>,
    /// IP address that the special 'host-gateway' string in --host resolves to [default: this
    /// node's in its containers' network]
    #[arg(long, value_name = "IP")]
    pub host_gateway_ip: Option<std::net::IpAddr>,
    /// Advertise a user-defined resource: KIND=NUMBER, or KIND=NAME once for each; services reserve
    /// them with --generic-resource
    #[arg(long = "node-generic-resource", value_name = "KIND=VALUE")]
    pub node_generic_resources: Vec<String>,
    /// How soon a manager that leads and is not heard is replaced: lan (half a second) or wan (five
    /// times that, for slow links, disks or machines)
    #[arg(long, value_name = "PROFILE", value_enum, default_value = "lan")]
    pub raft_timing: RaftTiming,
    /// Tasks that this node takes at most, below what the machine holds
    #[arg(long, value_name = "NUMBER", hide = true)]
    pub max_tasks: Option<std::num::NonZeroU64>,
    /// Engine label of this node, for constraints on engine.labels.KEY; once for each
    #[arg(long = "label", value_name = "KEY=VALUE")]
    pub labels: Vec<String>,
    /// Default driver for the logs of containers and tasks [default: json-file]
    #[arg(long, value_name = "DRIVER")]
    pub log_driver: Option<String>,
    /// Default option of that log driver; once for each
    #[arg(long = "log-opt", value_name = "KEY=VALUE")]
    pub log_opts: Vec<String>,
    /// Default cgroup namespace of containers [default: private with cgroup v2, else host]
    #[arg(long, value_name = "MODE", value_parser = ["host", "private"])]
    pub default_cgroupns_mode: Option<String>,
    /// Default IPC namespace of containers
    #[arg(long, value_name = "MODE", value_parser = ["private", "shareable"], default_value = "private")]
    pub default_ipc_mode: String,
    /// Default size of /dev/shm in containers [default: 64m]
    #[arg(long, value_name = "SIZE")]
    pub default_shm_size: Option<String>,
    /// Keep processes in containers from gaining privileges, unless a standalone container says otherwise
    #[arg(long)]
    pub no_new_privileges: bool,
    /// Directory with files of the Container Device Interface; a later one takes precedence
    #[arg(long = "cdi-spec-dir", value_name = "DIR", default_values = ["/etc/cdi", "/var/run/cdi"])]
    pub cdi_spec_dirs: Vec<String>,
    /// Refused with the reason
    #[arg(long, value_name = "USER", hide = true, value_parser = no_remapping)]
    pub userns_remap: Option<String>,
    /// Keys of the configuration file that have no effect, each with the reason
    #[arg(long, hide = true)]
    pub without_effect: Vec<String>,
    /// JSON file with further flags, under the keys of dockerd's daemon.json [default:
    /// /etc/wsw/daemon.json, or $XDG_CONFIG_HOME/wsw/daemon.json]
    #[arg(long, value_name = "FILE")]
    pub config_file: Option<PathBuf>,
    /// Check the flags and the configuration file, and exit
    #[arg(long)]
    pub validate: bool,
}

/// The profiles of `--raft-timing`.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub enum RaftTiming {
    Lan,
    Wan,
}

fn no_remapping(_user: &str) -> Result<String, &'static str> {
    Err("user namespaces for containers are not supported; run containers with --user instead")
}

pub(crate) fn command() -> clap::Command {
    let command = clap::Command::new("wsw daemon").no_binary_name(true);
    // The doc comment of `Args` is for readers of the code; users get these texts instead.
    <Args as clap::Args>::augment_args(command)
        .about(help::ABOUT)
        .long_about(None)
        .after_help(help::MORE)
}

/// Parses the arguments after `wsw daemon`, together with the configuration file.
pub fn parse(words: &[String]) -> Result<Args, clap::Error> {
    let given = command().try_get_matches_from(words)?;
    let configured = config_file::flags(&command(), &given).map_err(|error| {
        clap::Error::raw(clap::error::ErrorKind::InvalidValue, format!("{error:#}\n"))
    })?;
    let all = command().try_get_matches_from(configured.iter().chain(words))?;
    clap::FromArgMatches::from_arg_matches(&all)
}
