//! Options of the macvlan driver. Pure.

use crate::error::{Error, Result};
use crate::network_options::is_interface_name;
use std::collections::BTreeMap;

/// Settings of a macvlan network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Macvlan<'a> {
    /// Interface of the node; none for a network that leads nowhere.
    pub parent: Option<&'a str>,
    pub mode: MacvlanMode,
}

/// Modes with the kernel's numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MacvlanMode {
    Private = 1,
    Vepa = 2,
    Bridge = 4,
    Passthru = 8,
}

impl<'a> Macvlan<'a> {
    /// Reads a network's options. An error names the option.
    pub fn new(options: &'a BTreeMap<String, String>) -> Result<Self> {
        let option = |key: &str| options.get(key).map_or("", String::as_str);
        let mode = match option("macvlan_mode") {
            "" | "bridge" => MacvlanMode::Bridge,
            "private" => MacvlanMode::Private,
            "vepa" => MacvlanMode::Vepa,
            "passthru" => MacvlanMode::Passthru,
            other => {
                return Err(Error::invalid(format!(
                    "macvlan_mode: {other:?} is not valid; use bridge, private, vepa or passthru"
                )));
            }
        };
        let parent = option("parent");
        if parent == "lo" || !(parent.is_empty() || is_interface_name(parent)) {
            return Err(Error::invalid(format!(
                "parent: {parent:?} is not the name of an Ethernet interface"
            )));
        }
        let parent = Some(parent).filter(|parent| !parent.is_empty());
        Ok(Self { parent, mode })
    }

    /// Interface and VLAN id of a parent such as `eth0.10`.
    pub fn vlan(&self) -> Option<(&'a str, u16)> {
        let (trunk, id) = self.parent?.rsplit_once('.')?;
        let id = id.parse().ok().filter(|id| (1..=4_094).contains(id))?;
        Some((trunk, id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_parents_and_modes() {
        for (key, value, expected) in [
            ("parent", "eth0.10", Some(Some(("eth0", 10)))),
            ("parent", "eth0.4095", Some(None)),
            ("parent", "lo", None),
            ("parent", "a\nb", None),
            ("macvlan_mode", "vepa", Some(None)),
            ("macvlan_mode", "source", None),
        ] {
            let options = [(key.to_owned(), value.to_owned())].into();
            let vlan = Macvlan::new(&options).map(|found| found.vlan());
            assert_eq!(vlan.ok(), expected, "{value}");
        }
    }
}
