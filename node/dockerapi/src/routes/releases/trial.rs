//! A release tried on a copy of the state, by the code that will decide about it: its objects, its
//! services, and their differences to what runs.

mod access;
mod networks;

use super::{data, images};
use crate::call::Call;
use crate::convert::{changed_settings, payload, service};
use crate::error::ApiError;
use crate::routes::{gateway, hidden_passwords, service_networks, stopped_services};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wsw_api::automation::STACK;
use wsw_api::control::Write;
use wsw_api::gateway::traefik;
use wsw_api::labels::{CRON, PROJECT_FILES};
use wsw_api::payload::{Payload, PayloadKind, PayloadSpec, VERSION_OF};
use wsw_api::registry::RegistryAuth;
use wsw_api::release::{NetworkSwap, Part, State, Step};
use wsw_api::spec::ServiceSpec;
use wsw_api::volume::transfer::PROJECT_PATH;
use wsw_api::{Error, PayloadId};
use wsw_engine_types::release::{
    Action, PlannedChange, PlannedData, ReleasePlan, ReleaseRequest, ReleasedService,
};
use wsw_planner::release::data::{self as kept, Hints, Survey};
use wsw_planner::{Store, release};

/// A request, with the hints of its services by their names.
pub(super) type Request<'a> = (&'a ReleaseRequest, &'a BTreeMap<String, Hints>);

/// Outcome of the trial.
#[derive(Default)]
pub(super) struct Trial {
    /// Writes of networks, secrets, configs, names and claims.
    pub objects: Vec<Write>,
    pub parts: Vec<Arc<Part>>,
    pub swaps: Vec<NetworkSwap>,
    changes: Vec<PlannedChange>,
    /// Volumes that the client fills between the plan and the release, if they are new.
    filled: BTreeSet<String>,
    data: Vec<PlannedData>,
    doubts: Vec<String>,
    warnings: Vec<String>,
    /// Versions of the stack's own secrets and configs, by name.
    payloads: BTreeMap<(PayloadKind, String), PayloadId>,
}

/// Names the object in an error.
pub(super) fn of(kind: &str, name: &str, error: ApiError) -> ApiError {
    ApiError {
        message: format!("{kind} {name}: {}", error.message),
        ..error
    }
}

impl Trial {
    pub(super) async fn run(
        call: &Call,
        view: &Store,
        (request, hints): Request<'_>,
    ) -> Result<Self, ApiError> {
        let (mut trial, mut copy) = (Self::default(), view.clone());
        access::check_objects(call, view, request)?;
        trial.add_networks(call, &mut copy, request).await?;
        for (kind, all) in [
            (PayloadKind::Secret, request.secrets()),
            (PayloadKind::Config, request.configs()),
        ] {
            for body in all {
                let spec = payload::read(body.clone()).map_err(ApiError::from);
                let added = spec.and_then(|spec| trial.add_payload(call, &mut copy, kind, spec));
                added.map_err(|error| of(kind.as_str(), body.name(), error))?;
            }
        }
        let mut wanted = restored(view, &call.name, request.restores)?;
        for service in request.services() {
            let name = service.spec().name();
            let spec = trial
                .read(call, &copy, service)
                .map_err(|error| of("service", name, error))?;
            if wanted
                .insert(name.to_owned(), (Some(spec), images::auth(service)))
                .is_some()
            {
                return Err(ApiError::invalid(format!(
                    "Services: {name} is named twice"
                )));
            }
        }
        trial.complete(call, view, (request, hints), &mut wanted);
        trial.check_grants(call, &mut copy, &wanted).await?;
        for service in view.services_of(&call.name) {
            let is_kept = request.kept().iter().any(|name| name == service.name());
            let spec =
                is_kept.then(|| trial.with_versions(&copy, ServiceSpec::clone(&service.spec)));
            wanted
                .entry(service.name().to_owned())
                .or_insert((spec, None));
        }
        share_project_files(request, &mut wanted);
        trial
            .place(call, (view, &mut copy), request, &mut wanted)
            .await?;
        finish_updates(view, request, &mut wanted);
        for (name, (spec, auth)) in wanted {
            let added = trial.add_service(view, &call.name, name.clone(), spec, auth);
            added.map_err(|error| of("service", &name, error))?;
        }
        let now = call.backend.now();
        let replaced =
            release::mark_replaced((view, &mut copy), &mut trial.parts, &trial.swaps, now);
        for (name, why) in replaced
            .iter()
            .filter(|it| view.service_by_name(it.0).is_some())
        {
            trial.add_detail(name, format!("removed first, because {why}"));
        }
        // Removing a replaced service deletes its stored login, so the part carries the login over.
        for part in (trial.parts.iter_mut()).filter(|it| it.is_replaced && it.auth.is_none()) {
            Arc::make_mut(part).auth = release::latest_login(view, &call.name, part);
        }
        for (taker, giver) in release::successions(view, &trial.parts) {
            trial.add_detail(&taker, format!("starts after {giver} has stopped"));
        }
        trial
            .warnings
            .extend(idle_traefik_labels(view, &trial.parts));
        for part in trial.parts.iter().filter(|it| it.step == Step::Waiting) {
            let checked = trial_of_certificates(call, &copy, part);
            (trial.warnings)
                .extend(checked.map_err(|error| of("service", &part.name, error.into()))?);
        }
        let warnings = release::review(copy, &trial.parts, now, &mut rand::random)?;
        trial.warnings.extend(warnings);
        Ok(trial)
    }

