//! Moves of volumes: this node as the old home and as the new one.
//!
//! ```text
//!   old home:  <name> ──────────────────────────────────────────────> .old-…
//!                 └─ mirror ─> .new-…      ──verified──> .received-… ──> <name>      new home
//!                                                          the claim changes ↑
//! ```
//! Owns: the steps of both nodes, which follow the phase in the claim.
//! Invariants: the last pass begins when no container has the volume mounted, and none mounts it
//! until the move is over. A received copy is mounted only when the claim names it.
//! Never: opens a connection (the node does).

use super::backups::BackupJob;
use super::disk::{self, Incomplete, Meta};
use super::{Change, State, Volumes};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use wsw_api::id::JobId;
use wsw_api::runtime::{Error, Result};
use wsw_api::volume::{
    CopyId, CopyState, MovePhase, MoveProgress, Repository, VolumeClaim, WantedImage,
};
use wsw_api::{NodeId, TaskId, Time};
use wsw_archive::mirror::{Pass, Receiver, Sender, read_message, write_message};

/// Wait of the target for its own claim of a move that is offered to it.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(30);
/// Wait for the last unmount, after the leader has seen all tasks terminate.
pub(super) const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(30);
/// Pause between passes while other volumes of the move are not copied yet.
const PASS_INTERVAL: Duration = Duration::from_secs(30);
/// Interval of reports about the progress, and of checks that the move is still wanted.
pub(super) const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// Buffer for the stream.
pub(super) const BUFFER: usize = 256 << 10;

/// A move that this node is to send, or a restore onto it.
#[derive(Debug, Clone)]
pub struct Outgoing {
    pub name: String,
    pub id: JobId,
    pub to: NodeId,
    /// Containers that have the volume mounted.
    pub users: Vec<TaskId>,
    /// Repository and snapshot of a restore.
    pub restore: Option<(Repository, String)>,
    /// Set if the target is this standby.
    pub standby: Option<JobId>,
}

/// Progress of the moves that this daemon process has begun to send, by volume.
pub(super) type Sending = BTreeMap<String, (JobId, MoveProgress)>;

/// First message of a move.
#[derive(Serialize, Deserialize)]
struct Offer {
    name: String,
    id: JobId,
    bytes: u64,
    created: Time,
    labels: BTreeMap<String, String>,
}

/// Answer to the offer, and to each pass. A refusal closes the connection instead.
#[derive(Serialize, Deserialize)]
struct Accepted;

fn another_volume(name: &str) -> io::Error {
    io::Error::other(format!(
        "the target has another volume {name}; remove it there"
    ))
}

pub(super) fn over() -> io::Error {
    io::Error::other("the move is over")
}

impl State {
    /// Claim of a volume while it has this move.
    pub(super) fn moving(&self, name: &str, id: JobId) -> Option<&Arc<VolumeClaim>> {
        let claim = self.claims.any(name)?;
        (claim.moving.as_ref()?.id == id).then_some(claim)
    }

    pub(super) fn phase(&self, moving: &Outgoing) -> Option<MovePhase> {
        Some(self.moving(&moving.name, moving.id)?.moving.as_ref()?.phase)
    }

    pub(super) fn check_not_fenced(&self, name: &str) -> Result<()> {
        let why = match self.claims.get(name) {
            Some(claim) if claim.is_fenced() => "is being moved or restored",
            _ if self.backups.held.contains(name) => "is being backed up",
            _ => return Ok(()),
        };
        Err(Error::Waiting(format!("volume {name} {why}")))
    }

    /// Refuses a move or restore that would replace another volume of this node, or one in use.
    pub(super) fn check_replaceable(&self, claim: &VolumeClaim) -> io::Result<()> {
        let name = &claim.name;
        // The tasks on its home stop for the last step.
        let is_free = self.claims.get(name).is_some() || !self.users.is_mounted(name);
        match self.volumes.get(name) {
            Some(meta) if !claim.may_replace(meta.copy) => Err(another_volume(name)),
            Some(_) if !is_free => Err(io::Error::other(format!(
                "a container on the target uses an old copy of {name}"
            ))),
            _ => Ok(()),
        }
    }

    /// What this node has to report about the move of a claim.
    pub(super) fn move_report(&self, claim: &VolumeClaim) -> Option<CopyState> {
        let (id, progress) = self.sending.get(&claim.name)?;
        (claim.moving.as_ref()?.id == *id).then(|| CopyState::Moving(*id, progress.clone()))
    }
}

impl Volumes {
    /// Waits for moves, restores and backups that are this node's to do. Each is returned once.
    pub async fn jobs(&self) -> (Vec<Outgoing>, Vec<BackupJob>) {
        loop {
            let moves = self.take_outgoing();
            let backups = self.lock().take_backups();
            if !moves.is_empty() || !backups.is_empty() {
                return (moves, backups);
            }
            self.rest().await;
            self.signals.moves.notified().await;
        }
    }

