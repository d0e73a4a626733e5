//! Patterns in variables: `${name#*/}`, `${name%.*}`, `${name/old/new}`.
//!
//! Owns: which part of a value matches, shortest or longest.

use super::words::MAX_WORD;
use crate::glob::Glob;

fn compiled(pattern: &str) -> Result<Glob, String> {
    Glob::text(pattern).map_err(|error| format!("{error}: {pattern}"))
}

/// Removes the shortest or longest beginning or end that matches.
pub(super) fn without_part(
    value: &str,
    pattern: &str,
    is_prefix: bool,
    is_greedy: bool,
) -> Result<String, String> {
    let letters: Vec<char> = value.chars().collect();
    let glob = compiled(pattern)?;
    if is_prefix {
        let ends = glob.ends(letters.iter().copied());
        let end = if is_greedy { ends.last() } else { ends.first() };
        return Ok(letters.iter().skip(end.copied().unwrap_or(0)).collect());
    }
    let matches = |start: &usize| {
        let rest = letters.iter().skip(*start).copied();
        glob.ends(rest).last() == Some(&(letters.len() - start))
    };
    let mut starts = 0..=letters.len();
    let start = if is_greedy {
        starts.find(matches)
    } else {
        starts.rev().find(matches)
    };
    Ok(letters
        .iter()
        .take(start.unwrap_or(letters.len()))
        .collect())
}

/// Replaces the longest match, or all of them.
pub(super) fn replaced(
    value: &str,
    pattern: &str,
    with: &str,
    is_all: bool,
) -> Result<String, String> {
    let letters: Vec<char> = value.chars().collect();
    let glob = compiled(pattern)?;
    let (mut result, mut start, mut is_done) = (String::new(), 0, false);
    while start < letters.len() {
        let rest = letters.iter().skip(start).copied();
        let length = if is_done {
            0
        } else {
            glob.ends(rest).last().copied().unwrap_or(0)
        };
        if length == 0 {
            result.extend(letters.get(start));
            start += 1;
            continue;
        }
        result.push_str(with);
        if result.len() > MAX_WORD {
            return Err(format!("a word is longer than {MAX_WORD} bytes"));
        }
        start += length;
        is_done = !is_all;
    }
    Ok(result)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removes_shortest_or_longest_part() {
        let cut = |pattern, is_prefix, is_greedy| {
            without_part("a.b.c", pattern, is_prefix, is_greedy).unwrap()
        };
        assert_eq!(
            (cut("*.", true, false), cut("*.", true, true)),
            ("b.c".into(), "c".into())
        );
        assert_eq!(
            (cut(".*", false, false), cut(".*", false, true)),
            ("a.b".into(), "a".into())
        );
        assert_eq!(cut("x", true, true), "a.b.c");
    }

    #[test]
    fn replaces_first_or_all_matches() {
        assert_eq!(replaced("aXbXc", "X", "--", false).unwrap(), "a--bXc");
        assert_eq!(replaced("aXbXc", "X", "", true).unwrap(), "abc");
        assert_eq!(replaced("abc", "*", "x", true).unwrap(), "x");
    }
}
