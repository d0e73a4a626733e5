//! Compiler process: reads a module from stdin, writes the artefact to stdout and a
//! [`CompileReport`] as the last line of stderr. With `--describe` it only reads the module, which
//! also works in a program without the compiler.
//!
//! Owns: the checks of the arguments and of the file's form, and all error messages.
//! Invariants: an artefact is written only after the shim's own linker has accepted the module. The
//! report follows the last byte of the artefact. Invalid input ends in a report, never in a panic.
//! Never: opens a file or a socket (`compile_sandbox`).

use crate::{
    args::{self, CompileArgs},
    compile_sandbox, describe, linker, sandbox,
    target::{engine_key, host_config, own_target},
};
use std::{
    io::{self, Read, Write},
    panic::AssertUnwindSafe,
    process::ExitCode,
};
use wasmtime::Engine;
use wsw_api::{
    code::CodeTarget,
    shim::{CompileReport, Kind},
};

/// Largest accepted file: several times the size of Python and JavaScript guests.
const MAX_MODULE: u64 = 256 << 20;

const MAGIC: &[u8] = b"\0asm";
const CORE_VERSION: &[u8] = &[1, 0, 0, 0];
const COMPONENT_VERSION: &[u8] = &[13, 0, 1, 0];

/// Reason why a file is not compiled. Users see these texts after the file's name.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("wasm-compile: {0}")]
    Args(#[from] args::Error),
    #[error("reading the module: {0}")]
    Read(io::Error),
    #[error("writing the artefact: {0}")]
    Write(io::Error),
    #[error("this node has another version of the engine")]
    OtherEngine,
    #[cfg(not(feature = "compiler"))]
    #[error("this program was built without the compiler")]
    NoCompiler,
    #[error("there is no engine for {0}: {1}")]
    Target(String, String),
    #[error("the compiler could not drop its rights: {0}")]
    Sandbox(sandbox::Error),
    #[error("the file is empty")]
    Empty,
    #[error("the file is larger than {MAX_MODULE} bytes")]
    TooLarge,
    #[error("not a WebAssembly file (it starts with {0})")]
    NotWasm(String),
    #[error("this is WebAssembly text; translate it first (`wasm-tools parse`)")]
    Text,
    #[error("a precompiled artefact is never accepted; give the .wasm file that it was made from")]
    Precompiled,
    #[error("this is a WebAssembly file of an unknown version ({0})")]
    Version(String),
    #[error("not valid: {0}")]
    Invalid(String),
    #[error("the compiler failed on it: it ran out of memory, or has a fault")]
    Panicked,
    #[error(transparent)]
    Link(#[from] linker::Error),
}

/// Runs `wsw wasm-compile`; `args` are the arguments after the subcommand's name.
pub fn compile_main(args: Vec<String>) -> ExitCode {
    let (report, code) = match run(&args) {
        Ok(kind) => (CompileReport::Ok { kind }, ExitCode::SUCCESS),
        Err(error) => (
            CompileReport::Err {
                message: error.to_string(),
            },
            ExitCode::FAILURE,
        ),
    };
    match serde_json::to_string(&report) {
        Ok(line) => eprintln!("{line}"),
        Err(error) => eprintln!("{error}"),
    }
    code
}

fn run(args: &[String]) -> Result<Kind, Error> {
    let args = args::compile(args)?;
    let target = args.target.clone().unwrap_or_else(own_target);
    if args
        .engine
        .as_ref()
        .is_some_and(|key| *key != engine_key(&target))
    {
        return Err(Error::OtherEngine);
    }
    let mut bytes = Vec::new();
    io::stdin()
        .lock()
        .take(MAX_MODULE + 1)
        .read_to_end(&mut bytes)
        .map_err(Error::Read)?;
    // Must precede the compiler's threads, so that they inherit the sandbox.
    sandbox::close_files().map_err(Error::Sandbox)?;
    let work = prepare(&args, &target)?;
    // From here on the process handles untrusted input.
    compile_sandbox::enter(args.memory).map_err(Error::Sandbox)?;
    let (kind, artefact) = std::panic::catch_unwind(AssertUnwindSafe(|| work(&bytes)))
        .unwrap_or(Err(Error::Panicked))?;
    let mut out = io::stdout().lock();
    out.write_all(&artefact)
        .and_then(|()| out.flush())
        .map_err(Error::Write)?;
    Ok(kind)
}

/// Function from a file to its kind and artefact; the artefact is empty after `--describe`.
type Work = Box<dyn Fn(&[u8]) -> Result<(Kind, Vec<u8>), Error>>;

/// Creates the engines, which has to precede the sandbox.
fn prepare(args: &CompileArgs, target: &CodeTarget) -> Result<Work, Error> {
    if args.describe {
        let engine = Engine::new(&host_config())
            .map_err(|error| Error::Target(target.triple.clone(), format!("{error:#}")))?;
        return Ok(Box::new(move |bytes: &[u8]| {
            Ok((describe::kind(&engine, bytes)?, Vec::new()))
        }));
    }
    #[cfg(feature = "compiler")]
    {
        let compiler = crate::compiler::Compiler::new(target)?;
        Ok(Box::new(move |bytes: &[u8]| compiler.compile(bytes)))
    }
    #[cfg(not(feature = "compiler"))]
    Err(Error::NoCompiler)
}

/// Form of a WebAssembly file.
#[derive(Debug, PartialEq, Eq)]
pub enum Form {
    Module,
    Component,
}

/// Determines the kind of a file from its first bytes.
pub fn form(bytes: &[u8]) -> Result<Form, Error> {
    if bytes.is_empty() {
        return Err(Error::Empty);
    }
    if u64::try_from(bytes.len()).unwrap_or(u64::MAX) > MAX_MODULE {
        return Err(Error::TooLarge);
    }
    if Engine::detect_precompiled(bytes).is_some() {
        return Err(Error::Precompiled);
    }
    let (magic, rest) = bytes.split_at_checked(MAGIC.len()).unwrap_or((bytes, &[]));
    if magic != MAGIC {
        let text = bytes.trim_ascii_start();
        let is_text = text.starts_with(b"(module") || text.starts_with(b"(component");
        return Err(if is_text {
            Error::Text
        } else {
            Error::NotWasm(start(bytes))
        });
    }
    match rest.get(..CORE_VERSION.len()) {
        Some(CORE_VERSION) => Ok(Form::Module),
        Some(COMPONENT_VERSION) => Ok(Form::Component),
        version => Err(Error::Version(hex::encode(version.unwrap_or(rest)))),
    }
}

/// Describes the first bytes of a file for an error message.
fn start(bytes: &[u8]) -> String {
    let head = bytes.get(..4).unwrap_or(bytes);
    match head {
        b"\x7fELF" => "the ELF mark of a native program".to_owned(),
        [0x1f, 0x8b, ..] => "the mark of a gzip file".to_owned(),
        _ if head
            .iter()
            .all(|byte| byte.is_ascii_graphic() || *byte == b' ') =>
        {
            format!("{:?}", String::from_utf8_lossy(head))
        }
        _ => format!("bytes {}", hex::encode(head)),
    }
}

/// Shortens an error of wasmtime to its first line.
#[cfg(feature = "compiler")]
pub fn first_line(text: &str) -> String {
    text.split('\n')
        .map(str::trim)
        .find(|line| !line.is_empty())
        .unwrap_or("unknown error")
        .to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(bytes: &[u8]) -> Result<Kind, String> {
        let engine = Engine::new(&host_config()).unwrap();
        describe::kind(&engine, bytes).map_err(|error| error.to_string())
    }

    #[test]
    fn describes_files_that_are_not_wasm() {
        let cases: [(&[u8], &str); 8] = [
            (b"", "empty"),
            (b"#!/bin/sh\n", "\"#!/b\""),
            (b"\x7fELF\x02\x01\x01\0\0\0\0\0", "native program"),
            (b" (module)", "text"),
            (b"\x1f\x8b\x08\0", "gzip"),
            (b"\0asm", "unknown version"),
            (b"\0asm\x02\0\0\0", "02000000"),
            (b"\0asm\x01\0\0\0\xff\xff", "not valid"),
        ];
        for (bytes, want) in cases {
            let message = described(bytes).unwrap_err();
            assert!(message.contains(want), "{message}");
            assert!(!message.contains('\n'), "{message}");
        }
    }

    #[cfg(feature = "compiler")]
    #[test]
    fn rejects_precompiled_artefacts() {
        let engine = Engine::new(&host_config()).unwrap();
        let artefact = engine.precompile_module(b"\0asm\x01\0\0\0").unwrap();
        assert!(described(&artefact).unwrap_err().contains("precompiled"));
    }

    #[test]
    fn refuses_another_version_of_the_engine() {
        let words = ["--memory", "5", "--target", "pulley32", "--engine", "older"];
        let error = run(&words.map(str::to_owned)).unwrap_err();
        assert_eq!(
            error.to_string(),
            "this node has another version of the engine"
        );
    }
}
