//! A service with a volume, as a container or a Wasm task. Each start appends `x` to the file `starts`.

use super::containers::infinite;
use super::{Cluster, Node, Setup, guest, load_everywhere, until, until_value};
use serde_json::Value;
use std::path::PathBuf;

/// Kind of a service's tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Workload {
    Container,
    Wasm,
}

impl Workload {
    /// Loads the image of [`Self::create`].
    pub fn load<'a>(self, nodes: impl IntoIterator<Item = &'a Node>) {
        for node in nodes {
            match self {
                Self::Wasm => load_everywhere([node], "files", &guest("files")),
                Self::Container => {
                    let archive = infinite(node.directory());
                    node.wsw(&["load", "-i", &archive.to_string_lossy()]).ok();
                }
            }
        }
    }

    /// Creates a service that mounts a volume at `/data`, without waiting for it.
    pub fn create(self, manager: &Node, name: &str, mount: &str, flags: &[&str]) {
        let program: &[&str] = match self {
            Self::Wasm => &["files:latest", "append:/data/starts:x", "wait"],
            Self::Container => &[
                super::containers::INFINITE,
                "sh",
                "-c",
                "printf x >>/data/starts; exec tail -f /dev/null",
            ],
        };
        let create =
            format!("service create -d --name {name} --restart-delay 1s --stop-grace-period 1s");
        let mount = format!("target=/data,{mount}");
        manager
            .line_with(&create, &[&["--mount", &mount], flags, program])
            .ok();
    }

    /// Starts a drained manager and two workers. The service `db` runs on the first one, with the
    /// volume `data`.
    pub fn database(self, flags: &[&str]) -> Cluster {
        self.database_on(Cluster::of(2), flags)
    }

    /// The same in an existing cluster.
    pub fn database_on(self, cluster: Cluster, flags: &[&str]) -> Cluster {
        cluster.set_heartbeat("10s");
        self.load(cluster.nodes());
        cluster.set_availability(&cluster.manager, "drain");
        cluster.set_availability(&cluster.workers[1], "pause");
        self.create(&cluster.manager, "db", "source=data", flags);
        cluster.workers[0].wait_starts("data", 1);
        cluster.manager.wait_running("db", 1);
        cluster.set_availability(&cluster.workers[1], "active");
        cluster
    }
}

impl Cluster {
    /// Starts a manager, and a worker for each setup.
    pub fn with_workers(setups: impl IntoIterator<Item = Setup>) -> Self {
        let mut cluster = Self::of(0);
        for setup in setups {
            let worker = Self::apart_of(setup);
            cluster.join(&worker);
            cluster.workers.push(worker);
        }
        cluster
    }

    pub fn set_availability(&self, node: &Node, availability: &str) {
        let update = format!("node update --availability {availability} {}", node.id());
        // A status of the node may change its version meanwhile.
        until("the node's update", || match self.manager.line(&update) {
            run if run.code == 0 => Ok(()),
            run => Err(run.err),
        });
    }
}

impl Node {
    /// Directory of a volume's files.
    pub fn volume(&self, name: &str) -> PathBuf {
        self.data_root().join("volumes").join(name).join("_data")
    }

    /// Waits until tasks have started so often on this node's copy of a volume.
    pub fn wait_starts(&self, volume: &str, count: usize) {
        let path = self.volume(volume).join("starts");
        let starts = || std::fs::read_to_string(&path).unwrap_or_default().len();
        until_value("the task's start", starts, |starts| *starts == count);
    }

    /// Claim of a volume, as the API shows it.
    pub fn claim(&self, volume: &str) -> Value {
        until("the list of claims", || {
            let answer = self.api("GET", "/wsw/volumes", b"");
            let claims: Vec<Value> =
                serde_json::from_str(&answer.body).map_err(|_| answer.body.clone())?;
            claims
                .into_iter()
                .find(|claim| claim["Name"] == volume)
                .ok_or(answer.body)
        })
    }

    /// Waits until the move of a volume is in this phase, or over.
    pub fn wait_phase(&self, volume: &str, phase: Option<&str>) -> Value {
        let is_there = |claim: &Value| claim["Move"]["Phase"].as_str() == phase;
        until_value("the phase of the move", || self.claim(volume), is_there)
    }

    pub fn create_secret(&self, name: &str, content: &str) {
        let file = self.directory().join(name);
        std::fs::write(&file, content).expect("the directory is writable");
        self.wsw(&["secret", "create", name, &file.to_string_lossy()])
            .ok();
    }

    /// Waits until `service ps` shows these words as an error of a wanted task.
    pub fn wait_reason(&self, service: &str, words: &str) {
        let ps = "service ps --no-trunc --format {{.DesiredState}}:{{.Error}}";
        let errors = || self.line_with(ps, &[&[service]]).ok();
        let has_it = |line: &str| !line.starts_with("Shutdown") && line.contains(words);
        until_value(words, errors, |errors| errors.lines().any(has_it));
    }

    /// Waits until `volume ls --cluster` prints this text for a template.
    pub fn wait_claims(&self, format: &str, expected: &str) {
        let list = || {
            self.wsw(&["volume", "ls", "--cluster", "--format", format])
                .ok()
        };
        until_value("the claims", list, |list| list.trim() == expected);
    }
}

impl From<super::gateway::Kind> for Workload {
    fn from(kind: super::gateway::Kind) -> Self {
        match kind {
            super::gateway::Kind::Container => Self::Container,
            super::gateway::Kind::Wasm => Self::Wasm,
        }
    }
}
