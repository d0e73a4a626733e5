//! `network create`.

use wsw_api::labels::NETWORK_PREFIX;
use wsw_engine_types::{
    Decode,
    network::{ConfigFrom, Ipam, NetworkCreate, NetworkCreated, Pool},
};

use crate::{
    Session,
    args::{Matches, values::pairs},
    errors::Error,
    label_help::warn_of_mistakes,
    output,
    request::part,
};

pub async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    warn_of_mistakes(matches.list("label"), "network", &[NETWORK_PREFIX]);
    let request = part(&request(&matches)?);
    let answer = session
        .client
        .post("/networks/create", &[], Some(&request))
        .await
        .map(NetworkCreated::decode)?;
    if !answer.warning().is_empty() {
        output::warn(&format!("WARNING: {}", answer.warning()));
    }
    output::line(answer.id())
}

fn request(matches: &Matches) -> Result<NetworkCreate, Error> {
    let text = |flag: &str, default: &str| Some(matches.text_or(flag, default).to_owned());
    let flag = |name: &str| Some(matches.on(name));
    let if_changed = |name: &str| matches.changed(name).then(|| matches.on(name));
    let ipam = Ipam {
        driver: text("ipam-driver", "default"),
        options: Some(pairs(matches.list("ipam-opt"))),
        config: Some(pools(matches)?),
    };
    let source = matches.text("config-from").filter(|from| !from.is_empty());
    Ok(NetworkCreate {
        check_duplicate: None,
        driver: text("driver", "bridge"),
        scope: text("scope", ""),
        ipv4: if_changed("ipv4"),
        ipv6: if_changed("ipv6"),
        ipam: Some(ipam),
        internal: flag("internal"),
        attachable: flag("attachable"),
        ingress: flag("ingress"),
        config_only: flag("config-only"),
        config_from: source.map(|network| ConfigFrom {
            network: Some(network.to_owned()),
        }),
        options: Some(pairs(matches.list("opt"))),
        labels: Some(pairs(matches.list("label"))),
        name: matches.args.first().cloned(),
    })
}

/// Builds the address pools: each range, gateway and auxiliary address belongs to the subnet that
/// contains it.
fn pools(matches: &Matches) -> Result<Vec<Pool>, Error> {
    let split = |flag: &str| {
        matches
            .list(flag)
            .iter()
            .flat_map(|list| list.split(','))
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };
    let subnets = split("subnet");
    let (ranges, gateways) = (split("ip-range"), split("gateway"));
    if subnets.is_empty() && ranges.is_empty() && gateways.is_empty() {
        return Ok(Vec::new());
    }
    if ranges.len() > subnets.len() || gateways.len() > subnets.len() {
        return Err(Error::plain(
            "every ip-range or gateway must have a corresponding subnet",
        ));
    }
    let pool = |subnet: &String| Pool {
        subnet: Some(subnet.clone()),
        ..Default::default()
    };
    let mut pools: Vec<Pool> = subnets.iter().map(pool).collect();
    for (word, values) in [("range", ranges), ("gateway", gateways)] {
        for value in values {
            let address = value.split('/').next().unwrap_or_default();
            let at = holder(&subnets, address)
                .ok_or_else(|| Error::Plain(format!("no matching subnet for {word} {value}")))?;
            let field = match word {
                "range" => &mut pools[at].range,
                _ => &mut pools[at].gateway,
            };
            if let Some(known) = field {
                return Err(Error::Plain(format!(
                    "cannot configure multiple {word}s ({value}, {known}) on the same subnet ({})",
                    subnets[at]
                )));
            }
            *field = Some(value);
        }
    }
    for given in matches.list("aux-address") {
        let (name, address) = given.split_once('=').unwrap_or((given, ""));
        let at = holder(&subnets, address)
            .ok_or_else(|| Error::Plain(format!("no matching subnet for aux-address {address}")))?;
        let addresses = pools[at].auxiliary.get_or_insert_default();
        addresses.insert(name.to_owned(), address.to_owned());
    }
    Ok(pools)
}

/// Finds the subnet that contains an address. An invalid subnet contains nothing; the daemon
/// reports the error.
fn holder(subnets: &[String], address: &str) -> Option<usize> {
    let address: std::net::IpAddr = address.parse().ok()?;
    subnets
        .iter()
        .position(|subnet| holds(subnet, address).unwrap_or(false))
}

fn holds(subnet: &str, address: std::net::IpAddr) -> Option<bool> {
    use std::net::IpAddr::{V4, V6};
    let (base, bits) = subnet.split_once('/')?;
    let bits: u32 = bits.parse().ok()?;
    Some(match (base.parse().ok()?, address) {
        (V4(base), V4(address)) => {
            u32::from(base)
                .checked_shr(32_u32.checked_sub(bits)?)
                .unwrap_or(0)
                == u32::from(address).checked_shr(32 - bits).unwrap_or(0)
        }
        (V6(base), V6(address)) => {
            u128::from(base)
                .checked_shr(128_u32.checked_sub(bits)?)
                .unwrap_or(0)
                == u128::from(address).checked_shr(128 - bits).unwrap_or(0)
        }
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn assigns_addresses_to_their_subnet() {
        let subnets = [
            "10.0.9.0/24".to_owned(),
            "fd00::/64".into(),
            "nonsense".into(),
            "0.0.0.0/0".into(),
        ];
        assert_eq!(holder(&subnets, "10.0.9.7"), Some(0));
        assert_eq!(holder(&subnets, "fd00::7"), Some(1));
        assert_eq!(holder(&subnets, "10.1.0.1"), Some(3));
        assert_eq!(holder(&subnets, "fd01::1"), None);
        assert_eq!(holder(&subnets, "x"), None);
    }
}
