//! A Compose project: its edits, and the release that `wsw deploy` makes of it.

use super::swarm::{Answer, Swarm};
use crate::bugs::Bug;
use crate::chance;
use crate::host::now;
use crate::tasks::FAILING;
use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::automation::STACK;
use wsw_api::control::Write;
use wsw_api::labels::{MOVE, OFFLINE, SCALE_MAX, SCALE_MIN, SCALE_TARGET};
use wsw_api::release::{Part, Release, Step};
use wsw_api::spec::{Mount, PortConfig, ServiceMode, ServiceSpec, UpdateConfig, UpdateOrder};
use wsw_api::time::SECOND;
use wsw_planner::release::{self, data};

pub const APP: &str = "app";
pub const VOLUMES: [&str; 2] = ["app_rows", "app_files"];
const NAMES: [&str; 5] = ["app_a", "app_b", "app_c", "app_d", "app_e"];
const MAX_SERVICES: usize = 3;

/// Services by name.
pub type Services = BTreeMap<String, ServiceSpec>;

/// See the module's documentation.
#[derive(Default)]
pub struct Project {
    pub services: Services,
    versions: u64,
}

fn mount(volume: &str) -> Mount {
    let mut mount = crate::volumes::mount("cluster");
    (mount.source, mount.target) = (volume.into(), format!("/{volume}"));
    let labels = &mut mount.volume.get_or_insert_default().labels;
    labels.retain(|name, _| name == MOVE && volume == VOLUMES[1]);
    mount
}

/// Chooses one volume, or both.
fn mounts() -> Vec<Mount> {
    let volumes = [&VOLUMES[..1], &VOLUMES[..1], &VOLUMES[1..], &VOLUMES[..]][chance::below(4)];
    volumes.iter().map(|volume| mount(volume)).collect()
}

impl Project {
    fn free_name(&self) -> String {
        let mut free = NAMES.to_vec();
        free.retain(|name| !self.services.contains_key(*name));
        chance::one(&free).unwrap().to_owned()
    }

    /// Chooses a service. A project always has one.
    fn any(&mut self) -> &mut ServiceSpec {
        let at = chance::below(self.services.len());
        self.services.values_mut().nth(at).unwrap()
    }

    pub fn add(&mut self) {
        if self.services.len() == MAX_SERVICES {
            self.remove();
        }
        let replicas = [1, 1, 1, 2, 0][chance::below(5)];
        let mut spec = crate::small_cluster::service(ServiceMode::Replicated { replicas });
        spec.annotations.name = self.free_name();
        let labels = &mut spec.annotations.labels;
        labels.insert(STACK.into(), APP.into());
        if chance::below(6) == 0 {
            labels.insert(OFFLINE.into(), "keep".into());
        }
        if chance::below(4) == 0 {
            let rule = [(SCALE_MIN, "0"), (SCALE_MAX, "3"), (SCALE_TARGET, "rate=9")];
            labels.extend(rule.map(|(name, value)| (name.into(), value.into())));
            spec.endpoint.ports.push(PortConfig {
                target: 80,
                ..PortConfig::default()
            });
        }
        let settings = UpdateConfig {
            monitor: 2 * SECOND,
            order: match chance::below(8) {
                0 => UpdateOrder::StartFirst,
                _ => UpdateOrder::StopFirst,
            },
            ..UpdateConfig::default()
        };
        (spec.update, spec.rollback) = (Some(settings), Some(settings));
        spec.task.restart.delay = [0, 5 * SECOND, 5 * SECOND][chance::below(3)];
        spec.task.container.stop_grace_period = Some([1, 4, 15][chance::below(3)] * SECOND);
        spec.task.container.mounts = mounts();
        self.services.insert(spec.annotations.name.clone(), spec);
    }

    pub fn remove(&mut self) {
        let name = self.any().annotations.name.clone();
        if self.services.len() == 1 {
            self.add();
        }
        self.services.remove(&name);
    }

    pub fn rename(&mut self) {
        let (old, new) = (self.any().annotations.name.clone(), self.free_name());
        let mut spec = self.services.remove(&old).unwrap();
        spec.annotations.name.clone_from(&new);
        self.services.insert(new, spec);
    }

    pub fn new_version(&mut self) {
        self.versions += 1;
        self.any().task.container.image = format!("app:v{}", self.versions);
    }

    pub fn other_volumes(&mut self) {
        self.any().task.container.mounts = mounts();
    }

    pub fn other_replicas(&mut self) {
        let replicas = chance::below(4) as u64;
        self.any().mode = ServiceMode::Replicated { replicas };
    }

