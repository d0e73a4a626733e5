//! Problems of the tasks of services, and of releases.

use super::nodes::OFFLINE_DELAY;
use super::{Problem, volumes};
use crate::constraint::Constraint;
use crate::plan::diagnosis::{self, Finding, blocking_volume};
use crate::plan::{WAITS, forbidden, has_schedule};
use crate::{Store, kept};
use wsw_api::automation::STACK;
use wsw_api::gateway::requests::{FAILED, failure_in};
use wsw_api::labels::AFTER;
use wsw_api::object::Service;
use wsw_api::problem::{Kind, Object, Subject};
use wsw_api::release::Failure;
use wsw_api::spec::ServiceMode;
use wsw_api::task::Task;
use wsw_api::time::{MINUTE, Nanos, Time};

/// Least delay while a release is in progress. It judges its services itself, and fails with an alert.
const RELEASE_DELAY: Nanos = 30 * MINUTE;

/// `of_nodes` are the problems of nodes, which may be the causes.
pub(super) fn problems(view: &Store, now: Time, of_nodes: &[Problem]) -> Vec<Problem> {
    let all = view.services().filter_map(|service| {
        let found = diagnosis::problem(view, service, now)?;
        Some(describe(view, service, found, of_nodes))
    });
    all.collect()
}

fn describe(view: &Store, service: &Service, found: Finding, of_nodes: &[Problem]) -> Problem {
    let task = found.task.and_then(|id| view.task(&id)).map(|it| &**it);
    let labels = &service.spec.annotations.labels;
    let release = labels.get(STACK).and_then(|it| view.last_release(it));
    let template = view.template(&service.id, service.template);
    let forbidden = template.and_then(|it| forbidden(view, it));
    let (advice, fix) = match task.and_then(|task| blocking_volume(view, task)) {
        Some((claim, _)) if found.kind == Kind::NoVolume => volumes::remedy(view, claim),
        _ if let Some(needed) = forbidden.filter(|_| found.kind == Kind::NoNode) => (
            "A copy does not start it, because it could change what the real swarm uses. If it cannot, add this word to those that the copy has".to_owned(),
            format!("wsw swarm update --copy-allow {}", needed.word()),
        ),
        _ => match diagnosis::lack_behind(view, service, &found) {
            Some(ability) => (
                format!(
                    "A node lacks {}. For the cause and its fix, run this there",
                    ability.name()
                ),
                "wsw doctor".to_owned(),
            ),
            None => remedy(found.kind, service, release.is_some()),
        },
    };
    let mut problem = Problem {
        cause: cause(view, service, &found, task, of_nodes),
        task: found.task,
        services: vec![service.id],
        ..Problem::new(
            Object::Service.with(service.name()),
            found.kind,
            found.reason,
        )
    };
    if let ServiceMode::Replicated { .. } = service.spec.mode {
        let (running, wanted) = (diagnosis::running(view, service), view.replicas(service));
        problem.figures = format!("{running} of {wanted} replicas");
    }
    if let Some(requests) =
        failure_in(&problem.reason).filter(|_| problem.kind == Kind::UpdatePaused)
    {
        problem.figures = requests.to_owned();
    }
    let mut tasks = view.tasks_of_service(&service.id);
    if release.is_some_and(|it| it.head.state.is_in_progress()) {
        problem.delay = Some(RELEASE_DELAY);
    } else if task.is_some_and(|task| view.is_kept_offline(task)) {
        problem.delay = Some(OFFLINE_DELAY);
    } else if has_schedule(view, service)
        && task.is_some_and(|task| diagnosis::has_failed(service, task))
        && !tasks.any(|task| task.is_runnable())
    {
        problem.delay = Some(0);
    }
    problem.fixed_by(advice, fix).labelled(labels)
}

/// Returns the problem that would explain that of a service, whether it is listed or not.
fn cause(
    view: &Store,
    service: &Service,
    found: &Finding,
    task: Option<&Task>,
    of_nodes: &[Problem],
) -> Option<Subject> {
    match found.kind {
        Kind::CutOff => Some(Object::Node.with(task?.node?)),
        Kind::Degraded => Some(Object::Machine.with(task?.node?)),
        Kind::NoVolume => Some(match blocking_volume(view, task?)? {
            (claim, _) if volumes::is_lost(view, claim) => Object::Volume.with(&claim.name),
            (claim, _) => Object::Node.with(claim.node),
        }),
        Kind::NoNode => {
            let constraints = &service.spec.task.placement.constraints;
            let constraints = Constraint::parse_all(constraints).ok()?;
            let would_fit = |it: &&Problem| {
                let node = it.subject.key.parse().ok().and_then(|id| view.node(&id));
                it.kind == Kind::NodeDown
                    && node.is_some_and(|node| constraints.iter().all(|it| it.matches(node)))
            };
            Some(of_nodes.iter().find(would_fit)?.subject.clone())
        }
        Kind::Waiting => {
            let other = found
                .reason
                .strip_prefix(WAITS)?
                .split_whitespace()
                .next()?;
            let stack = service.spec.annotations.labels.get(STACK);
            let of_stack = stack.and_then(|it| view.service_by_name(&format!("{it}_{other}")));
            Some(Object::Service.with(of_stack.map_or(other, |it| it.name())))
        }
        _ => None,
    }
}

