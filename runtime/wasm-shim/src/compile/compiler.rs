//! Compiler for one target: this machine's, or that of other nodes.
//!
//! Invariant: an artefact is returned only if the shim's linker accepts the module. Code of this
//! machine's target is loaded and linked. Code of another target cannot be loaded here, but linking
//! depends on imports, exports and types only: a copy of the module without its code
//! (`skeleton`) is compiled for this machine and linked instead.

#![allow(unsafe_code)]

use super::{
    describe,
    input::{Error, Form, first_line, form},
    normalize::normalize,
    skeleton::skeleton,
    stencil,
};
use crate::{
    linker,
    target::{compiler_config, host_config, of_tier, own_target},
};
use wasmtime::{Engine, Module, component::Component};
use wsw_api::{
    code::{CodeTarget, Tier},
    shim::{Description, Kind},
};

/// Module with one empty function.
const SMALLEST: &[u8] = b"\0asm\x01\0\0\0\x01\x04\x01\x60\0\0\x03\x02\x01\0\x0a\x04\x01\x02\0\x0b";

/// Engines that compile and check modules.
pub struct Compiler {
    /// Compiles for the target.
    target: Engine,
    /// Links modules on this machine.
    host: Engine,
    /// The target's code runs on this machine.
    runs_here: bool,
}

impl Compiler {
    /// Creates the engines and starts the compiler's threads, which would otherwise start with the
    /// first module. So their stacks do not count towards the memory limit.
    pub fn new(target: &CodeTarget, tier: Tier) -> Result<Self, Error> {
        let failed =
            |error: wasmtime::Error| Error::Target(target.triple.clone(), format!("{error:#}"));
        let own = own_target();
        let engine = |mut config| Engine::new(of_tier(&mut config, tier)?);
        let compiler = Self {
            target: compiler_config(target).and_then(engine).map_err(failed)?,
            host: engine(host_config()).map_err(failed)?,
            runs_here: target.triple == own.triple
                && target
                    .features
                    .iter()
                    .all(|name| own.features.contains(name)),
        };
        compiler
            .target
            .precompile_module(SMALLEST)
            .map_err(failed)?;
        Ok(compiler)
    }

    /// Checks a file, and returns its stencil; that is empty if it has none.
    pub fn split(&self, bytes: &[u8]) -> Result<(Description, Vec<u8>), Error> {
        let bytes = &*normalize(bytes)?;
        let described = describe::file(&self.host, bytes)?;
        let (stencil, _) = stencil::split(bytes).unwrap_or_default();
        Ok((described, stencil))
    }

    /// Compiles a module or a component. Its imports are checked first, which takes a small part of the
    /// time.
    pub fn compile(&self, bytes: &[u8]) -> Result<(Description, Vec<u8>), Error> {
        let bytes = &*normalize(bytes)?;
        let described = describe::file(&self.host, bytes)?;
        match form(bytes)? {
            Form::Module => {
                let artefact = self.target.precompile_module(bytes).map_err(invalid)?;
                let module = if self.runs_here {
                    // SAFETY: the bytes come from the compiler, a few lines above.
                    unsafe { Module::deserialize(&self.host, &artefact) }
                } else {
                    Module::from_binary(&self.host, &skeleton(bytes)?)
                };
                linker::module(&module.map_err(invalid)?)?;
                Ok((described, artefact))
            }
            Form::Component => {
                let artefact = self.target.precompile_component(bytes).map_err(invalid)?;
                let component = if self.runs_here {
                    // SAFETY: as above.
                    unsafe { Component::deserialize(&self.host, &artefact) }
                } else {
                    Component::from_binary(&self.host, &skeleton(bytes)?)
                };
                linker::component(&component.map_err(invalid)?)?;
                Ok((described, artefact))
            }
        }
    }
}

