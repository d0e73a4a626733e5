//! Patterns with wildcards: for names in `COPY`, lines of `.dockerignore`, and variables
//! (`${x%.*}`).
//!
//! Invariant: matching takes at most (pattern × text) steps, whatever the pattern is.
//! Never: reads a file.

/// Part of a compiled pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Token {
    One(char),
    /// `?`
    Any,
    /// `*`
    Many,
    /// `**`: slashes, too.
    Everything,
    /// `**/`: any number of directories, or none. Always followed by [`Token::InDirectories`].
    Directories,
    /// Inside of a name that `**/` matches.
    InDirectories,
    /// `[a-z]`, `[^a-z]`
    Class {
        is_negated: bool,
        ranges: Vec<(char, char)>,
    },
}

/// Compiled pattern.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Glob {
    tokens: Vec<Token>,
    /// In a path, `*`, `?` and classes match no slash.
    is_path: bool,
}

/// Pattern with a class or an escape that does not end (Go's `ErrBadPattern`).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("syntax error in pattern")]
pub struct BadPattern;

impl Glob {
    /// Compiles a pattern for paths.
    pub fn path(pattern: &str) -> Result<Self, BadPattern> {
        Self::compile(pattern, true)
    }

    /// Compiles a pattern for any text.
    pub fn text(pattern: &str) -> Result<Self, BadPattern> {
        Self::compile(pattern, false)
    }

    fn compile(pattern: &str, is_path: bool) -> Result<Self, BadPattern> {
        let mut tokens = Vec::new();
        let mut letters = pattern.chars().peekable();
        while let Some(letter) = letters.next() {
            match letter {
                '*' if is_path && letters.peek() == Some(&'*') => {
                    while letters.next_if_eq(&'*').is_some() {}
                    if letters.next_if_eq(&'/').is_some() {
                        tokens.extend([Token::Directories, Token::InDirectories]);
                    } else {
                        tokens.push(Token::Everything);
                    }
                }
                '*' => tokens.push(Token::Many),
                '?' => tokens.push(Token::Any),
                '[' if is_path => tokens.push(class(&mut letters)?),
                '\\' => tokens.push(Token::One(letters.next().ok_or(BadPattern)?)),
                letter => tokens.push(Token::One(letter)),
            }
        }
        Ok(Self { tokens, is_path })
    }

    /// Returns true if the whole text matches.
    pub fn matches(&self, text: &str) -> bool {
        let letters: Vec<char> = text.chars().collect();
        self.ends(letters.iter().copied()).last() == Some(&letters.len())
    }

    /// Returns the lengths of all beginnings of the text that match, in order.
    pub fn ends(&self, text: impl Iterator<Item = char>) -> Vec<usize> {
        let mut ends = Vec::new();
        // A state is the number of tokens that have matched.
        let mut states = vec![false; self.tokens.len() + 1];
        self.reach(&mut states, 0);
        if states.last() == Some(&true) {
            ends.push(0);
        }
        for (position, letter) in text.enumerate() {
            let mut next = vec![false; states.len()];
            let reached = states.iter().enumerate().filter(|(_, reached)| **reached);
            for (state, _) in reached {
                if let Some(token) = self.tokens.get(state) {
                    self.step(token, state, letter, &mut next);
                }
            }
            states = next;
            if states.last() == Some(&true) {
                ends.push(position + 1);
            }
            if !states.contains(&true) {
                break;
            }
        }
        ends
    }

    /// Marks a state, and those that need no further letter.
    fn reach(&self, states: &mut [bool], state: usize) {
        let mut state = state;
        loop {
            match states.get_mut(state) {
                Some(reached) if !*reached => *reached = true,
                _ => return,
            }
            match self.tokens.get(state) {
                Some(Token::Many | Token::Everything) => state += 1,
                Some(Token::Directories) => {
                    if let Some(inside) = states.get_mut(state + 1) {
                        *inside = true;
                    }
                    state += 2;
                }
                _ => return,
            }
        }
    }

