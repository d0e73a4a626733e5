//! Kind of a module or component, read without the compiler.
//!
//! Reports the same errors as the compiler, with the same texts and one exception: the type of an
//! import that exists is not compared. The description is the same on every node, so it accepts
//! guests that only 64-bit nodes run.

use super::input::{Error, Form, form};
use crate::{
    guest::{ComponentGuest, sockets},
    linker,
};
use wasmtime::{
    Engine,
    component::Linker,
    wasmparser::{
        self, CompositeInnerType, Parser, Payload, Validator, WasmFeatures,
        component_types::ComponentEntityType,
        types::{EntityType, TypesRef},
    },
};
use wsw_api::shim::Kind;

/// Features that wasmtime has by default on 64-bit nodes.
const FEATURES: WasmFeatures = WasmFeatures::WASM3
    .union(WasmFeatures::COMPONENT_MODEL)
    .union(WasmFeatures::CM_ASYNC);

/// Version of the interfaces of WASI 0.3 that wasmtime-wasi registers.
const WASI_3: &str = "0.3.0";

/// Validates a file, and derives its kind from its exports. `engine` is only used for the linker.
pub fn kind(engine: &Engine, bytes: &[u8]) -> Result<Kind, Error> {
    let form = form(bytes)?;
    let types = Validator::new_with_features(FEATURES)
        .validate_all(bytes)
        .map_err(invalid)?;
    match form {
        Form::Module => module(engine, types.as_ref()),
        Form::Component => component(
            engine,
            types.as_ref(),
            &outer_names(bytes).map_err(invalid)?,
        ),
    }
}

fn invalid(error: wasmparser::Error) -> Error {
    // wasmtime's error text.
    Error::Invalid(format!("failed to parse WebAssembly module: {error}"))
}

fn module(engine: &Engine, types: TypesRef<'_>) -> Result<Kind, Error> {
    let export = |wanted| {
        let mut exports = types.core_exports()?;
        exports.find_map(|(name, ty)| (name == wanted).then_some(ty))
    };
    if export(linker::START).is_none_or(|ty| !is_start(types, ty)) {
        return Err(linker::no_start(export(linker::INITIALIZE).is_some()).into());
    }
    let mut linker = linker::module_linker(engine)?;
    let mut missing = Vec::new();
    for (module, name, _) in types.core_imports().into_iter().flatten() {
        // The linker refuses to define a name twice.
        if linker.func_wrap(module, name, || {}).is_ok() {
            missing.push(format!("{module}::{name}"));
        }
    }
    linker::Error::missing(&missing).map_or(Ok(Kind::Module), |error| Err(error.into()))
}

/// Returns true for a function without parameters and results.
fn is_start(types: TypesRef<'_>, ty: EntityType) -> bool {
    let EntityType::Func(id) = ty else {
        return false;
    };
    match &types[id].composite_type.inner {
        CompositeInnerType::Func(ty) => ty.params().is_empty() && ty.results().is_empty(),
        _ => false,
    }
}

/// Names of a component's own imports and exports.
#[derive(Default)]
struct Names<'a> {
    imports: Vec<&'a str>,
    exports: Vec<&'a str>,
}

fn outer_names(bytes: &[u8]) -> wasmparser::Result<Names<'_>> {
    let mut names = Names::default();
    let mut depth = 0_usize;
    for payload in Parser::new(0).parse_all(bytes) {
        match payload? {
            Payload::ModuleSection { .. } | Payload::ComponentSection { .. } => depth += 1,
            Payload::End(_) => depth = depth.saturating_sub(1),
            Payload::ComponentImportSection(section) if depth == 0 => {
                for import in section {
                    names.imports.push(import?.name.name);
                }
            }
            Payload::ComponentExportSection(section) if depth == 0 => {
                for export in section {
                    names.exports.push(export?.name.name);
                }
            }
            _ => {}
        }
    }
    Ok(names)
}

fn component(engine: &Engine, types: TypesRef<'_>, names: &Names<'_>) -> Result<Kind, Error> {
    let kind = linker::component_entry(&names.exports)?.kind();
    let mut linker = linker::component_linker(engine)?;
    let mut missing = Vec::new();
    for &name in &names.imports {
        let item = types.component_item_for_import(name);
        if item.is_some_and(|item| !is_served(&mut linker, types, name, &item.ty)) {
            missing.push(name.to_owned());
        }
    }
    linker::Error::missing(&missing).map_or(Ok(kind), |error| Err(error.into()))
}

/// Returns true if the linker has all functions of an import. Adds the missing ones, so this works
/// once for each linker and import.
fn is_served(
    linker: &mut Linker<ComponentGuest>,
    types: TypesRef<'_>,
    name: &str,
    ty: &ComponentEntityType,
) -> bool {
    match ty {
        ComponentEntityType::Type { .. } => true,
        ComponentEntityType::Instance(id) => {
            let Ok(mut instance) = linker.instance(&registered(name)) else {
                return false;
            };
            types[*id].exports.iter().all(|(name, item)| match item.ty {
                ComponentEntityType::Type { .. } => true,
                // The linker refuses to define a name twice.
                ComponentEntityType::Func(_) => {
                    instance.func_new(name, |_, _, _, _| Ok(())).is_err()
                }
                _ => false,
            })
        }
        _ => false,
    }
}

