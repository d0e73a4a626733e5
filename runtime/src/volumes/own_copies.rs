//! The copies that this node makes of volumes, for moves, restores and backups, and those that it has set
//! aside.
//!
//! Owns: their space on the disk, their list, and their deletion.
//! Invariants: no copy is begun or continued that leaves tasks less than the reserve. One that is set aside
//! is deleted only by its name, or while the leader says that a later one is in good hands.

use super::Volumes;
use super::disk::{self, Aside};
use std::collections::BTreeSet;
use std::io::{self, Read};
use std::time::{Duration, Instant};
use wsw_api::runtime::{Error, Result};
use wsw_api::time::{Nanos, SECOND};
use wsw_api::volume::{CopyId, OwnCopy};
use wsw_archive::files;
use wsw_archive::space::Space;

/// Time for which a copy that is set aside is kept, unless its space is needed.
const OLD_COPY_KEPT: Nanos = 24 * 3_600 * SECOND;
/// Time for which the leader's word about superseded copies counts: three surveys.
const VERDICT_VALID: Duration = Duration::from_secs(15);
/// Bytes of a stream of changes between two checks of the space. They can make a thousand small files.
const CHECK_BYTES: usize = 64 << 10;
/// Interval of the checks while another program writes.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Stamps of the copies that are set aside and may be deleted, with the time of the leader's answer.
pub(super) type Superseded = Option<(Instant, BTreeSet<CopyId>)>;

/// A stream of changes that ends with an error when the disk has only its reserve left.
pub(super) struct Guarded<R> {
    volumes: Volumes,
    input: R,
    unchecked: usize,
}

impl<R: Read> Read for Guarded<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unchecked >= CHECK_BYTES {
            self.volumes.make_room(0)?;
            self.unchecked = 0;
        }
        let length = self.input.read(buffer)?;
        self.unchecked += length;
        Ok(length)
    }
}

impl Volumes {
    /// Takes the leader's answer to the list of stray copies.
    pub fn set_superseded(&self, stamps: Vec<CopyId>) {
        self.lock().superseded = Some((Instant::now(), stamps.into_iter().collect()));
    }

    /// Copies that are set aside and may be deleted, the oldest first.
    fn expendable(&self) -> Vec<Aside> {
        let verdict = self.lock().superseded.clone();
        let verdict = verdict.filter(|(at, _)| at.elapsed() < VERDICT_VALID);
        let Some((_, stamps)) = verdict.filter(|(_, stamps)| !stamps.is_empty()) else {
            return Vec::new();
        };
        let mut all = disk::asides(&self.directory);
        all.retain(|old| old.stamp.is_some_and(|stamp| stamps.contains(&stamp)));
        all
    }

    /// Free bytes of the disk, and its reserve.
    fn space(&self) -> io::Result<(u64, u64)> {
        Space::of(&self.directory).map(|space| (space.free, space.reserve()))
    }

    fn lacks(&self, bytes: u64) -> io::Result<u64> {
        let (free, reserve) = self.space()?;
        Ok(bytes.saturating_add(reserve).saturating_sub(free))
    }

    /// Refuses so many further bytes of a copy unless they leave the reserve. Deletes old copies if that
    /// makes the room. Blocking.
    pub(super) fn make_room(&self, bytes: u64) -> io::Result<()> {
        if self.lacks(bytes)? == 0 {
            return Ok(());
        }
        disk::sweep(&self.directory);
        let old = self.expendable();
        let size = |old: &Aside| disk::size(&self.directory.join(&old.directory));
        if bytes == 0 || old.iter().map(size).sum::<u64>() >= self.lacks(bytes)? {
            for old in old {
                if self.lacks(bytes)? > 0 {
                    tracing::info!(copy = old.directory, "deleting an old copy for its space");
                    self.delete(&old.directory)?;
                }
            }
        }
        let (free, reserve) = self.space()?;
        let needs = match bytes {
            _ if self.lacks(bytes)? == 0 => return Ok(()),
            0 => "more space".to_owned(),
            bytes => format!("{bytes} bytes"),
        };
        Err(io::Error::other(format!(
            "its copy needs {needs}, and the disk has {free} free, of which {reserve} are left to tasks; see `wsw system df -v`"
        )))
    }

    /// Checks the space for what is written from a stream.
    pub(super) fn guarded<R>(&self, input: R) -> Guarded<R> {
        Guarded {
            volumes: self.clone(),
            input,
            unchecked: 0,
        }
    }

    /// Returns the reason as soon as the disk has only its reserve left.
    pub(super) async fn out_of_room(&self) -> String {
        loop {
            if !matches!(self.lacks(0), Ok(0)) {
                let this = self.clone();
                if let Ok(Err(error)) = files::blocking(move || this.make_room(0)).await {
                    return error.to_string();
                }
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Deletes the copies whose time is over, or whose space tasks need. Blocking.
    pub(super) fn expire(&self) {
        let now = crate::clock::now();
        let mut old = self.expendable();
        // Those of version 0.3.0 have no name, so the leader cannot judge them.
        let all = disk::asides(&self.directory);
        old.extend(all.into_iter().filter(|old| old.volume.is_none()));
        for old in old
            .iter()
            .filter(|old| old.since.after(OLD_COPY_KEPT) < now)
        {
            // The next survey tries again.
            let _ = self.delete(&old.directory);
        }
        disk::sweep(&self.directory);
        // Without old copies there is nothing to do about a full disk.
        let _ = self.make_room(0);
    }

    fn delete(&self, directory: &str) -> io::Result<()> {
        disk::discard(&self.directory, &self.directory.join(directory))?;
        self.signals.survey.notify_one();
        disk::sweep(&self.directory);
        Ok(())
    }

    /// Lists the copies with their sizes.
    pub async fn own_copies(&self) -> Result<Vec<OwnCopy>> {
        let directory = self.directory.clone();
        files::blocking(move || disk::own_copies(&directory)).await
    }

    /// Deletes a copy that is set aside, by the name of its directory. False if there is none.
    pub async fn remove_own_copy(&self, name: &str) -> Result<bool> {
        let (this, name) = (self.clone(), name.to_owned());
        files::blocking(move || {
            let all = disk::asides(&this.directory);
            if !all.iter().any(|old| old.directory == name) {
                return Ok(false);
            }
            let deleted = this.delete(&name).map(|()| true);
            deleted.map_err(|e| Error::io(format_args!("remove {name}"), &e))
        })
        .await?
    }
}
