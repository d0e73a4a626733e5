//! A release from the client's side: its plan, the question, its progress and its outcome.
//!
//! Invariant: the managers carry a release out, so this command may end at any time.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use http::Method;
use wsw_engine_types::{
    release::{
        Action, Fate, Reach, ReleasePlan, ReleaseRequest, ReleaseState, ReleaseSummary,
        ServiceState,
    },
    task::Task,
};

use super::{
    fill::{self, Fill},
    merge,
    plan::{self, plain},
    translate::Stack,
};
use crate::{
    Session,
    args::Matches,
    client::escape,
    compose::convert::Namespace,
    confirm,
    errors::Error,
    output,
    request::part,
    service::progress::{Display, Line},
    stream::Reader,
};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time for which the daemon may be unreachable or without a leader.
const OUTAGE: Duration = Duration::from_secs(120);
/// More changed services are shown as one line: a terminal cannot redraw lines that have scrolled away.
const MOST_LINES: usize = 20;
const LOG_LINES: usize = 20;
const LOG_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn path(stack: &str) -> String {
    format!("/wsw/stacks/{}/releases", escape(stack))
}

pub(super) fn warn(warnings: &[String]) {
    for warning in warnings {
        output::warn(&format!("WARNING: {}", plain(warning)));
    }
}

/// Check of a plan before it is carried out.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Review {
    None,
    /// Nobody reads it, so it may leave no data behind.
    Data,
    /// The same for the commit of a source.
    Source,
    /// It may remove services with their data, but give none that stays other data.
    Rollback,
    Person,
}

/// Shows the plan, and carries it out unless this is a dry run.
pub(super) async fn run(
    session: &Session,
    stack: &str,
    translated: Stack,
    matches: &Matches,
    review: Review,
) -> Result<(), Error> {
    let Stack {
        mut request,
        paths,
        notes,
        ..
    } = translated;
    request.user = ["USER", "USERNAME", "LOGNAME"]
        .into_iter()
        .find_map(|it| std::env::var(it).ok());
    request.timeout = matches.nanos("timeout").and_then(|it| it.try_into().ok());
    let is_dry = matches.on("dry-run");
    let is_in_two_steps = review != Review::None || !paths.is_empty();
    let mut plan = send(session, stack, &request, is_dry || is_in_two_steps).await?;
    let survey = fill::survey(session, &paths, &plan).await?;
    for line in &mut plan.data {
        let fill = survey.fills.iter().find(|it| it.path.volume == line.name);
        if let Some(Fill { path, contents, .. }) = fill.filter(|_| line.fate != Fate::Left) {
            line.fate = Fate::Other(format!("filled from {}", path.name));
            line.size = Some(contents.bytes);
        }
    }
    output::print(&plan::describe(stack, &plan))?;
    let is_new = |name: &String| {
        (plan.changes.iter()).any(|it| it.name == *name && it.action == Action::Create)
    };
    let notes: BTreeSet<_> = notes
        .into_iter()
        .filter(|it| is_new(&it.0))
        .map(|it| it.1)
        .collect();
    warn(&Vec::from_iter(notes));
    warn(&survey.warnings);
    warn(&plan.warnings);
    warn(plan::data_warning(stack, &plan).as_slice());
    let is_forced = review == Review::None || matches.on("force");
    if !survey.conflicts.is_empty() && !is_forced && !is_dry {
        let force = match review {
            Review::Source => format!("wsw source sync --force {stack}"),
            _ => "wsw deploy --force".to_owned(),
        };
        return Err(Error::Plain(format!(
            "{}\nMake the files equal, for example with wsw cp, or leave the volume as it is with {force}\nNothing was deployed.",
            plain(&survey.conflicts.join("; "))
        )));
    }
    warn(&survey.conflicts);
    if plan.number == 0 {
        if !is_dry {
            fill::settle(session, &survey).await?;
        }
        return unchanged(session, stack).await;
    }
    if is_dry {
        return Ok(());
    }
    match review {
        Review::None => {}
        Review::Data => plan::check_data(stack, &plan, "wsw deploy --yes --force")?,
        Review::Source => {
            plan::check_data(stack, &plan, &format!("wsw source sync --force {stack}"))?
        }
        Review::Rollback if plan.doubts.is_empty() => {}
        Review::Rollback => plan::check_data(stack, &plan, "this command with --force")?,
        Review::Person => {
            let answer = confirm::ask(&format!("Deploy {stack} as release {}?", plan.number));
            answer.map_err(|_| {
                Error::plain("Nothing was deployed. To deploy without the question, use --yes.")
            })?;
            request.token = Some(plan.token);
        }
    }
    if is_in_two_steps {
        fill::all(session, &survey)
            .await
            .map_err(|error| match review {
                Review::Source => super::unattended::try_again(error.to_string()),
                _ => error,
            })?;
        let shown = plan.warnings;
        plan = send(session, stack, &request, false).await?;
        plan.warnings.retain(|it| !shown.contains(it));
        warn(&plan.warnings);
    }
    if plan.number == 0 {
        return unchanged(session, stack).await;
    }
    let (release, logs) = follow(session, stack, plan.number).await?;
    if release.restores > 0 || release.state == ReleaseState::RolledBack {
        for it in plan
            .data
            .iter()
            .filter(|it| fill::may_be_of_path(stack, &it.name))
        {
            warn(
                merge::left_by_rollback(session, &it.name, &it.node_id)
                    .await
                    .as_slice(),
            );
        }
    }
    outcome(stack, &release, &logs)
}