    fn add_detail(&mut self, service: &str, detail: String) {
        let mut changes = self.changes.iter_mut();
        if let Some(change) = changes.find(|it| it.kind == "service" && it.name == service) {
            change.details.push(detail);
            if change.action == Action::None {
                change.action = Action::Update;
            }
        }
    }

    /// Adds what Compose would give the services, and what keeps their data.
    fn complete(
        &mut self,
        call: &Call,
        view: &Store,
        (request, hints): Request<'_>,
        wanted: &mut Wanted,
    ) {
        let given: BTreeMap<_, _> = (request.services().iter())
            .map(|it| (it.spec().name(), it))
            .collect();
        let donors = |name: &str| given.get(name).map_or(&[][..], |it| it.volumes_from());
        let specs = Vec::from_iter(wanted.values().filter_map(|it| it.0.as_ref()));
        let stopped = release::stopped_servers(view, &specs);
        // A service lists the donors of its donors too, so these come before it.
        let mut names: Vec<String> = wanted.keys().cloned().collect();
        names.sort_by_key(|name| donors(name).len());
        for name in names {
            let Some((Some(mut spec), auth)) = wanted.remove(&name) else {
                continue;
            };
            for text in donors(&name) {
                let (donor, access) = text.split_once(':').unwrap_or((text, ""));
                if let Some((Some(donor), _)) = wanted.get(donor) {
                    release::inherit_volumes(&mut spec, donor, access == "ro");
                }
            }
            // A restart by hand is no difference.
            let current = view.service_by_name(&name);
            let restarts = current.map_or(0, |it| it.spec.task.force_update);
            let is_forced = stopped.contains(&name)
                || current.is_some_and(|it| release::gains_files(&it.spec, &spec));
            spec.task.force_update = restarts.wrapping_add(is_forced.into());
            let own_volume = |task, target: &str| call.backend.own_volume(task, target);
            let remarks = match hints.get(&name) {
                Some(hints) => kept::complete(view, &mut spec, hints, &own_volume),
                None => kept::restore(view, &mut spec, &own_volume),
            };
            if let Some(given) = given.get(name.as_str()) {
                release::add_defaults(view, &mut spec, given.spec().task().restart.is_some());
            }
            let named = |text: &String| format!("service {name}: {text}");
            self.warnings.extend(remarks.warnings.iter().map(named));
            self.doubts.extend(remarks.doubts.iter().map(named));
            let mounts = spec.task.container.mounts.iter();
            let filled = mounts.filter(|it| {
                it.labels()
                    .is_some_and(|own| own.contains_key(PROJECT_PATH))
            });
            self.filled.extend(filled.map(|it| it.source.clone()));
            wanted.insert(name, (Some(spec), auth));
        }
    }

