//! The help about labels, from their table: `wsw help labels`, what the manual's page shares with it, and
//! warnings about labels in the wrong place.

use crate::{output, wrap::wrap};
use wsw_api::gateway::is_wanted;
use wsw_api::labels::{self, ALL, GATEWAY, Group, Label, Labels, NETWORK_PREFIX, PREFIX};
use wsw_api::values::pairs;

/// Columns of the terminal's text, and those of a name.
const WIDTH: usize = 110;
const NAME_WIDTH: usize = 28;

pub(crate) const INTRODUCTION: &str = "\
Labels hold the settings that Docker's API has no field for. Their values have the syntax of Docker's \
flags: a duration is `90s`, `1m30s` or `1.5h`, a size is `256m` or `1.5g`, and a boolean is `true` or `false`. \
On a container it can also be `1` or `0`. The longest unit of a duration is the hour. An unknown label \
that begins with `wsw.` is refused on a container, and so is an unknown label of a route. Other unknown labels \
give a warning. A label of containers is refused on a service.";

/// Returns the title of a group, and where its labels are set.
pub(crate) const fn heading(group: Group) -> (&'static str, &'static str) {
    const OF_SERVICE: &str = "Set these on the service: `--label`, or `deploy.labels` in a stack file. \
        `wsw deploy` also accepts them under `labels`. A change replaces no task.";
    const OF_CONTAINERS: &str = "Set these on the service's containers: `--container-label`, or `labels` \
        in a stack file. A change rolls out like any other change of a task.";
    match group {
        Group::Automation => ("Scaling, schedules and order of start", OF_SERVICE),
        Group::Delivery => ("Stages, errors and new images", OF_SERVICE),
        Group::Route => (
            "Routes",
            "Set these on the service. For a second route with other settings, insert a name, as in \
            `wsw.http.admin.route` and `wsw.http.admin.allow`. Named routes inherit only the port.",
        ),
        Group::Service => ("Addresses, placement and stopping", OF_SERVICE),
        Group::Outage => ("Outages", OF_SERVICE),
        Group::Volume => (
            "Volumes",
            "Set these under `volumes.NAME.labels` in a Compose project, with `--mount volume-label=…`, or on \
            the service. For the swarm, use the flags `--volume-scope` and `--backup-…` of `wsw swarm update`. \
            The most specific label counts, and a change replaces no task.",
        ),
        Group::Host => ("Options of containers", OF_CONTAINERS),
        Group::Task => ("Containers and WebAssembly tasks", OF_CONTAINERS),
        Group::Wasm => ("WebAssembly", OF_CONTAINERS),
        Group::Other => (
            "Nodes, networks and the swarm",
            "Set these with `wsw node update --label-add`, `wsw swarm update --backup-check` and \
            `wsw network create --label`.",
        ),
    }
}

pub(crate) fn groups() -> impl Iterator<Item = (Group, &'static [Label])> {
    let chunks = ALL.chunk_by(|one, next| one.group == next.group);
    chunks.filter_map(|labels| Some((labels.first()?.group, labels)))
}

/// Warns of the `wsw.` labels of a node, network or volume that are not among those that it can have, or
/// whose values are not valid. Earlier versions accepted them, so they are not refused.
pub(crate) fn warn_of_mistakes(given: &[String], object: &str, possible: &[&str]) {
    for (name, value) in pairs(given)
        .iter()
        .filter(|(name, _)| name.starts_with(PREFIX))
    {
        let is_valid = match name.as_str() {
            GATEWAY => is_wanted(&Labels::from([(name.clone(), value.clone())])).is_some(),
            NETWORK_PREFIX => value.parse::<u8>().is_ok(),
            _ => labels::check_value(name, value).is_ok(),
        };
        if !possible.contains(&name.as_str()) {
            output::warn(&format!(
                "WARNING: label {name} has no effect on a {object}; see `wsw help labels`"
            ));
        } else if !is_valid {
            output::warn(&format!(
                "WARNING: {}",
                labels::invalid(name, value).message
            ));
        }
    }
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
