//! Routes of an application: `/exact`, `/users/:id`, and `/prefix/...` for all paths below.
//!
//! Invariant: of the routes that match a path, the first to have a more specific segment wins: a
//! name before a parameter, and that before the rest of the path. Empty segments do not count.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Paths, and what answers them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Route {
    pub pattern: String,
    pub target: Target,
}

/// What answers a route.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Target {
    /// The component at this position.
    Component(u32),
    Fixed(FixedResponse),
}

/// Response that the manifest itself contains.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FixedResponse {
    pub status: u16,
    pub headers: BTreeMap<String, String>,
    pub body: String,
}

/// Route that matches a path.
#[derive(Debug, PartialEq, Eq)]
pub struct Match<'a> {
    pub route: &'a Route,
    /// Names of the parameters, with their segments.
    pub parameters: Vec<(&'a str, &'a str)>,
    /// Part of the path that `/...` stands for, with its first slash.
    pub rest: &'a str,
}

/// In order of precedence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Segment<'a> {
    Name(&'a str),
    Parameter(&'a str),
    Rest,
}

impl Route {
    fn segments(&self) -> impl Iterator<Item = Segment<'_>> {
        let parts = self.pattern.split('/').filter(|part| !part.is_empty());
        parts.map(|part| match (part, part.strip_prefix(':')) {
            ("..." | "*", _) => Segment::Rest,
            (_, Some(name)) => Segment::Parameter(name),
            (name, None) => Segment::Name(name),
        })
    }

    /// Its segments without the names of parameters. Routes of one shape match the same paths.
    fn shape(&self) -> Vec<Segment<'_>> {
        let unnamed = |segment| match segment {
            Segment::Parameter(_) => Segment::Parameter(""),
            other => other,
        };
        self.segments().map(unnamed).collect()
    }

    /// The pattern without its `/...`.
    pub fn prefix(&self) -> &str {
        self.pattern.strip_suffix("/...").unwrap_or(&self.pattern)
    }

    fn check(&self) -> Result<(), &'static str> {
        let is_name = |name: &str| {
            let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
            !name.is_empty() && name.bytes().all(is_plain)
        };
        if self.pattern.contains(|it: char| it.is_control()) {
            return Err("it has a control character");
        }
        let mut segments = self.segments().peekable();
        while let Some(segment) = segments.next() {
            match segment {
                Segment::Rest if segments.peek().is_some() => {
                    return Err("only its last segment can be ...");
                }
                Segment::Parameter(name) if !is_name(name) => {
                    return Err(
                        "a parameter is a whole segment, named with letters, digits, _ and -",
                    );
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn matches<'a>(&'a self, mut rest: &'a str) -> Option<Match<'a>> {
        let mut found = Match {
            route: self,
            parameters: Vec::new(),
            rest: "",
        };
        for segment in self.segments() {
            let remaining = rest.trim_start_matches('/');
            let (part, after) = remaining.split_at(remaining.find('/').unwrap_or(remaining.len()));
            match segment {
                Segment::Rest => return Some(Match { rest, ..found }),
                Segment::Name(name) if name == part => {}
                Segment::Parameter(name) if !part.is_empty() => found.parameters.push((name, part)),
                _ => return None,
            }
            rest = after;
        }
        rest.bytes().all(|byte| byte == b'/').then_some(found)
    }
}

/// Checks routes, and sorts them by precedence.
pub(super) fn order(routes: &mut [Route]) -> Result<(), String> {
    for route in routes.iter() {
        let pattern = &route.pattern;
        (route.check()).map_err(|why| format!("route {pattern:?}: {why}"))?;
    }
    routes.sort_by(|a, b| a.shape().cmp(&b.shape()));
    let mut pairs = routes.iter().zip(routes.iter().skip(1));
    match pairs.find(|(a, b)| a.shape() == b.shape()) {
        Some((a, b)) => Err(format!(
            "routes {:?} and {:?} match the same paths; remove one",
            a.pattern, b.pattern
        )),
        None => Ok(()),
    }
}

/// Finds the route of a path among sorted ones.
pub fn find<'a>(routes: &'a [Route], path: &'a str) -> Option<Match<'a>> {
    routes.iter().find_map(|route| route.matches(path))
}