/// Returns the name under which wasmtime-wasi registers an interface: guests of any WASI 0.2 link
/// to the same version, and so do those of any WASI 0.3.
fn registered(name: &str) -> String {
    for (version, served) in [("@0.2.", sockets::VERSION), ("@0.3.", WASI_3)] {
        if let Some((interface, patch)) = name.split_once(version)
            && patch.bytes().all(|byte| byte.is_ascii_digit())
        {
            return format!("{interface}@{served}");
        }
    }
    name.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::target::host_config;

    const RUN: &str = r#"
        (core module $m (func (export "run") (result i32) (i32.const 0)))
        (core instance $i (instantiate $m))
        (func $run (result (result)) (canon lift (core func $i "run")))
        (instance $inst (export "run" (func $run)))"#;

    fn describe(wat: &str) -> Result<Kind, String> {
        let engine = Engine::new(&host_config()).unwrap();
        kind(&engine, &wat::parse_str(wat).unwrap()).map_err(|error| error.to_string())
    }

    /// Modules and components that the compiler accepts, and those that it rejects.
    fn cases() -> Vec<String> {
        let component =
            |imports: &str, export: &str| format!("(component {imports} {RUN} {export})");
        let command = r#"(export "wasi:cli/run@0.2.3" (instance $inst))"#;
        let import = |name: &str, function: &str| {
            let import = format!(r#"(import "{name}" (instance (export "{function}" (func))))"#);
            component(&import, command)
        };
        vec![
            r#"(module (func (export "_start")))"#.into(),
            r#"(module (import "wasi_snapshot_preview1" "sched_yield" (func (result i32))) (func (export "_start")))"#.into(),
            r#"(module (import "env" "launch" (func)) (func (export "_start")))"#.into(),
            r#"(module (import "env" "memory" (memory 1)) (func (export "_start")))"#.into(),
            r#"(module (func (export "_start") (param i32)))"#.into(),
            r#"(module (memory (export "_start") 1))"#.into(),
            r#"(module (func (export "_initialize")))"#.into(),
            "(module)".into(),
            component("", command),
            component("", r#"(export "wasi:cli/run@0.3.0" (instance $inst))"#),
            component("", r#"(export "acme:tools/run@1.0.0" (instance $inst))"#),
            component("", ""),
            component(
                r#"(import "wasi:random/random@0.2.0" (instance (export "get-random-u64" (func (result u64)))))"#,
                command,
            ),
            component(r#"(import "launch" (func))"#, command),
            component(r#"(import "acme:types/x@1.0.0" (instance))"#, command),
            import("wasi:keyvalue/store@0.2.0", "open"),
            import("wasi:random/random@0.2.0", "launch"),
            import("wasi:random/random@0.4.0", "get-random-u64"),
            component(
                r#"(import "acme:mail/send@1.0.0" (instance (export "send" (func)))) (import "acme:mail/read@1.0.0" (instance (export "read" (func))))"#,
                command,
            ),
        ]
    }

    #[test]
    fn finds_the_kind_and_missing_imports() {
        let cases = cases();
        let found: Vec<_> = cases.iter().map(|wat| describe(wat)).collect();
        assert_eq!(found.iter().filter(|found| found.is_ok()).count(), 6);
        assert_eq!(found[0], Ok(Kind::Module));
        assert!(found[2].as_ref().unwrap_err().contains("`env::launch`"));
        assert_eq!(found[8], Ok(Kind::Command));
        assert_eq!(found[9], Ok(Kind::Command));
        assert!(
            found[15]
                .as_ref()
                .unwrap_err()
                .contains("`wasi:keyvalue/store@0.2.0`")
        );
        assert_eq!(
            found[18].as_ref().unwrap_err(),
            "it imports `acme:mail/send@1.0.0`, `acme:mail/read@1.0.0`, which are not served here"
        );
    }

    #[cfg(feature = "compiler")]
    #[test]
    fn describes_files_like_the_compiler() {
        let compiler =
            crate::compile::compiler::Compiler::new(&crate::target::own_target()).unwrap();
        for wat in cases() {
            let compiled = compiler.compile(&wat::parse_str(&wat).unwrap());
            let compiled = compiled
                .map(|(kind, _)| kind)
                .map_err(|error| error.to_string());
            assert_eq!(describe(&wat), compiled, "{wat}");
        }
    }

    #[cfg(feature = "compiler")]
    #[test]
    fn rejects_invalid_files_like_the_compiler() {
        let compiler =
            crate::compile::compiler::Compiler::new(&crate::target::own_target()).unwrap();
        let engine = Engine::new(&host_config()).unwrap();
        let module = wat::parse_str(r#"(module (func (export "_start")))"#).unwrap();
        let cut = &module[..module.len() - 3];
        for bytes in [
            b"".as_slice(),
            b"#!/bin/sh",
            b"\0asm\x01\0\0\0\xff\xff",
            cut,
        ] {
            let described = kind(&engine, bytes).unwrap_err().to_string();
            let compiled = compiler.compile(bytes).unwrap_err().to_string();
            assert_eq!(described, compiled);
        }
    }
}
