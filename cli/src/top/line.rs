//! One row of the screen: text with colours that never exceeds the width.
//!
//! Invariant: all text passes through [`text::fit`], so nothing that users wrote reaches the terminal
//! as a control sequence.

use crate::format::text;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Style {
    /// Number of the colour in the terminal's own palette (ECMA-48, 30 to 37 and 90 to 97).
    pub colour: Option<u8>,
    pub is_bold: bool,
    pub is_reversed: bool,
}

impl Style {
    pub const PLAIN: Self = Self {
        colour: None,
        is_bold: false,
        is_reversed: false,
    };
    pub const BOLD: Self = Self {
        is_bold: true,
        ..Self::PLAIN
    };
    pub const REVERSED: Self = Self {
        is_reversed: true,
        ..Self::PLAIN
    };

    pub const fn coloured(colour: u8) -> Self {
        Self {
            colour: Some(colour),
            ..Self::PLAIN
        }
    }
}

#[derive(Debug, Clone)]
pub struct Line {
    parts: Vec<(String, Style)>,
    /// Number of columns that are left.
    room: usize,
}

impl Line {
    pub fn new(width: usize) -> Self {
        Self {
            parts: Vec::new(),
            room: width,
        }
    }

    pub fn push(&mut self, text: &str, style: Style) {
        let shown = text::fit(text, self.room);
        if shown.is_empty() {
            return;
        }
        self.room = self.room.saturating_sub(text::columns(&shown));
        match self.parts.last_mut() {
            Some((last, same)) if *same == style => last.push_str(&shown),
            _ => self.parts.push((shown, style)),
        }
    }

    /// Appends a column of a table: the text is shortened or padded to `width`.
    pub fn push_column(&mut self, text: &str, width: usize, style: Style) {
        let mut shown = text::fit(text, width);
        let padding = width.saturating_sub(text::columns(&shown));
        shown.extend(std::iter::repeat_n(' ', padding));
        self.push(&shown, style);
    }

    /// Returns the bytes for the terminal. Without colours, bold and reversed text remains.
    pub fn encode(&self, has_colours: bool) -> String {
        let mut encoded = String::new();
        for (text, style) in &self.parts {
            let colour = style.colour.filter(|_| has_colours);
            let codes = [
                style.is_bold.then_some(1),
                style.is_reversed.then_some(7),
                colour,
            ];
            let codes: Vec<String> = codes.iter().flatten().map(u8::to_string).collect();
            if codes.is_empty() {
                encoded += text;
            } else {
                encoded += &format!("\x1b[{}m{text}\x1b[0m", codes.join(";"));
            }
        }
        encoded
    }

    /// Returns the text without styles.
    #[cfg(test)]
    pub fn plain(&self) -> String {
        let text: String = self.parts.iter().map(|(text, _)| text.as_str()).collect();
        text.trim_end().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_stays_inside_the_width() {
        let mut line = Line::new(10);
        line.push_column("name", 6, Style::PLAIN);
        line.push("\x1b[2Jx", Style::PLAIN);
        line.push("more", Style::BOLD);
        assert_eq!(line.plain(), "name  ?[2…");
    }

    #[test]
    fn colours_can_be_left_out() {
        let mut line = Line::new(10);
        line.push("a", Style::coloured(32));
        line.push("b", Style::REVERSED);
        line.push("c", Style::PLAIN);
        assert_eq!(line.encode(true), "\x1b[32ma\x1b[0m\x1b[7mb\x1b[0mc");
        assert_eq!(line.encode(false), "a\x1b[7mb\x1b[0mc");
    }
}
