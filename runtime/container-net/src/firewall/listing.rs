//! Reads another firewall's table as nft or iptables lists it, and finds the position for an exemption.
//!
//! The position is just before the firewall's default: its policy, or the first rule that refuses all
//! new connections. Rules about particular addresses, ports or interfaces keep their effect. Pure.

use std::collections::{BTreeMap, BTreeSet};

/// Words before a verdict that do not narrow a rule to particular traffic.
const GENERAL: [&str; 18] = [
    "counter",
    "name",
    "ct",
    "state",
    "meta",
    "l4proto",
    "ip",
    "protocol",
    "tcp",
    "udp",
    "nfproto",
    "ipv4",
    "-m",
    "-p",
    "comment",
    "conntrack",
    "--state",
    "--ctstate",
];
/// How nft shows extensions of iptables that it cannot translate, depending on its version.
const EXTENSIONS: [(&str, &str); 7] = [
    (" not found\n", " "),
    ("XT target REJECT", "reject"),
    ("xt target \"REJECT\"", "reject"),
    ("# xt_REJECT", "reject"),
    ("XT match comment", ""),
    ("xt match \"comment\"", ""),
    ("# xt_comment", ""),
];
/// ufw logs all packets that reach this chain as blocked.
const UFW_LOG: &str = "-after-logging-forward";

#[derive(Debug, Default)]
pub(super) struct Table(pub BTreeMap<String, Chain>);

#[derive(Debug, Default)]
pub(super) struct Chain {
    is_forward: bool,
    has_drop_policy: bool,
    pub rules: Vec<Rule>,
}

#[derive(Debug)]
pub(super) struct Rule {
    pub text: String,
    /// Handle in nftables, position in iptables.
    pub number: u64,
    /// Verdict or chain for all new connections; none if the rule is about particular ones.
    target: Option<String>,
}

/// Change of the jumps from a base chain to the chain of exemptions.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Jumps<'a> {
    pub base: &'a str,
    /// Numbers of the present ones.
    pub present: Vec<u64>,
    pub wanted: Option<JumpPosition>,
    pub is_in_place: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum JumpPosition {
    Before(u64),
    End,
}

impl Rule {
    fn new(text: &str, number: u64) -> Self {
        Self {
            text: text.trim().to_owned(),
            number,
            target: target(text),
        }
    }
}

fn target(rule: &str) -> Option<String> {
    let unquoted = rule.split('"').step_by(2).collect::<Vec<_>>().join("\"");
    let mut words = unquoted.split_whitespace();
    let mut is_logging = false;
    loop {
        match words.next()? {
            "drop" | "reject" => return Some("DROP".into()),
            "jump" | "goto" | "-j" | "-g" => return words.next().map(str::to_owned),
            "log" => is_logging = true,
            "--comment" => _ = words.next(),
            word if is_logging || word == "\"" || GENERAL.contains(&word) => {}
            word if word
                .split(',')
                .any(|state| state.eq_ignore_ascii_case("new")) => {}
            _ => return None,
        }
    }
}

impl Table {
    /// Reads the output of `nft --handle --stateless list table`.
    pub fn of_nft(listing: &str) -> Self {
        let listing = EXTENSIONS
            .iter()
            .fold(listing.to_owned(), |text, (from, to)| {
                text.replace(from, to)
            });
        let mut table = Self::default();
        let mut lines = listing.lines();
        while let Some(header) = lines.find_map(|line| line.strip_prefix("\tchain ")) {
            let name = header.split(' ').next().unwrap_or_default();
            let chain = table.0.entry(name.to_owned()).or_default();
            for line in lines.by_ref().take_while(|line| *line != "\t}") {
                if line.starts_with("\t\ttype filter hook forward ") {
                    chain.is_forward = true;
                    chain.has_drop_policy = line.contains("policy drop");
                } else if let Some((text, handle)) = line.rsplit_once("# handle ")
                    && let Ok(handle) = handle.parse()
                {
                    chain.rules.push(Rule::new(text, handle));
                }
            }
        }
        table
    }

    /// Reads the output of `iptables -S`.
    pub fn of_iptables(listing: &str) -> Self {
        let mut table = Self::default();
        for (command, rest) in listing.lines().filter_map(|line| line.split_once(' ')) {
            let (name, text) = rest.split_once(' ').unwrap_or((rest, ""));
            let chain = table.0.entry(name.to_owned()).or_default();
            chain.is_forward = name == "FORWARD";
            match command {
                "-P" => chain.has_drop_policy = text == "DROP",
                "-A" => chain
                    .rules
                    .push(Rule::new(text, chain.rules.len() as u64 + 1)),
                _ => {}
            }
        }
        table
    }

