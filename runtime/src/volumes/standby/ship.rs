//! The home's end of the stream: when it takes a snapshot, and when it sends commits instead.
//!
//! Invariants: a ticket is done only when the standby has confirmed something that was read after the ticket
//! was drawn. Only the current copy of a volume is sent, so a home that has lost it does not empty the standby.

use super::super::disk;
use super::super::moves::{Outgoing, over};
use super::super::{State, Volumes, Writers};
use super::shipping::Shipping;
use super::snapshots::{Snapshots, Taken};
use super::stream::{Confirmed, Message, Offered, Position, send};
use super::wal::Positions;
use std::io::{self, BufWriter, ErrorKind, Read, Write};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use wsw_api::id::JobId;
use wsw_api::volume::{MoveProgress, Standby};
use wsw_api::{NodeId, Time};
use wsw_archive::mirror::{read_message, write_message};
use wsw_shim_common::lease;

/// Time between two snapshots as a multiple of the last pause, which so takes at most 2 % of the time.
const PAUSE_FACTOR: u32 = 50;
/// Wait of a move for the connection of its standby.
const PEER_TIMEOUT: Duration = Duration::from_secs(30);
/// Longest wait without a look at the clock: a wait does not count the time for which the machine is suspended.
const MAX_WAIT: Duration = Duration::from_secs(10);

/// One connection.
struct Session<'a, R, W: Write> {
    volumes: &'a Volumes,
    id: JobId,
    number: u64,
    input: R,
    output: BufWriter<W>,
    snapshots: Snapshots<'a>,
    /// The standby lacks the snapshot that the senders know.
    is_whole: bool,
    /// Time of the last snapshot, and the positions of databases in it.
    last: Option<Time>,
    positions: Option<Positions>,
}

/// What a session has to do.
struct Work {
    standby: Standby,
    ticket: u64,
    is_snapshot: bool,
}

impl State {
    fn session(&mut self, id: JobId, number: u64) -> io::Result<&mut Shipping> {
        let own = self
            .standbys
            .shipping
            .get_mut(&id)
            .filter(|it| it.session == number);
        own.ok_or_else(|| io::Error::other("the standby has ended, or has connected again"))
    }
}

impl Volumes {
    /// True if this node is the home of the volumes for which a node is this standby.
    pub fn is_standby(&self, id: JobId, node: NodeId) -> bool {
        (self.lock().standbys.shipping.get(&id)).is_some_and(|own| own.standby.node == node)
    }

    /// Sends snapshots to [`Self::follow`] of a standby until an error. Blocking.
    pub fn ship(
        &self,
        id: JobId,
        (mut input, output): (impl Read, impl Write),
        writers: (&dyn Writers, &Handle),
    ) -> io::Result<()> {
        let (standby, number, unsuited) = {
            let mut state = self.lock();
            let own = state
                .standbys
                .shipping
                .get_mut(&id)
                .ok_or(ErrorKind::NotFound)?;
            // The thread of the last connection ends.
            own.wake.notify_all();
            self.signals.changed.notify_all();
            own.reconnected = own.lease.snapshot.map(|_| lease::now());
            (own.session, own.is_connected) = (own.session + 1, true);
            (own.standby.clone(), own.session, own.unsuited_methods)
        };
        let run = || {
            let Position(base) = read_message(&mut input)?;
            let mut snapshots = Snapshots::new(self, &standby, writers)?;
            snapshots.skip_methods(unsuited);
            // Those of attempts that have failed.
            snapshots.keep_only(base.unwrap_or_default());
            self.lock().session(id, number)?.copies_in_pause = snapshots.copies_in_pause();
            let session = Session {
                volumes: self,
                id,
                number,
                input,
                output: BufWriter::new(output),
                is_whole: !snapshots.resume(base)?,
                snapshots,
                last: None,
                positions: None,
            };
            session.run()
        };
        run().inspect_err(|error: &io::Error| {
            if let Ok(own) = self.lock().session(id, number) {
                own.is_connected = false;
                own.fail(error);
            }
            self.signals.changed.notify_all();
        })
    }

