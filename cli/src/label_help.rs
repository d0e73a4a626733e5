//! The help about labels, from their table: `wsw help labels`, and what the manual's page shares with it.

use crate::wrap::wrap;
use wsw_api::labels::{ALL, Group, Label};

/// Columns of the terminal's text, and those of a name.
const WIDTH: usize = 110;
const NAME_WIDTH: usize = 28;

pub(crate) const INTRODUCTION: &str = "\
Labels hold the settings that Docker's API has no field for. Their values have the syntax of Docker's \
flags: a duration is `90s`, `1m30s` or `1.5h`, a size is `256m` or `1.5g`, and a boolean is `true` or `false`. \
On a container it can also be `1` or `0`. An unknown label that begins with `wsw.` is refused on a container, and gives a warning \
on a service.";

/// Returns the title of a group, and where its labels are set.
pub(crate) const fn heading(group: Group) -> (&'static str, &'static str) {
    const OF_SERVICE: &str = "Set these on the service: `--label`, or `deploy.labels` in a stack file. \
        A change replaces no task.";
    const OF_CONTAINERS: &str = "Set these on the service's containers: `--container-label`, or `labels` \
        in a stack file. A change rolls out like any other change of a task.";
    match group {
        Group::Automation => ("Scaling, schedules and order of start", OF_SERVICE),
        Group::Route => (
            "Routes",
            "Set these on the service. For routes with other settings, put a name before the last part: \
            `wsw.http.admin.allow` belongs to `wsw.http.admin.route`. Named routes inherit only the port.",
        ),
        Group::Service => ("Addresses, placement and stopping", OF_SERVICE),
        Group::Outage => ("Outages", OF_SERVICE),
        Group::Volume => (
            "Volumes",
            "Set these on a mount, on its service or on the swarm. The most specific one counts, and a \
            change replaces no task.",
        ),
        Group::Host => ("Options of containers", OF_CONTAINERS),
        Group::Task => ("Containers and WebAssembly tasks", OF_CONTAINERS),
        Group::Wasm => ("WebAssembly", OF_CONTAINERS),
        Group::Other => (
            "Nodes, networks and the swarm",
            "Each of these says where it belongs.",
        ),
    }
}

pub(crate) fn groups() -> impl Iterator<Item = (Group, &'static [Label])> {
    let chunks = ALL.chunk_by(|one, next| one.group == next.group);
    chunks.filter_map(|labels| Some((labels.first()?.group, labels)))
}

/// Returns the help about one group, or about all.
pub(crate) fn text(only: Option<Group>) -> String {
    let mut text = wrap(0, WIDTH, INTRODUCTION) + "\n";
    for (group, labels) in groups().filter(|(group, _)| only.is_none_or(|only| only == *group)) {
        let (title, place) = heading(group);
        text += &format!("\n{}\n\n", wrap(0, WIDTH, &format!("{title}. {place}")));
        for label in labels {
            let name = [label.name, label.suffix].concat();
            let default = match label.default {
                "" => String::new(),
                value => format!(" (default {value})"),
            };
            let help = format!("{}\nValue: {}{default}", label.help, label.kind.describe());
            let lines = help.lines().map(|line| wrap(NAME_WIDTH + 3, WIDTH, line));
            let indent = format!("\n{:1$}", "", NAME_WIDTH + 3);
            text += &format!(
                "  {name:<NAME_WIDTH$} {}\n",
                Vec::from_iter(lines).join(&indent)
            );
        }
    }
    text.replace('`', "")
}
