//! Compose on dockerd as the oracle for what the containers of a project see and do. Requires root.
//!
//! A case is a directory in `compose_oracle/` with a project, the script `observe.sh` and its output
//! with Compose, `recorded.txt`. `compose_oracle/run` plays a case, and has the functions of the scripts.
//!
//! | `WSW_DOCKERD` | a case runs on | its observations |
//! |---|---|---|
//! | unset | two nodes, with `wsw deploy` over ssh | must be the recorded ones, except for [`DIFFERENCES`] |
//! | `live` | dockerd, with `docker compose up` | must be the recorded ones |
//! | `record` | the same | replace the recording |

use crate::harness::dockerd::Dockerd;
use crate::harness::overlay::tun;
use crate::harness::{
    Cluster, Net, Node, Prerequisite, Root, Run, WSW, buildx, docker_compose, link_plugins,
    newest_docker, require, run_for,
};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// Seconds for which a script waits for one state.
const PATIENCE: &str = "120";
/// Time limit of a whole script.
const LIMIT: Duration = Duration::from_secs(420);
const MANUAL: &str = "docs/reference/compose.md";
const HEADING: &str = "\n## Differences from Compose\n";
/// Result of a project that is not accepted. The error then takes the place of the warning.
const REFUSED: &str = "refused";

/// Observations in which wsw differs from Compose on purpose. Their key has a row in the manual, and
/// a warning in the plan.
struct Difference {
    case: &'static str,
    key: &'static str,
    /// Part of the description of the observations; empty for all of the key.
    what: &'static str,
    wsw: &'static str,
}

const fn differs(
    case: &'static str,
    key: &'static str,
    what: &'static str,
    wsw: &'static str,
) -> Difference {
    Difference {
        case,
        key,
        what,
        wsw,
    }
}

#[rustfmt::skip]
const DIFFERENCES: &[Difference] = &[
    differs("accepted", "models", "", REFUSED),
    differs("accepted", "services.models", "", REFUSED),
    differs("accepted", "services.provider", "", REFUSED),
    differs("accepted", "services.blkio_config", "", REFUSED),
    differs("accepted", "services.cgroup_parent", "", REFUSED),
    differs("accepted", "services.cpu_count", "", REFUSED),
    differs("accepted", "services.cpu_percent", "", REFUSED),
    differs("accepted", "services.storage_opt", "", REFUSED),
    differs("accepted", "services.userns_mode", "", REFUSED),
    differs("accepted", "networks.enable_ipv4", "", REFUSED),
    differs("accepted", "networks.driver", "macvlan", REFUSED),
    differs("accepted", "secrets", "driver: vault", REFUSED),
    differs("build", "services.build.labels", "", ""),
    differs("edits", "services.depends_on.restart", "", "no"),
    differs("edits", "services.restart", "has ended", "1"),
    differs("files", "services.tmpfs", "over a directory", "/seeded 0:0 1777 | 0"),
    differs("host", "services.cpu_period", "", "100000"),
    differs("host", "services.deploy.resources.reservations.memory", "", "0"),
    differs("host", "services.mem_reservation", "", "0"),
    differs("lifecycle", "services.restart", "default, exits with 3", "started 2, running 1"),
    differs("lifecycle", "services.healthcheck", "an unhealthy container", "no"),
    differs("lifecycle", "services.restart", "files of the container", "no"),
    differs("names", "services.networks.ipv4_address", "is on an interface", "no"),
    differs("rare", "services.annotations", "", ""),
    differs("rare", "services.external_links", "alias", "no"),
    differs("rare", "services.mac_address", "", "no"),
    differs("rare", "services.mem_swappiness", "", "no"),
    differs("rare", "services.networks.ipv6_address", "", "no"),
    differs("rare", "services.networks.link_local_ips", "", "no"),
    differs("rare", "services.networks.mac_address", "", "no"),
    differs("rare", "services.oom_kill_disable", "", "oom_kill_disable 0"),
];

/// Values by key and description.
type Observations<'a> = BTreeMap<(&'a str, &'a str), &'a str>;

fn directory() -> PathBuf {
    wsw_tidy::root().join("tests/it/compose_oracle")
}

fn read(file: &Path) -> String {
    std::fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

/// Parses lines of the form `KEY: WHAT = VALUE`.
fn observations(text: &str) -> Observations<'_> {
    let mut all = Observations::new();
    for line in text.lines() {
        let parts = line.split_once(" =");
        let parts = parts.and_then(|(name, value)| Some((name.split_once(": ")?, value)));
        let (name, value) = parts.unwrap_or_else(|| panic!("{line:?} is no observation:\n{text}"));
        let earlier = all.insert(name, value.trim());
        assert!(earlier.is_none(), "{name:?} is observed twice");
    }
    all
}

/// True if the parts of a key, such as `build.ssh`, are words of the text in this order.
fn mentions(text: &str, key: &str) -> bool {
    let mut words = text.split(|it: char| !it.is_ascii_alphanumeric() && it != '_');
    key.split('.').all(|part| words.any(|word| word == part))
}

