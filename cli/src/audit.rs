//! `wsw audit`: who did what, from the logs of all managers.

use crate::{
    Session,
    args::{
        Arity, Command, Flag, Matches,
        common::{FORMAT, go},
        moment,
    },
    errors::Error,
    format::table,
    output,
    stream::Reader,
    template::Val,
};
use http::Method;
use serde_json::Value;
use std::collections::BTreeMap;
use wsw_engine_types::{Decode, access::AuditRecord};

const FLAGS: &[Flag] = &[
    Flag::boolean("follow", "Also print new lines, as they are written").short('f'),
    FORMAT,
    Flag::string("since", "Begin at this time, or this long ago, such as 7d"),
    Flag::string("stack", "Show only the actions in this stack"),
    Flag::string("until", "End at this time, or this long ago"),
    Flag::string("user", "Show only the actions of this user"),
];

pub const AUDIT: Command = Command::leaf(
    "audit",
    "[OPTIONS]",
    "Show who changed what, and what was refused",
    Arity::None,
    go!(run),
)
.flags(&[FLAGS])
.needs(wsw_api::worker_only::Part::Manager);

const COLUMNS: table::Columns = table::Columns {
    default: "{{.Time}}\t{{.User}}\t{{.Action}}\t{{.Object}}\t{{.Stack}}\t{{.Outcome}}",
    titles: &[
        ("Action", "ACTION"),
        ("Address", "ADDRESS"),
        ("ID", "ID"),
        ("Node", "NODE"),
        ("Object", "OBJECT"),
        ("Outcome", "OUTCOME"),
        ("Reason", "REASON"),
        ("Stack", "STACK"),
        ("Subject", "SUBJECT"),
        ("Time", "TIME"),
        ("User", "USER"),
    ],
    raw: "",
};

fn row(record: &AuditRecord) -> Val {
    let fields = [
        ("Action", &record.action),
        ("Address", &record.address),
        ("ID", &record.id),
        ("Node", &record.node),
        ("Object", &record.object),
        ("Outcome", &record.outcome),
        ("Reason", &record.reason),
        ("Stack", &record.stack),
        ("Subject", &record.subject),
        ("Time", &record.time),
        ("User", &record.user),
    ];
    Val::row("audit", fields.map(|(key, it)| (key, table::printable(it))))
}

/// Joins the line before each action and the one with its outcome, and sorts them by their beginning.
fn merge(lines: Vec<AuditRecord>) -> Vec<AuditRecord> {
    let mut actions = BTreeMap::<String, AuditRecord>::new();
    for line in lines {
        let action = actions
            .entry(line.id.clone())
            .or_insert_with(|| line.clone());
        let time = action.time.clone().min(line.time.clone());
        if line.outcome != AuditRecord::STARTED {
            *action = line;
        }
        action.time = time;
    }
    let mut actions: Vec<_> = actions.into_values().collect();
    actions.sort_by(|a, b| a.time.cmp(&b.time));
    actions
}

async fn run(session: Session, matches: Matches) -> Result<(), Error> {
    let follows = matches.on("follow");
    let mut query = vec![("follow", follows.to_string())];
    for flag in ["stack", "user"] {
        query.extend(matches.text(flag).map(|name| (flag, name.to_owned())));
    }
    for flag in ["since", "until"] {
        let time = matches.text(flag).map(moment::timestamp_with_days);
        let time = time.transpose();
        let time = time.map_err(|why| Error::Plain(format!("--{flag}: {why}")))?;
        query.extend(time.map(|time| (flag, time)));
    }
    let format = table::choose(matches.text("format"), false, &COLUMNS);
    let answer = session
        .client
        .stream(Method::GET, "/wsw/audit", &query, None);
    let mut reader = Reader::new(answer.await?.into_body());
    let (mut lines, mut is_complete) = (Vec::new(), true);
    while let Some(line) = reader.json::<Value>().await? {
        if let Some(warning) = line["warning"].as_str() {
            output::warn(&format!("WARNING: {warning}"));
            is_complete = false;
        } else if follows {
            // Lines that come one by one cannot be aligned.
            let format = format.trim_start_matches("table");
            let row = row(&AuditRecord::decode(line));
            output::print(&table::render(format, &COLUMNS, &[row])?)?;
        } else {
            lines.push(AuditRecord::decode(line));
        }
    }
    if !follows {
        let rows: Vec<Val> = merge(lines).iter().map(row).collect();
        output::print(&table::render(&format, &COLUMNS, &rows)?)?;
    }
    let incomplete = || Error::plain("the audit log is incomplete");
    is_complete.then_some(()).ok_or_else(incomplete)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_action_has_its_first_time_and_its_outcome() {
        let line = |id: &str, time: &str, outcome: &str| AuditRecord {
            id: id.into(),
            time: time.into(),
            outcome: outcome.into(),
            ..AuditRecord::default()
        };
        let lines = vec![
            line("b", "4", "refused"),
            line("b", "1", "started"),
            line("a", "2", "started"),
            line("c", "3", "started"),
            line("a", "5", "done"),
        ];
        let merged = [
            line("b", "1", "refused"),
            line("a", "2", "done"),
            line("c", "3", "started"),
        ];
        assert_eq!(merge(lines), merged);
    }
}
