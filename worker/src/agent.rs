//! Agent: the loop that owns the tasks and the session with the leader.
//!
//! ```text
//!  commands ─┐                                   ┌─► Tasks (set, drivers, disk)
//!  frames ───┼─► next() ─► Event ─► apply(event) ┼─► session frames
//!  disk ─────┤                                   ├─► ingress table
//!  drivers ──┘                                   └─► description
//! ```
//! Owns: the order in which events are processed.
//! Invariants: tasks continue without a session. A new session replaces the old one, whose frames
//! are not read any more. The loop never waits for the leader or the disk.
//! Never: runs a task itself.

mod exit;

use crate::board::Board;
use crate::description::describe_node;
use crate::disk::WriteResult;
use crate::pending_session::{PendingSession, SessionChannels};
use crate::session::{Session, SessionEvent};
use crate::tasks::{Completion, Removal, Tasks};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;
use wsw_api::local_data::LocalData;
use wsw_api::object::NodeDescription;
use wsw_api::session::{Assignments, MAX_STATUSES, ManagerFrame, WorkerFrame};
use wsw_api::trust::Issuer;
use wsw_api::volume::Survey;
use wsw_api::{NodeId, SessionId, TaskId};
use wsw_ingress::floating::Standings;
use wsw_ingress::gateway::{self, Gateway};
use wsw_ingress::ports::{Ingress, Problem, follows_tasks};
use wsw_runtime::Executor;

/// Delay before ports published in host mode follow a change of task states.
const HOST_PORT_DELAY: Duration = Duration::from_millis(50);
/// Minimum interval between two batches of statuses. A single change is sent immediately. When
/// thousands of tasks start, a log entry costs more than its rows, and only the newest status of
/// each task is sent.
const STATUS_INTERVAL: Duration = Duration::from_millis(10);
/// Time limit for the leader's welcome. After it the session is closed and the caller connects
/// again.
const WELCOME_TIMEOUT: Duration = Duration::from_secs(10);
/// Time without a leader's assignments after which the node runs its kept tasks on its own. A manager
/// that is in reach answers sooner, and may not want them any more.
const OFFLINE_AFTER: Duration = Duration::from_secs(1);
/// Delay before it then follows a change of task states.
const OFFLINE_DELAY: Duration = Duration::from_millis(10);

/// Request from the worker's handle.
pub enum Command {
    /// Stop the loop; tasks keep running.
    Stop(oneshot::Sender<()>),
    /// Stop all tasks within their grace periods, then stop the loop.
    ShutDown(oneshot::Sender<()>),
    /// Kill all tasks and delete them, then stop the loop.
    Leave(oneshot::Sender<()>),
    /// The leader has said that this node was removed from the swarm.
    Removed,
    /// Remove an exited container from the node.
    RemoveContainer(TaskId, Removal),
    /// Report this address to the leader.
    Announce(String),
    /// Set or remove an engine label.
    Label(&'static str, Option<&'static str>),
    /// Report these problems beside the worker's own.
    Problems(Vec<String>),
    /// The capabilities of the executor have changed.
    Describe,
    /// Report this root and the issuer of the node's certificate to the leader.
    Trust(String, Issuer),
}

struct Link {
    session: Session,
    tx: mpsc::Sender<WorkerFrame>,
    rx: mpsc::Receiver<ManagerFrame>,
    /// Time at which a heartbeat is due or, before the welcome, the session is closed.
    deadline: Instant,
    /// Time before which no further batch of statuses is sent.
    next_statuses: Instant,
}

impl Link {
    /// Returns the end of the current pause if statuses wait for it.
    fn paused(&self, board: &Board) -> Option<Instant> {
        (self.session.has_statuses(board) && Instant::now() < self.next_statuses)
            .then_some(self.next_statuses)
    }
}

/// See the module's documentation.
pub struct Agent {
    pub node: NodeId,
    pub boot: SessionId,
    pub tasks: Tasks,
    pub board: Arc<Board>,
    pub executor: Arc<dyn Executor>,
    pub ingress: Ingress,
    pub gateway: Arc<Gateway>,
    pub base: NodeDescription,
    pub description: watch::Sender<Arc<NodeDescription>>,
    pub connected: watch::Sender<bool>,
    /// True once the tasks of a previous daemon process are adopted.
    pub adopted: watch::Sender<bool>,
    pub next_session: Arc<PendingSession>,
    pub commands: mpsc::Receiver<Command>,
    /// Measurements of the load; they stop with the agent.
    pub _meter: AbortOnDropHandle<()>,
    /// Volumes that differ from their claims.
    pub volume_reports: watch::Receiver<Survey>,
    pub _survey: Option<AbortOnDropHandle<()>>,
}

