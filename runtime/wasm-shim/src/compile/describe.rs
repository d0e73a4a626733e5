//! Kind of a module or component and the imports that it will miss, read without the compiler.
//!
//! The type of an import that exists is not compared; only the compiler does that. The description is
//! the same on every node, so it accepts guests that only 64-bit nodes run.

use super::{
    advice,
    input::{Error, Form, form},
    normalize::is_unfinished_component,
    outline::Outline,
};
use crate::linker::{self, unserved::registered};
use wasmtime::{
    Engine,
    wasmparser::{
        self, CompositeInnerType, Validator, WasmFeatures,
        component_types::ComponentEntityType,
        types::{EntityType, TypesRef},
    },
};
use wsw_api::shim::{Description, Kind};

/// Features that wasmtime has by default on 64-bit nodes.
const FEATURES: WasmFeatures = WasmFeatures::WASM3
    .union(WasmFeatures::COMPONENT_MODEL)
    .union(WasmFeatures::CM_ASYNC);

/// Validates a normalized file, and derives its kind from its exports. `engine` is only used for the
/// linker.
pub fn file(engine: &Engine, bytes: &[u8]) -> Result<Description, Error> {
    let form = form(bytes)?;
    let types = Validator::new_with_features(FEATURES)
        .validate_all(bytes)
        .map_err(invalid)?;
    let outline = Outline::read(bytes).map_err(invalid)?;
    if let Some(advice) = advice::for_old_sdk(&outline) {
        return Err(Error::Advice(advice));
    }
    let described = match form {
        // Only in a binary without the compiler; a manager makes the component.
        Form::Module if is_unfinished_component(&outline) => {
            let entry = linker::component_entry(&outline.exports);
            Ok(entry.map_or(Kind::Command, linker::Entry::kind).into())
        }
        Form::Module => module(engine, types.as_ref()).map(Into::into),
        Form::Component => component(engine, types.as_ref(), &outline),
    };
    described.map_err(|error| advice::for_refused(&outline).map_or(error, Error::Advice))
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

fn component(
    engine: &Engine,
    types: TypesRef<'_>,
    outline: &Outline<'_>,
) -> Result<Description, Error> {
    let kind = linker::component_entry(&outline.exports)?.kind();
    let mut linker = linker::component_linker(engine)?;
    let (mut unserved, mut missing) = (Vec::new(), Vec::new());
    for &(name, _) in &outline.imports {
        match types.component_item_for_import(name).map(|item| item.ty) {
            None | Some(ComponentEntityType::Type { .. }) => {}
            Some(ComponentEntityType::Instance(id)) => {
                let mut instance = linker
                    .instance(&registered(name))
                    .map_err(linker::engine_error)?;
                let mut is_served = true;
                for (function, item) in &types[id].exports {
                    // The linker refuses to define a name twice.
                    is_served &= !matches!(item.ty, ComponentEntityType::Func(_))
                        || instance.func_new(function, |_, _, _, _| Ok(())).is_err();
                }
                unserved.extend((!is_served).then(|| name.replace("@0.3.0+rc", "@0.3.0-rc")));
            }
            Some(_) => missing.push(name.to_owned()),
        }
    }
    linker::Error::missing(&missing).map_or(Ok(Description { kind, unserved }), |error| {
        Err(error.into())
    })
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

    const COMMAND: &str = r#"(export "wasi:cli/run@0.2.3" (instance $inst))"#;

    /// Describes a file, and checks that the compiler says the same.
    fn describe(wat: &str) -> Result<Description, String> {
        let (engine, bytes) = (
            Engine::new(&host_config()).unwrap(),
            wat::parse_str(wat).unwrap(),
        );
        let normal = crate::compile::normalize::normalize(&bytes);
        let described = normal
            .and_then(|bytes| file(&engine, &bytes))
            .map_err(|error| error.to_string());
        #[cfg(feature = "compiler")]
        {
            use crate::{compile::compiler::Compiler, target::own_target};
            let compiler = Compiler::new(&own_target(), wsw_api::code::Tier::Optimized);
            let compiled = compiler.unwrap().compile(&bytes);
            assert_eq!(
                compiled.map(|it| it.0).map_err(|it| it.to_string()),
                described,
                "{wat}"
            );
        }
        described
    }

    fn component(imports: &str, export: &str) -> String {
        format!("(component {imports} {RUN} {export})")
    }

    #[test]
    fn exports_decide_the_kind() {
        let module = r#"(module (import "wasi_snapshot_preview1" "sched_yield" (func (result i32))) (func (export "_start")))"#;
        assert_eq!(describe(module), Ok(Kind::Module.into()));
        let imports = r#"(import "acme:types/x@1.0.0" (instance))
            (import "wasi:random/random@0.2.0" (instance (export "get-random-u64" (func (result u64)))))
            (import "wasi:random/random@0.3.0" (instance (export "get-random-u64" (func (result u64)))))
            (import "wasi:random/random@0.3.0-rc-2026-03-15" (instance (export "get-random-u64" (func (result u64)))))"#;
        assert_eq!(
            describe(&component(imports, COMMAND)),
            Ok(Kind::Command.into())
        );
    }

    #[test]
    fn lists_the_interfaces_that_trap() {
        let names = [
            "wasi:keyvalue/store@0.2.0",
            "wasi:random/random@0.2.0",
            "wasi:random/random@0.4.0",
        ];
        let import = |name| {
            format!(
                r#"(import "{name}" (instance (export "own" (type (sub resource))) (export "launch" (func))))"#
            )
        };
        let described = describe(&component(&names.map(import).concat(), COMMAND));
        assert_eq!(described.unwrap().unserved, names);
    }

    #[test]
    fn refusals_name_the_cause() {
        let module = |rest: &str| format!(r#"(module {rest} (func (export "_start")))"#);
        for (wat, cause) in [
            (
                module(r#"(import "env" "launch" (func)) (import "env" "memory" (memory 1))"#),
                "it imports `env::launch`, `env::memory`, which",
            ),
            (
                module(r#"(import "gojs" "runtime.ticks" (func))"#),
                "GOOS=wasip1",
            ),
            (
                module(r#"(import "./a_bg.js" "__wbindgen_throw" (func))"#),
                "wasm-bindgen",
            ),
            (
                module(r#"(func (export "handle-http-request"))"#),
                "Spin SDK that is too old",
            ),
            (
                r#"(module (func (export "_start") (param i32)))"#.into(),
                "no `_start`",
            ),
            (
                r#"(module (memory (export "_start") 1))"#.into(),
                "no `_start`",
            ),
            (
                r#"(module (func (export "_initialize")))"#.into(),
                "library",
            ),
            (
                component(r#"(import "launch" (func))"#, COMMAND),
                "`launch`",
            ),
            (
                component("", r#"(export "acme:tools/run@1.0.0" (instance $inst))"#),
                "exports acme:tools/run@1.0.0",
            ),
            (
                component(
                    "",
                    r#"(export "spin:redis/inbound-redis@3.0.0" (instance $inst))"#,
                ),
                "messages of a broker",
            ),
            (
                component(
                    "",
                    r#"(export "wasi:http/incoming-handler@0.2.0-rc-2023-10-18" (instance $inst))"#,
                ),
                "release candidate of WASI 0.2",
            ),
            (component("", ""), "exports nothing"),
        ] {
            let error = describe(&wat).unwrap_err();
            assert!(error.contains(cause), "{wat}: {error}");
        }
    }
}
