//! The terminal while the cluster's view has it: raw mode, the alternate screen, and its rows.
//!
//! Invariant: dropping a [`Screen`] restores the terminal, after errors and signals too. Only rows
//! that have changed are written, which keeps slow connections usable.

use super::line::Line;
use crate::{errors::Error, output, platform::RawMode};

/// Alternate screen, without cursor and automatic line breaks. A character whose width the terminal
/// knows better than this client cannot disturb other rows then.
const ENTER: &str = "\x1b[?1049h\x1b[?25l\x1b[?7l\x1b[2J";
const LEAVE: &str = "\x1b[0m\x1b[?7h\x1b[?25h\x1b[?1049l";

pub struct Screen {
    raw: RawMode,
    has_colours: bool,
    /// Rows as they were written.
    rows: Vec<String>,
}

impl Screen {
    pub fn open() -> Result<Self, Error> {
        let raw = RawMode::set()
            .ok_or_else(|| Error::plain("this terminal has no raw mode, which wsw top needs"))?;
        // See https://no-color.org: any value but an empty one.
        let has_colours = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        let screen = Self {
            raw,
            has_colours,
            rows: Vec::new(),
        };
        output::print(ENTER)?;
        Ok(screen)
    }

    /// Takes the terminal again after another program may have changed it.
    pub fn reopen(&mut self) -> Result<(), Error> {
        self.raw.renew();
        self.rows.clear();
        output::print(ENTER)
    }

    /// Erases everything, so that the next rows are written again.
    pub fn clear(&mut self) -> Result<(), Error> {
        self.rows.clear();
        output::print("\x1b[2J")
    }

    pub fn show(&mut self, lines: &[Line]) -> Result<(), Error> {
        let rows: Vec<String> = lines
            .iter()
            .map(|line| line.encode(self.has_colours))
            .collect();
        let changes = changes(&self.rows, &rows);
        self.rows = rows;
        if changes.is_empty() {
            return Ok(());
        }
        output::print(&changes)
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // The terminal may be gone. `raw` restores its mode afterwards.
        let _ = output::print(LEAVE);
    }
}

/// Returns the bytes that turn the old rows into the new ones.
fn changes(old: &[String], new: &[String]) -> String {
    let mut bytes = String::new();
    for (index, row) in new.iter().enumerate() {
        if old.get(index) != Some(row) {
            bytes += &format!("\x1b[{};1H\x1b[2K{row}", index + 1);
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_only_changed_rows() {
        let rows = |text: &str| text.lines().map(str::to_owned).collect::<Vec<_>>();
        let (old, new) = (rows("a\nb\nc"), rows("a\nx\nc"));
        assert_eq!(changes(&old, &new), "\x1b[2;1H\x1b[2Kx");
        assert_eq!(changes(&new, &new), "");
        assert_eq!(changes(&[], &rows("a")), "\x1b[1;1H\x1b[2Ka");
    }
}
