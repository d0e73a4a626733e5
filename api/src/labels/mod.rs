//! The `wsw.*` labels: settings that Docker's API has no field for.
//!
//! Owns: the one table of labels (`table.rs`), and the checks that follow from it. Rules between labels,
//! and the syntax of a [`Type::Text`], are with the code that reads the label.
//! Invariant: reading a value never fails, because earlier versions stored any. One that is not valid
//! counts as unset.

mod table;
mod wasm;

pub use table::*;
pub use wasm::{ShimGroup, WasmLabels, parse, swarm_store, volumes};

use crate::error::{Error, Result};
use crate::feature::Feature;
use crate::shim::Ranges;
use crate::values;
use std::collections::BTreeMap;

pub type Labels = BTreeMap<String, String>;

pub const PREFIX: &str = "wsw.";
/// Prefix of the labels of volumes. A change of them replaces no task.
pub const VOLUME_PREFIX: &str = "wsw.volume.";
/// Prefix of the labels of routes.
pub const HTTP_PREFIX: &str = "wsw.http.";

/// Declaration of one label.
#[derive(Debug)]
pub struct Label {
    pub id: Id,
    /// The whole name, or its beginning if there is a `suffix`.
    pub name: &'static str,
    /// What the rest of the name stands for.
    pub suffix: &'static str,
    pub group: Group,
    pub kind: Type,
    /// For the help.
    pub default: &'static str,
    /// What all managers need before a service can have the label, and a node for its tasks. Scaling, routes
    /// and volumes require their features where they take effect.
    pub feature: Option<Feature>,
    pub compose: ComposeKey,
    pub help: &'static str,
}

/// Labels that have the same place, and are checked together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Group {
    /// Of a service: scaling, schedules and the order of start.
    Automation,
    /// Of a service: stages, errors and new images.
    Delivery,
    /// Of a service. The name of a route may stand before the last part.
    Route,
    /// Of a service: addresses, placement and stopping.
    Service,
    /// Of a service, and some also of the swarm or a node.
    Outage,
    /// Of a mount, its service or the swarm.
    Volume,
    /// Of the containers of a service: options of `docker run`.
    Host,
    /// Of any task of a service.
    Task,
    /// Of a task or a standalone container.
    Wasm,
    /// Of a node, a network or the swarm.
    Other,
}

/// Values that a label can have.
#[derive(Debug, Clone, Copy)]
pub enum Type {
    Boolean,
    /// With its lowest and highest value.
    Number(u64, u64),
    /// Above zero.
    Duration,
    /// Above zero.
    Size,
    Choice(&'static [&'static str]),
    /// At least one IP address or network.
    Addresses,
    /// A syntax that the label's reader checks, with its description.
    Text(&'static str),
}

