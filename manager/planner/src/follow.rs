//! Services that follow a tag: when the leader asks the registry, and what a new digest leads to.
//!
//! ```text
//! idle ──schedule, new and old enough──> due ──backups──> release of the stack ──> idle
//!                                                   └───> updating ──fails: rollback──> idle
//! ```
//! Invariants: the tag never changes. A digest is released once, in the write that records it. A claimed volume
//! has a new backup first, unless its backups are turned off.

use crate::control::check_tag;
use crate::plan::standing::{Standing, standing};
use crate::refusal::description;
use crate::store::places;
use crate::volumes::Mounted;
use crate::{Mint, Store, backups, release};
use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::access::stack_of;
use wsw_api::control::{Rollback, Write};
use wsw_api::follow::{Follow, Followed, Phase, USER};
use wsw_api::id::ServiceId;
use wsw_api::labels::FOLLOW_SECRET;
use wsw_api::labels::{BACKUP, BACKUP_TO};
use wsw_api::object::{Service, UpdateState, UpdateStatus};
use wsw_api::outside::Outside;
use wsw_api::payload::PayloadKind;
use wsw_api::reference::name_and_digest;
use wsw_api::registry::{AuthFrom, RegistryAuth};
use wsw_api::release::{DEFAULT_TIMEOUT, Part, Release, State, Step};
use wsw_api::service_labels::is_stopped;
use wsw_api::spec::ServiceSpec;
use wsw_api::time::{MINUTE, Time};
use wsw_api::volume::cut;

/// Failed requests after which the registry is left alone until the schedule's next time. The pauses
/// between them double from a minute on.
const MAX_RETRIES: u32 = 5;

/// What the leader has to do.
#[derive(Debug, Default)]
pub struct Due {
    /// Services whose registries are to be asked; [`answered`] takes the results.
    pub questions: Vec<Question>,
    /// Sequences of writes. Each ends at its first refusal.
    pub writes: Vec<Vec<Write>>,
    /// Time of the next question.
    pub wake: Option<Time>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Question {
    pub service: ServiceId,
    /// The image that runs, with its digest.
    pub image: String,
    pub auth: Option<RegistryAuth>,
    /// The registry is known to have that image. Anybody may have put another one of its name there.
    pub is_known: bool,
}

/// A service with its record.
struct Follower<'a> {
    service: &'a Service,
    own: Followed,
}

impl Follower<'_> {
    fn row(&self, change: impl FnOnce(&mut Followed)) -> (ServiceId, u64, Option<Followed>) {
        let mut new = self.own.clone();
        change(&mut new);
        (self.service.id, self.own.version, Some(new))
    }

    fn write(&self, write: Option<Write>, change: impl FnOnce(&mut Followed)) -> Write {
        Write::SetFollowed {
            rows: vec![self.row(change)],
            write: write.map(Box::new),
        }
    }

    /// Ends the work until the schedule's next time.
    fn stop(&self, error: Option<&str>) -> Write {
        self.write(None, |own| {
            (own.phase, own.error) = (Phase::Idle, error.map(cut))
        })
    }

    fn running(&self) -> &str {
        name_and_digest(&self.service.spec.task.container.image).1
    }

    fn found(&self) -> &str {
        self.own.found.as_ref().map_or("", |(digest, _)| digest)
    }

    fn new_spec(&self) -> ServiceSpec {
        let mut spec = (*self.service.spec).clone();
        spec.task.container.image = format!("{}@{}", self.own.name, self.found());
        spec
    }

    fn update(&self, rollback: Rollback) -> Write {
        Write::UpdateService {
            id: self.service.id,
            version: self.service.meta.version,
            spec: Box::new(self.new_spec()),
            rollback,
            is_scaling: false,
        }
    }
}

/// Returns the digest that is not released yet, and the time from which it is old enough.
pub fn new_image<'a>(
    service: &Service,
    own: &'a Followed,
    follow: &Follow,
) -> Option<(&'a str, Time)> {
    let (name, running) = name_and_digest(&service.spec.task.container.image);
    let (digest, seen_at) = own.found.as_ref()?;
    (name == own.name && digest != running).then(|| (digest.as_str(), seen_at.after(follow.age)))
}