    /// Moves a volume to its standby, which needs only a snapshot after the tasks have stopped. Blocking.
    pub fn move_to_standby(&self, moving: &Outgoing, id: JobId) -> io::Result<()> {
        self.report_move(moving, MoveProgress::Copied);
        while !self.await_last_phase(moving)? {}
        self.await_unmount(moving)?;
        let (mut state, begun) = (self.lock(), Instant::now());
        let ticket = state.ask_standby(id, true).ok_or_else(over)?;
        let failures = state.standbys.shipping.get(&id).map(|own| own.failures);
        loop {
            state.phase(moving).ok_or_else(over)?;
            match state.standbys.shipping.get(&id).ok_or_else(over)? {
                own if own.done >= ticket => break,
                own if Some(own.failures) != failures
                    || (!own.is_connected && begun.elapsed() > PEER_TIMEOUT) =>
                {
                    let why = own.error.as_deref().unwrap_or("it does not connect");
                    return Err(io::Error::other(format!(
                        "the standby did not get the last changes: {why}"
                    )));
                }
                _ => drop(self.signals.changed.wait_for(&mut state, PEER_TIMEOUT)),
            }
        }
        drop(state);
        self.report_move(moving, MoveProgress::Transferred);
        Ok(())
    }
}

impl Shipping {
    fn fail(&mut self, error: &io::Error) {
        if self.error.is_none() {
            tracing::warn!(volumes = ?self.standby.volumes, %error, "the standby has not got a snapshot");
        }
        (self.error, self.failures) = (Some(error.to_string()), self.failures + 1);
        if error.kind() == ErrorKind::Unsupported {
            self.unsuited_methods = self.unsuited_methods.saturating_add(1);
        }
    }
}

