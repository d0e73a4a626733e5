//! Random edits of a project, each followed by a deployment from another machine, a failing one, or a rollback. What
//! the tasks and routes answer is compared with what the project has said. Requires root.

use crate::harness::gateway::{Kind, Site, Visitor};
use crate::harness::project::{PATIENT, Project};
use crate::harness::{for_each_kind, run, sized};
use std::collections::{BTreeMap, BTreeSet};
use wsw_test_support::corrupt::Mutator;

for_each_kind!(swarm_is_as_the_project_says_after_each_release_and_rollback);

const NAMES: [&str; 3] = ["a", "b", "c"];
/// Edits in one swarm.
const LENGTH: u64 = 100;
/// Copies what a container has got to one page.
const SERVER: &str = "[sh, -c, 'mkdir /www; (echo $$WORD; cat /run/secrets/* /fixed /var/own /dir/*) >/www/page; exec httpd -f -h /www']";

/// Each number is the version of one thing that a service gets.
#[derive(Debug, Clone, Default, PartialEq)]
struct Service {
    variable: u64,
    secret: u64,
    fixed: u64,
    own: u64,
    /// Files of a writable directory, besides two that always stay. If most files went, `--force` would keep them.
    directory: BTreeMap<&'static str, u64>,
    host: u64,
    user: u64,
}

type Services = BTreeMap<&'static str, Service>;

fn edit(services: &mut Services, dice: &mut Mutator, version: u64) {
    let name = NAMES[dice.below(NAMES.len())];
    let (is_last, choice) = (services.len() == 1, dice.below(9));
    let service = services.entry(name).or_default();
    match choice {
        0 => service.variable = version,
        1 => service.secret = version,
        2 => service.fixed = version,
        3 => service.own = version,
        4 | 5 => drop(service.directory.insert(NAMES[dice.below(2)], version)),
        6 if dice.below(2) == 0 => drop(service.directory.pop_first()),
        6 if !is_last => drop(services.remove(name)),
        7 => service.host = version,
        _ => service.user = version,
    }
}

fn write(project: &Project, kind: Kind, services: &Services, fails: bool) {
    let program = match kind {
        Kind::Container => {
            format!("image: eon01/infinite, stop_signal: SIGKILL, command: {SERVER}")
        }
        Kind::Wasm => "image: lab".to_owned(),
    };
    let (mut text, mut secrets) = (String::new(), String::new());
    for (name, it) in services {
        let _ = std::fs::remove_dir_all(project.path().join(name));
        let single = [
            ("secret", it.secret),
            ("fixed", it.fixed),
            ("own", it.own),
            ("dir/y", 0),
            ("dir/z", 0),
        ];
        let files = it
            .directory
            .iter()
            .map(|(file, it)| (format!("dir/{file}"), *it));
        for (file, version) in files.chain(single.map(|it| (it.0.to_owned(), it.1))) {
            project.write(&format!("{name}/{file}"), format!("{file} {version}\n"));
        }
        // The password is `test`.
        let users = format!("u{}:{{SHA}}qUqP5cyxm6YcTAhz05Hph5gvu9M=\n", it.user);
        project.write(&format!("{name}/users"), users);

        let (host, variable) = (it.host, it.variable);
        text += &format!(
            "  {name}:
    {{{program}, environment: [WORD={variable}], secrets: [{name}],
    volumes: ['./{name}/fixed:/fixed:ro', './{name}/own:/var/own', './{name}/dir:/dir'], deploy: *fast,
    labels: {{wsw.http.route: {name}{host}.test, wsw.http.tls: 'off', wsw.http.auth: {name}-users}}}}\n"
        );
        secrets +=
            &format!("  {name}: {{file: {name}/secret}}\n  {name}-users: {{file: {name}/users}}\n");
    }
    if fails {
        let others = Vec::from_iter(services.keys().copied()).join(", ");
        let keys = kind.failing();
        text += &format!(
            "  last: {{{keys}, restart: 'no', depends_on: [{others}], deploy: {PATIENT}}}\n"
        );
    }
    project.compose(&format!("services:\n{text}secrets:\n{secrets}"));
}

