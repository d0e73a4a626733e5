//! The commands that run before a backup, and the tasks that may run each.
//!
//! The labels of a Compose volume go to each service that mounts it, so several can have the same command.
//! Invariant: no service is chosen by chance. In the wrong one, a command could replace a dump by an empty file.

use super::groups::check_version;
use crate::backups::Configured;
use crate::{Store, access};
use std::collections::BTreeSet;
use wsw_api::access::Name;
use wsw_api::feature::Feature;
use wsw_api::id::ServiceId;
use wsw_api::labels::BACKUP_BEFORE;
use wsw_api::object::Service;
use wsw_api::reference::name_and_digest;
use wsw_api::volume::{Backup, Hook, HookTasks};

/// Gives a backup the command of the service whose settings count, and those of the others that write to the volume.
pub(super) fn add(
    view: &Store,
    volume: &Configured<'_>,
    mut backup: Backup,
) -> Result<Backup, String> {
    let refused = |why: String| format!("the command of {BACKUP_BEFORE} cannot run: {why}");
    let (all, name) = (volume.in_its_stack(view), &volume.claim.name);
    let (own, others) = all.split_at(all.len().min(1));
    let writers = others
        .iter()
        .filter(|(service, settings)| !settings.is_off && writes(view, service, name));
    // The labels of a stopped reader say nothing about the files that others write.
    let is_idle_reader = |it: &Service| only_reads(it, name) && !is_wanted(view, it);
    let first = own.iter().filter(|(service, _)| !is_idle_reader(service));
    for command in first
        .chain(writers)
        .filter_map(|(_, settings)| settings.before)
    {
        if backup.hooks.iter().all(|it| it.command != command) {
            let owners = all
                .iter()
                .filter(|(_, settings)| settings.before == Some(command));
            let services = choose(name, owners.map(|(service, _)| *service).collect());
            let tasks = services.and_then(|it| tasks(view, &it)).map_err(refused)?;
            let command = command.to_owned();
            backup.hooks.push(Hook { command, tasks });
        }
    }
    backup.before = backup.hooks.first().map(|it| it.command.clone());

    // An earlier version runs only the first command, in any task with the volume.
    let is_obeyed = view.knows(Feature::Owners)
        && check_version(view, &volume.claim.node, Feature::Owners).is_ok();
    if let Some((own, _)) = own
        .first()
        .filter(|_| !is_obeyed && backup.before.is_some())
    {
        let is_foreign =
            |other: &ServiceId| view.guarded_stack(other) != view.guarded_stack(&own.id);
        if view.volume_users(name).iter().any(is_foreign) {
            let why = "another stack shares the volume; upgrade its home and the managers";
            return Err(refused(why.into()));
        }
        backup.hooks.clear();
    }
    Ok(backup)
}

/// Returns those of the services with one command that may run it. A job, which ends, and a service that cannot write
/// the dump count only if there is no better one. The others have to run the same program.
fn choose<'a>(volume: &str, mut services: Vec<&'a Service>) -> Result<Vec<&'a Service>, String> {
    let rank = |service: &Service| (service.spec.mode.is_job(), only_reads(service, volume));
    let best = services.iter().map(|it| rank(it)).min();
    services.retain(|it| Some(rank(it)) == best);
    match services.iter().all(|it| has_same_image(it, services[0])) {
        true => Ok(services),
        false => {
            let names = BTreeSet::from_iter(services.iter().map(|it| &*it.spec.annotations.name));
            Err(format!(
                "the services {} have it, with different images; move the label to deploy.labels of the one that is to run it",
                Vec::from_iter(names).join(", ")
            ))
        }
    }
}

/// True if a service is meant to have a task that stays, and that can write to a volume.
fn writes(view: &Store, service: &Service, volume: &str) -> bool {
    is_wanted(view, service) && !service.spec.mode.is_job() && !only_reads(service, volume)
}

fn is_wanted(view: &Store, service: &Service) -> bool {
    let mut tasks = view.tasks_of_service(&service.id);
    tasks.any(|it| it.desired.wants_run())
}

fn only_reads(service: &Service, volume: &str) -> bool {
    let mounts = service.spec.task.container.mounts.iter();
    let mut own = mounts.filter(|it| it.source == volume).peekable();
    own.peek().is_some() && own.all(|it| it.read_only)
}

/// True for versions of one repository too, as during a release.
fn has_same_image(one: &Service, other: &Service) -> bool {
    let [one, other] = [one, other].map(|it| it.spec.task.container.image.as_str());
    let (_, digest) = name_and_digest(one);
    Name::of_image(one) == Name::of_image(other) || (!digest.is_empty() && other.ends_with(digest))
}

/// Returns the tasks of some services in which their command may run. That command is an `exec` of whoever has written
/// the label, so it may reach only the tasks that they could enter. The home chooses among those that run by then.
fn tasks(view: &Store, services: &[&Service]) -> Result<Vec<HookTasks>, String> {
    let mut allowed = BTreeSet::new();
    for service in services {
        let is_guarded = view.guarded_stack(&service.id).is_some();
        // With an earlier template, a task may have more than the stack's grants allow. A rollback can bring such a
        // task back while the backup waits, so the home gets the versions that are checked here.
        let with = |version: u64| HookTasks {
            service: service.id,
            template: is_guarded.then_some(version),
        };
        allowed.insert(with(service.template));
        for task in view.tasks_of_service(&service.id).filter(|_| is_guarded) {
            if task.template != service.template && task.status.state.is_live() {
                access::check_task(view, task).map_err(|error| error.message)?;
                allowed.insert(with(task.template));
            }
        }
    }
    Ok(Vec::from_iter(allowed))
}
