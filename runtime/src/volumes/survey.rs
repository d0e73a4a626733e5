//! The survey: the repeated comparison of all claims with the disk.
//!
//! Owns: its pace, the order of reports, and the measurement of sizes.
//! Never: sends a report (the worker does).

use super::{State, Volumes, disk};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use wsw_api::runtime::Error;
use wsw_api::volume::{ClaimState, CopyState, MAX_REPORTS, Survey, VolumeClaim, VolumeReport};
use wsw_archive::files;

/// Interval at which claims are compared with the disk, and reports are repeated.
const SURVEY_INTERVAL: Duration = Duration::from_secs(5);
/// The same without claims, for the deletion of old copies.
const SWEEP_INTERVAL: Duration = Duration::from_secs(3_600);
/// Rest after a pass over all claims, for each of them and at most. Changes gather meanwhile.
const CLAIM_REST: Duration = Duration::from_micros(500);
const MAX_REST: Duration = Duration::from_millis(250);
/// Time for each claim, up to [`SURVEY_INTERVAL`], between two surveys that read all volumes.
const READ_INTERVAL: Duration = Duration::from_millis(10);
/// Pause between two measurements of the sizes, as a multiple of the time that the last one took.
const MEASUREMENT_PAUSE: u32 = 500;
/// A size is reported when it has changed by this fraction: each report is a write to the Raft log.
const SIZE_FRACTION: u64 = 16;

/// The volumes that a survey reads from the disk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    All,
    /// Those that differ from their claims, or have progress to report.
    Unsettled,
}

impl State {
    /// Returns the first report about the leases, the move or the backup of a volume.
    fn progress(&self, claim: &VolumeClaim) -> Option<VolumeReport> {
        let work = [self.move_report(claim), self.backup_report(claim)];
        (self.standbys.reports(&claim.name).into_iter())
            .chain(work.into_iter().flatten())
            .find_map(|found| claim.report(found))
    }

    /// True if the volume was the confirmed copy of its claim when it was last read, and nothing is going on.
    fn is_settled(&self, claim: &VolumeClaim) -> bool {
        claim.state == ClaimState::Confirmed
            && claim.node == self.claims.node
            && (self.volumes.get(&claim.name)).is_some_and(|it| it.copy == Some(claim.copy))
            && self.progress(claim).is_none()
    }
}

impl Volumes {
    /// Publishes the differences between claims and disk until it is dropped.
    pub async fn survey(self, reports: watch::Sender<Survey>) {
        let mut measurement: Option<tokio::task::JoinHandle<()>> = None;
        let mut read_at = Instant::now();
        loop {
            let is_busy = {
                let claims = &self.lock().claims;
                claims.has_strays() || claims.count() > 0
            };
            let interval = if is_busy {
                SURVEY_INTERVAL
            } else {
                SWEEP_INTERVAL
            };
            tokio::select! {
                () = self.signals.survey.notified() => {}
                () = tokio::time::sleep(interval) => {}
            }
            let pause = READ_INTERVAL * self.lock().claims.count();
            let extent = if read_at.elapsed() >= pause.min(SURVEY_INTERVAL) {
                read_at = Instant::now();
                Extent::All
            } else {
                Extent::Unsettled
            };
            let this = self.clone();
            let survey = move || Survey {
                reports: this.reports(extent),
                strays: this.strays(),
            };
            let survey = files::blocking(survey).await.unwrap_or_default();
            if survey != Survey::default() {
                reports.send_replace(survey);
            }
            // Beside the survey, which tasks wait for.
            if extent == Extent::All && measurement.as_ref().is_none_or(|last| last.is_finished()) {
                let this = self.clone();
                measurement = Some(tokio::task::spawn_blocking(move || this.measure()));
            }
            self.rest().await;
        }
    }

    /// Waits after a pass over all claims. With hundreds of them, a pass for each change would keep the
    /// lock from everybody else.
    pub(super) async fn rest(&self) {
        let rest = CLAIM_REST * self.lock().claims.count();
        tokio::time::sleep(rest.min(MAX_REST)).await;
    }

    pub(super) fn reports(&self, extent: Extent) -> Vec<VolumeReport> {
        self.forget_ended_claims();
        self.review_left_files();
        let mut claims = self.lock().claims.all();
        claims
            .iter()
            .for_each(|claim| self.remove_empty_orphan(claim));
        claims.retain(|claim| extent == Extent::All || !self.lock().is_settled(claim));
        let reports = claims.iter().filter_map(|claim| {
            let found = self.inspect(&mut self.lock(), &claim.name);
            let failed = |error: &Error| tracing::warn!(volume = claim.name, %error, "cannot confirm a volume");
            let found = found.inspect_err(failed).ok().flatten();
            // A loss comes first, then leases and the progress of a move, which tasks wait for.
            let (size, change) = match found.and_then(|(claim, found)| claim.report(found)) {
                Some(report) if matches!(report.found, CopyState::Present { .. }) && claim.state == ClaimState::Confirmed => (Some(report), None),
                report => (None, report),
            };
            change.or_else(|| self.lock().progress(claim)).or(size)
        });
        reports.take(MAX_REPORTS).collect()
    }

    fn measure(&self) {
        self.expire();
        let begun = Instant::now();
        let claims = {
            let claims = &self.lock().claims;
            if claims.next_measurement.is_some_and(|at| at > begun) {
                return;
            }
            let mut all = claims.all();
            all.retain(|claim| claim.node == claims.node);
            all
        };
        for claim in (claims.iter()).filter(|claim| claim.state == ClaimState::Confirmed) {
            let bytes = disk::size(
                &self
                    .claimed_path(&claim.name)
                    .unwrap_or_else(|| self.data(&claim.name)),
            );
            let is_close = |known: u64| known.abs_diff(bytes) <= known / SIZE_FRACTION;
            if !claim.bytes.is_some_and(is_close) {
                self.lock().claims.sizes.insert(claim.copy, bytes);
            }
        }
        let pause = (begun.elapsed() * MEASUREMENT_PAUSE).max(SURVEY_INTERVAL / 2);
        self.lock().claims.next_measurement = Some(Instant::now() + pause);
    }
}
