//! The names under which a service is reached: the hosts of its routes, and its DNS names in networks.
//!
//! Never: decides who gets a request (`store/routes/precedence.rs`). A write is only refused early here, with the
//! grant that it lacks.

use super::asks::{Ask, Asks};
use crate::Store;
use crate::gateway::{Routing, has_labels};
use crate::store::Place;
use std::cell::LazyCell;
use std::collections::BTreeSet;
use wsw_api::access::{Grant, Kind, Name, identity, nearest_stack, stack_of};
use wsw_api::gateway::labels::{self, Owner};
use wsw_api::gateway::route::{Route, Rule, Tls};
use wsw_api::gateway::{host, stack_log_id, traefik};
use wsw_api::id::TaskId;
use wsw_api::spec::ServiceSpec;

fn whole(host: &str) -> Grant {
    Grant::Host {
        host: host.to_owned(),
        path: String::new(),
    }
}

/// Returns the grants that stand for a route. A certificate is that of all paths of its host.
fn grants_of(route: &Route) -> Vec<Grant> {
    match &route.rule {
        Rule::Prefix { host, path } => {
            let own = Grant::Host {
                host: host.clone(),
                path: path.clone(),
            };
            let of_certificate = has_certificate(route).then(|| whole(host));
            of_certificate.into_iter().chain([own]).collect()
        }
        Rule::Traefik { .. } => route.hosts().into_iter().map(whole).collect(),
    }
}

fn has_certificate(route: &Route) -> bool {
    matches!(route.tls, Some(Tls::Secret(_)))
}

fn has_part(claims: &BTreeSet<Grant>, host: &str) -> bool {
    (claims.iter()).any(|it| matches!(it, Grant::Host { host: other, .. } if other == host))
}

/// The hosts and paths that other stacks have, by their grants or their routes.
pub(super) fn foreign_hosts(view: &Store, stack: &str) -> BTreeSet<Grant> {
    let others = view.grants().iter().filter(|(name, _)| *name != stack);
    let granted = others.flat_map(|(_, grants)| grants.iter().cloned());
    let mut all: BTreeSet<Grant> = granted.filter(|it| Place::of(it).is_some()).collect();
    let routing = Routing::of(view);
    for (id, route) in routing.routes() {
        let owner = view.service(&id).map(|it| &it.spec.annotations.labels);
        if owner.and_then(stack_of) != Some(stack) {
            all.extend(grants_of(route));
        }
    }
    all
}

/// True if the stack has a grant for a route, and no other stack a more specific claim to it.
pub(super) fn is_granted(
    view: &Store,
    stack: &str,
    route: &Grant,
    foreign: &BTreeSet<Grant>,
) -> bool {
    let best = |all: &BTreeSet<Grant>| {
        let covering = all.iter().filter(|it| it.covers(route));
        covering.filter_map(Place::of).map(Place::specificity).max()
    };
    let own = view.grants().get(stack).and_then(|grants| best(grants));
    own.is_some() && own >= best(foreign)
}

/// True if all requests for a host are the stack's own, so that its users may read their log.
pub fn has_whole_host(view: &Store, stack: &str, host: &str) -> bool {
    let (wanted, foreign) = (whole(host), foreign_hosts(view, stack));
    host != host::ANY && is_granted(view, stack, &wanted, &foreign) && !has_part(&foreign, host)
}

/// Returns the access log that the users of a stack read for a host. It lacks the requests that other stacks got
/// while they had the host.
pub fn access_log(view: &Store, stack: &str, host: &str) -> Option<TaskId> {
    let owner = identity(stack, view.generation(stack));
    has_whole_host(view, stack, host).then(|| stack_log_id(&owner, host))
}

impl Asks<'_> {
    /// A certificate and a router of Traefik are not limited to a path. So on a host that stacks share, they
    /// would take the requests of others.
    pub fn routes(&mut self, stack: &str) {
        if !has_labels(self.spec) {
            return;
        }
        let (view, own) = (self.view, &self.spec.annotations.labels);
        let foreign = LazyCell::new(|| foreign_hosts(view, stack));
        let owner = Owner::alone(Default::default(), own);
        let routes = labels::routes(owner).unwrap_or_else(|error| {
            self.add("route", Ask::Refused(error.message));
            Vec::new()
        });
        for route in &routes {
            for grant in grants_of(route) {
                self.add("route", Ask::Grant(grant));
            }
            for host in route.hosts() {
                let is_shared = has_certificate(route) && has_part(&foreign, host);
                self.privileged_if("certificate of a host that others use, too", is_shared);
            }
        }
        for (label, matcher) in traefik::rules(own) {
            let hosts = match matcher.is_bound_to_hosts() {
                true => matcher.named_hosts(),
                false => vec![host::ANY],
            };
            for host in hosts {
                self.add(&format!("label {label}"), Ask::Grant(whole(host)));
                let field = format!("label {label}, for a host that others use, too");
                self.privileged_if(&field, host != host::ANY && has_part(&foreign, host));
            }
        }
    }

    /// In a network that others use, too, a DNS name could take the connections that are meant for a service
    /// of theirs, or for a domain.
    pub fn aliases(&mut self, stack: &str) {
        let (view, spec) = (self.view, self.spec);
        let is_foreign = |labels| stack_of(labels) != Some(stack);
        for attachment in &spec.task.networks {
            let is_member = |other: &ServiceSpec| {
                (other.task.networks.iter()).any(|it| it.network == attachment.network)
            };
            let others = view.services().map(|it| &*it.spec);
            let others = others.filter(|it| is_member(it) && is_foreign(&it.annotations.labels));
            let taken: BTreeSet<&str> = others.flat_map(dns_names).collect();
            let network = view.network(&attachment.network);
            if taken.is_empty()
                && !network.is_some_and(|it| is_foreign(&it.spec.annotations.labels))
            {
                continue;
            }
            let stacks = view.stacks();
            let hostname = Some(&spec.task.container.hostname).filter(|it| !it.is_empty());
            for alias in attachment.aliases.iter().chain(hostname) {
                let name = Name::new(Kind::Alias, alias.to_ascii_lowercase());
                let nearest = nearest_stack(&name, stacks.iter().copied());
                let service = view.service_by_name(&name.name);
                let is_contested = alias.contains('.')
                    || alias.contains("{{")
                    || nearest.is_some_and(|it| it != stack)
                    || service.is_some_and(|it| is_foreign(&it.spec.annotations.labels))
                    || taken.iter().any(|it| it.eq_ignore_ascii_case(alias));
                if is_contested {
                    self.add(
                        "DNS name in a shared network",
                        Ask::Grant(Grant::Share(name)),
                    );
                }
            }
        }
    }
}

/// Returns the names of a service in all its networks.
fn dns_names(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    let aliases = spec.task.networks.iter().flat_map(|it| &it.aliases);
    let own = [&spec.annotations.name, &spec.task.container.hostname];
    aliases.chain(own).map(String::as_str)
}
