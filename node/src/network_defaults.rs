//! Checks the daemon's flags for the networks of containers, and for its own proxies.

use anyhow::{Result, anyhow, ensure};
use std::net::{IpAddr, Ipv4Addr};
use wsw_api::confine::Dns;
use wsw_api::network::{BRIDGE, MACVLAN, NetworkDefaults};
use wsw_api::subnet::Subnet;
use wsw_settings::Args;
use wsw_x509::Proxies;

/// Longest IPv6 prefix with an address for each of the 1,024 ports of a bridge.
const MAX_PREFIX: u8 = 118;

/// Applies the flags for proxies. An error does not quote them: they may have a password.
pub fn use_proxies(args: &Args) -> Result<()> {
    for (flag, proxy) in [
        ("--http-proxy", &args.http_proxy),
        ("--https-proxy", &args.https_proxy),
    ] {
        ensure!(
            proxy.as_deref().is_none_or(Proxies::is_valid),
            "{flag}: use a URL such as http://proxy.example:3128"
        );
    }
    Proxies {
        http: args.http_proxy.clone(),
        https: args.https_proxy.clone(),
        direct: args.no_proxy.clone(),
    }
    .install();
    Ok(())
}

fn subnet_of_gateway(text: &str) -> Option<Subnet> {
    let (address, prefix) = text.split_once('/')?;
    let base = IpAddr::V4(
        address
            .parse::<Ipv4Addr>()
            .ok()?
            .to_bits()
            .checked_sub(1)?
            .into(),
    );
    let prefix = prefix.parse().ok().filter(|it| (8..=30).contains(it))?;
    Subnet::new(base, prefix).filter(|subnet| subnet.base() == base)
}

/// Reads the flags. An error names the flag.
pub fn read(args: &Args) -> Result<NetworkDefaults> {
    let mut defaults = NetworkDefaults {
        dns: Dns {
            nameservers: args.dns.iter().map(ToString::to_string).collect(),
            search: words("--dns-search", &args.dns_search)?,
            options: words("--dns-opt", &args.dns_opts)?,
        },
        // As for dockerd, zero means the default.
        mtu: args.mtu.filter(|mtu| *mtu != 0),
        has_ipv6: args.ipv6.unwrap_or_default(),
        ..NetworkDefaults::default()
    };
    let least = if defaults.has_ipv6 { 1_280 } else { 68 };
    ensure!(
        defaults.mtu.is_none_or(|mtu| mtu >= least),
        "--mtu: use at least {least}"
    );
    if let Some(text) = args.fixed_cidr_v6.as_ref().filter(|text| !text.is_empty()) {
        let fits = |subnet: &Subnet| subnet.base().is_ipv6() && subnet.prefix() <= MAX_PREFIX;
        defaults.subnet6 = text.parse().ok().filter(fits);
        ensure!(
            defaults.subnet6.is_some(),
            "--fixed-cidr-v6: {text:?} is not an IPv6 subnet with a prefix of at most {MAX_PREFIX}"
        );
    }
    if let Some(text) = &args.bip {
        let wrong = || {
            anyhow!(
                "--bip: {text:?} is not the first address of an IPv4 subnet with its prefix, such as 172.26.0.1/16"
            )
        };
        defaults.subnet = Some(subnet_of_gateway(text).ok_or_else(wrong)?);
    }
    for text in &args.default_network_opts {
        let wrong = || anyhow!("--default-network-opt: {text:?} is not DRIVER=KEY=VALUE");
        let (driver, option) = text.split_once('=').ok_or_else(wrong)?;
        let (key, value) = option.split_once('=').ok_or_else(wrong)?;
        ensure!(
            [BRIDGE, MACVLAN, "overlay"].contains(&driver),
            "--default-network-opt: unknown driver {driver:?}; use bridge, macvlan or overlay"
        );
        let options = defaults.options.entry(driver.to_owned()).or_default();
        options.insert(key.to_owned(), value.to_owned());
    }
    Ok(defaults)
}

fn words(flag: &str, list: &[String]) -> Result<Vec<String>> {
    for word in list {
        let is_word = !word.is_empty() && !word.contains(char::is_whitespace);
        ensure!(is_word, "{flag}: {word:?} is not one word");
    }
    Ok(list.to_vec())
}

#[cfg(test)]
mod tests {
    #[test]
    fn errors_name_the_flag() {
        for (flag, value) in [
            ("--mtu", "1279"),
            ("--dns-search", "a\nnameserver"),
            ("--dns-opt", ""),
            ("--fixed-cidr-v6", "10.0.0.0/8"),
            ("--fixed-cidr-v6", "fd00::/120"),
            ("--default-network-opt", "bridge=a"),
            ("--default-network-opt", "weave=a=b"),
        ] {
            let args = wsw_settings::parse(&["--ipv6", flag, value].map(str::to_owned)).unwrap();
            let error = super::read(&args).unwrap_err().to_string();
            assert!(error.starts_with(flag), "{value}: {error}");
        }
    }
}
