//! The worker-only build (cargo feature `worker-only`), for small machines: the parts that it lacks.
//!
//! Callers refuse such a part behind the constant [`IS_WORKER_ONLY`], so the linker drops its code.

use crate::error::{Error, Result};
use crate::object::NodeDescription;

/// True in the worker-only build.
pub const IS_WORKER_ONLY: bool = cfg!(feature = "worker-only");
/// Engine label of nodes with that build.
pub const LABEL: &str = "wsw.worker-only";
/// Why such a node does not become a manager.
pub const NO_PROMOTION: &str = "the node has the worker-only build of wsw, and cannot be a manager: install the package wsw in place of wsw-worker there first";

/// A part that only the full build has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    Manager,
    Builder,
    Dashboard,
}

impl Part {
    /// The answer of the worker-only build to a request for this part.
    pub fn error(self) -> Error {
        match self {
            // Clients recognize a worker by this status and first sentence.
            Self::Manager => Error::unavailable(
                "This node is not a swarm manager. It has the worker-only build of wsw: run this command on a manager, or install the package wsw",
            ),
            Self::Builder => Error::unimplemented(
                "the worker-only build of wsw has no builder: build the image on another machine, or install the package wsw",
            ),
            Self::Dashboard => Error::unimplemented(
                "the worker-only build of wsw has no dashboard: open it on a manager",
            ),
        }
    }

    /// Does work that needs this part. An `if` in an async function would not let the linker drop
    /// the code behind it.
    #[cfg(not(feature = "worker-only"))]
    pub fn run<T, F: Future<Output = Result<T>>>(self, work: impl FnOnce() -> F) -> F {
        work()
    }

    /// Refuses work that needs this part.
    #[cfg(feature = "worker-only")]
    pub fn run<T, F: Future<Output = Result<T>>>(
        self,
        _work: impl FnOnce() -> F,
    ) -> std::future::Ready<Result<T>> {
        std::future::ready(Err(self.error()))
    }
}

/// True if the node has the worker-only build.
pub fn is_announced(description: &NodeDescription) -> bool {
    description.engine_labels.contains_key(LABEL)
}
