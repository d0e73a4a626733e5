//! The rules of [`super::rules`] on a node that has iptables but no working nft.
//!
//! Owns: the chains `wsw-<id>-rules` and `wsw-<id>-guests` in the table `filter`, and `wsw-<id>` in `nat`.

use super::forwarding::Guard;
use super::rules::{self, Packets, Rule, Verdict};
use super::{Bridge, Family, run};

pub(super) fn program(family: Family) -> &'static str {
    family.choose("iptables", "ip6tables")
}

/// Changes a table in one transaction. A line `:CHAIN - [0:0]` creates or empties a chain.
pub(super) fn restore(program: &str, table: &str, lines: &[String]) -> Result<(), String> {
    let input = format!("*{table}\n{}\nCOMMIT\n", lines.join("\n"));
    run(
        &format!("{program}-restore"),
        &["-w", "--noflush"],
        Some(&input),
    )
    .map(drop)
}

/// Table, built-in chain and own chain: for forwarded packets, for those of guests, and for NAT.
fn chains(id: &str) -> [(&'static str, &'static str, String); 3] {
    [
        ("filter", "FORWARD", format!("wsw-{id}-rules")),
        ("filter", "OUTPUT", format!("wsw-{id}-guests")),
        ("nat", "POSTROUTING", format!("wsw-{id}")),
    ]
}

fn has_jump(family: Family, table: &str, base: &str, chain: &str) -> bool {
    run(
        program(family),
        &["-w", "-t", table, "-C", base, "-j", chain],
        None,
    )
    .is_ok()
}

fn is_used(family: Family, bridges: &[Bridge]) -> bool {
    bridges.iter().any(|bridge| family.subnet(bridge).is_some())
}

pub(super) fn is_in_place(id: &str, bridges: &[Bridge]) -> bool {
    let mut used = Family::ALL
        .into_iter()
        .filter(|family| is_used(*family, bridges));
    used.all(|family| {
        chains(id)
            .iter()
            .all(|(table, base, chain)| has_jump(family, table, base, chain))
    })
}

/// Replaces the rules; without bridges it removes them.
pub(super) fn replace(
    id: &str,
    bridges: &[Bridge],
    guards: &[Guard],
    guests: Option<u32>,
) -> Result<(), String> {
    for family in Family::ALL {
        let filter = rules::filter(bridges);
        let filter = filter.iter().flat_map(|rule| expand(rule, family));
        let nat = rules::translated(bridges, family).map(|(interface, subnet, source)| {
            let target = source.map_or_else(
                || "MASQUERADE".into(),
                |source| format!("SNAT --to-source {source}"),
            );
            format!("-s {subnet} ! -o {interface} -j {target}")
        });
        let output = guests.into_iter().flat_map(|user| {
            bridges.iter().map(move |Bridge { interface, .. }| {
                format!("-o {interface} -m owner --uid-owner {user} -m conntrack --ctstate NEW -m conntrack ! --ctstate DNAT -j REJECT")
            })
        });
        let contents: [Vec<String>; 3] = [filter.collect(), output.collect(), nat.collect()];
        for ((table, base, chain), rules) in chains(id).into_iter().zip(contents) {
            let has_jump = has_jump(family, table, base, &chain);
            let mut lines = vec![format!(":{chain} - [0:0]")];
            lines.extend(has_jump.then(|| format!("-D {base} -j {chain}")));
            if is_used(family, bridges) {
                lines.extend(rules.iter().map(|rule| format!("-A {chain} {rule}")));
                lines.push(format!("-I {base} -j {chain}"));
                if base == "FORWARD" && guards.iter().any(|guard| guard.family == family) {
                    lines.insert(0, ":FORWARD DROP [0:0]".into());
                }
            } else if has_jump {
                // The exemptions of `foreign` refer to the filter.
                lines.insert(0, format!(":wsw-{id} - [0:0]"));
                lines.dedup();
                lines.push(format!("-X {chain}"));
            } else {
                continue;
            }
            restore(program(family), table, &lines)?;
        }
    }
    Ok(())
}

/// One rule of iptables for each pair of interfaces.
fn expand(rule: &Rule<'_>, family: Family) -> Vec<String> {
    let packets = match rule.packets {
        Packets::Of(other) | Packets::Icmp(other) if other != family => return Vec::new(),
        Packets::Port(address, _) if Family::of(address) != family => return Vec::new(),
        Packets::All | Packets::Of(_) => String::new(),
        Packets::Established => "-m conntrack --ctstate ESTABLISHED,RELATED".into(),
        Packets::Invalid => "-m conntrack --ctstate INVALID".into(),
        Packets::Dnat => "-m conntrack --ctstate DNAT".into(),
        Packets::Icmp(_) => family.choose("-p icmp", "-p icmpv6").into(),
        Packets::Port(address, port) => format!(
            "-d {address} -p {} --dport {}",
            port.protocol.as_str(),
            port.port
        ),
    };
    let target = match rule.verdict {
        // The host's own rules follow.
        Verdict::Accept => "RETURN",
        Verdict::Reject => "REJECT",
        Verdict::Drop => "DROP",
    };
    let [from, to] =
        [("-i", &rule.from), ("-o", &rule.to)].map(|(flag, interfaces)| match interfaces {
            Some(interfaces) => interfaces
                .iter()
                .map(|interface| format!("{flag} {interface} "))
                .collect(),
            None => vec![String::new()],
        });
    let pairs = from
        .iter()
        .flat_map(|from| to.iter().map(move |to| (from, to)));
    pairs
        .map(|(from, to)| format!("{from}{to}{packets} -j {target}"))
        .collect()
}
