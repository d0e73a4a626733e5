//! Links guests to their imports and derives the kind of a Wasm file from its exports.
//!
//! Owns: the set of imports, shared by compiler and shim, so that a module that compiles also
//! starts. The exports decide the kind and the version of WASI, never a label or a media type. A
//! component may import interfaces of several versions: Rust's standard library uses those of 0.2 in
//! a component of 0.3, too.

pub mod unserved;

use crate::{
    guest::{ComponentGuest, ModuleGuest, files, sockets},
    interfaces,
};
use wasmtime::{Engine, ExternType, InstancePre, Module, UnknownImportError, component::Component};
use wasmtime_wasi::{p2::bindings::CommandPre, p3};
use wasmtime_wasi_http::{p2::bindings::ProxyPre, p3::bindings::ServicePre};
use wsw_api::shim::Kind;

/// Exports that make a component a server or a command, in order of preference.
const ENTRIES: [(&str, Entry); 4] = [
    ("wasi:http/handler@0.3.", Entry::Service),
    ("wasi:http/incoming-handler@0.2.", Entry::Http),
    ("wasi:cli/run@0.3.", Entry::AsyncCommand),
    ("wasi:cli/run@0.2.", Entry::Command),
];
/// Export of a wasip1 command.
pub const START: &str = "_start";
/// Export of a wasip1 reactor, which has no `_start`.
pub const INITIALIZE: &str = "_initialize";

/// Reason why a file cannot run here. Users see these texts.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("it imports `{0}`, which is not served here")]
    Import(String),
    #[error("it imports {0}, which are not served here")]
    MissingImports(String),
    #[error("it imports something that is not served here: {0}")]
    Imports(String),
    #[error("the module exports no `_start`, so there is nothing to run{0}")]
    NoStart(&'static str),
    #[error(
        "the component exports neither wasi:http/incoming-handler (a server) nor wasi:cli/run (a command); it exports {0}"
    )]
    NoExport(String),
    #[error("{0}")]
    Engine(String),
}

impl Error {
    /// Creates the error for imports that are not served; `None` if there are none.
    pub fn missing(names: &[String]) -> Option<Self> {
        match names {
            [] => None,
            [name] => Some(Self::Import(name.clone())),
            names => Some(Self::MissingImports(format!("`{}`", names.join("`, `")))),
        }
    }
}

/// Function of a component that the shim calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Entry {
    /// Server of WASI 0.2.
    Http,
    /// Server of WASI 0.3.
    Service,
    /// Command of WASI 0.2.
    Command,
    /// Command of WASI 0.3.
    AsyncCommand,
}

impl Entry {
    pub const fn kind(self) -> Kind {
        match self {
            Self::Http | Self::Service => Kind::Http,
            Self::Command | Self::AsyncCommand => Kind::Command,
        }
    }
}

/// Program with its imports resolved, from which instances are created without further look-ups.
pub enum LinkedProgram {
    Http(ProxyPre<ComponentGuest>),
    Service(ServicePre<ComponentGuest>),
    Command(CommandPre<ComponentGuest>),
    AsyncCommand(p3::bindings::CommandPre<ComponentGuest>),
    Module(InstancePre<ModuleGuest>),
}

impl LinkedProgram {
    pub const fn kind(&self) -> Kind {
        match self {
            Self::Http(_) | Self::Service(_) => Kind::Http,
            Self::Command(_) | Self::AsyncCommand(_) => Kind::Command,
            Self::Module(_) => Kind::Module,
        }
    }
}

/// Creates a linker with everything that components may import.
pub fn component_linker(
    engine: &Engine,
) -> Result<wasmtime::component::Linker<ComponentGuest>, Error> {
    let mut linker = wasmtime::component::Linker::<ComponentGuest>::new(engine);
    wasmtime_wasi::p2::add_to_linker_async(&mut linker).map_err(engine_error)?;
    p3::add_to_linker(&mut linker).map_err(engine_error)?;
    sockets::add_to_linker(&mut linker).map_err(engine_error)?;
    files::component::add_to_linker(&mut linker).map_err(engine_error)?;
    wasmtime_wasi_http::p2::add_only_http_to_linker_async(&mut linker).map_err(engine_error)?;
    wasmtime_wasi_http::p3::add_to_linker(&mut linker).map_err(engine_error)?;
    interfaces::add_to_linker(&mut linker).map_err(engine_error)?;
    Ok(linker)
}

/// Creates a linker with everything that core modules may import.
pub fn module_linker(engine: &Engine) -> Result<wasmtime::Linker<ModuleGuest>, Error> {
    let mut linker = wasmtime::Linker::<ModuleGuest>::new(engine);
    wasmtime_wasi::p1::add_to_linker_async(&mut linker, |guest| &mut guest.wasi)
        .map_err(engine_error)?;
    files::module::add_to_linker(&mut linker).map_err(engine_error)?;
    Ok(linker)
}