/// Ends a deployment that needs no release. The one that runs may still be missing on some nodes.
async fn unchanged(session: &Session, stack: &str) -> Result<(), Error> {
    output::line("Nothing to change.")?;
    let all: Vec<ReleaseSummary> = session.client.get(&path(stack), &[]).await?;
    match all.iter().rfind(|it| it.state == ReleaseState::Complete) {
        Some(running) if running.reach.is_some() => outcome(stack, running, &[]),
        _ => Ok(()),
    }
}

fn outcome(stack: &str, release: &ReleaseSummary, logs: &[String]) -> Result<(), Error> {
    let (number, remark) = (release.number, plain(&release.remark));
    match (&release.state, &release.reach) {
        (ReleaseState::Complete, None) => {
            output::line(&format!("Release {number} of {stack} is complete."))
        }
        (ReleaseState::Complete, Some(Reach::Pending)) => output::line(&format!(
            "Release {number} of {stack} is pending: {remark}."
        )),
        (ReleaseState::Complete, Some(Reach::Superseded)) => output::line(&format!(
            "Release {number} of {stack} is superseded: {remark}."
        )),
        (ReleaseState::Complete, Some(_)) => Err(Error::Plain(format!(
            "Release {number} of {stack} is partly rolled back: {remark}\nwsw service ps shows the cause. After you have removed it, try again with wsw service update --force."
        ))),
        _ => Err(Error::Plain(failure(stack, release, logs))),
    }
}

async fn send(
    session: &Session,
    stack: &str,
    request: &ReleaseRequest,
    is_dry: bool,
) -> Result<ReleasePlan, Error> {
    let query = [("dryRun", is_dry.to_string())];
    match session
        .client
        .post_with(&path(stack), &query, &part(request), &[])
        .await
    {
        Err(Error::Daemon {
            status: 404,
            message,
        }) if message == "page not found" => Err(Error::plain(
            "the daemon has no releases; upgrade it, or use wsw stack deploy",
        )),
        other => other,
    }
}

