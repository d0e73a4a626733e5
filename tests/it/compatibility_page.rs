//! `docs/reference/docker.md` lists every command of docker and every route of the Engine API, and says
//! truly whether they work.

use crate::harness::{Home, WSW, newest_docker, run};
use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;
use wsw_tidy::none;

const PAGE: &str = include_str!("../../docs/reference/docker.md");
const ROUTER: &str = include_str!("../../node/dockerapi/src/route_table.rs");

/// Rows of the table below a heading: its cells.
fn rows(heading: &str) -> Vec<Vec<&'static str>> {
    let (_, section) = PAGE
        .split_once(&format!("\n## {heading}\n"))
        .expect("the page has this section");
    let section = section.split("\n## ").next().unwrap_or_default();
    let lines = section.lines().filter(|line| line.starts_with("| "));
    lines
        .skip(1)
        .map(|line| line.trim_matches('|').split(" | ").map(str::trim).collect())
        .collect()
}

/// Texts in backquotes.
fn quoted(cell: &str) -> impl Iterator<Item = &str> {
    cell.split('`').skip(1).step_by(2)
}

/// Adds all commands below a group, each with its other names.
fn add_commands(home: &Home, path: &[String], all: &mut Vec<Vec<String>>) {
    let mut docker = Command::new(newest_docker());
    docker.env("DOCKER_CONFIG", home.path());
    docker.env("DOCKER_HOST", "unix:///nosuch");
    let help = run(docker.args(path).arg("--help")).ok();
    let mut subs = Vec::new();
    let mut is_list = false;
    for line in help.lines() {
        match line.strip_prefix("  ") {
            Some(sub) if is_list => subs.extend(sub.split(' ').next()),
            _ => is_list = line.ends_with("Commands:"),
        }
    }
    // Plugins of this machine have an asterisk.
    for sub in subs.iter().filter(|sub| !sub.ends_with('*')) {
        add_commands(home, &[path, &[(*sub).to_owned()]].concat(), all);
    }
    if subs.is_empty() {
        let mut lines = help.lines().skip_while(|line| *line != "Aliases:").skip(1);
        let others = lines.next().unwrap_or_default().split(", ");
        let others = others.filter_map(|other| other.trim().strip_prefix("docker "));
        let names = others.map(str::to_owned).chain([path.join(" ")]);
        all.push(names.collect());
    }
}

#[test]
fn lists_every_command_of_docker() {
    let home = Home::new();
    let listed: BTreeMap<&str, &str> = rows("Commands")
        .iter()
        .flat_map(|row| quoted(row[0]).map(|command| (command, row[1])))
        .collect();
    let mut commands = Vec::new();
    add_commands(&home, &[], &mut commands);
    assert!(commands.len() > 100, "{commands:?}");
    let mut offences = Vec::new();
    for names in commands {
        let state = names.iter().find_map(|name| listed.get(name.as_str()));
        let Some(state) = state else {
            offences.push(format!("{names:?} is missing"));
            continue;
        };
        for name in names {
            let mut wsw = Command::new(*WSW);
            wsw.args(name.split(' ')).arg("--help");
            let exists = run(wsw.env("DOCKER_CONFIG", home.path())).code == 0;
            if exists != (*state == "yes") {
                offences.push(format!("{name}: {state}, but wsw has it: {exists}"));
            }
        }
    }
    none("commands", &offences);
}

/// Route with the same placeholder for every name.
fn plain(route: &str) -> String {
    let parts = route.split('/').map(|part| match part.strip_prefix('{') {
        Some(_) => "{}",
        None => part,
    });
    parts.collect::<Vec<_>>().join("/")
}

#[test]
fn lists_every_route() {
    let listed: BTreeSet<(String, bool)> = rows("Routes")
        .iter()
        .flat_map(|row| quoted(row[2]).map(|route| (plain(route), row[1] == "yes")))
        .collect();
    let tables = ROUTER.split("ROUTES: &[Route] = ").skip(1);
    let tables = tables.map(|rest| rest.split_once("\n};").expect("a table ends").0);
    let entry = |line: &str| {
        let (route, action) = line.trim().split_once(" => ")?;
        let (method, path) = route.split_once(' ')?;
        let route = plain(&format!("{method} {}", path.split('"').nth(1)?));
        Some((route, !action.starts_with('[')))
    };
    let served: BTreeSet<(String, bool)> = tables.flat_map(str::lines).filter_map(entry).collect();
    assert!(served.len() > 90, "{}", served.len());
    let offences: Vec<String> = served
        .symmetric_difference(&listed)
        .map(|(route, is_served)| format!("{route}: served {is_served}"))
        .collect();
    none("routes that differ between page and router", &offences);
}
