//! Exempts the bridges from other firewalls that refuse forwarded packets by default.
//!
//! A packet has to pass every table, so the exemption accepts all traffic of the bridges and leaves
//! the filtering to [`super::rules`]. Rules that simple keep a table readable for iptables-nft.
//! Owns: the chain `wsw-<id>` in such tables and the jumps to it; the bridges' zone in firewalld.
//! Invariant: nothing is written while all is in place, because each write causes another check.

use super::listing::{JumpPosition, Jumps, Table};
use super::{Family, first_line, iptables, is_installed, run, watch};
use crate::kernel::program;
use wsw_api::problem::Warning;

const FIREWALLD: &str = "firewalld";
/// Stops all traffic during a reload of firewalld, and in its panic mode.
const FIREWALLD_PANIC: &str = "firewalld_policy_drop";

#[derive(Debug)]
pub(super) struct Foreign {
    chain: String,
    interfaces: Vec<String>,
}

/// Returns true if iptables-legacy has a filter table.
pub(super) fn has_legacy(family: Family) -> bool {
    let file = format!(
        "/proc/thread-self/net/{}_tables_names",
        family.choose("ip", "ip6")
    );
    std::fs::read_to_string(file).is_ok_and(|names| names.contains("filter"))
}

impl Foreign {
    pub fn new(id: &str) -> Self {
        Self {
            chain: format!("wsw-{id}"),
            interfaces: Vec::new(),
        }
    }

    /// The bridges of the last call of [`Self::exempt`].
    pub fn interfaces(&self) -> &[String] {
        &self.interfaces
    }

    /// Exempts these bridges and no others. The error names a firewall that may block them.
    pub fn exempt(&mut self, interfaces: Vec<String>) -> Result<(), Warning> {
        let mut removed = std::mem::replace(&mut self.interfaces, interfaces);
        removed.retain(|interface| !self.interfaces.contains(interface));
        let has_nft = is_installed("nft");
        let mut results = Vec::new();
        for ((family, name), forwards) in watch::tables().unwrap_or_default() {
            if !forwards || name.starts_with("wsw_") || name == FIREWALLD_PANIC {
                continue;
            }
            let table = format!("{family} {name}");
            let result = match (family, name.as_str()) {
                ("ip", "filter") if !has_nft => self.in_iptables("iptables"),
                ("ip6", "filter") if !has_nft => self.in_iptables("ip6tables"),
                (_, "mangle" | "security") if !has_nft => Ok(()),
                (_, FIREWALLD) => self.in_firewalld(&table, &removed),
                _ => list(&table)
                    .and_then(|listed| self.in_nftables(&table, &listed, &self.interfaces)),
            };
            results.push((format!("table {table}"), result));
        }
        for family in Family::ALL.into_iter().filter(|family| has_legacy(*family)) {
            let plain = iptables::program(family);
            let legacy = format!("{plain}-legacy");
            let result = self.in_iptables(if is_installed(&legacy) {
                &legacy
            } else {
                plain
            });
            results.push((legacy, result));
        }
        results.retain(|_| !self.interfaces.is_empty());
        results.into_iter().try_for_each(|(firewall, result)| {
            result.map_err(|error| {
                Warning::new(
                    format!(
                        "cannot exempt them from the host's firewall ({firewall}): {}",
                        first_line(&error)
                    ),
                    format!(
                        "allow forwarding from and to {} there",
                        self.interfaces.join(", ")
                    ),
                )
            })
        })
    }

