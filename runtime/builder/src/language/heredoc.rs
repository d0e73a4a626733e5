//! Heredocs: `<<EOF`, `<<-EOF`, `<<"EOF"`, `<< EOF`.
//!
//! Owns: finding them in a line of `RUN`, `COPY` or `ADD`. Their content is read by `lines`.

use super::lines::is_blank;
use super::words;

/// Text within the Dockerfile that a command reads as a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heredoc {
    pub name: String,
    /// Lines up to the name, each with its line end.
    pub content: String,
    /// Replaces variables, because the name is not quoted.
    pub expands: bool,
    /// Removes tabs at the beginning of its lines (`<<-`).
    pub strips_tabs: bool,
}

impl Heredoc {
    /// Parses a single word. Returns `None` for any other one, such as `<<<text`.
    pub fn parse(word: &str) -> Option<Self> {
        let rest = word
            .trim_start_matches(|digit: char| digit.is_ascii_digit())
            .strip_prefix("<<")?;
        let (rest, strips_tabs) = match rest.strip_prefix('-') {
            Some(rest) => (rest, true),
            None => (rest, false),
        };
        let rest = rest.trim_start_matches(is_blank);
        let is_quoted = rest.contains(['"', '\'', '\\']);
        let [name]: [String; 1] = words::expand_all(rest, '\\', &|_| None)
            .ok()?
            .try_into()
            .ok()?;
        let is_name = !name.is_empty() && !rest.contains(['$', '<', '\r']);
        is_name.then_some(Self {
            name,
            content: String::new(),
            expands: !is_quoted,
            strips_tabs,
        })
    }

    /// Returns true for the line that ends the heredoc.
    pub(super) fn ends_with(&self, line: &str) -> bool {
        let line = if self.strips_tabs {
            line.trim_start_matches('\t')
        } else {
            line
        };
        line == self.name
    }

    /// Content as a file has it.
    pub fn text(&self) -> String {
        if !self.strips_tabs {
            return self.content.clone();
        }
        let lines = self.content.split_inclusive('\n');
        lines.map(|line| line.trim_start_matches('\t')).collect()
    }
}

/// Finds the heredocs of a line, without their content.
pub(super) fn of_line(text: &str, escape: char) -> Vec<Heredoc> {
    if !text.contains("<<") {
        return Vec::new();
    }
    let (name, rest) = text.split_once(is_blank).unwrap_or((text, ""));
    let name = name.to_ascii_uppercase();
    if name == "ONBUILD" {
        return of_line(rest.trim_start_matches(is_blank), escape);
    }
    if !matches!(name.as_str(), "RUN" | "COPY" | "ADD")
        || rest.trim_start_matches(is_blank).starts_with('[')
    {
        return Vec::new();
    }
    let mut words = words::split(rest, escape).into_iter();
    let (mut heredocs, mut is_arithmetic) = (Vec::new(), false);
    while let Some(mut word) = words.next() {
        let operator = word.trim_start_matches(|digit: char| digit.is_ascii_digit());
        // In `$(( 1 << 2 ))` it is a shift.
        if matches!(operator, "<<" | "<<-") && !is_arithmetic {
            word = format!("{word} {}", words.next().unwrap_or_default());
        }
        is_arithmetic = (is_arithmetic || word.contains("$((")) && !word.contains("))");
        heredocs.extend(Heredoc::parse(&word));
    }
    heredocs
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tells_heredocs_from_other_words() {
        for (word, name) in [
            ("<<EOF", Some("EOF")),
            ("<<-'E F'", Some("E F")),
            ("3<<\"EOF\"", Some("EOF")),
            ("<<'EOF'", Some("EOF")),
            ("<<<text", None),
            ("<<", None),
            ("1<<2", Some("2")),
            ("a<<EOF", None),
            ("\"<<EOF\"", None),
        ] {
            let found = Heredoc::parse(word).map(|heredoc| heredoc.name);
            assert_eq!(found.as_deref(), name, "{word}");
        }
        let quoted = Heredoc::parse("<<-'EOF'").unwrap();
        assert!(!quoted.expands && quoted.strips_tabs);
    }

    #[test]
    fn only_some_instructions_have_heredocs() {
        assert_eq!(of_line("run cat <<A <<B", '\\').len(), 2);
        assert_eq!(of_line("onbuild copy <<A /", '\\').len(), 1);
        assert!(of_line("CMD cat <<A", '\\').is_empty());
        assert!(of_line("RUN [\"cat\", \"<<A\"]", '\\').is_empty());
    }

    #[test]
    fn strips_tabs_of_all_lines() {
        let heredoc = Heredoc {
            content: "\t\ta\n\t b\n".into(),
            ..Heredoc::parse("<<-X").unwrap()
        };
        assert_eq!(heredoc.text(), "a\n b\n");
    }
}