    fn step(&self, token: &Token, state: usize, letter: char, next: &mut [bool]) {
        let is_separator = self.is_path && letter == '/';
        match token {
            Token::One(wanted) if *wanted == letter => self.reach(next, state + 1),
            Token::Any if !is_separator => self.reach(next, state + 1),
            Token::Many if !is_separator => self.reach(next, state),
            Token::Everything => self.reach(next, state),
            Token::InDirectories => {
                if let Some(inside) = next.get_mut(state) {
                    *inside = true;
                }
                if letter == '/' {
                    self.reach(next, state + 1);
                }
            }
            Token::Class { is_negated, ranges } if !is_separator => {
                let is_listed = ranges
                    .iter()
                    .any(|(first, last)| (*first..=*last).contains(&letter));
                if is_listed != *is_negated {
                    self.reach(next, state + 1);
                }
            }
            _ => {}
        }
    }
}

/// Compiles the rest of a class after its `[`.
fn class(letters: &mut std::iter::Peekable<std::str::Chars<'_>>) -> Result<Token, BadPattern> {
    let is_negated = letters
        .next_if(|letter| matches!(letter, '^' | '!'))
        .is_some();
    let mut ranges = Vec::new();
    let single = |letters: &mut std::iter::Peekable<std::str::Chars<'_>>| match letters.next() {
        Some('\\') | None => letters.next().ok_or(BadPattern),
        Some(letter) => Ok(letter),
    };
    loop {
        if !ranges.is_empty() && letters.next_if_eq(&']').is_some() {
            return Ok(Token::Class { is_negated, ranges });
        }
        let first = single(letters)?;
        let last = match letters.next_if_eq(&'-') {
            Some(_) => single(letters)?,
            None => first,
        };
        ranges.push((first, last));
    }
}

/// Returns true if a name contains wildcards.
pub fn has_wildcards(name: &str) -> bool {
    let mut letters = name.chars();
    while let Some(letter) = letters.next() {
        match letter {
            '\\' => drop(letters.next()),
            '*' | '?' | '[' => return true,
            _ => {}
        }
    }
    false
}

/// Escapes a name so that it matches only itself.
pub fn escaped(name: &str) -> String {
    let mut pattern = String::new();
    for letter in name.chars() {
        if matches!(letter, '*' | '?' | '[' | '\\') {
            pattern.push('\\');
        }
        pattern.push(letter);
    }
    pattern
}

/// Removes the escapes of a name without wildcards.
pub fn unescaped(name: &str) -> String {
    let mut letters = name.chars();
    let mut plain = String::new();
    while let Some(letter) = letters.next() {
        match letter {
            '\\' => plain.extend(letters.next()),
            letter => plain.push(letter),
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_paths_like_docker() {
        for (pattern, text, expected) in [
            ("*.go", "main.go", true),
            ("*.go", "cmd/main.go", false),
            ("**/*.go", "cmd/x/main.go", true),
            ("**/*.go", "main.go", true),
            ("a/**", "a/b/c", true),
            ("a/**/b", "a/b", true),
            ("a/**/b", "a/x/y/b", true),
            ("a/**/b", "a/xb", false),
            ("**/b", "ab", false),
            ("**", "any/thing", true),
            ("hom?.txt", "home.txt", true),
            ("hom?.txt", "hom/.txt", false),
            ("[a-c]x", "bx", true),
            ("[^a-c]x", "bx", false),
            ("[^a-c]x", "/x", false),
            ("arr[[]0].txt", "arr[0].txt", true),
            ("\\*", "*", true),
            ("\\*", "a", false),
            ("", "", true),
            ("é*", "éa", true),
        ] {
            let glob = Glob::path(pattern).unwrap();
            assert_eq!(glob.matches(text), expected, "{pattern} {text}");
        }
    }

    #[test]
    fn refuses_incomplete_patterns() {
        for pattern in ["[", "[a", "[]", "a\\", "[a-", "[^"] {
            assert_eq!(Glob::path(pattern), Err(BadPattern), "{pattern}");
        }
    }

    #[test]
    fn many_stars_take_little_time() {
        let glob = Glob::path(&"*a".repeat(200)).unwrap();
        assert!(!glob.matches(&"a".repeat(5_000).replace("aaaaa", "aaaa/")));
    }

    #[test]
    fn finds_names_with_wildcards() {
        assert!(has_wildcards("a*") && !has_wildcards("a\\*b"));
        assert_eq!(unescaped("a\\*b"), "a*b");
        assert!(Glob::path(&escaped("a[*]?\\")).unwrap().matches("a[*]?\\"));
    }
}