/// Turns the artefact of a component's stencil into its own. The description says nothing: the file was
/// checked when it was split.
pub fn fill(bytes: &[u8], mut artefact: Vec<u8>) -> Result<(Description, Vec<u8>), Error> {
    let filled = stencil::split(&normalize(bytes)?).and_then(|(_, own)| own.fill(&mut artefact));
    filled.ok_or_else(|| Error::Invalid("the code of its stencil lacks a mark".into()))?;
    Ok((Kind::Command.into(), artefact))
}

fn invalid(error: wasmtime::Error) -> Error {
    Error::Invalid(first_line(&format!("{error:#}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::target::INTERPRETS;
    use wasmtime::Precompiled;

    const MODULE: &str = r#"(module
        (import "wasi_snapshot_preview1" "sched_yield" (func $yield (result i32)))
        (memory 1) (data (i32.const 0) "x")
        (func (export "_start") (drop (call $yield))))"#;
    const COMMAND: &str = r#"(component
        (core module $m (func (export "run") (result i32) (i32.const 0)))
        (core instance $i (instantiate $m))
        (func $run (result (result)) (canon lift (core func $i "run")))
        (instance $inst (export "run" (func $run)))
        (export "wasi:cli/run@0.2.3" (instance $inst)))"#;

    fn compiler(triple: &str) -> Compiler {
        let target = CodeTarget {
            triple: triple.to_owned(),
            features: Vec::new(),
        };
        Compiler::new(&target, Tier::Optimized).unwrap()
    }

    #[test]
    fn compiles_for_each_target() {
        for triple in [
            "pulley32",
            "s390x-unknown-linux-gnu",
            "aarch64-unknown-linux-gnu",
            "x86_64-unknown-linux-gnu",
        ] {
            let compiler = compiler(triple);
            let module = wat::parse_str(MODULE).unwrap();
            let (described, artefact) = compiler.compile(&module).unwrap();
            assert_eq!(described.kind, Kind::Module, "{triple}");
            let found = Engine::detect_precompiled(&artefact);
            assert!(matches!(found, Some(Precompiled::Module)), "{triple}");
            let component = wat::parse_str(COMMAND).unwrap();
            let (described, artefact) = compiler.compile(&component).unwrap();
            assert_eq!(described.kind, Kind::Command, "{triple}");
            let found = Engine::detect_precompiled(&artefact);
            assert!(matches!(found, Some(Precompiled::Component)), "{triple}");
        }
    }

    #[test]
    fn foreign_targets_reject_unknown_imports() {
        let wat = r#"(module (import "env" "launch" (func)) (func (export "_start")))"#;
        let own = Compiler::new(&own_target(), Tier::Optimized).unwrap();
        assert!(own.runs_here);
        for compiler in [
            own,
            compiler("pulley32"),
            compiler("s390x-unknown-linux-gnu"),
        ] {
            let error = compiler.compile(&wat::parse_str(wat).unwrap()).unwrap_err();
            assert!(error.to_string().contains("`env::launch`"), "{error}");
        }
    }

    #[test]
    fn names_a_target_without_code_generator() {
        let target = CodeTarget {
            triple: "armv7-unknown-linux-gnueabihf".to_owned(),
            features: Vec::new(),
        };
        let error = Compiler::new(&target, Tier::Optimized)
            .err()
            .unwrap()
            .to_string();
        assert!(error.contains("armv7-unknown-linux-gnueabihf"), "{error}");
    }

    #[test]
    fn garbage_collection_is_absent_on_32_bits() {
        let wat = r#"(module (type $s (struct)) (func (export "_start") (drop (struct.new $s))))"#;
        let bytes = wat::parse_str(wat).unwrap();
        let own = Compiler::new(&own_target(), Tier::Optimized).unwrap();
        assert_eq!(own.compile(&bytes).is_ok(), !INTERPRETS);
        assert!(matches!(
            compiler("pulley32").compile(&bytes),
            Err(Error::Invalid(_))
        ));
    }
}