/// Links a component; its exports decide the kind.
pub fn component(component: &Component) -> Result<LinkedProgram, Error> {
    let engine = component.engine();
    let mut linker = component_linker(engine)?;
    interfaces::adapt(&mut linker, component).map_err(engine_error)?;
    unserved::define(&mut linker, component).map_err(engine_error)?;
    let ty = component.component_type();
    let names: Vec<&str> = ty.exports(engine).map(|(name, _)| name).collect();
    let entry = component_entry(&names)?;
    let pre = linker
        .instantiate_pre(component)
        .map_err(|error| Error::Imports(format!("{error:#}")))?;
    match entry {
        Entry::Http => ProxyPre::new(pre).map(LinkedProgram::Http),
        Entry::Service => ServicePre::new(pre).map(LinkedProgram::Service),
        Entry::Command => CommandPre::new(pre).map(LinkedProgram::Command),
        Entry::AsyncCommand => p3::bindings::CommandPre::new(pre).map(LinkedProgram::AsyncCommand),
    }
    .map_err(engine_error)
}

/// Links a core module.
pub fn module(module: &Module) -> Result<LinkedProgram, Error> {
    let runs = matches!(module.get_export(START), Some(ExternType::Func(start)) if start.params().len() == 0 && start.results().len() == 0);
    if !runs {
        return Err(no_start(module.get_export(INITIALIZE).is_some()));
    }
    module_linker(module.engine())?
        .instantiate_pre(module)
        .map(LinkedProgram::Module)
        .map_err(|error| match error.downcast_ref::<UnknownImportError>() {
            Some(import) => Error::Import(format!("{}::{}", import.module(), import.name())),
            None => Error::Imports(format!("{error:#}")),
        })
}

/// Returns the error of a core module without a usable `_start`.
pub const fn no_start(is_reactor: bool) -> Error {
    Error::NoStart(if is_reactor {
        " (it is a library: build it as a command)"
    } else {
        " (build it for wasm32-wasip1 as a command)"
    })
}

pub fn engine_error(error: wasmtime::Error) -> Error {
    Error::Engine(format!("{error:#}"))
}

/// Finds the function to call among the names of a component's exports.
pub fn component_entry(names: &[&str]) -> Result<Entry, Error> {
    let exported = |prefix: &str| {
        let mut patches = names.iter().filter_map(|name| name.strip_prefix(prefix));
        patches.any(|patch| !patch.starts_with("0-rc"))
    };
    let entry = ENTRIES
        .iter()
        .find_map(|(prefix, entry)| exported(prefix).then_some(*entry));
    entry.ok_or_else(|| {
        Error::NoExport(if names.is_empty() {
            "nothing".to_owned()
        } else {
            names.join(", ")
        })
    })
}

#[cfg(test)]
#[cfg(feature = "compiler")]
mod tests {
    use super::*;
    use crate::target::host_config;

    fn engine() -> Engine {
        Engine::new(&host_config()).unwrap()
    }

    fn link_module(wat: &str) -> Result<Kind, String> {
        module(&Module::new(&engine(), wat::parse_str(wat).unwrap()).unwrap())
            .map(|linked| linked.kind())
            .map_err(|error| error.to_string())
    }

    fn link_component(wat: &str) -> Result<Kind, String> {
        component(&Component::new(&engine(), wat::parse_str(wat).unwrap()).unwrap())
            .map(|linked| linked.kind())
            .map_err(|error| error.to_string())
    }

    #[test]
    fn modules_need_start_and_known_imports() {
        assert_eq!(
            link_module(r#"(module (func (export "_start")))"#),
            Ok(Kind::Module)
        );
        let clock = r#"(module (import "wasi_snapshot_preview1" "sched_yield" (func (result i32))) (func (export "_start")))"#;
        assert_eq!(link_module(clock), Ok(Kind::Module));
        assert!(link_module("(module)").unwrap_err().contains("_start"));
        assert!(
            link_module(r#"(module (func (export "_start") (param i32)))"#)
                .unwrap_err()
                .contains("_start")
        );
        assert!(
            link_module(r#"(module (func (export "_initialize")))"#)
                .unwrap_err()
                .contains("library")
        );
        let foreign =
            link_module(r#"(module (import "env" "launch" (func)) (func (export "_start")))"#)
                .unwrap_err();
        assert!(foreign.contains("`env::launch`"), "{foreign}");
        let wrong = link_module(r#"(module (import "wasi_snapshot_preview1" "sched_yield" (func)) (func (export "_start")))"#).unwrap_err();
        assert!(wrong.contains("sched_yield"), "{wrong}");
    }

    const RUN: &str = r#"
        (core module $m (func (export "run") (result i32) (i32.const 0)))
        (core instance $i (instantiate $m))
        (func $run (result (result)) (canon lift (core func $i "run")))
        (instance $inst (export "run" (func $run)))"#;

    #[test]
    fn exports_decide_the_kind_of_a_component() {
        assert_eq!(
            link_component(&format!(
                r#"(component {RUN} (export "wasi:cli/run@0.2.3" (instance $inst)))"#
            )),
            Ok(Kind::Command)
        );
        let nothing = link_component("(component)").unwrap_err();
        assert!(nothing.contains("exports nothing"), "{nothing}");
        let other = link_component(&format!(
            r#"(component {RUN} (export "acme:tools/run@1.0.0" (instance $inst)))"#
        ))
        .unwrap_err();
        assert!(other.contains("acme:tools/run@1.0.0"), "{other}");
        let next = format!(r#"(component {RUN} (export "wasi:cli/run@0.3.0" (instance $inst)))"#);
        assert_eq!(link_component(&next), Ok(Kind::Command));
        let both = ["wasi:cli/run@0.3.1", "wasi:http/incoming-handler@0.2.3"];
        assert_eq!(component_entry(&both).unwrap(), Entry::Http);
    }
}
