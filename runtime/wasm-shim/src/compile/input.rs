//! The compiler's input: the form of a file, and the reasons why it is not compiled.

use crate::{args, linker, sandbox};
use std::io;
use wasmtime::Engine;

/// Largest accepted file: several times the size of Python and JavaScript guests.
pub const MAX_MODULE: u64 = 256 << 20;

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
    #[cfg(feature = "compiler")]
    #[error("the module describes a component, but cannot become one: {0}")]
    Encoding(String),
    #[error("{0}")]
    Advice(&'static str),
    #[error("the compiler failed on it: it ran out of memory, or has a fault")]
    Panicked,
    #[error(transparent)]
    Link(#[from] linker::Error),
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
