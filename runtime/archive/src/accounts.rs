//! The format of `/etc/passwd` and `/etc/group`.
//!
//! Never: opens a file. The tables are those of an image as often as those of the machine.

/// One line: a user or a group. An ID that is missing or no number is none.
#[derive(Debug, Clone, Copy)]
pub struct Account<'a> {
    pub name: &'a str,
    /// ID of the user or group itself.
    pub id: Option<u32>,
    /// Primary group of a user, or members of a group.
    fourth_field: &'a str,
    /// Home directory of a user.
    pub home: &'a str,
}

impl Account<'_> {
    /// Returns the ID of a user's primary group.
    pub fn primary_group(&self) -> Option<u32> {
        parse_id(self.fourth_field)
    }

    /// Returns true if a group lists this user.
    pub fn has_member(&self, user: &str) -> bool {
        !user.is_empty() && self.fourth_field.split(',').any(|member| member == user)
    }
}

/// Returns the accounts of a table in their order.
pub fn parse(table: &str) -> impl Iterator<Item = Account<'_>> {
    table.lines().map(|line| {
        let mut fields = line.trim().split(':');
        let [name, _password, id, fourth_field, _comment, home] =
            std::array::from_fn(|_| fields.next().unwrap_or_default());
        Account {
            name,
            id: parse_id(id),
            fourth_field,
            home,
        }
    })
}

/// Returns the first account of this name.
pub fn find<'a>(table: &'a str, name: &str) -> Option<Account<'a>> {
    parse(table).find(|account| account.name == name)
}

/// Parses a user or group ID. The highest number is none: it means "no change" to the kernel.
pub fn parse_id(text: &str) -> Option<u32> {
    text.parse().ok().filter(|id| *id != u32::MAX)
}
