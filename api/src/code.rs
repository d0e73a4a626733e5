//! Compiled code of WebAssembly modules, as a node requests it from the managers.
//!
//! Invariant: the key names everything that the code depends on besides its module. A node that
//! would compile with another key refuses the request.

use crate::shim::Kind;
use serde::{Deserialize, Serialize};

/// CPU that code is compiled for.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct CodeTarget {
    /// Triple as wasmtime reads it: `x86_64-unknown-linux-gnu`, `pulley32`.
    pub triple: String,
    /// CPU features that the code may use, by their names in the code generator, sorted.
    pub features: Vec<String>,
}

impl CodeTarget {
    /// Short name for messages: the first part of the triple.
    pub fn name(&self) -> &str {
        self.triple.split('-').next().unwrap_or_default()
    }
}

/// Engine of a node: the code that it loads, and whether it makes such code itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Engine {
    /// Version of the engine, target and settings in one word.
    pub key: String,
    pub target: CodeTarget,
    /// False for a binary that was built without the compiler.
    pub compiles: bool,
}

/// Request for the code of one module.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CodeRequest {
    /// Digest of the module: `sha256:…`.
    pub module: String,
    pub target: CodeTarget,
    /// Key of the requesting node's engine.
    pub engine: String,
}

/// Code that a manager has: its content is requested by its digest, from any node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CodeOffer {
    pub kind: Kind,
    /// Digest of the code.
    pub digest: String,
    pub size: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_a_target_by_its_architecture() {
        let of = |triple: &str| CodeTarget {
            triple: triple.into(),
            features: Vec::new(),
        };
        assert_eq!(of("s390x-unknown-linux-gnu").name(), "s390x");
        assert_eq!(of("pulley32").name(), "pulley32");
        assert_eq!(CodeTarget::default().name(), "");
    }
}
