//! Intended differences from Docker's engine, each with its reason.

/// Parts of a difference's text (`request: difference`), with the reason.
pub const DIFFERENCES: &[(&str, &str)] = &[
    (
        "missing Containerd.",
        "no containerd runs; Docker leaves the key out then",
    ),
    (
        "missing FirewallBackend.",
        "a key that Docker may leave out: the node's firewall is its operator's",
    ),
    (
        "missing Runtimes.*.status.",
        "a key that Docker may leave out: the features of a runtime",
    ),
    (
        "GET /networks/ingress: ",
        "published ports are handed to tasks, not routed: the network has no addresses and no peers",
    ),
    (
        "GET /networks/host?scope=swarm: ",
        "empty where Docker has null, and the other way round; clients read its id only",
    ),
    (
        "missing [].Endpoint.VirtualIPs",
        "published ports are handed to tasks: services have no address in the network ingress",
    ),
    (
        "GET /services/{web}: missing Endpoint.VirtualIPs",
        "published ports are handed to tasks: services have no address in the network ingress",
    ),
    (
        "{\"service\":[\"web\"]}: missing [].NetworksAttachments[]",
        "published ports are handed to tasks: they are not attached to the network ingress",
    ),
    (
        "GET /tasks/{task}: missing NetworksAttachments[]",
        "published ports are handed to tasks: they are not attached to the network ingress",
    ),
    (
        "IPAMConfig",
        "every container is on the network bridge, too, whose addresses the managers do not allocate",
    ),
    (
        "DNSNames",
        "every container is on the network bridge, too, where it has no names",
    ),
    (
        "GraphDriver.Data",
        "the directories of a container's root, as Docker's older image store names them; its newer one says null",
    ),
    (
        "SizeRw",
        "what containers write is not measured yet: zero, which Docker leaves out",
    ),
    ("blkio_stats.", "null, as Docker has it on cgroup v2"),
    (
        "cpu_usage.percpu_usage",
        "left out, as Docker does it on cgroup v2",
    ),
    (
        "memory_stats.max_usage",
        "left out, as Docker does it on cgroup v2",
    ),
    (
        "missing pids_stats.limit",
        "not known where processes are counted",
    ),
    (
        "missing ProcessConfig.user",
        "left out for a command that has the container's own user",
    ),
    (
        "[].Spec.ContainerSpec.DNSConfig",
        "a task has all parts of its specification, as the docker client sends them",
    ),
    (
        "[].Spec.Placement",
        "a task has all parts of its specification, as the docker client sends them",
    ),
    (
        "[].Spec.Resources",
        "a task has all parts of its specification, as the docker client sends them",
    ),
    (
        "GET /services/{plain}: extra UpdateStatus.CompletedAt",
        "the fixture's updates are complete at once",
    ),
    (
        "one-shot=1: extra",
        "a single reading names its container, too",
    ),
    (
        "GET /system/df: extra Volumes[].",
        "volumes with options are measured, too",
    ),
    (
        "/app:1/json: ",
        "the platform is known for manifests of all formats; Docker has null for OCI's",
    ),
    (
        "POST /images/load: ",
        "an archive is refused before the first line of the stream",
    ),
    (
        "status 400 instead of 500",
        "a mistake of the client, which Docker reports as its own",
    ),
    (
        "update?version=1: status 409 instead of 500",
        "an outdated version is a conflict, which Docker reports as an internal error",
    ),
    (
        "PUT /volumes/data?version=1: status 400 instead of 404",
        "there are no cluster volumes to update",
    ),
    (
        "/prune: ",
        "null where there was nothing to remove, as there; the engine had other things to remove than the tests",
    ),
    (
        "DELETE /images/app:2: extra [].Deleted",
        "the tests' image has one name only",
    ),
];

/// Returns the reason that allows a difference.
pub fn reason(request: &str, difference: &str) -> Option<&'static str> {
    let whole = format!("{request}: {difference}");
    DIFFERENCES
        .iter()
        .map(|(rule, _)| *rule)
        .find(|rule| whole.contains(rule))
}
