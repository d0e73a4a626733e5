//! Requirements of a task on its shim: with whom it shares the process, sockets, memory.
//!
//! Never: chooses a shim. Tasks without sockets share shims that cannot create any.

use super::shim::{Group, Requirements};
use crate::executor::TaskRequest;
use wsw_api::access::stack_of;
use wsw_api::labels::{self, WasmLabels};
use wsw_api::shim::{Kind, Network};

/// Returns the requirements of a task. The directories that a shim may open are fixed at its start, so a
/// task with such directories gets a shim of its own.
pub(super) fn for_task(
    request: &TaskRequest,
    labels: &WasmLabels,
    kind: Option<Kind>,
    opens_directories: bool,
) -> Requirements {
    let group = match labels.group {
        // SQLite is C code that a guest controls, and has one heap for its process.
        _ if opens_directories || request.spec.container.labels.contains_key(labels::SQLITE) => {
            Group::Own(request.task)
        }
        // A guest that breaks out of wasmtime reads the secrets of all tasks in its process.
        labels::ShimGroup::Shared => stack_of(&request.service_labels)
            .map_or(Group::Shared, |stack| Group::Stack(stack.to_owned())),
        labels::ShimGroup::Service => Group::Service(request.service),
        labels::ShimGroup::Own => Group::Own(request.task),
    };
    Requirements {
        group,
        network: if labels.loopback && kind != Some(Kind::Module) {
            Network::Inet
        } else {
            network(request, kind)
        },
        service: request.service,
        memory: memory(request),
    }
}

/// Memory limit of the task.
pub(super) fn memory(request: &TaskRequest) -> Option<u64> {
    Some(request.spec.resources.limits.memory_bytes).filter(|bytes| *bytes > 0)
}

/// Returns `Inet` for a guest that may connect to others or that listens itself. In an overlay
/// network every guest may. Otherwise servers of wasi:http are only handed their connections, and
/// wasip1 modules have no sockets.
fn network(request: &TaskRequest, kind: Option<Kind>) -> Network {
    if matches!(kind, Some(Kind::Module)) {
        return Network::None;
    }
    let mut routed = wsw_api::gateway::ports(&request.service_labels);
    let has_ports = !request.ports.is_empty() || routed.next().is_some();
    let listens = !matches!(kind, Some(Kind::Http)) && has_ports;
    if reaches_out(request) || listens || !request.networks.is_empty() {
        Network::Inet
    } else {
        Network::None
    }
}

/// Returns true for a task with a list of targets outside of its networks.
pub(super) fn reaches_out(request: &TaskRequest) -> bool {
    let allowed = request.spec.container.labels.get(labels::ALLOW_OUTBOUND);
    allowed.is_some_and(|allowed| !allowed.trim().is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wasm::spec::tests::attachment;
    use std::sync::Arc;
    use wsw_api::spec::{ContainerSpec, PortConfig, TaskSpec};
    use wsw_api::{NodeId, ServiceId, TaskId};

    fn needed(kind: Kind, ports: usize, outbound: &str) -> Network {
        network(&request(ports, outbound), Some(kind))
    }

    fn request(ports: usize, outbound: &str) -> TaskRequest {
        let labels = (!outbound.is_empty())
            .then(|| (labels::ALLOW_OUTBOUND.to_owned(), outbound.to_owned()))
            .into_iter()
            .collect();
        let container = ContainerSpec {
            labels,
            ..ContainerSpec::default()
        };
        TaskRequest {
            task: TaskId::from_bytes([1; 16]),
            service: ServiceId::from_bytes([2; 16]),
            service_name: "web".into(),
            service_labels: Default::default(),
            slot: 1,
            node: NodeId::default(),
            hostname: String::new(),
            template: 1,
            spec: Arc::new(TaskSpec {
                container,
                ..TaskSpec::default()
            }),
            ports: vec![PortConfig::default(); ports],
            generic: Vec::new(),
            auth: None,
            payloads: Vec::new(),
            secret_env: Vec::new(),
            labelled: None,
            joined: Default::default(),
            blocks_metadata: false,
            has_grants: false,
            builds_for_stack: false,
            origin: None,
            networks: Vec::new(),
            standalone: None,
        }
    }

    #[test]
    fn grants_sockets_only_when_needed() {
        assert_eq!(needed(Kind::Http, 1, ""), Network::None);
        assert_eq!(needed(Kind::Http, 1, "example.com"), Network::Inet);
        assert_eq!(needed(Kind::Command, 0, ""), Network::None);
        assert_eq!(needed(Kind::Command, 0, " "), Network::None);
        assert_eq!(needed(Kind::Command, 1, ""), Network::Inet);
        assert_eq!(needed(Kind::Command, 0, "*"), Network::Inet);
        assert_eq!(needed(Kind::Module, 1, "*"), Network::None);
        let mut attached = request(0, "");
        attached.networks = vec![attachment()];
        assert_eq!(network(&attached, Some(Kind::Http)), Network::Inet);
        assert_eq!(network(&attached, Some(Kind::Module)), Network::None);
    }
}
