//! Calls of a user's job by the leader, for what needs the API of a provider.
//!
//! A call runs a copy of the job's service with further variables. The copy has a fixed name for each subject,
//! so a new leader finds it.
//! Invariants: a subject has one call at a time, and a different call replaces it. A call runs at least once.
//! A copy that has failed stays for its log, until the next call.

use crate::Store;
use std::sync::Arc;
use wsw_api::access::stack_of;
use wsw_api::automation::STACK;
use wsw_api::control::Write;
use wsw_api::gateway::log_id;
use wsw_api::labels::{ALERT, ONE_OFF};
use wsw_api::object::Service;
use wsw_api::registry::AuthFrom;
use wsw_api::spec::{RestartCondition, ServiceMode, ServiceSpec};
use wsw_api::task::{Task, TaskState};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    /// Name of the service.
    pub job: String,
    /// What it is called for: a certificate or an address.
    pub subject: String,
    pub variables: Vec<(&'static str, String)>,
}

/// Next step of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Removes the copy of an earlier call.
    Clear(Write),
    Start(Write),
    /// With a sentence for a user who asks why it takes so long.
    Wait(String),
    /// With the removal of the copy.
    Done(Write),
    Failed(String),
}

/// Returns the service of a job; the error says why it cannot be called.
pub(crate) fn find<'a>(view: &'a Store, job: &str) -> Result<&'a Service, String> {
    let service = view.service_by_name(job);
    let service = service.ok_or_else(|| format!("the job {job} does not exist"))?;
    match service.spec.mode {
        // The copy of a server would never end.
        ServiceMode::Replicated { replicas: 1.. } | ServiceMode::Global => Err(format!(
            "service {job} is no job; create one with --replicas 0"
        )),
        _ => Ok(service),
    }
}

impl Call {
    /// `has_started` is false until a [`Step::Start`] or a [`Step::Wait`]: a failure before that is an old one.
    pub fn step(&self, view: &Store, has_started: bool) -> Step {
        let job = &self.job;
        let original = match find(view, job) {
            Ok(original) => original,
            Err(why) => return Step::Failed(why),
        };
        let spec = Box::new(self.copy(view, original));
        let name = spec.annotations.name.clone();
        let Some(copy) = view.service_by_name(&name) else {
            let removed = view.all_services().filter(|it| it.name() == name);
            let mut tasks = removed.flat_map(|it| view.tasks_of_service(&it.id));
            let runs = |task: &Arc<Task>| {
                task.status.state.is_live() && task.node.is_some_and(|node| view.answers(&node))
            };
            if tasks.any(runs) {
                return Step::Wait(format!("the last run of the job {job} is still stopping"));
            }
            let auth = view.registry_auth(&original.id).and_then(|it| it.current);
            let write = Write::CreateService { spec };
            return Step::Start(match auth {
                None => write,
                auth => Write::WithRegistryAuth {
                    write: Box::new(write),
                    auth,
                    from: AuthFrom::Spec,
                },
            });
        };
        if copy.spec.annotations.labels.get(ONE_OFF) != Some(job) {
            return Step::Failed(format!(
                "service {name} has the name that the job {job} needs for its run"
            ));
        }
        let removal = Write::RemoveService { id: copy.id };
        if copy.spec.task != spec.task {
            return Step::Clear(removal);
        }
        let task = view
            .tasks_of_service(&copy.id)
            .max_by_key(|it| it.meta.created_at);
        let (state, error) =
            task.map_or((TaskState::New, ""), |it| (it.status.state, &it.status.err));
        let state_text = [state.as_str(), error].join(if error.is_empty() { "" } else { ": " });
        match task {
            _ if state == TaskState::Complete => Step::Done(removal),
            Some(task) if !task.is_runnable() && has_started => Step::Failed(format!(
                "the job {job} has ended as {state_text}; see wsw service logs {name}"
            )),
            Some(task) if !task.is_runnable() => Step::Clear(removal),
            _ => Step::Wait(format!(
                "the job {job} is still {state_text}; wsw service rm {name} starts it again"
            )),
        }
    }

    fn copy(&self, view: &Store, original: &Service) -> ServiceSpec {
        let mut spec = ServiceSpec {
            task: original.spec.task.clone(),
            mode: ServiceMode::ReplicatedJob {
                max_concurrent: 1,
                total_completions: 1,
            },
            annotations: Default::default(),
            update: None,
            rollback: None,
            endpoint: Default::default(),
            sent: None,
        };
        // The last digits of the hash depend most on the end of a subject.
        let hash: String = log_id(&self.subject).to_string().chars().rev().collect();
        spec.annotations.name = format!("{:.50}-run-{hash:.8}", self.job);
        spec.annotations.labels = [
            (ALERT.into(), "off".into()),
            (ONE_OFF.into(), self.job.clone()),
        ]
        .into();
        // The grants of its stack bind the copy, too.
        let stack = view.guarded(stack_of(&original.spec.annotations.labels));
        (spec.annotations.labels).extend(stack.map(|it| (STACK.to_owned(), it.to_owned())));
        spec.task.restart.condition = RestartCondition::None;
        let env = &mut spec.task.container.env;
        for (name, value) in &self.variables {
            env.retain(|own| own.split('=').next() != Some(name));
            // The values of variables are templates.
            env.push(format!("{name}={}", value.replace("{{", r#"{{"{{"}}"#)));
        }
        spec
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{World, spec};

    fn call(value: &str) -> Call {
        Call {
            job: "hook".into(),
            subject: "a.org".into(),
            variables: vec![("WSW_VALUE", value.into())],
        }
    }

    /// Takes the steps of a call until its copy runs; returns their number.
    fn start(world: &mut World, call: &Call) -> usize {
        let mut steps = 0;
        loop {
            match call.step(&world.store, false) {
                Step::Clear(write) | Step::Start(write) => {
                    world.write(write).unwrap();
                    steps += 1;
                }
                Step::Wait(why) if why.ends_with("stopping") => {
                    let task = world.store.tasks().find(|it| it.status.state.is_live());
                    world.say(&task.unwrap().clone(), TaskState::Shutdown);
                }
                _ => return steps,
            }
            world.settle();
        }
    }

    fn end(world: &mut World, state: TaskState) {
        let task = world
            .store
            .tasks()
            .find(|it| it.is_runnable())
            .unwrap()
            .clone();
        world.say(&task, state);
        world.settle();
    }

    #[test]
    fn a_call_is_continued_replaced_or_repeated() {
        let (mut world, first, second) = (World::latest(1), call("1"), call("{{2"));
        assert!(matches!(first.step(&world.store, false), Step::Failed(_)));
        world.create(spec("server", 1));
        assert!(find(&world.store, "server").is_err());
        let mut world = World::latest(1);
        world.create(spec("hook", 0));
        assert_eq!(start(&mut world, &first), 1);
        assert_eq!(start(&mut world, &first), 0, "a new leader waits for it");
        assert_eq!(start(&mut world, &second), 2);
        end(&mut world, TaskState::Failed);
        assert!(matches!(second.step(&world.store, true), Step::Failed(_)));
        assert_eq!(start(&mut world, &second), 2);
        end(&mut world, TaskState::Complete);
        assert!(matches!(second.step(&world.store, false), Step::Done(_)));
    }
}
