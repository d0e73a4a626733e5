//! Preparation and start of a task, as far as the node's limits admit them.
//!
//! Invariant: a new desired state interrupts the wait for a permit, never a call in progress.

use super::{Driver, Run, changed, waits};
use crate::health::HealthChecker;
use crate::step::Event;
use crate::writers::Access;
use std::sync::Arc;
use wsw_api::TaskState;
use wsw_api::health::State;

impl Run {
    pub(super) async fn prepare(&mut self) -> Event {
        let mut call = match self.preparing.take() {
            Some(call) => call,
            None => {
                let Driver {
                    task,
                    limits,
                    board,
                    target,
                    ..
                } = &mut self.driver;
                let (task, state) = (*task, self.facts.state);
                let is_kept = target.borrow().is_kept;
                let admitted = async {
                    if !is_kept {
                        limits.admission.wait_for_assignment().await;
                    }
                    let permit = Arc::clone(&limits.preparations).acquire_owned().await;
                    limits
                        .admission
                        .wait_for_memory(|why| board.post(task, waits(state, why)))
                        .await;
                    permit
                };
                let permit = tokio::select! {
                    permit = admitted => permit,
                    _ = changed(target) => return Event::Recheck,
                };
                let controller = Arc::clone(&self.driver.controller);
                Box::pin(async move {
                    let _permit = permit;
                    controller.prepare().await
                })
            }
        };
        tokio::select! {
            result = &mut call => self.outcome(result.map(|()| Event::Prepared)),
            _ = changed(&mut self.driver.target) => {
                self.preparing = Some(call);
                Event::Recheck
            }
        }
    }

    /// Starts the task. Not interruptible: a start in progress is completed, then the task is
    /// stopped.
    pub(super) async fn start(&mut self) -> Event {
        let Driver {
            task,
            limits,
            board,
            target,
            controller,
            access,
            template,
            ..
        } = &mut self.driver;
        let (task, state) = (*task, self.facts.state);
        let report = |why| board.post(task, waits(state, why));
        let admitted = async {
            if template.spec.container.is_one_off() {
                report("waiting for a client to start it".to_owned());
                let signal = board.controllers.start_signal(task).unwrap_or_default();
                signal.cancelled().await;
            }
            loop {
                if let Some(access) = &*access {
                    access.wait(report).await;
                }
                let permit = limits.starts.acquire().await;
                limits.admission.wait_for_memory(report).await;
                // Another task may have been told to stop meanwhile.
                if access.as_ref().and_then(Access::obstacle).is_none() {
                    return permit;
                }
            }
        };
        let permit = tokio::select! {
            permit = admitted => permit,
            _ = changed(target) => return Event::Recheck,
        };
        let result = controller.start().await;
        drop(permit);
        let result = result.map(|started| {
            self.pid = Some(started.pid);
            self.driver.board.started(self.driver.task, started.at);
        });
        if result.is_ok() {
            self.facts.started = true;
            self.after_start();
        }
        self.outcome(result.map(|()| Event::Started))
    }

    /// Starts the health check, if the task has one, for as long as the process runs.
    pub(super) fn start_health_check(&mut self) {
        if let Some(check) = self.driver.controller.health_check() {
            // A running task has been healthy before.
            self.facts.health = if self.facts.state == TaskState::Running {
                State::Healthy
            } else {
                State::Starting
            };
            self.health_checker = Some(HealthChecker::start(
                &self.driver.board,
                self.driver.task,
                check,
            ));
        }
    }
}
