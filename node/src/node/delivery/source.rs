//! The task of one source: asks its repository, and makes an attempt for each commit that needs one.
//!
//! Invariants: the commit is the one that the repository names when its turn has come, so the newest of several
//! pushes wins. The attempt begins only if the source is as it was before that request, so the answer that a
//! former leader got is never deployed.

use super::checkout::{Checkout, Remote};
use super::default_branch::DefaultBranch;
use super::log::Log;
use super::{CHANGE_INTERVAL, Shared, child};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use wsw_api::Error;
use wsw_api::control::Write;
use wsw_api::id::SourceId;
use wsw_api::log::Stream;
use wsw_api::source::{Attempt, Outcome, Source, SourceWrite};
use wsw_planner::{Store, release, sources};

/// Least time between two requests to a repository, however often its webhook is called.
const MIN_INTERVAL: Duration = Duration::from_millis(500);
/// Time after which a build lets those of other sources run beside it. It goes on, unless a newer
/// commit comes.
const BUILD_TURN: Duration = Duration::from_secs(10 * 60);

struct Task {
    shared: Arc<Shared>,
    stack: String,
    id: SourceId,
    default_branch: DefaultBranch,
}

enum Round {
    Done,
    /// The commit is one that was postponed, and its delay is not over.
    TooEarly,
}

/// A round has failed for a cause that may pass.
struct Postponed;

impl From<Error> for Postponed {
    fn from(error: Error) -> Self {
        tracing::debug!(%error, "a source has to try again");
        Self
    }
}

/// Runs until it is dropped.
pub(super) async fn follow(
    shared: Arc<Shared>,
    (stack, id): (String, SourceId),
    hint: Arc<Notify>,
) {
    let task = Task {
        shared,
        stack,
        id,
        default_branch: DefaultBranch::default(),
    };
    let (mut failures, mut retry_at) = (0, Instant::now());
    loop {
        let begun = Instant::now();
        let result = Box::pin(task.round(begun >= retry_at)).await;
        let Ok(source) = task.source(&task.shared.manager.store()) else {
            return;
        };
        let after =
            |failures| Instant::now() + Duration::from_nanos(sources::delay(&source, failures));
        match result {
            Ok(Round::Done) => (failures, retry_at) = (0, after(0)),
            Ok(Round::TooEarly) => {}
            Err(Postponed) => (failures, retry_at) = (failures + 1, after(failures + 1)),
        }
        // The delay of a commit does not hold up its correction.
        let next = match source.error {
            Some(_) => retry_at,
            None => retry_at.min(after(0)),
        };
        // Either way it is time to ask.
        let _ = timeout_at(next, hint.notified()).await;
        sleep_until(begun + MIN_INTERVAL).await;
    }
}

impl Task {
    fn source(&self, view: &Store) -> Result<Arc<Source>, Postponed> {
        let own = view.source(&self.stack).filter(|it| it.id == self.id);
        own.cloned().ok_or(Postponed)
    }

    async fn write(&self, write: SourceWrite) -> Result<(), Postponed> {
        let (stack, write) = (self.stack.clone(), Box::new(write));
        self.shared
            .manager
            .write(Write::Source { stack, write })
            .await?;
        Ok(())
    }

    /// Waits until the applied state satisfies a condition.
    async fn until(&self, is_met: impl Fn(&Store) -> bool) {
        let mut applied = self.shared.manager.applied();
        while !is_met(&self.shared.manager.store()) && applied.changed().await.is_ok() {
            sleep(CHANGE_INTERVAL).await;
        }
    }

