//! Compiled code of this node's modules: its users and its size limit.
//!
//! Owns: the number of tasks that use each module, and the limit on all code together.
//! Invariants: code is not removed while a task uses it or is being prepared with it; removed code
//! is compiled again when a task needs it.
//! Never: compiles (`crate::compiler`), or copies code (`arrivals`).

use super::Images;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;
use wsw_api::Time;
use wsw_api::code::Tier;
use wsw_api::image::Code;
use wsw_api::runtime::Result;
use wsw_archive::files;

/// Number of tasks that use each module.
#[derive(Debug, Clone, Default)]
pub(super) struct Uses(Arc<Mutex<BTreeMap<String, u64>>>);

impl Uses {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, u64>> {
        self.0.lock()
    }
}

/// Keeps the code of a module for one task until it is dropped.
#[derive(Debug)]
pub struct CodeUse {
    uses: Uses,
    module: String,
}

impl Drop for CodeUse {
    fn drop(&mut self) {
        let mut uses = self.uses.lock();
        if let Some(count) = uses.get_mut(&self.module) {
            *count -= 1;
            if *count == 0 {
                uses.remove(&self.module);
            }
        }
    }
}

/// Selects the code to remove so that the rest fits into `limit`: the least recently used first,
/// never code that a task uses.
fn surplus(code: &[Code], limit: u64) -> Vec<&Code> {
    let mut sum: u64 = code.iter().map(|code| code.size).sum();
    let mut free = code
        .iter()
        .filter(|code| code.tasks == 0)
        .collect::<Vec<_>>();
    free.sort_by_key(|code| code.used);
    let over = |code: &&Code| {
        let over = sum > limit;
        sum -= if over { code.size } else { 0 };
        over
    };
    free.into_iter().take_while(over).collect()
}

impl Images {
    /// Registers a use of a module's code, which need not exist yet.
    pub fn hold_code(&self, module: &str) -> CodeUse {
        *self.uses.lock().entry(module.to_owned()).or_default() += 1;
        CodeUse {
            uses: self.uses.clone(),
            module: module.to_owned(),
        }
    }

    /// Returns the compiled code of a module and registers its use by the calling task.
    /// Gets it if it is missing: on a node that compiles nothing at import, after an engine update,
    /// or when it was removed for space or is damaged. It may be baseline code: see [`Self::optimize`].
    pub async fn artifact(&self, module: &str) -> Result<(PathBuf, CodeUse)> {
        // Register the use first, so that the code cannot be removed meanwhile.
        let held = self.hold_code(module);
        let path = self.compiler.artifact(module);
        let baseline = Tier::Baseline.path(&path);
        let current = || if baseline.exists() { &baseline } else { &path };
        let ensure = Box::pin(async {
            if !self.has_code(current()).await? {
                Box::pin(self.obtain(module, Tier::Baseline)).await?;
                self.trim_code();
            }
            Ok(())
        });
        // All tasks of a service arrive here together; one of them does the work.
        self.arrivals.run(module, ensure).await?;
        let code = current().clone();
        self.compiler.used(&code);
        Ok((code, held))
    }

    /// Begins to replace the baseline code of a module, if it has any.
    pub fn optimize(self: &Arc<Self>, module: &str) {
        let baseline = Tier::Baseline.path(&self.compiler.artifact(module));
        if !baseline.exists() {
            return;
        }
        let (images, module) = (self.clone(), module.to_owned());
        tokio::spawn(async move {
            let _alone = images.optimizing.lock().await;
            if !baseline.exists() || images.failures.get(&baseline, Instant::now()).is_some() {
                return;
            }
            match Box::pin(images.obtain(&module, Tier::Optimized)).await {
                Ok(()) => tracing::info!(module, "optimized code has replaced baseline code"),
                Err(error) => {
                    tracing::warn!(module, %error, "cannot replace baseline code; a later task will try again");
                    images.failures.add(baseline, error, Instant::now());
                }
            }
            images.trim_code();
        });
    }

    /// Begins to compile an image that was stored without its code, so that its first task finds that. Small
    /// nodes leave this to the task. Errors appear there, too.
    pub fn compile_ahead(self: &Arc<Self>, name: &str) {
        let (images, found) = (self.clone(), self.of_task(name));
        if let Some(image) = found.ok().filter(|_| self.compiler.is_eager()) {
            tokio::spawn(async move {
                for module in image.modules() {
                    let _ = images.artifact(module).await;
                    images.optimize(module);
                }
            });
        }
    }

    /// Returns true if this file of the cache exists and is undamaged.
    pub(super) async fn has_code(&self, path: &Path) -> Result<bool> {
        let (compiler, path) = (self.compiler.clone(), path.to_owned());
        files::blocking(move || compiler.is_intact(&path)).await
    }

    /// Returns the file of a stored module, unless it is damaged.
    pub(super) async fn verified_module(&self, digest: &str) -> Result<PathBuf> {
        let (blobs, digest) = (self.blobs().clone(), digest.to_owned());
        files::blocking(move || blobs.verified(&digest)).await?
    }

    /// Lists all stored code.
    pub fn code(&self) -> Vec<Code> {
        self.counted(&self.uses.lock())
    }

    fn counted(&self, uses: &BTreeMap<String, u64>) -> Vec<Code> {
        let count = |code: Code| Code {
            tasks: uses.get(&code.module).copied().unwrap_or_default(),
            ..code
        };
        self.compiler.kept().into_iter().map(count).collect()
    }

    /// Removes code beyond the size limit.
    pub(super) fn trim_code(&self) {
        self.remove_code(self.compiler.limit(), None);
    }

    fn remove_code(&self, limit: u64, before: Option<Time>) -> Vec<Code> {
        // Locked until the removal is complete, so that a new task never finds code that is about
        // to vanish.
        let uses = self.uses.lock();
        let code = self
            .counted(&uses)
            .into_iter()
            .filter(|code| before.is_none_or(|before| code.used < before))
            .collect::<Vec<_>>();
        let gone = surplus(&code, limit);
        gone.iter()
            .for_each(|code| self.compiler.forget(&code.module));
        gone.into_iter().cloned().collect()
    }

    /// Removes all code that no task uses, and that none has requested since `before`. It is
    /// compiled again when a task needs it.
    pub fn prune_code(&self, before: Option<Time>) -> Vec<Code> {
        self.remove_code(0, before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(name: &str, size: u64, used: u64, tasks: u64) -> Code {
        Code {
            module: name.into(),
            size,
            made: Time(0),
            used: Time(used),
            tasks,
            is_stencil: false,
        }
    }

    #[test]
    fn removes_the_least_recently_used_code_first() {
        let all = [
            code("a", 10, 3, 0),
            code("b", 10, 1, 1),
            code("c", 10, 2, 0),
            code("d", 10, 4, 0),
        ];
        let gone = |limit| {
            surplus(&all, limit)
                .iter()
                .map(|code| code.module.as_str())
                .collect::<Vec<_>>()
        };
        assert_eq!(gone(40), Vec::<&str>::new());
        assert_eq!(gone(39), ["c"]);
        assert_eq!(gone(25), ["c", "a"]);
        assert_eq!(
            gone(0),
            ["c", "a", "d"],
            "what a task has stays, whatever the limit"
        );
    }
}
