//! Two workers with drifting clocks pass a volume back and forth, while links, daemons and disks fail. The
//! managers and the sessions are real; the workers' part in a standby is a model.

use super::{BEYOND_WINDOW, Flaw, TWO_HOMES};
use crate::chance;
use crate::client::ask;
use crate::cluster::with_panics;
use crate::history::Fate;
use crate::runtime::block_on;
use crate::small_cluster::{SmallCluster, service};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use wsw_api::control::Write;
use wsw_api::id::{JobId, TaskId};
use wsw_api::labels::{FAILOVER, STANDBY};
use wsw_api::spec::{Mount, MountKind, NodeRole, ServiceMode};
use wsw_api::task::TaskState;
use wsw_api::time::{Nanos, SECOND, Time};
use wsw_api::volume::lease::{Health, Lease, Phase, RENEWAL_INTERVAL, Request, Step};
use wsw_api::volume::{CopyState, Standby, VolumeClaim};
use wsw_test_support::size::sized;

const WINDOW: Nanos = 15 * SECOND;
const STEP: Duration = Duration::from_millis(100);
/// Speeds of clocks in thousandths. The fastest is less than a tenth ahead of the slowest.
const RATES: (u64, u64) = (955, 1_045);
/// Failovers of one run, and the steps that it may take for them.
const FAILOVERS: u64 = 5;
const MAX_STEPS: usize = 30_000;

enum Message {
    Renew(Time),
    Granted(Time),
    /// With the home's time, and the true one.
    Snapshot(Time, Instant),
    Confirmed(Time),
}

#[derive(Default)]
struct Node {
    host: usize,
    rate: u64,
    /// On its disk: the promise with its epoch, the bars, and the true time of each copy.
    armed: Option<(u64, Standby, u64)>,
    barred: BTreeMap<JobId, u64>,
    copies: BTreeMap<JobId, Instant>,
    /// In its kernel: the epoch of each task, and the end of its lease.
    fences: BTreeMap<TaskId, (u64, Option<Time>)>,
    /// In its daemon.
    leases: BTreeMap<JobId, Lease>,
    granted: Time,
    next_renewal: Time,
    is_suspended: bool,
    is_full: bool,
}

struct Run {
    small: SmallCluster,
    begun: Instant,
    nodes: [Node; 2],
    /// With the time of arrival, the receiver and the standby.
    messages: Vec<(Instant, usize, JobId, Message)>,
    flaw: Option<Flaw>,
    /// Last answer of each epoch, and the time of the snapshot with which the next one has begun.
    answers: BTreeMap<u64, Instant>,
    snapshots: BTreeMap<u64, Instant>,
}

impl Run {
    async fn new(managers: usize, flaw: Option<Flaw>) -> Result<Self, String> {
        let mut small = SmallCluster::with_managers(managers, None).await?;
        small.add(2, NodeRole::Worker).await?;
        let mut spec = Box::new(service(ServiceMode::Replicated { replicas: 1 }));
        spec.annotations.name = "db".into();
        let labels = [
            (STANDBY, "2s".to_owned()),
            (FAILOVER, format!("{WINDOW}ns")),
        ];
        (spec.annotations.labels).extend(labels.map(|(name, value)| (name.into(), value)));
        spec.task
            .placement
            .constraints
            .push("node.role==worker".into());
        spec.task.container.mounts.push(Mount {
            kind: MountKind::Volume,
            source: "data".into(),
            target: "/data".into(),
            ..Mount::default()
        });
        let fate = ask(&small.world.common, Write::CreateService { spec }).await;
        if !matches!(fate, Fate::Done(_)) {
            return Err(format!("the service is not created: {fate:?}"));
        }
        let node = |host| Node {
            host,
            rate: [RATES.0, 1_000, RATES.1][chance::below(3)],
            ..Node::default()
        };
        Ok(Self {
            small,
            begun: Instant::now(),
            nodes: [managers, managers + 1].map(node),
            messages: Vec::new(),
            flaw,
            answers: BTreeMap::new(),
            snapshots: BTreeMap::new(),
        })
    }

    fn clock(&self, at: usize) -> Time {
        Time(self.begun.elapsed().as_micros() as u64 * self.nodes[at].rate)
    }

    fn send(&mut self, from: usize, id: JobId, message: Message) {
        let net = &self.small.world.common.net;
        let delay = chance::millis(0, if chance::per_mille(30) { 9_000 } else { 100 });
        if !net.is_cut(self.nodes[from].host, self.nodes[1 - from].host) {
            self.messages
                .push((Instant::now() + delay, 1 - from, id, message));
        }
    }

    fn receive(&mut self, at: usize, id: JobId, message: Message) {
        let now = self.clock(at);
        let node = &mut self.nodes[at];
        match message {
            Message::Renew(time)
                if node.copies.contains_key(&id) && !node.barred.contains_key(&id) =>
            {
                node.granted = now;
                self.send(at, id, Message::Granted(time));
            }
            Message::Granted(time) => node.leases.entry(id).or_default().grant(time),
            Message::Snapshot(time, taken)
                if !node.is_full && node.copies.get(&id) < Some(&taken) =>
            {
                node.copies.insert(id, taken);
                self.send(at, id, Message::Confirmed(time));
            }
            Message::Confirmed(time) => {
                let lease = node.leases.entry(id).or_default();
                if lease.snapshot < Some(time) {
                    lease.confirm(time, now);
                }
            }
            Message::Renew(_) | Message::Snapshot(..) => {}
        }
    }

