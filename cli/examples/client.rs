//! The client alone, without the node: `client manual` prints the manual page, everything else is a
//! command of `wsw`. `scripts/package` runs it on this machine for packages of other architectures.

use std::{io::Write, process::ExitCode};

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    if words != ["manual"] {
        return wsw_cli::run(&words);
    }
    let page = wsw_cli::manual::page();
    match std::io::stdout().write_all(page.as_bytes()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("cannot write the manual page: {error}");
            ExitCode::FAILURE
        }
    }
}