/// Returns what the task of a service has got: its variable, and then its files.
fn page(site: &Site, kind: Kind, name: &str, service: &Service) -> String {
    let visitor = Visitor::at(site).with(&["-u", &format!("u{}:test", service.user)]);
    let url = |path: &str| format!("http://{name}{}.test/{path}", service.host);
    let first = match kind {
        Kind::Container => "page".to_owned(),
        Kind::Wasm => format!("file/run/secrets/{name}"),
    };
    // The gateway gets its table a moment later.
    let first = visitor.wait(&url(&first), 200).body;
    if kind == Kind::Container {
        return first;
    }

    let task = site.running(&format!("app_{name}")).into_keys().next();
    let task = site.json(&format!("/tasks/{}", task.unwrap()));
    let variable = task["Spec"]["ContainerSpec"]["Env"][0].as_str().unwrap();
    let files = ["fixed", "var/own", "dir/a", "dir/b", "dir/y", "dir/z"];
    let files = files.map(|file| visitor.get(&url(&format!("file/{file}"))));
    let found = files.into_iter().filter(|it| it.status == 200);
    let found: String = found.map(|it| it.body).collect();
    format!("{}\n{first}{found}", variable.trim_start_matches("WORD="))
}

fn check(site: &Site, kind: Kind, services: &Services) {
    let listed = |line: &str| BTreeSet::from_iter(site.line(line).ok().lines().map(str::to_owned));
    let names = services.keys().map(|name| format!("app_{name}"));
    assert_eq!(listed("service ls --format {{.Name}}"), names.collect());
    let hosts = services
        .iter()
        .map(|(name, it)| format!("http://{name}{}.test", it.host));
    assert_eq!(listed("route ls --format {{.URL}}"), hosts.collect());

    for (name, it) in services {
        let files = it
            .directory
            .iter()
            .map(|(file, version)| format!("dir/{file} {version}\n"));
        let Service {
            variable,
            secret,
            fixed,
            own,
            ..
        } = it;
        let files: String = files.collect();
        let wanted = format!(
            "{variable}\nsecret {secret}\nfixed {fixed}\nown {own}\n{files}dir/y 0\ndir/z 0\n"
        );
        assert_eq!(page(site, kind, name, it), wanted, "{name}");
    }
}

fn play(kind: Kind, seed: u64, length: u64) {
    let (site, project) = (Site::of(1, kind), Project::new(""));
    kind.load(&site.cluster);
    let (mut dice, mut history) = (Mutator::new(seed), Vec::<(String, Services)>::new());
    let mut services = Services::from([("a", Service::default())]);
    for version in 1..=length {
        let (mut next, choice) = (services.clone(), dice.below(8));
        (0..=dice.below(2)).for_each(|_| edit(&mut next, &mut dice, version));
        println!("seed {seed}, edit {version}, choice {choice}: {next:?}");
        // Services come and go, and leave their volumes behind.
        let deploy = || run(&mut project.over_ssh(&site, "--yes --force"));
        match (choice, history.iter().rev().nth(1)) {
            (0, Some((number, earlier)))
                if site.releases().contains(&format!("{number} complete")) =>
            {
                site.line(&format!("stack rollback --force app {number}"))
                    .ok();
                services = earlier.clone();
            }
            (1, Some(_)) => {
                write(&project, kind, &next, true);
                assert!(deploy().failed().contains("was rolled back"));
            }
            _ => {
                write(&project, kind, &next, false);
                deploy().ok();
                services = next;
            }
        }
        check(&site, kind, &services);

        let releases = site.releases();
        let last = releases
            .rsplit(", ")
            .next()
            .and_then(|it| it.strip_suffix(" complete"));
        history.extend(last.map(|number| (number.to_owned(), services.clone())));
    }
}

fn swarm_is_as_the_project_says_after_each_release_and_rollback(kind: Kind) {
    let number = |name: &str| Some(std::env::var(name).ok()?.parse::<u64>().unwrap());
    let first = number("WSW_EDIT_SEED").unwrap_or(1);
    let count = number("WSW_EDITS").unwrap_or(sized(12, 1_000));
    for swarm in 0..count.div_ceil(LENGTH) {
        let length = LENGTH.min(count - swarm * LENGTH);
        // The thread enters the network of its swarm.
        let played = std::thread::spawn(move || play(kind, first + swarm, length)).join();
        played.unwrap_or_else(|_| panic!("seed {} fails", first + swarm));
    }
    println!("{count} edits, no difference");
}
