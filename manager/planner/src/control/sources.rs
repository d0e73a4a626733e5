//! Writes to sources: those of users, and the leader's reports.
//!
//! Invariant: an attempt that has begun a release has that as its outcome, however it ends.

use super::{Decision, access, release};
use crate::refusal::out_of_sequence;
use crate::{Mint, Store};
use std::collections::BTreeMap;
use std::sync::Arc;
use wsw_api::access::{Role, User, command, stack_of};
use wsw_api::entry::{Change, Outcome as Answer};
use wsw_api::error::{Error, Result};
use wsw_api::feature::Feature;
use wsw_api::id::{SourceId, UserId};
use wsw_api::payload::{Payload, PayloadData, PayloadKind};
use wsw_api::release::{Release, State};
use wsw_api::source::{
    Attempt, MAX_VARIABLE_BYTES, Outcome, Request, Settings, Source, SourceWrite,
};
use wsw_api::time::{SECOND, Time};
use wsw_api::volume::cut;

/// Sources of a swarm. The leader asks each repository, and every gateway knows all webhooks.
const MAX_SOURCES: usize = 1_000;
/// Size of the settings of one source.
const MAX_SETTINGS_BYTES: usize = 64 << 10;

pub(super) fn handle(
    view: &Store,
    stack: &str,
    write: &SourceWrite,
    now: Time,
    mint: &mut Mint<'_>,
) -> Result<Decision> {
    view.require(Feature::Delivery)?;
    let mut source = match (view.source(stack), write) {
        (None, SourceWrite::Add(settings)) => return add(view, stack, settings, mint),
        (None, _) => return Err(Error::not_found(format!("stack {stack} has no source"))),
        (Some(source), _) => (**source).clone(),
    };
    // The history forgets a release, and how it has ended.
    source.baseline = view.baseline(&source);
    let is_current = |version: &u64| (*version == source.version).then_some(());
    match write {
        SourceWrite::Add(_) => {
            return Err(Error::conflict(format!(
                "stack {stack} has a source; change it with wsw source update"
            )));
        }
        SourceWrite::Remove => return Ok(set(stack, None)),
        SourceWrite::Update(settings) => {
            check(view, stack, settings)?;
            if settings.address == source.settings.address {
                check_not_rolled_back(view, &source)?;
            }
            end(
                view,
                &mut source,
                Outcome::Postponed("the source was changed".into()),
            );
            source.settings = settings.clone();
            (source.request, source.error) = (Some(Request::Again), None);
        }
        SourceWrite::Sync(_) if source.is_paused => {
            return Err(Error::conflict(format!(
                "the source of {stack} is paused; run wsw source resume {stack}"
            )));
        }
        SourceWrite::Sync(request) => {
            end(
                view,
                &mut source,
                Outcome::Postponed("the attempt was begun again".into()),
            );
            (source.request, source.error) = (Some(*request), None);
        }
        SourceWrite::SetVariables(changes) => {
            view.require(Feature::SourceVariables)?;
            check_not_rolled_back(view, &source)?;
            set_variables(&mut source, changes)?;
            end(
                view,
                &mut source,
                Outcome::Postponed("a variable was changed".into()),
            );
            (source.request, source.error) = (Some(Request::Again), None);
        }
        SourceWrite::SetPaused(is_paused) => {
            if *is_paused {
                end(
                    view,
                    &mut source,
                    Outcome::Postponed("the source was paused".into()),
                );
            }
            source.is_paused = *is_paused;
        }
        SourceWrite::Begin { version, commit } => {
            is_current(version).ok_or_else(out_of_sequence)?;
            begin(view, &mut source, commit, now, mint)?;
        }
        // These two leave the version as it is, because they cancel nothing.
        SourceWrite::Asked {
            version,
            error,
            known_hosts,
        } => {
            is_current(version).ok_or_else(out_of_sequence)?;
            source.error = error.as_deref().map(cut);
            if source.settings.known_hosts.is_empty() && known_hosts.len() < MAX_SETTINGS_BYTES {
                source.settings.known_hosts.clone_from(known_hosts);
            }
            return Ok(set(stack, Some(source)));
        }
        SourceWrite::End { user, outcome } => {
            if source.running().is_some_and(|it| it.user.id == *user) {
                end(view, &mut source, outcome.clone());
            }
            return Ok(set(stack, Some(source)));
        }
    }
    source.version += 1;
    Ok(set(stack, Some(source)))
}

