//! Which requests the routes of a stack with grants leave to others.
//!
//! Invariant: a stack gets a request only if nobody has a more specific claim to it than the stack's own best
//! grant. That follows from the state alone, so the order of the writes does not matter. Among the routes that
//! remain, the gateway's order holds.

use super::super::Store;
use super::own::{ServiceRoutes, claimed};
use wsw_api::access::{Grant, Grants};
use wsw_api::gateway::route::{Matcher, Route, Rule, Tls};
use wsw_api::gateway::{host, path};

/// A host, a wildcard or [`host::ANY`], with a path of whole segments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Place<'a> {
    host: &'a str,
    path: &'a str,
}

/// Orders places as the gateway orders routes: a name comes before a wildcard, and then the longer path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Specificity {
    names_domain: bool,
    names_host: bool,
    path_length: usize,
}

impl<'a> Place<'a> {
    /// None for a grant of something else.
    pub(crate) fn of(grant: &'a Grant) -> Option<Self> {
        match grant {
            Grant::Host { host, path } => Some(Self { host, path }),
            _ => None,
        }
    }

    fn whole(host: &'a str) -> Self {
        Self { host, path: "" }
    }

    pub(crate) fn specificity(self) -> Specificity {
        Specificity {
            names_domain: self.host != host::ANY,
            names_host: !self.host.starts_with('*'),
            path_length: self.path.len(),
        }
    }

    fn has_host(self, host: &str) -> bool {
        self.host == host::ANY || host::covers(self.host, host)
    }

    fn covers(self, other: Self) -> bool {
        self.has_host(other.host) && path::is_within(other.path, self.path)
    }

    /// Returns the part of this place that the other one takes. A wider host takes all or nothing, because the
    /// gateway tries the narrower host first, whatever the paths are.
    fn taken_by(self, other: Self) -> Option<Self> {
        let on_its_host = Self {
            host: other.host,
            ..self
        };
        if other.covers(self) {
            Some(self)
        } else if self.covers(other) {
            Some(other)
        } else {
            (self.has_host(other.host) && other.covers(on_its_host)).then_some(on_its_host)
        }
    }
}

/// A place that somebody has.
#[derive(Debug, Clone, Copy)]
pub(super) struct Claim<'a> {
    place: Place<'a>,
    /// None for a grant.
    route: Option<&'a Route>,
}

impl<'a> Claim<'a> {
    /// Returns the grants of all stacks. A stack's own ones take nothing from it, as none is better than its best.
    pub(super) fn of_grants(view: &'a Store) -> Vec<Self> {
        let all = view.grants().values().flat_map(|grants| grants.iter());
        let places = all.filter_map(Place::of);
        places.map(|place| Self { place, route: None }).collect()
    }

    /// A router of Traefik claims its whole hosts, and more specifically the path that it requires.
    pub(super) fn of_route(route: &'a Route) -> impl Iterator<Item = Self> {
        let paths = match &route.rule {
            Rule::Prefix { path, .. } => vec![path.as_str()],
            Rule::Traefik { matcher, .. } => {
                [""].into_iter().chain(required_path(matcher)).collect()
            }
        };
        let places = route.hosts().into_iter().flat_map(move |host| {
            (paths.clone().into_iter()).map(move |path| Place { host, path })
        });
        let route = Some(route);
        places.map(move |place| Self { place, route })
    }

    /// Returns the part of a route's place that this claim takes from a stack with these grants.
    fn takes(self, (route, own): (&Route, Place<'a>), grants: &Grants) -> Option<Place<'a>> {
        let part = own.taken_by(self.place)?;
        let granted = grants.iter().filter_map(Place::of);
        let best = granted.filter(|it| it.covers(part)).map(Place::specificity);
        let rank = self.place.specificity();
        let is_stronger = match (best.max(), self.route) {
            (Some(best), _) => rank > best,
            // A route without a grant stays until its host is granted to another stack.
            (None, None) => rank >= Place::whole(own.host).specificity(),
            (None, Some(_)) => rank > own.specificity(),
        };
        let counts = |other: &Route| match other.stack {
            // Its own grant may be no better, so it takes only what a wider host would hide.
            Some(_) => part.host != own.host,
            // Of two routes with one name the older one stays, and the newer one is refused.
            None => !claimed(other).iter().any(|it| claimed(route).contains(it)),
        };
        (is_stronger && self.route.is_none_or(counts)).then_some(part)
    }
}

fn required_path(matcher: &Matcher) -> Option<&str> {
    match matcher {
        Matcher::Path(path) | Matcher::PathPrefix(path) => Some(path.trim_end_matches('/')),
        Matcher::All(parts) => parts.iter().find_map(required_path),
        _ => None,
    }
}

/// Returns the hosts whose requests a route may get.
pub(super) fn reach(route: &Route) -> Vec<&str> {
    let mut hosts = route.hosts();
    hosts.extend(route.is_unbound().then_some(host::ANY));
    hosts
}

impl ServiceRoutes {
    /// Leaves to others what they have a better claim to, and drops the routes of which nothing is left. `claims`
    /// has at least those that concern the hosts of the routes.
    pub(super) fn yield_to(&mut self, claims: &[Claim<'_>], grants: &Grants) {
        self.routes.retain_mut(|route| {
            let before = route.clone();
            let path = match &before.rule {
                Rule::Prefix { path, .. } => path.as_str(),
                Rule::Traefik { .. } => "",
            };
            let mut is_left = false;
            for host in reach(&before) {
                let taken = |own| {
                    let asked = (&before, own);
                    Vec::from_iter(claims.iter().filter_map(|it| it.takes(asked, grants)))
                };
                let (own, whole) = (Place { host, path }, Place::whole(host));
                let parts = taken(own);
                is_left |= !parts.contains(&own);
                for part in parts {
                    let paths = route.except.entry(part.host.to_owned()).or_default();
                    paths.insert(part.path.to_owned());
                }

                // A certificate is that of all paths of its host.
                let has_secret = matches!(before.tls, Some(Tls::Secret(_)));
                if has_secret && own != whole && taken(whole).contains(&whole) {
                    route.tls = Some(Tls::Auto);
                    self.warnings.push(format!(
                        "the certificate of route {} is not used: its host belongs to others",
                        route.name
                    ));
                }
            }
            if !is_left {
                self.errors.push(format!(
                    "route {} is not served: others have a more specific grant or route for it",
                    route.name
                ));
            }
            is_left
        });
    }
}
