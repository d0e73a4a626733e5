//! Logical lines of a Dockerfile: continuations joined, comments removed, heredocs attached.
//!
//! Owns: the directives at the beginning (`# escape=`), encodings and line ends.
//! Invariant: a printed file gives the same lines when it is read again.

use super::heredoc::{self, Heredoc};
use crate::Error;
use std::fmt;

/// Size of a Dockerfile with its heredocs: what fits into a message of BuildKit's clients.
pub const MAX_DOCKERFILE: usize = 4 << 20;
/// Instructions of one file.
pub const MAX_LINES: usize = 10_000;

/// Directives that begin a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Directives {
    /// Joins lines and escapes letters: `\` or a backtick.
    pub escape: char,
    /// Frontend that the file asks for; it is read by this one all the same.
    pub syntax: Option<String>,
    /// Settings of BuildKit's checks, which are not run.
    pub check: Option<String>,
}

impl Default for Directives {
    fn default() -> Self {
        Self {
            escape: '\\',
            syntax: None,
            check: None,
        }
    }
}

/// One instruction with everything that belongs to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    /// Number of its first line, beginning with 1.
    pub number: u32,
    pub text: String,
    pub heredocs: Vec<Heredoc>,
}

/// Text of a Dockerfile, taken apart.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Lines {
    pub directives: Directives,
    pub lines: Vec<Line>,
    pub warnings: Vec<String>,
}

pub(super) fn error(line: u32, message: impl Into<String>) -> Error {
    Error::Syntax {
        line,
        message: message.into(),
    }
}

/// Blanks that separate words. Others, such as U+00A0, belong to them.
pub(super) fn is_blank(letter: char) -> bool {
    letter.is_ascii_whitespace() || letter == '\u{b}'
}

/// Returns the file as text. UTF-16 is refused: editors of Windows write it by mistake.
fn decoded(bytes: &[u8]) -> Result<String, Error> {
    if bytes.len() > MAX_DOCKERFILE {
        return Err(Error::Failed(format!(
            "the Dockerfile is larger than {MAX_DOCKERFILE} bytes"
        )));
    }
    let has_mark = bytes.starts_with(&[0xff, 0xfe]) || bytes.starts_with(&[0xfe, 0xff]);
    if has_mark || bytes.get(1) == Some(&0) || bytes.first() == Some(&0) {
        return Err(error(1, "the file is encoded in UTF-16: save it as UTF-8"));
    }
    if let Some(position) = bytes.iter().position(|&byte| byte == 0) {
        let before = bytes.iter().take(position);
        let breaks = before.filter(|&&byte| byte == b'\n').count();
        let line = u32::try_from(breaks + 1).unwrap_or(u32::MAX);
        return Err(error(line, "the file contains a NUL byte"));
    }
    let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
    Ok(String::from_utf8_lossy(bytes).into_owned())
}

impl Lines {
    pub fn read(bytes: &[u8]) -> Result<Self, Error> {
        let text = decoded(bytes)?;
        let all: Vec<&str> = text
            .split('\n')
            .map(|line| line.trim_end_matches('\r'))
            .collect();
        let mut this = Self {
            directives: directives(&all)?,
            ..Self::default()
        };
        let mut rest = Cursor {
            lines: &all,
            next: 0,
        };
        while let Some(line) = this.next_line(&mut rest)? {
            if this.lines.len() == MAX_LINES {
                return Err(error(
                    line.number,
                    format!("more than {MAX_LINES} instructions"),
                ));
            }
            this.lines.push(line);
        }
        if this.lines.is_empty() {
            return Err(Error::Failed("file with no instructions".into()));
        }
        Ok(this)
    }

    fn next_line(&mut self, rest: &mut Cursor<'_>) -> Result<Option<Line>, Error> {
        let escape = self.directives.escape;
        loop {
            let Some(first) = rest.next() else {
                return Ok(None);
            };
            let first = first.trim_start_matches(is_blank);
            if first.is_empty() || first.starts_with('#') {
                continue;
            }
            let number = rest.number();
            let (begin, mut continues) = continuation(first, escape);
            let mut text = begin.to_owned();
            let mut has_empty_line = false;
            while continues && let Some(line) = rest.next() {
                let trimmed = line.trim_start_matches(is_blank);
                if trimmed.starts_with('#') {
                    continue;
                }
                if trimmed.is_empty() {
                    has_empty_line = true;
                    continue;
                }
                let (part, more) = continuation(line, escape);
                text.push_str(part);
                continues = more;
            }
            if continues {
                // The file ends within the instruction.
                let end = [' ', '\t', '\r', escape];
                text.truncate(text.trim_end_matches(end).len());
            }
            if text.trim_matches(is_blank).is_empty() {
                continue;
            }
            let text = text.trim_start_matches(is_blank).to_owned();
            if has_empty_line {
                self.warnings.push(format!(
                    "Empty continuation line found in: {text} (line {number})"
                ));
            }
            let heredocs = read_heredocs(&text, escape, number, rest)?;
            return Ok(Some(Line {
                number,
                text,
                heredocs,
            }));
        }
    }
}

struct Cursor<'a> {
    lines: &'a [&'a str],
    next: usize,
}

impl<'a> Cursor<'a> {
    fn next(&mut self) -> Option<&'a str> {
        let line = self.lines.get(self.next)?;
        self.next += 1;
        Some(line)
    }

    /// Number of the latest line.
    fn number(&self) -> u32 {
        u32::try_from(self.next).unwrap_or(u32::MAX)
    }
}

/// Removes the escape at the end of a line; true if the next line belongs to it. Two escapes are an
/// escaped one.
fn continuation(line: &str, escape: char) -> (&str, bool) {
    let Some(rest) = line.trim_end_matches([' ', '\t']).strip_suffix(escape) else {
        return (line, false);
    };
    if rest.ends_with(escape) {
        (line, false)
    } else {
        (rest, true)
    }
}