    /// Keeps the services with their data, and claims the volumes that nodes have already.
    async fn place(
        &mut self,
        call: &Call,
        (view, copy): (&Store, &mut Store),
        request: &ReleaseRequest,
        wanted: &mut Wanted,
    ) -> Result<(), ApiError> {
        let mut survey = Survey {
            stack: call.name.clone(),
            external: request.external_volumes().iter().cloned().collect(),
            filled: self.filled.clone(),
            here: call.backend.node_id(),
            ..Survey::default()
        };
        let mut specs: Vec<_> = wanted.values_mut().filter_map(|it| it.0.as_mut()).collect();
        let questions = kept::questions(view, &survey, specs.iter().map(|spec| &**spec));
        let reports = data::ask(&*call.backend, view, &call.name, questions).await;
        (survey.answers, survey.earlier_paths) = (reports.answers, reports.earlier_paths);
        for (node, leftover) in &reports.leftovers {
            specs
                .iter()
                .try_for_each(|spec| leftover.check(view, node, spec))?;
        }
        let mut placed = kept::place(view, &survey, &mut specs)?;
        let (placed_specs, is_rollback) =
            (specs.iter().map(|it| &**it), request.restores.is_some());
        (self.doubts).extend(kept::doubts(
            view,
            (&survey, &placed),
            placed_specs,
            is_rollback,
        ));
        for service in view
            .services_of(&call.name)
            .filter(|it| matches!(wanted.get(it.name()), Some((None, _))))
        {
            let declared = stopped_services::declared_volumes(call, view, service).await;
            if let Err(error) = &declared {
                self.doubts.push(format!(
                    "service {}: the volumes of its image are not known, and would be deleted: {error}",
                    service.name()
                ));
            }
            let own_volume = |task, target: &str| call.backend.own_volume(task, target);
            kept::leave_behind(
                view,
                service,
                &declared.unwrap_or_default(),
                &own_volume,
                &mut placed,
            );
        }
        for (name, node) in placed.claims {
            self.take_left_behind(call, copy, &name)?;
            self.write(call, copy, Write::ClaimVolume { name, node })?;
        }
        self.data = placed
            .lines
            .iter()
            .map(|line| data::write(view, line))
            .collect();
        self.warnings.extend(placed.warnings);
        Ok(())
    }

    fn note(&mut self, kind: &str, name: &str, action: Action, details: Vec<String>) {
        self.changes.push(PlannedChange {
            kind: kind.to_owned(),
            name: name.to_owned(),
            action,
            details,
        });
    }

    fn write(&mut self, call: &Call, copy: &mut Store, write: Write) -> Result<(), ApiError> {
        let own = call.as_user(write.clone());
        release::try_out(copy, &own, call.backend.now(), &mut rand::random)?;
        self.objects.push(write);
        Ok(())
    }

    /// Gives the name of a secret or config this content, since backups and other stacks go by the name. Services
    /// keep an earlier version with the same content, so that the release after a rollback replaces no task.
    fn add_payload(
        &mut self,
        call: &Call,
        copy: &mut Store,
        kind: PayloadKind,
        spec: PayloadSpec,
    ) -> Result<(), ApiError> {
        let name = spec.annotations.name.clone();
        let has_content = |it: &Arc<Payload>| {
            let labels = it.spec.annotations.labels.iter();
            (&it.spec.data, it.spec.templated) == (&spec.data, spec.templated)
                && (labels.filter(|(label, _)| *label != VERSION_OF)).eq((spec
                    .annotations
                    .labels
                    .iter())
                .filter(|(label, _)| *label != VERSION_OF))
        };
        let same = |store: &Store| {
            let is_same = |it: &&Arc<Payload>| {
                let version = it.name().strip_prefix(&name);
                (it.kind, &it.family)
                    == (
                        kind,
                        &store.payload_by_name(kind, &name).unwrap_or(it).family,
                    )
                    && version.is_some_and(|it| it.is_empty() || it.starts_with(".v"))
                    && has_content(it)
            };
            let versions = store.payloads().filter(is_same);
            let best =
                versions.max_by_key(|it| (!store.payload_users(&it.id).is_empty(), it.version));
            best.map(|it| it.id)
        };
        if !copy.payload_by_name(kind, &name).is_some_and(has_content) {
            let spec = Box::new(spec.clone());
            let (action, write) = match copy.payload_by_name(kind, &name) {
                None => (Action::Create, Write::CreatePayload { kind, spec }),
                Some(_) if spec.data.reveal().is_empty() => {
                    return Err(ApiError::invalid("it is empty"));
                }
                Some(old) => (
                    Action::Update,
                    Write::UpdatePayload {
                        id: old.id,
                        version: old.meta.version,
                        spec,
                    },
                ),
            };
            self.note(kind.as_str(), &name, action, Vec::new());
            self.write(call, copy, write)?;
        }
        self.payloads
            .extend(same(copy).map(|id| ((kind, name.clone()), id)));
        Ok(())
    }

