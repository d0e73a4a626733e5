//! Restores onto this node: moves whose files come from restic.
//!
//! Invariant: the volume's own files stay in place until the claim names the restored copy.

use super::backups::blocking;
use super::disk::{self, Meta};
use super::moves::{Outgoing, over};
use super::{State, Volumes};
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::time::Duration;
use wsw_api::volume::{CopyId, MoveProgress, Repository};
use wsw_archive::untrusted::Listing;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

impl Volumes {
    /// Restores a snapshot as the next copy of a volume, through all phases of a move.
    pub async fn restore(
        &self,
        moving: &Outgoing,
        repository: &Repository,
        snapshot: &str,
    ) -> Result<(), String> {
        let restic = self.restic(&moving.name, repository)?;
        let is_wanted = |state: &State| state.phase(moving).is_some();
        let (copy, known) = self.admit_restore(moving).map_err(|why| why.to_string())?;
        let snapshot = restic.check(snapshot, Listing::of(disk::DATA));
        let snapshot = &self.while_wanted(is_wanted, snapshot).await?;
        let plan = self.while_wanted(is_wanted, restic.plan_restore(snapshot));
        let plan = plan.await?;
        // The size includes holes. If these are kept, the volume's last size is the better guess.
        let bytes =
            (known.filter(|_| plan.keeps_holes)).map_or(plan.bytes, |it| it.min(plan.bytes));
        let this = self.clone();
        let incoming = blocking(move || {
            this.make_room(bytes)?;
            disk::make_incoming(&this.directory)
        })
        .await?;
        let restored = async {
            tokio::select! {
                done = restic.restore(snapshot, &plan, incoming.path()) => done,
                failed = self.report_size(moving, incoming.path()) => failed,
            }
        };
        self.while_wanted(is_wanted, restored).await?;
        let (this, moving) = (self.clone(), moving.clone());
        blocking(move || {
            rustix::fs::syncfs(std::fs::File::open(incoming.path())?)?;
            this.report_move(&moving, MoveProgress::Copied);
            while !this.await_last_phase(&moving)? {}
            this.await_unmount(&moving)?;
            if let Some(path) = this.claimed_path(&moving.name) {
                this.restore_path(incoming.path(), &path)?;
                this.kept.accept(&path).map_err(std::io::Error::other)?;
                this.report_move(&moving, MoveProgress::Transferred);
                return Ok(());
            }
            let old = disk::read(&this.directory, &moving.name);
            let meta = Meta {
                created: crate::clock::now(),
                labels: old.map(|old| old.labels).unwrap_or_default(),
                options: BTreeMap::new(),
                copy: Some(copy),
                armed: None,
            };
            this.complete(&moving.name, moving.id, &incoming, &meta, copy)?;
            this.report_move(&moving, MoveProgress::Transferred);
            Ok(())
        })
        .await
    }

    /// Reports what restic has written so far, again and again. Old versions of it print no progress.
    async fn report_size(&self, moving: &Outgoing, directory: &Path) -> Result<(), String> {
        loop {
            tokio::time::sleep(PROGRESS_INTERVAL).await;
            let directory = directory.to_owned();
            let bytes = blocking(move || Ok(disk::size(&directory))).await?;
            self.report_move(moving, MoveProgress::Sending(bytes));
        }
    }

    /// Checks that a restore replaces no other volume. Returns the identity of the new copy, and the size
    /// of the current one.
    fn admit_restore(&self, moving: &Outgoing) -> io::Result<(CopyId, Option<u64>)> {
        let state = self.lock();
        let claim = state.moving(&moving.name, moving.id).ok_or_else(over)?;
        state.check_replaceable(claim)?;
        Ok((claim.copy.next(), claim.bytes))
    }
}
