//! Words of an instruction: quotes, escapes and variables.
//!
//! Owns: the rules of a shell as far as Dockerfiles have them, with BuildKit's error texts.
//! Never: knows where a variable's value comes from.

use super::patterns::{replaced, without_part};

/// Length of one word after its variables are replaced. Linux takes 128 KiB of one variable; the
/// limit ends a chain of variables that double each other.
pub const MAX_WORD: usize = 1 << 20;

/// Source of the values of variables.
pub type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Replaces quotes, escapes and variables of one word.
pub fn expand(word: &str, escape: char, lookup: Lookup<'_>) -> Result<String, String> {
    Ok(Expander::run(word, escape, lookup)?.text)
}

/// Does the same, and splits the result at the blanks outside of quotes.
pub fn expand_all(text: &str, escape: char, lookup: Lookup<'_>) -> Result<Vec<String>, String> {
    let mut expander = Expander::run(text, escape, lookup)?;
    expander.end_word();
    Ok(expander.words)
}

/// Replaces the variables and escapes of a heredoc, in which quotes have no meaning.
pub fn expand_text(text: &str, lookup: Lookup<'_>) -> Result<String, String> {
    let mut expander = Expander::new(text, '\\', lookup);
    expander.keeps_quotes = true;
    expander.until(None)?;
    Ok(expander.text)
}

/// Splits a text at the blanks outside of quotes. Quotes and escapes stay.
pub fn split(text: &str, escape: char) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut quote = None;
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        match quote {
            None if letter.is_whitespace() => {
                if !word.is_empty() {
                    words.push(std::mem::take(&mut word));
                }
                continue;
            }
            None if matches!(letter, '\'' | '"') => quote = Some(letter),
            Some(open) if letter == open => quote = None,
            _ => {}
        }
        word.push(letter);
        // Nothing is escaped in single quotes.
        if letter == escape && quote != Some('\'') {
            word.extend(letters.next());
        }
    }
    if !word.is_empty() {
        words.push(word);
    }
    words
}

struct Expander<'a> {
    letters: std::iter::Peekable<std::str::Chars<'a>>,
    escape: char,
    lookup: Lookup<'a>,
    /// The whole result, blanks included.
    text: String,
    words: Vec<String>,
    word: String,
    /// True once the current word has begun: `""` is a word.
    is_in_word: bool,
    /// Nested `${a:-${b:-…}}`.
    depth: usize,
    keeps_quotes: bool,
    /// True in a pattern, whose escapes belong to the pattern.
    keeps_escapes: bool,
}

/// Variables within the default values of others.
const MAX_DEPTH: usize = 32;

impl<'a> Expander<'a> {
    fn run(text: &'a str, escape: char, lookup: Lookup<'a>) -> Result<Self, String> {
        let mut this = Self::new(text, escape, lookup);
        this.until(None)?;
        Ok(this)
    }

    fn new(text: &'a str, escape: char, lookup: Lookup<'a>) -> Self {
        Self {
            letters: text.chars().peekable(),
            escape,
            lookup,
            text: String::new(),
            words: Vec::new(),
            word: String::new(),
            is_in_word: false,
            depth: 0,
            keeps_quotes: false,
            keeps_escapes: false,
        }
    }

    fn end_word(&mut self) {
        if std::mem::take(&mut self.is_in_word) {
            self.words.push(std::mem::take(&mut self.word));
        }
    }

    /// Adds text that blanks do not split.
    fn add(&mut self, text: &str) -> Result<(), String> {
        if self.text.len() + text.len() > MAX_WORD {
            return Err(format!("a word is longer than {MAX_WORD} bytes"));
        }
        self.text.push_str(text);
        self.word.push_str(text);
        self.is_in_word = true;
        Ok(())
    }

    /// Adds text whose blanks separate words.
    fn add_split(&mut self, text: &str) -> Result<(), String> {
        for letter in text.chars() {
            if letter.is_whitespace() {
                if self.text.len() >= MAX_WORD {
                    return Err(format!("a word is longer than {MAX_WORD} bytes"));
                }
                self.text.push(letter);
                self.end_word();
            } else {
                self.add(letter.encode_utf8(&mut [0; 4]))?;
            }
        }
        Ok(())
    }