impl Difference {
    fn covers(&self, (key, what): (&str, &str)) -> bool {
        self.key == key && what.contains(self.what)
    }

    fn is_announced(&self, plans: &str) -> bool {
        let is_notice = |line: &&str| self.wsw == REFUSED || line.starts_with("WARNING: ");
        let mut notices = plans.lines().filter(is_notice);
        notices.any(|line| mentions(line, self.key))
    }
}

/// Returns the command that plays a case, with its files below `home`.
fn script(case: &str, home: &Path, engines: &str) -> Command {
    let (work, settings) = (home.join("case"), home.join("client"));
    std::fs::create_dir(&work).unwrap();
    link_plugins(&settings, &[buildx(), docker_compose()]);
    let mut command = Command::new("bash");
    command
        .arg(directory().join("run"))
        .arg(case)
        .env_clear()
        .env("PATH", std::env::var("PATH").unwrap())
        .env("HOME", home)
        .env("DOCKER", newest_docker())
        .env("DOCKER_CONFIG", settings)
        .env("ENGINES", engines)
        .env("PATIENCE", PATIENCE)
        .env("WORK", work);
    command
}

/// Returns what differs from the recording and is not listed, and what is listed wrongly.
fn faults(recorded: &str, played: &str, differences: &[&Difference]) -> Vec<String> {
    let (recorded, played) = (observations(recorded), observations(played));
    let names: BTreeSet<_> = recorded.keys().chain(played.keys()).copied().collect();
    let mut faults = Vec::new();
    for name in names {
        let (compose, got) = (recorded.get(&name).copied(), played.get(&name).copied());
        let listed = differences.iter().find(|it| it.covers(name));
        let fault = match listed {
            None if got != compose => "is not listed as a difference",
            Some(_) if got == compose => "is listed as a difference",
            Some(listed) if got != Some(listed.wsw) => "is listed with another value",
            _ => continue,
        };
        let (key, what) = name;
        faults.push(format!(
            "{key}: {what}: {fault}\n  recorded {compose:?}\n  got      {got:?}"
        ));
    }
    faults
}

#[track_caller]
fn assert_none(faults: &[String], played: &Run) {
    assert!(
        faults.is_empty() && played.err.is_empty(),
        "{}\n--- stderr of the script\n{}",
        faults.join("\n"),
        played.err
    );
}

fn play_on_wsw(case: &str, recording: &Path) {
    let net = Net::of(2);
    let cluster = Cluster::on(&net);
    cluster.set_heartbeat("10s");
    let manager = &cluster.manager;
    let engines: Vec<String> = cluster.nodes().map(Node::host).collect();
    let ssh = crate::harness::ssh::programs(manager, &["wsw"]);
    let path = format!("{}:{}", ssh.display(), std::env::var("PATH").unwrap());
    let mut command = script(case, manager.directory(), &engines.join(" "));
    command
        .env("PATH", path)
        .env("WSW", *WSW)
        .env("WSW_HOST", manager.host())
        .env("REMOTE", "ssh://somebody@elsewhere");
    let played = run_for(&mut command, LIMIT);
    assert_eq!(played.code, 0, "{played}");

    let plans = read(&manager.directory().join("case/plans"));
    println!("{plans}");
    let listed: Vec<_> = DIFFERENCES.iter().filter(|it| it.case == case).collect();
    let mut all = faults(&read(recording), &played.out, &listed);
    let silent = listed.iter().filter(|it| !it.is_announced(&plans));
    all.extend(silent.map(|it| format!("{}: no warning of the plan names this key", it.key)));
    assert_none(&all, &played);
}

fn play_on_dockerd(case: &str, recording: &Path) {
    let dockerd = Dockerd::start();
    let engine = format!("unix://{}/s", dockerd.directory().display());
    let played = run_for(&mut script(case, dockerd.directory(), &engine), LIMIT);
    assert!(played.code == 0 && played.err.is_empty(), "{played}");
    if mode() == "record" {
        std::fs::write(recording, &played.out).unwrap();
    }
    assert_none(&faults(&read(recording), &played.out, &[]), &played);
}

/// Value of `WSW_DOCKERD`.
fn mode() -> String {
    let mode = std::env::var("WSW_DOCKERD").unwrap_or_default();
    assert!(
        ["", "live", "record"].contains(&mode.as_str()),
        "WSW_DOCKERD={mode}: use live or record"
    );
    mode
}

fn play(case: &str) {
    let recording = directory().join(case).join("recorded.txt");
    match mode().is_empty() {
        true => play_on_wsw(case, &recording),
        false => play_on_dockerd(case, &recording),
    }
}