    /// Converts a service as `service create` does.
    fn read(
        &self,
        call: &Call,
        copy: &Store,
        given: &ReleasedService,
    ) -> Result<ServiceSpec, ApiError> {
        let mut body = given.spec().clone();
        networks::check_not_local(call, copy, &body)?;
        let has_host = service_networks::resolve_targets(&call.backend.local(), copy, &mut body)?;
        if let Some(container) = body.task.as_mut().and_then(|it| it.container.as_mut()) {
            let id = |kind, name: &str| {
                let own = self.payloads.get(&(kind, name.to_owned())).copied();
                let found = own.or_else(|| Some(copy.payload_by_name(kind, name)?.id));
                let missing = || {
                    Error::not_found(format!(
                        "{} {name} is external, and does not exist",
                        kind.as_str()
                    ))
                };
                found.map(|id| id.to_string()).ok_or_else(missing)
            };
            for secret in container.secrets.iter_mut().flatten() {
                secret.id = Some(id(PayloadKind::Secret, secret.name())?);
            }
            for config in container.configs.iter_mut().flatten() {
                config.id = Some(id(PayloadKind::Config, config.name())?);
            }
        }
        let mut spec = service::read(body)?;
        spec.task.host_network = has_host;
        hidden_passwords::of_service(&mut spec.task, copy.service_by_name(&spec.annotations.name))?;
        service_networks::add_known_specs(copy, &mut spec.task);
        Ok(self.with_versions(copy, spec))
    }

    /// Gives the routes of a service the secrets and configs of this release.
    fn with_versions(&self, copy: &Store, mut spec: ServiceSpec) -> ServiceSpec {
        let is_given = |it: &Payload| self.payloads.contains_key(&(it.kind, it.name().to_owned()));
        release::choose_versions(copy, &mut spec, is_given);
        spec
    }

    fn add_service(
        &mut self,
        view: &Store,
        stack: &str,
        name: String,
        spec: Option<ServiceSpec>,
        auth: Option<RegistryAuth>,
    ) -> Result<(), ApiError> {
        let current = view.service_by_name(&name).map(|it| &it.spec);
        if current.is_some_and(|it| !is_of(it, stack))
            || spec.as_ref().is_some_and(|it| !is_of(it, stack))
        {
            return Err(Error::conflict(format!("it is not of the stack {stack}")).into());
        }
        if let Some(spec) = &spec {
            changed_settings::check(&spec.task, current.map(|it| &it.task))?;
        }
        let (action, details) = match (current, &spec) {
            (_, None) => (Action::Remove, Vec::new()),
            (None, Some(_)) => (Action::Create, Vec::new()),
            (Some(old), Some(new)) => match release::difference(old, new) {
                details if details.is_empty() => (Action::None, details),
                mut details => {
                    details.extend(
                        release::pauses(old, new).then(|| "restarts with a pause".to_owned()),
                    );
                    (Action::Update, details)
                }
            },
        };
        let step = match action {
            Action::None => Step::Unchanged,
            _ => Step::Waiting,
        };
        self.note("service", &name, action, details);
        let part = Part {
            name,
            spec: spec.map(Arc::new),
            auth,
            step,
            before: None,
            is_replaced: false,
        };
        if release::renewed_login(view, stack, &part).is_some() {
            self.note("login of", &part.name, Action::Update, Vec::new());
        }
        self.parts.push(Arc::new(part));
        Ok(())
    }

    /// Digest of the specs that the release would replace.
    pub(super) fn seen(&self, view: &Store) -> [u8; 32] {
        let mut digest = Sha256::new();
        for part in &self.parts {
            let current = view.service_by_name(&part.name).map(|it| &it.spec);
            digest.update(format!("{current:?}"));
        }
        digest.finalize().into()
    }

    /// Describes the release. Its token changes with the stack, and with what the plan says.
    pub(super) fn plan(&self, view: &Store, number: u64) -> ReleasePlan {
        // Sizes change all the time.
        let data: Vec<_> = self
            .data
            .iter()
            .map(|it| {
                (
                    &it.name,
                    (!self.filled.contains(&it.name)).then_some(&it.fate),
                    &it.node,
                )
            })
            .collect();
        let said = format!("{number} {:?} {data:?} {:?}", self.changes, self.seen(view));
        let has_changes = self.changes.iter().any(|it| it.action != Action::None);
        ReleasePlan {
            number: if has_changes { number } else { 0 },
            token: hex::encode(Sha256::digest(said)),
            changes: self.changes.clone(),
            data: self.data.clone(),
            doubts: self.doubts.clone(),
            warnings: self.warnings.clone(),
        }
    }
}

