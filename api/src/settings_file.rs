//! Configs that hold settings of wsw itself: YAML mappings of names to values or lists.

use saphyr_parser::{Event, Parser};

/// Splits a list at its commas.
pub(crate) fn list(text: &str) -> Vec<String> {
    let items = text.split(',').map(str::trim).filter(|it| !it.is_empty());
    items.map(str::to_owned).collect()
}

/// Returns the names and values in mappings of at most `depth` levels. The names of the levels are joined
/// by dots, and the items of a list by commas. An inner mapping is listed, too, with an empty value. A mapping
/// in a list is one item, whose names and values are separated by spaces.
pub(crate) fn entries(content: &[u8], depth: usize) -> Result<Vec<(String, String)>, String> {
    let text = str::from_utf8(content).ok().filter(|it| !it.contains('\0'));
    let text = text.ok_or("it is not UTF-8 text")?;
    let mut entries: Vec<(String, String)> = Vec::new();
    // The beginning of the names in each open mapping.
    let mut prefixes: Vec<String> = Vec::new();
    let (mut awaits_value, mut is_in_list) = (false, false);
    let mut item: Option<Vec<String>> = None;
    for event in Parser::new_from_str(text.trim_start_matches('\u{feff}')) {
        let (event, span) = event.map_err(|error| error.to_string())?;
        let line = span.start.line();
        let mut append = |text: &str| {
            if let Some((_, value)) = entries.last_mut() {
                value.extend((!value.is_empty()).then_some(','));
                value.push_str(text);
            }
        };
        match event {
            Event::MappingStart(..) if is_in_list && item.is_none() => item = Some(Vec::new()),
            Event::Scalar(word, ..) if let Some(words) = &mut item => words.push(word.into()),
            Event::MappingEnd if let Some(words) = item.take() => append(&words.join(" ")),
            Event::Scalar(text, ..) if awaits_value => {
                append(&text);
                awaits_value = is_in_list;
            }
            Event::MappingStart(..) if prefixes.is_empty() && entries.is_empty() => {
                prefixes.push(String::new());
            }
            Event::MappingStart(..) if awaits_value && !is_in_list && prefixes.len() < depth => {
                prefixes.extend(entries.last().map(|(name, _)| format!("{name}.")));
                awaits_value = false;
            }
            Event::MappingEnd => drop(prefixes.pop()),
            Event::SequenceStart(..) if awaits_value && !is_in_list => is_in_list = true,
            Event::SequenceEnd => (awaits_value, is_in_list) = (false, false),
            Event::Scalar(name, ..) if let Some(prefix) = prefixes.last() => {
                let name = format!("{prefix}{name}");
                if entries.iter().any(|(known, _)| *known == name) {
                    return Err(format!("{name}: it is set twice"));
                }
                entries.push((name, String::new()));
                awaits_value = true;
            }
            Event::Scalar(text, ..) if text.is_empty() || text == "~" => {}
            Event::Scalar(..)
            | Event::Alias(_)
            | Event::MappingStart(..)
            | Event::SequenceStart(..) => {
                return Err(format!("line {line}: write each setting as NAME: VALUE"));
            }
            _ => {}
        }
    }
    Ok(entries)
}
