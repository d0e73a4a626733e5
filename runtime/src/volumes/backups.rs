//! Backups of the volumes whose home is this node.
//!
//! ```text
//!   hook ──> shadow, while tasks run ──> the rest, while they are paused ──> restic ──> retention
//! ```
//! Owns: these steps, which run as long as the claim asks for them.
//! Invariant: a snapshot has the files of one moment, as after `kill -9`, or it fails.

use super::disk::{self, Incomplete};
use super::pause::{Freezer, Pause};
use super::restic::Restic;
use super::shadow::Shadow;
use super::{State, Volumes, Writers};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;
use wsw_api::id::JobId;
use wsw_api::labels::BACKUP_PAUSE;
use wsw_api::payload::PayloadData;
use wsw_api::time::Nanos;
use wsw_api::volume::keys::RepositoryKey;
use wsw_api::volume::{Backup, BackupProgress, CopyState, Repository, Snapshot, VolumeClaim, cut};
use wsw_archive::mirror::Pass;

/// Interval of checks that a backup or restore is still wanted.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Factor by which the limit of a pause grows when it was too short.
const PAUSE_GROWTH: u64 = 4;

/// Volumes that this node is to back up in one pause, by name.
pub type BackupJob = BTreeMap<String, Backup>;

/// State of this daemon process, by volume.
#[derive(Default)]
pub(super) struct Backups {
    progress: BTreeMap<String, (JobId, BackupProgress)>,
    secrets: BTreeMap<String, PayloadData>,
    /// Volumes that no further container may mount, because their users are being paused.
    pub(super) held: BTreeSet<String>,
}

/// Keeps volumes in [`Backups::held`].
struct Held<'a>(&'a Volumes, &'a BackupJob);

impl Drop for Held<'_> {
    fn drop(&mut self) {
        (self.0.lock().backups.held).retain(|name| !self.1.contains_key(name));
    }
}

impl State {
    fn wants(&self, name: &str, backup: &Backup) -> bool {
        let running = self
            .claims
            .get(name)
            .and_then(|claim| Some(claim.backups.running.as_ref()?.id));
        running == Some(backup.id)
    }

    /// What the home has to report about the backup of a claim.
    pub(super) fn backup_report(&self, claim: &VolumeClaim) -> Option<CopyState> {
        let (id, progress) = self.backups.progress.get(&claim.name)?;
        Some(CopyState::Backup(*id, progress.clone()))
    }

    /// Returns the backups that this process has not begun.
    pub(super) fn take_backups(&mut self) -> Vec<BackupJob> {
        let mut known = std::mem::take(&mut self.backups.progress);
        let mut jobs: BTreeMap<JobId, BackupJob> = BTreeMap::new();
        for claim in self.claims.all() {
            let name = &claim.name;
            let Some(backup) = (claim.backups.running.as_ref()).filter(|own| self.wants(name, own))
            else {
                continue;
            };
            let progress = known.remove(name).filter(|(id, _)| *id == backup.id);
            let progress = progress.unwrap_or_else(|| {
                jobs.entry(backup.id)
                    .or_default()
                    .insert(name.clone(), backup.clone());
                (backup.id, BackupProgress::Sending(0))
            });
            self.backups.progress.insert(name.clone(), progress);
        }
        jobs.into_values().collect()
    }

    /// Forgets the credentials that no claim needs any more.
    pub(super) fn drop_credentials(&mut self) {
        let Self {
            claims,
            backups,
            images,
            ..
        } = self;
        images.retain(|name, _| {
            claims
                .any(name)
                .is_some_and(|it| claims.is_target(it) || claims.is_standby(it))
        });
        backups.secrets.retain(|name, _| claims.needs_secret(name));
    }
}

/// Runs blocking work.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, String> {
    let done = wsw_archive::files::blocking(work).await;
    done.map_err(|error| error.to_string())?
        .map_err(|error| error.to_string())
}

/// Lists the snapshots of a repository, the oldest first.
pub async fn snapshots(url: &str, secret: &PayloadData) -> Result<Vec<Snapshot>, String> {
    Restic::new(url, secret)?.snapshots().await
}

