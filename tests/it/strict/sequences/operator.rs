//! The operator's swarm, project and clients.
//!
//! Owns: the checks after a command, and the way back to a running application.
//! Invariant: a repair claims a volume only for the node with its newest data, so it excuses no loss.

use super::users::Users;
use crate::harness::project::Project;
use crate::harness::shop::{self, FILES, ROWS, Watch, Writes};
use crate::harness::{
    Cluster, Net, Node, Run, SmallDisk, WAIT_TIMEOUT, WSW, guest, over_unix, run_for, until, within,
};
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use wsw_api::automation::STACK;
use wsw_test_support::corrupt::Mutator;

pub const VOLUMES: [&str; 2] = [ROWS, FILES];
/// Number of names that a service can have. Each name of `web` has a port.
pub const NAMES: u16 = 3;
const FIRST_PORT: u16 = 8000;
/// Time for which the operator waits for a command, and for its effects.
pub const PATIENCE: Duration = Duration::from_secs(20);
const EFFECT_PATIENCE: Duration = Duration::from_secs(2);

/// One service of the project. Its name is its role with a number.
#[derive(Default, Clone, Copy)]
pub struct Service {
    pub name: u16,
    pub version: u32,
    pub fails: bool,
}

/// Content of the Compose file.
#[derive(Default, Clone, Copy)]
pub struct File {
    pub db: Service,
    pub web: Service,
    /// `web` is left out without any.
    pub replicas: usize,
    /// Volume of a further service.
    pub helper: Option<&'static str>,
    /// The helper is a global service.
    pub is_global: bool,
    /// Each step changes the subnet of the network or its name, in turn.
    pub network: u8,
    pub secret: u32,
    pub has_standbys: bool,
    pub has_failover: bool,
}

impl File {
    pub fn text(&self) -> String {
        let service = |role: &str, it: Service, keys: &str| {
            let (name, version) = (it.name, it.version);
            format!(
                "  {role}{name}: {{{keys}, environment: {{VERSION: {version}}}, deploy: *fast}}\n"
            )
        };
        let mut text = service("db", self.db, &shop::database(self.db.fails));
        if self.replicas > 0 {
            let program = match self.web.fails {
                true => "files, command: 'hold:/missing:1'",
                false => "lab",
            };
            let (port, scale) = (FIRST_PORT + self.web.name, self.replicas);
            let keys = format!(
                "image: {program}, scale: {scale}, ports: ['{port}:80'], volumes: ['files:/data'], stop_grace_period: 1s"
            );
            text += &service("web", self.web, &keys);
        }
        if let Some(volume) = self.helper {
            // It ignores its stop signal.
            let keys = format!(
                "image: eon01/infinite, volumes: ['{volume}:/data'], stop_grace_period: 700ms"
            );
            // It publishes the port that `web` gets with its next name, and closes connections at once.
            let port = FIRST_PORT + (self.web.name + 1) % NAMES;
            let keys = format!(
                "{keys}, ports: ['{port}:80'], secrets: [word], command: 'busybox nc -ll -p 80 -e true'"
            );
            let mode = if self.is_global {
                "global"
            } else {
                "replicated"
            };
            let settings = format!("{{<<: *fast, mode: {mode}}}");
            text += &service("helper", Service::default(), &keys).replace("*fast", &settings);
        }
        // The tests share a slow machine.
        let standby = if self.has_standbys { "1s" } else { "off" };
        let window = if self.has_failover { "12s" } else { "off" };
        let labels = format!(
            "wsw.volume.backup.pause: 1m, wsw.volume.standby: '{standby}', wsw.volume.failover: '{window}', wsw.volume.standby.pause: 1m"
        );
        let (name, subnet, secret) = (self.network / 2, self.network.div_ceil(2) % 2, self.secret);
        format!(
            "services:\n{text}secrets: {{word: {{content: '{secret}'}}}}
networks: {{default: {{name: app_{name}, ipam: {{config: [{{subnet: 10.77.{subnet}.0/24}}]}}}}}}
volumes:
  rows: {{labels: {{{labels}}}}}
  files: {{labels: {{{labels}, wsw.volume.move: drain}}}}"
        )
    }
}

/// Node 0 is a manager, and [`WORKERS`] follow it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Swarm {
    Small,
    /// It has two more managers. It is never restored, and the daemons of nodes 0 and 1 never restart, which
    /// would hide their leaks.
    Lasting,
}

pub const WORKERS: usize = 2;
const DISK_MEBIBYTES: u64 = 2_048;