    /// Reads up to a letter outside of quotes, which is not consumed, or to the end.
    fn until(&mut self, stop: Option<char>) -> Result<(), String> {
        while let Some(letter) = self.letters.peek().copied() {
            if stop == Some(letter) {
                return Ok(());
            }
            self.letters.next();
            match letter {
                '\'' if !self.keeps_quotes => self.single_quotes()?,
                '"' if !self.keeps_quotes => self.double_quotes()?,
                '$' => {
                    let value = self.variable()?;
                    self.add_split(&value)?;
                }
                letter if letter == self.escape => {
                    if let Some(next) = self.letters.next() {
                        if self.keeps_escapes {
                            self.add("\\")?;
                        }
                        self.add(next.encode_utf8(&mut [0; 4]))?;
                    }
                }
                letter => self.add_split(letter.encode_utf8(&mut [0; 4]))?,
            }
        }
        match stop {
            Some(stop) => Err(format!(
                "unexpected end of statement while looking for matching {stop}"
            )),
            None => Ok(()),
        }
    }

    fn single_quotes(&mut self) -> Result<(), String> {
        self.add("")?;
        for letter in self.letters.by_ref() {
            if letter == '\'' {
                return Ok(());
            }
            self.text.push(letter);
            self.word.push(letter);
        }
        Err("unexpected end of statement while looking for matching single-quote".into())
    }

    fn double_quotes(&mut self) -> Result<(), String> {
        self.add("")?;
        while let Some(letter) = self.letters.next() {
            match letter {
                '"' => return Ok(()),
                '$' => {
                    let value = self.variable()?;
                    self.add(&value)?;
                }
                letter if letter == self.escape => match self.letters.next() {
                    Some(next) if next == '"' || next == '$' || next == self.escape => {
                        self.add(next.encode_utf8(&mut [0; 4]))?;
                    }
                    // Any other escape stays as it is.
                    next => {
                        self.add(letter.encode_utf8(&mut [0; 4]))?;
                        if let Some(next) = next {
                            self.add(next.encode_utf8(&mut [0; 4]))?;
                        }
                    }
                },
                letter => self.add(letter.encode_utf8(&mut [0; 4]))?,
            }
        }
        Err("unexpected end of statement while looking for matching double-quote".into())
    }

    /// Reads a variable's name; empty if there is none.
    fn name(&mut self) -> String {
        let mut name = String::new();
        match self.letters.peek().copied() {
            Some(digit) if digit.is_ascii_digit() => {
                while let Some(digit) = self.letters.next_if(char::is_ascii_digit) {
                    name.push(digit);
                }
            }
            Some(special @ ('@' | '*' | '#' | '?' | '-' | '$' | '!')) => {
                self.letters.next();
                name.push(special);
            }
            _ => {
                let is_part = |letter: &char| letter.is_alphanumeric() || *letter == '_';
                while let Some(letter) = self.letters.next_if(is_part) {
                    name.push(letter);
                }
            }
        }
        name
    }

    /// Returns the value of what follows a `$`.
    fn variable(&mut self) -> Result<String, String> {
        if self.letters.next_if_eq(&'{').is_none() {
            let name = self.name();
            return Ok(match name.as_str() {
                "" => "$".to_owned(),
                name => (self.lookup)(name).unwrap_or_default(),
            });
        }
        let name = self.name();
        if name.is_empty() {
            return Err("syntax error: bad substitution".into());
        }
        let value = (self.lookup)(&name);
        let Some(modifier) = self.letters.next() else {
            return Err("syntax error: missing '}'".into());
        };
        match modifier {
            '}' => Ok(value.unwrap_or_default()),
            ':' => {
                let Some(modifier) = self.letters.next() else {
                    return Err("syntax error: missing ':' in substitution".into());
                };
                let is_set = value.as_ref().is_some_and(|value| !value.is_empty());
                self.conditional(&name, value, is_set, modifier, "empty")
            }
            '+' | '-' | '?' => {
                let is_set = value.is_some();
                self.conditional(&name, value, is_set, modifier, "unset")
            }
            '#' | '%' => {
                let is_greedy = self.letters.next_if_eq(&modifier).is_some();
                let pattern = self.pattern('}')?;
                without_part(
                    &value.unwrap_or_default(),
                    &pattern,
                    modifier == '#',
                    is_greedy,
                )
            }
            '/' => {
                let is_all = self.letters.next_if_eq(&'/').is_some();
                let pattern = self.pattern('/')?;
                let replacement = self.argument('}')?;
                replaced(&value.unwrap_or_default(), &pattern, &replacement, is_all)
            }
            other => Err(format!("unsupported modifier ({other}) in substitution")),
        }
    }

    /// `${name:-word}` and its relatives.
    fn conditional(
        &mut self,
        name: &str,
        value: Option<String>,
        is_set: bool,
        modifier: char,
        lack: &str,
    ) -> Result<String, String> {
        let word = self.argument('}')?;
        match modifier {
            '-' if is_set => Ok(value.unwrap_or_default()),
            '-' => Ok(word),
            '+' if is_set => Ok(word),
            '+' => Ok(String::new()),
            '?' if is_set => Ok(value.unwrap_or_default()),
            '?' if word.is_empty() => Err(format!("{name}: is not allowed to be {lack}")),
            '?' => Err(format!("{name}: {word}")),
            other => Err(format!("unsupported modifier ({other}) in substitution")),
        }
    }

