//! Ranges of IP addresses, such as `10.0.1.0/24`.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::str::FromStr;

/// Range of addresses of one family. The base has no bits behind the prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Subnet {
    base: IpAddr,
    prefix: u8,
}

/// Error for text that is not a range.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a range of addresses such as 10.0.1.0/24")]
pub struct ParseError(pub String);

impl Subnet {
    /// `0.0.0.0/32`, which contains no address of a host.
    pub const UNSPECIFIED: Self = Self::v4(Ipv4Addr::UNSPECIFIED, 32);

    /// Text before the `:PORT` of a port that is published within it: `127.0.0.1`, `[::]`, `10.0.0.0/8`.
    pub fn as_host(self) -> String {
        let bits = if self.base.is_ipv4() { 32 } else { 128 };
        let host = match [0, bits].contains(&self.prefix) {
            true => self.base.to_string(),
            false => self.to_string(),
        };
        match self.base.is_ipv4() {
            true => host,
            false => format!("[{host}]"),
        }
    }

    /// The IPv4 range that contains the address. A prefix above 32 counts as 32.
    pub const fn v4(address: Ipv4Addr, prefix: u8) -> Self {
        let (prefix, mask) = match u32::MAX.checked_shr(prefix as u32) {
            Some(rest) => (prefix, !rest),
            None => (32, u32::MAX),
        };
        let base = IpAddr::V4(Ipv4Addr::from_bits(address.to_bits() & mask));
        Self { base, prefix }
    }

    /// The same for IPv6, and 128.
    pub const fn v6(address: Ipv6Addr, prefix: u8) -> Self {
        let (prefix, mask) = match u128::MAX.checked_shr(prefix as u32) {
            Some(rest) => (prefix, !rest),
            None => (128, u128::MAX),
        };
        let base = IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() & mask));
        Self { base, prefix }
    }

    /// The range of this size that contains the address; none for a prefix that is too long.
    pub fn new(address: IpAddr, prefix: u8) -> Option<Self> {
        match address {
            IpAddr::V4(four) => (prefix <= 32).then(|| Self::v4(four, prefix)),
            IpAddr::V6(six) => (prefix <= 128).then(|| Self::v6(six, prefix)),
        }
    }

    /// First address.
    pub const fn base(&self) -> IpAddr {
        self.base
    }

    /// Number of leading bits that all addresses share.
    pub const fn prefix(&self) -> u8 {
        self.prefix
    }

    /// First and last address as numbers; none for IPv6.
    pub fn bounds_v4(&self) -> Option<(u32, u32)> {
        let IpAddr::V4(base) = self.base else {
            return None;
        };
        let first = u32::from(base);
        let rest = u32::MAX.checked_shr(self.prefix.into()).unwrap_or(0);
        Some((first, first | rest))
    }

    /// IPv6 address at this distance from the base; none beyond the range, and for IPv4.
    pub fn nth_v6(&self, offset: u32) -> Option<Ipv6Addr> {
        let IpAddr::V6(base) = self.base else {
            return None;
        };
        let address = Ipv6Addr::from(u128::from(base).checked_add(offset.into())?);
        self.contains(address.into()).then_some(address)
    }

    /// True if the address is in the range.
    pub fn contains(&self, address: IpAddr) -> bool {
        Self::new(address, self.prefix).as_ref() == Some(self)
    }

    /// True if the other range lies within this one.
    pub fn includes(&self, other: &Self) -> bool {
        self.prefix <= other.prefix && self.contains(other.base)
    }

    /// True if the ranges have an address in common.
    pub fn overlaps(&self, other: &Self) -> bool {
        self.includes(other) || other.includes(self)
    }
}

impl fmt::Display for Subnet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.base, self.prefix)
    }
}

impl FromStr for Subnet {
    type Err = ParseError;

    /// Reads `10.0.1.0/24`. Bits behind the prefix are ignored, as in Docker.
    fn from_str(text: &str) -> Result<Self, ParseError> {
        let parsed = text.split_once('/').and_then(|(address, prefix)| {
            let is_number = !prefix.is_empty() && prefix.bytes().all(|byte| byte.is_ascii_digit());
            let prefix = prefix.parse().ok().filter(|_| is_number)?;
            Self::new(address.parse().ok()?, prefix)
        });
        parsed.ok_or_else(|| ParseError(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subnet(text: &str) -> Subnet {
        text.parse().unwrap()
    }

    #[test]
    fn parses_and_prints_both_families() {
        for (text, printed) in [
            ("10.0.1.0/24", "10.0.1.0/24"),
            ("10.0.1.9/24", "10.0.1.0/24"),
            ("0.0.0.0/0", "0.0.0.0/0"),
            ("10.0.0.1/32", "10.0.0.1/32"),
            ("fd00::1/64", "fd00::/64"),
            ("::/0", "::/0"),
        ] {
            assert_eq!(subnet(text).to_string(), printed);
        }
        for text in [
            "",
            "10.0.1.0",
            "10.0.1.0/33",
            "10.0.1/24",
            "fd00::/129",
            "10.0.1.0/+8",
        ] {
            assert!(text.parse::<Subnet>().is_err(), "{text}");
        }
    }

    #[test]
    fn families_have_no_address_in_common() {
        assert!(!subnet("0.0.0.0/0").contains("::1".parse().unwrap()));
        assert!(!subnet("::/0").overlaps(&subnet("0.0.0.0/0")));
        assert!(subnet("10.0.0.0/8").overlaps(&subnet("10.0.9.0/24")));
        assert!(subnet("10.0.9.0/24").overlaps(&subnet("10.0.0.0/8")));
        assert!(!subnet("10.0.8.0/24").overlaps(&subnet("10.0.9.0/24")));
        assert_eq!(
            subnet("10.0.1.0/30").bounds_v4(),
            Some((0x0a00_0100, 0x0a00_0103))
        );
    }
}
