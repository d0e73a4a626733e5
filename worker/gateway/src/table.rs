//! The leader's table, indexed for requests.
//!
//! Invariants: a change costs time in proportion to its rows. A look-up does not depend on the number
//! of routes, except for Traefik's rules of the same host, or of none.

use crate::balance::{Service, Task};
use rustls::sign::CertifiedKey;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use wsw_api::gateway::certificate::Challenge;
use wsw_api::gateway::host;
use wsw_api::gateway::requests::Requests;
use wsw_api::gateway::route::{Facts, Route, Rule, Schemes};
use wsw_api::gateway::settings::Serving;
use wsw_api::gateway::shim::RouteCounts;
use wsw_api::gateway::table::{Changes, Key, Row, ServiceRow};
use wsw_api::id::PayloadId;
use wsw_api::payload::PayloadData;
use wsw_api::session::MAX_LOADS;
use wsw_api::{ServiceId, TaskId};
use wsw_x509::Served;

/// A route with its counters.
pub struct Entry {
    pub route: Arc<Route>,
    pub owner: ServiceId,
    pub counters: Arc<Counters>,
}

#[derive(Default)]
pub struct Counters {
    pub statuses: [AtomicU64; 5],
    pub nanos: AtomicU64,
}

/// Routes that share a request.
#[derive(Clone, Copy)]
pub struct Found<'a> {
    /// As the routes name it.
    pub host: &'a str,
    pub entries: &'a [Arc<Entry>],
}

/// Read at its first use.
struct Certificate(PayloadData, OnceLock<Option<Arc<CertifiedKey>>>);

struct Known {
    service: Arc<Service>,
    row: Option<ServiceRow>,
    tasks: BTreeMap<TaskId, Arc<Task>>,
}

type Index = HashMap<String, Vec<Arc<Entry>>>;

#[derive(Default)]
pub struct Table {
    pub settings: Serving,
    routes: HashMap<ServiceId, Vec<Arc<Entry>>>,
    /// By host and path.
    prefixes: Index,
    /// No such key was ever longer.
    longest: usize,
    /// By host.
    rules: Index,
    services: HashMap<ServiceId, Known>,
    certificates: HashMap<String, Certificate>,
    challenges: HashMap<String, Challenge>,
    pages: HashMap<PayloadId, PayloadData>,
}

impl Table {
    /// Changes rows. With `complete`, all others are removed; those that stay keep their connections
    /// and counters.
    pub fn apply(&mut self, complete: bool, mut rows: Changes) {
        if complete {
            let kept: BTreeSet<&Key> = rows.iter().map(|(key, _)| key).collect();
            let gone: Changes = (self.keys().filter(|key| !kept.contains(key)))
                .map(|key| (key, None))
                .collect();
            rows.extend(gone);
        }
        let mut touched = BTreeSet::new();
        for (key, row) in rows {
            if let Key::Service(id) | Key::Task(id, _) = key {
                touched.insert(id);
            }
            self.set(key, row);
        }
        for id in touched {
            let Known {
                service,
                row,
                tasks,
            } = self.known(id);
            service.set(
                row.clone().unwrap_or_default(),
                tasks.values().cloned().collect(),
            );
            if row.is_none() && tasks.is_empty() {
                self.services.remove(&id);
            }
        }
    }

    fn keys(&self) -> impl Iterator<Item = Key> {
        let services = self.services.iter().flat_map(|(id, known)| {
            let tasks = known.tasks.keys().map(|task| Key::Task(*id, *task));
            tasks.chain([Key::Service(*id)])
        });
        services
            .chain(self.routes.keys().copied().map(Key::Routes))
            .chain(self.certificates.keys().cloned().map(Key::Certificate))
            .chain(self.challenges.keys().cloned().map(Key::Challenge))
            .chain(self.pages.keys().copied().map(Key::Page))
    }

    fn known(&mut self, id: ServiceId) -> &mut Known {
        self.services.entry(id).or_insert_with(|| Known {
            service: Service::new(id),
            row: None,
            tasks: BTreeMap::new(),
        })
    }

