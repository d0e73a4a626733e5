//! Data roots of the released versions, opened with the binary under test: every object that a
//! release printed before it was stopped is there and unchanged.

use crate::harness::raft_log::encodings;
use crate::harness::{
    Net, Node, Release, Version, WSW, for_each_release, run_with_input, until, until_value,
};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;

for_each_release!(
    one_manager_keeps_all_objects;
    long:
    a_locked_manager_opens_with_its_key,
    three_managers_keep_all_objects
);

/// Services whose state follows the clock: one goes to sleep, one runs each New Year.
const AUTOMATED: [&str; 2] = ["sleepy", "nightly"];
/// Files of a node's identity that only a renewal of its certificate changes.
const CERTIFICATES: [&str; 2] = ["identity/root-ca.crt", "identity/node.crt"];

/// What the release's clients printed.
struct ReleaseOutput {
    version: Version,
    by_command: BTreeMap<String, String>,
    /// Output of `service inspect` for all services.
    services: Vec<Value>,
}

impl ReleaseOutput {
    fn read(version: Version, archive: &str) -> Self {
        let text = version.text(&format!("{archive}.txt"));
        let (tables, services) = text
            .split_once("\n[\n")
            .expect("services follow the tables");
        let by_command = tables
            .split("$ wsw ")
            .filter_map(|part| part.split_once('\n'))
            .map(|(command, output)| (command.to_owned(), output.to_owned()))
            .collect();
        Self {
            version,
            by_command,
            services: serde_json::from_str(&format!("[{services}")).expect("it is JSON"),
        }
    }

    fn output(&self, command: &str) -> &str {
        let output = self.by_command.get(command);
        output.unwrap_or_else(|| panic!("{command} was not recorded"))
    }

    /// Rows of a table, without its header, as lists of columns.
    fn rows(&self, command: &str) -> Vec<Vec<String>> {
        rows(self.output(command))
    }

    /// IDs of the tasks of `tick` that the record names.
    fn ticking(&self) -> Vec<String> {
        match self.version {
            Version::V0_1 => {
                let tasks = self.rows("service ps tick").into_iter();
                tasks.map(|row| row[0].clone()).collect()
            }
            _ => {
                let names = self.output("ps -a").split_whitespace();
                let slots = names.filter_map(|name| name.strip_prefix("tick.")?.split_once('.'));
                slots.map(|(_, id)| id.to_owned()).collect()
            }
        }
    }
}

/// Columns of a table are at least two spaces apart; empty ones are left out.
fn rows(table: &str) -> Vec<Vec<String>> {
    let columns = |line: &str| {
        line.split("  ")
            .map(str::trim)
            .filter(|column| !column.is_empty())
            .map(str::to_owned)
            .collect()
    };
    table.lines().skip(1).map(columns).collect()
}

/// Waits until a command prints every recorded row, and no others if `only`.
#[track_caller]
fn same_table(node: &Node, recorded: &ReleaseOutput, command: &str, only: bool) {
    let words: Vec<&str> = command.split(' ').collect();
    let mut expected = recorded.rows(command);
    assert!(!expected.is_empty(), "nothing was recorded of {command}");
    let comparable = |mut rows: Vec<Vec<String>>| {
        for row in &mut rows {
            // Columns that change with time.
            row.retain(|column| !column.ends_with(" ago"));
            // A kept task that starts before its node has a leader shows that as a problem.
            row.retain(|column| column != "degraded");
            if AUTOMATED
                .iter()
                .any(|name| row.get(1).is_some_and(|found| found == name))
            {
                row.remove(3);
            }
        }
        rows.sort();
        rows
    };
    expected = comparable(expected);
    until(command, || {
        let output = node.wsw(&words);
        let found = comparable(rows(&output.out));
        let complete = expected.iter().all(|row| found.contains(row));
        if complete && (!only || found.len() == expected.len()) {
            Ok(())
        } else {
            Err(format!("expected {expected:#?}\n{output}"))
        }
    });
}

