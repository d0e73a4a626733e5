//! The loop that keeps one process in step with the table.
//!
//! Invariants: a process gets its rows and channels before its listening sockets, and its predecessor
//! stops accepting only then. A process that exits is replaced, at most once a second.

use super::listeners::Listeners;
use super::process::{Running, build, expire_logs, retire_all};
use super::{Pending, Question, Shared, Status, fallback};
use futures_util::future::OptionFuture;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};
use wsw_api::gateway::settings::Serving;
use wsw_api::gateway::shim::{Answer, Channel, Command, State};
use wsw_api::gateway::table::{Key, Row};
use wsw_api::gateway::{PROBLEM, host};
use wsw_api::shim::OLDEST_HANDOVER;
use wsw_runtime::GatewayHome;
use wsw_shim_common::seqpacket::Seqpacket;

/// Least time between two starts, two attempts to bind a port, and two searches for shims.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Time between two searches for the logs of removed hosts.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60 * 60);

pub(super) struct Keeper {
    shared: Arc<Shared>,
    status: watch::Sender<Status>,
    /// None until the leader has sent it.
    table: Option<BTreeMap<Key, Row>>,
    /// Channels that the table's tasks have needed.
    channels: BTreeSet<Channel>,
    running: Option<Running>,
    /// The process is of another binary.
    is_outdated: bool,
    listeners: Listeners,
    next_start: Instant,
}

impl Keeper {
    pub(super) fn new(shared: Arc<Shared>, status: watch::Sender<Status>) -> Self {
        Self {
            shared,
            status,
            table: None,
            channels: BTreeSet::from([Channel::Daemon, Channel::Net]),
            running: None,
            is_outdated: false,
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
            let needs_retry = self.update(home).await;
            retry_at = needs_retry.then(|| Instant::now() + RETRY_DELAY);
        }
    }

    async fn expire_logs(&self, home: Option<&GatewayHome>) {
        let (Some(home), Some(table)) = (home, &self.table) else {
            return;
        };
        let mut hosts = Vec::new();
        for row in table.values() {
            if let Row::Routes(routes) = row {
                let named = routes.iter().flat_map(|route| route.hosts());
                hosts.extend(named.chain([host::ANY]).map(str::to_owned));
            }
        }
        let directory = home.logs.clone();
        // An error means that the daemon exits.
        let _ = tokio::task::spawn_blocking(move || expire_logs(&directory, &hosts)).await;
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
        let (context, mut pending) = (&self.shared.context, self.shared.pending.lock());
        if pending.complete {
            return;
        }
        for (key, row) in self.table.iter().flatten() {
            if let (Key::Task(_, id), Row::Task(task)) = (key, row)
                && task.node == context.relay.node()
                && task.shim != context.handover.shim_of(*id)
            {
                pending.rows.entry(key.clone()).or_insert(Some(row.clone()));
            }
        }
    }

    /// Moves the pending changes into the table, and returns them.
    fn take_changes(&mut self) -> Pending {
        let mut changes = std::mem::take(&mut *self.shared.pending.lock());
        if changes.complete {
            self.table = Some(BTreeMap::new());
        }
        let Some(table) = &mut self.table else {
            return Pending::default();
        };
        for (key, row) in &mut changes.rows {
            if let (Key::Task(_, id), Some(Row::Task(task))) = (key, &mut *row) {
                task.shim = self.shared.context.handover.shim_of(*id);
                self.channels.extend(task.shim.map(Channel::Wasm));
            }
            match row {
                Some(row) => table.insert(key.clone(), row.clone()),
                None => table.remove(key),
            };
        }
        changes
    }

    /// Brings the process up to date and reports; returns true if something has to be tried again.
    async fn update(&mut self, home: Option<&GatewayHome>) -> bool {
        let changes = self.take_changes();
        let confirmed = match changes.rows.get(&Key::Confirm) {
            Some(Some(Row::Confirm(index))) => Some(*index),
            _ => None,
        };
        let result = match (home, self.table.as_ref().map(|it| it.get(&Key::Settings))) {
            (Some(home), Some(Some(Row::Settings(settings)))) => {
                self.serve(home, &settings.clone(), changes).await
            }
            (Some(home), Some(_)) => {
                (self.running, self.listeners) = Default::default();
                retire_all(home, None).await;
                Ok(Vec::new())
            }
            (None, _) | (_, None) => Ok(Vec::new()),
        };
        let needs_retry = result.is_err() || self.listeners.are_incomplete;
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
        needs_retry
    }

    /// Sends the changes to the process, or everything to a new one. Returns the problems.
    async fn serve(
        &mut self,
        home: &GatewayHome,
        settings: &Serving,
        Pending {
            mut complete,
            mut rows,
        }: Pending,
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
            let all = self.table.iter().flatten();
            rows = all
                .map(|(key, row)| (key.clone(), Some(row.clone())))
                .collect();
            (complete, self.listeners.are_new) = (true, true);
        }
        let open = self.state().await?.channels;
        for channel in self.channels.clone() {
            if !open.contains(&channel) {
                self.open_channel(channel).await?;
            }
        }
        let rows = rows.into_iter().collect();
        self.call(&Command::Rows { complete, rows }, &[]).await?;
        // In two steps, because the two ports may have changed places.
        self.listeners.close_unwanted(settings, address);
        self.send_listeners().await?;
        let problems = self.listeners.open_missing(settings, address);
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
