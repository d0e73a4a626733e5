//! Writes of the in-memory backend: tasks run and exit as soon as their service changes.

use super::{Fixture, NODE, SESSION, containers};
use std::sync::Arc;
use wsw_api::control::{Rollback, Write};
use wsw_api::entry::{Change, NewTask, NewTasks, Outcome};
use wsw_api::event::{Action, Kind};
use wsw_api::object::{Meta, Template, UpdateState, UpdateStatus};
use wsw_api::spec::{ServiceMode, ServiceSpec};
use wsw_api::task::DesiredState;
use wsw_api::{Error, Result, Service, ServiceId, TaskId, TaskState, TaskStatus};
use wsw_planner::{Store, control};

impl Fixture {
    /// Carries out a write. The planner decides those that create networks, because it chooses their
    /// subnets, and those about secrets and configs, because their errors are part of what the tests
    /// check.
    pub(super) fn carry_out(&self, store: &Store, write: Write) -> Result<Outcome> {
        match write {
            Write::CreateService { spec } => {
                let name = spec.annotations.name.clone();
                if store.service_by_name(&name).is_some() {
                    return Err(Error::conflict(format!("service {name} already exists")));
                }
                let id = ServiceId::from_bytes(self.mint());
                self.put(id, *spec);
                self.event(Kind::Service, Action::Create, id.to_string(), &name);
                Ok(Outcome::ServiceCreated {
                    id,
                    warnings: Vec::new(),
                })
            }
            Write::UpdateService {
                id,
                version,
                spec,
                rollback,
                is_scaling: _,
            } => {
                let old = store.service(&id).unwrap();
                if old.meta.version != version {
                    return Err(Error::conflict("update out of sequence"));
                }
                let spec = if rollback == Rollback::Previous {
                    (**old.previous_spec.as_ref().unwrap()).clone()
                } else {
                    *spec
                };
                self.put(id, spec);
                self.event(Kind::Service, Action::Update, id.to_string(), old.name());
                Ok(Outcome::Warnings(Vec::new()))
            }
            Write::RemoveService { id } => {
                let name = store.service(&id).unwrap().name().to_owned();
                let tasks = store.tasks_of_service(&id).map(|task| task.id).collect();
                self.apply(vec![Change::RemoveTasks(tasks), Change::RemoveService(id)]);
                self.event(Kind::Service, Action::Remove, id.to_string(), &name);
                Ok(Outcome::Done)
            }
            Write::UpdateNode { id, spec, .. } => {
                let mut node = (**store.node(&id).unwrap()).clone();
                node.spec = *spec;
                self.apply(vec![Change::PutNode(Box::new(node))]);
                Ok(Outcome::Done)
            }
            Write::WithRegistryAuth { write, .. } => self.carry_out(store, *write),
            Write::RemoveNode { .. } => {
                Err(Error::invalid("node is not down and can't be removed"))
            }
            Write::UpdateCluster { .. } | Write::AddNode { .. } | Write::EnrollManager { .. } => {
                Ok(Outcome::Done)
            }
            Write::RemoveNetwork { id } => {
                // The planner would refuse this; here the service is removed first.
                let services: Vec<_> = store.network_user(&id).into_iter().collect();
                for service in services {
                    let tasks = store
                        .tasks_of_service(&service)
                        .map(|task| task.id)
                        .collect();
                    self.apply(vec![
                        Change::RemoveTasks(tasks),
                        Change::RemoveService(service),
                    ]);
                }
                self.apply(vec![Change::RemoveNetwork(id)]);
                Ok(Outcome::Done)
            }
            write @ (Write::CreateNetwork { .. }
            | Write::CreatePayload { .. }
            | Write::UpdatePayload { .. }
            | Write::RemovePayload { .. }
            | Write::ClaimVolume { .. }
            | Write::MoveVolume { .. }
            | Write::BackUpVolume { .. }
            | Write::RestoreVolume { .. }
            | Write::CancelVolume { .. }
            | Write::PromoteVolume { .. }
            | Write::Confirm { .. }
            | Write::WriteValues { .. }
            | Write::SetValue { .. }
            | Write::StageRelease { .. }
            | Write::BeginRelease { .. }
            | Write::CancelRelease { .. }
            | Write::PruneReleases { .. }
            | Write::RemoveKeyValueStore { .. }
            | Write::PutCertificate(_)
            | Write::RemoveCertificate { .. }
            | Write::RenewCertificate { .. }
            | Write::SetIssuer { .. }
            | Write::SetAlerts(_)
            | Write::MuteAlerts { .. }
            | Write::BackUpSwarm { .. }
            | Write::EndSwarmBackup { .. }
            | Write::HandOverVolumeJob { .. }
            | Write::SetBindingSeed { .. }
            | Write::ConfirmBinding { .. }
            | Write::SetInventories(_)
            | Write::AsUser { .. }
            | Write::PutUser { .. }
            | Write::RemoveUser { .. }
            | Write::ChangeGrants { .. }
            | Write::RemoveGrants { .. }
            | Write::TakeNames { .. }
            | Write::SetAccess(_)
            | Write::PromoteService { .. }
            | Write::Source { .. }
            | Write::RefreshImage { .. }
            | Write::SetFollowed { .. }
            | Write::EndAddressMove { .. }
            | Write::ReleaseVolume { .. }
            | Write::AttachContainer { .. }
            | Write::DetachContainers { .. }) => {
                let mut mint = || self.mint();
                let decision = control::handle(store, &write, (self.clock)(), &mut mint)?;
                self.apply(decision.changes);
                Ok(decision.outcome)
            }
        }
    }

