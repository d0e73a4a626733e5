//! The one parser of each kind of value, in the syntax of Go and docker: numbers, booleans, durations,
//! sizes, CPUs, shell words and CSV records. Flags, labels, options and Dockerfiles all use these.
//!
//! The errors of the `parse_` functions have the texts of Go's standard library, because docker prints
//! them.

use crate::subnet::Subnet;
use crate::time::Nanos;
use std::collections::BTreeMap;
use std::net::IpAddr;

const NANOS: [(&str, i64); 8] = [
    ("ns", 1),
    ("us", 1_000),
    ("µs", 1_000),
    ("μs", 1_000),
    ("ms", 1_000_000),
    ("s", 1_000_000_000),
    ("m", 60_000_000_000),
    ("h", 3_600_000_000_000),
];

fn syntax(function: &str, text: &str) -> String {
    format!("strconv.{function}: parsing {text:?}: invalid syntax")
}

fn range(function: &str, text: &str) -> String {
    format!("strconv.{function}: parsing {text:?}: value out of range")
}

pub fn boolean(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// Parses the value of an option that is true when it stands alone.
pub fn switch(text: &str) -> Option<bool> {
    boolean(text).or(text.is_empty().then_some(true))
}

pub fn parse_bool(text: &str) -> Result<bool, String> {
    boolean(text).ok_or_else(|| syntax("ParseBool", text))
}

/// Splits the base prefix off a number, as Go does for base 0.
fn base_of(text: &str) -> (&str, u32) {
    let lower = text.get(..2).map(str::to_ascii_lowercase);
    match lower.as_deref() {
        Some("0x") => (&text[2..], 16),
        Some("0b") => (&text[2..], 2),
        Some("0o") => (&text[2..], 8),
        _ if text.len() > 1 && text.starts_with('0') => (&text[1..], 8),
        _ => (text, 10),
    }
}

fn digits_to_u64(text: &str, radix: u32) -> Option<Result<u64, ()>> {
    if text.is_empty() || !text.chars().all(|c| c.is_digit(radix)) {
        return None;
    }
    Some(u64::from_str_radix(text, radix).map_err(drop))
}

/// Behaves like Go's `strconv.ParseUint(text, 0, bits)`.
pub fn parse_uint(text: &str, bits: u32) -> Result<u64, String> {
    let (digits, radix) = base_of(text);
    match digits_to_u64(digits, radix) {
        None => Err(syntax("ParseUint", text)),
        Some(Err(())) => Err(range("ParseUint", text)),
        Some(Ok(value)) if bits < 64 && value >> bits != 0 => Err(range("ParseUint", text)),
        Some(Ok(value)) => Ok(value),
    }
}

/// Behaves like Go's `strconv.ParseUint(text, 10, 64)`.
pub fn parse_decimal(text: &str) -> Result<u64, String> {
    match digits_to_u64(text, 10) {
        None => Err(syntax("ParseUint", text)),
        Some(value) => value.map_err(|()| range("ParseUint", text)),
    }
}

/// Behaves like Go's `strconv.ParseInt(text, 0, 64)`.
pub fn parse_int(text: &str) -> Result<i64, String> {
    let (negative, rest) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    let (digits, radix) = base_of(rest);
    match digits_to_u64(digits, radix) {
        None => Err(syntax("ParseInt", text)),
        Some(Err(())) => Err(range("ParseInt", text)),
        Some(Ok(value)) => {
            let signed = if negative {
                -i128::from(value)
            } else {
                i128::from(value)
            };
            i64::try_from(signed).map_err(|_| range("ParseInt", text))
        }
    }
}

pub fn parse_float(text: &str) -> Result<f64, String> {
    text.parse::<f64>().map_err(|_| syntax("ParseFloat", text))
}

/// Converts Go's duration syntax ("1h30m", "1.5s", "-3ms", "0") to nanoseconds.
pub fn parse_duration(text: &str) -> Result<i64, String> {
    let invalid = || format!("time: invalid duration {text:?}");
    let (sign, mut rest) = match text.strip_prefix('-') {
        Some(rest) => (-1.0, rest),
        None => (1.0, text.strip_prefix('+').unwrap_or(text)),
    };
    if rest == "0" {
        return Ok(0);
    }
    if rest.is_empty() {
        return Err(invalid());
    }
    let mut total = 0f64;
    while !rest.is_empty() {
        let number_end = rest
            .find(|c: char| !c.is_ascii_digit() && c != '.')
            .unwrap_or(rest.len());
        let number: f64 = rest[..number_end].parse().map_err(|_| invalid())?;
        rest = &rest[number_end..];
        let unit_end = rest
            .find(|c: char| c.is_ascii_digit() || c == '.')
            .unwrap_or(rest.len());
        let unit = &rest[..unit_end];
        if unit.is_empty() {
            return Err(format!("time: missing unit in duration {text:?}"));
        }
        let Some((_, nanos)) = NANOS.iter().find(|(name, _)| *name == unit) else {
            return Err(format!("time: unknown unit {unit:?} in duration {text:?}"));
        };
        total += number * *nanos as f64;
        rest = &rest[unit_end..];
    }
    if total > i64::MAX as f64 {
        return Err(invalid());
    }
    Ok((sign * total).round() as i64)
}

/// Parses a duration that is not negative.
pub fn duration(text: &str) -> Option<Nanos> {
    parse_duration(text).ok()?.try_into().ok()
}

/// Converts sizes like "512m", "1.5g" and "1KiB" to bytes, in powers of 1,024.
pub fn parse_bytes(text: &str) -> Result<i64, String> {
    scaled(text, 1024.0)
}

/// Parses a size in powers of 1,024. Released versions also accepted suffixes such as those of `64ib` and `1mbb`.
pub fn size(text: &str) -> Option<u64> {
    let text = text.trim().trim_end_matches(['i', 'I', 'b', 'B']);
    parse_bytes(text).ok()?.try_into().ok()
}

/// Parses a size in powers of 1,000, as Docker does for logs.
pub fn decimal_size(text: &str) -> Option<u64> {
    scaled(text.trim(), 1000.0).ok()?.try_into().ok()
}

fn scaled(text: &str, base: f64) -> Result<i64, String> {
    let invalid = || format!("invalid size: '{text}'");
    let end = text
        .rfind(|c: char| c.is_ascii_digit() || c == '.' || c == ' ')
        .ok_or_else(invalid)?;
    let (number, suffix) = if text[end..].starts_with(' ') {
        (&text[..end], &text[end + 1..])
    } else {
        text.split_at(end + 1)
    };
    let value = parse_float(number)?;
    let lower = suffix.to_lowercase();
    let power = match lower.as_str() {
        "" | "b" => 0,
        "k" | "kb" | "ki" | "kib" => 1,
        "m" | "mb" | "mi" | "mib" => 2,
        "g" | "gb" | "gi" | "gib" => 3,
        "t" | "tb" | "ti" | "tib" => 4,
        "p" | "pb" | "pi" | "pib" => 5,
        _ => {
            return Err(format!(
                "invalid suffix: '{}'",
                if suffix.len() > 3 { suffix } else { &lower }
            ));
        }
    };
    let bytes = value * base.powi(power);
    let fits = (0.0..=i64::MAX as f64).contains(&bytes);
    fits.then_some(bytes as i64).ok_or_else(invalid)
}

/// Converts "1.5" or "3/2" CPUs to billionths.
pub fn parse_cpus(text: &str) -> Result<i64, String> {
    let refused = || format!("failed to parse {text} as a rational number");
    let (top, bottom) = text.split_once('/').unwrap_or((text, "1"));
    let (negative, top) = (top.starts_with('-'), top.trim_start_matches(['-', '+']));
    let (whole, fraction) = top.split_once('.').unwrap_or((top, ""));
    if (whole.is_empty() && fraction.is_empty())
        || !whole
            .chars()
            .chain(fraction.chars())
            .all(|c| c.is_ascii_digit())
    {
        return Err(refused());
    }
    let digits: i128 = format!("{whole}{fraction}")
        .parse()
        .map_err(|_| refused())?;
    let bottom: i128 = bottom.parse().map_err(|_| refused())?;
    let scale = u32::try_from(fraction.len())
        .ok()
        .and_then(|digits| 10i128.checked_pow(digits))
        .and_then(|scale| scale.checked_mul(bottom));
    let (Some(divisor), Some(dividend)) = (
        scale.filter(|scale| *scale > 0),
        digits.checked_mul(1_000_000_000),
    ) else {
        return Err(refused());
    };
    if dividend % divisor != 0 {
        return Err("value is too precise".into());
    }
    let nanos = i64::try_from(dividend / divisor).map_err(|_| refused())?;
    Ok(if negative { -nanos } else { nanos })
}

/// Splits a command line as a POSIX shell does, without expansions.
pub fn split_words(text: &str) -> Result<Vec<String>, String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match c {
            ' ' | '\t' | '\r' | '\n' => words.extend(word.take()),
            '#' if word.is_none() => {
                chars.by_ref().find(|c| *c == '\n');
            }
            '\\' => word
                .get_or_insert_default()
                .push(chars.next().ok_or("EOF found after escape character")?),
            '\'' | '"' => quoted(c, &mut chars, word.get_or_insert_default())?,
            _ => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    Ok(words)
}

fn quoted(quote: char, chars: &mut std::str::Chars<'_>, word: &mut String) -> Result<(), String> {
    loop {
        match chars
            .next()
            .ok_or("EOF found when expecting closing quote")?
        {
            c if c == quote => return Ok(()),
            '\\' if quote == '"' => word.push(
                chars
                    .next()
                    .ok_or("EOF found when expecting closing quote")?,
            ),
            c => word.push(c),
        }
    }
}

/// Splits one CSV record, including quoted fields.
pub fn split_csv(text: &str) -> Result<Vec<String>, String> {
    if text.is_empty() {
        return Err("EOF".into());
    }
    let mut fields = Vec::new();
    let mut rest = text;
    loop {
        let Some(quoted) = rest.strip_prefix('"') else {
            let (field, tail) = rest
                .split_once(',')
                .map_or((rest, None), |(field, tail)| (field, Some(tail)));
            if let Some(at) = field.find('"') {
                return Err(format!(
                    "parse error on line 1, column {}: bare \" in non-quoted-field",
                    text.len() - rest.len() + at + 1
                ));
            }
            fields.push(field.to_owned());
            match tail {
                Some(tail) => rest = tail,
                None => return Ok(fields),
            }
            continue;
        };
        let (field, tail) = quoted_field(quoted).ok_or_else(|| {
            format!(
                "parse error on line 1, column {}: extraneous or missing \" in quoted-field",
                text.len()
            )
        })?;
        fields.push(field);
        match tail.strip_prefix(',') {
            Some(tail) => rest = tail,
            None => return Ok(fields),
        }
    }
}

fn quoted_field(text: &str) -> Option<(String, &str)> {
    let mut field = String::new();
    let mut rest = text;
    loop {
        let at = rest.find('"')?;
        field.push_str(&rest[..at]);
        rest = &rest[at + 1..];
        match rest.chars().next() {
            Some('"') => {
                field.push('"');
                rest = &rest[1..];
            }
            None | Some(',') => return Some((field, rest)),
            Some(_) => return None,
        }
    }
}

/// Normalizes `name:ip`, `name=ip` or `name:[ip]` to `name:ip`.
pub fn extra_host(value: &str) -> Result<String, String> {
    let bad = || format!("bad format for add-host: {value:?}");
    let (name, address) = value
        .split_once('=')
        .or_else(|| value.split_once(':'))
        .ok_or_else(bad)?;
    if name.is_empty() || name.contains(':') {
        return Err(bad());
    }
    let address = address
        .strip_prefix('[')
        .and_then(|inner| inner.strip_suffix(']'))
        .unwrap_or(address);
    if address != "host-gateway" && address.parse::<IpAddr>().is_err() {
        return Err(format!("invalid IP address in add-host: {address:?}"));
    }
    Ok(format!("{name}:{address}"))
}

/// Parses a comma-separated list of networks and clears the host bits, like Go's `ParseCIDR`.
pub fn parse_cidrs(text: &str) -> Result<Vec<String>, String> {
    let parse = |part: &str| match part.parse::<Subnet>() {
        Ok(subnet) => Ok(subnet.to_string()),
        Err(_) => Err(format!("invalid string being converted to CIDR: {part}")),
    };
    text.split(',').map(str::trim).map(parse).collect()
}

/// Splits `key=value` arguments; one without `=` has an empty value.
pub fn pairs(list: &[String]) -> BTreeMap<String, String> {
    list.iter()
        .map(|text| text.split_once('=').unwrap_or((text, "")))
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
}

/// Parses `--memory-swap`.
pub fn parse_swap(value: &str) -> Result<i64, String> {
    if value == "-1" {
        return Ok(-1);
    }
    parse_bytes(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_errors_have_gos_texts() {
        assert_eq!(parse_uint("0x10", 64), Ok(16));
        assert_eq!(
            parse_uint("-1", 64).unwrap_err(),
            "strconv.ParseUint: parsing \"-1\": invalid syntax"
        );
        assert_eq!(
            parse_uint("4294967296", 32).unwrap_err(),
            "strconv.ParseUint: parsing \"4294967296\": value out of range"
        );
        assert_eq!(parse_int("-12"), Ok(-12));
        assert_eq!(
            parse_int("x").unwrap_err(),
            "strconv.ParseInt: parsing \"x\": invalid syntax"
        );
    }

    #[test]
    fn parses_durations_like_go() {
        assert_eq!(parse_duration("1h30m"), Ok(5_400_000_000_000));
        assert_eq!(parse_duration("1.5s"), Ok(1_500_000_000));
        assert_eq!(parse_duration("-2ms"), Ok(-2_000_000));
        assert_eq!(
            parse_duration("5").unwrap_err(),
            "time: missing unit in duration \"5\""
        );
        assert_eq!(
            parse_duration("5q").unwrap_err(),
            "time: unknown unit \"q\" in duration \"5q\""
        );
        assert_eq!(
            parse_duration("x").unwrap_err(),
            "time: invalid duration \"x\""
        );
    }

    #[test]
    fn parses_sizes_and_cpus() {
        assert_eq!(parse_bytes("512m"), Ok(512 << 20));
        assert_eq!(parse_bytes("1.5 KiB"), Ok(1536));
        assert_eq!(parse_bytes("x").unwrap_err(), "invalid size: 'x'");
        assert_eq!(parse_bytes("1q").unwrap_err(), "invalid suffix: 'q'");
        assert_eq!(parse_cpus("1.5"), Ok(1_500_000_000));
        assert_eq!(parse_cpus("1/4"), Ok(250_000_000));
        assert_eq!(
            parse_cpus("0.0000000001").unwrap_err(),
            "value is too precise"
        );
    }

    #[test]
    fn sizes_have_one_syntax_and_two_bases() {
        for (text, binary, decimal) in [
            ("512", 512, 512),
            (" 7b", 7, 7),
            ("10KB", 10 << 10, 10_000),
            ("2.5m", 5 << 19, 2_500_000),
            ("64Mi", 64 << 20, 64_000_000),
            ("1 gib", 1 << 30, 1_000_000_000),
        ] {
            assert_eq!(
                (size(text), decimal_size(text)),
                (Some(binary), Some(decimal))
            );
        }
        assert_eq!((size("64ib"), size("1mbb")), (Some(64), Some(1 << 20)));
        for bad in [
            "",
            "-1",
            "ten",
            "10mm",
            "1.m.",
            "1  g",
            "nan g",
            "99999999999p",
            "0x10",
        ] {
            assert_eq!((size(bad), decimal_size(bad)), (None, None), "{bad}");
        }
    }

    proptest::proptest! {
        #[test]
        fn no_text_panics(text in "[-+0-9.,/ \"'a-ckmsxµé]{0,10}") {
            let _ = (size(&text), duration(&text), parse_int(&text), parse_cpus(&text));
            let _ = (split_words(&text), split_csv(&text), parse_cidrs(&text));
        }
    }

    #[test]
    fn splits_words_and_csv_records() {
        assert_eq!(
            split_words("sh -c 'a b' \"c \\\" d\" # no"),
            Ok(vec![
                "sh".into(),
                "-c".into(),
                "a b".into(),
                "c \" d".into()
            ])
        );
        assert_eq!(
            split_csv("a=1,\"b=2,3\",c"),
            Ok(vec!["a=1".into(), "b=2,3".into(), "c".into()])
        );
        assert_eq!(parse_cidrs("10.20.1.1/16"), Ok(vec!["10.20.0.0/16".into()]));
    }
}