    /// Returns true if the rule refuses all new connections, itself or through other chains.
    fn refuses(&self, rule: &Rule) -> bool {
        let mut seen = BTreeSet::new();
        let mut targets = Vec::from_iter(rule.target.as_deref());
        while let Some(target) = targets.pop() {
            if ["DROP", "REJECT"].contains(&target) || target.ends_with(UFW_LOG) {
                return true;
            }
            if let Some(chain) = self.0.get(target).filter(|_| seen.insert(target)) {
                targets.extend(chain.rules.iter().filter_map(|rule| rule.target.as_deref()));
            }
        }
        false
    }

    /// Plans the jumps to the chain `own` from each chain that sees forwarded packets.
    pub fn jumps(&self, own: &str, has_bridges: bool) -> Vec<Jumps<'_>> {
        let is_own = |rule: &&Rule| rule.target.as_deref() == Some(own);
        // Several daemons of a machine share the position.
        let is_exemption = |rule: &&Rule| {
            rule.target
                .as_ref()
                .is_some_and(|chain| chain.starts_with("wsw-"))
        };
        let mut all = Vec::new();
        for (base, chain) in self.0.iter().filter(|(_, chain)| chain.is_forward) {
            let passed: Vec<&Rule> = chain
                .rules
                .iter()
                .take_while(|rule| !self.refuses(rule))
                .collect();
            let refusal = chain
                .rules
                .get(passed.len())
                .map(|rule| JumpPosition::Before(rule.number));
            let wanted = refusal
                .or(chain.has_drop_policy.then_some(JumpPosition::End))
                .filter(|_| has_bridges);
            let present: Vec<u64> = chain
                .rules
                .iter()
                .filter(is_own)
                .map(|rule| rule.number)
                .collect();
            let placed = passed
                .into_iter()
                .rev()
                .take_while(is_exemption)
                .filter(is_own)
                .count();
            let is_in_place = present.len() == placed && placed == usize::from(wanted.is_some());
            all.push(Jumps {
                base,
                present,
                wanted,
                is_in_place,
            });
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::JumpPosition::{Before, End};
    use super::*;
    use wsw_test_support::corrupt::{Mutator, cases};

    fn plan(table: &Table) -> (Option<JumpPosition>, bool) {
        let jumps = table.jumps("wsw-a", true).remove(0);
        (jumps.wanted, jumps.is_in_place)
    }

    #[test]
    fn the_exemption_precedes_the_default_and_follows_other_rules() {
        let mut mutator = Mutator::new(1);
        for (policy, rules, expected) in [
            ("ACCEPT", "-d 10.0.0.1/32 -j DROP", (None, true)),
            ("ACCEPT", "-j wsw-a", (None, false)),
            (
                "DROP",
                "-m state --state INVALID -j DROP",
                (Some(End), false),
            ),
            ("DROP", "-j wsw-a;-j wsw-b", (Some(End), true)),
            ("DROP", "-j wsw-a;-j wsw-a", (Some(End), false)),
            (
                "DROP",
                "-j wsw-a;-p tcp --dport 25 -j DROP",
                (Some(End), false),
            ),
            (
                "ACCEPT",
                "-j loop;-j deny;-j wsw-a",
                (Some(Before(2)), false),
            ),
            (
                "ACCEPT",
                "-j wsw-a;-m comment --comment \"a -j b\" -j REJECT",
                (Some(Before(2)), true),
            ),
        ] {
            let rules = rules.replace(';', "\n-A FORWARD ");
            let listing = format!(
                "-P FORWARD {policy}\n-A loop -j loop\n-A deny -j DROP\n-A FORWARD {rules}"
            );
            assert_eq!(plan(&Table::of_iptables(&listing)), expected, "{rules}");
            for _ in cases(50) {
                Table::of_iptables(&String::from_utf8_lossy(
                    &mutator.mutant(listing.as_bytes()),
                ))
                .jumps("wsw-a", true);
            }
        }
    }

    #[test]
    fn refusals_are_found_in_the_output_of_nft() {
        let mut mutator = Mutator::new(1);
        for (rule, refuses) in [
            ("counter XT target REJECT not found\n", true),
            ("xt match \"comment\" counter xt target \"REJECT\"", true),
            (
                "ct state invalid,new log prefix \"no\" level info drop",
                true,
            ),
            ("log prefix \"drop\"", false),
            ("xt match \"set\" counter drop", false),
            ("iifname \"eth0\" reject", false),
        ] {
            let hook = "type filter hook forward priority 0; policy accept;";
            let listing = format!(
                "table ip t {{\n\tchain f {{ # handle 1\n\t\t{hook}\n\t\t{rule} # handle 7\n\t}}\n}}"
            );
            assert_eq!(
                plan(&Table::of_nft(&listing)).0,
                refuses.then_some(Before(7)),
                "{rule}"
            );
            for _ in cases(50) {
                Table::of_nft(&String::from_utf8_lossy(
                    &mutator.mutant(listing.as_bytes()),
                ))
                .jumps("wsw-a", true);
            }
        }
    }
}
