//! Compiler process: reads a module from stdin, writes the artefact to stdout and a
//! [`CompileReport`] as the last line of stderr. With `--describe` it only reads the module, which
//! also works in a binary without the compiler. With `--stencil split` it writes the module's stencil
//! instead, or nothing. With `--stencil fill` stdout is a file with the stencil's artefact, which it changes.
//!
//! Owns: the checks of the arguments, and the order of the steps.
//! Invariants: an artefact is written only after the shim's own linker has accepted the module. The
//! report follows the last byte of the artefact. Invalid input ends in a report, never in a panic.
//! Never: opens a file or a socket (`limits`).

mod advice;
#[cfg(feature = "compiler")]
pub mod compiler;
mod describe;
mod input;
mod limits;
mod normalize;
mod outline;
#[cfg(feature = "compiler")]
mod sections;
#[cfg(feature = "compiler")]
mod skeleton;
#[cfg(feature = "compiler")]
mod stencil;

use crate::{
    args::{self, CompileArgs, Step},
    sandbox,
    target::{engine_key, host_config, own_target},
};
use input::{Error, MAX_MODULE};
use std::{
    io::{self, Read, Write},
    panic::AssertUnwindSafe,
    process::ExitCode,
};
use wasmtime::Engine;
use wsw_api::{
    code::CodeTarget,
    shim::{CompileReport, Description},
};

/// Runs `wsw wasm-compile`; `args` are the arguments after the subcommand's name.
pub fn compile_main(args: Vec<String>) -> ExitCode {
    let (report, code) = match run(&args) {
        Ok(described) => (CompileReport::Ok(described), ExitCode::SUCCESS),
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

fn run(args: &[String]) -> Result<Description, Error> {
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
    limits::enter(args.memory).map_err(Error::Sandbox)?;
    let (described, artefact) = std::panic::catch_unwind(AssertUnwindSafe(|| work(&bytes)))
        .unwrap_or(Err(Error::Panicked))?;
    let mut out = io::stdout().lock();
    out.write_all(&artefact)
        .and_then(|()| out.flush())
        .map_err(Error::Write)?;
    Ok(described)
}

/// Function from a file to its description and artefact; the artefact is empty after `--describe`.
type Work = Box<dyn FnOnce(&[u8]) -> Result<(Description, Vec<u8>), Error>>;

/// Creates the engines, which has to precede the sandbox.
fn prepare(args: &CompileArgs, target: &CodeTarget) -> Result<Work, Error> {
    if args.step == Step::Describe {
        let engine = Engine::new(&host_config())
            .map_err(|error| Error::Target(target.triple.clone(), format!("{error:#}")))?;
        return Ok(Box::new(move |bytes: &[u8]| {
            Ok((
                describe::file(&engine, &normalize::normalize(bytes)?)?,
                Vec::new(),
            ))
        }));
    }
    #[cfg(feature = "compiler")]
    {
        let compiler = compiler::Compiler::new(target, args.tier)?;
        Ok(match args.step {
            Step::Split => Box::new(move |bytes: &[u8]| compiler.split(bytes)),
            Step::Fill => {
                let artefact = read_output().map_err(Error::Read)?;
                Box::new(move |bytes: &[u8]| compiler::fill(bytes, artefact))
            }
            Step::Compile | Step::Describe => Box::new(move |bytes: &[u8]| compiler.compile(bytes)),
        })
    }
    #[cfg(not(feature = "compiler"))]
    Err(Error::NoCompiler)
}

/// Reads the file that is stdout, and prepares it to be overwritten.
#[cfg(feature = "compiler")]
fn read_output() -> io::Result<Vec<u8>> {
    use std::{io::Seek, os::fd::AsFd};
    let mut file = std::fs::File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let mut bytes = Vec::new();
    file.rewind()?;
    file.read_to_end(&mut bytes)?;
    file.rewind().map(|()| bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(bytes: &[u8]) -> Result<Description, String> {
        let engine = Engine::new(&host_config()).unwrap();
        describe::file(&engine, bytes).map_err(|error| error.to_string())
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