    fn set(&mut self, key: Key, row: Option<Row>) {
        match (key, row) {
            (Key::Settings, Some(Row::Settings(settings))) => self.settings = settings,
            (Key::Routes(id), Some(Row::Routes(routes))) => self.set_routes(id, routes),
            (Key::Routes(id), _) => self.set_routes(id, Vec::new()),
            (Key::Service(id), Some(Row::Service(row))) => self.known(id).row = Some(row),
            (Key::Service(id), _) => self.known(id).row = None,
            (Key::Task(service, id), row) => {
                let tasks = &mut self.known(service).tasks;
                let old = match row {
                    Some(Row::Task(row)) if tasks.get(&id).is_some_and(|it| it.row == row) => None,
                    Some(Row::Task(row)) => tasks.insert(id, Task::new(service, id, row)),
                    _ => tasks.remove(&id),
                };
                old.inspect(|task| task.pool.flush());
            }
            (Key::Certificate(host), Some(Row::Certificate(pem))) => {
                (self.certificates).insert(host, Certificate(pem, OnceLock::new()));
            }
            (Key::Certificate(host), _) => drop(self.certificates.remove(&host)),
            (Key::Challenge(host), Some(Row::Challenge(it))) => {
                drop(self.challenges.insert(host, it))
            }
            (Key::Challenge(host), _) => drop(self.challenges.remove(&host)),
            (Key::Page(id), Some(Row::Page(page))) => drop(self.pages.insert(id, page)),
            (Key::Page(id), _) => drop(self.pages.remove(&id)),
            (Key::Settings | Key::Confirm | Key::Address(_), _) => {}
        }
    }

    fn set_routes(&mut self, owner: ServiceId, routes: Vec<Arc<Route>>) {
        let old = self.routes.remove(&owner).unwrap_or_default();
        for entry in &old {
            let (index, keys) = self.place(&entry.route);
            for key in keys {
                let entries = index.entry(key.to_owned()).or_default();
                entries.retain(|other| other.owner != owner);
                if entries.is_empty() {
                    index.remove(key);
                }
            }
        }
        let counters: HashMap<_, _> = old
            .iter()
            .map(|it| (&it.route.name, &it.counters))
            .collect();
        for route in routes {
            let counters = counters
                .get(&route.name)
                .copied()
                .cloned()
                .unwrap_or_default();
            let entry = Arc::new(Entry {
                route,
                owner,
                counters,
            });
            self.longest = self.longest.max(entry.route.name.len());
            let (index, keys) = self.place(&entry.route);
            for key in keys {
                let entries = index
                    .entry(key.to_owned())
                    .or_insert_with(|| Vec::with_capacity(1));
                entries.push(entry.clone());
            }
            self.routes.entry(owner).or_default().push(entry);
        }
    }

