//! A swarm that is cheap enough for many sequences: the real planner, releases and dispatcher on one
//! state, and model workers.
//!
//! Owns: the leader's loop without Raft, and the links of the nodes.
//! Invariant: frames travel at ticks only; tasks take several steps between two of them.

use super::suspensions::Unconfirmed;
use crate::bugs::Bug;
use crate::checks::Checks;
use crate::host::{self, now};
use crate::tasks::Tasks;
use crate::trace::Trace;
use crate::{chance, worker};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, advance};
use wsw_api::control::{Request, Write};
use wsw_api::entry::{ApplyResult, Change, Entry};
use wsw_api::feature::LATEST_LEVEL;
use wsw_api::id::{NodeId, RequestId, SessionId};
use wsw_api::object::{Cluster, Meta};
use wsw_api::session::{Assignments, Goodbye, WorkerFrame};
use wsw_api::spec::{Availability, ClusterSpec, NodeRole};
use wsw_api::trust::JoinTokens;
use wsw_planner::control::suspensions;
use wsw_planner::{Agenda, ChangeSet, Draft, Sessions, Store, restore};

pub const HOSTS: usize = 3;
/// Steps of the tasks in a tick, and the time of each.
const STEPS: usize = 6;
const STEP: Duration = Duration::from_millis(80);

/// Answer to a command.
pub type Answer = Result<(), String>;

/// One machine.
#[derive(Default)]
pub struct Host {
    pub tasks: Tasks,
    session: Option<SessionId>,
    /// It reaches nobody before this time.
    cut_until: Option<Instant>,
    /// Its daemon has stopped, and its machine echoes knocks.
    is_signed_off: bool,
    /// A restored swarm has not had its list of copies.
    is_unheard: bool,
}

impl Host {
    pub fn node(&self) -> NodeId {
        self.tasks.volumes.node
    }

    pub fn is_connected(&self) -> bool {
        self.session.is_some()
    }

    pub fn disconnect(&mut self) {
        (self.session, self.tasks.has_session) = (None, false);
    }

    /// Ends all tasks at once.
    pub fn kill_tasks(&mut self) {
        let all: Vec<_> = self.tasks.here.keys().copied().collect();
        all.into_iter().for_each(|task| self.tasks.fail(task));
    }

    /// Forgets tasks and claims.
    fn clear(&mut self) {
        self.tasks.assign(Assignments {
            complete: true,
            ..Assignments::default()
        });
        self.disconnect();
    }
}

/// See the module's documentation.
pub struct Swarm {
    pub store: Store,
    pub hosts: [Host; HOSTS],
    pub checks: Checks,
    pub bug: Option<Bug>,
    /// Changes for the next round.
    pub changes: Vec<Change>,
    /// Prints the tasks and claims whenever they change.
    pub is_loud: bool,
    pub unconfirmed: Unconfirmed,
    agenda: Agenda,
    sessions: Sessions,
}

impl Swarm {
    pub fn new(bug: Option<Bug>) -> Self {
        host::begin_time();
        let mut swarm = Self {
            store: Store::default(),
            hosts: Default::default(),
            checks: Checks::new(Arc::new(Trace::begin(false))),
            bug,
            changes: Vec::new(),
            is_loud: false,
            unconfirmed: Unconfirmed::default(),
            agenda: Agenda::with_fetches(),
            sessions: Sessions::default(),
        };
        let entry = Entry {
            time: now(),
            changes: vec![Change::PutCluster(Box::new(cluster()))],
            ..Entry::default()
        };
        swarm.store.apply(1, &entry);
        (swarm.hosts.iter_mut()).for_each(|host| host.tasks.bug = bug);
        swarm.elect();
        (0..HOSTS).for_each(|host| swarm.join(host));
        swarm.exchange();
        swarm
    }

    /// Begins a leadership on the state.
    pub fn elect(&mut self) {
        self.hosts.iter_mut().for_each(Host::disconnect);
        self.agenda = Agenda::with_fetches();
        self.changes = self.sessions.lead(&self.store, now());
    }

    /// Replaces the state by a backup. Its manager is none of the hosts.
    pub fn restore(&mut self, backup: Store) {
        let (manager, token) = (NodeId::default(), |_: &str| Ok::<_, ()>(String::new()));
        let apply = |store: &mut Store, changes| {
            let entry = Entry {
                time: store.time(),
                changes,
                ..Entry::default()
            };
            store.apply(store.index() + 1, &entry);
        };
        self.store = backup;
        let first = restore::first_changes(&self.store, manager);
        apply(&mut self.store, first);
        let suspended = suspensions::suspend(&self.store, manager, LATEST_LEVEL, token);
        apply(&mut self.store, suspended.unwrap());
        self.unconfirmed = Unconfirmed::after_restore(&self.store);
        (self.hosts.iter_mut()).for_each(|host| host.is_unheard = true);
        self.elect();
    }

