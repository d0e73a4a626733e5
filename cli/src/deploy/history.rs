//! `stack history` and `stack rollback`.

use http::Method;
use wsw_engine_types::release::{
    Reach, ReleaseRequest, ReleaseState, ReleaseSummary, ServiceState,
};
use wsw_engine_types::source::{SourceState, SourceSummary};

use super::{plan, release};
use crate::{
    Session,
    args::{
        Arity, Command, Flag, Matches,
        common::{FORMAT, go},
        values,
    },
    client::escape,
    compose::convert::Namespace,
    errors::Error,
    format::{table, time, units},
    output,
    template::Val,
};

const PRUNE: Flag = Flag::boolean(
    "prune",
    "First remove all releases but the last one, which frees their images and secrets",
);

const FORCE: Flag = Flag::boolean(
    "force",
    "Also return a service to a volume or path that it had earlier",
);

pub const HISTORY: Command = Command::leaf(
    "history",
    "[OPTIONS] STACK",
    "List the releases of a stack",
    Arity::Exact(1),
    go!(history),
)
.flags(&[&[FORMAT, PRUNE]]);

pub const ROLLBACK: Command = Command::leaf(
    "rollback",
    "[OPTIONS] STACK [RELEASE]",
    "Return a stack to an earlier release, or cancel the one in progress",
    Arity::Between(1, 2),
    go!(rollback),
)
.flags(&[&[super::DRY_RUN, FORCE, super::TIMEOUT]]);

const COLUMNS: table::Columns = table::Columns {
    default: "{{.Number}}\t{{.State}}\t{{.CreatedSince}}\t{{.User}}\t{{.Commit}}\t{{.Changed}}\t{{.Note}}",
    titles: &[
        ("Number", "RELEASE"),
        ("State", "STATE"),
        ("CreatedAt", "CREATED AT"),
        ("CreatedSince", "CREATED"),
        ("User", "USER"),
        ("Commit", "COMMIT"),
        ("Changed", "CHANGED"),
        ("Note", "NOTE"),
    ],
    raw: "release: {{.Number}}\nstate: {{.State}}\n",
};
/// More changed services are counted, not named.
const MOST_NAMES: usize = 6;

async fn releases(session: &Session, stack: &str) -> Result<Vec<ReleaseSummary>, Error> {
    let all: Vec<ReleaseSummary> = session.client.get(&release::path(stack), &[]).await?;
    if all.is_empty() {
        return Err(Error::Plain(format!(
            "stack {stack} has no releases; wsw deploy makes them"
        )));
    }
    Ok(all)
}

fn row(stack: &str, release: &ReleaseSummary) -> Val {
    let name = |service| Namespace(stack).descope(service);
    let changed = release
        .services
        .iter()
        .filter(|it| it.state != ServiceState::Unchanged);
    let changed = match changed.map(|it| name(&it.name)).collect::<Vec<_>>() {
        names if names.len() > MOST_NAMES => format!("{} services", names.len()),
        names => names.join(", "),
    };
    let note = match (name(&release.failed_service), release.restores) {
        ("", 1..) if release.error.is_empty() && release.reach.is_none() => {
            format!("restores release {}", release.restores)
        }
        ("", _) if release.error.is_empty() => release.remark.clone(),
        ("", _) => release.error.clone(),
        (service, _) => format!("{service}: {}", release.error),
    };
    let state = (release.reach.as_ref()).map_or(release.state.as_str(), |it| it.as_str());
    let age = units::human_duration(time::since(&release.created_at));
    let fields = [
        ("Changed", changed),
        ("Commit", release.commit.clone()),
        ("CreatedAt", release.created_at.clone()),
        ("CreatedSince", format!("{age} ago")),
        ("Note", note),
        ("Number", release.number.to_string()),
        ("State", state.to_owned()),
        ("User", release.user.clone()),
    ];
    Val::row(
        "release",
        fields.map(|(name, text)| (name, Val::from(plan::plain(&text)))),
    )
}

async fn history(session: Session, matches: Matches) -> Result<(), Error> {
    let stack = &matches.args[0];
    if matches.on("prune") {
        session.client.delete(&release::path(stack), &[]).await?;
    }
    let rows: Vec<Val> = releases(&session, stack)
        .await?
        .iter()
        .map(|it| row(stack, it))
        .collect();
    let format = table::choose(matches.text("format"), false, &COLUMNS);
    output::print(&table::render(&format, &COLUMNS, &rows)?)
}

