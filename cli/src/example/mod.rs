//! `wsw example NAME`: small WebAssembly programs to try services with.
//!
//! Owns: their source, which is text; the build script translates it.

use std::io::{self, IsTerminal};

use crate::{
    Session,
    args::{Arity, Command, Matches, common::go},
    errors::Error,
    output,
};

const HELLO: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/hello.wasm"));
const TICK: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/tick.wasm"));

pub const EXAMPLE: &[Command] = &[
    Command::leaf(
        "hello",
        "> hello.wasm",
        "Write an HTTP server that answers with its task's name",
        Arity::None,
        go!(run),
    ),
    Command::leaf(
        "tick",
        "> tick.wasm",
        "Write a program that logs a line every second",
        Arity::None,
        go!(run),
    ),
];

/// Writes the program that the command is named after to standard output.
async fn run(_: Session, matches: Matches) -> Result<(), Error> {
    if io::stdout().is_terminal() {
        let name = &matches.called_as;
        return Err(Error::Plain(format!(
            "a WebAssembly program is binary data: write it to a file with \"wsw example {name} > {name}.wasm\""
        )));
    }
    output::bytes(program(&matches.called_as))
}

fn program(name: &str) -> &'static [u8] {
    if name == "tick" { TICK } else { HELLO }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn examples_compile() {
        for example in EXAMPLE {
            let program = program(example.name);
            assert!(program.starts_with(b"\0asm"), "{}", example.name);
        }
    }
}
