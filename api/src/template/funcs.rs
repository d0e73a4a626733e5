//! Go's own functions of templates.

use super::value::{Kind, Val};
use super::{MAX_VALUE, numbers};

const NAMES: &[&str] = &[
    "and", "eq", "ge", "gt", "html", "index", "le", "len", "lt", "ne", "not", "or", "print",
    "printf", "println", "slice", "urlquery",
];
/// Most digits of a float; further ones would be zeros.
const MAX_DIGITS: usize = 1_100;

/// Go's limit for the width and precision of a verb; also applied to `pad`.
pub const WIDEST: usize = 1_000_000;

pub fn exists(name: &str) -> bool {
    NAMES.contains(&name)
}

pub fn call(name: &str, args: &[Val]) -> Result<Val, String> {
    match (name, args) {
        ("and", [_, ..]) => Ok(args
            .iter()
            .find(|value| !value.is_true())
            .or(args.last())
            .cloned()
            .unwrap_or_default()),
        ("or", [_, ..]) => Ok(args
            .iter()
            .find(|value| value.is_true())
            .or(args.last())
            .cloned()
            .unwrap_or_default()),
        ("not", [value]) => Ok(Val::Bool(!value.is_true())),
        ("len", [value]) => value
            .len()
            .map(|len| Val::Int(len as i64))
            .ok_or_else(|| format!("len of type {}", value.type_name())),
        ("index", [value, keys @ ..]) => keys
            .iter()
            .try_fold(value.clone(), |value, key| index(&value, key)),
        ("slice", [value, bounds @ ..]) => slice(value, bounds),
        ("print", args) => Ok(Val::from(print(args))),
        ("println", args) => Ok(Val::from(
            args.iter()
                .map(Val::to_string)
                .collect::<Vec<_>>()
                .join(" ")
                + "\n",
        )),
        ("printf", [format, args @ ..]) => printf(&format.to_string(), args).map(Val::from),
        ("html", args) => {
            let text = print(args)
                .replace('&', "&amp;")
                .replace('<', "&lt;")
                .replace('>', "&gt;")
                .replace('"', "&#34;")
                .replace('\'', "&#39;");
            Ok(Val::from(text))
        }
        ("urlquery", args) => Ok(Val::from(urlquery(&print(args)))),
        ("eq", [first, rest @ ..]) if !rest.is_empty() => {
            Ok(Val::Bool(rest.iter().any(|other| equal(first, other))))
        }
        ("ne", [a, b]) => Ok(Val::Bool(!equal(a, b))),
        ("lt" | "le" | "gt" | "ge", [a, b]) => {
            let order = compare(a, b).ok_or("incompatible types for comparison")?;
            Ok(Val::Bool(match name {
                "lt" => order.is_lt(),
                "le" => order.is_le(),
                "gt" => order.is_gt(),
                _ => order.is_ge(),
            }))
        }
        _ => Err(format!(
            "wrong number or type of args for {name}: got {}",
            args.len()
        )),
    }
}

fn urlquery(text: &str) -> String {
    let mut out = String::new();
    for byte in text.bytes() {
        match byte {
            b' ' => out.push('+'),
            _ if byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) => out.push(byte.into()),
            _ => out += &format!("%{byte:02X}"),
        }
    }
    out
}

fn index(value: &Val, key: &Val) -> Result<Val, String> {
    match (value, key) {
        (Val::List(items), Val::Int(at)) => usize::try_from(*at)
            .ok()
            .and_then(|at| items.get(at))
            .cloned()
            .ok_or_else(|| format!("index out of range: {at}")),
        (Val::Object(object), Val::Text(key)) => match (object.get(key), object.kind) {
            (Some(value), _) => Ok(value.clone()),
            (None, Kind::Map | Kind::NilMap) => Ok(Val::text("")),
            (None, _) => Err(format!("can't index item of type {}", value.type_name())),
        },
        (Val::Text(text), Val::Int(at)) => byte_at(text.as_bytes(), *at),
        (Val::Bytes(bytes), Val::Int(at)) => byte_at(bytes, *at),
        (Val::Nil | Val::Missing, _) => Err("index of untyped nil".into()),
        _ => Err(format!("can't index item of type {}", value.type_name())),
    }
}

fn byte_at(bytes: &[u8], at: i64) -> Result<Val, String> {
    let byte = usize::try_from(at).ok().and_then(|at| bytes.get(at));
    byte.map(|byte| Val::Int(i64::from(*byte)))
        .ok_or_else(|| format!("index out of range: {at}"))
}

fn slice(value: &Val, bounds: &[Val]) -> Result<Val, String> {
    let length = value
        .len()
        .ok_or_else(|| format!("can't slice item of type {}", value.type_name()))?;
    let bound = |at: usize, default: usize| match bounds.get(at) {
        None => Ok(default),
        Some(Val::Int(value)) => usize::try_from(*value)
            .ok()
            .filter(|value| *value <= length)
            .ok_or_else(|| format!("index out of range: {value}")),
        Some(other) => Err(format!(
            "cannot index slice/array with type {}",
            other.type_name()
        )),
    };
    let (from, to) = (bound(0, 0)?, bound(1, length)?);
    match value {
        Val::Text(text) => text
            .get(from..to)
            .map(Val::from)
            .ok_or_else(|| format!("invalid slice index: {from} > {to}")),
        Val::Bytes(bytes) => bytes
            .get(from..to)
            .map(|bytes| Val::Bytes(bytes.into()))
            .ok_or_else(|| format!("invalid slice index: {from} > {to}")),
        Val::List(items) => items
            .get(from..to)
            .map(|items| Val::list(items.to_vec()))
            .ok_or_else(|| format!("invalid slice index: {from} > {to}")),
        _ => Err(format!("can't slice item of type {}", value.type_name())),
    }
}