    async fn round(&self, may_retry: bool) -> Result<Round, Postponed> {
        let manager = &self.shared.manager;
        if let Some(attempt) = self.source(&manager.store())?.running() {
            let outcome = Outcome::Postponed("the attempt was interrupted".into());
            let user = attempt.user.id;
            self.write(SourceWrite::End { user, outcome }).await?;
        }
        let is_free = |view: &Store| release::next_number(view, &self.stack).is_ok();
        let mut turn = None;
        let (source, remote, commit) = loop {
            let (source, remote, commit) = self.ask().await?;
            if !source.wants(&commit) {
                return Ok(Round::Done);
            }
            let is_retry = source
                .attempt
                .as_ref()
                .is_some_and(|it| it.commit == commit);
            if is_retry && source.request.is_none() && !may_retry {
                return Ok(Round::TooEarly);
            }
            turn = turn.or_else(|| self.shared.builds.try_acquire().ok());
            if turn.is_some() && is_free(&manager.store()) {
                break (source, remote, commit);
            }
            drop(turn);
            self.until(is_free).await;
            turn = self.shared.builds.acquire().await.ok();
        };
        let version = source.version;
        self.write(SourceWrite::Begin { version, commit }).await?;
        let source = self.source(&manager.store())?;
        let attempt = source.running().ok_or(Postponed)?;
        let user = attempt.user.id;
        let is_over = |view: &Store| view.user(&user).is_none();
        let has_release = |view: &Store| view.release_of(&source).is_some();
        let cancelled = async {
            let _ = timeout(BUILD_TURN, self.until(|it| is_over(it) || has_release(it))).await;
            drop(turn);
            let interval = Duration::from_nanos(source.settings.interval);
            while timeout(interval, self.until(is_over)).await.is_err() {
                // A build that hangs must not keep its correction out.
                let is_outdated =
                    |commit| commit != attempt.commit && !has_release(&manager.store());
                if remote
                    .commit(&self.default_branch)
                    .await
                    .is_ok_and(is_outdated)
                {
                    break;
                }
            }
        };
        let outcome = tokio::select! {
            outcome = Box::pin(self.deploy(&source, attempt, &remote)) => outcome?,
            () = cancelled => return Err(Postponed),
        };
        let is_postponed = matches!(outcome, Outcome::Postponed(_));
        self.write(SourceWrite::End { user, outcome }).await?;
        (!is_postponed).then_some(Round::Done).ok_or(Postponed)
    }

    /// Returns the source as it was before the request, and the commit that the repository has named.
    async fn ask(&self) -> Result<(Arc<Source>, Remote, String), Postponed> {
        let _permit = self.shared.requests.acquire().await;
        let source = self.source(&self.shared.manager.store())?;
        if source.request.is_some() {
            self.default_branch.forget();
        }
        let remote = Remote::new(&self.shared.manager.store(), &source);
        let commit = match &remote {
            Ok(remote) => remote.commit(&self.default_branch).await,
            Err(why) => Err(why.clone()),
        };
        let error = commit.as_ref().err().map(|why| wsw_api::volume::cut(why));
        let known_hosts = remote.as_ref().map(Remote::known_hosts).unwrap_or_default();
        let has_first_keys = source.settings.known_hosts.is_empty() && !known_hosts.is_empty();
        let has_ended = self.shared.manager.store().baseline(&source) != source.baseline;
        if error != source.error || has_first_keys || has_ended {
            if let Some(reason) = &error {
                tracing::warn!(
                    stack = self.stack,
                    reason,
                    "cannot read the repository of a source"
                );
            }
            let version = source.version;
            self.write(SourceWrite::Asked {
                version,
                error,
                known_hosts,
            })
            .await?;
        }
        let (remote, commit) = remote.ok().zip(commit.ok()).ok_or(Postponed)?;
        Ok((source, remote, commit))
    }

    async fn deploy(
        &self,
        source: &Source,
        attempt: &Attempt,
        remote: &Remote,
    ) -> Result<Outcome, Postponed> {
        let node = self.shared.node.upgrade().ok_or(Postponed)?;
        let (mut log, commit) = (
            Log::open(&node.paths, source, attempt),
            attempt.commit.as_str(),
        );
        tracing::info!(stack = self.stack, commit, "deploying a source");
        let title = format!("Commit {commit} of {}", source.settings.address);
        log.add(Stream::Stdout, title.as_bytes());
        let deployed = async {
            let command = child::prepare(&node, &self.shared.manager.store(), source, attempt)?;
            let checkout = Checkout::load(&node, remote, source, attempt).await?;
            child::run(&node, command, (&checkout, &attempt.user), &mut log).await
        };
        Ok(deployed.await.unwrap_or_else(|outcome| {
            if let Outcome::Failed(why) | Outcome::Postponed(why) = &outcome {
                log.add(Stream::Stderr, why.as_bytes());
            }
            outcome
        }))
    }
}
