//! Pages of the manual, and the commands and files that they show.

use crate::files;

/// Pages by their path, without the generated ones.
pub fn pages() -> Vec<(String, String)> {
    let mut pages = files(|name| name.ends_with(".md"));
    pages.retain(|(_, text)| !text.starts_with("<!-- Generated"));
    assert!(pages.len() > 10, "{} pages", pages.len());
    pages
}

/// Lines of code blocks, which are fenced or indented, without the rest of the page.
pub fn code(text: &str) -> Vec<&str> {
    let mut is_fenced = false;
    let mut lines = Vec::new();
    for line in text.lines() {
        if line.trim_start().starts_with("```") {
            is_fenced = !is_fenced;
        } else if is_fenced || line.starts_with("    ") {
            lines.push(line.trim());
        }
    }
    lines
}

/// Commands of one line, without the explanation that follows after two spaces.
pub fn commands(line: &str) -> impl Iterator<Item = &str> {
    let line = line.trim_start_matches("# ");
    let line = line.split_once("  ").map_or(line, |(command, _)| command);
    line.trim_end_matches(" &").split("; ")
}

/// Files that a page shows in full: code blocks with a file name after the language.
pub fn shown_files(text: &str) -> Vec<(&str, String)> {
    let mut files: Vec<(&str, String)> = Vec::new();
    let (mut is_fenced, mut is_file) = (false, false);
    for line in text.lines() {
        if let Some(info) = line.strip_prefix("```") {
            is_fenced = !is_fenced;
            // More words are not a file name: `text wsw help TOPIC`.
            let name = info.split_once(' ').map(|(_, name)| name);
            let name = name.filter(|name| is_fenced && !name.contains(' '));
            is_file = name.is_some();
            files.extend(name.map(|name| (name, String::new())));
        } else if is_file && let Some((_, content)) = files.last_mut() {
            content.push_str(line);
            content.push('\n');
        }
    }
    files
}

/// Words in backquotes outside of code blocks.
pub fn quoted(text: &str) -> Vec<&str> {
    let mut is_fenced = false;
    let mut words = Vec::new();
    for line in text.lines() {
        if line.trim_start().starts_with("```") {
            is_fenced = !is_fenced;
        } else if !is_fenced {
            words.extend(line.split('`').skip(1).step_by(2));
        }
    }
    words
}