    fn take_outgoing(&self) -> Vec<Outgoing> {
        let mut state = self.lock();
        let (mut new, mut sending) = (Vec::new(), Sending::new());
        for claim in state.claims.all() {
            let Some(moving) = claim
                .moving
                .as_ref()
                .filter(|_| state.claims.is_mover(&claim))
            else {
                continue;
            };
            let name = claim.name.clone();
            let progress = match state.sending.remove(&name) {
                Some((id, progress)) if id == moving.id => progress,
                _ if moving.progress >= MoveProgress::Copied => {
                    self.signals.survey.notify_one();
                    // What the target has is known to the process that sent it.
                    MoveProgress::failed("the daemon that copied it was restarted")
                }
                _ => {
                    let (name, users) = (name.clone(), state.users.mounted_by(&name));
                    new.push(Outgoing {
                        name,
                        id: moving.id,
                        to: moving.to,
                        users,
                        restore: moving.restore.clone(),
                        standby: moving.standby,
                    });
                    MoveProgress::Sending(0)
                }
            };
            sending.insert(name, (moving.id, progress));
        }
        state.sending = sending;
        new
    }

    /// Records the progress of a move for the next report.
    pub fn report_move(&self, moving: &Outgoing, progress: MoveProgress) {
        let mut state = self.lock();
        if let Some((_, known)) =
            (state.sending.get_mut(&moving.name)).filter(|(id, _)| *id == moving.id)
        {
            *known = progress.max(known.clone());
            self.signals.survey.notify_one();
        }
    }

    /// Sends a volume to [`Self::receive`] of the target, through all phases. Blocking.
    pub fn send(
        &self,
        moving: &Outgoing,
        mut input: impl Read,
        output: impl Write,
    ) -> io::Result<()> {
        let mut output = BufWriter::with_capacity(BUFFER, output);
        let data = self.checked_data(&moving.name)?;
        let meta = disk::read(&self.directory, &moving.name)?;
        let offer = Offer {
            name: moving.name.clone(),
            id: moving.id,
            bytes: disk::size(&data),
            created: meta.created,
            labels: meta.labels,
        };
        write_message(&mut output, &offer)?;
        output.flush()?;
        read_message::<Accepted>(&mut input)?;

        let mut last = Instant::now();
        let mut progress = |sent| {
            if last.elapsed() >= PROGRESS_INTERVAL {
                last = Instant::now();
                self.lock().phase(moving).ok_or_else(over)?;
                self.report_move(moving, MoveProgress::Sending(sent));
            }
            Ok(())
        };
        let mut sender = Sender::new(&data, &self.directory)?;
        // The second pass sends what has changed during the long first one.
        sender.pass(Pass::Live, &mut output, &mut progress)?;
        read_message::<Accepted>(&mut input)?;
        loop {
            sender.pass(Pass::Live, &mut output, &mut progress)?;
            read_message::<Accepted>(&mut input)?;
            self.report_move(moving, MoveProgress::Copied);
            if self.await_last_phase(moving)? {
                break;
            }
        }
        self.await_unmount(moving)?;
        sender.pass(Pass::Last, &mut output, &mut progress)?;
        read_message::<Accepted>(&mut input)?;
        self.report_move(moving, MoveProgress::Transferred);
        Ok(())
    }

    /// Waits until all tasks have terminated. False if it is time for another pass beside them.
    pub(super) fn await_last_phase(&self, moving: &Outgoing) -> io::Result<bool> {
        let mut state = self.lock();
        let is_before = |state: &mut State| {
            matches!(
                state.phase(moving),
                Some(MovePhase::Copying | MovePhase::Stopping)
            )
        };
        loop {
            (self.signals.changed).wait_while_for(&mut state, is_before, PASS_INTERVAL);
            match state.phase(moving).ok_or_else(over)? {
                MovePhase::Copying => return Ok(false),
                MovePhase::Stopping => {}
                MovePhase::Finishing => return Ok(true),
            }
        }
    }

    pub(super) fn await_unmount(&self, moving: &Outgoing) -> io::Result<()> {
        let mut state = self.lock();
        let is_mounted = |state: &mut State| state.users.is_mounted(&moving.name);
        (self.signals.changed).wait_while_for(&mut state, is_mounted, UNMOUNT_TIMEOUT);
        match state.users.mounted_by(&moving.name).first() {
            None => Ok(()),
            Some(task) => Err(io::Error::other(format!(
                "container {:.12} still uses it",
                wsw_api::standalone::names::container_id(*task)
            ))),
        }
    }

    /// Keeps the images that come with the claims of moves. Called before [`Self::set_claims`].
    pub fn set_images(&self, images: Vec<(String, Vec<WantedImage>)>) {
        if !images.is_empty() {
            self.lock().images.extend(images);
        }
    }

