//! Owner of a container: a service, or the user who runs it standalone.
//!
//! Owns: the encoding of the owner in records, tables and messages to shims. They have a service id
//! for every container; that of a standalone container has the bytes of its task id.

use crate::id::{ServiceId, TaskId};

/// Owner of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Owner {
    /// The container is a task of this service.
    Service(ServiceId),
    /// A user runs the container on one node (`docker run`).
    Standalone,
}

impl Owner {
    /// Decodes the owner from the ids of a record or message.
    pub fn of(task: TaskId, service: ServiceId) -> Self {
        if service == service_of(task) {
            Self::Standalone
        } else {
            Self::Service(service)
        }
    }
}

/// Returns the service id that encodes [`Owner::Standalone`] for a container.
pub const fn service_of(container: TaskId) -> ServiceId {
    ServiceId::from_bytes(*container.as_bytes())
}
