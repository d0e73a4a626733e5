//! Placement constraints: `node.labels.zone==east`.
//!
//! Owns: their syntax (SwarmKit's, with its messages) and evaluation. Comparison ignores case,
//! except in the names of labels.
//! Invariant: an unknown key matches no node.

use std::borrow::Cow;
use std::net::IpAddr;
use wsw_api::architecture::Architecture;
use wsw_api::object::Node;
use wsw_api::spec::NodeRole;

const NODE_LABEL: &str = "node.labels.";
const ENGINE_LABEL: &str = "engine.labels.";

/// Attribute of a node, as constraints and placement preferences name it.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Attribute<'a> {
    Id,
    Hostname,
    Ip,
    Role,
    Os,
    Architecture,
    NodeLabel(&'a str),
    EngineLabel(&'a str),
}

impl<'a> Attribute<'a> {
    pub(crate) fn parse(key: &'a str) -> Option<Self> {
        let label = |prefix: &str| key.get(prefix.len()..).filter(|name| !name.is_empty());
        Some(match key.to_ascii_lowercase().as_str() {
            "node.id" => Self::Id,
            "node.hostname" => Self::Hostname,
            "node.ip" => Self::Ip,
            "node.role" => Self::Role,
            "node.platform.os" => Self::Os,
            "node.platform.arch" => Self::Architecture,
            lower if lower.starts_with(NODE_LABEL) => Self::NodeLabel(label(NODE_LABEL)?),
            lower if lower.starts_with(ENGINE_LABEL) => Self::EngineLabel(label(ENGINE_LABEL)?),
            _ => return None,
        })
    }

    /// Returns the node's value; empty for a label that it does not have.
    pub(crate) fn of(self, node: &Node) -> Cow<'_, str> {
        let about = &node.description;
        Cow::Borrowed(match self {
            Self::Id => return node.id.to_string().into(),
            Self::Hostname => about.hostname.as_str(),
            Self::Ip => &node.status.addr,
            Self::Role if node.role() == NodeRole::Manager => "manager",
            Self::Role => "worker",
            Self::Os => &about.platform.os,
            Self::Architecture => &about.platform.architecture,
            Self::NodeLabel(name) => node
                .spec
                .annotations
                .labels
                .get(name)
                .map_or("", String::as_str),
            Self::EngineLabel(name) => about.engine_labels.get(name).map_or("", String::as_str),
        })
    }
}

/// One parsed constraint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Constraint {
    key: String,
    equal: bool,
    value: String,
}

impl std::fmt::Display for Constraint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let operator = if self.equal { "==" } else { "!=" };
        write!(f, "{}{operator}{}", self.key, self.value)
    }
}

impl Constraint {
    /// Parses one expression; the error is for the user.
    pub fn parse(text: &str) -> Result<Self, String> {
        let found = [("==", true), ("!=", false)]
            .into_iter()
            .find_map(|(operator, equal)| Some((text.split_once(operator)?, equal)));
        let Some(((key, value), equal)) = found else {
            return Err("constraint expected one operator from ==, !=".to_owned());
        };
        let (key, value) = (key.trim(), value.trim());
        if !is_key(key) {
            return Err(format!("key '{key}' is invalid"));
        }
        if value.is_empty() || !value.chars().all(is_value) {
            return Err(format!("value '{value}' is invalid"));
        }
        Ok(Self {
            key: key.to_owned(),
            equal,
            value: value.to_owned(),
        })
    }

    /// Parses all expressions of a placement.
    pub fn parse_all(texts: &[String]) -> Result<Vec<Self>, String> {
        texts.iter().map(|text| Self::parse(text)).collect()
    }

    /// True if at most one node can satisfy it.
    pub(crate) fn names_one_node(&self) -> bool {
        let attribute = Attribute::parse(&self.key);
        self.equal && matches!(attribute, Some(Attribute::Id | Attribute::Hostname))
    }

    /// True when the node satisfies it.
    pub fn matches(&self, node: &Node) -> bool {
        match Attribute::parse(&self.key) {
            Some(Attribute::Ip) => self.address(&node.status.addr),
            // Docker's nodes report `x86_64` where its images have `amd64`; constraints use both.
            Some(Attribute::Architecture) => {
                let own = Architecture::parse(&node.description.platform.architecture);
                Architecture::parse(&self.value).is_same(&own) == self.equal
            }
            Some(attribute) => self.same(&attribute.of(node)),
            None => false,
        }
    }

    fn same(&self, actual: &str) -> bool {
        self.value.eq_ignore_ascii_case(actual) == self.equal
    }

