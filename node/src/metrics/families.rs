//! Families of metrics: names, labels and meanings.
//!
//! Invariant: `docs/reference/metrics.md` has a row for each, with the same text. Names and labels stay as they
//! are, because dashboards and rules of users contain them.

use wsw_api::metrics::{Family, Kind};

/// Defines the constants, and the list of all in their order on the page.
macro_rules! families {
    ($($constant:ident = $kind:ident $name:literal $(by $label:literal)?: $help:literal;)*) => {
        $(pub const $constant: Family = Family::new(Kind::$kind, $name, $help)$(.by($label))?;)*
        #[cfg(test)]
        pub const ALL: &[Family] = &[$($constant),*];
    };
}

families! {
    BUILD = Info "wsw_build" by "version":
        "Version of the daemon.";
    READY = Gauge "wsw_ready":
        "1 if /readyz answers with status 200, else 0.";
    START_TIME = Gauge "process_start_time_seconds":
        "Start of the daemon in Unix time.";
    CPU = Counter "process_cpu_seconds":
        "CPU time of the daemon, without shims and tasks.";
    MEMORY = Gauge "process_resident_memory_bytes":
        "Memory of the daemon, without shims and tasks.";
    OPEN_FILES = Gauge "process_open_fds":
        "Open file descriptors of the daemon.";
    MAX_FILES = Gauge "process_max_fds":
        "Limit of its open file descriptors.";

    NODE_TASKS = Gauge "wsw_node_tasks" by "state":
        "Tasks of services on this node.";
    ENDING_TASKS = Gauge "wsw_node_ending_tasks":
        "Running tasks that are stopping and finishing their open requests.";
    TASK_STOPS = Histogram "wsw_node_task_stop_duration_seconds":
        "Time from the decision to stop a running task to its exit.";
    CONTAINERS = Gauge "wsw_node_containers" by "state":
        "Standalone containers on this node.";
    SHIMS = Gauge "wsw_shims" by "kind":
        "Shim processes, which run the tasks.";
    LOST_SHIMS = Counter "wsw_shim_deaths":
        "WebAssembly shims that died with tasks.";
    IMAGES = Gauge "wsw_images":
        "Images on this node.";
    PULLS = Counter "wsw_image_pulls" by "result":
        "Images that came from a registry or from another node, and pulls that a registry failed.";

    CONNECTIONS = Counter "wsw_ingress_connections" by "result":
        "Connections and UDP flows to published ports of services, by what became of them.";
    HANDOVERS = Histogram "wsw_ingress_handover_duration_seconds":
        "Time from accepting a TCP connection until a task takes it.";
    DROPPED_DATAGRAMS = Counter "wsw_ingress_dropped_datagrams":
        "Datagrams to published ports that were dropped because a limit was reached.";
    REQUESTS = Summary "wsw_wasm_request_duration_seconds":
        "Requests to WebAssembly servers: their number, and the sum of their durations.";
    GATEWAY_REQUESTS = Counter "wsw_gateway_requests" by "route, service, status":
        "Requests to routes, by the class of their status.";
    GATEWAY_SECONDS = Counter "wsw_gateway_request_seconds" by "route, service":
        "Sum of their durations, until the end of the response.";
    GATEWAY_UNROUTED = Counter "wsw_gateway_unrouted_requests":
        "Requests to the gateway that had no route or were malformed.";
    GATEWAY_RETRIES = Counter "wsw_gateway_retries":
        "Requests that the gateway sent again, after a task had given no response.";
    GATEWAY_CONNECTIONS = Gauge "wsw_gateway_open_connections":
        "Open connections of clients to the gateway.";
    RELAYED = Counter "wsw_relay_connections" by "direction":
        "Connections that tasks of another node took for this one, and the reverse.";
    RELAY_FAILURES = Counter "wsw_relay_failures" by "reason":
        "Connections that another node did not get: a limit was reached, or it did not answer.";
    OPEN_RELAYED = Gauge "wsw_relay_open_connections":
        "Open connections from other nodes to tasks of this one.";

    NETWORKS = Gauge "wsw_networks" by "driver":
        "Networks on this node: overlay networks with tasks here, and bridges that users created.";
    PEERS = Gauge "wsw_network_peers":
        "Other nodes with containers in the same overlay networks.";
    FRAMES = Counter "wsw_network_frames" by "result":
        "Frames with packets of containers between nodes. Rejected ones were not authentic.";
    DROPPED_PACKETS = Counter "wsw_network_dropped_packets" by "reason":
        "Packets without a way to their destination, and those with a wrong address.";

    HAS_LEADER = Gauge "wsw_raft_has_leader":
        "1 if this manager knows a leader, else 0.";
    IS_LEADER = Gauge "wsw_raft_is_leader":
        "1 if this manager leads, else 0.";
    TERM = Gauge "wsw_raft_term":
        "Number of the current term, which rises with each election.";
    LAST_INDEX = Gauge "wsw_raft_last_index":
        "Index of the last entry in this manager's log.";
    APPLIED_INDEX = Gauge "wsw_raft_applied_index":
        "Index of the last entry that this manager has applied.";
    VOTERS = Gauge "wsw_raft_voters":
        "Managers with a vote.";
    UNREACHABLE = Gauge "wsw_raft_unreachable_managers":
        "Managers that do not answer the leader or, without one, this manager.";

    PLANS = Histogram "wsw_leader_plan_duration_seconds":
        "Time to plan the next changes of the swarm's state.";
    COMMITS = Histogram "wsw_leader_commit_duration_seconds":
        "Time to store planned changes on a majority of the managers and to apply them.";
    SESSIONS = Gauge "wsw_leader_sessions":
        "Nodes that are connected to this manager as their leader.";
    SWARM_NODES = Gauge "wsw_swarm_nodes" by "state":
        "Nodes of the swarm.";
    SWARM_TASKS = Gauge "wsw_swarm_tasks" by "state":
        "Tasks of the swarm, with the exited ones in the history of services.";
    SWARM_SERVICES = Gauge "wsw_swarm_services":
        "Services of the swarm.";
    MISSING_REPLICAS = Gauge "wsw_swarm_missing_replicas":
        "Replicas that should run and do not.";
    SWARM_NETWORKS = Gauge "wsw_swarm_networks":
        "Overlay networks of the swarm.";
    CERTIFICATE_EXPIRY = Gauge "wsw_swarm_certificate_expiry_time_seconds" by "host":
        "End of the certificate of a route's host in Unix time.";
    CERTIFICATE_FAILURES = Gauge "wsw_swarm_certificate_failures" by "host":
        "Failed attempts in a row to get or renew the certificate of a route's host.";
    PROBLEMS = Gauge "wsw_swarm_problems" by "kind":
        "Problems of the swarm, as `wsw alert ls` lists them.";
    OVERDUE_BACKUPS = Gauge "wsw_swarm_overdue_backups":
        "Volumes whose scheduled backup is overdue.";
    BACKUP_AGE = Gauge "wsw_swarm_oldest_backup_age_seconds":
        "Age of the last good backup of the scheduled volume that has waited longest; that of its schedule if it has none.";
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    const PAGE: &str = include_str!("../../../docs/reference/metrics.md");
    /// Files that contain queries.
    const QUERIES: [&str; 2] = [
        include_str!("../../../dist/grafana-dashboard.json"),
        include_str!("../../../dist/prometheus-rules.yml"),
    ];

    #[test]
    fn manual_documents_each_metric() {
        let row = |family: &Family| {
            let label = family.label.map(|label| format!("`{label}`"));
            let (name, kind) = (family.query_name(), family.kind.as_str());
            let label = label.unwrap_or_default();
            format!("| `{name}` | {kind} | {label} | {} |", family.help).replace("|  |", "| |")
        };
        let expected: Vec<String> = ALL.iter().map(row).collect();
        let is_row = |line: &&str| line.starts_with("| `wsw_") || line.starts_with("| `process_");
        let rows: Vec<&str> = PAGE.lines().filter(is_row).collect();
        assert_eq!(rows, expected, "\n{}", expected.join("\n"));
    }

    #[test]
    fn names_follow_the_conventions() {
        let names: BTreeSet<&str> = ALL.iter().map(|family| family.name).collect();
        assert_eq!(names.len(), ALL.len(), "each name once");
        let reserved = ["_total", "_created", "_bucket", "_count", "_sum", "_info"];
        for Family {
            name, kind, help, ..
        } in ALL
        {
            let is_plain = |c: char| c.is_ascii_lowercase() || c == '_';
            assert!(name.chars().all(is_plain), "{name}");
            assert!(!reserved.iter().any(|end| name.ends_with(end)), "{name}");
            let has_durations = matches!(kind, Kind::Histogram | Kind::Summary);
            assert!(!has_durations || name.ends_with("_duration_seconds"));
            assert!(help.ends_with('.') && !help.contains('|'), "{help}");
        }
    }

    #[test]
    fn dashboard_and_rules_use_existing_metrics() {
        let suffixes = |family: &Family| match family.kind {
            Kind::Histogram => vec!["_bucket", "_count", "_sum"],
            Kind::Summary => vec!["_count", "_sum"],
            Kind::Counter | Kind::Gauge | Kind::Info => vec![""],
        };
        let names = |family: &Family| {
            let name = family.query_name();
            let names = suffixes(family).into_iter();
            names.map(move |suffix| format!("{name}{suffix}"))
        };
        let known: BTreeSet<String> = ALL.iter().flat_map(names).collect();
        for text in QUERIES {
            let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
            let is_metric = |word: &&str| word.starts_with("wsw_") || word.starts_with("process_");
            let used: BTreeSet<&str> = words.filter(is_metric).collect();
            assert!(used.len() > 5, "{used:?}");
            let unknown: Vec<_> = used.iter().filter(|name| !known.contains(**name)).collect();
            assert!(unknown.is_empty(), "{unknown:?}");
        }
    }
}
