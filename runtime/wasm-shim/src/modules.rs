//! Compiled programs, loaded once and shared by all tasks of the same module.
//!
//! Owns: the cache, and the only `unsafe` loading of machine code.
//! Invariant: an artefact is loaded only from the path that the daemon named. The daemon wrote that
//! file from the output of `compile_main`, its own or that of a manager, and has verified its checksum.
//! wasmtime checks version, target and settings. A program is unloaded with its last task.

#![allow(unsafe_code)]

use crate::{
    engine::Engines,
    linker::{self, LinkedProgram},
};
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    fs::File,
    io,
    os::unix::fs::{FileExt, MetadataExt},
    path::{Path, PathBuf},
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use wasmtime::{Engine, Module, component::Component};
use wsw_api::{code::Tier, shim::Kind};

/// Interval at which a server on baseline code looks for optimized code.
const TIER_INTERVAL: Duration = Duration::from_millis(500);

/// Reason why a program could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("compiled module {path}: {source}")]
    Read { path: String, source: io::Error },
    #[error("compiled module {path}: {text}")]
    Load { path: String, text: String },
    #[error("compiled module {path}: {source}")]
    Link { path: String, source: linker::Error },
    #[error("compiled module {path}: the annotation says {annotated}, its exports say {found}")]
    Kind {
        path: String,
        annotated: &'static str,
        found: &'static str,
    },
    #[error("loading was interrupted")]
    Interrupted,
}

/// Loaded program, linked in one or both engines.
pub struct Program {
    artefact: Artefact,
    kind: Kind,
    engines: Arc<Engines>,
    pool: Option<LinkedProgram>,
    on_demand: OnceLock<LinkedProgram>,
    /// An instance has been created, or is being created.
    used: AtomicBool,
}

/// File with compiled code.
struct Artefact {
    path: PathBuf,
    file: File,
}

impl Artefact {
    fn open(path: PathBuf) -> Result<Self, Error> {
        match File::open(&path) {
            Ok(file) => Ok(Self { path, file }),
            // The daemon may have replaced it since it named it.
            Err(_) if Tier::of(&path) == Tier::Baseline => Self::open(Tier::Optimized.path(&path)),
            Err(source) => Err(Error::Read {
                path: path.display().to_string(),
                source,
            }),
        }
    }

    fn tier(&self) -> Tier {
        Tier::of(&self.path)
    }

    /// Returns true when the path names another file by now: the daemon replaces damaged code.
    fn is_replaced(&self) -> bool {
        let files = (self.file.metadata(), std::fs::metadata(&self.path));
        matches!(files, (Ok(open), Ok(named)) if open.ino() != named.ino())
    }

    fn bytes(&self) -> io::Result<Vec<u8>> {
        let size = usize::try_from(self.file.metadata()?.len()).map_err(io::Error::other)?;
        let mut bytes = vec![0; size];
        self.file.read_exact_at(&mut bytes, 0)?;
        Ok(bytes)
    }
}

impl Program {
    fn load(engines: Arc<Engines>, path: PathBuf, kind: Kind) -> Result<Self, Error> {
        let artefact = Artefact::open(path)?;
        // Instances of commands may run for a long time; the pool is reserved for requests.
        let pool = match engines.pool() {
            Some(engine) if kind == Kind::Http && artefact.tier() == Tier::Optimized => {
                let linked = link(engine, &artefact, kind);
                // A guest that does not fit a slot is served on demand; any other error occurs
                // there again.
                linked
                    .inspect_err(|error| {
                        tracing::info!("program does not fit the instance pool: {error}")
                    })
                    .ok()
            }
            _ => None,
        };
        let program = Self {
            artefact,
            kind,
            engines,
            pool,
            on_demand: OnceLock::new(),
            used: AtomicBool::new(false),
        };
        if program.pool.is_none() {
            program.on_demand()?;
        }
        Ok(program)
    }

    /// Returns the program for instances that serve one request. Call [`Self::on_demand`] when the
    /// pool has no free slot.
    pub fn pooled(&self) -> Result<&LinkedProgram, Error> {
        self.pool.as_ref().map_or_else(|| self.on_demand(), Ok)
    }

    /// Returns the program for long-running instances, and for those that do not fit the pool.
    pub fn on_demand(&self) -> Result<&LinkedProgram, Error> {
        if let Some(linked) = self.on_demand.get() {
            return Ok(linked);
        }
        let engine = self.engines.on_demand(self.artefact.tier());
        let engine = engine.map_err(|error| Error::Load {
            path: self.artefact.path.display().to_string(),
            text: format!("{error:#}"),
        })?;
        let linked = link(engine, &self.artefact, self.kind)?;
        Ok(self.on_demand.get_or_init(|| linked))
    }

    /// Returns true on the first call.
    pub fn is_unused(&self) -> bool {
        !self.used.swap(true, Ordering::Relaxed)
    }

    pub const fn engines(&self) -> &Arc<Engines> {
        &self.engines
    }
}