/// The key of a Compose service that `wsw deploy` turns into a label.
#[derive(Debug, Clone, Copy)]
pub enum ComposeKey {
    None,
    /// The label has the key's value.
    Copied(&'static str),
    /// The client has code for it.
    Translated(&'static str),
}

impl Label {
    const fn new(
        (id, name): (Id, &'static str),
        group: Group,
        kind: Type,
        help: &'static str,
    ) -> Self {
        Self {
            id,
            name,
            suffix: "",
            group,
            kind,
            default: "",
            feature: None,
            compose: ComposeKey::None,
            help: help.trim_ascii_start(),
        }
    }

    fn has_name(&self, name: &str) -> bool {
        if self.group == Group::Route {
            let setting = name.strip_prefix(HTTP_PREFIX);
            return setting.and_then(|rest| rest.rsplit('.').next())
                == self.name.strip_prefix(HTTP_PREFIX);
        }
        name == self.name || (!self.suffix.is_empty() && name.starts_with(self.name))
    }
}

impl Type {
    /// Describes the valid values.
    pub fn describe(self) -> String {
        match self {
            Self::Boolean => "true or false".into(),
            Self::Number(low, high) => format!("a number from {low} to {high}"),
            Self::Duration => "a duration such as 500ms, 30s, 2m".into(),
            Self::Size => "a size such as 256m".into(),
            Self::Choice([first @ .., last]) if !first.is_empty() => {
                format!("{} or {last}", first.join(", "))
            }
            Self::Choice(only) => only.concat(),
            Self::Addresses => "addresses or networks, such as 10.0.0.0/8,192.0.2.7".into(),
            Self::Text(description) => description.into(),
        }
    }

    fn accepts(self, value: &str) -> bool {
        match self {
            Self::Boolean => values::boolean(value).is_some(),
            Self::Number(low, high) => value.parse().is_ok_and(|n| (low..=high).contains(&n)),
            Self::Duration => values::duration(value).is_some_and(|nanos| nanos > 0),
            Self::Size => values::size(value).is_some_and(|bytes| bytes > 0),
            Self::Choice(choices) => choices.contains(&value),
            Self::Addresses => Ranges::parse(value).is_some_and(|ranges| !ranges.is_empty()),
            Self::Text(_) => true,
        }
    }
}

pub fn find(name: &str) -> Option<&'static Label> {
    let own = name.starts_with(PREFIX).then_some(ALL)?;
    own.iter().find(|label| label.has_name(name))
}

pub fn group(name: &str) -> Option<Group> {
    find(name).map(|label| label.group)
}

/// True for the labels that wsw reads from a service, and not from its containers.
pub fn is_of_service(name: &str) -> bool {
    name.starts_with(VOLUME_PREFIX)
        || name.starts_with(HTTP_PREFIX)
        || matches!(
            group(name),
            Some(Group::Automation | Group::Delivery | Group::Service | Group::Outage)
        )
}

/// Returns the newest feature that the labels of these groups need.
pub fn feature(labels: &Labels, groups: &[Group]) -> Option<Feature> {
    let known = labels.keys().filter_map(|name| find(name));
    let own = known.filter(|label| groups.contains(&label.group));
    own.filter_map(|label| label.feature)
        .max_by_key(|feature| feature.level())
}

/// True if a value needs [`Feature::Spellings`]. Version 0.3.0 reads only `true`, `false`, and whole numbers
/// with one of a few units.
pub fn has_new_spelling(labels: &Labels) -> bool {
    labels.iter().any(|(name, value)| {
        let value = value.as_str();
        let unit = value.trim_start_matches(|c: char| c.is_ascii_digit());
        match find(name).map(|label| label.kind) {
            Some(Type::Boolean) => !matches!(value, "true" | "false"),
            Some(Type::Duration) => !matches!(unit, "ms" | "s" | "m" | "h"),
            Some(kind) if matches!(kind, Type::Size) || (name == MEMORY_SWAP && value != "-1") => {
                let unit = unit.to_ascii_lowercase();
                let prefix = unit.strip_suffix("ib").or(unit.strip_suffix('b'));
                !matches!(prefix.unwrap_or(&unit), "" | "k" | "m" | "g")
            }
            _ => false,
        }
    })
}

/// Checks the values of one group's labels against their types.
pub fn check(labels: &Labels, of: Group) -> Result<()> {
    let mut own = labels.iter().filter(|(name, _)| group(name) == Some(of));
    own.try_for_each(|(name, value)| check_value(name, value))
}

/// Checks one value against the type of its label.
pub fn check_value(name: &str, value: &str) -> Result<()> {
    match find(name) {
        Some(label) if !label.kind.accepts(value) => Err(invalid(name, value)),
        _ => Ok(()),
    }
}

/// Returns the error for a value that is not valid, which says what is.
pub fn invalid(name: &str, value: &str) -> Error {
    let wanted = find(name).map_or_else(String::new, |label| label.kind.describe());
    refused(name, format!("{value:?} is not valid; use {wanted}"))
}

/// Returns an error that names a label.
pub fn refused(name: &str, why: impl std::fmt::Display) -> Error {
    Error::invalid(format!("label {name}: {why}"))
}

/// Reads a label with the parser of its syntax.
pub fn read<T>(
    labels: &Labels,
    name: &str,
    parse: impl FnOnce(&str) -> Option<T>,
) -> Result<Option<T>> {
    let value = labels.get(name);
    let parsed = value.map(|value| parse(value).ok_or_else(|| invalid(name, value)));
    parsed.transpose()
}

/// Reads a boolean.
pub fn is_on(labels: &Labels, name: &str) -> bool {
    let valid = labels
        .get(name)
        .filter(|value| check_value(name, value).is_ok());
    valid.and_then(|value| values::boolean(value)) == Some(true)
}

/// Reads a [`Type::Number`].
pub fn number(labels: &Labels, name: &str) -> Option<u32> {
    labels.get(name)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_name_leads_to_its_own_row() {
        for label in ALL {
            let found = find(&format!("{}{}", label.name, label.suffix));
            assert_eq!(found.map(|found| found.help), Some(label.help));
            assert_eq!(label.name.ends_with('.'), !label.suffix.is_empty());
        }
        assert_eq!(find("wsw.http.admin.allow").unwrap().name, HTTP_ALLOW);
        for unknown in ["wsw.http.allow.x", "wsw.cron.x", "wsw.", "route"] {
            assert!(find(unknown).is_none(), "{unknown}");
        }
    }

    #[test]
    fn values_have_the_syntax_of_flags() {
        for (name, value) in [
            (SHM_SIZE, "1.5g"),
            (REQUEST_TIMEOUT, "1m30s"),
            (PRIVILEGED, "1"),
            (LOOPBACK, "True"),
            (MEMORY_SWAP, "1t"),
        ] {
            assert_eq!(check_value(name, value), Ok(()));
            assert!(has_new_spelling(&only(name, value)), "{name}");
        }
    }

    #[test]
    fn released_spellings_need_no_new_version() {
        for (name, value) in [
            (SHM_SIZE, "256MiB"),
            (REQUEST_TIMEOUT, "90s"),
            (PRIVILEGED, "false"),
            (MEMORY_SWAP, "-1"),
        ] {
            assert!(!has_new_spelling(&only(name, value)), "{name}");
        }
    }

    #[test]
    fn stored_invalid_booleans_stay_off() {
        for name in [STOPPED, COMPOSE, REBALANCE, CRON_OVERLAP] {
            assert!(is_on(&only(name, "true"), name));
            assert!(!is_on(&only(name, "1"), name));
            assert!(check_value(name, "1").is_err());
        }
    }

    fn only(name: &str, value: &str) -> Labels {
        Labels::from([(name.into(), value.into())])
    }

    #[test]
    fn each_type_refuses_what_it_cannot_read() {
        let typed = ALL.iter().filter(|row| !matches!(row.kind, Type::Text(_)));
        for label in typed {
            let error = check_value(label.name, "-1 x").unwrap_err().message;
            let wanted = label.kind.describe();
            assert!(error.contains(label.name) && error.ends_with(&wanted));
        }
    }
}
