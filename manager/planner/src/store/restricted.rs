//! The state as a user sees it: a store with nothing but that user's stacks, so that no reader can forget a
//! filter.
//!
//! Invariant: it begins empty, so a new table is hidden until it is added here.
//! Never: the basis of a decision. Names, ports and addresses of other stacks look free in it.

use super::places::{self, COPY_OF, FOUND_PATHS, HIDDEN_PLACE};
use super::{ChangeSet, Store};
use std::sync::Arc;
use wsw_api::access::{Grant, Kind, Name, User, stack_of};
use wsw_api::gateway::settings::CONFIG;
use wsw_api::labels::{BACKUP_SECRET, BACKUP_TO, Labels};
use wsw_api::object::{Cluster, Service, Suspensions};
use wsw_api::payload::PayloadKind;
use wsw_api::trust::JoinTokens;
use wsw_api::volume::VolumeClaim;

impl Store {
    /// Returns the part of the state that a user may read.
    pub fn seen_by(&self, user: &User) -> Self {
        if user.is_admin() {
            return self.clone();
        }
        let mut seen = self.without_stacks();
        let is_own = |labels: &Labels| user.has_stack(stack_of(labels));
        let is_shared = |kind: Kind, name: &str| {
            let share = Grant::share(kind, name);
            user.stacks
                .iter()
                .any(|stack| self.is_granted(stack, &share))
        };
        for network in self.networks() {
            if is_own(&network.spec.annotations.labels) || is_shared(Kind::Network, network.name())
            {
                seen.insert_network(network.clone());
            }
        }
        for payload in self.payloads() {
            let labels = &payload.spec.annotations.labels;
            if is_own(labels) || is_shared(payload.kind.into(), &payload.family) {
                seen.insert_payload(payload.clone());
            }
        }
        for service in self.all_services() {
            if is_own(&service.spec.annotations.labels) {
                seen.copy_service(self, service);
            }
        }
        for stack in &user.stacks {
            let grants = self.grants.get_key_value(stack);
            seen.grants
                .extend(grants.map(|(name, own)| (name.clone(), own.clone())));
            seen.sources
                .extend(self.source(stack).map(|own| (stack.clone(), own.clone())));
            for release in self.releases_of(stack) {
                seen.releases
                    .insert((stack.clone(), release.head.number), release.clone());
            }
        }
        let owners = self
            .owners
            .iter()
            .filter(|(_, stack)| user.stacks.contains(*stack));
        seen.owners = owners
            .map(|(name, stack)| (name.clone(), stack.clone()))
            .collect();
        seen.copy_data(self, user);
        seen
    }

    /// Returns the nodes and the swarm's settings, without credentials and without what nodes say about tasks.
    fn without_stacks(&self) -> Self {
        let cluster = self.cluster.as_deref().map(|cluster| Cluster {
            root_key: String::new(),
            join_tokens: JoinTokens {
                worker: String::new(),
                manager: String::new(),
            },
            unlock_key: None,
            rotation: None,
            suspended: Suspensions::default(),
            backup_keys: wsw_api::object::BackupKeys::default(),
            unrecorded_data: wsw_api::local_data::UnrecordedData::default(),
            ..without_place(cluster)
        });
        let mut seen = Self {
            index: self.index,
            time: self.time,
            wall_ahead: self.wall_ahead,
            cluster: cluster.map(Arc::new),
            nodes: self.nodes.clone(),
            managers: self.managers.clone(),
            awaited: self.awaited.clone(),
            sessions: self.sessions.clone(),
            certificates: self.certificates.clone(),
            holders: self.holders.clone(),
            issuers: self.issuers.clone(),
            unlisted_config: self.payload_by_name(PayloadKind::Config, CONFIG).cloned(),
            ..Self::default()
        };
        for node in self
            .nodes()
            .filter(|it| !it.description.problems.is_empty())
        {
            let mut node = node.clone();
            Arc::make_mut(&mut Arc::make_mut(&mut node).description)
                .problems
                .clear();
            seen.nodes.insert(node.id, node);
        }
        seen
    }

    /// Adds a service of the whole state with its tasks.
    fn copy_service(&mut self, whole: &Self, service: &Arc<Service>) {
        let id = service.id;
        for (_, row) in whole.templates.range((id, 0)..=(id, u64::MAX)) {
            self.put_template(&row.template);
        }
        self.index_service(service);
        self.own_vips(service);
        self.services.insert(id, service.clone());
        self.scales
            .extend(whole.scales.get(&id).map(|it| (id, it.clone())));
        self.followed
            .extend(whole.followed(&id).map(|it| (id, it.clone())));
        self.failures
            .extend(whole.failures.get(&id).map(|it| (id, it.clone())));
        let mut touched = ChangeSet::default();
        for task in whole.tasks_of_service(&id) {
            self.insert_task((**task).clone(), &mut touched);
            if let Some(addresses) = whole.addresses.get(&task.id) {
                self.insert_addresses(task.id, addresses.clone());
            }
        }
    }

    /// Adds the user's volumes and key-value stores.
    fn copy_data(&mut self, whole: &Self, user: &User) {
        let is_own = |kind, name: &str| user.has_stack(whole.owner(&Name::new(kind, name)));
        let mut touched = ChangeSet::default();
        for claim in whole
            .volume_claims()
            .filter(|it| is_own(Kind::Volume, &it.name))
        {
            let mut seen = claim.clone();
            for place in places::all(whole) {
                hide_place(Arc::make_mut(&mut seen), place);
            }
            self.set_volume_claim(&claim.name, Some(seen), &mut touched);
        }
        for (node, strays) in &whole.strays {
            let own = strays.iter().filter(|it| is_own(Kind::Volume, &it.name));
            self.set_strays(*node, &own.cloned().collect::<Vec<_>>(), &mut touched);
        }
        self.values = whole.values.only(|store| is_own(Kind::Store, store));
    }
}

/// Returns the swarm's settings without the place and the secret of its backups. The labels stay, since they
/// decide whether a volume has a schedule.
fn without_place(cluster: &Cluster) -> Cluster {
    let mut cluster = cluster.clone();
    for (label, value) in &mut cluster.spec.annotations.labels {
        match label.as_str() {
            BACKUP_TO | COPY_OF | FOUND_PATHS => HIDDEN_PLACE.clone_into(value),
            BACKUP_SECRET => "(hidden)".clone_into(value),
            _ => {}
        }
    }
    cluster
}

/// Removes a place of the swarm's backups from the repositories and the messages of a claim.
fn hide_place(claim: &mut VolumeClaim, place: &str) {
    let own = &mut *claim.backups;
    let restore = claim.moving.as_mut().and_then(|it| it.restore.as_mut());
    let repositories = (own.last.iter_mut().map(|it| &mut it.0))
        .chain(own.running.iter_mut().map(|it| &mut it.repository))
        .chain(restore.map(|it| &mut it.0));
    let failures = own.failure.iter_mut().chain(&mut claim.failed_move);
    let texts = (repositories.map(|it| &mut it.url))
        .chain(failures.map(|it| &mut it.reason))
        .chain(&mut own.warning);
    for text in texts {
        *text = places::without_place(text, place);
    }
}