    /// Deals the published ports anew, so that services take them from each other.
    pub fn other_ports(&mut self) {
        let first = chance::below(MAX_SERVICES);
        for (at, spec) in self.services.values_mut().enumerate() {
            spec.endpoint.ports.retain(|port| port.published == 0);
            spec.endpoint.ports.push(PortConfig {
                target: 80,
                published: 8_000 + ((first + at) % MAX_SERVICES) as u16,
                ..PortConfig::default()
            });
        }
    }

    /// Returns the services, one of them in a version that fails.
    pub fn failing(&mut self) -> Services {
        let name = self.any().annotations.name.clone();
        let mut services = self.services.clone();
        services.get_mut(&name).unwrap().task.container.image = FAILING.into();
        services
    }
}

/// One line for the report of a failure.
pub fn describe(services: &Services) -> String {
    let describe = |(name, spec): (&String, &ServiceSpec)| {
        let container = &spec.task.container;
        let volumes: Vec<_> = container.mounts.iter().map(|it| &*it.source).collect();
        let (ServiceMode::Replicated { replicas }, Some(update)) = (spec.mode, spec.update) else {
            unreachable!("a project has no other services");
        };
        let (image, volumes, order) = (&container.image, volumes.join("+"), update.order);
        format!("{name}({replicas} of {image} on {volumes}, {order:?})")
    };
    services.iter().map(describe).collect::<Vec<_>>().join(" ")
}

/// Completes the services, asks the nodes for their data, and claims what they have.
fn keep_data(swarm: &mut Swarm, services: &mut Services, is_rollback: bool) -> Answer {
    let view = swarm.store.clone();
    let own_volume = |_, _: &str| -> String { unreachable!("all volumes have names") };
    for (name, spec) in services.iter_mut() {
        let current = view.service_by_name(name);
        spec.task.force_update = current.map_or(0, |it| it.spec.task.force_update);
        match is_rollback {
            true => data::restore(&view, spec, &own_volume),
            false => data::complete(&view, spec, &data::Hints::default(), &own_volume),
        };
    }
    let mut survey = data::Survey {
        stack: APP.into(),
        ..data::Survey::default()
    };
    let (asked, nodes) = data::questions(&view, &survey, services.values());
    let reached = swarm.hosts.iter().filter(|host| host.is_connected());
    for host in reached.filter(|host| nodes.contains(&host.node())) {
        let found =
            (asked.iter()).filter_map(|it| Some((it.clone(), host.tasks.volumes.find(it)?)));
        (survey.answers).insert(host.node(), data::Answer::Has(found.collect()));
    }
    let mut specs: Vec<_> = services.values_mut().collect();
    let placed = data::place(&view, &survey, &mut specs).map_err(|error| error.message)?;
    let mut claims = placed.claims.into_iter();
    claims.try_for_each(|(name, node)| swarm.write(Write::ClaimVolume { name, node }))
}

/// Begins a release of these services, as the Engine API does.
pub fn deploy(swarm: &mut Swarm, mut services: Services, restores: Option<u64>) -> Answer {
    let number = release::next_number(&swarm.store, APP).map_err(|error| error.message)?;
    keep_data(swarm, &mut services, restores.is_some())?;
    let view = swarm.store.clone();
    let mut wanted: BTreeMap<&str, Option<ServiceSpec>> = BTreeMap::new();
    for service in view.services() {
        let stays = swarm.bug == Some(Bug::RemovesLast);
        wanted.insert(service.name(), stays.then(|| (*service.spec).clone()));
    }
    wanted.extend((services.iter()).map(|(name, spec)| (name.as_str(), Some(spec.clone()))));
    let part = |(name, spec): (&str, Option<ServiceSpec>)| {
        let is_same = spec.as_ref() == view.service_by_name(name).map(|it| &*it.spec);
        Arc::new(Part {
            name: name.to_owned(),
            spec: spec.map(Arc::new),
            auth: None,
            step: if is_same {
                Step::Unchanged
            } else {
                Step::Waiting
            },
            before: None,
            is_replaced: false,
        })
    };
    let mut parts: Vec<_> = wanted.into_iter().map(part).collect();
    if parts.iter().all(|part| part.step == Step::Unchanged) {
        return Ok(());
    }
    let mut copy = view.clone();
    release::mark_replaced((&view, &mut copy), &mut parts, &[], now());
    release::review(copy, &parts, now(), &mut chance::id).map_err(|it| it.message)?;
    let head = Release {
        stack: APP.into(),
        number,
        id: chance::next(),
        timeout: 20 * SECOND,
        restores,
        ..Release::default()
    };
    (swarm.checks.writers).ask_for(&services.values().collect::<Vec<_>>());
    let mut writes = release::begin(&view, &head, &parts).into_iter();
    writes.try_for_each(|write| swarm.write(write))
}
