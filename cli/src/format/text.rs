//! Text of users and daemons, measured in columns of a terminal.
//!
//! Invariant: what [`fit`] returns contains no control character, so that a name, an error or a log
//! line cannot send an escape sequence to the terminal.

use unicode_width::UnicodeWidthChar;

/// Limit of bytes for each column: a letter has few combining marks, and an endless row of them has
/// no width.
const MAX_BYTES_PER_COLUMN: usize = 16;

/// Returns the width of a text without control characters.
pub fn columns(text: &str) -> usize {
    text.chars().map(width).sum()
}

fn width(character: char) -> usize {
    character.width().unwrap_or(0)
}

/// Returns the part of a text that fits into `room` columns. A shortened text ends with an ellipsis.
pub fn fit(text: &str, room: usize) -> String {
    let mut shown = String::new();
    let mut used = 0;
    // Length of the part that leaves a column for the ellipsis.
    let mut kept = 0;
    for character in printable(text) {
        used += width(character);
        if used > room || shown.len() >= room * MAX_BYTES_PER_COLUMN {
            shown.truncate(kept);
            if room > 0 {
                shown.push('…');
            }
            return shown;
        }
        shown.push(character);
        if used < room {
            kept = shown.len();
        }
    }
    shown
}

/// Breaks a text into rows of at most `room` columns. An empty text is one empty row.
pub fn wrap(text: &str, room: usize) -> Vec<String> {
    let mut rows = Vec::new();
    let mut row = String::new();
    let mut used = 0;
    for character in printable(text) {
        let wide = width(character);
        if used + wide > room && used > 0 {
            rows.push(std::mem::take(&mut row));
            used = 0;
        }
        row.push(character);
        used += wide;
    }
    rows.push(row);
    rows
}

/// Removes the control sequences with which programs colour their logs (`ESC [ 3 1 m`).
pub fn without_colours(text: &str) -> String {
    let mut kept = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, sequence)) = rest.split_once("\x1b[") {
        kept += before;
        let end = sequence.trim_start_matches(|character: char| matches!(character, ' '..='?'));
        rest = end
            .strip_prefix(|character: char| matches!(character, '@'..='~'))
            .unwrap_or(end);
    }
    kept + rest
}

/// Returns a text of users as one line that cannot control a terminal.
pub fn harmless(text: &str) -> String {
    printable(&without_colours(text)).collect()
}

/// Replaces control characters, and leaves out characters that are invisible themselves but change
/// the order or the form of others.
fn printable(text: &str) -> impl Iterator<Item = char> {
    text.chars()
        .filter(|character| !is_invisible(*character))
        .map(|character| match character {
            '\t' | '\n' | '\r' => ' ',
            _ if character.is_control() => '?',
            _ => character,
        })
}

/// Reports soft hyphens, marks of direction, joiners, separators, variation selectors and tags.
const fn is_invisible(character: char) -> bool {
    matches!(
        character,
        '\u{ad}'
            | '\u{61c}'
            | '\u{180e}'
            | '\u{200b}'..='\u{200f}'
            | '\u{2028}'..='\u{202e}'
            | '\u{2060}'..='\u{206f}'
            | '\u{fe00}'..='\u{fe0f}'
            | '\u{feff}'
            | '\u{e0000}'..='\u{e0fff}'
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shortens_text_to_columns() {
        for (text, room, shown) in [
            ("node-1", 6, "node-1"),
            ("node-10", 6, "node-…"),
            ("日本語", 6, "日本語"),
            ("日本語", 5, "日本…"),
            ("日本語", 4, "日…"),
            ("ab", 1, "…"),
            ("ab", 0, ""),
            ("", 3, ""),
        ] {
            assert_eq!(fit(text, room), shown, "{text} in {room}");
            assert!(columns(&fit(text, room)) <= room);
        }
    }

    #[test]
    fn control_characters_never_pass() {
        let hostile = "a\x1b]0;title\x07b\x1b[2Jc\u{9b}31md\u{202e}e\r\nf";
        let shown = fit(hostile, 99);
        assert_eq!(shown, "a?]0;title?b?[2Jc?31mde  f");
        // Removing a sequence may join the parts of another one.
        let joined = without_colours("\x1b\x1b[m[2J");
        assert_eq!(fit(&joined, 99), "?[2J");
        assert_eq!(wrap(&joined, 99), ["?[2J"]);
        assert_eq!(without_colours("\x1b[1;32mINFO\x1b[0m up"), "INFO up");
    }

    #[test]
    fn endless_combining_marks_are_cut() {
        let text = "a".to_owned() + &"\u{301}".repeat(10_000);
        assert!(fit(&text, 4).len() < 100);
    }

    #[test]
    fn wraps_long_lines() {
        assert_eq!(wrap("abcdefg", 3), ["abc", "def", "g"]);
        assert_eq!(wrap("日本", 3), ["日", "本"]);
        assert_eq!(wrap("", 3), [""]);
    }
}