    /// Returns the jumps and whether the chain is needed; none if it has these rules and all is in place.
    fn plan<'a>(&self, table: &'a Table, rules: &[String]) -> Option<(Vec<Jumps<'a>>, bool)> {
        let jumps = table.jumps(&self.chain, !rules.is_empty());
        let is_needed = jumps.iter().any(|jumps| jumps.wanted.is_some());
        let is_right = table.0.get(&self.chain).map_or(!is_needed, |chain| {
            is_needed && chain.rules.iter().map(|rule| &rule.text).eq(rules)
        });
        let is_in_place = is_right && jumps.iter().all(|jumps| jumps.is_in_place);
        (!is_in_place).then_some((jumps, is_needed))
    }

    fn in_nftables(
        &self,
        table: &str,
        listed: &Table,
        interfaces: &[String],
    ) -> Result<(), String> {
        let rules = |interface| {
            ["iifname", "oifname"].map(|key| format!("{key} \"{interface}\" counter accept"))
        };
        let rules: Vec<String> = interfaces.iter().flat_map(rules).collect();
        let Some((jumps, is_needed)) = self.plan(listed, &rules) else {
            return Ok(());
        };
        let chain = &self.chain;
        // After a reload a handle may name a rule of the host. The own chain is gone then, so that
        // flushing it fails the whole transaction.
        let first = if listed.0.contains_key(chain) {
            "flush"
        } else {
            "add"
        };
        let mut lines = vec![format!("{first} chain {table} {chain}")];
        for Jumps {
            base,
            present,
            wanted,
            ..
        } in jumps
        {
            lines.extend(
                present
                    .iter()
                    .map(|handle| format!("delete rule {table} {base} handle {handle}")),
            );
            lines.extend(wanted.map(|jump_position| match jump_position {
                JumpPosition::Before(handle) => {
                    format!("insert rule {table} {base} position {handle} counter jump {chain}")
                }
                JumpPosition::End => format!("add rule {table} {base} counter jump {chain}"),
            }));
        }
        if is_needed {
            lines.extend(
                rules
                    .iter()
                    .map(|rule| format!("add rule {table} {chain} {rule}")),
            );
        } else {
            lines.push(format!("delete chain {table} {chain}"));
        }
        program::nft(&(lines.join("\n") + "\n"))
    }

    fn in_iptables(&self, program: &str) -> Result<(), String> {
        let listed = Table::of_iptables(&run(program, &["-w", "-S"], None)?);
        let rules = |interface| ["-i", "-o"].map(|flag| format!("{flag} {interface} -j ACCEPT"));
        let mut rules: Vec<String> = self.interfaces.iter().flat_map(rules).collect();
        // Without nft the own filter is in this table, where an accepted packet would skip it.
        let filter = format!("{}-rules", self.chain);
        match listed.0.get(&filter) {
            Some(chain) if chain.rules.is_empty() => rules.clear(),
            Some(_) => rules.insert(0, format!("-j {filter}")),
            None => {}
        }
        let Some((jumps, is_needed)) = self.plan(&listed, &rules) else {
            return Ok(());
        };
        let chain = &self.chain;
        let mut lines = vec![format!(":{chain} - [0:0]")];
        for Jumps {
            base,
            present,
            wanted,
            ..
        } in jumps
        {
            lines.extend(present.iter().map(|_| format!("-D {base} -j {chain}")));
            lines.extend(wanted.map(|jump_position| match jump_position {
                JumpPosition::Before(position) => {
                    let deleted = present.iter().filter(|own| **own < position).count();
                    format!("-I {base} {} -j {chain}", position - deleted as u64)
                }
                JumpPosition::End => format!("-A {base} -j {chain}"),
            }));
        }
        if is_needed {
            lines.extend(rules.iter().map(|rule| format!("-A {chain} {rule}")));
        } else {
            lines.push(format!("-X {chain}"));
        }
        iptables::restore(program, "filter", &lines)
    }

    /// Adds the bridges that are in no zone to `trusted`. Until firewalld answers they are exempted
    /// as in other tables, which it forbids from version 2.2 on.
    fn in_firewalld(&self, table: &str, removed: &[String]) -> Result<(), String> {
        let _ = change_zone("remove", removed);
        let listed = list(table)?;
        let chains = listed.0.iter().filter(|(name, _)| **name != self.chain);
        let rules = chains.flat_map(|(_, chain)| &chain.rules);
        let mut unzoned = self.interfaces.clone();
        unzoned.retain(|interface| {
            let quoted = format!("\"{interface}\"");
            !rules.clone().any(|rule| rule.text.contains(&quoted))
        });
        let exempted = self.in_nftables(table, &listed, &unzoned);
        exempted.or(change_zone("add", &unzoned))
    }
}

fn list(table: &str) -> Result<Table, String> {
    // nft names the extensions of iptables that it cannot load on standard error, within their rules.
    let command = r#"text=$(nft --handle --stateless --terse list table "$0" 2>&1) && printf '%s\n' "$text" || { printf '%s\n' "$text" >&2; exit 1; }"#;
    let listing = run("sh", &["-c", command, table], None)?;
    Ok(Table::of_nft(&listing))
}

fn change_zone(action: &str, interfaces: &[String]) -> Result<(), String> {
    if interfaces.is_empty() {
        return Ok(());
    }
    let flags: Vec<String> = interfaces
        .iter()
        .map(|interface| format!("--{action}-interface={interface}"))
        .collect();
    let mut words = vec!["--zone=trusted"];
    words.extend(flags.iter().map(String::as_str));
    run("firewall-cmd", &words, None).map(drop)
}
