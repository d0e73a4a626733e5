//! `--chmod`: `755`, `u=rwX,go=rX`.

/// Change of a file's permissions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Chmod {
    Fixed(u32),
    Symbolic(Vec<Clause>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Clause {
    /// Bits of the users that it concerns.
    users: u32,
    operation: char,
    permissions: u32,
    /// `X`: execution for directories, and for files that someone may execute.
    has_conditional: bool,
    /// `g=u`: position of the three bits that are copied.
    copied: Option<u32>,
}

impl Chmod {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let bad = || {
            format!(
                "invalid chmod parameter: '{text}'. it should be octal string and between 0 and 07777"
            )
        };
        if text.starts_with(|first: char| first.is_ascii_digit()) {
            let mode = u32::from_str_radix(text, 8).ok();
            return mode
                .filter(|mode| *mode <= 0o7777)
                .map(Self::Fixed)
                .ok_or_else(bad);
        }
        let clauses = text.split(',').map(clauses).collect::<Option<Vec<_>>>();
        Ok(Self::Symbolic(clauses.ok_or_else(bad)?.concat()))
    }

    /// Returns the new permissions of a file that has these.
    pub(crate) fn apply(&self, mode: u32, is_directory: bool) -> u32 {
        let clauses = match self {
            Self::Fixed(mode) => return *mode,
            Self::Symbolic(clauses) => clauses,
        };
        clauses.iter().fold(mode & 0o7777, |mode, clause| {
            let executes = clause.has_conditional && (is_directory || mode & 0o111 != 0);
            let wanted = clause.permissions | if executes { 0o111 } else { 0 };
            let copied = clause.copied.map_or(0, |at| ((mode >> at) & 0o7) * 0o111);
            let wanted = (wanted | copied) & clause.users;
            match clause.operation {
                '+' => mode | wanted,
                '-' => mode & !wanted,
                _ => (mode & !(clause.users & 0o6777)) | wanted,
            }
        })
    }
}

/// Parses the operations for one set of users: `u+x-w`.
fn clauses(text: &str) -> Option<Vec<Clause>> {
    let position = text.find(['+', '-', '='])?;
    let (users, rest) = text.split_at_checked(position)?;
    let mut bits = 0;
    for user in users.chars() {
        bits |= match user {
            'u' => 0o4700,
            'g' => 0o2070,
            'o' => 0o1007,
            'a' => 0o7777,
            _ => return None,
        };
    }
    let mut clauses = Vec::new();
    for letter in rest.chars() {
        if matches!(letter, '+' | '-' | '=') {
            clauses.push(Clause {
                users: if users.is_empty() { 0o7777 } else { bits },
                operation: letter,
                permissions: 0,
                has_conditional: false,
                copied: None,
            });
            continue;
        }
        let clause = clauses.last_mut()?;
        match letter {
            'r' => clause.permissions |= 0o444,
            'w' => clause.permissions |= 0o222,
            'x' => clause.permissions |= 0o111,
            's' => clause.permissions |= 0o6000,
            't' => clause.permissions |= 0o1000,
            'X' => clause.has_conditional = true,
            'u' => clause.copied = Some(6),
            'g' => clause.copied = Some(3),
            'o' => clause.copied = Some(0),
            _ => return None,
        }
    }
    Some(clauses)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_permissions_like_chmod() {
        for (text, mode, is_directory, expected) in [
            ("755", 0o600, false, 0o755),
            ("0644", 0o755, true, 0o644),
            ("u+x", 0o644, false, 0o744),
            ("go-rwx", 0o755, false, 0o700),
            ("a=r,u+w", 0o777, false, 0o644),
            ("+X", 0o644, false, 0o644),
            ("+X", 0o644, true, 0o755),
            ("u+s", 0o755, false, 0o4755),
        ] {
            let chmod = Chmod::parse(text).unwrap();
            assert_eq!(chmod.apply(mode, is_directory), expected, "{text}");
        }
        for bad in ["", "9", "77777", "z+x", "u", "u+q"] {
            assert!(Chmod::parse(bad).is_err(), "{bad}");
        }
    }
}