/// Refuses a change that would redeploy a commit that a user has rolled back or cancelled.
fn check_not_rolled_back(view: &Store, source: &Source) -> Result<()> {
    let stack = &source.stack;
    let Some(attempt) = source.attempt.as_ref().filter(|_| !source.is_paused) else {
        return Ok(());
    };
    let heads = || view.releases_of(stack).map(|it| &it.head);
    let rollback = heads().rfind(|head| {
        head.number >= attempt.first_release
            && head.restores.is_some()
            && matches!(head.state, State::Deploying | State::Complete)
    });
    let own = view.release_of(source).map(|it| &it.head);
    let is_cancelled = own.is_some_and(|it| it.is_cancelled());
    let running = view.running_release(stack).map(|it| &it.head);

    // A rollback that only took a variable back has the same commit, and blocks nothing.
    let is_other = |commit: &str| commit.is_empty() || !attempt.commit.starts_with(commit);
    let chosen = rollback.or(running.filter(|_| is_cancelled));
    if !chosen.is_some_and(|it| is_other(&it.commit)) {
        return Ok(());
    }
    Err(Error::conflict(format!(
        "stack {stack} was rolled back, and this would deploy its current commit again; push a commit that mends it first, or run wsw source pause {stack}, make the change, and resume the source when the commit may run"
    )))
}

fn set_variables(
    source: &mut Source,
    changes: &BTreeMap<String, Option<PayloadData>>,
) -> Result<()> {
    for (name, value) in changes {
        let is_valid = |it: char| it.is_ascii_alphanumeric() || "_.-".contains(it);
        if name.is_empty() || !name.chars().all(is_valid) {
            return Err(Error::invalid(
                "the name of a variable has only letters, digits and _.-",
            ));
        }
        match value {
            Some(value) if value.reveal().contains(&0) => {
                return Err(Error::invalid(format!(
                    "variable {name}: it has a zero byte"
                )));
            }
            Some(value) => drop(source.variables.insert(name.clone(), value.clone())),
            None if source.variables.remove(name).is_some() => {}
            None => {
                return Err(Error::not_found(format!(
                    "variable {name} was not set with wsw source env"
                )));
            }
        }
    }
    let sizes = source
        .variables
        .iter()
        .map(|(name, value)| name.len() + value.reveal().len());
    match sizes.sum::<usize>() > MAX_VARIABLE_BYTES {
        true => Err(Error::invalid(format!(
            "the variables have at most {MAX_VARIABLE_BYTES} bytes; put large ones into --env-secret"
        ))),
        false => Ok(()),
    }
}

/// Gives a source the variables of the release that its stack goes back to. A value that no release has deployed yet stays.
pub(super) fn restore_variables(view: &Store, from: &Release, to: &Release) -> Option<Change> {
    let source = view.source(&to.stack)?;
    let mut restored = (**source).clone();
    let names = from.variables.keys().chain(to.variables.keys());
    for name in names.filter(|it| source.variables.get(*it) == from.variables.get(*it)) {
        match to.variables.get(name) {
            Some(value) => restored.variables.insert(name.clone(), value.clone()),
            None => restored.variables.remove(name),
        };
    }
    (restored != **source)
        .then(|| Change::SetSource(source.stack.clone(), Some(Arc::new(restored))))
}

/// Pauses a source for a restore, or resumes it.
pub(super) fn pause_source(view: &Store, source: &Source, is_paused: bool) -> Change {
    let mut new = Source {
        is_paused,
        version: source.version + 1,
        baseline: view.baseline(source),
        ..source.clone()
    };
    end(
        view,
        &mut new,
        Outcome::Postponed("the swarm was restored".into()),
    );
    Change::SetSource(source.stack.clone(), Some(Arc::new(new)))
}

fn set(stack: &str, source: Option<Source>) -> Decision {
    Decision {
        guards: Vec::new(),
        changes: vec![Change::SetSource(stack.to_owned(), source.map(Arc::new))],
        outcome: Answer::Done,
    }
}