    /// Reads the word of a modifier with its own variables, and the letter after it.
    fn argument(&mut self, stop: char) -> Result<String, String> {
        if self.depth == MAX_DEPTH {
            return Err(format!("more than {MAX_DEPTH} nested substitutions"));
        }
        self.depth += 1;
        let outer = (
            std::mem::take(&mut self.text),
            std::mem::take(&mut self.words),
            std::mem::take(&mut self.word),
            std::mem::take(&mut self.is_in_word),
        );
        let done = self.until(Some(stop));
        let read = std::mem::take(&mut self.text);
        (self.text, self.words, self.word, self.is_in_word) = outer;
        self.depth -= 1;
        done?;
        self.letters.next();
        Ok(read)
    }

    /// Reads the pattern of `${name#pattern}` or `${name/pattern/…}`.
    fn pattern(&mut self, stop: char) -> Result<String, String> {
        let outer = std::mem::replace(&mut self.keeps_escapes, true);
        let pattern = self.argument(stop);
        self.keeps_escapes = outer;
        pattern
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lookup(name: &str) -> Option<String> {
        let value = match name {
            "a" => "one",
            "path" => "/usr/lib/libx.tar.gz",
            "empty" => "",
            "two" => "b c",
            _ => return None,
        };
        Some(value.to_owned())
    }

    #[test]
    fn replaces_variables_with_all_modifiers() {
        for (word, expected) in [
            ("$a", "one"),
            ("${a}x$a", "onexone"),
            ("$", "$"),
            ("a$", "a$"),
            ("\\$a", "$a"),
            ("'$a'", "$a"),
            ("\"$a b\"", "one b"),
            ("\"a\\nb\\\"\"", "a\\nb\""),
            ("$nothing", ""),
            ("${nothing:-x}", "x"),
            ("${nothing-x}", "x"),
            ("${empty:-x}", "x"),
            ("${empty-x}", ""),
            ("${a:+x}", "x"),
            ("${empty:+x}", ""),
            ("${empty+x}", "x"),
            ("${nothing:-${a}-${two}}", "one-b c"),
            ("${path#*/}", "usr/lib/libx.tar.gz"),
            ("${path##*/}", "libx.tar.gz"),
            ("${path%.*}", "/usr/lib/libx.tar"),
            ("${path%%.*}", "/usr/lib/libx"),
            ("${path/lib/x}", "/usr/x/libx.tar.gz"),
            ("${path//lib/x}", "/usr/x/xx.tar.gz"),
            ("${path//\\//-}", "-usr-lib-libx.tar.gz"),
            ("${a:?why}", "one"),
            ("a b", "a b"),
        ] {
            assert_eq!(
                expand(word, '\\', &lookup).as_deref(),
                Ok(expected),
                "{word}"
            );
        }
    }

    #[test]
    fn explains_bad_words() {
        for (word, part) in [
            ("'a", "single-quote"),
            ("\"a", "double-quote"),
            ("${a", "missing '}'"),
            ("${}", "bad substitution"),
            ("${a!}", "unsupported modifier (!)"),
            ("${nothing:?no name}", "nothing: no name"),
            ("${nothing?}", "nothing: is not allowed to be unset"),
            ("${a:-b", "looking for matching }"),
        ] {
            let error = expand(word, '\\', &lookup).unwrap_err();
            assert!(error.contains(part), "{word}: {error}");
        }
        let nested = format!("{}x{}", "${n:-".repeat(100), "}".repeat(100));
        assert!(
            expand(&nested, '\\', &lookup)
                .unwrap_err()
                .contains("nested")
        );
    }

    #[test]
    fn splits_values_but_not_quoted_ones() {
        assert_eq!(
            expand_all("x $two \"$two\" ''", '\\', &lookup).unwrap(),
            ["x", "b", "c", "b c", ""]
        );
        assert_eq!(
            split("a='b c' d\\ e \"f g\"", '\\'),
            ["a='b c'", "d\\ e", "\"f g\""]
        );
    }

    #[test]
    fn heredocs_keep_quotes_but_no_escapes() {
        let text = "'$a' \"\\$a\" \\n \\\\\n";
        assert_eq!(expand_text(text, &lookup).unwrap(), "'one' \"$a\" n \\\n");
    }

    #[test]
    fn limits_the_length_of_values() {
        let long = |_: &str| Some("x".repeat(MAX_WORD / 2));
        assert!(expand("$a$a", '\\', &long).is_ok());
        assert!(
            expand("$a$a$a", '\\', &long)
                .unwrap_err()
                .contains("longer")
        );
    }
}
