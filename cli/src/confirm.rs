//! Asks for confirmation before something is removed or replaced.

use std::io::BufRead;

use super::{errors::Error, output};

/// Prints the prompt and reads a line; anything except `y` cancels, as does the end of the input. For the
/// commands of docker, where that is no failure.
pub fn ask(message: &str) -> Result<(), Error> {
    output::print(&format!("{message} [y/N] "))?;
    let mut line = String::new();
    std::io::stdin().lock().read_line(&mut line)?;
    if line.trim().eq_ignore_ascii_case("y") {
        return Ok(());
    }
    // As with docker, declining prints nothing.
    Err(Error::Silent(0))
}

/// Shows a warning and asks whether to go on. A command that is not carried out fails.
pub fn require(warning: &str) -> Result<(), Error> {
    let question = format!("WARNING! {warning}\nAre you sure you want to continue?");
    ask(&question).map_err(|_| {
        Error::plain("Nothing was changed. To continue without the question, use --force.")
    })
}
