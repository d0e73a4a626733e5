//! Code and manual use the terms that a reader searches for.

use crate::{files, none};

/// Words to avoid, each with its replacement. Words that also have a proper use ("link", "program") are
/// not checked.
const TERMS: [(&str, &str); 8] = [
    ("folder", "directory"),
    ("control group", "cgroup"),
    ("name service", "DNS server"),
    ("pair of links", "veth pair"),
    ("hand-off", "handover"),
    ("spoilt", "corrupted"),
    ("planted fault", "injected bug"),
    ("earlier life", "previous daemon process"),
];
/// A flag of the net shim and of `wsw-bench`, as it is used and as it is declared; Docker's help of `cp`.
const EXCEPTIONS: [&str; 3] = ["--folder", "long = \"folder\"", "files/folders"];

#[test]
fn standard_terms_are_used() {
    let checked = |name: &str| {
        name.rsplit_once('.')
            .is_none_or(|(_, extension)| ["rs", "md", "toml", "sh"].contains(&extension))
    };
    let mut offences = Vec::new();
    for (name, text) in files(checked) {
        if name == file!() || name.starts_with("manager/patches/") {
            continue;
        }
        let mut text = text.to_ascii_lowercase();
        for exception in EXCEPTIONS {
            text = text.replace(exception, "");
        }
        for (word, term) in TERMS.iter().filter(|(word, _)| text.contains(word)) {
            for (number, _) in (1..)
                .zip(text.lines())
                .filter(|(_, line)| line.contains(word))
            {
                offences.push(format!("{name}:{number}: write \"{term}\" for \"{word}\""));
            }
        }
    }
    none("nonstandard terms", &offences);
}
