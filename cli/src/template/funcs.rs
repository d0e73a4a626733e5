//! Functions that docker adds to those of Go's templates.

use super::{Val, json};
use wsw_api::template::{Dialect, WIDEST};

/// Dialect of `--format`.
pub enum Docker {
    Row,
    /// Functions return the column's title unchanged, except for `pad`.
    Header,
}

impl Dialect for Docker {
    fn has(&self, name: &str) -> bool {
        matches!(
            name,
            "join" | "json" | "lower" | "pad" | "split" | "title" | "truncate" | "upper"
        )
    }

    fn call(&self, name: &str, args: &[Val]) -> Result<Val, String> {
        if matches!(self, Self::Header) && name != "pad" {
            return Ok(args.first().cloned().unwrap_or_default());
        }
        match (name, args) {
            ("json", [value]) => Ok(Val::from(json::compact(value, false))),
            ("lower", [value]) => Ok(Val::from(value.to_string().to_lowercase())),
            ("upper", [value]) => Ok(Val::from(value.to_string().to_uppercase())),
            ("title", [value]) => Ok(Val::from(title(&value.to_string()))),
            ("split", [text, separator]) => Ok(split(&text.to_string(), &separator.to_string())),
            ("join", [Val::List(items), separator]) => {
                let items: Vec<_> = items.iter().map(Val::to_string).collect();
                Ok(Val::from(items.join(&separator.to_string())))
            }
            ("join", [Val::Nil, _]) => Ok(Val::text("")),
            ("pad", [text, Val::Int(before), Val::Int(after)]) => {
                Ok(Val::from(pad(&text.to_string(), *before, *after)))
            }
            ("truncate", [text, Val::Int(length)]) => {
                Ok(Val::from(truncate(&text.to_string(), *length)))
            }
            _ => Err(format!(
                "wrong number or type of args for {name}: got {}",
                args.len()
            )),
        }
    }
}

/// Capitalizes each word, like Go's `strings.Title`.
fn title(text: &str) -> String {
    let mut previous = ' ';
    text.chars()
        .map(|c| {
            let starts = !(previous.is_alphanumeric() || previous == '_' || previous == '\'');
            previous = c;
            if starts {
                c.to_uppercase().next().unwrap_or(c)
            } else {
                c
            }
        })
        .collect()
}

fn split(text: &str, separator: &str) -> Val {
    if separator.is_empty() {
        return Val::list(text.chars().map(|c| Val::from(c.to_string())).collect());
    }
    Val::list(text.split(separator).map(Val::from).collect())
}

fn pad(text: &str, before: i64, after: i64) -> String {
    if text.is_empty() {
        return String::new();
    }
    let spaces = |count: i64| " ".repeat(usize::try_from(count).unwrap_or(0).min(WIDEST));
    format!("{}{text}{}", spaces(before), spaces(after))
}

fn truncate(text: &str, length: i64) -> String {
    let mut end = usize::try_from(length).unwrap_or(0).min(text.len());
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text[..end].to_owned()
}
