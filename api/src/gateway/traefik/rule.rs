//! Traefik's rules, in the syntax of its versions 2 and 3.
//!
//! ```text
//! any  = all { "||" all }      all = one { "&&" one }
//! one  = "!" one | "(" any ")" | NAME "(" string { "," string } ")"
//! ```

use crate::gateway::route::Matcher;
use crate::gateway::{Pattern, host, path};
use crate::shim::Ranges;

/// Levels of parentheses and negations.
const MAX_DEPTH: usize = 16;

type Result<T> = std::result::Result<T, String>;

/// Returns the matcher, or what is wrong with the rule.
pub(super) fn parse(text: &str) -> Result<Matcher> {
    let mut rest = Rest(text);
    let matcher = rest.any(0)?;
    match rest.0.trim() {
        "" => Ok(matcher),
        _ => Err(rest.expected("&& or ||")),
    }
}

/// Text that is not read yet.
struct Rest<'a>(&'a str);

impl<'a> Rest<'a> {
    fn expected(&self, what: &str) -> String {
        format!(
            "expected {what} before {:?}",
            format!("{:.20}", self.0.trim())
        )
    }

    fn take(&mut self, token: &str) -> bool {
        let rest = self.0.trim_start().strip_prefix(token);
        rest.map(|rest| self.0 = rest).is_some()
    }

    fn expect(&mut self, token: &str) -> Result<()> {
        (self.take(token).then_some(())).ok_or_else(|| self.expected(token))
    }

    fn separated<T>(
        &mut self,
        separator: &str,
        mut item: impl FnMut(&mut Self) -> Result<T>,
    ) -> Result<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.take(separator) {
            items.push(item(self)?);
        }
        Ok(items)
    }

    fn any(&mut self, depth: usize) -> Result<Matcher> {
        let all = |rest: &mut Self| {
            let parts = rest.separated("&&", |rest| rest.one(depth))?;
            Ok(joined(parts, Matcher::All))
        };
        Ok(joined(self.separated("||", all)?, Matcher::Any))
    }

    fn one(&mut self, depth: usize) -> Result<Matcher> {
        if depth > MAX_DEPTH {
            return Err("it is nested too deeply".into());
        }
        if self.take("!") {
            return Ok(Matcher::Not(Box::new(self.one(depth + 1)?)));
        }
        let matcher = if self.take("(") {
            self.any(depth + 1)?
        } else {
            let text = self.0.trim_start();
            self.0 = text.trim_start_matches(|it: char| it.is_ascii_alphabetic());
            let name = text.strip_suffix(self.0).unwrap_or_default();
            self.expect("(")?;
            call(name, &self.separated(",", Self::string)?)?
        };
        self.expect(")")?;
        Ok(matcher)
    }

    fn string(&mut self) -> Result<String> {
        let quote = ["`", "\""].into_iter().find(|quote| self.take(quote));
        let split = quote.and_then(|quote| self.0.split_once(quote));
        let (text, rest) = split.ok_or_else(|| self.expected("a text in backticks"))?;
        self.0 = rest;
        Ok(match quote {
            Some("\"") => text.replace("\\\\", "\\"),
            _ => text.to_owned(),
        })
    }
}

fn joined(parts: Vec<Matcher>, join: fn(Vec<Matcher>) -> Matcher) -> Matcher {
    <[Matcher; 1]>::try_from(parts).map_or_else(join, |[only]| only)
}

fn call(name: &str, arguments: &[String]) -> Result<Matcher> {
    let each = |one: &dyn Fn(&str) -> Result<Matcher>| {
        let parts = arguments.iter().map(|text| one(text));
        Ok(joined(parts.collect::<Result<_>>()?, Matcher::Any))
    };
    let path = |text: &str, end: &str, plain: fn(String) -> Matcher| match template(text, "[^/]+") {
        Some(regex) => Pattern::new(&format!("^{regex}{end}")).map(Matcher::PathRegexp),
        None => (path::normalize(text).map(|path| plain(path.into_owned())))
            .ok_or_else(|| format!("{text:?} is no path that begins with /")),
    };
    match (name.to_ascii_lowercase().as_str(), arguments) {
        ("host" | "hostheader", _) => each(&|text| {
            let host = host::parse(text).map_err(|why| format!("host {text:?}: {why}"));
            host.map(Matcher::Host)
        }),
        ("hostregexp", _) => each(&|text| {
            let regex = template(text, "[^.]+").map(|regex| format!("(?i)^{regex}$"));
            Pattern::new(regex.as_deref().unwrap_or(text)).map(Matcher::HostRegexp)
        }),
        ("path", _) => each(&|text| path(text, "$", Matcher::Path)),
        ("pathprefix", _) => each(&|text| path(text, "", Matcher::PathPrefix)),
        ("pathregexp", _) => each(&|text| Pattern::new(text).map(Matcher::PathRegexp)),
        ("method", _) => each(&|text| Ok(Matcher::Method(text.to_ascii_uppercase()))),
        ("clientip", _) => each(&|text| {
            let range = Ranges::parse(text).and_then(|ranges| Vec::from(ranges).pop());
            (range.map(Matcher::ClientIp)).ok_or_else(|| format!("{text:?} is no network"))
        }),
        ("header" | "headers", [name, value]) => Ok(Matcher::Header(name.clone(), value.clone())),
        ("headerregexp" | "headersregexp", [name, value]) => {
            Ok(Matcher::HeaderRegexp(name.clone(), Pattern::new(value)?))
        }
        _ => Err(format!("the matcher {name} is not supported")),
    }
}