/// See the module's documentation.
pub struct Operator {
    pub swarm: Swarm,
    /// Those of [`VOLUMES`].
    pub clients: [Writes; 2],
    tasks: Watch,
    pub cluster: Cluster,
    pub net: Net,
    /// That of the last of the [`WORKERS`].
    pub disk: SmallDisk,
    project: Project,
    users: Users,
    pub file: File,
    /// Chooses the arguments of one command.
    pub dice: Mutator,
    /// For each volume the ID of a snapshot, and the last write that it must have.
    pub snapshots: [Option<(String, u64)>; 2],
    pub backup: Option<PathBuf>,
    begun: Instant,
}

/// Fails if a node runs two tasks of one role that are not replicas.
fn check_tasks(socket: &Path) -> Result<(), String> {
    let answer = over_unix(socket, "GET", "/containers/json", &[]).ok();
    let running = answer.and_then(|it| serde_json::from_str::<Vec<Value>>(&it.body).ok());
    let names = running.iter().flatten().filter_map(|container| {
        let (service, rest) = (container["Names"][0].as_str()?).split_once('.')?;
        Some((service, rest.split('.').next()?))
    });
    let names: Vec<(&str, &str)> = names.collect();
    let role = |service: &str| service.trim_end_matches(char::is_numeric).to_owned();
    for (at, one) in names.iter().enumerate() {
        let is_unasked = |other: &&(&str, &str)| {
            role(one.0) == role(other.0) && (one.0 != other.0 || one.1 == other.1)
        };
        if let Some(other) = names[..at].iter().find(is_unasked) {
            return Err(format!(
                "two writers that nobody asked for: {one:?} and {other:?}"
            ));
        }
    }
    Ok(())
}

impl Operator {
    /// Starts the nodes and the application. Its volumes do not begin on node 0, which cannot leave.
    pub fn start(swarm: Swarm) -> Self {
        let net = Net::of(WORKERS + if swarm == Swarm::Small { 1 } else { 3 });
        let disk = SmallDisk::of(DISK_MEBIBYTES);
        let cluster = Cluster::on_with(&net, |host| match host {
            WORKERS => disk.setup(),
            _ => Default::default(),
        });
        cluster.set_heartbeat("2s");
        shop::load_database(&cluster);
        cluster.load_everywhere("lab", &guest("lab_http"));
        cluster.load_everywhere("files", &guest("files"));
        cluster.manager.create_secret("keys", "word");
        cluster.set_availability(&cluster.manager, "pause");
        net.hosts[0].enter_thread();
        let server = |name| SocketAddr::new(cluster.manager.addr(), FIRST_PORT + name);
        let files = Writes::files((0..NAMES).map(server).collect(), "/keep/");
        let sockets: Vec<PathBuf> = cluster.nodes().map(Node::socket).collect();
        let operator = Self {
            swarm,
            clients: [Writes::rows(&cluster), files],
            tasks: Watch::start(move || sockets.iter().try_for_each(|it| check_tasks(it))),
            users: Users::create(&cluster.manager),
            cluster,
            net,
            disk,
            project: Project::new(""),
            file: File {
                replicas: 1,
                has_standbys: true,
                ..File::default()
            },
            dice: Mutator::new(0),
            snapshots: [None, None],
            backup: None,
            begun: Instant::now(),
        };
        operator.project.compose(&operator.file.text());
        operator.project.deploy(&operator.cluster.manager).ok();
        operator.clients.iter().for_each(Writes::goes_on);
        (operator.cluster).set_availability(&operator.cluster.manager, "active");
        for node in &operator.cluster.workers[WORKERS..] {
            operator.wsw(&format!("node promote {}", node.id())).ok();
        }
        operator
    }

    pub fn numbers(&self) -> Range<usize> {
        0..self.net.hosts.len()
    }

    /// Lowest number of the nodes whose daemons may be killed.
    pub fn first_victim(&self) -> usize {
        if self.swarm == Swarm::Small { 0 } else { 2 }
    }

    pub fn node(&self, number: usize) -> &Node {
        self.cluster.nodes().nth(number).expect("it exists")
    }

    pub fn node_mut(&mut self, number: usize) -> &mut Node {
        match number {
            0 => &mut self.cluster.manager,
            _ => &mut self.cluster.workers[number - 1],
        }
    }

    pub fn note(&self, text: &str) {
        println!("{:6.1} {text}", self.begun.elapsed().as_secs_f32());
    }

    /// Types a command on a node, and closes the client if it takes longer.
    pub fn type_on(&self, node: usize, line: &str, patience: Duration) -> Run {
        self.note(&format!("node {node}: wsw {line}"));
        let words: Vec<&str> = line.split(' ').collect();
        let mut client = match self.users.typist(line) {
            Some(user) => user.command(line),
            None => self.node(node).client(Path::new(*WSW), &words),
        };
        let run = run_for(client.current_dir(self.project.path()), patience);
        if run.code != 0 {
            let why = run.err.lines().last().unwrap_or_default();
            self.note(&format!("  exit code {}: {why}", run.code));
        }
        assert!(!run.err.contains("panicked at"), "{run}");
        run
    }

