//! The writes that a user may make: its role, and the stack of the object before and after.
//!
//! Invariant: the match has no wildcard, so that a new write needs a decision. An object of another stack gets
//! the same answer as one that does not exist, unless it is shared.

use super::hosts::has_whole_host;
use super::names::check_new;
use super::needs::{check_network, check_new_files, is_operation, require, runnable_specs};
use crate::store::places;
use crate::{Store, kept};
use wsw_api::access::{Grant, Kind, Name, Role, User, stack_of};
use wsw_api::automation::STACK;
use wsw_api::control::{Rollback, Write};
use wsw_api::error::{Error, Result};
use wsw_api::gateway::certificate;
use wsw_api::id::{PayloadId, ServiceId};
use wsw_api::object::Service;
use wsw_api::payload::{PayloadKind, PayloadSpec, VERSION_OF};
use wsw_api::release::{Part, Release};
use wsw_api::source::{Request, SourceWrite};
use wsw_api::spec::Annotations;
use wsw_api::volume::{Repository, credentials};

/// Refuses a write that the user may not make.
pub(crate) fn authorize(view: &Store, user: &User, write: &Write) -> Result<()> {
    if user.is_admin() {
        return Ok(());
    }
    let check = Check { view, user };
    let needs = |role| user.require(role, "this change");
    // The few writes of operators are not checked again below.
    match write {
        Write::UpdateService { .. }
        | Write::WithRegistryAuth { auth: None, .. }
        | Write::StageRelease { .. }
        | Write::BeginRelease { .. }
        | Write::CancelRelease { .. }
        | Write::PromoteService { .. }
        | Write::Source { .. }
        | Write::RenewCertificate { .. } => needs(Role::Operate)?,
        _ => needs(Role::Deploy)?,
    }
    match write {
        Write::CreateService { spec } => check.new_object(Kind::Service, &spec.annotations),
        Write::UpdateService {
            id, spec, rollback, ..
        } => {
            let old = check.service(id)?;
            match *rollback == Rollback::Previous || is_operation(&old.spec, spec) {
                true => Ok(()),
                false => user.require(Role::Deploy, "a change of a service's settings"),
            }
        }
        Write::RemoveService { id } | Write::PromoteService { id } | Write::RefreshImage { id } => {
            check.service(id).map(drop)
        }
        Write::Source { stack, write } => {
            user.require_stack(stack)?;
            match **write {
                SourceWrite::SetPaused(_) | SourceWrite::Sync(Request::Again) => Ok(()),
                SourceWrite::Sync(Request::Forced) | SourceWrite::SetVariables(_) => {
                    needs(Role::Deploy)
                }
                // The leader connects to the address, and reads the secrets.
                SourceWrite::Add(_)
                | SourceWrite::Update(_)
                | SourceWrite::Remove
                | SourceWrite::Asked { .. }
                | SourceWrite::Begin { .. }
                | SourceWrite::End { .. } => needs(Role::Admin),
            }
        }
        Write::WithRegistryAuth { write, .. } => authorize(view, user, write),
        Write::CreateNetwork { spec } => check.new_object(Kind::Network, &spec.annotations),
        Write::RemoveNetwork { id } => check.own(
            Kind::Network,
            view.network(id).map(|it| &it.spec.annotations),
        ),
        Write::CreatePayload { kind, spec } => {
            check.new_payload(*kind, &spec.annotations)?;
            check_credentials(view, spec)
        }
        Write::UpdatePayload { id, spec, .. } => check
            .payload(id)
            .and_then(|()| check_credentials(view, spec)),
        Write::RemovePayload { id } => check.payload(id),
        // A release claims a shared volume where it finds it.
        Write::ClaimVolume { name, .. } if check.is_unclaimed_share(name) => Ok(()),
        Write::ClaimVolume { name, .. }
        | Write::MoveVolume { name, .. }
        | Write::PromoteVolume { name }
        | Write::ReleaseVolume { name }
        | Write::CancelVolume { name } => check.recorded(Kind::Volume, name).map(drop),
        Write::BackUpVolume { name, repository }
        | Write::RestoreVolume {
            name, repository, ..
        } => check_repository(view, check.recorded(Kind::Volume, name)?, repository),
        Write::SetValue { key, .. } => check.recorded(Kind::Store, &key.store).map(drop),
        Write::RemoveKeyValueStore { name } => check.recorded(Kind::Store, name).map(drop),
        Write::RenewCertificate { host } => {
            // The certificate of a domain is that of all its hosts.
            let acme = view.gateway_settings().unwrap_or_default().acme;
            let hosts = certificate::hosts(&acme.order_for(host).0);
            let has_all = |stack: &String| hosts.iter().all(|it| has_whole_host(view, stack, it));
            let is_own = user.stacks.iter().any(has_all);
            (is_own.then_some(()))
                .ok_or_else(|| Error::not_found(format!("no route has the host {host}")))
        }
        Write::StageRelease { release, parts, .. } => {
            parts
                .iter()
                .try_for_each(|part| check.part(release, part))?;
            check.release(release)
        }
        Write::BeginRelease { stack, .. }
        | Write::CancelRelease { stack }
        | Write::PruneReleases { stack }
        | Write::TakeNames { stack, .. } => user.require_stack(stack),
        Write::UpdateNode { .. }
        | Write::RemoveNode { .. }
        | Write::AddNode { .. }
        | Write::EnrollManager { .. }
        | Write::UpdateCluster { .. }
        | Write::AttachContainer { .. }
        | Write::DetachContainers { .. }
        | Write::WriteValues { .. }
        | Write::PutCertificate(_)
        | Write::RemoveCertificate { .. }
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
        | Write::SetFollowed { .. }
        | Write::Confirm { .. }
        | Write::EndAddressMove { .. }
        | Write::SetAccess(_) => needs(Role::Admin),
    }
}