/// Waits until the nodes are those of the record, all ready. Which manager leads may change, and so
/// may the machine's name.
fn same_nodes(node: &Node, recorded: &ReleaseOutput) {
    let mut expected: Vec<String> = recorded
        .rows("node ls")
        .iter()
        .map(|row| format!("{} {} {}", row[0].trim_end_matches(" *"), row[2], row[3]))
        .collect();
    expected.sort();
    let format = "{{.ID}} {{.Status}} {{.Availability}}|{{.ManagerStatus}}";
    until("all managers to be ready", || {
        let output = node.wsw(&["node", "ls", "--format", format]);
        let (mut found, managers): (Vec<String>, Vec<&str>) = output
            .out
            .lines()
            .filter_map(|line| line.split_once('|'))
            .map(|(node, manager)| (node.to_owned(), manager))
            .unzip();
        found.sort();
        let is_reachable = |status: &&str| ["Leader", "Reachable"].contains(status);
        if found == expected && managers.iter().all(is_reachable) {
            Ok(())
        } else {
            Err(format!("expected {expected:#?}\n{output}"))
        }
    });
}

/// Services as the release's `service inspect` printed them.
fn same_services(node: &Node, recorded: &ReleaseOutput) {
    for mut expected in recorded.services.clone() {
        let name = expected["Spec"]["Name"].as_str().expect("it has one");
        let printed = node.wsw(&["service", "inspect", name]).ok();
        let [mut found]: [Value; 1] = serde_json::from_str(&printed).expect("it is JSON");
        if AUTOMATED.contains(&name) {
            (found, expected) = (timeless(&found), timeless(&expected));
        }
        if recorded.version == Version::V0_1 {
            // 0.1 reported the mode of an endpoint without ports, which Docker leaves out.
            if expected["Endpoint"]["Ports"].is_null() {
                expected["Endpoint"]["Spec"] = json!({});
            }
            // It allocated no addresses. Services get them once it may not come back.
            let endpoint = found["Endpoint"].as_object_mut();
            endpoint.expect("it has one").remove("VirtualIPs");
        }
        assert_eq!(found, expected);
    }
}

/// The parts of an automated service that are the same whenever the test runs.
fn timeless(service: &Value) -> Value {
    let mut spec = service["Spec"].clone();
    if let Some(replicas) = spec.pointer_mut("/Mode/Replicated/Replicas") {
        replicas.take();
    }
    let next_run = service["NextRun"].as_str();
    let without_year = next_run
        .and_then(|time| time.split_once('-'))
        .map(|parts| parts.1);
    json!([
        service["ID"],
        service["CreatedAt"],
        spec,
        service["Endpoint"],
        without_year
    ])
}

/// Tasks of the release: terminated ones as they were, running ones continued or replaced.
fn same_tasks(node: &Node, recorded: &ReleaseOutput) {
    let commands = recorded.by_command.keys();
    for service in commands.filter_map(|command| command.strip_prefix("service ps ")) {
        let found: BTreeMap<String, Value> = node
            .tasks(service)
            .into_iter()
            .map(|task| (task["ID"].as_str().unwrap_or_default().to_owned(), task))
            .collect();
        for row in recorded.rows(&format!("service ps {service}")) {
            let task = found
                .get(&row[0])
                .unwrap_or_else(|| panic!("{row:?} is gone; found {found:#?}"));
            assert_eq!(task["Spec"]["ContainerSpec"]["Image"], row[2], "{task:#}");
            let desired = row[4].to_lowercase();
            if desired != "running" {
                assert_eq!(task["DesiredState"], desired, "{task:#}");
                assert_eq!(task["Status"]["State"], desired, "{task:#}");
            }
        }
    }
}

/// Every line that the release logged is printed. The `tick` of 0.1 counts the seconds, from 1.
fn same_logs(node: &Node, version: Version, tasks: &[String]) {
    assert!(!tasks.is_empty());
    for task in tasks {
        let printed = node.wsw(&["service", "logs", "--raw", task]).ok();
        let expected: String = (1..=printed.lines().count())
            .map(|number| match version {
                Version::V0_1 => format!("tick {number}\n"),
                _ => "tick\n".to_owned(),
            })
            .collect();
        assert_eq!(printed, expected, "{task}");
        let stored = stored_lines(node.data_root(), task);
        assert_eq!(printed.lines().count(), stored, "{task}");
    }
}