    /// Takes the home's step. `claim` is none unless it names this node.
    fn keep_home(&mut self, at: usize, claim: Option<&VolumeClaim>) -> Option<Request> {
        let (now, flaw) = (self.clock(at), self.flaw);
        let node = &mut self.nodes[at];
        node.armed
            .take_if(|(.., epoch)| claim.is_some_and(|claim| claim.copy.epoch != *epoch));
        let promised = node.armed.as_ref().map(|(_, standby, _)| standby.clone());
        let standby = promised.or_else(|| claim?.replication.standby.clone())?;
        let lease = node.leases.get(&standby.id).copied().unwrap_or_default();
        let window = standby.window.map(|it| {
            if flaw == Some(Flaw::IgnoresWindow) {
                0
            } else {
                it
            }
        });
        let health = window.map_or(Health::Ending, |window| lease.health(window, now));
        let armed = node.armed.as_ref().map(|(round, ..)| *round);
        let step = claim.map_or(Step::Wait, |it| {
            it.replication.protection.at_home(armed, health)
        });
        let (epoch, mut end) = (
            node.armed.as_ref().map(|it| it.2),
            window.and_then(|it| lease.end(it)).map(Some),
        );
        match (step, claim) {
            (Step::Promise, Some(claim)) => {
                node.armed = Some((
                    claim.replication.protection.round,
                    standby.clone(),
                    claim.copy.epoch,
                ));
            }
            (Step::Forget, _) => (node.armed, end) = (None, Some(None)),
            (Step::Ask(Request::Release(_)), _) if flaw == Some(Flaw::OpensUnasked) => {
                end = Some(None)
            }
            _ => {}
        }
        for (_, fence) in node
            .fences
            .values_mut()
            .filter(|(own, _)| Some(*own) == epoch)
        {
            *fence = end.unwrap_or(*fence);
        }
        if now >= node.next_renewal {
            node.next_renewal = now.after(RENEWAL_INTERVAL);
            self.send(at, standby.id, Message::Renew(now));
            self.send(at, standby.id, Message::Snapshot(now, Instant::now()));
        }
        match step {
            Step::Ask(request) => Some(request),
            _ => None,
        }
    }

    fn keep_standby(
        &mut self,
        at: usize,
        claim: &VolumeClaim,
        standby: &Standby,
    ) -> Option<Request> {
        let (now, protection) = (self.clock(at), claim.replication.protection);
        let node = &mut self.nodes[at];
        let copy = node.copies.get(&standby.id);
        if let Some(taken) = copy {
            self.small
                .world
                .common
                .checks
                .volumes
                .keep_standby(claim, standby);
            self.snapshots.insert(claim.copy.epoch, *taken);
        }
        let quiet = if self.flaw == Some(Flaw::PromotesAtOnce) {
            Nanos::MAX
        } else {
            now.since(node.granted)
        };
        match protection.at_standby(
            node.barred.get(&standby.id).copied(),
            quiet,
            copy.map(|_| now),
        ) {
            Step::Wait => {}
            Step::Promise => drop(node.barred.insert(standby.id, protection.round)),
            Step::Forget => drop(node.barred.remove(&standby.id)),
            Step::Ask(request) => return Some(request),
        }
        None
    }

    /// Lets a node's tasks answer, and its daemon act.
    fn step(&mut self, at: usize) {
        let (host, now) = (
            self.small.world.hosts[self.nodes[at].host].clone(),
            self.clock(at),
        );
        let mut tasks = host.tasks.lock();
        let claim = tasks.volumes.claims.get("data").cloned();
        let own = claim.as_deref().filter(|claim| claim.node == host.node);
        let node = &mut self.nodes[at];
        let is_db =
            |task: &crate::tasks::Local| task.state == TaskState::Running && task.mounts("data");
        for (id, _) in tasks.here.iter().filter(|(_, task)| is_db(task)) {
            let epoch = own.map_or(0, |claim| claim.copy.epoch);
            let is_armed = node.armed.as_ref().is_some_and(|it| it.2 == epoch) || own.is_none();
            let (epoch, fence) = node
                .fences
                .entry(*id)
                .or_insert((epoch, is_armed.then_some(now)));
            if fence.is_none_or(|end| now < end) {
                self.answers.insert(*epoch, Instant::now());
            }
        }
        if node.is_suspended {
            return;
        }
        let is_due =
            |it: &mut (Instant, usize, JobId, Message)| it.0 <= Instant::now() && it.1 == at;
        for (_, _, id, message) in Vec::from_iter(self.messages.extract_if(.., is_due)) {
            self.receive(at, id, message);
        }
        let standby = claim
            .as_deref()
            .and_then(|it| Some((it, it.replication.standby.as_ref()?)));
        let as_standby = (standby.filter(|(_, it)| it.node == host.node))
            .and_then(|(claim, it)| self.keep_standby(at, claim, it));
        let round = claim
            .as_ref()
            .map_or(0, |it| it.replication.protection.round);
        let requests = self.keep_home(at, own).into_iter().chain(as_standby);
        let dismissed = claim
            .as_ref()
            .and_then(|it| it.replication.dismissed)
            .filter(|it| it.1 == host.node);
        let requests = requests.map(|request| CopyState::Lease(round, request));
        tasks.volumes.requests = requests
            .chain(dismissed.map(|it| CopyState::Dismissed(it.0)))
            .collect();
    }