    /// Index of a route, and its keys there.
    fn place<'a>(&mut self, route: &'a Route) -> (&mut Index, Vec<&'a str>) {
        match &route.rule {
            Rule::Prefix { .. } => (&mut self.prefixes, vec![&route.name]),
            Rule::Traefik { matcher, .. } if matcher.is_bound_to_hosts() => {
                (&mut self.rules, route.hosts())
            }
            Rule::Traefik { .. } => (&mut self.rules, vec![host::ANY]),
        }
    }

    /// Finds the routes of a request: by its exact host, then by a wildcard, then by Traefik's rules. A route
    /// that leaves the request to others does not count.
    pub fn find(&self, request: &Facts<'_>, is_secure: bool) -> Option<Found<'_>> {
        if let Some(found) = self.by_prefix(request.host, request) {
            return Some(found);
        }
        let wildcard = host::wildcard(request.host).unwrap_or_default();
        (self.by_prefix(&wildcard, request))
            .or_else(|| self.by_rule([request.host, &wildcard, host::ANY], request, is_secure))
    }

    fn by_prefix(&self, host: &str, request: &Facts<'_>) -> Option<Found<'_>> {
        let path = request.path;
        // One byte more shows whether a segment ends there.
        let room = self.longest.checked_sub(host.len())? + 1;
        let whole = [host, path.get(..room).unwrap_or(path)].concat();
        let mut name = whole.as_str();
        loop {
            if let Some((key, entries)) = self.prefixes.get_key_value(name)
                && !entries.iter().any(|it| it.route.leaves(request.host, path))
            {
                let host = key.get(..host.len())?;
                return Some(Found { host, entries });
            }
            name = name.rsplit_once('/')?.0;
        }
    }

    fn by_rule(&self, hosts: [&str; 3], request: &Facts<'_>, is_secure: bool) -> Option<Found<'_>> {
        let lists = hosts
            .into_iter()
            .filter_map(|it| self.rules.get_key_value(it));
        let all = lists.flat_map(|(host, entries)| entries.iter().map(move |it| (host, it)));
        let matching = all.filter_map(|(host, entry)| {
            let route = &entry.route;
            let Rule::Traefik { matcher, priority } = &route.rule else {
                return None;
            };
            // Among equals, one that serves the request wins over one that redirects it.
            let serves = is_secure || route.schemes != Schemes::Https;
            let fits = !(is_secure && route.schemes == Schemes::Http)
                && matcher.matches(request)
                && !route.leaves(request.host, request.path);
            fits.then_some(((priority, serves, Reverse(&route.name)), host, entry))
        });
        let (_, host, entry) = matching.max_by_key(|(rank, ..)| *rank)?;
        let entries = std::slice::from_ref(entry);
        Some(Found { host, entries })
    }

    pub fn service(&self, id: ServiceId) -> Option<&Arc<Service>> {
        self.services.get(&id).map(|known| &known.service)
    }

    pub fn certificate(&self, host: &str) -> Option<Arc<CertifiedKey>> {
        let wildcard = || self.certificates.get(&host::wildcard(host)?);
        let Certificate(pem, key) = self.certificates.get(host).or_else(wildcard)?;
        let read = || Some(Arc::new(Served::read(pem.reveal()).ok()?.key));
        key.get_or_init(read).clone()
    }

    pub fn challenge(&self, host: &str) -> Option<&Challenge> {
        self.challenges.get(host)
    }

    pub fn page(&self, id: PayloadId) -> Option<PayloadData> {
        self.pages.get(&id).cloned()
    }

    /// Reports about the updates that are judged, of the services that have had requests.
    pub fn requests(&self) -> Vec<(ServiceId, Requests)> {
        let judged = (self.services.iter())
            .filter(|(_, it)| it.row.as_ref().is_some_and(|row| row.judged.is_some()));
        let now = std::time::Instant::now();
        let reports =
            judged.filter_map(|(id, known)| Some((*id, known.service.outcomes.report(now)?)));
        let has_news = |report: &Requests| {
            *report
                != Requests {
                    judged: report.judged,
                    ..Requests::default()
                }
        };
        reports
            .filter(|(_, report)| has_news(report))
            .take(MAX_LOADS)
            .collect()
    }

    /// Counters of the routes that have had requests.
    pub fn counts(&self) -> Vec<RouteCounts> {
        let counts = self.routes.values().flatten().filter_map(|entry| {
            let statuses = entry
                .counters
                .statuses
                .each_ref()
                .map(|it| it.load(Relaxed));
            let owner = self.services.get(&entry.owner)?.row.as_ref()?;
            (statuses != [0; 5]).then(|| RouteCounts {
                route: entry.route.name.clone(),
                service: owner.name.clone(),
                statuses,
                nanos: entry.counters.nanos.load(Relaxed),
            })
        });
        counts.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::headers::Fields;
    use std::net::Ipv4Addr;
    use wsw_api::gateway::labels::{self, Owner};

    fn routes(service: u8, list: &str) -> (Key, Option<Row>) {
        let service = ServiceId::from_bytes([service; 16]);
        let labels = [("wsw.http.route", list), ("wsw.http.tls", "off")];
        let labels = labels
            .map(|(name, value)| (name.into(), value.into()))
            .into();
        let owner = Owner::alone(service, &labels);
        let routes = labels::routes(owner).unwrap().into_iter().map(Arc::new);
        (Key::Routes(service), Some(Row::Routes(routes.collect())))
    }

    fn find(table: &Table, host: &str, path: &str) -> Vec<String> {
        let request = Facts {
            host,
            path,
            method: "GET",
            client: Ipv4Addr::LOCALHOST.into(),
            headers: &Fields(&http::HeaderMap::new()),
        };
        let entries = table
            .find(&request, false)
            .into_iter()
            .flat_map(|it| it.entries);
        entries.map(|entry| entry.route.name.clone()).collect()
    }

    #[test]
    fn the_exact_host_wins_and_then_the_longest_prefix_of_whole_segments() {
        let mut table = Table::default();
        table.apply(
            true,
            vec![routes(
                1,
                "a.org, a.org/x, a.org/x/yyyyyy, *.org, *.org/z, c.org/c",
            )],
        );
        for (host, path, wanted) in [
            ("a.org", "/", "a.org"),
            ("a.org", "/x", "a.org/x"),
            ("a.org", "/xy", "a.org"),
            ("a.org", "/x/yyyyyy/more/than/the/longest", "a.org/x/yyyyyy"),
            ("a.org", "/x/yyyyyyy", "a.org/x"),
            ("a.org", "/z", "a.org"),
            ("b.org", "/z/", "*.org/z"),
            ("c.org", "/other", "*.org"),
            ("a-name-that-is-longer-than-all.org", "/", "*.org"),
        ] {
            assert_eq!(find(&table, host, path), [wanted], "{host}{path}");
        }
        assert!(find(&table, "a.b.org", "/").is_empty());
    }

    #[test]
    fn a_route_does_not_get_what_it_leaves_to_others() {
        let router = |name: &str, host: &str, priority| {
            let (_, Some(Row::Routes(mut all))) = routes(1, host) else {
                panic!("no routes");
            };
            let mut route = Arc::unwrap_or_clone(all.remove(0));
            let matcher = wsw_api::gateway::route::Matcher::Host(host.into());
            (route.name, route.rule) = (name.into(), Rule::Traefik { matcher, priority });
            route
        };
        let row = |service, route| {
            let key = Key::Routes(ServiceId::from_bytes([service; 16]));
            (key, Some(Row::Routes(vec![Arc::new(route)])))
        };
        let wide = router("*.org", "*.org", 9999);
        let prefix = Rule::Prefix {
            host: "*.org".into(),
            path: String::new(),
        };
        for rule in [wide.rule.clone(), prefix] {
            let except = [("a.org", ""), ("b.org", "/x")]
                .map(|(host, path)| (host.to_owned(), BTreeSet::from([path.to_owned()])));
            let wide = Route {
                rule,
                except: except.into(),
                ..wide.clone()
            };
            let mut table = Table::default();
            table.apply(true, vec![row(1, wide), row(2, router("a", "a.org", 1))]);
            assert_eq!(find(&table, "a.org", "/"), ["a"]);
            assert_eq!(find(&table, "b.org", "/xy"), ["*.org"]);
            assert!(find(&table, "b.org", "/x/y").is_empty());
        }
    }

    #[test]
    fn a_change_replaces_the_routes_of_one_service_and_a_complete_table_all() {
        let mut table = Table::default();
        table.apply(true, vec![routes(1, "a.org, b.org"), routes(2, "a.org")]);
        assert_eq!(find(&table, "a.org", "/").len(), 2);
        table.apply(false, vec![routes(1, "c.org")]);
        assert_eq!(
            ["a.org", "b.org", "c.org"].map(|it| find(&table, it, "/").len()),
            [1, 0, 1]
        );
        table.apply(true, vec![routes(1, "c.org")]);
        assert_eq!((table.prefixes.len(), table.routes.len()), (1, 1));
    }
}