    /// Types a command on the manager.
    pub fn wsw(&self, line: &str) -> Run {
        self.type_on(0, line, PATIENCE)
    }

    pub fn deploy(&self, file: File, patience: Duration) -> Run {
        let describe = |role, it: Service| {
            let fails = if it.fails { " that fails" } else { "" };
            format!("{role}{} in version {}{fails}", it.name, it.version)
        };
        let (db, web) = (describe("db", file.db), describe("web", file.web));
        let (replicas, helper) = (file.replicas, file.helper.unwrap_or("none"));
        self.note(&format!(
            "the project has {db}, {replicas} of {web}, a helper on {helper}"
        ));
        // Services come and go, and leave their volumes behind.
        let deployed = self.deploy_text(&file.text(), " --force", patience);
        if deployed.out.ends_with("is complete.\n") {
            self.check_project(file);
        }
        deployed
    }

    /// Checks that the swarm has the services of the file and no others, and runs only their versions.
    fn check_project(&self, file: File) {
        let named = |role: &str, it: Service| (format!("app_{role}{}", it.name), it.version);
        let web = (file.replicas > 0).then(|| named("web", file.web));
        let helper = file.helper.map(|_| named("helper", Service::default()));
        let wanted =
            BTreeMap::from_iter([named("db", file.db)].into_iter().chain(web).chain(helper));

        // Both lists are empty while a fault leaves the swarm without a leader.
        let (mut services, tasks) = (self.list("/services"), self.list("/tasks"));
        services.retain(|it| it["Spec"]["Labels"][STACK] == "app");
        assert!([0, wanted.len()].contains(&services.len()), "{services:?}");
        for service in services {
            let version = wanted[service["Spec"]["Name"].as_str().unwrap()];
            let own = tasks.iter().filter(|it| it["ServiceID"] == service["ID"]);
            for task in own.filter(|it| it["DesiredState"] == "running") {
                let variables = task["Spec"]["ContainerSpec"]["Env"].to_string();
                assert!(
                    variables.contains(&format!("\"VERSION={version}\"")),
                    "{task}"
                );
            }
        }
    }

    pub fn deploy_text(&self, text: &str, flags: &str, patience: Duration) -> Run {
        self.project.compose(text);
        self.type_on(0, &format!("deploy --yes --timeout 4s{flags}"), patience)
    }

    /// Rows of a list of the manager; none while it has no leader.
    pub fn list(&self, path: &str) -> Vec<Value> {
        serde_json::from_str(&self.cluster.manager.api("GET", path, &[]).body).unwrap_or_default()
    }

    /// A number that grows with the data of a node's copy; 0 without one.
    fn size(&self, node: usize, volume: usize) -> usize {
        let node = self.node(node);
        match VOLUMES[volume] {
            ROWS if node.volume(ROWS).join("db").exists() => shop::journal(node).len(),
            ROWS => 0,
            name => std::fs::read_dir(node.volume(name)).map_or(0, Iterator::count),
        }
    }

    /// Node with the newest data of a volume.
    pub fn holder(&self, volume: usize) -> usize {
        self.numbers()
            .max_by_key(|node| self.size(*node, volume))
            .unwrap_or_default()
    }

    /// Gives a command time to take effect, ends a cut, and checks.
    pub fn look(&mut self) {
        let is_there = |task: &Value| match task["Status"]["State"].as_str() {
            Some("running") => task["DesiredState"] == "running",
            state => matches!(state, Some("shutdown" | "failed" | "complete" | "rejected")),
        };
        if self.dice.below(3) > 0 {
            within(EFFECT_PATIENCE, || self.list("/tasks").iter().all(is_there));
        }
        self.net.heal();
        self.check();
        self.users.check();
    }

    fn check(&self) {
        self.tasks.assert_fine();
        (self.clients.iter()).for_each(|client| client.watch.assert_fine());
        self.cluster.nodes().for_each(shop::assert_one_server);
        // At the end of a move no node has the volume under its name for a moment.
        let has_rows = || self.size(self.holder(0), 0) > 0;
        assert!(within(PATIENCE, has_rows), "no node has {ROWS}");
        let last = self.clients[1].last();
        let has_files = |node: &Node| {
            let directory = node.volume(FILES);
            (1..=last).all(|number| directory.join(number.to_string()).exists())
        };
        assert!(
            within(PATIENCE, || self.cluster.nodes().any(has_files)),
            "no node has the {last} acknowledged uploads of {FILES}"
        );
    }

    pub fn leave_and_join(&self, worker: usize) {
        self.type_on(worker, "swarm leave --force", WAIT_TIMEOUT);
        let token = until("the token", || {
            let run = self.cluster.manager.line("swarm join-token -q worker");
            (run.code == 0).then_some(run.out).ok_or(run.err)
        });
        let remote = self.cluster.manager.remote();
        let join = format!("swarm join --token {} {remote}", token.trim());
        self.type_on(worker, &join, PATIENCE);
    }

