//! Waits until the connections that the kernel has forwarded to a container have closed.
//!
//! The kernel does not report the end of a connection to others, so its table is read repeatedly.

use super::{Ports, queue};
use crate::kernel::sockets;
use crate::kernel::tables::{self, CLOSE_WAIT, ESTABLISHED, SYN_RECEIVED};
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;
use wsw_api::overlay::shim::Target;
use wsw_api::spec::Protocol;
use wsw_api::{ServiceId, TaskId};
use wsw_archive::files;

/// Pause between two looks at the table. Most connections end within the first one.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Connections of outside clients to the published ports of one container.
#[derive(Debug, Clone)]
pub(super) struct Inbound {
    namespace: PathBuf,
    target: Target,
    ports: BTreeSet<u16>,
}

impl Inbound {
    /// Counts those on which the container may still answer. Blocking.
    pub(super) fn count(&self, awaits_idle: bool) -> usize {
        let answered = (!awaits_idle).then(|| sockets::answered(&self.namespace));
        let answered = answered.unwrap_or_default();
        let table = tables::of_namespace(&self.namespace, &["tcp", "tcp6"]);
        tables::sockets(&table)
            .filter(|socket| [SYN_RECEIVED, ESTABLISHED, CLOSE_WAIT].contains(&socket.state))
            .filter(|socket| self.ports.contains(&socket.local.port()))
            .filter(|socket| self.target.answers_through_node(socket.peer.ip()))
            .filter(|it| {
                !answered
                    .get(&(it.local, it.peer))
                    .is_some_and(|it| it.is_idle())
            })
            .count()
    }

    /// The last task of a service does not wait for idle connections. Active HTTP clients are told to reconnect.
    async fn closed(&self, is_last: &(dyn Fn() -> bool + Sync)) {
        loop {
            let (this, awaits_idle) = (self.clone(), !is_last());
            if files::blocking(move || this.count(awaits_idle))
                .await
                .unwrap_or(0)
                == 0
            {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Tells HTTP clients to close their connections, until the future is dropped.
    async fn announce_end(&self) {
        tokio::time::sleep(POLL_INTERVAL * 2).await;
        let Err(error) = queue::serve(&self.namespace, &self.ports).await;
        tracing::warn!(task = %self.target.task, %error, "cannot ask HTTP clients to reconnect");
        std::future::pending().await
    }
}

impl Ports {
    /// None for a container without a TCP port that the kernel may forward.
    pub(super) fn inbound(&self, service: ServiceId, task: TaskId) -> Option<Inbound> {
        let state = self.lock();
        let target = state.backends.get(&service)?.get(&task)?.target.clone();
        let ports: BTreeSet<u16> = state
            .ports()
            .filter(|port| (port.service, port.protocol) == (service, Protocol::Tcp))
            .map(|port| port.target)
            .collect();
        (!ports.is_empty()).then(|| Inbound {
            namespace: self.namespace(task),
            target,
            ports,
        })
    }

    /// Stops new connections to a container, and waits until the open ones have closed, or until the
    /// limit.
    pub(crate) async fn drain(
        &self,
        service: ServiceId,
        task: TaskId,
        limit: Duration,
        is_last: &(dyn Fn() -> bool + Sync),
    ) {
        let inbound = self.inbound(service, task);
        self.remove(service, task);
        self.apply().await;
        let Some(inbound) = inbound else { return };
        tokio::select! {
            () = inbound.closed(is_last) => {}
            () = inbound.announce_end() => {}
            () = tokio::time::sleep(limit) => {}
        }
    }
}
