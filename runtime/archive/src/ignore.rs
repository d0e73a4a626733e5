//! `.dockerignore`: files that are not part of the context.
//!
//! Owns: reading the patterns and applying them in their order. Never: reads a file.

use crate::glob::Glob;

/// Number of patterns in one file. Each is tried for each file of the context.
pub const MAX_PATTERNS: usize = 10_000;

/// Patterns that cannot be used, with the reason.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidPatterns(String);

/// Patterns of one `.dockerignore`.
#[derive(Debug, Clone, Default)]
pub struct IgnoreFile {
    patterns: Vec<Pattern>,
}

#[derive(Debug, Clone)]
struct Pattern {
    text: String,
    glob: Glob,
    /// Begins with `!`: adds files again.
    is_exception: bool,
}

impl IgnoreFile {
    /// Reads the bytes of a `.dockerignore`. Shells of Windows write them in UTF-16; patterns that
    /// matched nothing would put files into an image that must not be there.
    pub fn read(bytes: &[u8]) -> Result<Self, InvalidPatterns> {
        let decode: fn([u8; 2]) -> u16 = match bytes {
            [0xff, 0xfe, ..] => u16::from_le_bytes,
            [0xfe, 0xff, ..] => u16::from_be_bytes,
            _ => return Self::parse(&String::from_utf8_lossy(bytes)),
        };
        let (pairs, _) = bytes.as_chunks::<2>();
        let units: Vec<u16> = pairs.iter().map(|&pair| decode(pair)).collect();
        Self::parse(&String::from_utf16_lossy(&units))
    }

    /// Reads the lines of a `.dockerignore`.
    pub fn parse(text: &str) -> Result<Self, InvalidPatterns> {
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        if text.contains('\0') {
            let why = "it contains a NUL byte: save it as UTF-8";
            return Err(InvalidPatterns(why.to_owned()));
        }
        let lines = text.lines().filter(|line| !line.starts_with('#'));
        Self::of_patterns(lines)
    }

    /// Compiles single patterns, such as those of `--exclude`.
    pub fn of_patterns<'a>(lines: impl Iterator<Item = &'a str>) -> Result<Self, InvalidPatterns> {
        let mut patterns = Vec::new();
        for line in lines.map(str::trim).filter(|line| !line.is_empty()) {
            if patterns.len() == MAX_PATTERNS {
                return Err(InvalidPatterns(format!(
                    "more than {MAX_PATTERNS} patterns"
                )));
            }
            let bad = |()| InvalidPatterns(format!("illegal exclusion pattern: {line:?}"));
            let (text, is_exception) = match line.strip_prefix('!') {
                Some("") => return Err(bad(())),
                Some(rest) => (rest.trim(), true),
                None => (line, false),
            };
            let cleaned = crate::path::clean(text);
            let text = match cleaned.strip_prefix('/') {
                Some(rest) if !rest.is_empty() => rest.to_owned(),
                _ => cleaned,
            };
            // The context itself cannot be excluded.
            if text == "." {
                continue;
            }
            let glob = Glob::path(&text).map_err(|_| bad(()))?;
            patterns.push(Pattern {
                text,
                glob,
                is_exception,
            });
        }
        Ok(Self { patterns })
    }

    pub fn is_empty(&self) -> bool {
        self.patterns.is_empty()
    }

    /// Returns true if a file is excluded: by its own path or that of one of its directories. The last
    /// pattern that matches decides.
    pub fn excludes(&self, path: &str) -> bool {
        let mut is_excluded = false;
        for pattern in &self.patterns {
            // A pattern that would change nothing is not tried.
            if pattern.is_exception == is_excluded && pattern.matches_path_or_parent(path) {
                is_excluded = !pattern.is_exception;
            }
        }
        is_excluded
    }

    /// Returns false if a file in an excluded directory may be part of the context all the same.
    pub fn excludes_content(&self, directory: &str) -> bool {
        let below = format!("{directory}/");
        let may_be_in = |pattern: &Pattern| {
            pattern.text.contains(['*', '?', '[', '\\']) || pattern.text.starts_with(&below)
        };
        let mut exceptions = self.patterns.iter().filter(|pattern| pattern.is_exception);
        !exceptions.any(may_be_in) && self.excludes(directory)
    }

    /// Patterns as [`Self::parse`] reads them, for clients that apply them themselves.
    pub fn lines(&self) -> Vec<String> {
        let line = |pattern: &Pattern| match pattern.is_exception {
            true => format!("!{}", pattern.text),
            false => pattern.text.clone(),
        };
        self.patterns.iter().map(line).collect()
    }
}

impl Pattern {
    fn matches_path_or_parent(&self, path: &str) -> bool {
        let parents = path.match_indices('/').map(|(end, _)| end);
        parents
            .chain([path.len()])
            .any(|end| self.glob.matches(path.get(..end).unwrap_or_default()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn excluded(text: &str, path: &str) -> bool {
        IgnoreFile::parse(text).unwrap().excludes(path)
    }

    #[test]
    fn last_matching_pattern_decides() {
        let text = "# comment\n*.md\n!README*.md\nREADME-secret.md\n";
        assert!(excluded(text, "notes.md") && excluded(text, "README-secret.md"));
        assert!(!excluded(text, "README.md") && !excluded(text, "src/notes.md"));
    }

    #[test]
    fn excluded_directories_take_their_content_along() {
        let text = "/node_modules/\n**/target\n!target/keep";
        assert!(excluded(text, "node_modules/a/b.js") && excluded(text, "x/target/debug"));
        assert!(!excluded(text, "target/keep") && !excluded(text, "targets"));
        let ignore = IgnoreFile::parse(text).unwrap();
        assert!(!ignore.excludes_content("target"));
        assert!(IgnoreFile::parse("a").unwrap().excludes_content("a"));
    }

    #[test]
    fn only_directories_with_exceptions_are_searched() {
        let ignore = IgnoreFile::parse("node_modules\nsub\n!sub/keep").unwrap();
        assert!(!ignore.excludes_content("sub"));
        let ignore = IgnoreFile::parse("*\n!sub/keep").unwrap();
        assert!(ignore.excludes_content("node_modules"));
    }

    #[test]
    fn exception_alone_after_everything() {
        let text = "\u{feff}*\r\n!src\r\n";
        assert!(excluded(text, "a") && !excluded(text, "src/main.rs"));
    }

    #[test]
    fn reads_files_of_windows_shells() {
        let encoded = |encode: fn(u16) -> [u8; 2]| {
            let units = "\u{feff}*.log\r\n".encode_utf16();
            units.flat_map(encode).collect::<Vec<u8>>()
        };
        for bytes in [encoded(u16::to_le_bytes), encoded(u16::to_be_bytes)] {
            let ignore = IgnoreFile::read(&bytes).unwrap();
            assert!(ignore.excludes("a.log") && !ignore.excludes("a"));
        }
        let error = IgnoreFile::read(b"a\0").unwrap_err().to_string();
        assert!(error.contains("NUL byte"), "{error}");
    }

    #[test]
    fn reads_its_own_lines_again() {
        let lines = IgnoreFile::parse(" a/../b/ \n!/c\n.\n").unwrap().lines();
        assert_eq!(lines, ["b", "!c"]);
        assert_eq!(IgnoreFile::parse(&lines.join("\n")).unwrap().lines(), lines);
    }

    #[test]
    fn refuses_bad_patterns_by_name() {
        for bad in ["!", "a[", "[z-"] {
            let error = IgnoreFile::parse(bad).unwrap_err().to_string();
            assert!(error.contains("illegal exclusion pattern"), "{error}");
        }
    }
}
