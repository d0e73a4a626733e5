//! Wraps text as docker's help does.

/// Number of columns by which a line may exceed the margin when the rest of the text fits then.
const SLOP: usize = 5;
/// Minimum width beside the flags; narrower text starts on a line of its own.
const NARROWEST: usize = 24;

/// Wraps `text` to `width`; the caller indents the first line.
pub(crate) fn wrap(indent: usize, width: usize, text: &str) -> String {
    let mut indent = indent;
    let mut room = width.saturating_sub(indent);
    let mut wrapped = String::new();
    if room < NARROWEST {
        indent = 16;
        room = width.saturating_sub(indent);
        wrapped = format!("\n{}", " ".repeat(indent));
    }
    if room < NARROWEST {
        return text.to_owned();
    }
    let pad = format!("\n{}", " ".repeat(indent));
    let mut rest = text;
    loop {
        let (line, tail) = cut(room - SLOP, rest);
        wrapped += &line.replace('\n', &pad);
        if tail.is_empty() {
            return wrapped;
        }
        wrapped += &pad;
        rest = tail;
    }
}

fn cut(room: usize, text: &str) -> (&str, &str) {
    if room + SLOP > text.len() {
        return (text, "");
    }
    let mut end = room;
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    let head = &text[..end];
    match (head.rfind([' ', '\t', '\n']), head.rfind('\n')) {
        (None | Some(0), _) => (text, ""),
        (Some(space), Some(newline)) if newline > 0 && newline < space => {
            (&text[..newline], &text[newline + 1..])
        }
        (Some(space), _) => (&text[..space], &text[space + 1..]),
    }
}