    /// Excuses the data of machines that are no members of a restored swarm, which cannot know of them: they have
    /// joined after its backup, or a person has removed them. What its claims place on them still counts.
    fn excuse_strangers(&self) {
        let unheard = self.hosts.iter().filter(|it| it.is_unheard);
        for host in unheard.filter(|it| self.store.node(&it.node()).is_none()) {
            let volumes = &host.tasks.volumes;
            for name in volumes.names() {
                let is_known = self.store.volume_claim(name).is_some_and(|claim| {
                    let is_home = |it: &&Host| it.node() == claim.node && it.node() != host.node();
                    let other = self.hosts.iter().find(is_home);
                    claim.has_data() && other.is_none_or(|it| !it.tasks.volumes.has(claim))
                });
                if !is_known {
                    volumes.give_up_own(name, &self.checks);
                }
            }
        }
    }

    /// Makes a host a new node.
    pub fn join(&mut self, host: usize) {
        let id = NodeId::from_bytes(chance::id());
        self.hosts[host].tasks.volumes.node = id;
        self.hosts[host].cut_until = None;
        let joined = self.write(Write::AddNode {
            id,
            role: NodeRole::Worker,
            availability: Availability::Active,
            hostname: format!("h{host}"),
            addr: format!("10.0.0.{}:2377", host + 1),
            feature_level: LATEST_LEVEL,
        });
        assert_eq!(joined, Ok(()));
    }

    /// Takes a host out of the swarm. Its node stays in the state.
    pub fn leave(&mut self, host: usize) {
        self.receive(host, WorkerFrame::Goodbye(Goodbye::Leaving));
        let host = &mut self.hosts[host];
        host.kill_tasks();
        host.clear();
        host.tasks.advance(&self.checks);
    }

    /// Stops the daemon of a host for a time. With [`Goodbye::ShuttingDown`] its tasks have ended before.
    pub fn sign_off(&mut self, host: usize, why: Goodbye, time: Duration) {
        if why == Goodbye::ShuttingDown {
            self.hosts[host].kill_tasks();
        }
        self.receive(host, WorkerFrame::Goodbye(why));
        self.hosts[host].tasks.volumes.restart();
        self.cut(host, time);
        self.hosts[host].is_signed_off = why == Goodbye::Restarting;
    }

    pub fn cut(&mut self, host: usize, time: Duration) {
        let host = &mut self.hosts[host];
        host.disconnect();
        host.is_signed_off = false;
        host.cut_until = Some(Instant::now() + time);
        self.checks.volumes.set_apart(host.node(), true);
    }

    /// Sends a write to the leader.
    pub fn write(&mut self, write: Write) -> Answer {
        self.round(Some(write))
    }

    /// Stores what the leader has heard.
    pub fn flush(&mut self) {
        assert_eq!(self.round(None), Ok(()));
    }

    fn round(&mut self, write: Option<Write>) -> Answer {
        let mut draft = Draft::new(&self.store, now());
        draft.change(std::mem::take(&mut self.changes));
        let answer = write.map_or(Ok(()), |write| {
            let id = RequestId::from_bytes(chance::id());
            let outcome = draft.write(&Request { id, write }, &mut chance::id);
            outcome.map(drop).map_err(|error| error.message)
        });
        draft.plan(&mut self.agenda, &mut chance::id);
        let mut touched = ChangeSet::default();
        for entry in draft.finish() {
            let index = self.store.index() + 1;
            let applied = self.store.apply_touching(index, &entry, &mut touched);
            assert_eq!(applied, ApplyResult::Done);
            if self.is_loud {
                println!("{}", self.describe());
            }
        }
        self.excuse_strangers();
        self.agenda.touch(&touched);
        self.sessions.touched(&self.store, &touched);
        self.sessions.set_fetches(self.agenda.take_fetches());
        answer
    }

    fn receive(&mut self, host: usize, frame: WorkerFrame) {
        let host = &mut self.hosts[host];
        let Some(session) = host.session else { return };
        match (self.sessions).receive(&self.store, host.node(), session, frame, now()) {
            Ok(effects) => {
                self.agenda.report_fetches(host.node(), effects.fetches);
                self.changes.extend(effects.changes);
            }
            Err(_) => host.disconnect(),
        }
    }

    fn connect(&mut self, number: usize) {
        let host = &mut self.hosts[number];
        if host.is_connected() || host.cut_until > Some(Instant::now()) {
            return;
        }
        let (node, boot) = (host.node(), SessionId::default());
        self.checks.volumes.set_apart(node, false);
        if self.store.node(&node).is_none() {
            return host.clear();
        }
        let (view, addr) = (&self.store, format!("10.0.0.{}", number + 1));
        let description = Arc::new(worker::description(number));
        let mint = &mut chance::id;
        let hello = (self.sessions).hello(view, node, boot, &description, &addr, now(), mint);
        self.unconfirmed
            .check_node(node, hello.is_ok(), &self.checks);
        let Ok(welcome) = hello else {
            return self.checks.volumes.set_apart(node, true);
        };
        self.changes.extend(welcome.changes);
        (host.session, host.is_signed_off) = (Some(welcome.session), false);
        host.tasks.begin();
        host.tasks.report_all();
    }

