//! `--volume` and `--tmpfs`: binds, anonymous volumes, file systems in memory.

use std::collections::BTreeMap;

use serde_json::json;
use wsw_engine_types::create::Keys;

use crate::args::Matches;

/// Most parts of `--volume`: source, target, options.
const PARTS: usize = 3;

#[derive(Debug, Default, PartialEq)]
pub struct Volumes {
    /// `source:target[:options]`.
    pub binds: Vec<String>,
    /// Targets of anonymous volumes.
    pub anonymous: Keys,
}

pub fn volumes(given: &[String]) -> Result<Volumes, String> {
    let mut all = Volumes::default();
    for text in given {
        let parts: Vec<&str> = text.split(':').collect();
        let invalid = |why: &str| Err(format!("invalid spec: {text}: {why}"));
        if text.is_empty() {
            return Err("invalid empty volume spec".into());
        }
        if parts.iter().any(|part| part.is_empty()) {
            return invalid("empty section between colons");
        }
        if parts.len() > PARTS {
            return invalid("too many colons");
        }
        match text.split_once(':') {
            None => drop(all.anonymous.insert(text.clone(), json!({}))),
            // A repeated volume counts once.
            Some(_) if all.binds.contains(text) => {}
            Some((source, rest)) => all.binds.push(format!("{}:{rest}", absolute(source))),
        }
    }
    Ok(all)
}

/// Completes a path that begins with a dot; other relative ones are names of volumes.
fn absolute(source: &str) -> String {
    if !source.starts_with('.') {
        return source.to_owned();
    }
    wsw_archive::path::clean(&match std::env::current_dir() {
        Ok(directory) => directory.join(source).to_string_lossy().into_owned(),
        Err(_) => source.to_owned(),
    })
}

/// Mount options by target.
pub fn tmpfs(matches: &Matches) -> BTreeMap<String, String> {
    let split = |text: &String| {
        let (target, options) = text.split_once(':').unwrap_or((text, ""));
        (target.to_owned(), options.to_owned())
    };
    matches.list("tmpfs").iter().map(split).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separates_binds_from_anonymous_volumes() {
        let parse = |text: &str| volumes(&[text.to_owned()]);
        assert_eq!(parse("data:/v:ro").unwrap().binds, ["data:/v:ro"]);
        assert!(parse("/v").unwrap().anonymous.contains_key("/v"));
        let relative = parse("./x:/v").unwrap().binds;
        assert!(relative[0].starts_with('/') && relative[0].ends_with("/x:/v"));
        for (text, why) in [
            ("", "invalid empty volume spec"),
            (":/a", "invalid spec: :/a: empty section between colons"),
            ("aa:b:c:d", "invalid spec: aa:b:c:d: too many colons"),
        ] {
            assert_eq!(parse(text), Err(why.to_owned()));
        }
    }
}
