//! Files of `htpasswd`: a user and the hash of a password on each line.
//!
//! Never: puts a line of the file into an error text.

use crate::payload::PayloadData;

/// Size limit of a file: a thousand users. Each node gets it once for each route.
const MAX_HTPASSWD: usize = 64 << 10;
/// Highest cost of bcrypt, with which a check takes about a second. Any client can cause one.
const MAX_BCRYPT_COST: u32 = 14;

/// Hash of a password.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Hash<'a> {
    /// The whole text.
    Bcrypt(&'a str),
    /// Apache's variant of md5-crypt.
    Apr1 { salt: &'a str, digest: &'a str },
    /// SHA-1 in Base64.
    Sha1(&'a str),
}

impl<'a> Hash<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        if let Some(digest) = text.strip_prefix("{SHA}") {
            return (digest.len() == 28).then_some(Self::Sha1(digest));
        }
        match text.split('$').collect::<Vec<_>>()[..] {
            ["", "apr1", salt, digest] if salt.len() <= 8 && digest.len() == 22 => {
                Some(Self::Apr1 { salt, digest })
            }
            ["", "2a" | "2b" | "2y", cost, rest] if rest.len() == 53 => {
                let cost: u32 = cost.parse().ok()?;
                (4..=MAX_BCRYPT_COST)
                    .contains(&cost)
                    .then_some(Self::Bcrypt(text))
            }
            _ => None,
        }
    }
}

/// Lines with content, and their numbers.
fn lines(file: &[u8]) -> impl Iterator<Item = (usize, &str)> {
    let text = std::str::from_utf8(file).unwrap_or_default();
    let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim);
    (1..)
        .zip(lines)
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

fn entry(line: &str) -> Option<(&str, Hash<'_>)> {
    // A comment may follow.
    let mut fields = line.split(':');
    Some((fields.next()?, Hash::parse(fields.next()?)?))
}

/// Returns what is wrong with a file.
pub fn check(file: &PayloadData) -> Result<(), String> {
    let file = file.reveal();
    if file.len() > MAX_HTPASSWD {
        return Err(format!("it is larger than {MAX_HTPASSWD} bytes"));
    }
    if std::str::from_utf8(file).is_err() || file.contains(&0) {
        return Err("it is not UTF-8 text".into());
    }
    if let Some((number, _)) = lines(file).find(|(_, line)| entry(line).is_none()) {
        return Err(format!(
            "entry {number} is not USER:HASH with bcrypt up to cost {MAX_BCRYPT_COST}, $apr1$ or {{SHA}}; make it with htpasswd -nB"
        ));
    }
    lines(file).next().map(drop).ok_or("it has no user".into())
}

/// Users of a file with their hashes.
pub fn users(file: &PayloadData) -> impl Iterator<Item = (&str, Hash<'_>)> {
    lines(file.reveal()).filter_map(|(_, line)| entry(line))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ANN: &str = "ann:$apr1$abcdefgh$0123456789012345678901";

    #[test]
    fn reads_files_as_editors_save_them() {
        let file = PayloadData::new(format!("\u{feff}# staff\r\n\r\n{ANN}:Ann\r\n").into());
        assert_eq!(check(&file), Ok(()));
        assert_eq!(users(&file).map(|it| it.0).collect::<Vec<_>>(), ["ann"]);
    }

    #[test]
    fn errors_do_not_quote_the_file() {
        let costly = format!("bob:$2y$31${}", "a".repeat(53));
        for (text, wanted) in [
            (format!("{ANN}\nbob:hunter2"), "entry 2"),
            (costly, "entry 1"),
            ("a\0n\0".into(), "UTF-8"),
            ("# nobody".into(), "no user"),
        ] {
            let error = check(&PayloadData::new(text.into())).unwrap_err();
            assert!(error.contains(wanted) && !error.contains("bob"), "{error}");
        }
    }
}