    /// Returns the images of the tasks that would follow a volume to this node.
    pub fn awaited_images(&self) -> Vec<String> {
        let state = self.lock();
        state
            .images
            .values()
            .flatten()
            .map(|it| it.name.clone())
            .collect()
    }

    /// Images of the tasks that will follow a volume to this node.
    pub(crate) fn images(&self, name: &str) -> Vec<WantedImage> {
        self.lock().images.get(name).cloned().unwrap_or_default()
    }

    /// Node that a volume's claim names.
    pub(crate) fn home(&self, name: &str) -> Option<NodeId> {
        Some(self.lock().claims.any(name)?.node)
    }

    /// Receives a volume from its home. `prepare` gets its name, and runs while the tasks do. Blocking.
    pub fn receive(
        &self,
        from: NodeId,
        input: impl Read,
        mut output: impl Write,
        prepare: impl FnOnce(&str) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut input = self.guarded(BufReader::with_capacity(BUFFER, input));
        let offer: Offer = read_message(&mut input)?;
        let copy = self.admit(from, &offer)?;
        prepare(&offer.name)?;
        self.make_room(offer.bytes)?;
        let incoming = disk::make_incoming(&self.directory)?;
        let mut accept = || write_message(&mut output, &Accepted).and_then(|()| output.flush());
        accept()?;
        Receiver::new(&incoming.path().join(disk::DATA))?.run(&mut input, &mut accept)?;
        let meta = Meta {
            created: offer.created,
            labels: offer.labels,
            options: BTreeMap::new(),
            copy: Some(copy),
            armed: None,
        };
        self.complete(&offer.name, offer.id, &incoming, &meta, copy)?;
        accept()
    }

    /// Keeps a complete copy until the claim names it.
    pub(super) fn complete(
        &self,
        name: &str,
        id: JobId,
        incoming: &Incomplete,
        meta: &Meta,
        copy: CopyId,
    ) -> io::Result<()> {
        let state = self.lock();
        // A later attempt may have put its copy there.
        state.moving(name, id).ok_or_else(over)?;
        disk::complete_incoming(&self.directory, incoming.path(), meta, copy)
    }

    /// Checks an offer against the claim and the disk. Returns the identity of the new copy.
    fn admit(&self, from: NodeId, offer: &Offer) -> io::Result<CopyId> {
        let (mut state, name) = (self.lock(), &offer.name);
        let is_unknown = |state: &mut State| state.moving(name, offer.id).is_none();
        (self.signals.changed).wait_while_for(&mut state, is_unknown, CLAIM_TIMEOUT);
        let claim = state.moving(name, offer.id).cloned();
        let claim = claim.filter(|claim| {
            claim.node == from && claim.mover() == from && state.claims.is_target(claim)
        });
        let claim =
            claim.ok_or_else(|| io::Error::other("the target does not know of this move"))?;
        self.leave(&mut state, &claim).map_err(io::Error::other)?;
        state.check_replaceable(&claim)?;
        Ok(claim.copy.next())
    }

    /// Puts a received copy in place, once the claim names it.
    pub(super) fn arrive(&self, state: &mut State, claim: &VolumeClaim) -> Result<()> {
        let name = &claim.name;
        // `volume claim` after a failed move gives a volume the stamp that the move's copy has.
        let is_here = (state.volumes.get(name)).is_some_and(|meta| meta.copy == Some(claim.copy));
        let place = |state: &mut State, copy: PathBuf| {
            if state.volumes.contains_key(name) {
                self.set_aside(state, name)?;
            }
            disk::place(&self.directory, &copy, name)
                .map_err(|e| Error::io(format_args!("complete the move of volume {name}"), &e))?;
            self.report(state, name, Change::Created);
            Ok(())
        };
        match disk::received(&self.directory, claim.copy) {
            _ if is_here => Ok(()),
            received if received.exists() => place(state, received),
            _ => self.take_over(state, claim, place),
        }
    }

    /// Sets this node's copy aside if it is the one that has moved away.
    pub(super) fn leave(&self, state: &mut State, claim: &VolumeClaim) -> Result<()> {
        let own = state.volumes.get(&claim.name).and_then(|meta| meta.copy);
        if own.is_some_and(|own| state.claims.has_left(claim, own)) {
            self.set_aside(state, &claim.name)?;
        }
        Ok(())
    }

    fn set_aside(&self, state: &mut State, name: &str) -> Result<()> {
        state.abandon(name);
        disk::set_aside(&self.directory, &self.directory.join(name), name)
            .map_err(|e| Error::io(format_args!("set volume {name} aside"), &e))?;
        self.report(state, name, Change::Removed);
        let stamp = state.volumes.remove(name).and_then(|meta| meta.copy);
        state.aside.extend(stamp.map(|stamp| stamp.volume));
        state.damaged.remove(name);
        Ok(())
    }

    /// Refuses access to a volume whose last changes are being sent.
    pub(crate) fn check_not_fenced(&self, name: &str) -> Result<()> {
        self.lock().check_not_fenced(name)
    }
}