/// Restic runs as root, and other variables of S3 let it read files and run programs. Any secret can become that
/// of a backup, also by a new version.
fn check_credentials(view: &Store, spec: &PayloadSpec) -> Result<()> {
    const HARMLESS: [&str; 5] = [
        "ACCESS_KEY_ID",
        "SECRET_ACCESS_KEY",
        "SESSION_TOKEN",
        "REGION",
        "DEFAULT_REGION",
    ];
    let stack = stack_of(&spec.annotations.labels).unwrap_or_default();
    let variables = credentials(spec.data.reveal()).unwrap_or_default();
    let mut names = variables
        .keys()
        .filter_map(|name| name.strip_prefix("AWS_"));
    names
        .find(|name| !HARMLESS.contains(name))
        .map_or(Ok(()), |name| {
            require(
                view,
                stack,
                &format!("AWS_{name} in a secret of restic"),
                Grant::Privileged,
            )
        })
}

/// Refuses a repository that is not one of the stack's own volumes, in a granted place or in the swarm's.
pub fn check_repository(view: &Store, stack: &str, repository: &Repository) -> Result<()> {
    let Repository { url, secret } = repository;
    let (place, volume) = places::split(url);
    let name = Name::new(Kind::Volume, volume);
    if view.owner(&name) != Some(stack) {
        return Err(Error::forbidden(format!(
            "volume {volume} is not of stack {stack}"
        )));
    }
    let swarm = view.backup_settings();
    let is_shared = swarm.to.is_some_and(|to| places::url(to, volume) == *url);
    if is_shared && swarm.secret == Some(secret.as_str()) {
        // The swarm's repository may have snapshots of an earlier volume with such a name.
        return match name.has_prefix(stack) {
            true => Ok(()),
            false => Err(Error::forbidden(format!(
                "only an administrator uses the swarm's backups of volume {volume}, because its name does not begin with {stack}_"
            ))),
        };
    }
    let grant = Grant::backup_to(place);
    // The swarm's place and secret fill in what a request leaves out, so no refusal may offer a grant for them.
    let is_of_swarm = places::all(view).any(|to| places::url(to, volume) == *url);
    if is_of_swarm && !view.is_granted(stack, &grant) {
        return Err(Error::forbidden(
            "to: the place of the swarm's backups goes only with their secret; name another with --to",
        ));
    }
    require(view, stack, "the repository", grant)?;
    match view.may_use(stack, &Name::new(Kind::Secret, secret.as_str())) {
        true => Ok(()),
        false if swarm.secret == Some(secret.as_str()) => Err(Error::forbidden(
            "secret: that of the swarm's backups goes only with their place; name another with --secret",
        )),
        false => require(
            view,
            stack,
            "the repository",
            Grant::share(Kind::Secret, secret),
        ),
    }
}

struct Check<'a> {
    view: &'a Store,
    user: &'a User,
}

impl<'a> Check<'a> {
    fn is_own(&self, annotations: &Annotations) -> bool {
        self.user.has_stack(stack_of(&annotations.labels))
    }

