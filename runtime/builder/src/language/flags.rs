//! Flags of an instruction: `--name=value` before its arguments.
//!
//! Owns: taking them off, their types, and BuildKit's errors for unknown and repeated ones.

use super::lines::is_blank;

/// Flags of one instruction that were not read yet.
#[derive(Debug, Default)]
pub(super) struct Flags {
    given: Vec<(String, Option<String>)>,
}

impl Flags {
    /// Takes the flags off the beginning of an instruction's arguments.
    pub(super) fn take(arguments: &str, escape: char) -> (Self, &str) {
        let mut given = Vec::new();
        let mut rest = arguments.trim_start_matches(is_blank);
        while rest.starts_with("--") {
            let (word, after) = first_word(rest, escape);
            rest = after.trim_start_matches(is_blank);
            let flag = word.strip_prefix("--").unwrap_or_default();
            // `--` alone ends the flags.
            if flag.is_empty() {
                break;
            }
            given.push(match flag.split_once('=') {
                Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
                None => (flag.to_owned(), None),
            });
        }
        (Self { given }, rest)
    }

    /// Returns all values of a flag that may be repeated.
    pub(super) fn all(&mut self, name: &str) -> Result<Vec<String>, String> {
        let (found, rest) = std::mem::take(&mut self.given)
            .into_iter()
            .partition(|(given, _)| given == name);
        self.given = rest;
        let found: Vec<(String, Option<String>)> = found;
        let values = found
            .into_iter()
            .map(|(_, value)| value.ok_or_else(|| format!("missing a value on flag: {name}")));
        values.collect()
    }

    /// Returns the value of a flag; empty if it is not given.
    pub(super) fn text(&mut self, name: &str) -> Result<String, String> {
        let mut values = self.all(name)?;
        if values.len() > 1 {
            return Err(format!("duplicate flag specified: {name}"));
        }
        Ok(values.pop().unwrap_or_default())
    }

    /// Returns a switch, with or without a value.
    pub(super) fn switch(&mut self, name: &str) -> Result<Option<bool>, String> {
        let of_this_name = self.given.iter_mut().filter(|(given, _)| given == name);
        for (_, value) in of_this_name {
            value.get_or_insert_with(|| "true".to_owned());
        }
        match self.text(name)?.to_ascii_lowercase().as_str() {
            "" => Ok(None),
            "true" => Ok(Some(true)),
            "false" => Ok(Some(false)),
            other => Err(format!(
                "expecting boolean value for flag {name}, not: {other}"
            )),
        }
    }

    /// Refuses the flags that nothing has read.
    pub(super) fn finish(self) -> Result<(), String> {
        match self.given.first() {
            Some((name, _)) => Err(format!("unknown flag: {name}")),
            None => Ok(()),
        }
    }
}

/// Splits off the first word. Quotes and escapes join blanks to it and are removed.
fn first_word(text: &str, escape: char) -> (String, &str) {
    let mut word = String::new();
    let mut quote = None;
    let mut letters = text.char_indices();
    while let Some((position, letter)) = letters.next() {
        match quote {
            None if is_blank(letter) => {
                return (word, text.get(position..).unwrap_or_default());
            }
            None if matches!(letter, '"' | '\'') => quote = Some(letter),
            Some(open) if letter == open => quote = None,
            _ if letter == escape => word.extend(letters.next().map(|(_, next)| next)),
            _ => word.push(letter),
        }
    }
    (word, "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn takes_flags_before_arguments() {
        let text = " --from=a --link  --exclude='x y' --exclude=z a --b";
        let (mut flags, rest) = Flags::take(text, '\\');
        assert_eq!(rest, "a --b");
        assert_eq!(flags.text("from").unwrap(), "a");
        assert_eq!(flags.switch("link"), Ok(Some(true)));
        assert_eq!(flags.all("exclude").unwrap(), ["x y", "z"]);
        assert_eq!(flags.text("chown").unwrap(), "");
        assert_eq!(flags.finish(), Ok(()));
    }

    #[test]
    fn explains_bad_flags() {
        let flags = |text| Flags::take(text, '\\').0;
        assert_eq!(flags("--x=1").finish(), Err("unknown flag: x".into()));
        assert!(
            flags("--x=1 --x=2")
                .text("x")
                .unwrap_err()
                .contains("duplicate")
        );
        assert!(
            flags("--x")
                .text("x")
                .unwrap_err()
                .contains("missing a value")
        );
        assert!(flags("--x=y").switch("x").unwrap_err().contains("boolean"));
        assert_eq!(Flags::take("-- --x", '\\').1, "--x");
    }
}
