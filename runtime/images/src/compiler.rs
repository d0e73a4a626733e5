//! What the store needs from a compiler of Wasm modules and its cache. The runtime implements it.

use async_trait::async_trait;
use std::path::{Path, PathBuf};
use wsw_api::code::{CodeRequest, Engine, Tier};
use wsw_api::image::Code;
use wsw_api::runtime::Result;
use wsw_api::shim::{Description, Kind};

/// Size limit of compiled code, which is about three times as large as its module (at most 256
/// MiB).
pub const MAX_ARTIFACT: u64 = 1 << 30;

/// Compiler interface of the image store.
#[async_trait]
pub trait Compile: Send + Sync + 'static {
    /// Engine of this node.
    fn engine(&self) -> &Engine;
    /// True if this node compiles new modules without asking a manager first.
    fn is_eager(&self) -> bool;
    /// Determines the kind of a module by its exports. Needs no code generator.
    async fn describe(&self, module: &Path) -> Result<Description>;
    /// Compiles a module for this node. The code has the `lowest` tier only if that saves much time.
    async fn compile(&self, digest: &str, module: &Path, lowest: Tier) -> Result<Description>;
    /// Compiles a module for the engine of another node. The errors mean: `Invalid` that the module
    /// does not compile, `Unsupported` that this node has no compiler for that engine, `Waiting`
    /// that all compilers are busy.
    async fn compile_for(&self, request: &CodeRequest, module: &Path) -> Result<Kind>;
    /// Path of a module's optimized code for this node, which may not exist.
    fn artifact(&self, digest: &str) -> PathBuf;
    /// Path of the requested code, which may not exist.
    fn artifact_for(&self, request: &CodeRequest) -> PathBuf;
    /// Returns true if this file of the cache exists and is undamaged. Blocking.
    fn is_intact(&self, code: &Path) -> bool;
    /// Moves verified code of another node to its path in the cache. Blocking.
    fn publish(&self, file: &Path, code: &Path) -> std::io::Result<()>;
    /// Removes all code of a module.
    fn forget(&self, digest: &str);
    /// Records a use of the code in this file of the cache.
    fn used(&self, code: &Path);
    /// Lists all modules with code in the cache, without the number of tasks that use it. The size
    /// is that of the code for all engines, also previous ones.
    fn kept(&self) -> Vec<Code>;
    /// Size limit of the cache in bytes.
    fn limit(&self) -> u64;
}