    fn service(&self, id: &ServiceId) -> Result<&'a Service> {
        let found = self
            .view
            .service(id)
            .filter(|it| self.is_own(&it.spec.annotations));
        found
            .map(|it| &**it)
            .ok_or_else(|| Error::not_found(format!("service {id} not found")))
    }

    /// Refuses an object that is gone, or that the user only shares.
    fn own(&self, kind: Kind, found: Option<&Annotations>) -> Result<()> {
        let kind = kind.as_str();
        match found {
            Some(found) if self.is_own(found) => Ok(()),
            Some(_) => Err(Error::forbidden(format!("this {kind} belongs to others"))),
            None => Err(Error::not_found(format!("{kind} not found"))),
        }
    }

    fn payload(&self, id: &PayloadId) -> Result<()> {
        let found = self.view.payload(id);
        let kind = found.map_or(Kind::Any, |it| it.kind.into());
        self.own(kind, found.map(|it| &it.spec.annotations))
    }

    /// Returns the stack of one of the user's volumes or stores.
    fn recorded(&self, kind: Kind, name: &str) -> Result<&'a str> {
        let owner = self.view.owner(&Name::new(kind, name));
        let own = owner.filter(|stack| self.user.stacks.contains(*stack));
        own.ok_or_else(|| Error::not_found(format!("{} {name} not found", kind.as_str())))
    }

    fn is_unclaimed_share(&self, volume: &str) -> bool {
        let share = Grant::share(Kind::Volume, volume);
        self.view.volume_claim(volume).is_none()
            && self
                .user
                .stacks
                .iter()
                .any(|it| self.view.is_granted(it, &share))
    }

    fn new_object(&self, kind: Kind, annotations: &Annotations) -> Result<()> {
        let missing = || Error::forbidden(format!("label {STACK}: name one of your stacks"));
        let stack = stack_of(&annotations.labels).ok_or_else(missing)?;
        self.user.require_stack(stack)?;
        check_new(
            self.view,
            stack,
            &Name::new(kind, annotations.name.as_str()),
        )
    }

    fn new_payload(&self, kind: PayloadKind, annotations: &Annotations) -> Result<()> {
        // The services that have the earlier version get the new one.
        if let Some(earlier) = annotations.labels.get(VERSION_OF) {
            let stack = self.recorded(kind.into(), earlier)?;
            self.rollover(stack, kind, earlier)?;
        }
        self.new_object(kind.into(), annotations)
    }

    /// The planner updates these services without a user, also one that a rollback is about to bring back.
    fn rollover(&self, stack: &str, kind: PayloadKind, earlier: &str) -> Result<()> {
        let view = self.view;
        let family = view.payload_by_name(kind, earlier).map(|it| &it.family);
        for spec in runnable_specs(view, stack) {
            let references = spec.task.container.payloads.iter();
            let mut used = references.filter_map(|it| view.payload(&it.id));
            if !spec.mode.is_job() && used.any(|it| it.kind == kind && Some(&it.family) == family) {
                check_new_files(view, stack, spec)?;
            }
        }
        Ok(())
    }

    fn release(&self, release: &Release) -> Result<()> {
        self.user.require_stack(&release.stack)?;
        if release.restores.is_none() {
            self.user.require(Role::Deploy, "a release")?;
        }
        for swap in &release.networks {
            self.own(Kind::Network, Some(&swap.old.1.annotations))?;
            self.new_object(Kind::Network, &swap.new.1.annotations)?;
            check_network(self.view, &swap.new.1)?;
        }
        Ok(())
    }

    /// The planner writes the services of a release without a user, so they are checked now.
    fn part(&self, release: &Release, part: &Part) -> Result<()> {
        let is_of_stack = |it: &Annotations| stack_of(&it.labels) == Some(&release.stack);
        let current = self.view.service_by_name(&part.name).map(|it| &it.spec);
        if !current
            .into_iter()
            .chain(&part.spec)
            .all(|it| is_of_stack(&it.annotations))
        {
            let (name, stack) = (&part.name, &release.stack);
            return Err(Error::forbidden(format!(
                "service {name} is not of stack {stack}"
            )));
        }
        // A rollback needs no grants, and keeps the volumes that the new spec claims to have adopted.
        if let Some((old, new)) = current.zip(part.spec.as_ref())
            && kept::for_rollback(old, new).task.container.mounts != old.task.container.mounts
        {
            check_new_files(self.view, &release.stack, old)?;
        }
        let new = part.spec.as_ref().filter(|_| current.is_none());
        new.map_or(Ok(()), |spec| {
            self.new_object(Kind::Service, &spec.annotations)
        })
    }
}
