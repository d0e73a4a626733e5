//! Waits for a service to converge, with docker's progress lines.
//!
//! `view` derives the lines from the service, its tasks and the nodes; `nodes` fetches these rarely;
//! `rollout` follows the status of an update; `display` draws.
//!
//! An update or rollback ends when the daemon says so, which monitors the new tasks first. For a new
//! service, docker's client monitors the tasks itself; wsw does so only on request, and otherwise
//! returns when all tasks run.

mod display;
mod nodes;
mod rollout;
mod view;

use std::time::{Duration, Instant};

use wsw_engine_types::{
    service::{Service, ServiceStatus},
    task::Task,
};

pub use display::{Display, Line};
use nodes::NodeList;
use rollout::Rollout;

use crate::{
    client::{Client, filters},
    errors::Error,
};

/// Pauses between the first polls, short to notice a fast start; then docker's interval.
const FIRST_POLL_INTERVALS: [Duration; 4] = [
    Duration::from_millis(10),
    Duration::from_millis(25),
    Duration::from_millis(50),
    Duration::from_millis(100),
];
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Interval for polling only the task counts during a longer pause. Counts are cheap for the
/// daemon; the full list is fetched when all tasks run.
const COUNT_INTERVAL: Duration = Duration::from_millis(50);

/// Condition for returning, in addition to the end of an update.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum WaitUntil {
    Running,
    /// All tasks run for the service's monitor period, as docker verifies it.
    Stable,
}

/// Monitor period of a service that sets none.
const MONITOR_PERIOD: Duration = Duration::from_secs(5);

pub async fn wait(
    client: &Client,
    service: &str,
    quiet: bool,
    until: WaitUntil,
) -> Result<(), Error> {
    let mut display = Display::new(quiet);
    let work = follow(client, service, until, &mut display);
    tokio::select! {
        done = work => done,
        _ = tokio::signal::ctrl_c() => {
            let mut display = Display::new(quiet);
            display.message("Operation continuing in background.")?;
            display.message(&format!("Use `wsw service ps {service}` to check progress."))
        }
    }
}

async fn follow(
    client: &Client,
    name: &str,
    until: WaitUntil,
    display: &mut Display,
) -> Result<(), Error> {
    let path = format!("/services/{}", crate::client::escape(name));
    let mut updater: Option<view::Updater> = None;
    // Time since which all tasks run, and their number.
    let mut converged: Option<(Instant, usize)> = None;
    let mut rollout = Rollout::default();
    let (mut pace, mut counted) = (FIRST_POLL_INTERVALS.iter(), ServiceStatus::default());
    let mut nodes = NodeList::default();
    loop {
        let asked = Instant::now();
        let service: Service = client.get(&path, &[]).await?;
        if wsw_api::service_labels::is_stopped(service.spec().labels()) {
            return Ok(());
        }
        if updater.is_none() {
            updater = Some(view::Updater::of(&service)?);
        }
        let Some(view) = updater.as_mut() else {
            continue;
        };
        rollout.follow(service.update_status(), converged.is_some(), display)?;
        let wanted = filters([("_up-to-date", "true"), ("service", service.id())]);
        let tasks: Vec<Task> = client.get("/tasks", &[("filters", wanted)]).await?;
        let is_new_list = nodes.refresh(client).await?;
        let (tasks, is_rollback) = (&tasks, rollout.is_rollback);
        let mut progress = view.update(&service, tasks, nodes.all(), is_rollback, display)?;
        if progress.has_converged && converged.is_none() && !is_new_list {
            nodes.fetch(client).await?;
            progress = view.update(&service, tasks, nodes.all(), is_rollback, display)?;
        }
        if progress.has_converged && service.job_status.is_some() {
            return display.message("job complete");
        }
        let verify = |action: String| Line::action("verify", action);
        if progress.has_converged {
            let since = converged.map_or_else(Instant::now, |(since, _)| since);
            converged = Some((since, progress.done));
            let monitor = if rollout.in_progress || until == WaitUntil::Stable {
                monitor(&service)
            } else {
                Duration::ZERO
            };
            let left = monitor.saturating_sub(since.elapsed());
            if left.is_zero() && !rollout.in_progress {
                display.show(verify(format!("Service {name} converged")))?;
                return rollout.print_result(display);
            }
            display.show(verify(format!(
                "Waiting {} seconds to verify that tasks are stable...",
                left.as_secs() + 1
            )))?;
        } else if rollout.is_completed {
            // The update tolerated failures; the tasks that are missing are restarted later.
            return Ok(());
        } else if converged
            .take()
            .is_some_and(|(_, done)| progress.done < done)
        {
            display.show(verify("Detected task failure".into()))?;
        }
        // The task list of a large service costs the daemon time that its tasks need: poll at most
        // a fifth of the time.
        let pause = *pace.next().unwrap_or(&MAX_POLL_INTERVAL);
        pause_until(
            client,
            service.id(),
            Instant::now() + pause.max(asked.elapsed() * 4),
            &mut counted,
        )
        .await?;
    }
}

/// Waits until `end`, or until as many tasks run as desired. Counts that ended an earlier pause are
/// ignored, because the full list contradicted them.
async fn pause_until(
    client: &Client,
    id: &str,
    end: Instant,
    counted: &mut ServiceStatus,
) -> Result<(), Error> {
    loop {
        let left = end.saturating_duration_since(Instant::now());
        tokio::time::sleep(left.min(COUNT_INTERVAL)).await;
        if left <= COUNT_INTERVAL {
            return Ok(());
        }
        let services: Vec<Service> = client
            .get(
                "/services",
                &[
                    ("filters", filters([("id", id)])),
                    ("status", "true".to_owned()),
                ],
            )
            .await?;
        if let Some(status) = services.first().map(Service::service_status)
            && status.desired.is_some()
            && status.running >= status.desired
            && status != counted
        {
            *counted = status.clone();
            return Ok(());
        }
    }
}

fn monitor(service: &Service) -> Duration {
    u64::try_from(service.spec().update().monitor())
        .ok()
        .filter(|nanos| *nanos > 0)
        .map_or(MONITOR_PERIOD, Duration::from_nanos)
}
