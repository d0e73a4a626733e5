//! Everything that the operator types, and the faults between the commands.
//!
//! To add a command: a function, and its row in [`COMMANDS`]. One that names a volume and replaces its
//! data tells the ledger (`volumes.rs`); one that puts services on a volume tells `writers.rs`.

use super::project::{self, APP, Project, Services, VOLUMES};
use super::swarm::{Answer, HOSTS, Swarm};
use crate::chance;
use crate::host::now;
use std::sync::Arc;
use wsw_api::automation::Scale;
use wsw_api::control::{Rollback, Write};
use wsw_api::entry::Change;
use wsw_api::id::NodeId;
use wsw_api::labels::STOPPED;
use wsw_api::object::Service;
use wsw_api::payload::{PayloadData, PayloadKind, PayloadSpec};
use wsw_api::presence::Goodbye;
use wsw_api::release::State;
use wsw_api::spec::{Annotations, Availability, ServiceMode, ServiceSpec};
use wsw_api::volume::Repository;
use wsw_planner::{Autoscale, Store};

/// Name, weight and effect.
pub type Command = (&'static str, usize, fn(&mut Operator) -> Answer);

pub const CONFIRM: Command = ("swarm confirm", 1, Operator::confirm);

pub const COMMANDS: &[Command] = &[
    ("deploy", 4, |it| it.edit(|_| {})),
    ("deploy a rename", 6, |it| it.edit(Project::rename)),
    ("deploy a version", 4, |it| it.edit(Project::new_version)),
    ("deploy another service", 4, |it| it.edit(Project::add)),
    ("deploy a removal", 3, |it| it.edit(Project::remove)),
    ("deploy other volumes", 2, |it| {
        it.edit(Project::other_volumes)
    }),
    ("deploy replicas", 2, |it| it.edit(Project::other_replicas)),
    ("deploy other ports", 3, |it| it.edit(Project::other_ports)),
    ("deploy a failing version", 4, Operator::deploy_failing),
    ("stack rollback", 5, Operator::roll_stack_back),
    ("stack rm", 2, Operator::remove_stack),
    ("service rollback", 3, Operator::roll_service_back),
    ("service scale", 5, Operator::scale),
    ("service stop", 2, |it| it.update(stop)),
    ("service start", 2, |it| it.update(start)),
    ("service restart", 2, |it| it.update(restart)),
    ("service rm", 3, Operator::remove_service),
    ("sleep", 3, Operator::sleep),
    ("wake", 3, Operator::wake),
    ("node drain", 3, |it| it.set(Availability::Drain)),
    ("node pause", 1, |it| it.set(Availability::Pause)),
    ("node activate", 3, |it| it.set(Availability::Active)),
    ("node rm --force", 1, Operator::remove_node),
    ("swarm leave, join", 3, Operator::leave_and_join),
    ("systemctl stop wsw", 3, Operator::stop_daemon),
    ("reboot", 2, Operator::reboot),
    ("poweroff of all", 2, Operator::power_all_off),
    ("swarm backup", 3, Operator::back_up_swarm),
    ("swarm restore", 3, Operator::restore_swarm),
    CONFIRM,
    ("volume prune", 5, Operator::prune),
    ("volume move", 5, Operator::move_volume),
    ("volume cancel", 1, Operator::cancel),
    ("volume backup", 4, Operator::back_up),
    ("volume restore", 4, Operator::restore),
    ("volume claim", 3, Operator::claim),
    ("volume release", 1, Operator::release),
    ("volume rm", 4, Operator::remove_volume),
];

pub const FAULTS: &[Command] = &[
    ("(a node is cut off)", 3, Operator::cut),
    ("(a daemon restarts)", 2, Operator::restart_daemon),
    ("(a node loses power)", 1, Operator::lose_power),
    ("(a task crashes)", 2, Operator::crash),
    ("(another manager leads)", 1, Operator::elect),
];

const SECRET: &str = "keys";

/// A user with a swarm, a project and backups.
pub struct Operator {
    pub swarm: Swarm,
    project: Project,
    backup: Option<Store>,
    /// Volumes and IDs of snapshots.
    snapshots: Vec<(String, String)>,
    /// What the last command has chosen.
    pub arguments: Vec<String>,
}

fn stop(spec: &mut ServiceSpec) {
    (spec.annotations.labels).insert(STOPPED.into(), "true".into());
}

fn start(spec: &mut ServiceSpec) {
    spec.annotations.labels.remove(STOPPED);
}

fn restart(spec: &mut ServiceSpec) {
    start(spec);
    spec.task.force_update += 1;
}

fn repository(volume: &str) -> Repository {
    Repository {
        url: format!("/backups/{volume}"),
        secret: SECRET.into(),
    }
}

impl Operator {
    pub fn new(mut swarm: Swarm) -> Self {
        let spec = Box::new(PayloadSpec {
            annotations: Annotations {
                name: SECRET.into(),
                ..Annotations::default()
            },
            data: PayloadData::new(b"word".to_vec()),
            templated: false,
        });
        let kind = PayloadKind::Secret;
        assert_eq!(swarm.write(Write::CreatePayload { kind, spec }), Ok(()));
        swarm.add_user();
        let mut project = Project::default();
        project.add();
        Self {
            swarm,
            project,
            backup: None,
            snapshots: Vec::new(),
            arguments: Vec::new(),
        }
    }

    /// Leaves a volume on a node, as `docker compose up` and `down` do.
    pub fn use_compose(&mut self) -> Answer {
        let (name, host) = (self.volume(), self.host());
        let swarm = &mut self.swarm;
        swarm.hosts[host].tasks.volumes.fill(&name, &swarm.checks);
        Ok(())
    }

    /// Chooses a host; those with volumes more often.
    fn host(&mut self) -> usize {
        let has_any = |host: usize| self.swarm.hosts[host].tasks.volumes.names().count() > 0;
        let first = chance::below(HOSTS);
        let host = if has_any(first) {
            first
        } else {
            chance::below(HOSTS)
        };
        self.arguments.push(format!("h{host}"));
        host
    }

    fn node(&mut self) -> NodeId {
        let host = self.host();
        self.swarm.hosts[host].node()
    }

    fn volume(&mut self) -> String {
        let name = VOLUMES[chance::below(3) / 2].to_owned();
        self.arguments.push(name.clone());
        name
    }

    fn service(&mut self, fits: fn(&Store, &Service) -> bool) -> Result<Arc<Service>, String> {
        let store = &self.swarm.store;
        let all: Vec<_> = store.services().filter(|it| fits(store, it)).collect();
        let service = chance::one(&all).ok_or("there is no such service")?;
        self.arguments.push(service.name().to_owned());
        Ok(service.clone())
    }

    fn deploy(&mut self, services: Services, restores: Option<u64>) -> Answer {
        self.arguments.push(project::describe(&services));
        project::deploy(&mut self.swarm, services, restores)
    }

    fn edit(&mut self, edit: fn(&mut Project)) -> Answer {
        edit(&mut self.project);
        self.deploy(self.project.services.clone(), None)
    }

    fn deploy_failing(&mut self) -> Answer {
        if chance::below(2) == 0 {
            self.project.rename();
        }
        let services = self.project.failing();
        self.deploy(services, None)
    }

    fn roll_stack_back(&mut self) -> Answer {
        let store = self.swarm.store.clone();
        let last = store.last_release(APP).ok_or("there is no release")?;
        if last.head.state.is_in_progress() {
            return self.swarm.write(Write::CancelRelease { stack: APP.into() });
        }
        let mut complete: Vec<_> = store.releases_of(APP).collect();
        complete.retain(|it| it.head.state == State::Complete);
        let earlier = chance::one(&complete).ok_or("no release is complete")?;
        let specs = earlier.parts.values().filter_map(|it| it.spec.as_deref());
        let services = specs.map(|spec| (spec.annotations.name.clone(), spec.clone()));
        self.deploy(services.collect(), Some(earlier.head.number))
    }

    fn remove_stack(&mut self) -> Answer {
        let all: Vec<_> = self.swarm.store.services().map(|it| it.id).collect();
        (all.into_iter()).try_for_each(|id| self.swarm.write(Write::RemoveService { id }))
    }

    fn remove_service(&mut self) -> Answer {
        let id = self.service(|_, _| true)?.id;
        self.swarm.write(Write::RemoveService { id })
    }

    fn write_service(
        &mut self,
        change: impl FnOnce(&mut ServiceSpec),
        rollback: Rollback,
        is_scaling: bool,
    ) -> Answer {
        let service = self.service(|_, _| true)?;
        let mut spec = Box::new((*service.spec).clone());
        change(&mut spec);
        self.swarm.write(Write::UpdateService {
            id: service.id,
            version: service.meta.version,
            spec,
            rollback,
            is_scaling,
        })
    }

    fn update(&mut self, change: fn(&mut ServiceSpec)) -> Answer {
        self.write_service(change, Rollback::No, false)
    }

    fn scale(&mut self) -> Answer {
        let replicas = chance::below(4) as u64;
        self.arguments.push(format!("to {replicas}"));
        let change = |spec: &mut ServiceSpec| spec.mode = ServiceMode::Replicated { replicas };
        self.write_service(change, Rollback::No, true)
    }

    /// The earlier version may have other volumes: its user asks for them.
    fn roll_service_back(&mut self) -> Answer {
        let before = self.swarm.store.clone();
        self.write_service(|_| {}, Rollback::Previous, false)?;
        let Swarm { store, checks, .. } = &self.swarm;
        let name = self.arguments.last().map_or("", String::as_str);
        let own = store.service_by_name(name).map(|it| &*it.spec);
        let running = before.services().map(|it| &it.spec);
        let coming = before.last_release(APP).into_iter();
        let coming =
            coming.filter(|it| it.head.state.is_in_progress() || it.head.state == State::Paused);
        for other in running.chain(coming.flat_map(|it| it.specs())) {
            let pair: Vec<_> = own.into_iter().chain([&**other]).collect();
            checks.writers.ask_for(&pair);
        }
        Ok(())
    }

    /// Stands for a minute without requests.
    fn sleep(&mut self) -> Answer {
        let service = self.service(|store, it| store.scale_rule(it).is_some())?;
        let scale = Some(Scale {
            replicas: 0,
            since: now(),
            reason: "no requests".into(),
            is_manual: false,
        });
        let service = service.id;
        self.swarm.changes.push(Change::SetScale { service, scale });
        Ok(())
    }

    fn wake(&mut self) -> Answer {
        let mut autoscale = Autoscale::default();
        autoscale.wake(self.service(Store::is_asleep)?.id);
        for (service, scale) in autoscale.decide(&self.swarm.store, now()) {
            let scale = Some(scale);
            self.swarm.changes.push(Change::SetScale { service, scale });
        }
        Ok(())
    }

    fn set(&mut self, availability: Availability) -> Answer {
        let id = self.node();
        let node = self.swarm.store.node(&id).ok_or("there is no such node")?;
        let (version, mut spec) = (node.meta.version, Box::new(node.spec.clone()));
        spec.availability = availability;
        self.swarm.write(Write::UpdateNode { id, version, spec })
    }

    fn remove_node(&mut self) -> Answer {
        let host = self.host();
        let id = self.swarm.hosts[host].node();
        self.swarm.write(Write::RemoveNode { id, force: true })?;
        // `--force` gives up what no claim keeps waiting for.
        let Swarm {
            hosts,
            checks,
            store,
            ..
        } = &self.swarm;
        let volumes = &hosts[host].tasks.volumes;
        for name in volumes.names() {
            volumes.give_up_unclaimed(name, checks);
            if (store.volume_claim(name))
                .is_none_or(|claim| claim.node != id && !volumes.has(claim))
            {
                volumes.give_up_own(name, checks);
            }
        }
        Ok(())
    }

    fn leave_and_join(&mut self) -> Answer {
        let host = self.host();
        let id = self.swarm.hosts[host].node();
        self.swarm.leave(host);
        self.swarm.join(host);
        if chance::below(2) == 0 {
            return Ok(());
        }
        self.arguments.push("and node rm".into());
        self.swarm.write(Write::RemoveNode { id, force: true })
    }

    fn sign_off(&mut self, host: usize, why: Goodbye) {
        let time = chance::millis(1_000, 60_000);
        self.arguments.push(format!("for {time:?}"));
        self.swarm.sign_off(host, why, time);
    }

    fn stop_daemon(&mut self) -> Answer {
        let host = self.host();
        self.sign_off(host, Goodbye::Restarting);
        Ok(())
    }

    fn reboot(&mut self) -> Answer {
        let host = self.host();
        self.sign_off(host, Goodbye::ShuttingDown);
        Ok(())
    }

    /// The leader is one of them, so it hears only the goodbyes before its own. They return in any order.
    fn power_all_off(&mut self) -> Answer {
        let (first, leader) = (chance::below(HOSTS), chance::below(HOSTS));
        for (turn, host) in (first..first + HOSTS).map(|it| it % HOSTS).enumerate() {
            self.arguments.push(format!("h{host}"));
            self.sign_off(host, Goodbye::ShuttingDown);
            if turn == leader {
                self.swarm.flush();
                self.swarm.elect();
            }
        }
        Ok(())
    }

    fn back_up_swarm(&mut self) -> Answer {
        self.backup = Some(self.swarm.store.clone());
        Ok(())
    }

    fn restore_swarm(&mut self) -> Answer {
        let backup = self.backup.clone().ok_or("there is no backup")?;
        self.swarm.restore(backup);
        Ok(())
    }

    fn confirm(&mut self) -> Answer {
        let name = self.swarm.unconfirmed.choose();
        self.arguments.push(name.clone());
        self.swarm.confirm(&name)
    }

    fn prune(&mut self) -> Answer {
        let host = self.host();
        let tasks = &mut self.swarm.hosts[host].tasks;
        let mut unused: Vec<String> = tasks.volumes.names().cloned().collect();
        unused.retain(|name| !tasks.is_mounted(name));
        for name in unused {
            tasks
                .volumes
                .prune(&name, self.swarm.bug, &self.swarm.checks);
        }
        Ok(())
    }

    fn move_volume(&mut self) -> Answer {
        let (name, host, force) = (self.volume(), chance::below(HOSTS), false);
        self.arguments.push(format!("h{host}"));
        let node = self.swarm.hosts[host].node();
        self.swarm.write(Write::MoveVolume { name, node, force })
    }

    /// Work on a volume ends too soon for a later command to meet it, so this one asks for a move first.
    fn cancel(&mut self) -> Answer {
        drop(self.move_volume());
        let name = self.volume();
        self.swarm.write(Write::CancelVolume { name })
    }

    fn back_up(&mut self) -> Answer {
        let name = self.volume();
        let repository = repository(&name);
        self.swarm.write(Write::BackUpVolume { name, repository })
    }

    fn restore(&mut self) -> Answer {
        for claim in self.swarm.store.volume_claims() {
            let last = claim.backups.last.iter();
            (self.snapshots).extend(last.map(|(_, it)| (claim.name.clone(), it.id.clone())));
        }
        let (name, snapshot) = chance::one(&self.snapshots).ok_or("there is no snapshot")?;
        self.arguments.push(name.clone());
        let node = self.node();
        self.swarm.write(Write::RestoreVolume {
            repository: repository(&name),
            name,
            node,
            snapshot,
        })
    }

    fn claim(&mut self) -> Answer {
        let (name, host) = (self.volume(), self.host());
        let swarm = &mut self.swarm;
        swarm.write(Write::ClaimVolume {
            name: name.clone(),
            node: swarm.hosts[host].node(),
        })?;
        swarm.hosts[host].tasks.volumes.choose(&name, &swarm.checks);
        Ok(())
    }

    fn release(&mut self) -> Answer {
        let name = self.volume();
        (self.swarm).write(Write::ReleaseVolume { name: name.clone() })?;
        self.swarm.checks.volumes.give_up(&name);
        Ok(())
    }

    fn remove_volume(&mut self) -> Answer {
        let (name, host) = (self.volume(), self.host());
        let tasks = &mut self.swarm.hosts[host].tasks;
        let is_removed =
            !tasks.is_mounted(&name) && tasks.volumes.remove(&name, &self.swarm.checks);
        is_removed
            .then_some(())
            .ok_or("it is in use, or missing".into())
    }

    fn cut(&mut self) -> Answer {
        let (host, time) = (self.host(), chance::millis(500, 20_000));
        self.arguments.push(format!("for {time:?}"));
        self.swarm.cut(host, time);
        Ok(())
    }

    fn restart_daemon(&mut self) -> Answer {
        let host = self.host();
        self.swarm.hosts[host].tasks.volumes.restart();
        self.swarm.cut(host, chance::millis(100, 2_000));
        Ok(())
    }

    fn lose_power(&mut self) -> Answer {
        let host = self.host();
        self.swarm.hosts[host].kill_tasks();
        self.swarm.hosts[host].tasks.volumes.restart();
        self.swarm.cut(host, chance::millis(1_000, 10_000));
        Ok(())
    }

    fn crash(&mut self) -> Answer {
        let host = self.host();
        let tasks = &mut self.swarm.hosts[host].tasks;
        let live = tasks.here.iter().filter(|(_, task)| task.state.is_live());
        let live: Vec<_> = live.map(|(id, _)| *id).collect();
        tasks.fail(chance::one(&live).ok_or("it has no task")?);
        Ok(())
    }

    fn elect(&mut self) -> Answer {
        self.swarm.elect();
        Ok(())
    }
}
