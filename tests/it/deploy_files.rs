//! `wsw deploy` reads a project as `docker compose config` does.
//!
//! `WSW_COMPOSE_FILES` may name a file with the paths of more Compose files, one a line.

use crate::harness::{Node, Prerequisite, Run, Setup, WSW, docker_compose, require, run, ssh};
use serde_json::{Map, Value};
use std::path::{Path, PathBuf};
use std::process::Command;

fn projects() -> PathBuf {
    wsw_tidy::root().join("tests/it/projects")
}

/// Removes what the two programs print in different ways: empty values, and extensions.
fn essence(value: Value, key: &str) -> Value {
    let is_empty = |it: &Value| {
        it.is_null() || ["false", "0", "0.0", "\"\"", "[]", "{}"].contains(&&*it.to_string())
    };
    match value {
        Value::Object(map) if ["environment", "labels"].contains(&key) => map.into(),
        Value::Object(map) => {
            let all = map.into_iter().filter(|it| !it.0.starts_with("x-"));
            let all = all.map(|(key, value)| (key.clone(), essence(value, &key)));
            all.filter(|it| key == "networks" || !is_empty(&it.1))
                .collect::<Map<_, _>>()
                .into()
        }
        Value::Array(items) => items.into_iter().map(|it| essence(it, "")).collect(),
        Value::Number(number) => number.as_f64().into(),
        other => other,
    }
}

/// Runs both programs in a directory. Returns Compose's result first.
fn both(directory: &Path, flags: &[&str]) -> [Run; 2] {
    let (mut compose, mut wsw) = (Command::new(docker_compose()), Command::new(*WSW));
    compose.args(flags).args(["config", "--format", "json"]);
    wsw.args(["deploy", "--print"]).args(flags);
    [compose, wsw].map(|mut command| {
        let variables = [
            ("HOME", "/users/ada"),
            ("FROM_SHELL", "shell"),
            ("EMPTY", ""),
        ];
        run(command.current_dir(directory).env_clear().envs(variables))
    })
}

/// Returns the paths at which two values differ.
fn differences(theirs: &Value, ours: &Value, path: &str) -> Vec<String> {
    let (Some(one), Some(other)) = (theirs.as_object(), ours.as_object()) else {
        return Vec::from_iter(
            (theirs != ours).then(|| format!("{path}: Compose {theirs}, wsw {ours}")),
        );
    };
    let keys: std::collections::BTreeSet<&String> = one.keys().chain(other.keys()).collect();
    let of_key = |key: &String| match (one.get(key), other.get(key)) {
        (Some(theirs), Some(ours)) => differences(theirs, ours, &format!("{path}.{key}")),
        both => vec![format!("{path}.{key}: Compose and wsw {both:?}")],
    };
    keys.into_iter().flat_map(of_key).collect()
}

fn compare(runs: [Run; 2]) -> Vec<String> {
    let [theirs, ours] = runs.map(|it| essence(serde_json::from_str(&it.ok()).unwrap(), ""));
    differences(&theirs, &ours, "")
}

#[test]
fn resolves_projects_as_compose_does() {
    let mut all = Vec::new();
    for (directory, flags) in [
        ("keys", ""),
        ("variables", ""),
        ("variables", "--env-file other.env -p other"),
        ("layers", ""),
        ("layers/base", "-f ../compose.yaml"),
        (
            "layers",
            "--profile debug -f compose.yaml -f production.yaml",
        ),
    ] {
        let words: Vec<&str> = flags.split_whitespace().collect();
        let found = compare(both(&projects().join(directory), &words));
        all.extend(
            found
                .into_iter()
                .map(|it| format!("{directory} {flags}: {it}")),
        );
    }
    wsw_tidy::none("differences", &all);
}

#[test]
fn refuses_what_compose_refuses() {
    for (text, part) in [
        ("include: [other.yaml]", "include has a cycle"),
        (
            "services: {a: {extends: b}, b: {extends: a}}",
            "extends has a cycle",
        ),
        (
            "services: {a: {extends: {file: compose.yaml, service: a}}}",
            "extends has a cycle",
        ),
        ("services: {a: {extends: none}}", "no service none"),
        (
            "services: {a: {image: '${TAG:?set it}'}}",
            "services.a.image: required variable TAG is missing a value: set it",
        ),
        (
            "services: {a: {image: '${TAG'}}",
            "services.a.image: invalid interpolation",
        ),
        (
            "services: {a: {image: a, imgae: b}}",
            "services.a.imgae is no key",
        ),
        (
            "services: {a: {image: a, env_file: none.env}}",
            "none.env: no such file",
        ),
        (
            "services: {a: {image: a, depends_on: [b]}}",
            "services.a.depends_on: there is no service b",
        ),
        (
            "services: {a: {image: a, volumes: ['data:/data']}}",
            "services.a.volumes: data is not defined",
        ),
        (
            "services: {a: {image: a, tty: perhaps}}",
            "services.a.tty: must be true or false",
        ),
        (
            "services: {a: {image: a, ports: ['80:http']}}",
            "services.a.ports",
        ),
        (
            "services: {a: {user: a}}",
            "services.a: it needs an image or a build",
        ),
    ] {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("compose.yaml"), text).unwrap();
        std::fs::write(
            directory.path().join("other.yaml"),
            "include: [compose.yaml]",
        )
        .unwrap();
        let [theirs, ours] = both(directory.path(), &["-p", "app"]).map(Run::failed);
        assert!(ours.contains(part), "{text}: {ours}\nCompose: {theirs}");
    }
}

