//! The loop that keeps one process in step with the table.
//!
//! Invariants: a process gets its rows and channels before its listening sockets, and its predecessor
//! stops accepting only then. A process that exits is replaced, at most once a second.

use super::listeners::{self, Listeners};
use super::process::{Running, build, expire_logs, retire_all};
use super::{Question, Shared, Status, fallback};
use futures_util::future::OptionFuture;
use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};
use wsw_api::gateway::settings::Serving;
use wsw_api::gateway::shim::{Answer, Channel, Command, State};
use wsw_api::gateway::table::{Changes, Key, Row, Table, addresses};
use wsw_api::gateway::{PROBLEM, host};
use wsw_api::shim::OLDEST_HANDOVER;
use wsw_runtime::GatewayHome;
use wsw_shim_common::seqpacket::Seqpacket;

/// Least time between two starts, two attempts to bind a port, and two searches for shims.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Time between two looks at the machine's addresses, while DNS is served on them.
const ADDRESS_INTERVAL: Duration = Duration::from_secs(5);
/// Time between two searches for the logs of removed hosts.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// What the process is to get.
struct Update {
    /// None without a route.
    settings: Option<Serving>,
    floating: Vec<IpAddr>,
    is_complete: bool,
    changes: Changes,
    /// A new value of the row [`Key::Confirm`].
    confirmed: Option<u64>,
}

pub(super) struct Keeper {
    shared: Arc<Shared>,
    status: watch::Sender<Status>,
    /// Channels that the table's tasks have needed.
    channels: BTreeSet<Channel>,
    running: Option<Running>,
    /// The process is of another binary.
    is_outdated: bool,
    /// The process has the table of an earlier daemon.
    is_inherited: bool,
    listeners: Listeners,
    next_start: Instant,
}

impl Keeper {
    pub(super) fn new(shared: Arc<Shared>, status: watch::Sender<Status>) -> Self {
        Self {
            shared,
            status,
            channels: BTreeSet::from([Channel::Daemon, Channel::Net]),
            running: None,
            is_outdated: false,
            is_inherited: true,
            listeners: Listeners::default(),
            next_start: Instant::now(),
        }
    }

    pub(super) async fn run(mut self, mut questions: mpsc::Receiver<Question>) {
        let shared = self.shared.clone();
        let home = shared.context.handover.gateway_home();
        if let Some(home) = home
            && let Err(error) = self.adopt(home).await
        {
            self.lose(&error).await;
        }
        let (mut retry_at, mut next_search) = (None, Instant::now());
        let mut expiry =
            tokio::time::interval_at(Instant::now() + EXPIRY_INTERVAL, EXPIRY_INTERVAL);
        loop {
            let closed = OptionFuture::from(self.running.as_ref().map(Running::closed));
            let fell_back = async {
                sleep_until(next_search).await;
                shared.fell_back.notified().await;
            };
            tokio::select! {
                biased;
                () = shared.changed.notified() => {}
                Some(()) = closed => self.lose(&io::Error::other("it has exited")).await,
                Some(()) = OptionFuture::from(retry_at.map(sleep_until)) => {}
                () = fell_back, if self.running.is_some() => {
                    next_search = Instant::now() + RETRY_DELAY;
                    self.search_shims();
                }
                _ = expiry.tick() => {
                    self.expire_logs(home).await;
                    continue;
                }
                Some((command, asker)) = questions.recv() => {
                    // A process that has exited is noticed in the next round.
                    if let Ok(answer) = self.call(&command, &[]).await {
                        let _ = asker.send(answer);
                    }
                    continue;
                }
            }
            retry_at = self.update(home).await.map(|pause| Instant::now() + pause);
        }
    }

    fn table_of_leader(&self) -> Option<Table> {
        let rows = self.shared.rows.lock();
        rows.table.as_ref().filter(|_| !rows.is_stored).cloned()
    }