    /// Lets the nodes report, the leader decide, and the nodes hear of it. False if nothing happened.
    fn exchange(&mut self) -> bool {
        for number in 0..HOSTS {
            self.connect(number);
            let host = &mut self.hosts[number];
            if !host.is_connected() {
                if host.is_signed_off {
                    let news = self.sessions.answered(&self.store, host.node(), now());
                    self.changes.extend(news);
                }
                continue;
            }
            self.sessions.keep_alive(host.node(), now());
            let statuses = host.tasks.statuses(1);
            host.tasks.committed(1);
            let statuses = statuses.map(|rows| WorkerFrame::Statuses { seq: 1, rows });
            let reports = host.tasks.volumes.reports(&self.checks);
            let strays = Some(host.tasks.volumes.strays()).filter(|rows| {
                // Its repetition lets the leader say which old copies may be deleted.
                host.tasks.has_session
                    && (host.is_unheard
                        || self.store.strays_on(&host.node()) != rows
                        || chance::below(20) == 0)
            });
            host.is_unheard &= strays.is_none();
            let strays = strays.map(WorkerFrame::Strays);
            let fetched = host.tasks.fetched();
            for frame in [statuses, reports, strays, fetched].into_iter().flatten() {
                self.receive(number, frame);
            }
        }
        let expired = self.sessions.expire(&self.store, now());
        self.changes.extend(expired);
        let is_due = !self.changes.is_empty() || self.agenda.is_due(now());
        if is_due {
            self.flush();
        }
        for (_, session, _) in self.sessions.take_closed() {
            let closed = self.hosts.iter_mut();
            (closed.filter(|host| host.session == Some(session))).for_each(Host::disconnect);
        }
        let pending = self.sessions.pending(now());
        for host in self.hosts.iter_mut().filter(|host| host.is_connected()) {
            if pending.contains(&host.node()) {
                let frames = self.sessions.frames(&self.store, host.node(), now());
                (frames.into_iter()).for_each(|frame| host.tasks.assign(frame));
                host.tasks.advance(&self.checks);
            }
        }
        is_due || !pending.is_empty()
    }

    /// Lets this time pass, or less if nothing is left to happen in it.
    pub async fn wait(&mut self, time: Duration) {
        let end = Instant::now() + time;
        while Instant::now() < end && self.checks.offence().is_none() {
            advance(STEP).await;
            let has_news = self.exchange();
            let left = end.saturating_duration_since(Instant::now()).as_nanos() as u64;
            let is_quiet = |host: &Host| {
                let is_out = self.store.node(&host.node()).is_none();
                host.tasks.is_quiet() && (host.is_connected() || is_out)
            };
            if !has_news
                && self.hosts.iter().all(is_quiet)
                && self.store.moving_volumes().next().is_none()
                && (self.agenda.next_wake()).is_none_or(|at| at > now().after(left))
            {
                break;
            }
            for _ in 0..STEPS {
                advance(STEP).await;
                for host in &mut self.hosts {
                    host.tasks.advance(&self.checks);
                }
            }
        }
        let disks = self.hosts.iter().map(|host| &host.tasks.volumes);
        if let Some(lost) = self.checks.volumes.lost(disks) {
            self.checks.fail(lost);
        }
    }

    /// Tasks that have not terminated, claims, and the last release.
    fn describe(&self) -> String {
        let store = &self.store;
        let host = |node: Option<NodeId>| {
            let found = self.hosts.iter().position(|host| Some(host.node()) == node);
            found.map_or("none".to_owned(), |host| format!("h{host}"))
        };
        let live = store.tasks().filter(|task| task.status.state.is_live());
        let tasks = live.map(|task| {
            let name = store.service(&task.service).map_or("", |it| it.name());
            let (state, desired) = (task.status.state.as_str(), task.desired.as_str());
            format!("{name}.{} {} {state}>{desired}", task.slot, host(task.node))
        });
        let claims = store.volume_claims().map(|it| {
            let (home, phase) = (host(Some(it.node)), it.moving.as_ref().map(|it| it.phase));
            format!(
                "{} {home} {:?} {} {phase:?}",
                it.name, it.state, it.copy.epoch
            )
        });
        let release = store.releases().last().map(|it| it.head.state.as_str());
        let all: Vec<_> = tasks.chain(claims).chain(release.map(Into::into)).collect();
        format!(
            "    {}: {}",
            now().0 / 1_000_000 % 1_000_000,
            all.join("; ")
        )
    }
}

fn cluster() -> Cluster {
    Cluster {
        id: Default::default(),
        meta: Meta::default(),
        spec: ClusterSpec::default(),
        root_ca: String::new(),
        root_key: String::new(),
        join_tokens: JoinTokens {
            worker: String::new(),
            manager: String::new(),
        },
        incarnation: 0,
        feature_level: LATEST_LEVEL,
        unlock_key: None,
        issuer: Default::default(),
        cross_signed: None,
        rotation: None,
        suspended: wsw_api::object::Suspensions::default(),
        backup_keys: wsw_api::object::BackupKeys::default(),
        unrecorded_data: wsw_api::local_data::UnrecordedData::default(),
    }
}