/// Returns what is due at this time of the wall clock.
pub fn due(view: &Store, wall: Time, mint: &mut Mint<'_>) -> Due {
    let mut due = Due::default();
    if !view.allows(Outside::Tags) {
        return due;
    }
    // Services of one stack with new images share a release, so each waits for the others.
    let mut stacks: BTreeMap<&str, (Vec<Follower<'_>>, bool)> = BTreeMap::new();
    for service in view.services() {
        let (labels, stored) = (&service.spec.annotations.labels, view.followed(&service.id));
        // New code would get grants that may have been revoked.
        if stack_of(labels).is_some_and(|stack| view.is_stack_suspended(stack)) {
            continue;
        }
        let Some(follow) = Follow::of_stored(labels) else {
            due.writes.extend(stored.map(|own| {
                let rows = vec![(service.id, own.version, None)];
                vec![Write::SetFollowed { rows, write: None }]
            }));
            continue;
        };
        let own = stored.map(|it| (**it).clone()).unwrap_or_default();
        let follower = Follower { service, own };
        let mut is_ready = false;
        let is_busy = match next(view, &follower, &follow, wall, mint) {
            Next::Write(write) => {
                due.writes.push(vec![*write]);
                true
            }
            Next::Ask(at) if at <= wall => {
                due.questions.push(question(view, service));
                true
            }
            Next::Ask(at) => {
                due.wake = Some(due.wake.map_or(at, |wake| wake.min(at)));
                false
            }
            Next::Wait => true,
            Next::Release => {
                is_ready = true;
                false
            }
        };
        match stack_of(labels) {
            Some(stack) => {
                let (ready, waits) = stacks.entry(stack).or_default();
                ready.extend(is_ready.then_some(follower));
                *waits |= is_busy;
            }
            None if is_ready => {
                let writes = vec![tried(
                    &[&follower],
                    Phase::Updating,
                    with_login(view, follower.service, follower.update(Rollback::No)),
                )];
                due.writes.push(checked(view, &[&follower], writes, mint));
            }
            None => {}
        }
    }
    for (stack, (ready, waits)) in stacks {
        if !waits && !ready.is_empty() {
            due.writes
                .push(release(view, stack, &Vec::from_iter(&ready), mint));
        }
    }
    due
}

fn question(view: &Store, service: &Service) -> Question {
    let running = name_and_digest(&service.spec.task.container.image).1;
    let is_known = |own: &Arc<Followed>| own.known == running || own.tried == running;
    Question {
        is_known: view.followed(&service.id).is_some_and(is_known),
        service: service.id,
        image: service.spec.task.container.image.clone(),
        auth: login_in_secret(view, service).or_else(|| view.registry_auth(&service.id)?.current),
    }
}

/// Returns the login that a service names. It is read each time, so it can be renewed while a stored one expires.
fn login_in_secret(view: &Store, service: &Service) -> Option<RegistryAuth> {
    let labels = &service.spec.annotations.labels;
    let name = places::secret_name(view, &service.spec, labels.get(FOLLOW_SECRET)?);
    let secret = view.payload_by_name(PayloadKind::Secret, &name)?;
    let is_own = stack_of(&secret.spec.annotations.labels) == stack_of(labels);
    RegistryAuth::of_secret(
        secret.spec.data.reveal(),
        &service.spec.task.container.image,
    )
    .filter(|_| is_own)
}

/// Gives an update the login with which its image was found.
fn with_login(view: &Store, service: &Service, write: Write) -> Write {
    match login_in_secret(view, service) {
        None => write,
        auth => Write::WithRegistryAuth {
            write: Box::new(write),
            auth,
            from: AuthFrom::Spec,
        },
    }
}

enum Next {
    Write(Box<Write>),
    Ask(Time),
    Wait,
    Release,
}

impl From<Write> for Next {
    fn from(write: Write) -> Self {
        Self::Write(Box::new(write))
    }
}

fn next(
    view: &Store,
    follower: &Follower<'_>,
    follow: &Follow,
    wall: Time,
    mint: &mut Mint<'_>,
) -> Next {
    let Follower { service, own } = follower;
    let name = name_and_digest(&service.spec.task.container.image).0;
    if own.name != name {
        let first = Followed {
            name: name.to_owned(),
            asked_at: wall,
            is_requested: own.is_requested,
            ..Followed::default()
        };
        return follower.write(None, |own| *own = first).into();
    }
    match own.phase {
        Phase::Idle if own.is_requested => Next::Ask(wall),
        Phase::Idle => {
            // A clock that was set back must not delay the next time.
            let last = own.asked_at.min(wall);
            let retry = (1..=MAX_RETRIES).contains(&own.failures);
            let retry = retry.then(|| last.after(MINUTE << (own.failures - 1)));
            let times = follow.schedule.next_after(last).into_iter().chain(retry);
            Next::Ask(times.min().unwrap_or(Time(u64::MAX)))
        }
        Phase::Due(_) if follow.only_notifies || follower.running() == follower.found() => {
            follower.stop(None).into()
        }
        Phase::Due(since) => prepare(view, follower, since, mint)
            .unwrap_or_else(|why| follower.stop(Some(&why)).into()),
        Phase::Updating => watch(view, follower, wall),
    }
}

/// Waits for other changes of the service, and takes the backups.
fn prepare(
    view: &Store,
    follower: &Follower<'_>,
    mut since: Time,
    mint: &mut Mint<'_>,
) -> Result<Next, String> {
    let service = follower.service;
    if let Some(last) =
        stack_of(&service.spec.annotations.labels).and_then(|it| view.last_release(it))
    {
        match last.head.state {
            State::Paused => return Err("the last release of its stack is paused".into()),
            state if state.is_in_progress() => return Ok(Next::Wait),
            _ => since = since.max(view.by_wall_clock(last.head.since)),
        }
    }
    match service.update_status.as_ref().map(|status| status.state) {
        Some(UpdateState::Paused | UpdateState::RollbackPaused) => {
            return Err("its last update is paused".into());
        }
        Some(state) if state.is_in_progress() && !service.spec.mode.is_job() => {
            return Ok(Next::Wait);
        }
        _ => {}
    }
    let mounted = Mounted::of_service(view, service).into_iter();
    let volumes = mounted.flat_map(|it| {
        it.slots()
            .into_iter()
            .flat_map(move |slot| it.backups(slot))
    });
    for (claim, settings) in volumes {
        check_tag(&follower.own.name)?;
        let (name, own) = (&claim.name, &claim.backups);
        if settings.is_off || own.last.as_ref().is_some_and(|(_, last)| last.at >= since) {
            continue;
        }
        if own.running.is_some() {
            return Ok(Next::Wait);
        }
        if let Some(failure) = own.failure.as_ref().filter(|it| it.at >= since) {
            return Err(format!(
                "the backup of volume {name} has failed: {}",
                failure.reason
            ));
        }
        let repository = backups::repository(view, name, None, None).map_err(|_| {
            format!("volume {name} cannot be backed up first; set the label {BACKUP_TO}, or {BACKUP}=off")
        })?;
        let name = name.clone();
        let write = Write::BackUpVolume { name, repository };
        release::try_out(&mut view.clone(), &write, view.time(), mint)
            .map_err(|error| error.message)?;
        return Ok(write.into());
    }
    Ok(Next::Release)
}

/// Rolls a failed update back, whatever its failure action is: nobody is there to do it.
fn watch(view: &Store, follower: &Follower<'_>, wall: Time) -> Next {
    let service = follower.service;
    let status = service.update_status.as_ref();
    let failed = |why: &str| cut(&format!("the new image was rolled back: {why}"));
    if follower.running() != follower.own.tried || service.spec.mode.is_job() {
        let why = status
            .filter(|it| is_rollback(it))
            .map(|it| failed(&it.message));
        return follower.stop(why.as_deref()).into();
    }
    let written = status.map_or(service.meta.updated_at, |it| it.started_at);
    let is_late = |since: Time| view.by_wall_clock(since).after(DEFAULT_TIMEOUT) <= wall;
    let why = match standing(view, service, written) {
        Standing::Failed(_, why) => why,
        Standing::Waits { why, since, .. } if since.is_some_and(is_late) => why,
        Standing::Waits { .. } | Standing::Up(None) => return Next::Wait,
        Standing::Up(Some(_)) => return follower.stop(None).into(),
    };
    let write = follower.update(Rollback::Previous);
    match release::try_out(&mut view.clone(), &write, view.time(), &mut || [0; 16]) {
        Ok(_) => {
            let end =
                |own: &mut Followed| (own.phase, own.error) = (Phase::Idle, Some(failed(&why)));
            follower.write(Some(write), end).into()
        }
        Err(_) => follower.stop(Some(&why)).into(),
    }
}

const fn is_rollback(status: &UpdateStatus) -> bool {
    matches!(
        status.state,
        UpdateState::RollbackStarted | UpdateState::RollbackCompleted | UpdateState::RollbackPaused
    )
}

/// True if the service has had this digest, and a user or a rollback has replaced it.
fn was_replaced(view: &Store, follower: &Follower<'_>, digest: &str) -> bool {
    let service = follower.service;
    let stack = stack_of(&service.spec.annotations.labels);
    let releases = stack.into_iter().flat_map(|stack| view.releases_of(stack));
    let specs = releases.filter_map(|it| it.parts.get(service.name())?.spec.as_ref());
    let mut images = specs
        .chain(&service.previous_spec)
        .map(|it| &it.task.container.image);
    ![digest, &follower.own.tried].contains(&follower.running())
        && images.any(|image| name_and_digest(image).1 == digest)
}

/// Adds to the write that begins a release that its digests were tried.
fn tried(followers: &[&Follower<'_>], phase: Phase, write: Write) -> Write {
    let rows = followers.iter().map(|follower| {
        follower.row(|own| (own.tried, own.phase) = (follower.found().to_owned(), phase))
    });
    Write::SetFollowed {
        rows: rows.collect(),
        write: Some(Box::new(write)),
    }
}

/// Returns the writes, or else those that record their refusal.
fn checked(
    view: &Store,
    followers: &[&Follower<'_>],
    writes: Vec<Write>,
    mint: &mut Mint<'_>,
) -> Vec<Write> {
    let mut copy = view.clone();
    let updates = followers.iter().map(|it| it.update(Rollback::No));
    let mut all = updates.map(|it| release::try_out(&mut copy, &it, view.time(), mint));
    match all.find_map(Result::err) {
        None => writes,
        Some(error) => Vec::from_iter(
            followers
                .iter()
                .map(|it| it.stop(Some(description(&error.message)))),
        ),
    }
}

/// Returns the writes of a release that has the stack as it is, with the new images.
fn release(
    view: &Store,
    stack: &str,
    followers: &[&Follower<'_>],
    mint: &mut Mint<'_>,
) -> Vec<Write> {
    let services = view.services();
    let services = services.filter(|it| stack_of(&it.spec.annotations.labels) == Some(stack));
    let part = |service: &Arc<Service>| {
        let follower = followers.iter().find(|it| it.service.id == service.id);
        Arc::new(Part {
            name: service.name().to_owned(),
            spec: Some(follower.map_or_else(|| service.spec.clone(), |it| Arc::new(it.new_spec()))),
            auth: question(view, service).auth,
            step: follower.map_or(Step::Unchanged, |_| Step::Waiting),
            before: None,
            is_replaced: false,
        })
    };
    let running = view
        .releases_of(stack)
        .rfind(|it| it.head.state == State::Complete);
    let head = Release {
        stack: stack.to_owned(),
        number: release::next_number(view, stack).unwrap_or_default(),
        id: u128::from_le_bytes(mint()) as u64,
        user: USER.to_owned(),
        commit: running.map(|it| it.head.commit.clone()).unwrap_or_default(),
        timeout: running.map_or(DEFAULT_TIMEOUT, |it| it.head.timeout),
        ..Release::default()
    };
    let mut writes = release::begin(view, &head, &Vec::from_iter(services.map(part)));
    let begin = writes.pop();
    writes.extend(begin.map(|write| tried(followers, Phase::Idle, write)));
    checked(view, followers, writes, mint)
}

/// Returns the write that records the registry's answer; none if the service has changed meanwhile.
pub fn answered(
    view: &Store,
    asked: &Question,
    digest: Result<&str, &str>,
    wall: Time,
) -> Option<Write> {
    let service = view.service(&asked.service)?;
    let follow = Follow::of_stored(&service.spec.annotations.labels)?;
    let own = Followed::clone(view.followed(&service.id)?);
    (own.phase == Phase::Idle && own.name == name_and_digest(&asked.image).0).then_some(())?;
    let follower = Follower { service, own };
    Some(follower.write(None, |own| {
        (own.asked_at, own.is_requested) = (wall, false);
        own.error = digest.err().map(cut);
        let Ok(digest) = digest else {
            // The schedule's next time begins another series of retries.
            own.failures = own.failures % (MAX_RETRIES + 1) + 1;
            return;
        };
        own.failures = 0;
        name_and_digest(&asked.image).1.clone_into(&mut own.known);
        if was_replaced(view, &follower, digest) {
            digest.clone_into(&mut own.tried);
        }
        if follower.found() != digest {
            // Schedules have whole minutes, and an age of whole days must end at one of their times.
            own.found = Some((digest.to_owned(), Time(wall.0 - wall.0 % MINUTE)));
        }
        let is_ripe = new_image(service, own, &follow).is_some_and(|(_, from)| from <= wall);
        let is_held = follow.only_notifies || is_stopped(&service.spec.annotations.labels);
        if is_ripe && !is_held && own.tried != digest {
            own.phase = Phase::Due(wall);
        }
    }))
}