    async fn expire_logs(&self, home: Option<&GatewayHome>) {
        let (Some(home), Some(table)) = (home, self.table_of_leader()) else {
            return;
        };
        let mut used = Vec::new();
        for row in table.values() {
            if let Row::Routes(routes) = row {
                for route in routes {
                    for name in route.hosts().into_iter().chain([host::ANY]) {
                        let logs = route.logs(name);
                        used.push(logs.of_host);
                        used.extend(logs.of_stack);
                    }
                }
            }
        }
        let directory = home.logs.clone();
        // An error means that the daemon exits.
        let _ = tokio::task::spawn_blocking(move || expire_logs(&directory, &used)).await;
    }

    async fn adopt(&mut self, home: &GatewayHome) -> io::Result<()> {
        let all = Running::all(home);
        // An upgrade may have been interrupted: the newest process has no sockets then.
        for running in &all {
            if let Ok((Answer::Listeners(open), sockets)) =
                running.call(&Command::Listeners, &[]).await
                && !open.is_empty()
            {
                self.listeners.open = open
                    .into_iter()
                    .zip(sockets.into_iter().map(Into::into))
                    .collect();
                break;
            }
        }
        self.listeners.are_new = true;
        self.running = all.into_iter().next();
        if self.running.is_some() {
            self.is_outdated =
                self.state().await?.build != build(home, self.shared.context.relay.node());
            self.open_channel(Channel::Daemon).await?;
        }
        Ok(())
    }

    async fn lose(&mut self, error: &io::Error) {
        if let Some(running) = self.running.take() {
            let how = running.terminate().await;
            tracing::error!(%error, how, "the gateway has failed, which closed its connections");
        }
    }