impl<R: Read, W: Write> Session<'_, R, W> {
    fn run(mut self) -> io::Result<()> {
        loop {
            let work = self.next()?;
            let taken = match !work.is_snapshot && self.send_commits(&work.standby)? {
                true => None,
                false => Some(self.send_snapshot(&work)?),
            };
            let (mut state, now) = (self.volumes.lock(), lease::now());
            let own = state.session(self.id, self.number)?;
            (own.done, own.error) = (work.ticket, None);
            own.waiting_since = (own.asked > own.done).then_some(now);
            if let Some(taken) = taken {
                own.lease.confirm(taken, now);
                self.volumes.signals.standbys.notify_one();
                self.volumes.signals.changed.notify_all();
            }
            self.volumes.signals.replicated.notify_waiters();
        }
    }

    /// Waits until a snapshot is due, or a ticket asks for something.
    fn next(&self) -> io::Result<Work> {
        let mut state = self.volumes.lock();
        loop {
            let (own, now) = (state.session(self.id, self.number)?, lease::now());
            let due = (self
                .last
                .map_or(now, |last| last.after(own.standby.interval)))
            .max(own.earliest);
            // After a failure, commits wait for the pauses' budget too.
            let is_asked = own.asked > own.done && (own.error.is_none() || own.earliest <= now);
            if due <= now || is_asked || own.snapshot_asked > own.done.max(own.snapshot_tried) {
                own.snapshot_tried = own.snapshot_asked;
                return Ok(Work {
                    standby: own.standby.clone(),
                    ticket: own.asked,
                    is_snapshot: due <= now || own.snapshot_asked > own.done,
                });
            }
            let (wake, rest) = (own.wake.clone(), Duration::from_nanos(due.since(now)));
            wake.wait_for(&mut state, rest.min(MAX_WAIT));
        }
    }

    /// Sends the commits since the last call. False if that takes a snapshot.
    fn send_commits(&mut self, standby: &Standby) -> io::Result<bool> {
        let (Some(positions), [name]) = (&mut self.positions, &standby.volumes[..]) else {
            return Ok(false);
        };
        let Some(all) = positions.take_commits(&self.volumes.data(name))? else {
            return Ok(false);
        };
        for (file, offset, bytes) in all {
            let length = bytes.len() as u32;
            write_message(
                &mut self.output,
                &Message::Append {
                    file,
                    offset,
                    length,
                },
            )?;
            self.output.write_all(&bytes)?;
            self.output.flush()?;
            read_message::<Confirmed>(&mut self.input)?;
        }
        Ok(true)
    }

    /// Returns the time of the snapshot once the standby has confirmed it.
    fn send_snapshot(&mut self, work: &Work) -> io::Result<Time> {
        let (volumes, id, number) = (self.volumes, self.id, self.number);
        let check = || volumes.lock().session(id, number).map(drop);
        let size = |name: &String| disk::size(&volumes.data(name));
        let begin = Message::Begin {
            volumes: self.offer(&work.standby)?,
            whole: self
                .is_whole
                .then(|| work.standby.volumes.iter().map(size).sum()),
        };
        let begun = lease::now();
        send(&mut self.output, &begin)?;
        let taken = self.take(work, &check)?;
        let at = taken.at;
        self.snapshots.send(taken, &mut self.output, &check)?;
        // The volume may have been removed or replaced meanwhile.
        self.offer(&work.standby)?;
        let (serial, delay) = (self.snapshots.save()?, at.since(begun));
        send(&mut self.output, &Message::Commit { serial, delay })?;
        read_message::<Confirmed>(&mut self.input)?;
        check()?;
        self.snapshots.keep_only(serial);
        (self.is_whole, self.last) = (false, Some(at));
        Ok(at)
    }

    /// Takes a snapshot. A whole copy is too much work to give up for a pause that was too long.
    fn take(&mut self, work: &Work, check: &dyn Fn() -> io::Result<()>) -> io::Result<Taken> {
        let standby = &work.standby;
        loop {
            self.snapshots.prepare(&mut self.output, check)?;
            let saved = self.is_whole.then(|| self.snapshots.save()).transpose()?;
            self.positions = match &standby.volumes[..] {
                [name] if standby.window == Some(0) => {
                    Some(Positions::read(&self.volumes.data(name))?)
                }
                _ => None,
            };
            let limit = self
                .volumes
                .lock()
                .session(self.id, self.number)?
                .standby
                .pause;
            let taken = self.snapshots.take(Duration::from_nanos(limit));
            let mut state = self.volumes.lock();
            let own = state.session(self.id, self.number)?;
            let rest = self.snapshots.paused * PAUSE_FACTOR;
            own.earliest = lease::now().after(rest.as_nanos() as u64);
            match (taken, saved) {
                (Err(error), Some(saved)) if error.kind() == ErrorKind::TimedOut => {
                    own.fail(&error);
                    let goes_on = |state: &mut State| {
                        (state.session(self.id, self.number))
                            .is_ok_and(|own| own.standby.pause == limit)
                    };
                    (self.volumes.signals.changed).wait_while_for(&mut state, goes_on, rest);
                    drop(state);
                    self.snapshots.keep_only(saved);
                    if !self.snapshots.resume(Some(saved))? {
                        return Err(error);
                    }
                }
                (taken, _) => return taken,
            }
        }
    }

    fn offer(&self, standby: &Standby) -> io::Result<Vec<Offered>> {
        let state = &mut *self.volumes.lock();
        let offer = |name: &String| {
            self.volumes
                .check_not_lost(state, name)
                .map_err(io::Error::other)?;
            let meta = state
                .volumes
                .get(name)
                .filter(|_| self.volumes.data(name).is_dir());
            let own = meta.and_then(|meta| Some((meta, meta.copy?)));
            let (meta, copy) =
                own.ok_or_else(|| io::Error::other(format!("the home has no volume {name}")))?;
            Ok(Offered {
                name: name.clone(),
                copy,
                created: meta.created,
                labels: meta.labels.clone(),
            })
        };
        standby.volumes.iter().map(offer).collect()
    }
}