/// Concatenates like Go's `fmt.Sprint`: with a space between operands when neither is a string.
fn print(args: &[Val]) -> String {
    let mut text = String::new();
    for (at, value) in args.iter().enumerate() {
        if at > 0 && !matches!(value, Val::Text(_)) && !matches!(args[at - 1], Val::Text(_)) {
            text.push(' ');
        }
        text += &value.to_string();
    }
    text
}

/// Formats with `%s %v %d %q %x %t %f %g %%`, including the flags `-` and `0`, width and precision.
fn printf(format: &str, args: &[Val]) -> Result<String, String> {
    let mut out = String::new();
    let mut args = args.iter();
    let mut rest = format;
    while let Some(at) = rest.find('%') {
        if out.len() > MAX_VALUE {
            return Err(format!("the result is larger than {MAX_VALUE} bytes"));
        }
        out += &rest[..at];
        rest = &rest[at + 1..];
        let end = rest
            .find(|c: char| c.is_alphabetic() || c == '%')
            .unwrap_or(rest.len());
        let (spec, tail) = rest.split_at(end);
        let Some(verb) = tail.chars().next() else {
            return Ok(out + "%!(NOVERB)");
        };
        rest = &tail[verb.len_utf8()..];
        if verb == '%' {
            out.push('%');
            continue;
        }
        match args.next() {
            Some(Val::Bytes(bytes)) if matches!(verb, 's' | 'q') => {
                out += &verb_text(spec, verb, &text_of(bytes)?);
            }
            Some(value) => out += &verb_text(spec, verb, value),
            None => out += &format!("%!{verb}(MISSING)"),
        }
    }
    Ok(out + rest)
}

/// Reads bytes as text. Go's strings hold any bytes, those of this engine only UTF-8.
fn text_of(bytes: &[u8]) -> Result<Val, String> {
    let text = std::str::from_utf8(bytes);
    text.map(Val::from)
        .map_err(|_| "the bytes are not UTF-8 text".into())
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn verb_text(spec: &str, verb: char, value: &Val) -> String {
    let (flags, numbers) = spec.split_at(
        spec.find(|c: char| !"-+ 0#".contains(c))
            .unwrap_or(spec.len()),
    );
    let (width, precision) = numbers
        .split_once('.')
        .map_or((numbers, None), |(width, precision)| {
            (width, precision.parse::<usize>().ok())
        });
    let width: usize = if width.is_empty() {
        0
    } else {
        width.parse().unwrap_or(usize::MAX)
    };
    if width > WIDEST || precision.is_some_and(|precision| precision > WIDEST) {
        return if width > WIDEST {
            "%!(BADWIDTH)".into()
        } else {
            "%!(BADPREC)".into()
        };
    }
    let text = match (verb, value) {
        ('q', value) => format!("{:?}", value.to_string()),
        ('x', Val::Int(value)) => format!("{value:x}"),
        ('x', Val::Bytes(bytes)) => hex(bytes),
        ('x', value) => hex(value.to_string().as_bytes()),
        ('f', Val::Float(value)) => format!("{value:.*}", precision.unwrap_or(6).min(MAX_DIGITS)),
        ('g', Val::Float(value)) => precision.map_or_else(
            || numbers::shortest(*value),
            |precision| numbers::significant(*value, precision.min(MAX_DIGITS)),
        ),
        (_, value) => match precision {
            Some(precision) => value.to_string().chars().take(precision).collect(),
            None => value.to_string(),
        },
    };
    let missing = width.saturating_sub(text.chars().count());
    if flags.contains('-') {
        return text + &" ".repeat(missing);
    }
    let fill = if flags.contains('0') { "0" } else { " " };
    fill.repeat(missing) + &text
}

fn as_number(value: &Val) -> Option<f64> {
    match value {
        Val::Int(value) | Val::Duration(value) => Some(*value as f64),
        Val::Uint(value) => Some(*value as f64),
        Val::Float(value) => Some(*value),
        _ => None,
    }
}

fn equal(a: &Val, b: &Val) -> bool {
    match (as_number(a), as_number(b)) {
        (Some(a), Some(b)) => a == b,
        _ => match (a, b) {
            (Val::Nil | Val::Missing, Val::Nil | Val::Missing) => true,
            (Val::Nil | Val::Missing, _) | (_, Val::Nil | Val::Missing) => false,
            (Val::Bool(a), Val::Bool(b)) => a == b,
            _ => a.to_string() == b.to_string(),
        },
    }
}

fn compare(a: &Val, b: &Val) -> Option<std::cmp::Ordering> {
    match (a, b) {
        (Val::Text(a), Val::Text(b)) => Some(a.cmp(b)),
        _ => as_number(a)?.partial_cmp(&as_number(b)?),
    }
}