    async fn call(&self, command: &Command, descriptors: &[BorrowedFd<'_>]) -> io::Result<Answer> {
        let running = self.running.as_ref().ok_or(io::ErrorKind::NotConnected)?;
        match running.call(command, descriptors).await? {
            (Answer::Failed(why), _) if !self.is_outdated => Err(io::Error::other(why)),
            (answer, _) => Ok(answer),
        }
    }

    async fn state(&self) -> io::Result<State> {
        match self.call(&Command::State, &[]).await? {
            Answer::State(state) => Ok(state),
            _ => Ok(State::default()),
        }
    }

    /// Takes the rows of this node's tasks again whose shims were not known yet.
    fn search_shims(&self) {
        let (context, rows) = (&self.shared.context, &mut *self.shared.rows.lock());
        for (key, row) in rows.table.iter().flatten() {
            if let (Key::Task(_, id), Row::Task(task)) = (key, row)
                && task.node == context.relay.node()
                && task.shim != context.handover.shim_of(*id)
            {
                rows.changed.insert(key.clone());
            }
        }
    }

    /// Takes the rows that the process lacks; none while it is to keep those of an earlier daemon.
    fn take_changes(&mut self) -> Option<Update> {
        let rows = &mut *self.shared.rows.lock();
        self.is_inherited &= rows.table.is_none() || (rows.is_stored && self.running.is_some());
        let table = rows.table.as_mut().filter(|_| !self.is_inherited)?;
        let is_complete =
            std::mem::take(&mut rows.is_new) || self.running.is_none() || self.is_outdated;
        let mut keys = std::mem::take(&mut rows.changed);
        let confirmed = match table
            .get(&Key::Confirm)
            .filter(|_| keys.contains(&Key::Confirm))
        {
            Some(Row::Confirm(index)) => Some(*index),
            _ => None,
        };
        keys.extend(table.keys().take_while(|_| is_complete).cloned());
        let mut changes = Changes::new();
        for key in keys {
            if let (Key::Task(_, id), Some(Row::Task(task))) = (&key, table.get_mut(&key)) {
                task.shim = self.shared.context.handover.shim_of(*id);
                self.channels.extend(task.shim.map(Channel::Wasm));
            }
            let row = table.get(&key).cloned();
            changes.push((key, row));
        }
        Some(Update {
            settings: match table.get(&Key::Settings) {
                Some(Row::Settings(settings)) => Some(settings.clone()),
                _ => None,
            },
            floating: addresses(table).map(|(address, _)| address).collect(),
            is_complete,
            changes,
            confirmed,
        })
    }

    /// Brings the process up to date and reports; returns the time after which that is needed again.
    async fn update(&mut self, home: Option<&GatewayHome>) -> Option<Duration> {
        let mut update = self.take_changes()?;
        let (confirmed, settings) = (update.confirmed, update.settings.take());
        let result = match (home, &settings) {
            (Some(home), Some(settings)) => self.serve(home, settings, update).await,
            (Some(home), None) => {
                (self.running, self.listeners) = Default::default();
                retire_all(home, None).await;
                Ok(Vec::new())
            }
            (None, _) => Ok(Vec::new()),
        };
        let needs_retry = result.is_err() || self.listeners.are_incomplete;
        let serves_dns = settings.is_some_and(|it| !it.zones.is_empty());
        let problems = match result {
            Ok(problems) => problems,
            Err(error) => {
                self.lose(&error).await;
                vec![format!("it does not run: {error}")]
            }
        };
        let problems: Vec<String> = problems.iter().map(|it| format!("{PROBLEM}{it}")).collect();
        self.status.send_if_modified(|status| {
            let is_new = status.problems != problems;
            if is_new {
                problems.iter().for_each(|it| tracing::warn!("{it}"));
            }
            status.problems = problems;
            status.confirmed = confirmed.or(status.confirmed);
            is_new || confirmed.is_some()
        });
        (needs_retry.then_some(RETRY_DELAY)).or(serves_dns.then_some(ADDRESS_INTERVAL))
    }

    /// Sends the changes to the process, or everything to a new one. Returns the problems.
    async fn serve(
        &mut self,
        home: &GatewayHome,
        settings: &Serving,
        update: Update,
    ) -> io::Result<Vec<String>> {
        let (address, node) = (
            self.shared.context.address,
            self.shared.context.relay.node(),
        );
        if self.running.is_none() || self.is_outdated {
            // An outdated one goes on serving meanwhile.
            (self.running, self.is_outdated) = (None, false);
            sleep_until(self.next_start).await;
            self.next_start = Instant::now() + RETRY_DELAY;
            self.running = Some(Running::start(home, node).await?);
            tracing::info!("gateway started");
            self.listeners.are_new = true;
        }
        let open = self.state().await?.channels;
        for channel in self.channels.clone() {
            if !open.contains(&channel) {
                self.open_channel(channel).await?;
            }
        }
        let (complete, rows) = (update.is_complete, update.changes);
        self.call(&Command::Rows { complete, rows }, &[]).await?;
        let wanted = listeners::wanted(settings, address, &update.floating);
        // In two steps, because the two ports may have changed places.
        self.listeners.close_unwanted(&wanted);
        self.send_listeners().await?;
        let problems = self.listeners.open_missing(&wanted, address);
        self.send_listeners().await?;
        if complete {
            retire_all(home, self.running.as_ref().map(|it| it.number)).await;
        }
        Ok(problems)
    }

    async fn send_listeners(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.listeners.are_new) {
            let open = self.listeners.open.iter();
            let (listeners, sockets): (_, Vec<_>) =
                open.map(|(own, it)| (*own, it.as_fd())).unzip();
            self.call(&Command::Listen(listeners), &sockets).await?;
        }
        Ok(())
    }

    async fn open_channel(&mut self, channel: Channel) -> io::Result<()> {
        let opened = if channel == Channel::Daemon {
            let (own, other) = Seqpacket::pair()?;
            tokio::spawn(fallback::serve(self.shared.clone(), own));
            Some((other, OLDEST_HANDOVER))
        } else {
            self.shared.context.handover.open_channel(channel)
        };
        match opened {
            Some((socket, contract)) => {
                self.call(&Command::Channel { channel, contract }, &[socket.as_fd()])
                    .await?;
            }
            // The net shim starts when it is needed; a Wasm shim is gone for good.
            None if channel == Channel::Net => {}
            None => drop(self.channels.remove(&channel)),
        }
        Ok(())
    }
}