fn read_heredocs(
    text: &str,
    escape: char,
    number: u32,
    rest: &mut Cursor<'_>,
) -> Result<Vec<Heredoc>, Error> {
    let mut heredocs = heredoc::of_line(text, escape);
    for heredoc in &mut heredocs {
        loop {
            let Some(line) = rest.next() else {
                return Err(error(
                    number,
                    format!("unterminated heredoc {}", heredoc.name),
                ));
            };
            if heredoc.ends_with(line) {
                break;
            }
            heredoc.content.push_str(line);
            heredoc.content.push('\n');
        }
    }
    Ok(heredocs)
}

/// Reads the comments `# key=value` that begin a file. The first line of another form ends them.
fn directives(lines: &[&str]) -> Result<Directives, Error> {
    let mut found = Directives::default();
    let mut seen = Vec::new();
    for (position, line) in lines.iter().enumerate() {
        let number = u32::try_from(position + 1).unwrap_or(u32::MAX);
        let Some((key, value)) = directive(line) else {
            break;
        };
        let key = key.to_ascii_lowercase();
        if !matches!(key.as_str(), "escape" | "syntax" | "check") {
            break;
        }
        if seen.contains(&key) {
            return Err(error(
                number,
                format!("only one {key} parser directive can be used"),
            ));
        }
        match key.as_str() {
            "escape" => match value {
                "\\" => found.escape = '\\',
                "`" => found.escape = '`',
                other => {
                    return Err(error(
                        number,
                        format!("invalid ESCAPE {other:?} does not match ` or \\"),
                    ));
                }
            },
            "syntax" => found.syntax = Some(value.to_owned()),
            _ => found.check = Some(value.to_owned()),
        }
        seen.push(key);
    }
    Ok(found)
}

fn directive(line: &str) -> Option<(&str, &str)> {
    let comment = line.trim_matches(is_blank).strip_prefix('#')?;
    let (key, value) = comment.split_once('=')?;
    let (key, value) = (key.trim_matches(is_blank), value.trim_matches(is_blank));
    let is_word = key.starts_with(|first: char| first.is_ascii_alphabetic())
        && key.chars().all(|letter| letter.is_ascii_alphanumeric());
    (is_word && !value.is_empty()).then_some((key, value))
}

impl fmt::Display for Lines {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let directives = &self.directives;
        if let Some(syntax) = &directives.syntax {
            writeln!(f, "# syntax={syntax}")?;
        }
        if directives.escape != '\\' {
            writeln!(f, "# escape={}", directives.escape)?;
        }
        if let Some(check) = &directives.check {
            writeln!(f, "# check={check}")?;
        }
        for line in &self.lines {
            writeln!(f, "{}", line.text)?;
            for heredoc in &line.heredocs {
                writeln!(f, "{}{}", heredoc.content, heredoc.name)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(file: &str) -> Vec<(u32, String)> {
        let lines = Lines::read(file.as_bytes()).unwrap().lines;
        lines
            .into_iter()
            .map(|line| (line.number, line.text))
            .collect()
    }

    #[test]
    fn joins_lines_and_skips_comments_between() {
        let file =
            "\u{feff}# first\r\n\r\nRUN a && \\\r\n  # why\r\n\r\n  b \\ \t\r\n\tc\r\nCMD x\\\\\n";
        assert_eq!(
            texts(file),
            [(3, "RUN a &&   b \tc".to_owned()), (8, "CMD x\\\\".into())]
        );
        let warnings = Lines::read(file.as_bytes()).unwrap().warnings;
        assert!(warnings[0].starts_with("Empty continuation line found in: RUN a"));
    }

    #[test]
    fn reads_directives_only_at_the_beginning() {
        let file = "# Syntax = docker/dockerfile:1\n#ESCAPE=`\n# check=skip=all\n\n# escape=\\\nRUN a `\n b\\\n";
        let read = Lines::read(file.as_bytes()).unwrap();
        assert_eq!(read.directives.escape, '`');
        assert_eq!(
            read.directives.syntax.as_deref(),
            Some("docker/dockerfile:1")
        );
        assert_eq!(read.lines[0].text, "RUN a  b\\");
        assert_eq!(
            texts("# comment\n# escape=`\nRUN a`\n"),
            [(3, "RUN a`".into())]
        );
    }

    #[test]
    fn attaches_heredocs_to_their_lines() {
        let file = "RUN <<A cat <<-'B'\nx\\\nA\n\t# y\n\tB\nCMD z\n";
        let read = Lines::read(file.as_bytes()).unwrap();
        let heredocs = &read.lines[0].heredocs;
        assert_eq!(heredocs[0].content, "x\\\n");
        assert_eq!(heredocs[1].content, "\t# y\n");
        assert_eq!(read.lines[1].text, "CMD z");
    }

    #[test]
    fn explains_unreadable_files() {
        let utf16: Vec<u8> = "FROM a".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for (bytes, part) in [
            (
                &[&[0xff, 0xfe][..], &utf16].concat()[..],
                "line 1: the file is encoded in UTF-16",
            ),
            (&utf16, "UTF-16"),
            (b"FROM a\nRUN b\0", "line 2: the file contains a NUL byte"),
            (b"", "file with no instructions"),
            (b"\\\n", "file with no instructions"),
            (b"# escape=x\nFROM a", "line 1: invalid ESCAPE"),
            (b"# escape=`\n# escape=`\nFROM a", "line 2: only one escape"),
            (b"FROM a\nRUN <<EOF\nx", "line 2: unterminated heredoc EOF"),
        ] {
            let error = Lines::read(bytes).unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
        }
    }
}