/// Lines in the log file of a task.
fn stored_lines(data_root: &Path, task: &str) -> usize {
    let file = data_root.join(format!("logs/1/{task}.log"));
    let bytes = std::fs::read(&file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    bytes.windows(5).filter(|bytes| bytes == b" tick").count()
}

/// Terminated tasks of `tick` with a log on this node.
fn logged(data_root: &Path, recorded: &ReleaseOutput) -> Vec<String> {
    let tasks = recorded.ticking().into_iter();
    tasks
        .filter(|task| data_root.join(format!("logs/1/{task}.log")).is_file())
        .collect()
}

fn certificates(data_root: &Path) -> Vec<Vec<u8>> {
    CERTIFICATES
        .iter()
        .map(|name| std::fs::read(data_root.join(name)).expect("the release wrote it"))
        .collect()
}

/// Objects whose details are not in the record: as `make-data-roots` created them.
fn same_details(node: &Node) {
    let network = node.json("/networks/backend");
    assert_eq!(network["IPAM"]["Config"][0]["Subnet"], "10.7.0.0/24");
    assert_eq!(network["Labels"], json!({"tier": "back"}));
    let labels = node.json("/volumes/data")["Labels"].clone();
    assert_eq!(labels, json!({"keep": "yes"}));
}

/// Secrets with their versions, and configs. Only a task sees the content of a secret.
fn same_payloads(node: &Node, recorded: &ReleaseOutput) {
    same_table(node, recorded, "secret ls", true);
    same_table(node, recorded, "config ls", true);
    let config = node.line("config inspect --pretty box.conf").ok();
    assert!(config.contains("name={{.Service.Name}}"), "{config}");
}

/// The task of `box` gets the secret's second version and the expanded config, on whichever node.
fn payloads_reach_their_task(nodes: &[&Node]) {
    let read = exec_in(nodes, "box", &["cat", "/box.conf", "/run/secrets/password"]);
    assert_eq!(read, "name=box\nsecond");
    let mount = "--secret source=password.v1,target=old";
    let create = format!("service create --name old --mode replicated-job {mount} bb:1");
    nodes[0]
        .line(&format!("{create} cat /run/secrets/old"))
        .ok();
    until("the first version to be printed", || {
        let printed = nodes[0].line("service logs --raw old");
        let is_first = printed.out.trim_end() == "first";
        is_first.then_some(()).ok_or_else(|| printed.to_string())
    });
}

/// The stopped container has its state, log and files; its image, volume and network work.
fn same_container(node: &Node, recorded: &ReleaseOutput) {
    same_table(node, recorded, "network ls", true);
    let mut containers = recorded.rows("ps -a").into_iter();
    let row = containers.find(|row| row.contains(&"ended".to_owned()));
    let format = "{{slice .Id 0 12}} {{.State.Status}} {{.State.ExitCode}} {{.Config.Image}}";
    assert_eq!(
        node.wsw(&["inspect", "--format", format, "ended"]).ok(),
        format!("{} exited 0 built:1\n", row.expect("it was listed")[0])
    );
    for command in ["logs ended", "diff ended"] {
        assert_eq!(node.line(command).ok(), recorded.output(command));
    }
    let copy = node.directory().join("written");
    node.line(&format!("cp ended:/written {}", copy.display()))
        .ok();
    assert_eq!(std::fs::read_to_string(copy).unwrap(), "written\n");
    assert!(node.line("cp ended:/data/file -").ok().contains("volume\n"));
    let run = "run --rm --network local -v data:/data built:1 cat /built /data/file";
    assert_eq!(node.line(run).ok(), "built\nvolume\n");
    let network = node.json("/networks/local");
    assert_eq!(network["IPAM"]["Config"][0]["Subnet"], "172.30.7.0/24");
    assert_eq!(node.line("start -a ended").ok(), "logged\n");
    assert_eq!(node.line("logs ended").ok(), "logged\nlogged\n");
}

/// Compares all objects with the record, as this node shows them.
fn same_objects(node: &Node, recorded: &ReleaseOutput) {
    same_services(node, recorded);
    same_tasks(node, recorded);
    same_table(node, recorded, "service ls", true);
    match recorded.version {
        Version::V0_1 => same_table(node, recorded, "network ls", false),
        _ => same_payloads(node, recorded),
    }
    if recorded.version >= Version::V0_3 {
        same_stack(node, recorded);
    }
    if recorded.version >= Version::V0_4 {
        same_team(node, recorded);
    }
}

/// Users, grants, the paused source, the audit log, and the settings for alerts and backups.
fn same_team(node: &Node, recorded: &ReleaseOutput) {
    for command in ["user ls", "stack grants", "source ls"] {
        same_table(node, recorded, command, true);
    }
    same_table(node, recorded, "audit", false);
    let labels = node.json("/swarm")["Spec"]["Labels"].clone();
    assert_eq!(labels["wsw.volume.backup.to"], "/srv/backups/swarm");
    assert_eq!(labels["wsw.volume.backup.secret"], "backup_keys");
    let alerts = node.line("config inspect --pretty wsw-alerts").ok();
    assert!(alerts.contains("secret: hook"), "{alerts}");
}

/// The releases of the stack, its route with the authority, the claims and the store.
fn same_stack(node: &Node, recorded: &ReleaseOutput) {
    same_table(node, recorded, "stack history shop", true);
    for command in ["route ca", "kv get shop visits"] {
        assert_eq!(node.line(command).ok(), recorded.output(command));
    }
    // The other columns follow the clock, the disk, or the machine's name.
    for (command, columns) in [
        ("route ls", [0, 1, 2, 4]),
        ("volume ls --cluster", [0, 3, 4, 5]),
    ] {
        let chosen = |rows: Vec<Vec<String>>| -> Vec<_> {
            // A status ends with the machine of a standby, and the age of its copy.
            let timeless = |text: &String| text.split(" on ").next().map(str::to_owned);
            let of = |row: &Vec<String>| columns.map(|column| row.get(column).and_then(timeless));
            rows.iter().map(of).collect()
        };
        let expected = chosen(recorded.rows(command));
        // The stored schedule has been due since the New Year after the release.
        let due = "; backup failed: there is no directory /srv/backups";
        let listed = || {
            chosen(rows(
                &node
                    .line(command)
                    .ok()
                    .replace(due, "")
                    .replace(" (overdue)", ""),
            ))
        };
        until_value(command, listed, |found| *found == expected);
    }
}

/// Waits until a command succeeds in the task of a service, on whichever node, and returns its output.
fn exec_in(nodes: &[&Node], service: &str, command: &[&str]) -> String {
    until("the task to run", || {
        let runs = nodes.iter().map(|node| {
            let list = format!("ps -q --filter name=^/{service}[.]");
            let id = node.line(&list).ok();
            node.wsw(&[&["exec", id.trim()], command].concat())
        });
        let (mut passed, failed): (Vec<_>, Vec<_>) = runs.partition(|run| run.code == 0);
        let out = passed.pop().map(|run| run.out);
        out.ok_or_else(|| failed.iter().map(ToString::to_string).collect())
    })
}

/// The database runs on its volume with its secret, and the stack goes back to its first release.
fn stack_goes_on(nodes: &[&Node]) {
    let database = |script| exec_in(nodes, "shop_db", &["sh", "-c", script]);
    assert_eq!(database("cat /data/rows; echo $KEY"), "old\nsesame\n");
    let page = || exec_in(nodes, "shop_web", &["cat", "/www/index.html"]);
    assert_eq!(page(), "two\n");
    nodes[0].line("stack rollback shop").ok();
    until_value("the first page", page, |page| page == "one\n");
    assert_eq!(database("cat /data/rows"), "old\n");
}

/// The same for what belongs to the node that the clients of the record used.
fn same_node(node: &Node, recorded: &ReleaseOutput, certificates_before: &[Vec<u8>]) {
    same_table(node, recorded, "volume ls", true);
    same_table(node, recorded, "image ls --digests", true);
    same_details(node);
    let labels = node.wsw(&["node", "inspect", "self", "--format", "{{.Spec.Labels}}"]);
    assert_eq!(labels.ok(), "map[rack:a]\n");
    let root = node.wsw(&["swarm", "ca"]).ok();
    assert_eq!(root.as_bytes(), certificates_before[0]);
    assert_eq!(certificates(node.data_root()), certificates_before);
    if recorded.version >= Version::V0_2 {
        same_container(node, recorded);
    }
}

/// Data roots of an archive, and what is compared with them after they were opened.
struct Opened {
    release: Release,
    recorded: ReleaseOutput,
    certificates: Vec<Vec<u8>>,
    logged: Vec<String>,
}

impl Opened {
    fn unpack(version: Version, archive: &str) -> Self {
        let release = Release::unpack(version, archive);
        let recorded = ReleaseOutput::read(version, archive);
        // On an empty volume the database would write the same row again.
        if version >= Version::V0_3 {
            let on = |number| {
                release
                    .data_root(number)
                    .join("volumes/shop_rows/_data/rows")
            };
            let rows = (1..=3).map(on).find(|file| file.exists());
            let rows = rows.expect("a node has the volume");
            assert_eq!(std::fs::read_to_string(&rows).unwrap(), "row\n");
            std::fs::write(rows, "old\n").unwrap();
        }
        Self {
            certificates: certificates(&release.data_root(1)),
            logged: logged(&release.data_root(1), &recorded),
            release,
            recorded,
        }
    }

    /// Compares the objects of the swarm with the record, as this manager shows them.
    fn same_swarm(&self, node: &Node) {
        same_nodes(node, &self.recorded);
        same_objects(node, &self.recorded);
    }

    /// Compares what belongs to the first node, and uses the secrets. It adds objects, so it comes last.
    fn same_rest(&self, nodes: &[&Node]) {
        same_logs(nodes[0], self.recorded.version, &self.logged);
        same_node(nodes[0], &self.recorded, &self.certificates);
        if self.recorded.version >= Version::V0_2 {
            payloads_reach_their_task(nodes);
        }
        if self.recorded.version >= Version::V0_3 {
            stack_goes_on(nodes);
        }
        if self.recorded.version >= Version::V0_4 {
            let page = exec_in(nodes, "blog_notes", &["cat", "/data/index.html"]);
            assert_eq!(page, "note\n");
        }
    }
}

fn one_manager_keeps_all_objects(version: Version) {
    let (opened, net) = (Opened::unpack(version, "one-manager"), Net::of(1));
    let mut node = opened.release.start(&net, 1, None);
    opened.same_swarm(&node);
    // The upgraded manager has continued the release's log at its own level, and reads all of it.
    until_value(
        "the feature level to rise",
        || node.log(),
        |log| log.contains("raising the feature level"),
    );
    let is_warned = node.line("info").err.contains("bypass the firewall");
    assert_eq!(is_warned, version < Version::V0_3);
    node.line("swarm join-token --rotate worker").ok();
    node.terminate();
    assert_eq!(encodings(&node), version.continued_encodings());
    node.restart();
    opened.same_swarm(&node);
    opened.same_rest(&[&node]);
}

fn a_locked_manager_opens_with_its_key(version: Version) {
    let (opened, net) = (Opened::unpack(version, "autolock"), Net::of(1));
    let unlock = |node: &Node| {
        let refused = node.wsw(&["service", "ls"]).failed();
        assert!(refused.contains("encrypted"), "{refused}");
        let key = version.text("autolock.key");
        let mut unlock = node.client(Path::new(*WSW), &["swarm", "unlock"]);
        assert_eq!(run_with_input(&mut unlock, key.as_bytes()).1, 0);
        opened.same_swarm(node);
    };
    let mut node = opened.release.start(&net, 1, None);
    unlock(&node);
    // A restart by the new version must leave the keys sealed.
    for _ in 0..2 {
        node.terminate();
        node.restart();
        unlock(&node);
    }
    opened.same_rest(&[&node]);
}

fn three_managers_keep_all_objects(version: Version) {
    let (opened, net) = (Opened::unpack(version, "three-managers"), Net::of(1));
    let nodes = [1, 2, 3].map(|number| opened.release.start(&net, number, None));
    nodes.iter().for_each(|node| opened.same_swarm(node));
    opened.same_rest(&nodes.each_ref());
}
