//! Asks for confirmation before something is removed.

use std::io::BufRead;

use super::{errors::Error, output};

/// Prints the prompt and reads a line; anything except `y` cancels, as does the end of the input.
pub fn ask(message: &str) -> Result<(), Error> {
    output::print(&format!("{message} [y/N] "))?;
    let mut line = String::new();
    std::io::stdin().lock().read_line(&mut line)?;
    if line.trim().eq_ignore_ascii_case("y") {
        return Ok(());
    }
    // As with docker, declining prints nothing and is no failure.
    Err(Error::Silent(0))
}
