//! Decides which published ports the kernel forwards, and to which containers. A pure function.
//!
//! Invariant: the kernel cannot offer a refused connection to another task, so a task of a service
//! gets connections only once it listens. Until then the worker's listener holds them.
//! Connections to a container that has crashed are refused until its rule is removed.

use crate::interface::OpenPort;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use wsw_api::overlay::shim::Target;
use wsw_api::spec::Protocol;
use wsw_api::standalone::Owner;
use wsw_api::{ServiceId, TaskId};

/// Time after which a port on which no task listens refuses connections. The listener holds one for
/// as long.
const STARTUP_PERIOD: Duration = Duration::from_secs(3);

pub(super) type Backends = BTreeMap<ServiceId, BTreeMap<TaskId, Backend>>;

/// Container to which the kernel can forward.
#[derive(Debug, Clone)]
pub(super) struct Backend {
    pub target: Target,
    /// Only standalone containers have it: the drain of a task knows IPv4 alone.
    pub ipv6: Option<Target>,
    pub since: Instant,
    /// Ports on which it was seen to listen, each with true for an IPv6 socket.
    pub listening: BTreeSet<(Protocol, u16, bool)>,
}

impl Backend {
    /// No other task could take the connections of a standalone container.
    fn is_ready(&self, port: &OpenPort) -> bool {
        self.target.owner() == Owner::Standalone
            || self.listens(port, false)
            || self.listens(port, true)
    }

    fn listens(&self, port: &OpenPort, is_ipv6: bool) -> bool {
        self.listening
            .contains(&(port.protocol, port.target, is_ipv6))
    }

    /// True while a further listening socket would change the rules of this port.
    pub(super) fn is_awaited(&self, port: &OpenPort) -> bool {
        !self.is_ready(port) || (self.ipv6.is_some() && !self.listens(port, true))
    }
}

/// Forwarded port with at least one container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Forward {
    pub port: OpenPort,
    pub targets: Vec<Target>,
}

/// True unless the port is for loopback alone. Forwarding from loopback needs `route_localnet`,
/// which opens the node's loopback services to containers whenever the firewall's rules are missing.
pub(super) fn is_forwardable(port: &OpenPort) -> bool {
    port.address.is_none_or(|address| !address.is_loopback())
}

/// Returns none for a port that is left to its listener.
pub(super) fn forward(port: &OpenPort, backends: &Backends, now: Instant) -> Option<Forward> {
    if port.address.is_some_and(|address| address.is_ipv6()) {
        return None;
    }
    let all = backends.get(&port.service)?.values();
    let all = all.filter(|backend| backend.target.address.is_ipv4());
    let is_late = |backend: &Backend| {
        !backend.is_ready(port) && now.saturating_duration_since(backend.since) >= STARTUP_PERIOD
    };
    let refuses = port.remote_tasks == 0 && !port.may_sleep && all.clone().all(is_late);
    let chosen = all.filter(|backend| refuses || backend.is_ready(port));
    let targets: Vec<Target> = chosen.map(|backend| backend.target.clone()).collect();
    (!targets.is_empty()).then(|| Forward {
        port: port.clone(),
        targets,
    })
}

/// The same for IPv6 clients. The listener connects them to a container that listens on IPv4 alone.
pub(super) fn forward_ipv6(port: &OpenPort, backends: &Backends) -> Option<Forward> {
    let mut all = backends.get(&port.service)?.values();
    let target = all
        .find(|backend| backend.listens(port, true))?
        .ipv6
        .clone()?;
    let has_ipv6 = port.address.is_none_or(|address| address.is_ipv6());
    has_ipv6.then(|| Forward {
        port: port.clone(),
        targets: vec![target],
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net_shim::tests::{SERVICE, target, task};

    const PORT: OpenPort = OpenPort {
        protocol: Protocol::Tcp,
        address: None,
        port: 8080,
        service: SERVICE,
        target: 80,
        remote_tasks: 0,
        may_sleep: false,
    };

    /// Chooses among two tasks of this age, which listen on these ports.
    fn chosen(port: &OpenPort, listening: [u16; 2], age: Duration) -> Vec<TaskId> {
        let since = Instant::now();
        let tasks = (101..).zip(listening).map(|(number, port)| {
            let backend = Backend {
                target: target(number),
                ipv6: None,
                since,
                listening: [(Protocol::Tcp, port, false)].into(),
            };
            (task(number), backend)
        });
        let forward = forward(port, &[(SERVICE, tasks.collect())].into(), since + age);
        let targets = forward.into_iter().flat_map(|forward| forward.targets);
        targets.map(|target| target.task).collect()
    }

    #[test]
    fn forwards_to_tasks_that_listen() {
        assert_eq!(chosen(&PORT, [81, 81], Duration::ZERO), []);
        assert_eq!(chosen(&PORT, [81, 80], Duration::ZERO), [task(102)]);
        assert_eq!(chosen(&PORT, [81, 80], STARTUP_PERIOD), [task(102)]);
    }

    #[test]
    fn refuses_only_when_no_task_can_answer() {
        assert_eq!(chosen(&PORT, [81, 81], STARTUP_PERIOD).len(), 2);
        for (remote_tasks, may_sleep) in [(1, false), (0, true)] {
            let port = OpenPort {
                remote_tasks,
                may_sleep,
                ..PORT
            };
            assert_eq!(chosen(&port, [81, 81], STARTUP_PERIOD), []);
        }
    }

    #[test]
    fn leaves_loopback_and_ipv6_to_the_listener() {
        for (address, expected) in [("127.0.0.1", false), ("::", false), ("0.0.0.0", true)] {
            let address = address.parse().ok();
            let port = OpenPort { address, ..PORT };
            let has_targets = !chosen(&port, [80, 80], STARTUP_PERIOD).is_empty();
            assert_eq!(is_forwardable(&port) && has_targets, expected);
        }
    }
}