type Wanted = BTreeMap<String, (Option<ServiceSpec>, Option<RegistryAuth>)>;

/// Gives the services that a release keeps the version of the files that they share with its own. Otherwise their next
/// start, or a rollback to this release, would bring the earlier files back.
fn share_project_files(request: &ReleaseRequest, wanted: &mut Wanted) {
    let labels = (request.services().iter()).flat_map(|it| it.spec().task().container().labels());
    let files = BTreeMap::from_iter(labels.filter(|it| it.0.starts_with(PROJECT_FILES)));
    // A change would run it again.
    let runs_once =
        |spec: &ServiceSpec| spec.mode.is_job() && !spec.annotations.labels.contains_key(CRON);
    let specs = wanted.values_mut().filter_map(|it| it.0.as_mut());
    for spec in specs.filter(|it| !runs_once(it)) {
        for (name, value) in &mut spec.task.container.labels {
            if let Some(new) = files
                .get(name)
                .filter(|_| request.kept().contains(&spec.annotations.name))
            {
                value.clone_from(new);
            }
        }
    }
}

/// Restarts the services whose paused update has left tasks of another version. By its spec alone, such a service
/// would be as the project says.
fn finish_updates(view: &Store, request: &ReleaseRequest, wanted: &mut Wanted) {
    let specs = wanted.values_mut().filter_map(|it| it.0.as_mut());
    for spec in specs.filter(|it| !request.kept().contains(&it.annotations.name)) {
        if let Some(current) = view.service_by_name(&spec.annotations.name)
            && release::is_half_updated(view, current)
            && release::difference(&current.spec, spec).is_empty()
        {
            spec.task.force_update = spec.task.force_update.wrapping_add(1);
        }
    }
}

/// Refuses a secret that a route cannot use as its certificate; returns warnings.
fn trial_of_certificates(call: &Call, copy: &Store, part: &Part) -> Result<Vec<String>, Error> {
    let Some(spec) = &part.spec else {
        return Ok(Vec::new());
    };
    let old = copy.service_by_name(&part.name).map(|it| &**it);
    let warnings = gateway::check_certificates_in(call, copy, old, spec)?;
    let named = |text: &String| format!("service {}: {text}", part.name);
    Ok(warnings.iter().map(named).collect())
}

/// Warns of Traefik's labels that nothing reads.
fn idle_traefik_labels(view: &Store, parts: &[Arc<Part>]) -> Option<String> {
    let specs = || parts.iter().filter_map(|part| part.spec.as_ref());
    let labelled = specs().find(|spec| traefik::has_labels(&spec.annotations.labels))?;
    let mut all = specs().chain(view.services().map(|it| &it.spec));
    let has_reader = view
        .gateway_settings()
        .is_ok_and(|it| it.traefik.reads_labels)
        || all.any(|spec| spec.task.container.image.contains("traefik:"));
    (!has_reader).then(|| {
        format!(
            "service {}: Traefik's labels have no effect; run Traefik, or set `traefik-labels: true` in the config wsw-gateway",
            labelled.annotations.name
        )
    })
}

fn is_of(spec: &ServiceSpec, stack: &str) -> bool {
    spec.annotations
        .labels
        .get(STACK)
        .is_some_and(|own| own == stack)
}

/// Returns the services of the release that is to be restored.
fn restored(view: &Store, stack: &str, number: Option<u64>) -> Result<Wanted, Error> {
    let Some(number) = number else {
        return Ok(Wanted::new());
    };
    let found = view
        .release(stack, number)
        .filter(|it| it.head.state != State::Staged);
    let found =
        found.ok_or_else(|| Error::not_found(format!("stack {stack} has no release {number}")))?;
    if found.head.state != State::Complete {
        return Err(Error::conflict(format!(
            "release {number} of stack {stack} did not complete"
        )));
    }
    let parts = found.parts.values().filter_map(|part| {
        let spec = ServiceSpec::clone(part.spec.as_ref()?);
        let auth = release::latest_login(view, stack, part);
        Some((part.name.clone(), (Some(spec), auth)))
    });
    Ok(parts.collect())
}
