//! `wsw alert`: the swarm's problems, and the messages about them.

use crate::{
    Session,
    args::{Arity, Command, Flag, Matches, common::go},
    errors::Error,
    format::{table, text::harmless, time},
    output,
    template::Val,
};
use wsw_engine_types::diagnosis::{ListedProblem, ProblemList};
use wsw_engine_types::human_duration;

const LS: &[Flag] = &[Flag::string(
    "format",
    "Format output using a Go template, or \"json\"",
)];
const MUTE: &[Flag] = &[Flag::duration("for", "Length of the mute; 0 ends it").default("1h0m0s")];
const HOUR: i64 = 3_600_000_000_000;

pub const ALERT: &[Command] = &[
    Command::leaf(
        "ls",
        "[OPTIONS]",
        "List problems, and who was told of them",
        Arity::Exact(0),
        go!(ls),
    )
    .flags(&[LS]),
    Command::leaf(
        "mute",
        "[OPTIONS] [NAME]",
        "Hold back the messages about a service, stack, node, volume or host, or all",
        Arity::AtMost(1),
        go!(mute),
    )
    .flags(&[MUTE]),
    Command::leaf(
        "test",
        "[RECEIVER...]",
        "Send a test message to receivers, or to all",
        Arity::AtLeast(0),
        go!(test),
    ),
];

const COLUMNS: table::Columns = table::Columns {
    default: "{{.Object}}\t{{.Name}}\t{{.Problem}}\t{{.Since}}\t{{.Messages}}\t{{.Reason}}",
    titles: &[
        ("Object", "OBJECT"),
        ("Name", "NAME"),
        ("Problem", "PROBLEM"),
        ("Since", "SINCE"),
        ("Messages", "MESSAGES"),
        ("Reason", "REASON"),
        ("Fix", "FIX"),
    ],
    raw: "name: {{.Name}}\nproblem: {{.Problem}}\n",
};

pub async fn problems(session: &Session) -> Result<ProblemList, Error> {
    session.client.get("/wsw/problems", &[]).await
}

/// Describes a problem and its fix in two lines.
pub fn explain(problem: &ListedProblem) -> String {
    let ListedProblem {
        summary,
        reason,
        advice,
        fix,
        ..
    } = problem;
    let [what, how] =
        [format!("{summary}: {reason}"), format!("{advice}: {fix}")].map(|it| harmless(&it));
    format!("Problem: {what}\n    Fix: {how}")
}

fn row(problem: &ListedProblem) -> Val {
    let since = match problem.since.as_str() {
        "" => String::new(),
        since => format!("{} ago", human_duration(time::since(since))),
    };
    let (kind, reason) = match problem.kind.as_str() {
        "" => ("none now", &problem.summary),
        kind => (kind, &problem.reason),
    };
    let fields = [
        ("Fix", problem.fix.as_str()),
        ("Messages", &problem.messages),
        ("Name", &problem.name),
        ("Object", &problem.object),
        ("Problem", kind),
        ("Reason", reason),
        ("Since", &since),
    ];
    let text = |text: &str| Val::from(harmless(text).replace(char::is_control, " "));
    Val::row("alert", fields.map(|(name, it)| (name, text(it))))
}

async fn ls(session: Session, matches: Matches) -> Result<(), Error> {
    let list = problems(&session).await?;
    let rows: Vec<Val> = list.problems.iter().chain(&list.ending).map(row).collect();
    let format = table::choose(matches.text("format"), false, &COLUMNS);
    output::print(&table::render(&format, &COLUMNS, &rows)?)?;
    if list.more > 0 {
        output::warn(&format!("There are {} more problems.", list.more));
    }
    for mute in &list.mutes {
        let name = if mute.name.is_empty() {
            "Everything"
        } else {
            &mute.name
        };
        output::warn(&format!(
            "{} is muted until {}.",
            harmless(name),
            mute.until
        ));
    }
    Ok(())
}

async fn mute(session: Session, matches: Matches) -> Result<(), Error> {
    let name = matches.args.first().cloned().unwrap_or_default();
    let period = matches.nanos("for").unwrap_or(HOUR);
    let query = [("name", name.clone()), ("for", period.to_string())];
    session
        .client
        .post("/wsw/alerts/mute", &query, None)
        .await?;
    let name = if name.is_empty() { "Everything" } else { &name };
    let mutes = problems(&session).await?.mutes;
    output::line(&match mutes.iter().find(|it| it.name == query[0].1) {
        Some(mute) => format!("{name} is muted until {}.", mute.until),
        None => format!("The mute of {name} has ended."),
    })
}

async fn test(session: Session, matches: Matches) -> Result<(), Error> {
    let names = match matches.args.is_empty() {
        true => problems(&session).await?.receivers,
        false => matches.args.clone(),
    };
    if names.is_empty() {
        return Err(Error::plain(
            "There is no receiver. Name one in the config wsw-alerts.",
        ));
    }
    let mut errors = Vec::new();
    for name in names {
        let query = [("receiver", name.clone())];
        match session.client.post("/wsw/alerts/test", &query, None).await {
            Ok(status) => {
                output::line(&format!("{name}: {}", status.as_str().unwrap_or_default()))?
            }
            Err(error) => errors.push(error),
        }
    }
    Error::join(errors)
}