fn link(engine: &Engine, artefact: &Artefact, kind: Kind) -> Result<LinkedProgram, Error> {
    let path = &artefact.path;
    let name = || path.display().to_string();
    let linked = match kind {
        Kind::Module => linker::module(&read(artefact, |bytes| match bytes {
            // SAFETY: the daemon guarantees that the artefact is valid and does not change; see the
            // head of this file.
            None => unsafe { Module::deserialize_file(engine, path) },
            // SAFETY: as above.
            Some(bytes) => unsafe { Module::deserialize(engine, bytes) },
        })?),
        Kind::Http | Kind::Command => linker::component(&read(artefact, |bytes| match bytes {
            // SAFETY: as above.
            None => unsafe { Component::deserialize_file(engine, path) },
            // SAFETY: as above.
            Some(bytes) => unsafe { Component::deserialize(engine, bytes) },
        })?),
    };
    let linked = linked.map_err(|source| Error::Link {
        path: name(),
        source,
    })?;
    if linked.kind() != kind {
        return Err(Error::Kind {
            path: name(),
            annotated: kind.as_str(),
            found: linked.kind().as_str(),
        });
    }
    Ok(linked)
}

/// Maps the file, or reads it if it cannot be mapped as code: on a file system mounted with
/// `noexec`, or after its removal.
fn read<T>(
    artefact: &Artefact,
    load: impl Fn(Option<&[u8]>) -> wasmtime::Result<T>,
) -> Result<T, Error> {
    let name = || artefact.path.display().to_string();
    let mapped = match load(None) {
        Ok(loaded) => return Ok(loaded),
        Err(error) => error,
    };
    let bytes = artefact.bytes().map_err(|source| Error::Read {
        path: name(),
        source,
    })?;
    let not_mapped = format!("{mapped:#}");
    load(Some(&bytes))
        .map_err(|error| Error::Load {
            path: name(),
            text: format!("{error:#}"),
        })
        .inspect(|_| tracing::info!("compiled code read instead of mapped: {not_mapped}"))
}

/// Programs of a shim, by the path of their artefact.
pub struct Programs {
    engines: Arc<Engines>,
    loaded: Mutex<HashMap<PathBuf, Weak<Program>>>,
    /// Allows one load at a time: thousands of tasks of one module may arrive together and must
    /// share a single load.
    loading: tokio::sync::Mutex<()>,
}

impl Programs {
    pub fn new(engines: Arc<Engines>) -> Self {
        Self {
            engines,
            loaded: Mutex::default(),
            loading: tokio::sync::Mutex::new(()),
        }
    }

    fn known(&self, path: &Path) -> Option<Arc<Program>> {
        self.loaded
            .lock()
            .get(path)
            .and_then(Weak::upgrade)
            .filter(|program| !program.artefact.is_replaced())
    }

    /// Returns the program of this artefact; loads it on a blocking thread if necessary.
    pub async fn get(&self, path: &Path, kind: Kind) -> Result<Arc<Program>, Error> {
        let fits = |program: Arc<Program>| match program.kind == kind {
            true => Ok(program),
            false => Err(Error::Kind {
                path: path.display().to_string(),
                annotated: kind.as_str(),
                found: program.kind.as_str(),
            }),
        };
        if let Some(program) = self.known(path) {
            return fits(program);
        }
        let _one = self.loading.lock().await;
        if let Some(program) = self.known(path) {
            return fits(program);
        }
        let (engines, from) = (self.engines.clone(), path.to_owned());
        let program = tokio::task::spawn_blocking(move || Program::load(engines, from, kind))
            .await
            .map_err(|_| Error::Interrupted)??;
        let program = Arc::new(program);
        let mut loaded = self.loaded.lock();
        loaded.retain(|_, program| program.strong_count() > 0);
        loaded.insert(path.to_owned(), Arc::downgrade(&program));
        Ok(program)
    }

    /// Waits for the optimized form of a program, which may be the program itself.
    pub async fn optimized(&self, program: Arc<Program>) -> Result<Arc<Program>, Error> {
        if program.artefact.tier() == Tier::Optimized {
            return Ok(program);
        }
        let baseline = &program.artefact.path;
        while baseline.exists() {
            tokio::time::sleep(TIER_INTERVAL).await;
        }
        self.get(&Tier::Optimized.path(baseline), program.kind)
            .await
    }
}

#[cfg(test)]
#[cfg(feature = "compiler")]
mod tests {
    use super::*;
    use crate::{compile::compiler::Compiler, target::own_target, ticker::Ticker};

    #[test]
    fn links_code_after_its_removal() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("m.cwasm");
        let wasm = wat::parse_str(r#"(module (func (export "_start")))"#).unwrap();
        let compiler = Compiler::new(&own_target(), Tier::Optimized).unwrap();
        std::fs::write(&path, compiler.compile(&wasm).unwrap().1).unwrap();
        let artefact = Artefact::open(path.clone()).unwrap();
        std::fs::remove_file(&path).unwrap();
        let engines = Engines::new(Ticker::new());
        let linked = link(
            engines.on_demand(Tier::Optimized).unwrap(),
            &artefact,
            Kind::Module,
        );
        assert!(linked.is_ok());
    }
}