    /// Stores a service and immediately starts or removes its tasks.
    fn put(&self, id: ServiceId, spec: ServiceSpec) {
        let store = self.store();
        let old = store.service(&id);
        let same =
            old.filter(|old| old.spec.task == spec.task && old.spec.endpoint == spec.endpoint);
        let version =
            same.map_or_else(|| old.map_or(1, |old| old.template + 1), |old| old.template);
        let template = Template {
            service: id,
            version,
            annotations: spec.annotations.clone(),
            spec: Arc::new(spec.task.clone()),
            endpoint: spec.endpoint.clone(),
        };
        let mut ports = spec.endpoint.ports.clone();
        ports
            .iter_mut()
            .filter(|port| port.published == 0)
            .for_each(|port| port.published = 30_000 + store.services().count() as u16);
        let store_mode = spec.mode;
        let wanted = match spec.mode {
            ServiceMode::Replicated { replicas } => replicas as u32,
            _ => 1,
        };
        let update_status = old
            .filter(|old| old.template != version)
            .map(|_| UpdateStatus {
                state: UpdateState::Completed,
                started_at: (self.clock)(),
                completed_at: Some((self.clock)()),
                message: "update completed".into(),
                progress: None,
            });
        let job = spec.mode.is_job().then(wsw_api::object::JobStatus::default);
        let service = Service {
            id,
            meta: Meta::default(),
            spec: Arc::new(spec),
            previous_spec: old.map(|old| old.spec.clone()),
            template: version,
            previous_template: old.map(|old| old.template),
            ports,
            update_status,
            pending_delete: false,
            job,
            vips: Vec::new(),
            images_since: None,
        };
        let tasks: Vec<_> = store.tasks_of_service(&id).collect();
        let gone = tasks
            .iter()
            .filter(|task| task.slot > wanted || task.template != version)
            .map(|task| task.id)
            .collect();
        let kept: Vec<u32> = tasks
            .iter()
            .filter(|task| task.template == version)
            .map(|task| task.slot)
            .collect();
        // Only replicas are numbered from 1.
        let first = u32::from(matches!(store_mode, ServiceMode::Replicated { .. }));
        let missing = (first..first + wanted).filter(|slot| !kept.contains(slot));
        let rows: Vec<_> = missing
            .map(|slot| NewTask {
                id: TaskId::from_bytes(self.mint()),
                slot,
                node: Some(0),
                replaces: None,
            })
            .collect();
        let status = TaskStatus {
            pid: Some(42),
            ..TaskStatus::new(TaskState::Running, (self.clock)(), "started")
        };
        let statuses = rows.iter().map(|row| (row.id, status.clone())).collect();
        let template = Arc::new(template);
        if self.state.lock().containers {
            let started = rows
                .iter()
                .map(|row| containers::started(&template, row.id))
                .collect::<Vec<_>>();
            self.state.lock().past.extend(started);
        }
        self.apply(vec![
            Change::PutTemplate(template),
            Change::PutService(Box::new(service)),
            Change::RemoveTasks(gone),
            Change::CreateTasks(NewTasks {
                service: id,
                template: version,
                desired: DesiredState::Running,
                restart_at: None,
                job_iteration: 0,
                nodes: vec![NODE],
                rows,
                attempts: 0,
            }),
            Change::Statuses {
                node: NODE,
                session: SESSION,
                rows: statuses,
            },
        ]);
        self.allocate(id);
    }
}