/// Says for one public file whether Compose and wsw resolve it equally, and whether a dry run over ssh accepts
/// it. None if Compose refuses it.
fn judge(node: &Node, file: &str) -> Option<(bool, bool)> {
    let (directory, flags) = (Path::new(file).parent()?, ["-p", "app", "-f", file]);
    let runs = Some(both(directory, &flags)).filter(|runs| runs[0].code == 0)?;
    create_external_objects(node, &serde_json::from_str(&runs[0].out).unwrap());
    let found = if runs[1].code == 0 {
        compare(runs)
    } else {
        vec![runs[1].err.clone()]
    };
    found.iter().for_each(|it| println!("differs {file}: {it}"));
    let mut command = ssh::client(node, &["deploy", "--dry-run"]);
    let planned = run(command
        .args(flags)
        .current_dir(directory)
        .env("PWD", directory));
    if planned.code != 0 {
        println!(
            "refused {file}: {}",
            planned.err.lines().last().unwrap_or_default()
        );
    }
    Some((found.is_empty(), planned.code == 0))
}

/// Creates what a project needs with Compose, too. An earlier project may have done so.
fn create_external_objects(node: &Node, model: &Value) {
    for (section, command) in [
        (
            "networks",
            "network create --driver overlay --attachable NAME",
        ),
        ("volumes", "volume create NAME"),
        ("secrets", "secret create NAME /etc/passwd"),
        ("configs", "config create NAME /etc/passwd"),
    ] {
        let objects = model[section].as_object().into_iter().flat_map(Map::values);
        for name in objects
            .filter(|it| it["external"] == true)
            .filter_map(|it| it["name"].as_str())
        {
            node.line(&command.replace("NAME", name));
        }
    }
}

mod long {
    use super::*;

    fn files() -> Prerequisite<'static> {
        let list = std::env::var("WSW_COMPOSE_FILES").unwrap_or_default();
        Prerequisite::Path(list.into(), "set WSW_COMPOSE_FILES")
    }

    fn swarm() -> Node {
        let node = Node::swarm_with(Setup {
            // No registry is asked.
            proxy: Some("http://127.0.0.1:1".into()),
            ..Setup::default()
        });
        ssh::programs(&node, &["wsw"]);
        node
    }

    /// Judges all files at once: most of the time passes between the attempts to reach a registry.
    fn judge_all<T: Send>(judge: impl Fn(&str) -> Option<T> + Sync) -> Vec<T> {
        let list = std::fs::read_to_string(std::env::var("WSW_COMPOSE_FILES").unwrap()).unwrap();
        let files: Vec<&str> = list.lines().collect();
        std::thread::scope(|scope| {
            let each = |part: &[&str]| Vec::from_iter(part.iter().filter_map(|file| judge(file)));
            let parts = files.chunks(files.len().div_ceil(32));
            let threads = Vec::from_iter(parts.map(|part| scope.spawn(move || each(part))));
            threads
                .into_iter()
                .flat_map(|it| it.join().unwrap())
                .collect()
        })
    }

    #[test]
    fn public_files_are_accepted_over_ssh() {
        require!(files());
        let node = &swarm();
        let all = judge_all(|file| judge(node, file));
        let (valid, equal) = (all.len(), all.iter().filter(|it| it.0).count());
        let accepted = all.iter().filter(|it| it.1).count();
        println!("of {valid} valid files: {equal} resolved equally, {accepted} accepted");
        assert!(accepted * 100 >= valid * 98);
    }

    #[test]
    fn public_files_need_only_hosts_and_ports_of_a_user() {
        require!(files());
        let node = &swarm();
        let grants = "--host * --port 1-65535 --port 1-65535/udp";
        node.line(&format!("stack grant shop {grants}")).ok();
        node.serve_users();
        let ana = node.user("ana --role deploy --stack shop");
        let refusals = judge_all(|file| {
            let directory = Path::new(file).parent()?;
            let plan = |mut command: Command, stack| {
                command.args(["-p", stack, "-f", file]);
                run(command.current_dir(directory).env("PWD", directory))
            };
            let as_root = plan(ssh::client(node, &["deploy", "--dry-run"]), "app");
            let as_user =
                (as_root.code == 0).then(|| plan(ana.command("deploy --dry-run"), "shop"))?;
            let why = as_user.err.lines().last().filter(|_| as_user.code != 0);
            Some(why.map(|why| format!("refused {file}: {why}")))
        });
        let accepted = refusals.iter().filter(|it| it.is_none()).count();
        println!("of {} files of root: {accepted} accepted", refusals.len());
        let needs_host = |why: &&String| why.contains("--bind") || why.contains("--privileged");
        let (of_host, others): (Vec<_>, Vec<_>) = refusals.iter().flatten().partition(needs_host);
        of_host.iter().for_each(|it| println!("{it}"));
        assert!(others.is_empty(), "{others:#?}");
    }
}