    /// Begins or ends a fault. Those of links last until all are healed.
    fn disturb(&mut self, home: usize) {
        let (at, hosts) = (chance::below(2), self.small.world.hosts.len());
        let (host, other, now) = (self.nodes[at].host, chance::below(hosts), self.clock(at));
        let (node, net) = (&mut self.nodes[at], &self.small.world.common.net);
        match chance::below(12) {
            0..=2 => self.small.isolate(home, true),
            3 => self.small.isolate(other, true),
            4 => (0..hosts - 2).for_each(|manager| net.cut(home, manager, true)),
            5 if host != other => net.cut(host, other, true),
            6 if host != other => net.cut(other, host, true),
            7 => node.is_suspended = true,
            8 => node.is_full = true,
            9 => (node.leases, node.granted) = (BTreeMap::new(), now),
            10 => {
                (self.small.running(host).into_iter()).for_each(|task| self.small.fail(host, task))
            }
            _ => self.heal(),
        }
    }

    fn heal(&mut self) {
        self.small.world.common.net.heal();
        (self.nodes.iter_mut()).for_each(|node| (node.is_suspended, node.is_full) = (false, false));
    }

    fn check(&self) -> Result<(), String> {
        let mut later = self.answers.iter().rev();
        let Some((newest, _)) = later.next() else {
            return Ok(());
        };
        for (epoch, last) in later {
            // The window is measured by the slowest clock.
            let window = Duration::from_nanos(WINDOW / RATES.0 * 1_000);
            if *last == Instant::now() {
                return Err(format!("{TWO_HOMES}: epoch {epoch} answers after {newest}"));
            } else if self
                .snapshots
                .get(epoch)
                .is_none_or(|kept| *last > *kept + window)
            {
                return Err(format!("{BEYOND_WINDOW}: epoch {epoch}"));
            }
        }
        self.small.world.common.checks.offence().map_or(Ok(()), Err)
    }

    /// Returns once the volume has failed over often enough, and is protected again.
    async fn play(mut self) -> Result<(), String> {
        let mut healing = None;
        for _ in 0..MAX_STEPS {
            sleep(STEP).await;
            (0..2).for_each(|at| self.step(at));
            self.check()?;
            let store = self.small.world.common.checks.newest();
            let Some(claim) = store.and_then(|store| store.volume_claim("data").cloned()) else {
                continue;
            };
            let is_protected = claim.replication.protection.phase == Phase::Protected;
            let is_served = self.answers.get(&claim.copy.epoch) == Some(&Instant::now());
            match healing {
                Some(at) if at <= Instant::now() => (healing, ()) = (None, self.heal()),
                None if !(is_protected && is_served) => {}
                None if claim.copy.epoch > FAILOVERS => return Ok(()),
                _ if chance::per_mille(if healing.is_none() { 100 } else { 8 }) => {
                    healing = healing.or(Some(Instant::now() + chance::millis(2_000, 40_000)));
                    self.disturb(self.small.world.common.net.host_of(&claim.node).unwrap());
                }
                _ => {}
            }
        }
        let store = self.small.world.common.checks.newest();
        Err(format!(
            "it does not recover: {:?}",
            store.as_ref().map(|it| it.volume_claim("data"))
        ))
    }
}

fn play(seed: u64, flaw: Option<Flaw>) -> Result<(), String> {
    chance::begin(seed);
    let managers = if seed % 10 == 1 && flaw.is_none() {
        3
    } else {
        1
    };
    with_panics(|| block_on(async { Box::pin(Run::new(managers, flaw)).await?.play().await }))
}

#[test]
fn failovers_make_no_second_home_and_keep_their_window() {
    for seed in 0..sized(1, 1_000 / FAILOVERS) {
        assert_eq!(play(seed, None), Ok(()), "seed {seed}");
    }
}

#[test]
fn each_injected_bug_is_found() {
    for flaw in [
        Flaw::PromotesAtOnce,
        Flaw::OpensUnasked,
        Flaw::IgnoresWindow,
    ] {
        let found = (0..200).find_map(|seed| Some((seed, play(seed, Some(flaw)).err()?)));
        println!("{flaw:?}: {found:?}");
        assert!(
            found.is_some_and(|(_, it)| it.contains(flaw.offence())),
            "{flaw:?}"
        );
    }
}