/// State of the running loop.
struct AgentLoop {
    agent: Agent,
    link: Option<Link>,
    /// Maximum number of statuses in the first batch of the next session.
    batch: usize,
    problems: watch::Receiver<Arc<Vec<Problem>>>,
    gateway: watch::Receiver<gateway::Status>,
    standings: watch::Receiver<Standings>,
    local_data: watch::Receiver<Vec<LocalData>>,
    disk_problem: Option<String>,
    publish_at: Option<Instant>,
    /// False only if no task publishes a port in host mode, or is on the network `host`.
    has_host_ports: bool,
    /// Time of the next decisions without a manager.
    offline_at: Option<Instant>,
    /// The node has given up its assignments, because it was removed from the swarm.
    is_removed: bool,
}

/// Input of the loop.
enum Event {
    Command(Option<Command>),
    Connect(SessionChannels),
    Frame(Option<Box<ManagerFrame>>),
    /// The channel has room for the next frame; none when it is closed.
    Room(Option<mpsc::OwnedPermit<WorkerFrame>>),
    /// The session's deadline has passed.
    Deadline,
    Completion(Completion),
    RetryDisk,
    /// Update the ports published in host mode.
    Publish,
    Offline,
    /// The pause between two batches of statuses is over.
    PauseOver,
    Statuses,
    /// There is a report of the load, or a service to wake.
    Demand,
    Volumes,
    Problems,
    Gateway,
    Standings,
    LocalData,
}

impl Agent {
    /// Adopts running tasks, then processes events until a command stops the loop.
    pub async fn run(self) {
        let next_session = Arc::clone(&self.next_session);
        let problems = self.ingress.problems();
        let volumes = self.executor.volume_store();
        let local_data = volumes.map_or_else(|| watch::channel(Vec::new()).1, |it| it.local_data());
        let mut run = AgentLoop {
            gateway: self.gateway.status(),
            standings: self.gateway.floating.standings(),
            agent: self,
            link: None,
            batch: MAX_STATUSES,
            problems,
            local_data,
            disk_problem: None,
            publish_at: None,
            has_host_ports: true,
            is_removed: false,
            offline_at: Some(Instant::now() + OFFLINE_AFTER),
        };
        run.agent.tasks.adopt().await;
        run.agent.adopted.send_replace(true);
        run.publish();
        // Report ports that could not be bound while tasks were adopted.
        run.problems.mark_changed();
        // Before the first hello, or the leader would take the adopted addresses away.
        run.describe();
        let last = loop {
            match run.next().await {
                Event::Command(Some(Command::RemoveContainer(id, removal))) => {
                    run.agent.tasks.remove_container(id, removal)
                }
                Event::Command(Some(Command::Announce(addr))) => {
                    run.agent.base.addr = addr;
                    run.describe();
                }
                Event::Command(Some(Command::Trust(root, issuer))) => {
                    (run.agent.base.trust_root, run.agent.base.issuer) = (root, issuer);
                    run.describe();
                }
                Event::Command(Some(Command::Label(key, value))) => {
                    let labels = &mut run.agent.base.engine_labels;
                    labels.remove(key);
                    labels.extend(value.map(|value| (key.to_owned(), value.to_owned())));
                    run.describe();
                }
                Event::Command(Some(Command::Problems(found))) => {
                    run.agent.base.problems = found;
                    run.describe();
                }
                Event::Command(Some(Command::Removed)) => run.removed(),
                Event::Command(Some(Command::Describe)) => run.describe(),
                Event::Command(command) => break command,
                event => run.apply(event),
            }
        };
        next_session.close();
        match last {
            Some(Command::Leave(done)) => run.leave(done).await,
            Some(Command::ShutDown(done)) => run.shut_down(done).await,
            Some(Command::Stop(done)) => run.stop(done).await,
            _ => run.stop(oneshot::channel().0).await,
        }
    }
}

