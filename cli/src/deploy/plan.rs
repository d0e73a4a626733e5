//! The plan of a release as text: its changes, and what becomes of its data.

use wsw_engine_types::release::{Action, Fate, PlannedChange, PlannedData, ReleasePlan};

use crate::{
    compose::convert::Namespace,
    errors::Error,
    format::{table, units},
};

/// Keeps the text of tasks and files from controlling the terminal.
pub(super) fn plain(text: &str) -> String {
    text.replace(char::is_control, " ")
}

/// Lists the changes and the data, one a line.
pub(super) fn describe(stack: &str, plan: &ReleasePlan) -> String {
    let changes = plan.changes.iter().map(|it| change(stack, it));
    let lines = changes.chain(plan.data.iter().map(|it| data(stack, it)));
    table::align(&lines.collect::<String>(), 0, 3)
}

fn change(stack: &str, change: &PlannedChange) -> String {
    let (sign, word) = match change.action {
        Action::Create => ('+', "new"),
        Action::Update => ('~', "changed"),
        Action::Remove => ('-', "removed"),
        _ => (' ', "unchanged"),
    };
    let kind = Some(&change.kind)
        .filter(|it| *it != "service")
        .map(|it| format!("{it} "));
    let details = Some(change.details.join(", ")).filter(|it| !it.is_empty());
    let name = Namespace(stack).descope(&change.name);
    format!(
        "{sign} {}{name}\t{}\n",
        kind.unwrap_or_default(),
        plain(details.as_deref().unwrap_or(word))
    )
}

fn data(stack: &str, data: &PlannedData) -> String {
    let (sign, fate) = match &data.fate {
        Fate::Kept => (' ', "kept"),
        Fate::New => ('!', "STARTS EMPTY"),
        Fate::Left => ('-', "left behind"),
        Fate::PerNode => (' ', "one on each node"),
        Fate::Shared => (' ', "on a server or device"),
        Fate::Other(text) => (' ', text.as_str()),
    };
    let node = Some(&data.node).filter(|it| !it.is_empty());
    let node = node.map(|it| format!(" on {it}")).unwrap_or_default();
    let size = data
        .size
        .map(|it| format!(", {}", units::human_size(it as f64)));
    let text = plain(&format!("{fate}{node}{}", size.unwrap_or_default()));
    format!("{sign} {}\t{text}\n", name(stack, data))
}

fn name(stack: &str, data: &PlannedData) -> String {
    plain(&format!(
        "{} {}",
        data.kind,
        Namespace(stack).descope(&data.name)
    ))
}

/// Returns the warning of a stack that runs already and gets empty data or leaves some behind, as after
/// a mistyped name.
pub(super) fn data_warning(stack: &str, plan: &ReleasePlan) -> Option<String> {
    let with = |fate: Fate| {
        let all = plan.data.iter().filter(|it| it.fate == fate);
        all.map(|it| name(stack, it)).collect::<Vec<_>>().join(", ")
    };
    let (new, left) = (with(Fate::New), with(Fate::Left));
    let runs = (plan.changes.iter()).any(|it| it.kind == "service" && it.action != Action::Create);
    let parts = [("starts empty", new), ("left behind with its files", left)];
    let parts = parts.iter().filter(|(_, names)| runs && !names.is_empty());
    let parts: Vec<String> = parts
        .map(|(fate, names)| format!("{fate}: {names}"))
        .chain(plan.doubts.iter().map(|it| plain(it)))
        .collect();
    (plan.number > 0 && !parts.is_empty()).then(|| parts.join("; "))
}

/// Refuses a plan that leaves data behind or is doubtful, as after a mistyped name. `force` is the command that means it.
pub(super) fn check_data(stack: &str, plan: &ReleasePlan, force: &str) -> Result<(), Error> {
    let leaves = plan.data.iter().any(|it| it.fate == Fate::Left) || !plan.doubts.is_empty();
    match data_warning(stack, plan).filter(|_| leaves) {
        Some(warning) => Err(Error::Plain(format!(
            "{warning}. If that is meant, run {force}"
        ))),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_data_stands_out() {
        let volume = |name: &str, fate: &str, node: &str, size| PlannedData {
            kind: "volume".into(),
            name: format!("shop_{name}"),
            fate: fate.into(),
            node: node.into(),
            size,
            ..PlannedData::default()
        };
        let mut plan = ReleasePlan {
            number: 2,
            changes: vec![PlannedChange {
                kind: "service".into(),
                name: "shop_db".into(),
                action: Action::Update,
                details: vec!["volumes".into(), "restarts with a pause".into()],
            }],
            data: vec![
                volume("files", "kept", "n1", Some(2_000)),
                volume("row", "new", "", None),
                volume("rows", "left", "n2", Some(41_000_000)),
            ],
            ..ReleasePlan::default()
        };
        let shown = "\
~ db             volumes, restarts with a pause
  volume files   kept on n1, 2kB
! volume row     STARTS EMPTY
- volume rows    left behind on n2, 41MB
";
        assert_eq!(describe("shop", &plan), shown);
        let warning = "starts empty: volume row; left behind with its files: volume rows";
        assert_eq!(data_warning("shop", &plan).as_deref(), Some(warning));
        plan.changes[0].action = Action::Create;
        assert_eq!(data_warning("shop", &plan), None);
    }
}
