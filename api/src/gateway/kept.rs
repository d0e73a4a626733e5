//! The part of the table that a node stores, to serve the routes of its kept tasks without a manager.
//!
//! Invariants: keys and password hashes are among the secret rows only, and only for services whose secrets
//! may reach the disk. A request gets to the same route as with the whole table, or is refused.

use super::host;
use super::route::{Middleware, Route};
use super::table::{Key, Row, Table, addresses, disable_if};
use crate::id::ServiceId;
use crate::offline::Offline;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Rows without tasks: the node knows its own.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeptRows {
    pub plain: Vec<(Key, Row)>,
    /// They replace plain ones with the same keys.
    pub secret: Vec<(Key, Row)>,
}

fn has_passwords(route: &Route) -> bool {
    (route.middlewares.iter()).any(|step| matches!(**step, Middleware::BasicAuth(_)))
}

impl KeptRows {
    /// Chooses the rows for the services that have kept tasks on the node.
    pub fn of(table: &Table, kept: &BTreeMap<ServiceId, Offline>) -> Self {
        let rows = table.iter().take_while(|_| !kept.is_empty());
        let lists = rows.filter_map(|row| match row {
            (Key::Routes(owner), Row::Routes(routes)) => Some((*owner, routes)),
            _ => None,
        });
        let offline = |route: &Route| kept.get(&route.target.as_ref().ok()?.service).copied();
        let all = lists.clone().flat_map(|(_, routes)| routes);
        let served: Vec<_> = all.filter(|route| offline(route).is_some()).collect();
        let (mut plain, mut secret) = (Table::new(), Table::new());
        let copy =
            |to: &mut Table, key: Key| to.extend(table.get(&key).map(|it| (key, it.clone())));
        for route in &served {
            copy(&mut plain, Key::Settings);
            if offline(route) == Some(Offline::KeepWithSecrets) {
                for name in route.hosts() {
                    let wildcard = host::wildcard(name).map(Key::Certificate);
                    let own = Some(Key::Certificate(name.to_owned()));
                    let mut keys = own
                        .into_iter()
                        .chain(wildcard)
                        .filter(|_| route.tls.is_some());
                    if let Some(key) = keys.find(|key| table.contains_key(key)) {
                        copy(&mut secret, key);
                    }
                }
            }
        }
        for (owner, routes) in lists {
            // Routes of other services stay, because they keep requests from the served ones.
            let mut routes = routes.clone();
            routes.retain(|route| served.iter().any(|own| own.may_overlap(route)));
            if routes.is_empty() {
                continue;
            }
            for route in &routes {
                let services = route.targets().map(|target| target.service);
                for service in services.filter(|it| kept.contains_key(it)) {
                    copy(&mut plain, Key::Service(service));
                }
                if let Some(page) = route.error_page {
                    copy(&mut plain, Key::Page(page));
                }
            }
            let why = "its passwords are not stored";
            plain.insert(Key::Routes(owner), disable_if(&routes, has_passwords, why));
            if kept.get(&owner) == Some(&Offline::KeepWithSecrets)
                && routes.iter().any(|route| has_passwords(route))
            {
                secret.insert(Key::Routes(owner), Row::Routes(routes));
            }
        }
        for row in plain.values_mut() {
            match row {
                // Nobody asks for them without a manager, and they are tokens.
                Row::Settings(settings) => settings.webhooks.clear(),
                Row::Service(service) => service.judged = None,
                _ => {}
            }
        }
        plain.extend(
            addresses(table).map(|(address, own)| (Key::Address(address), Row::Address(own))),
        );
        Self {
            plain: plain.into_iter().collect(),
            secret: secret.into_iter().collect(),
        }
    }

    pub fn table(&self) -> Table {
        self.plain.iter().chain(&self.secret).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::gateway::labels::{self, Owner};
    use crate::gateway::route::BasicAuth;
    use std::sync::Arc;

    fn id(number: u8) -> ServiceId {
        ServiceId::from_bytes([number; 16])
    }

    /// Service 1 has a route with passwords, 2 one below it, and 3 one on another host.
    fn table() -> Table {
        let mut table = Table::from([(Key::Settings, Row::Settings(Default::default()))]);
        for (number, route) in [(1, "a.org"), (2, "a.org/admin"), (3, "b.org")] {
            let labels = [("wsw.http.route".into(), route.into())].into();
            let mut route = labels::routes(Owner::alone(id(number), &labels))
                .unwrap()
                .remove(0);
            route
                .middlewares
                .push(Arc::new(Middleware::BasicAuth(BasicAuth {
                    realm: String::new(),
                    users: Default::default(),
                    user_header: None,
                    hides_password: true,
                })));
            let host = Key::Certificate(route.hosts()[0].into());
            table.insert(host, Row::Certificate(Default::default()));
            table.insert(Key::Service(id(number)), Row::Service(Default::default()));
            table.insert(Key::Routes(id(number)), Row::Routes(vec![Arc::new(route)]));
        }
        table
    }

    #[test]
    fn secrets_are_stored_only_with_the_label() {
        let keys = |rows: &[(Key, Row)]| Vec::from_iter(rows.iter().map(|(key, _)| key.clone()));
        let plain = [
            Key::Settings,
            Key::Routes(id(1)),
            Key::Routes(id(2)),
            Key::Service(id(1)),
        ];
        for (offline, secret) in [
            (Offline::Keep, Vec::new()),
            (
                Offline::KeepWithSecrets,
                vec![Key::Routes(id(1)), Key::Certificate("a.org".into())],
            ),
        ] {
            let rows = KeptRows::of(&table(), &[(id(1), offline)].into());
            assert_eq!(
                (keys(&rows.plain), keys(&rows.secret)),
                (plain.to_vec(), secret)
            );
            assert!(!format!("{:?}", rows.plain).contains("BasicAuth"));
        }
        assert_eq!(
            KeptRows::of(&table(), &BTreeMap::new()),
            KeptRows::default()
        );
    }
}
