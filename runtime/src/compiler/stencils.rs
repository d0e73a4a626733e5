//! Code of a module from that of its stencil, which all programs of one interpreter share.
//!
//! Invariant: no module can change the code of another one. The name of a stencil is a digest that is computed
//! here, and its code comes from a process that has seen nothing but the stencil.

use super::{Compiler, checksums};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use wsw_api::code::Tier;
use wsw_api::runtime::{Error, Result};
use wsw_api::shim::{Description, Kind, MIN_STENCIL_DATA};
use wsw_archive::files;
use wsw_images::Compile;

/// What follows the digest in the name of a stencil's code.
pub(super) const MARK: &str = "-stencil";

/// Returns the path of a stencil's code for the engine of this code.
fn beside(code: &Path, stencil: &str) -> PathBuf {
    let name = code.file_name().unwrap_or_default().to_string_lossy();
    let (_, engine) = name.split_once('-').unwrap_or_default();
    let digest = stencil.trim_start_matches("sha256:");
    code.with_file_name(format!("{digest}{MARK}-{engine}"))
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T> {
    (files::blocking(work).await?).map_err(|e| Error::io("use a stencil", &e))
}

fn with(arguments: &[String], name: &str, value: &str) -> Vec<String> {
    [arguments, &[name.into(), value.into()]].concat()
}

/// A module with its stencil, and the paths of their optimized code.
struct Split<'a> {
    module: &'a Path,
    module_code: &'a Path,
    stencil: &'a Path,
    stencil_code: PathBuf,
}

impl Compiler {
    /// Returns nothing for a module without a stencil.
    pub(super) async fn make_by_stencil(
        &self,
        target: &Path,
        module: &Path,
        arguments: &[String],
        lowest: Tier,
    ) -> Result<Option<Description>> {
        let is_smaller = |path: &Path, size| path.metadata().is_ok_and(|it| it.len() < size);
        if is_smaller(module, MIN_STENCIL_DATA) {
            return Ok(None);
        }
        let (stencil, output) = self.new_file()?;
        let step = with(arguments, "--stencil", "split");
        let described = self.run(module, output.into(), &step).await?;
        if is_smaller(&stencil.0, 1) {
            return Ok(None);
        }
        let path = stencil.0.clone();
        let split = Split {
            module,
            module_code: target,
            stencil: &stencil.0,
            stencil_code: beside(target, &blocking(move || checksums::digest(&path)).await?),
        };
        // A command would keep its first code for as long as it runs.
        if lowest == Tier::Baseline
            && described.kind == Kind::Http
            && !self.has_stencil(&split.stencil_code).await?
        {
            let arguments = with(arguments, "--tier", "baseline");
            match self.fill(&split, Tier::Baseline, &arguments).await {
                Ok(()) => return Ok(Some(described)),
                // That compiler lacks some architectures, and some proposals such as exceptions.
                Err(error) => tracing::debug!(%error, "no baseline code"),
            }
        }
        self.fill(&split, Tier::Optimized, arguments).await?;
        Ok(Some(described))
    }

    /// Makes the module's code from that of its stencil, which is compiled if it is missing.
    async fn fill(&self, split: &Split<'_>, tier: Tier, arguments: &[String]) -> Result<()> {
        let code = tier.path(&split.stencil_code);
        if !self.has_stencil(&code).await? {
            let _alone = self.stencils[tier as usize].lock().await;
            if !self.has_stencil(&code).await? {
                (self.make_whole(code.clone(), split.stencil, arguments)).await?;
            }
        }
        self.used(&code);
        let (filled, mut output) = self.new_file()?;
        let copy = move || io::copy(&mut File::open(code)?, &mut output).map(|_| output);
        let output = blocking(copy).await?;
        let step = with(arguments, "--stencil", "fill");
        self.run(split.module, output.into(), &step).await?;
        self.keep(filled, tier.path(split.module_code)).await
    }

    async fn has_stencil(&self, code: &Path) -> Result<bool> {
        let (verified, code) = (self.verified.clone(), code.to_owned());
        files::blocking(move || verified.check(&code)).await
    }
}