    /// Makes all nodes ready and active members.
    pub fn gather_nodes(&self) {
        self.net.heal();
        for number in self.numbers() {
            until("a ready node", || {
                let (id, nodes) = (self.node(number).id(), self.list("/nodes"));
                match nodes.iter().find(|node| node["ID"] == id) {
                    None if number > 0 && !nodes.is_empty() => self.leave_and_join(number),
                    Some(node) if node["Spec"]["Availability"] != "active" => {
                        self.wsw(&format!("node update --availability active {id}"));
                    }
                    Some(node) if node["Status"]["State"] == "ready" => return Ok(()),
                    _ => {}
                }
                Err(format!("node {number} is {id}: {nodes:?}"))
            });
        }
    }

    /// Gives the volumes that wait for a decision the node that has their data.
    fn claim_volumes(&self, refusal: &str) {
        let ids: Vec<String> = self.cluster.nodes().map(Node::id).collect();
        let mut claims = self.list("/wsw/volumes");
        claims.retain(|claim| claim["Stray"] != true);
        for (volume, name) in VOLUMES.into_iter().enumerate() {
            let needs_home = match claims.iter().find(|claim| claim["Name"] == name) {
                Some(claim) => {
                    let is_usual = [
                        "ready",
                        "node down",
                        "unconfirmed",
                        "reserved",
                        "backing up",
                    ]
                    .contains(&claim["Status"].as_str().unwrap_or_default());
                    claim["Move"].is_null()
                        && !(is_usual && ids.iter().any(|id| claim["NodeID"] == *id))
                }
                None => refusal.contains("volume claim") && refusal.contains(name),
            };
            if needs_home {
                self.wsw(&format!(
                    "volume claim -f {name} {}",
                    ids[self.holder(volume)]
                ));
            }
        }
    }

    /// Waits until the list of problems agrees with the clients: a service that is to run and has no problem
    /// answers, and one that answers with all its tasks has none.
    pub fn compare_problems(&self) {
        for (role, client) in ["app_db", "app_web"].into_iter().zip(&self.clients) {
            until("the problems to agree with the client", || {
                // A killed `service run` leaves its service for some minutes.
                let has_role = |name: &str| name.starts_with(role) && !name.contains("-run-");
                let is_own = |name: &Value| name.as_str().is_some_and(has_role);
                let mut services = self.list("/services?status=true");
                services.retain(|it| is_own(&it["Spec"]["Name"]));
                let sum = |key: &str| -> u64 {
                    services
                        .iter()
                        .filter_map(|it| it["ServiceStatus"][key].as_u64())
                        .sum()
                };
                let mut problems = self.cluster.manager.problems();
                problems.retain(|it| {
                    it["Object"] == "service"
                        && is_own(&it["Name"])
                        && it["Kind"] != "update paused"
                });
                let before = client.total();
                let answers = within(EFFECT_PATIENCE, || client.total() > before + 1);
                let agrees = match problems.is_empty() {
                    true => answers || sum("DesiredTasks") == 0,
                    false => !answers || sum("RunningTasks") < sum("DesiredTasks"),
                };
                agrees
                    .then_some(())
                    .ok_or_else(|| format!("{role} answers: {answers}; {problems:#?}"))
            });
        }
    }

    /// Does what it takes until both clients write again.
    pub fn repair(&mut self) {
        self.note("repair");
        self.file.replicas = self.file.replicas.max(1);
        // A project is refused while a global service mounts a volume with a standby.
        self.file.is_global &= !self.file.has_standbys;
        let mut refusal = String::new();
        until("the application to run again", || {
            self.gather_nodes();
            self.claim_volumes(&refusal);
            // As under Compose, a network that the project has dropped keeps its subnet.
            if refusal.contains("Pool overlaps") {
                self.type_on(0, "network prune -f", PATIENCE);
            }
            let deployed = self.deploy(self.file, PATIENCE);
            let totals = || self.clients.each_ref().map(Writes::total);
            let before = totals();
            let goes_on = || (totals().iter().zip(before)).all(|(now, before)| *now > before + 1);
            let has_recovered = within(2 * EFFECT_PATIENCE, goes_on);
            self.check();
            refusal = deployed.err;
            if has_recovered {
                return Ok(());
            }
            let [claims, tasks] = ["volume ls --cluster", "stack ps --no-trunc app"]
                .map(|line| self.cluster.manager.line(line).out);
            Err(format!("{refusal}\n{claims}{tasks}"))
        });
    }

    pub fn restart_database(&mut self) {
        self.file.db.version += 1;
        self.repair();
    }
}