impl AgentLoop {
    async fn next(&mut self) -> Event {
        let Self {
            agent,
            link,
            problems,
            gateway,
            standings,
            local_data,
            publish_at,
            offline_at,
            ..
        } = self;
        let Agent {
            tasks,
            board,
            commands,
            next_session,
            volume_reports,
            ..
        } = agent;
        let paused = link.as_ref().and_then(|link| link.paused(board));
        let (frame, room, deadline) = match link {
            None => (None, None, None),
            Some(Link {
                session,
                tx,
                rx,
                deadline,
                ..
            }) => {
                let room = session
                    .has_frame(board, paused.is_some())
                    .then(|| tx.clone().reserve_owned());
                (Some(rx.recv()), room, Some(*deadline))
            }
        };
        let retry = tasks.disk.retry_at();
        // During the pause no notification is needed: `Notify` keeps one.
        let changed = paused.is_none().then(|| board.changed.notified());
        tokio::select! {
            command = commands.recv() => Event::Command(command),
            channels = next_session.next() => Event::Connect(channels),
            frame = maybe(frame) => Event::Frame(frame.map(Box::new)),
            room = maybe(room) => Event::Room(room.ok()),
            work = tasks.next_completion() => Event::Completion(work),
            () = at(deadline) => Event::Deadline,
            () = at(retry) => Event::RetryDisk,
            () = at(*publish_at) => Event::Publish,
            () = at(*offline_at) => Event::Offline,
            () = at(paused) => Event::PauseOver,
            () = maybe(changed) => Event::Statuses,
            () = board.waking.requested.notified() => Event::Demand,
            () = board.loads.ready.notified() => Event::Demand,
            () = board.fetches.answered.notified() => Event::Demand,
            Ok(()) = volume_reports.changed() => Event::Volumes,
            Ok(()) = problems.changed() => Event::Problems,
            Ok(()) = gateway.changed() => Event::Gateway,
            Ok(()) = standings.changed() => Event::Standings,
            Ok(()) = local_data.changed() => Event::LocalData,
        }
    }

    fn apply(&mut self, event: Event) {
        if self.agent.tasks.is_offline() && matches!(event, Event::Statuses | Event::Completion(_))
        {
            let at = Instant::now() + OFFLINE_DELAY;
            self.offline_at = Some(self.offline_at.map_or(at, |known| known.min(at)));
        }
        match event {
            Event::Offline => self.offline_at = self.agent.tasks.run_offline(),
            Event::Connect((tx, rx)) => self.connect(tx, rx),
            Event::Frame(Some(frame)) => self.receive(*frame),
            Event::Frame(None) | Event::Room(None) => self.disconnect("closed"),
            Event::Room(Some(permit)) => self.send(permit),
            Event::Deadline => self.deadline(),
            Event::Completion(Completion::Write(written)) => self.write_done(written),
            Event::Completion(Completion::Driver(id)) => self.agent.tasks.driver_done(id),
            Event::Completion(Completion::LogReaders(id)) => self.agent.tasks.log_readers_done(id),
            Event::RetryDisk => self.agent.tasks.start_write(),
            Event::Publish => self.publish(),
            // The next call of `next` finds the frame.
            Event::PauseOver | Event::Demand => {}
            Event::Statuses => {
                self.agent.tasks.follow_joined();
                self.statuses();
            }
            Event::Volumes => self.report_volumes(),
            Event::Problems => self.problems(),
            Event::Gateway => self.report_gateway(),
            Event::Standings | Event::LocalData => self.describe(),
            // Handled by the caller, because it may stop the loop.
            Event::Command(_) => {}
        }
    }

    fn connect(&mut self, tx: mpsc::Sender<WorkerFrame>, rx: mpsc::Receiver<ManagerFrame>) {
        self.disconnect("replaced by a new session");
        let mut session = Session::new(self.agent.node, self.agent.boot, self.batch);
        session.held = self.agent.tasks.held_chunks();
        self.link = Some(Link {
            session,
            tx,
            rx,
            deadline: Instant::now() + WELCOME_TIMEOUT,
            next_statuses: Instant::now(),
        });
    }

    fn disconnect(&mut self, reason: &str) {
        let Some(link) = self.link.take() else { return };
        tracing::info!(reason, "session with the leader closed; tasks keep running");
        self.batch = link.session.next_batch();
        self.agent.board.requeue(link.session.unconfirmed());
        self.agent.connected.send_replace(false);
        self.agent.gateway.floating.lose_leader();
        self.agent.tasks.store_dependencies();
        self.agent.tasks.start_write();
        self.offline_at
            .get_or_insert(Instant::now() + OFFLINE_AFTER);
    }