fn remedy(kind: Kind, service: &Service, is_released: bool) -> (String, String) {
    let name = service.name();
    let update = |options: &str| format!("wsw service update {options} {name}");
    let image = &service.spec.task.container.image;
    // `wsw deploy` names an image that it builds without a registry or a user.
    let is_built = is_released && image.contains('@') && !image.contains('/');
    let (advice, fix) = match kind {
        Kind::OutOfMemory => (
            "Let it use less memory, or raise its limit",
            update("--limit-memory SIZE"),
        ),
        Kind::Unhealthy => (
            "Fix what the check reports. A program that only starts slowly needs --health-start-period. To correct the check",
            update("--health-cmd COMMAND"),
        ),
        Kind::Crashing => (
            "The program exits by itself. Look for the cause with wsw service logs {}, and correct it",
            update("OPTIONS"),
        ),
        Kind::JobFailed => (
            "Look for the cause with wsw service logs {}. Then run it again",
            update("--force"),
        ),
        Kind::NoImage if is_built => (
            "If its project builds the image, build it again in the project's directory",
            "wsw deploy".to_owned(),
        ),
        Kind::NoImage => (
            "Check the name and tag. For a private registry run wsw login first",
            update("--with-registry-auth --force --image IMAGE"),
        ),
        Kind::NoNode if is_released && kept::pinning_path(&service.spec).is_some() => (
            "It stays on the node that has the files of its writable bind mounts; elsewhere it would start without them. Bring that node back, or make the service fit there. If you have copied the files elsewhere, replace its constraint on node.id",
            update("OPTIONS"),
        ),
        Kind::NoNode => (
            "Add or change a node so that it fits, or relax the service's constraints and reservations",
            update("OPTIONS"),
        ),
        Kind::CutOff => (
            "Start that node. If it is gone for good",
            "wsw node rm NODE".to_owned(),
        ),
        Kind::UpdatePaused => (
            "Update it again, or go back",
            format!("wsw service rollback {name}"),
        ),
        Kind::Degraded => (
            "Its tasks run. Remove the cause on their node, or change what the error names",
            update("OPTIONS"),
        ),
        Kind::Waiting => (
            "It starts when the other service is ready. To start it without that one",
            update(&format!("--label-rm {AFTER}")),
        ),
        Kind::Starting => (
            "Wait. If it gets no further, correct what holds it up, such as its health check",
            update("OPTIONS"),
        ),
        Kind::NotRunning => ("Start it again", update("--force")),
        _ => (
            "Remove the cause that the error names. If it is a setting of the service",
            update("OPTIONS"),
        ),
    };
    (advice.replace("{}", name), fix)
}

/// A release that has failed is a problem until the next one, also if that changes nothing.
pub(super) fn releases(view: &Store) -> impl Iterator<Item = Problem> {
    let failed = view.last_releases().filter(|it| it.has_failed());
    let failed = failed.filter(|it| view.has_released_services(&it.stack));
    failed.map(|release| {
        let figures = format!("release {} is {}", release.number, release.state.as_str());
        let reason = match &release.failure {
            Some(why) if why.service.is_empty() => format!("{figures}: {}", why.message),
            Some(why) => format!("{figures}: {}: {}", why.service, why.message),
            None => figures.clone(),
        };
        // Any other reason may quote a task.
        let is_of_requests = |why: &Failure| why.task.is_none() && why.message.starts_with(FAILED);
        let is_own = release.failure.as_ref().is_some_and(is_of_requests);
        let found = Problem {
            figures: if is_own { reason.clone() } else { figures },
            ..Problem::new(
                Object::Release.with(&release.stack),
                Kind::ReleaseFailed,
                reason,
            )
        };
        match view.source(&release.stack) {
            Some(_) => found.fixed_by(
                "Push a correction, or try the same commit again",
                format!("wsw source sync {}", release.stack),
            ),
            None => found.fixed_by(
                "Correct the project, or take the change back. Then, in its directory",
                "wsw deploy",
            ),
        }
    })
}