/// Translates a text with the variables of version 2, `{name}` and `{name:regex}`, to a regular
/// expression; none if it has no variable. `default` is what a variable matches.
fn template(text: &str, default: &str) -> Option<String> {
    let (mut regex, mut rest) = (String::new(), text);
    while let Some((literal, inner)) = rest.split_once('{') {
        // `{2,3}` and `\p{L}` belong to the regular expressions of version 3.
        if !inner.starts_with(char::is_alphabetic) || literal.ends_with("\\p") {
            return None;
        }
        let mut depth = 1;
        let end = inner.find(|letter| {
            depth += i32::from(letter == '{') - i32::from(letter == '}');
            depth == 0
        })?;
        let (variable, after) = inner.split_at(end);
        let own = variable.split_once(':').map_or(default, |(_, own)| own);
        regex += &format!("{}(?:{own})", regex::escape(literal));
        rest = after.get(1..)?;
    }
    (!regex.is_empty()).then(|| regex + &regex::escape(rest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gateway::route::{Facts, Headers};
    use proptest::prelude::*;

    struct Beta;

    impl Headers for Beta {
        fn has(&self, name: &str, fits: &dyn Fn(&str) -> bool) -> bool {
            name == "X-Beta" && fits("yes")
        }
    }

    fn matches(rule: &str, url: &str) -> bool {
        let (host, path) = url.split_at(url.find('/').unwrap());
        parse(rule).unwrap().matches(&Facts {
            host,
            path,
            method: "GET",
            client: [10, 0, 0, 1].into(),
            headers: &Beta,
        })
    }

    #[test]
    fn reads_both_syntaxes() {
        for (rule, hit, miss) in [
            ("Host(`A.com`, `b.com`)", "a.com/", "c.com/"),
            ("Host(`a`) || Host(\"b\") && Path(`/x`)", "a/y", "b/y"),
            ("(Host(`a`)||Host(`b`))&&!PathPrefix(`/x`)", "b/y", "a/xy"),
            (r"HostRegexp(`^[a-z]{2}\.com$`)", "ab.com/", "abc.com/"),
            ("HostRegexp(`{sub:[a-z]{2}}.com`)", "ab.com/", "abxcom/"),
            ("PathPrefix(`/u/{id}/x`)", "a/u/1/xy", "a/u/1/2/x"),
            (
                "ClientIP(`10.0.0.0/8`) && Method(`get`) && Host(`a`)",
                "a/",
                "b/",
            ),
            ("Header(`X-Beta`, `yes`) && PathRegexp(`z$`)", "a/z", "a/zy"),
        ] {
            assert!(matches(rule, hit) && !matches(rule, miss), "{rule}");
        }
    }

    #[test]
    fn errors_say_what_is_wrong() {
        for (rule, wanted) in [
            ("Host('a')", "backticks"),
            ("Host(`a`) and Path(`/`)", "&& or ||"),
            ("Query(`a`, `b`)", "Query is not supported"),
            ("PathRegexp(`(`)", "no regular expression"),
            (&"(".repeat(100_000), "nested"),
        ] {
            let error = parse(rule).unwrap_err();
            assert!(error.contains(wanted), "{error}");
        }
    }

    proptest! {
        #[test]
        fn no_text_panics(text in r"(Host|Path|HostRegexp|&&|\|\||[()`!,{}/:aä ]){0,24}") {
            let _ = parse(&text);
        }
    }
}