    /// Compares with an address or a network in CIDR form; anything else matches nothing.
    fn address(&self, actual: &str) -> bool {
        let actual: Option<IpAddr> = actual.parse().ok();
        if let Ok(wanted) = self.value.parse::<IpAddr>() {
            return (actual == Some(wanted)) == self.equal;
        }
        let Some((network, bits)) = self.value.split_once('/') else {
            return false;
        };
        let (Ok(network), Ok(bits)) = (network.parse::<IpAddr>(), bits.parse::<u8>()) else {
            return false;
        };
        let within = match (network, actual) {
            (IpAddr::V4(network), Some(IpAddr::V4(ip))) if bits <= 32 => {
                u32::MAX.checked_shl(32 - u32::from(bits)).unwrap_or(0)
                    & (u32::from(network) ^ u32::from(ip))
                    == 0
            }
            (IpAddr::V6(network), Some(IpAddr::V6(ip))) if bits <= 128 => {
                u128::MAX.checked_shl(128 - u32::from(bits)).unwrap_or(0)
                    & (u128::from(network) ^ u128::from(ip))
                    == 0
            }
            (IpAddr::V4(_), _) if bits > 32 => return false,
            (IpAddr::V6(_), _) if bits > 128 => return false,
            _ => false,
        };
        within == self.equal
    }
}

fn is_key(key: &str) -> bool {
    let mut chars = key.chars();
    let head = chars
        .next()
        .is_some_and(|c| c.is_ascii_alphabetic() || c == '_');
    let rest = chars.as_str();
    head && !rest.is_empty()
        && rest
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

fn is_value(c: char) -> bool {
    c.is_ascii_alphanumeric() || c.is_ascii_whitespace() || ":-_.*()?+[]\\^$|/".contains(c)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture;
    use std::sync::Arc;

    fn node() -> Node {
        let mut node = fixture::node(1);
        node.spec
            .annotations
            .labels
            .insert("zone".into(), "East".into());
        node.status.addr = "10.1.2.3".into();
        let description = Arc::make_mut(&mut node.description);
        description.hostname = "alpha".into();
        description.engine_labels.insert("gpu".into(), "yes".into());
        node
    }

    #[test]
    fn evaluates_every_key() {
        let id = fixture::node_id(1);
        for (text, want) in [
            (format!("node.id=={id}"), true),
            ("node.hostname==ALPHA".into(), true),
            ("node.hostname != alpha".into(), false),
            ("node.role==worker".into(), true),
            ("node.role==manager".into(), false),
            ("node.platform.os==linux".into(), true),
            ("NODE.platform.arch!=arm64".into(), true),
            ("node.platform.arch==amd64".into(), true),
            ("node.platform.arch==X86_64".into(), true),
            ("node.platform.arch!=x86_64".into(), false),
            ("node.labels.zone==east".into(), true),
            ("node.labels.Zone==east".into(), false),
            ("node.labels.missing!=x".into(), true),
            ("engine.labels.gpu==yes".into(), true),
            ("node.ip==10.1.2.3".into(), true),
            ("node.ip==10.1.0.0/16".into(), true),
            ("node.ip!=10.1.0.0/16".into(), false),
            ("node.ip==10.2.0.0/16".into(), false),
            ("node.ip==0.0.0.0/0".into(), true),
            ("node.ip==fe80".into(), false),
            ("node.ip==::1/128".into(), false),
            ("node.ip!=10.0.0.0/99".into(), false),
            ("unknown.key!=x".into(), false),
            ("node.labels.==x".into(), false),
        ] {
            assert_eq!(
                Constraint::parse(&text).unwrap().matches(&node()),
                want,
                "{text}"
            );
        }
    }

    #[test]
    fn accepts_all_spellings_of_architectures() {
        let spellings = [
            ("x86_64", &["amd64", "x86_64", "X86_64"][..]),
            ("aarch64", &["arm64", "aarch64", "arm64/v8"]),
            (
                "armv7l",
                &["arm", "armhf", "armv7", "armv7l", "arm/v7", "ARMv7l"],
            ),
            ("armv6l", &["arm", "armhf", "armv6l", "arm/v6"]),
            ("s390x", &["s390x"]),
        ];
        for (own, _) in spellings {
            let mut node = node();
            Arc::make_mut(&mut node.description).platform.architecture = own.into();
            for (of, names) in spellings {
                for name in names {
                    let is_arm = own.starts_with("armv") && ["arm", "armhf"].contains(name);
                    let want = of == own || is_arm;
                    let matches = |operator: &str| {
                        let text = format!("node.platform.arch{operator}{name}");
                        Constraint::parse(&text).unwrap().matches(&node)
                    };
                    assert_eq!(matches("=="), want, "{name} on {own}");
                    assert_eq!(matches("!="), !want, "{name} on {own}");
                }
            }
        }
    }

    #[test]
    fn syntax_errors_match_swarm() {
        for (text, want) in [
            (
                "node.role=manager",
                "constraint expected one operator from ==, !=",
            ),
            ("", "constraint expected one operator from ==, !="),
            ("==x", "key '' is invalid"),
            ("9a==x", "key '9a' is invalid"),
            ("node.role==", "value '' is invalid"),
            ("node.role==a>b", "value 'a>b' is invalid"),
        ] {
            assert_eq!(Constraint::parse(text).unwrap_err(), want, "{text}");
        }
    }
}
