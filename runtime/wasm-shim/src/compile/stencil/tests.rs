//! Stencils: what they share, and that a filled one behaves as its component does.

use super::*;
use crate::target::{compiler_config, host_config, own_target};
use wasmtime::component::{Component, Linker};
use wasmtime::{Engine, Store};
use wsw_api::code::CodeTarget;

/// A component with 2 MiB of data and more at the end, and a second module with two globals.
fn component(memory: &str, last: &str, global: i32) -> Vec<u8> {
    let wat = format!(
        r#"(component
        (core module $main (memory {memory}) (data (i32.const 8) "{}") {last}
            (func (export "load") (param i32) (result i32) (i32.load8_u (local.get 0))))
        (core module $other (global $fixed i32 (i32.const 7)) (global $own (mut i32) (i32.const {global}))
            (func (export "sum") (param i32) (result i32) (i32.xor (global.get $fixed) (global.get $own))))
        (core instance $main (instantiate $main)) (core instance $other (instantiate $other))
        (func (export "load") (param "at" s32) (result s32) (canon lift (core func $main "load")))
        (func (export "xor") (param "at" s32) (result s32) (canon lift (core func $other "sum"))))"#,
        "x".repeat(MIN_STENCIL_DATA as usize)
    );
    wat::parse_str(wat).unwrap()
}

fn compile(target: &CodeTarget, bytes: &[u8]) -> Vec<u8> {
    let engine = Engine::new(&compiler_config(target).unwrap()).unwrap();
    engine.precompile_component(bytes).unwrap()
}

fn call(artefact: &[u8], name: &str, argument: i32) -> i32 {
    let engine = Engine::new(&host_config()).unwrap();
    // SAFETY: the bytes come from the compiler.
    #[allow(unsafe_code)]
    let component = unsafe { Component::deserialize(&engine, artefact) }.unwrap();
    let mut store = Store::new(&engine, ());
    store.set_epoch_deadline(1);
    let instance = Linker::new(&engine).instantiate(&mut store, &component);
    let function = (instance.unwrap()).get_typed_func::<(i32,), (i32,)>(&mut store, name);
    function.unwrap().call(&mut store, (argument,)).unwrap().0
}

#[test]
fn one_compilation_serves_all_states() {
    let (stencil, _) = split(&component("33", "", 0)).unwrap();
    let compiled = compile(&own_target(), &stencil);
    for (pages, at, global) in [
        (33, 0, 0),
        (34, 9, -1),
        (40, 2_500_000, i32::MIN),
        (48, (3 << 20) - 1, i32::MAX),
    ] {
        let last = format!(r#"(data (i32.const {at}) "y")"#);
        let (own, state) = split(&component(&pages.to_string(), &last, global)).unwrap();
        assert!(own == stencil, "{pages} pages");
        let mut artefact = compiled.clone();
        state.fill(&mut artefact).unwrap();
        assert_eq!(call(&artefact, "xor", 0), global ^ 7);
        for (address, wanted) in [(at, b'y'), (1, 0), (8, b'x'), (2_400_000, 0)] {
            assert_eq!(call(&artefact, "load", address), i32::from(wanted));
        }
        assert!(state.fill(&mut artefact).is_none(), "its marks are gone");
    }
}

#[test]
fn artefacts_of_all_targets_can_be_filled() {
    let (stencil, state) = split(&component("33 64", "", 5)).unwrap();
    for triple in ["pulley32", "s390x", "aarch64", "x86_64"] {
        let target = CodeTarget {
            triple: match triple {
                "pulley32" => triple.to_owned(),
                _ => format!("{triple}-unknown-linux-gnu"),
            },
            features: Vec::new(),
        };
        let filled = state.fill(&mut compile(&target, &stencil));
        assert!(filled.is_some(), "{triple}");
    }
}

#[test]
fn unusual_memories_stay_as_they_are() {
    for (memory, last) in [
        ("33 34", ""),
        ("33 64 shared", ""),
        ("1000", ""),
        ("33", "(memory 1)"),
        ("33", r#"(data "passive")"#),
        ("33", r#"(data (i32.const 2162688) "beyond")"#),
        ("33", r#"(data (i32.const -1) "beyond")"#),
    ] {
        assert!(
            split(&component(memory, last, 0)).is_none(),
            "{memory} {last}"
        );
    }
    assert!(split(&wat::parse_str("(component (core module (memory 1)))").unwrap()).is_none());
}

#[test]
fn a_forged_mark_is_refused() {
    let forged = format!("(global i32 (i32.const {GLOBAL_MARK}))");
    let (stencil, state) = split(&component("33", &forged, 0)).unwrap();
    assert!(state.fill(&mut compile(&own_target(), &stencil)).is_none());
}

#[test]
fn damaged_files_cause_no_panic() {
    let whole = component("33", "", 1);
    let outside_the_data = (0..100).chain(whole.len() - 400..whole.len());
    for at in outside_the_data {
        let mut bytes = whole.clone();
        bytes[at] ^= 0x81;
        split(&bytes);
        split(&whole[..at]);
    }
}