async fn rollback(session: Session, matches: Matches) -> Result<(), Error> {
    let stack = &matches.args[0];
    // A source that begins its release between both requests is seen in one of them.
    let source = check_source(&session, stack).await;
    let all = releases(&session, stack).await?;
    let number = match (matches.args.get(1), all.last()) {
        (Some(given), _) => values::parse_decimal(given)
            .map_err(|_| Error::Plain(format!("{given:?} is not the number of a release")))?,
        (None, Some(last)) if last.state == ReleaseState::Deploying => {
            return cancel(&session, stack, last.number, &matches).await;
        }
        (None, _) => {
            source?;
            previous(&all).ok_or_else(|| {
                Error::Plain(format!(
                    "stack {stack} has no earlier release that completed"
                ))
            })?
        }
    };
    if let Some(target) = all.iter().find(|it| it.number == number) {
        output::line(&format!("Going back to {}", describe(target)))?;
    }
    let later = all
        .iter()
        .filter(|it| it.number > number)
        .flat_map(|it| &it.services);
    let jobs: std::collections::BTreeSet<_> = later
        .filter(|it| it.job)
        .map(|it| Namespace(stack).descope(&it.name))
        .collect();
    release::warn(&jobs.into_iter().map(release::job_stays).collect::<Vec<_>>());
    let request = ReleaseRequest {
        restores: Some(number),
        ..ReleaseRequest::default()
    };
    let restored = super::translate::Stack {
        request,
        ..Default::default()
    };
    let review = match matches.on("force") {
        true => release::Review::None,
        false => release::Review::Rollback,
    };
    release::run(&session, stack, restored, &matches, review).await
}

/// Refuses to choose the previous release while the stack's source is about to make another one. That is probably
/// the change which the user wants to take back, and it would undo the rollback.
async fn check_source(session: &Session, stack: &str) -> Result<(), Error> {
    let path = format!("/wsw/stacks/{}/source", escape(stack));
    let source: SourceSummary = match session.client.get(&path, &[]).await {
        Err(error) if error.is_not_found() => return Ok(()),
        source => source?,
    };
    match source.state {
        SourceState::Waiting | SourceState::Building => Err(Error::Plain(format!(
            "the source of {stack} is about to deploy a change; wait until its release has begun, or run wsw source pause {stack} first"
        ))),
        _ => Ok(()),
    }
}

/// Names a release with its age, author and commit.
fn describe(release: &ReleaseSummary) -> String {
    let age = units::human_duration(time::since(&release.created_at)).to_lowercase();
    let origin = [("by", &release.user), ("commit", &release.commit)];
    let origin = origin.iter().filter(|it| !it.1.is_empty());
    let origin: String = origin
        .map(|(word, value)| format!(", {word} {value}"))
        .collect();
    plan::plain(&format!("release {} ({age} ago{origin})", release.number))
}

/// Returns the last release that has failed nowhere before the one that runs; after a pause, the last that completed.
fn previous(all: &[ReleaseSummary]) -> Option<u64> {
    let mut effective = all
        .iter()
        .rev()
        .filter(|it| matches!(it.state, ReleaseState::Complete | ReleaseState::Paused));
    let current = effective.next()?;
    // A second rollback goes further back, and undoes neither the first nor an earlier one.
    let model = |it: &ReleaseSummary| match it.restores {
        0 => it.repeats_previous.then_some(it.previous),
        restored => Some(restored),
    };
    let earlier = |number: &u64| model(all.iter().find(|it| it.number == *number)?);
    let origins = std::iter::successors(model(current), earlier).take(all.len());
    let origin = (origins.last()).filter(|_| current.state == ReleaseState::Complete);
    let is_earlier = |it: &&ReleaseSummary| {
        it.state == ReleaseState::Complete
            && it.reach != Some(Reach::TurnedBack)
            && it.number < origin.unwrap_or(current.number)
    };
    effective.find(is_earlier).map(|it| it.number)
}

async fn cancel(
    session: &Session,
    stack: &str,
    number: u64,
    matches: &Matches,
) -> Result<(), Error> {
    if matches.on("dry-run") {
        return output::line(&format!("Release {number} of {stack} would be cancelled."));
    }
    let path = format!("/wsw/stacks/{}/cancel", escape(stack));
    session
        .client
        .stream(Method::POST, &path, &[], None)
        .await?;
    let (release, logs) = release::follow(session, stack, number).await?;
    let outcome = release::failure(stack, &release, &logs);
    match release.state {
        ReleaseState::RolledBack => output::line(&outcome),
        _ => Err(Error::Plain(outcome)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rollback_never_returns_to_what_was_rolled_back() {
        // Each number is the release that one restores.
        for (history, wanted) in [
            (&[0, 0, 0][..], Some(2)),
            (&[0, 0, 0, 2], Some(1)),
            (&[0, 0, 1, 0], Some(3)),
            (&[0, 0, 1, 0, 3], None),
            (&[0, 0, 0, 2, 0, 4], Some(1)),
        ] {
            let release = |(number, restores): (u64, &u64)| ReleaseSummary {
                number,
                restores: *restores,
                state: ReleaseState::Complete,
                ..ReleaseSummary::default()
            };
            let all = Vec::from_iter((1..).zip(history).map(release));
            assert_eq!(previous(&all), wanted, "{history:?}");
        }
    }
}
