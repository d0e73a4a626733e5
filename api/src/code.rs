//! Compiled code of WebAssembly modules, as a node requests it from the managers.
//!
//! Invariant: the key names everything that the code depends on besides its module. A node that
//! would compile with another key refuses the request.

use crate::shim::Kind;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// What follows the digest in the name of a file with baseline code.
const BASELINE_MARK: &str = "-baseline-";

/// Quality of compiled code. Nodes exchange only optimized code.
///
/// The daemon removes a file with baseline code once the optimized one is complete. That tells shims to change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tier {
    /// Made in a fraction of the time, and slower.
    Baseline,
    Optimized,
}

impl Tier {
    /// Returns the tier of a file in the cache.
    pub fn of(code: &Path) -> Self {
        if Self::Optimized.path(code) == code {
            Self::Optimized
        } else {
            Self::Baseline
        }
    }

    /// Returns the path of the same code in this tier.
    pub fn path(self, code: &Path) -> PathBuf {
        let name = code.file_name().unwrap_or_default().to_string_lossy();
        let optimized = name.replace(BASELINE_MARK, "-");
        code.with_file_name(match self {
            Self::Baseline => optimized.replacen('-', BASELINE_MARK, 1),
            Self::Optimized => optimized,
        })
    }
}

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
    fn only_the_name_of_a_file_has_its_tier() {
        let optimized = Path::new("/a-baseline-b/ab-cd.cwasm");
        let baseline = Tier::Baseline.path(optimized);
        assert_eq!(baseline, Path::new("/a-baseline-b/ab-baseline-cd.cwasm"));
        assert_eq!(Tier::of(optimized), Tier::Optimized);
        assert_eq!(Tier::of(&baseline), Tier::Baseline);
        assert_eq!(Tier::Optimized.path(&baseline), optimized);
    }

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
