//! Formatting: tables, units, times, image names, inspected objects. Never: sends a request.

pub mod inspect;
pub mod natural;
pub mod reference;
pub mod shape;
pub mod table;
pub mod text;
pub mod time;
pub mod units;

/// Number of characters of an ID in a table.
const SHORT_ID: usize = 12;

/// Shortens an ID for a table.
pub fn short_id(id: &str) -> &str {
    let id = id.split_once(':').map_or(id, |(_, hex)| hex);
    id.get(..SHORT_ID).unwrap_or(id)
}

/// Capitalizes the first letter and lowers the rest ("Running").
pub fn pretty(word: &str) -> String {
    let mut chars = word.chars();
    match chars.next() {
        Some(first) if word.len() > 1 => first
            .to_uppercase()
            .chain(chars.flat_map(char::to_lowercase))
            .collect(),
        _ => word.to_lowercase(),
    }
}

/// Truncates a text to `width` columns, with an ellipsis.
pub fn ellipsis(text: &str, width: usize) -> String {
    if text.chars().count() <= width {
        return text.to_owned();
    }
    text.chars()
        .take(width.saturating_sub(1))
        .chain(['…'])
        .collect()
}
