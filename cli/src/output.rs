//! Standard output and error of all commands.
//!
//! When the output is closed, the command exits silently with the code of SIGPIPE, as a Go program
//! does.

use parking_lot::Mutex;
use std::{
    collections::BTreeSet,
    io::{self, IsTerminal, Write},
};

use super::errors::Error;

/// Prints `text` unchanged and flushes.
pub fn print(text: &str) -> Result<(), Error> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes())?;
    out.flush()?;
    Ok(())
}

/// Prints bytes unchanged and flushes.
pub fn bytes(bytes: &[u8]) -> Result<(), Error> {
    let mut out = io::stdout().lock();
    out.write_all(bytes)?;
    out.flush()?;
    Ok(())
}

pub fn line(text: &str) -> Result<(), Error> {
    print(&format!("{text}\n"))
}

/// Prints a warning or hint; write errors are ignored.
pub fn warn(text: &str) {
    let _ = writeln!(io::stderr().lock(), "{text}");
}

/// Prints text to standard error as it is; write errors are ignored.
pub fn print_error(text: &str) {
    let _ = io::stderr().lock().write_all(text.as_bytes());
}

/// Prints the warnings of a response. Several responses may repeat a warning, which is shown once.
pub fn warnings(warnings: &[String]) {
    static SHOWN: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    let mut shown = SHOWN.lock();
    for text in warnings {
        if !text.is_empty() && shown.insert(text.clone()) {
            warn(text);
        }
    }
}

pub fn stdout_is_terminal() -> bool {
    io::stdout().is_terminal()
}

pub fn stderr_is_terminal() -> bool {
    io::stderr().is_terminal()
}