/// A new stack gets an empty record of grants, which is what limits its project.
fn add(view: &Store, stack: &str, settings: &Settings, mint: &mut Mint<'_>) -> Result<Decision> {
    if view.sources().len() >= MAX_SOURCES {
        return Err(Error::conflict(format!(
            "a swarm has at most {MAX_SOURCES} sources"
        )));
    }
    if stack.contains(|it: char| it.is_ascii_uppercase()) {
        return Err(Error::invalid(
            "stack: the name of a project has no capital letters",
        ));
    }
    let has_grants = view.grants().contains_key(stack);
    if !has_grants && view.stacks().contains(stack) {
        return Err(Error::invalid(format!(
            "stack {stack} is for administrators only until it has grants, even none: {} --current",
            command(stack, [])
        )));
    }
    let source = Source {
        id: SourceId::from_bytes(mint()),
        stack: stack.to_owned(),
        settings: settings.clone(),
        ..Source::default()
    };
    let mut decision = set(stack, Some(source));
    if !has_grants {
        let granted = access::change_grants(view, stack, &[], &[])?;
        decision.changes.extend(granted.changes);
    }
    check(view, stack, settings).map(|()| decision)
}

fn check(view: &Store, stack: &str, settings: &Settings) -> Result<()> {
    if crate::encoding::size(settings) > MAX_SETTINGS_BYTES {
        return Err(Error::invalid(format!(
            "the settings of a source have at most {MAX_SETTINGS_BYTES} bytes"
        )));
    }
    if !settings.login_for.is_empty() {
        view.require(Feature::BoundCredentials)?;
    }
    if settings.interval < SECOND {
        return Err(Error::invalid("--interval: use at least 1s"));
    }
    if settings.max_size == 0 {
        return Err(Error::invalid("--max-size: use a size such as 2g"));
    }
    for (flag, name) in settings.secrets() {
        let found = secret_of_source(view, stack, name);
        found.map_err(|why| Error::invalid(format!("{flag}: {why}")))?;
    }
    Ok(())
}

/// Refuses the removal of a source's secret.
pub(super) fn check_unused(view: &Store, payload: &Payload) -> Result<()> {
    let (name, is_secret) = (payload.name(), payload.kind == PayloadKind::Secret);
    let mut sources = view.sources().filter(|_| is_secret);
    match sources.find(|it| it.settings.secrets().any(|(_, own)| own == name)) {
        Some(source) => Err(Error::invalid(format!(
            "secret '{name}' is in use by the source of stack {}",
            source.stack
        ))),
        None => Ok(()),
    }
}

/// Returns the content of a secret for a source. Another stack's users must not choose what it deploys.
pub fn secret_of_source<'a>(view: &'a Store, stack: &str, name: &str) -> Result<&'a [u8], String> {
    let secret = view.payload_by_name(PayloadKind::Secret, name);
    let secret = secret.ok_or_else(|| format!("secret {name} not found"))?;
    match stack_of(&secret.spec.annotations.labels) {
        Some(other) if other != stack => Err(format!("secret {name} belongs to another stack")),
        _ => Ok(secret.spec.data.reveal()),
    }
}

fn begin(
    view: &Store,
    source: &mut Source,
    commit: &str,
    now: Time,
    mint: &mut Mint<'_>,
) -> Result<()> {
    let first_release = release::next_number(view, &source.stack)?;
    let at = view.by_wall_clock(now);
    let user = User {
        id: UserId::from_bytes(mint()),
        name: format!("{}{}", User::SOURCE, source.stack),
        role: Role::Deploy,
        stacks: [source.stack.clone()].into(),
        created_at: at,
        ..User::default()
    };
    let was_forced = |last: &Attempt| last.is_forced && last.commit == commit;
    let is_forced = match source.request.take() {
        Some(request) => request == Request::Forced,
        None => source.attempt.as_ref().is_some_and(was_forced),
    };
    source.error = None;
    source.attempt = Some(Attempt {
        commit: commit.to_owned(),
        at,
        user: Arc::new(user),
        first_release,
        is_forced,
        outcome: None,
    });
    Ok(())
}

fn end(view: &Store, source: &mut Source, outcome: Outcome) {
    let released = view.release_of(source).map(|it| it.head.number);
    let Some(attempt) = source.attempt.as_mut().filter(|it| it.outcome.is_none()) else {
        return;
    };
    attempt.outcome = Some(match (released, outcome) {
        (Some(number), _) => Outcome::Released(number),
        (None, Outcome::Failed(why)) => Outcome::Failed(cut(&why)),
        (None, Outcome::Postponed(why)) => Outcome::Postponed(cut(&why)),
        (None, _) => {
            let mut all = view.releases_of(&source.stack).map(|it| &it.head);
            let last = all.rfind(|head| head.state == State::Complete);
            source.baseline = last.map_or(0, |head| head.number);
            Outcome::Unchanged
        }
    });
}