impl Volumes {
    /// Keeps the credentials that come with claims. Called before [`Self::set_claims`].
    pub fn set_secrets(&self, secrets: Vec<(String, PayloadData)>) {
        if !secrets.is_empty() {
            self.lock().backups.secrets.extend(secrets);
        }
    }

    pub(super) fn restic(&self, name: &str, repository: &Repository) -> Result<Restic, String> {
        let secret = self.lock().backups.secrets.get(name).cloned();
        let secret = secret.ok_or_else(|| format!("secret {} not found", repository.secret))?;
        Restic::new(&repository.url, &secret)
    }

    /// Creates no repository with a key of the leader: the user's password would not open it.
    async fn open_repository(&self, name: &str, restic: &Restic) -> Result<(), String> {
        let key = self.lock().claims.get(name).map(|claim| claim.backups.key);
        if !matches!(key, Some(RepositoryKey::Derived | RepositoryKey::Binding)) {
            return restic.open().await;
        }
        restic.unlock().await.map_err(|why| {
            format!(
                "its node does not find the repository that the leader has prepared; a place that they do not share needs another password than the swarm's; {why}"
            )
        })
    }

    fn report_backup(&self, name: &str, backup: &Backup, progress: BackupProgress) {
        let mut state = self.lock();
        if let Some((_, known)) =
            (state.backups.progress.get_mut(name)).filter(|(id, _)| *id == backup.id)
        {
            *known = progress;
            self.signals.survey.notify_one();
        }
    }

    fn report_failure(&self, name: &str, backup: &Backup, reason: &str) {
        tracing::warn!(volume = name, reason, "the backup of a volume has failed");
        self.report_backup(name, backup, BackupProgress::Failed(cut(reason)));
    }