/// Shows the progress of a release until it ends. Returns it, with the last lines of a failed task.
pub(super) async fn follow(
    session: &Session,
    stack: &str,
    number: u64,
) -> Result<(ReleaseSummary, Vec<String>), Error> {
    let (mut display, mut logs) = (Display::new(false), None);
    let mut answered = Instant::now();
    loop {
        let asked = Instant::now();
        let query = [("number", number.to_string())];
        let release = match session
            .client
            .get::<Vec<ReleaseSummary>>(&path(stack), &query)
            .await
        {
            Ok(mut found) => found
                .pop()
                .ok_or_else(|| Error::Plain(format!("stack {stack} was removed")))?,
            Err(error) if answered.elapsed() > OUTAGE => {
                return Err(Error::Plain(format!(
                    "{error}\nThe release continues; see wsw stack history {stack}"
                )));
            }
            Err(_) => {
                tokio::time::sleep(5 * POLL_INTERVAL).await;
                continue;
            }
        };
        answered = Instant::now();
        let pause = POLL_INTERVAL
            .max(4 * asked.elapsed())
            .min(10 * POLL_INTERVAL);
        if logs.is_none() && !release.failed_task.is_empty() {
            // At once, since they are removed with a new service.
            let lines =
                tokio::time::timeout(LOG_TIMEOUT, last_lines(session, &release.failed_task)).await;
            logs = Some(lines.ok().and_then(Result::ok).unwrap_or_default());
        }
        progress(stack, &release)
            .into_iter()
            .try_for_each(|line| display.show(line))?;
        if !matches!(
            release.state,
            ReleaseState::Deploying | ReleaseState::RollingBack | ReleaseState::Fetching
        ) {
            return Ok((release, logs.unwrap_or_default()));
        }
        tokio::time::sleep(pause).await;
    }
}

fn progress(stack: &str, release: &ReleaseSummary) -> Vec<Line> {
    let changed: Vec<_> = release
        .services
        .iter()
        .filter(|it| it.state != ServiceState::Unchanged)
        .collect();
    if changed.len() > MOST_LINES {
        let done = changed.iter().filter(|it| {
            matches!(
                it.state,
                ServiceState::Up
                    | ServiceState::Done
                    | ServiceState::Scheduled
                    | ServiceState::Removed
                    | ServiceState::Restored
            )
        });
        return vec![Line::action(
            release.state.as_str(),
            format!("{} of {} services", done.count(), changed.len()),
        )];
    }
    let lines = changed.into_iter().map(|service| {
        let action = match service.detail.as_str() {
            "" => service.state.as_str().to_owned(),
            detail => format!("{} ({})", service.state.as_str(), plain(detail)),
        };
        Line::action(Namespace(stack).descope(&service.name), action)
    });
    lines.collect()
}

async fn last_lines(session: &Session, task: &str) -> Result<Vec<String>, Error> {
    let found: Task = session.client.get(&format!("/tasks/{task}"), &[]).await?;
    let query = [
        ("stdout", "1".into()),
        ("stderr", "1".into()),
        ("tail", LOG_LINES.to_string()),
    ];
    let answer = session
        .client
        .stream(Method::GET, &format!("/tasks/{task}/logs"), &query, None)
        .await?;
    let (mut reader, mut bytes) = (Reader::new(answer.into_body()), Vec::new());
    while let Some(piece) = match found.spec().container().tty() {
        true => reader.chunk().await?,
        false => reader.frame().await?.map(|(_, frame)| frame),
    } {
        bytes.extend(piece);
    }
    Ok(String::from_utf8_lossy(&bytes).lines().map(plain).collect())
}

pub(super) fn cause(stack: &str, release: &ReleaseSummary) -> String {
    match Namespace(stack).descope(&release.failed_service) {
        "" => plain(&release.error),
        service => format!("{service} failed: {}", plain(&release.error)),
    }
}

/// Says why a release did not complete, and how it has left the stack.
pub(super) fn failure(stack: &str, release: &ReleaseSummary, logs: &[String]) -> String {
    let name = |service| Namespace(stack).descope(service);
    let mut lines = vec![cause(stack, release)];
    lines.extend(logs.iter().map(|line| format!("  | {line}")));
    lines.push(match release.state {
        ReleaseState::Paused => format!(
            "Release {} of {stack} is paused; some services may be new and others old. Deploy again, or run wsw stack rollback {stack}",
            release.number
        ),
        _ if release.previous == 0 => format!("Release {} of {stack} was rolled back.", release.number),
        _ => format!(
            "Release {} of {stack} was rolled back. The last complete one is {}.",
            release.number, release.previous
        ),
    });
    let jobs = release.services.iter().filter(|it| it.job);
    lines.extend(jobs.map(|it| job_stays(name(&it.name))));
    lines.join("\n")
}

pub(super) fn job_stays(job: &str) -> String {
    format!("The job {job} may have changed data. A rollback does not undo that.")
}
