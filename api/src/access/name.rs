//! Names of the objects that a stack can own or share.

use crate::payload::PayloadKind;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Kind of a named object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Kind {
    /// In a share: a network, secret, config, volume or store.
    Any,
    Service,
    Network,
    Secret,
    Config,
    Volume,
    /// A key-value store of the swarm.
    Store,
    /// A repository of images, by its short name.
    Image,
    /// A DNS name in a network that other stacks use, too.
    Alias,
}

impl Kind {
    const NAMED: [Self; 8] = [
        Self::Service,
        Self::Network,
        Self::Secret,
        Self::Config,
        Self::Volume,
        Self::Store,
        Self::Image,
        Self::Alias,
    ];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Any => "object",
            Self::Service => "service",
            Self::Network => "network",
            Self::Secret => "secret",
            Self::Config => "config",
            Self::Volume => "volume",
            Self::Store => "store",
            Self::Image => "image",
            Self::Alias => "alias",
        }
    }

    /// True if the state has a record of its owner. Other objects carry their stack in a label.
    pub const fn is_recorded(self) -> bool {
        matches!(self, Self::Volume | Self::Store | Self::Image)
    }

    /// Characters that may follow the name of a stack in such a name.
    pub const fn separators(self) -> &'static [char] {
        match self {
            Self::Image | Self::Alias => &['_', '-'],
            _ => &['_'],
        }
    }
}

impl From<PayloadKind> for Kind {
    fn from(kind: PayloadKind) -> Self {
        match kind {
            PayloadKind::Secret => Self::Secret,
            PayloadKind::Config => Self::Config,
        }
    }
}

/// One name, or with a final `*` all names with that beginning.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Name {
    pub kind: Kind,
    pub name: String,
}

impl Name {
    pub fn new(kind: impl Into<Kind>, name: impl Into<String>) -> Self {
        Self {
            kind: kind.into(),
            name: name.into(),
        }
    }

    /// Reads `KIND:NAME`, or a name alone.
    pub fn parse(text: &str) -> Result<Self, String> {
        let name = match text.split_once(':') {
            None => Self::new(Kind::Any, text),
            Some((word, name)) => {
                let kind = Kind::NAMED.into_iter().find(|kind| kind.as_str() == word);
                let kinds = || Kind::NAMED.map(Kind::as_str).join(", ");
                Self::new(
                    kind.ok_or_else(|| format!("the kinds are {}", kinds()))?,
                    name,
                )
            }
        };
        let stem = name.stem();
        let is_wrong = |c: char| c.is_whitespace() || c.is_control() || c == '*';
        if name.name.is_empty() || (name.kind != Kind::Alias && stem.contains(is_wrong)) {
            return Err("use KIND:NAME, with at most one * at its end".into());
        }
        Ok(name)
    }

    pub fn is_pattern(&self) -> bool {
        self.name.ends_with('*')
    }

    /// The name without a final `*`.
    pub fn stem(&self) -> &str {
        self.name.strip_suffix('*').unwrap_or(&self.name)
    }

    /// True if this stands for all names that the other stands for.
    pub fn covers(&self, other: &Self) -> bool {
        let is_of_kind = match self.kind {
            Kind::Any => !matches!(other.kind, Kind::Service | Kind::Image | Kind::Alias),
            kind => kind == other.kind,
        };
        is_of_kind
            && (self.name == other.name
                || (self.is_pattern() && other.name.starts_with(self.stem())))
    }

    pub fn overlaps(&self, other: &Self) -> bool {
        self.covers(other) || other.covers(self)
    }

    /// True if a stack takes it by itself only with its own prefix.
    pub fn needs_prefix(&self) -> bool {
        self.is_pattern() || matches!(self.kind, Kind::Image | Kind::Service)
    }

    /// True if it begins with the name of the stack and a separator. That alone proves no ownership.
    pub fn has_prefix(&self, stack: &str) -> bool {
        let rest = self.stem().strip_prefix(stack);
        // An image `shop-x/app` is that of an account at a registry.
        rest.is_some_and(|rest| rest.starts_with(self.kind.separators()) && !rest.contains('/'))
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            Kind::Any => f.write_str(&self.name),
            kind => write!(f, "{}:{}", kind.as_str(), self.name),
        }
    }
}

/// Record of a name whose object or owner is gone, while its backups, images or caches may still exist.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remains {
    /// The stack that may have the name again. Without one, an administrator decides.
    pub heir: Option<String>,
    /// Index of the log at which it was recorded.
    pub index: u64,
    /// The snapshots without a tag are the heir's: it has deleted the volume that they are of.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_untagged: bool,
}

/// Returns the longest of the stacks that the name begins with: `shop_x` and not `shop` for `shop_x_db`.
pub fn nearest_stack<'a>(
    name: &Name,
    stacks: impl IntoIterator<Item = &'a str>,
) -> Option<&'a str> {
    let fitting = stacks.into_iter().filter(|stack| name.has_prefix(stack));
    fitting.max_by_key(|stack| stack.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> Name {
        Name::parse(text).unwrap()
    }

    #[test]
    fn patterns_cover_names_of_their_kind() {
        assert!(name("volume:shop_*").covers(&name("volume:shop_db.*")));
        assert!(!name("volume:shop_db.*").covers(&name("volume:shop_*")));
        assert!(!name("volume:db").covers(&name("secret:db")));
        assert!(name("db").covers(&name("secret:db")));
        assert!(!name("db").covers(&name("service:db")));
    }

    #[test]
    fn the_longest_stack_is_nearest() {
        let nearest = |text| nearest_stack(&name(text), ["shop", "shop_x"]);
        assert_eq!(nearest("volume:shop_x_db"), Some("shop_x"));
        assert_eq!(nearest("image:shop-web"), Some("shop"));
        for foreign in ["volume:shop-db", "volume:shop*", "image:shop-inc/web"] {
            assert_eq!(nearest(foreign), None, "{foreign}");
        }
    }
}