    /// Runs work until it is done, is not wanted any more, or the disk has only its reserve left.
    pub(super) async fn while_wanted<T>(
        &self,
        is_wanted: impl Fn(&State) -> bool,
        work: impl Future<Output = Result<T, String>>,
    ) -> Result<T, String> {
        let cancelled = async {
            while is_wanted(&self.lock()) {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            done = work => done,
            () = cancelled => Err("it was cancelled".into()),
            reason = self.out_of_room() => Err(reason),
        }
    }

    /// Makes a backup, and reports its end for each volume.
    pub async fn back_up(&self, all: BackupJob, writers: &dyn Writers) {
        let (mut job, mut repositories) = (BackupJob::new(), Vec::new());
        for (name, backup) in all {
            let open = async {
                let restic = self.restic(&name, &backup.repository)?;
                self.open_repository(&name, &restic).await.map(|()| restic)
            };
            match self
                .while_wanted(|state| state.wants(&name, &backup), open)
                .await
            {
                Ok(restic) => {
                    repositories.push(restic);
                    job.insert(name, backup);
                }
                Err(reason) => self.report_failure(&name, &backup, &reason),
            }
        }
        let is_wanted = |state: &State| job.iter().any(|(name, backup)| state.wants(name, backup));
        let copied = async {
            let permit = self.signals.backups.acquire().await;
            Ok((permit, self.shadows(&job, writers).await?))
        };
        let (_permit, shadows) = match self.while_wanted(is_wanted, copied).await {
            Ok(copied) => copied,
            Err(reason) => {
                return job
                    .iter()
                    .for_each(|(name, backup)| self.report_failure(name, backup, &reason));
            }
        };
        for (((name, backup), restic), shadow) in job.iter().zip(repositories).zip(shadows) {
            let upload = async {
                let sent = |bytes| self.report_backup(name, backup, BackupProgress::Sending(bytes));
                let made = restic
                    .back_up(shadow.path(), disk::DATA, backup.owner.as_deref(), sent)
                    .await?;
                let warning = restic
                    .forget(&backup.keep, backup.owner.as_deref(), &made)
                    .await
                    .err()
                    .as_deref()
                    .map(cut);
                Ok(BackupProgress::Done {
                    snapshot: made.id,
                    warning,
                })
            };
            match self
                .while_wanted(|state| state.wants(name, backup), upload)
                .await
            {
                Ok(done) => self.report_backup(name, backup, done),
                Err(reason) => self.report_failure(name, backup, &reason),
            }
        }
    }

    /// Copies the volumes of a job as they are at one moment.
    async fn shadows(
        &self,
        job: &BackupJob,
        writers: &dyn Writers,
    ) -> Result<Vec<Incomplete>, String> {
        let mut hooks = BTreeSet::new();
        for (name, backup) in job {
            let checked = self.check_not_lost(&mut self.lock(), name);
            checked.map_err(|error| error.to_string())?;
            for (command, allowed) in backup.commands() {
                if hooks.insert((command, allowed)) {
                    let users = self.lock().users.mounted_by(name);
                    writers.run(&users, allowed, command).await?;
                }
            }
        }

        // The strictest volume decides.
        let pausing = || job.values().filter(|backup| backup.pause > 0);
        let mut limit = pausing().map(|backup| backup.pause).min();
        let longest = pausing()
            .map(|backup| backup.pause.max(backup.longest_pause))
            .min();
        loop {
            match self.copy_in_pause(job, limit, writers).await? {
                Err(error) if error.kind() == io::ErrorKind::TimedOut && limit < longest => {
                    limit = longest.min(limit.map(|it| it.saturating_mul(PAUSE_GROWTH)));
                    tracing::info!(volumes = ?job.keys(), "a backup needs a longer pause");
                }
                copied => return copied.map_err(|error| error.to_string()),
            }
        }
    }

    /// Makes one attempt. The inner error is that of the pause.
    async fn copy_in_pause(
        &self,
        job: &BackupJob,
        limit: Option<Nanos>,
        writers: &dyn Writers,
    ) -> Result<io::Result<Vec<Incomplete>>, String> {
        let (this, own) = (self.clone(), job.clone());
        let mut shadows = blocking(move || this.copy_live(&own)).await?;

        let _held = Held(self, job);
        self.lock().backups.held.extend(job.keys().cloned());
        let directory = self.directory.clone();
        let copy_rest = move |freezers: Vec<Freezer>| {
            let copy = move || {
                let limit = limit.filter(|_| !freezers.is_empty());
                let limit = limit.map(|limit| (Duration::from_nanos(limit), BACKUP_PAUSE));
                let pause = limit.map(|limit| Pause::begin(&directory, freezers, limit));
                let pause = pause.transpose()?;
                for shadow in &mut shadows {
                    shadow.update(Pass::Last, &|| pause.as_ref().map_or(Ok(()), Pause::check))?;
                }
                pause.map_or(Ok(()), Pause::end).map(|()| shadows)
            };
            blocking(move || Ok(copy()))
        };
        let names = Vec::from_iter(job.keys().cloned());
        let copied = match limit {
            Some(_) => self.with_freezers(&names, writers, copy_rest).await??,
            None => copy_rest(Vec::new()).await?,
        };
        blocking(
            move || Ok(copied.and_then(|mut all| all.iter_mut().map(Shadow::finish).collect())),
        )
        .await
    }

    fn copy_live(&self, job: &BackupJob) -> io::Result<Vec<Shadow>> {
        let check = || {
            let state = self.lock();
            let is_wanted = job.iter().any(|(name, backup)| state.wants(name, backup));
            is_wanted
                .then_some(())
                .ok_or_else(|| io::Error::other("it was cancelled"))
        };
        let size =
            |name: &String| disk::size(&self.claimed_path(name).unwrap_or_else(|| self.data(name)));
        self.make_room(job.keys().map(size).sum())?;
        let new = |name: &String| match self.claimed_path(name) {
            Some(path) => (self.check_path(&path)).and_then(|()| Shadow::of_path(self, &path)),
            None => Shadow::new(self, &self.checked_data(name)?),
        };
        let mut shadows = job.keys().map(new).collect::<io::Result<Vec<_>>>()?;
        // The second pass copies what has changed during the long first one.
        for _ in 0..2 {
            shadows
                .iter_mut()
                .try_for_each(|shadow| shadow.update(Pass::Live, &check))?;
        }
        Ok(shadows)
    }
}
