//! Compiler process: artefacts, error messages and the memory limit.

use crate::{
    guests,
    harness::{CompilerOutput, MEMORY, compile, run_compiler},
};
use wsw_api::shim::{CompileReport, Kind};

fn message(bytes: &[u8], memory: u64) -> String {
    refusal(compile(bytes, memory))
}

fn refusal(compiled: CompilerOutput) -> String {
    assert!(!compiled.success);
    assert!(compiled.artefact.is_empty());
    match compiled.report {
        CompileReport::Err { message } => message,
        CompileReport::Ok(described) => panic!("compiled as {described:?}"),
    }
}

#[test]
fn compiles_each_kind() {
    for (wat, kind) in [
        (guests::NOTHING, Kind::Module),
        (&guests::command(0), Kind::Command),
        (guests::SERVER, Kind::Http),
    ] {
        let compiled = compile(&wat::parse_str(wat).unwrap(), MEMORY);
        assert_eq!(compiled.report, CompileReport::Ok(kind.into()));
        assert!(compiled.success);
        assert!(compiled.artefact.starts_with(b"\x7fELF"));
    }
}

#[test]
fn describes_without_an_artefact() {
    for (wat, kind) in [
        (guests::NOTHING, Kind::Module),
        (&guests::command(0), Kind::Command),
        (guests::SERVER, Kind::Http),
    ] {
        let wasm = wat::parse_str(wat).unwrap();
        let described = run_compiler(&wasm, MEMORY, &["--describe", "true"]);
        assert_eq!(described.report, CompileReport::Ok(kind.into()));
        assert!(described.success);
        assert!(described.artefact.is_empty());
    }
    let described = run_compiler(b"hello", MEMORY, &["--describe", "true"]);
    assert!(refusal(described).contains("not a WebAssembly file"));
}

#[test]
fn compiles_for_other_architectures() {
    let wasm = wat::parse_str(guests::SERVER).unwrap();
    for target in ["pulley32", "s390x-unknown-linux-gnu"] {
        let compiled = run_compiler(&wasm, MEMORY, &["--target", target, "--features", ""]);
        assert_eq!(compiled.report, CompileReport::Ok(Kind::Http.into()));
        assert!(compiled.artefact.starts_with(b"\x7fELF"));
    }
}

#[test]
fn compiles_only_for_its_own_engine() {
    let wasm = wat::parse_str(guests::NOTHING).unwrap();
    let own = wsw_wasm_shim::engine();
    let features = own.target.features.join(",");
    let with_key = |key: &str| {
        let target = ["--target", &own.target.triple, "--features", &features];
        run_compiler(&wasm, MEMORY, &[&target[..], &["--engine", key]].concat())
    };
    assert!(with_key(&own.key).success);
    assert_eq!(
        refusal(with_key("47.0.0-x")),
        "this node has another version of the engine"
    );
}

#[test]
fn rejects_invalid_files_with_a_reason() {
    let wasm = |wat: &str| wat::parse_str(wat).unwrap();
    let foreign = r#"(module (import "env" "launch" (func)) (func (export "_start")))"#;
    let unknown =
        r#"(component (import "wasi:keyvalue/store@0.2.0" (instance (export "open" (func)))))"#;
    for (bytes, want) in [
        (b"hello".to_vec(), "not a WebAssembly file"),
        (
            compile(&wasm(guests::NOTHING), MEMORY).artefact,
            "precompiled",
        ),
        (wasm("(module)"), "_start"),
        (wasm(foreign), "`env::launch`"),
        (wasm(unknown), "exports nothing"),
        (wasm(guests::NOTHING)[..20].to_vec(), "not valid"),
    ] {
        let message = message(&bytes, MEMORY);
        assert!(message.contains(want), "{message}");
    }
}

#[test]
fn rejects_modules_that_need_too_much_memory() {
    // One function with many instructions: short to write, expensive to compile.
    let steps = "(i32.store (local.get 0) (local.get 1))".repeat(60_000);
    let wat =
        format!(r#"(module (memory 1) (func (export "_start")) (func (param i32 i32) {steps}))"#);
    let message = message(&wat::parse_str(&wat).unwrap(), 32 << 20);
    assert!(message.contains("memory"), "{message}");
}