    fn receive(&mut self, frame: ManagerFrame) {
        let Some(link) = self.link.as_mut() else {
            return;
        };
        match link.session.receive(frame) {
            SessionEvent::Nothing => {}
            SessionEvent::Opened => {
                link.deadline =
                    Instant::now() + link.session.heartbeat_interval().unwrap_or(WELCOME_TIMEOUT);
                self.agent.connected.send_replace(true);
            }
            SessionEvent::Set(set) => {
                self.is_removed = false;
                self.assign(*set);
            }
            SessionEvent::Committed(sent) => self.agent.tasks.committed(&sent),
            SessionEvent::Closed(reason) => self.disconnect(&reason),
        }
    }

    fn assign(&mut self, set: Assignments) {
        self.offline_at = None;
        self.has_host_ports |= (set.templates.iter()).any(|it| follows_tasks(it));
        if self.agent.tasks.apply(set) {
            self.publish();
        }
        self.statuses();
    }

    fn send(&mut self, permit: mpsc::OwnedPermit<WorkerFrame>) {
        let Some(link) = self.link.as_mut() else {
            return;
        };
        let description = Arc::clone(&self.agent.description.borrow());
        let unclaimed = |rows: &[_]| self.agent.tasks.unclaimed_volumes(rows);
        let frame = (link.session).next_with_volumes(&self.agent.board, &description, unclaimed);
        if let Some(frame) = frame {
            if let WorkerFrame::Statuses { .. } = &frame {
                link.next_statuses = Instant::now() + STATUS_INTERVAL;
            }
            permit.send(frame);
            if let Some(interval) = link.session.heartbeat_interval() {
                link.deadline = Instant::now() + interval;
            }
        }
    }

    fn deadline(&mut self) {
        let Some(link) = self.link.as_mut() else {
            return;
        };
        match link.session.heartbeat_interval() {
            Some(interval) => {
                link.session.schedule_heartbeat();
                link.deadline = Instant::now() + interval;
            }
            None => self.disconnect("the leader did not welcome us in time"),
        }
    }

    fn write_done(&mut self, written: WriteResult) {
        let problem = written
            .error
            .as_ref()
            .map(|error| format!("assignments cannot be written: {error}"));
        if problem != self.disk_problem {
            problem
                .iter()
                .for_each(|problem| tracing::error!("{problem}"));
            self.disk_problem = problem;
            self.describe();
        }
        self.agent.tasks.write_done(written);
        self.agent.tasks.start_write();
    }

    /// Schedules an update of ports published in host mode, which follow the tasks on this node.
    /// One update covers many changes.
    fn statuses(&mut self) {
        if self.has_host_ports {
            self.publish_at
                .get_or_insert(Instant::now() + HOST_PORT_DELAY);
        }
    }

    fn publish(&mut self) {
        self.publish_at = None;
        self.has_host_ports = self.has_host_ports && self.agent.tasks.has_host_ports();
        self.agent.ingress.set(self.agent.tasks.table());
    }

    /// Without a session the reports are dropped: the survey repeats them.
    fn report_volumes(&mut self) {
        if let Some(link) = self.link.as_mut() {
            let survey = self.agent.volume_reports.borrow().clone();
            link.session.report_volumes(survey);
        }
    }

    /// A new session brings the row again that asks for a confirmation.
    fn report_gateway(&mut self) {
        if let Some(link) = self.link.as_mut() {
            link.session.confirm(self.gateway.borrow().confirmed);
        }
        self.describe();
    }

    fn problems(&mut self) {
        let by_service = Problem::by_service(&self.problems.borrow_and_update());
        self.agent.board.set_problems(by_service);
        self.describe();
    }

    fn describe(&mut self) {
        let mut problems: Vec<String> = self
            .problems
            .borrow()
            .iter()
            .map(Problem::to_string)
            .collect();
        problems.extend(self.disk_problem.clone());
        problems.extend(self.gateway.borrow().problems.clone());
        self.agent.base.floating = self.standings.borrow().clone().into_iter().collect();
        let description = describe_node(&self.agent.base, &*self.agent.executor, problems);
        let changed = self.agent.description.send_if_modified(|current| {
            let differs = **current != description;
            if differs {
                *current = Arc::new(description);
            }
            differs
        });
        if let Some(link) = self.link.as_mut().filter(|_| changed) {
            link.session.describe();
        }
    }
}

async fn maybe<F: Future>(future: Option<F>) -> F::Output {
    match future {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}

async fn at(moment: Option<Instant>) {
    match moment {
        Some(moment) => tokio::time::sleep_until(moment).await,
        None => std::future::pending().await,
    }
}