/// Defines a test for each case, with its further prerequisites.
macro_rules! cases {
    ($($case:ident $(($prerequisite:expr))?),+ $(,)?) => {
        const CASES: &[&str] = &[$(stringify!($case)),+];
        $(
            #[test]
            fn $case() {
                require!(Root, tun(), Prerequisite::Program("busybox") $(, $prerequisite)?);
                play(stringify!($case));
            }
        )+
    };
}

cases!(
    accepted,
    build,
    edits,
    files,
    host,
    joined,
    lifecycle,
    names,
    process,
    rare(cgroup_v1()),
);

fn cgroup_v1() -> Prerequisite<'static> {
    Prerequisite::Feature("cgroup1", Path::new("/sys/fs/cgroup/memory").exists())
}

fn recording(case: &str) -> String {
    read(&directory().join(case).join("recorded.txt"))
}

#[test]
fn each_difference_is_observed_and_in_the_manual() {
    let page = read(&wsw_tidy::root().join(MANUAL));
    let (_, section) = page.split_once(HEADING).expect("the page has the heading");
    let section = section.split("\n## ").next().unwrap_or_default();
    let first_cells = section
        .lines()
        .filter_map(|row| row.strip_prefix('|')?.split('|').next());
    let quoted: Vec<&str> = first_cells
        .flat_map(|cell| cell.split('`').skip(1).step_by(2))
        .collect();
    let mut faults = Vec::new();
    for difference in DIFFERENCES {
        let Difference { case, key, .. } = difference;
        let short = key.strip_prefix("services.").unwrap_or(key);
        if !quoted.iter().any(|it| mentions(it, short)) {
            faults.push(format!("{key}: {MANUAL} has no row for `{short}`"));
        }
        let recorded = recording(case);
        let observed = observations(&recorded);
        if !observed.keys().any(|name| difference.covers(*name)) {
            faults.push(format!("{key}: the case {case} has no such observation"));
        }
    }
    wsw_tidy::none("differences from Compose", &faults);
}

/// Adds the keys below a part of a JSON schema. Names of services and of other objects are left out.
fn collect_keys(schema: &Value, part: &Value, path: &str, keys: &mut BTreeSet<String>) {
    for (name, inner) in part["properties"].as_object().into_iter().flatten() {
        let key = format!("{path}.{name}").trim_start_matches('.').to_owned();
        collect_keys(schema, inner, &key, keys);
        keys.insert(key);
    }
    let reference = part["$ref"].as_str();
    let referred = reference.and_then(|it| schema.pointer(it.trim_start_matches('#')));
    let named = part["patternProperties"].as_object().into_iter().flatten();
    let forms = ["oneOf", "anyOf"].map(|word| part[word].as_array());
    let inner = referred
        .into_iter()
        .chain(named.map(|(_, inner)| inner))
        .chain(forms.into_iter().flatten().flatten())
        .chain(part.get("items"))
        .chain(part.get("additionalProperties"));
    for inner in inner {
        collect_keys(schema, inner, path, keys);
    }
}

/// Returns the keys of the schema that is embedded in Compose, one a line.
fn keys_of_compose() -> String {
    let program = std::fs::read(docker_compose()).unwrap();
    let text = String::from_utf8_lossy(&program);
    let id = text.find(r#""$id": "compose_spec.json""#);
    let start = text[..id.expect("Compose has its schema")].rfind('{');
    let values = serde_json::Deserializer::from_str(&text[start.unwrap()..]);
    let schema = values.into_iter::<Value>().next().unwrap().unwrap();
    let mut keys = BTreeSet::new();
    collect_keys(&schema, &schema, "", &mut keys);
    keys.into_iter().map(|key| key + "\n").collect()
}

/// True if an observation is of this key or of one below it, or if it is of a key above and its
/// description names the rest.
fn observes((observed, what): (&str, &str), key: &str) -> bool {
    let rest = key.strip_prefix(&format!("{observed}."));
    format!("{observed}.").starts_with(&format!("{key}."))
        || rest.is_some_and(|rest| observed != "services" && mentions(what, rest))
}

#[test]
fn each_key_of_the_specification_has_a_case() {
    let file = directory().join("keys.txt");
    match mode().as_str() {
        "record" => std::fs::write(&file, keys_of_compose()).unwrap(),
        "live" => assert_eq!(read(&file), keys_of_compose()),
        _ => {}
    }
    let keys = read(&file);
    let recorded: Vec<String> = CASES.iter().map(|case| recording(case)).collect();
    let names: Vec<(&str, &str)> = recorded
        .iter()
        .flat_map(|text| observations(text).into_keys())
        .collect();
    let missing = keys
        .lines()
        .filter(|key| !names.iter().any(|name| observes(*name, key)))
        .map(|key| format!("{key}: no case observes it"));
    let unknown = names
        .iter()
        .filter(|(observed, _)| !keys.lines().any(|key| key == *observed))
        .map(|(observed, _)| format!("{observed}: is no key of the specification"));
    wsw_tidy::none("keys", &missing.chain(unknown).collect::<Vec<_>>());
}
