//! Overlay networks as programs in containers see them.
//!
//! Owns: commands in the mount and network namespaces of a container, and open connections from
//! there. Neither needs the daemon of the container's node, so they work while it is dead.

use super::cluster::Cluster;
use super::command::{Run, run};
use super::leftovers::processes_below;
use super::node::Node;
use super::wait::{WAIT_TIMEOUT, until_value};
use serde_json::Value;
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use wsw_test_support::prerequisites::Prerequisite;

/// Script of a server on port 80, or that of the variable `PORT`: `/` is the container's host name,
/// `/cgi-bin/client` the client's address. Port 90 sends everything back.
pub const SERVER: &str = r#"
    busybox mkdir -p /www/cgi-bin
    hostname > /www/index.html
    printf '#!/bin/sh\necho "Content-Type: text/plain\r"; echo "\r"; echo $REMOTE_ADDR\n' > /www/cgi-bin/client
    busybox chmod 755 /www/cgi-bin/client
    busybox nc -ll -p 90 -e cat &
    exec httpd -f -p ${PORT:-80} -h /www"#;

/// Seconds for loading a page. A connection to an unreachable address would wait for minutes.
const LIMIT: &str = "5";

/// Kernel feature that containers in overlay networks need. Machines that are containers themselves
/// may lack its file.
pub fn tun() -> Prerequisite<'static> {
    Prerequisite::Feature("tun", std::fs::File::open("/dev/net/tun").is_ok())
}

/// Creates a service of [`SERVER`].
#[track_caller]
pub fn create_server(node: &Node, name: &str, flags: &str) {
    let create = format!("service create -q --name {name} {flags} eon01/infinite sh -c");
    node.line_with(&create, &[&[SERVER]]).ok();
}

/// Address of a service in a network, according to `service inspect`.
pub fn vip(node: &Node, service: &str, network: &str) -> String {
    let found = node.json(&format!("/services/{service}"));
    let id = network_id(node, network);
    let vips = found["Endpoint"]["VirtualIPs"].as_array().into_iter();
    let address = vips
        .flatten()
        .find(|vip| vip["NetworkID"] == id)
        .and_then(|vip| vip["Addr"].as_str()?.split('/').next());
    address.unwrap_or_default().to_owned()
}

fn network_id(node: &Node, name: &str) -> Value {
    node.json(&format!("/networks/{name}"))["Id"].take()
}

/// Process ID of a node's net shim.
pub fn net_shim(node: &Node) -> Option<i32> {
    let is_shim = |pid: &i32| {
        std::fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| {
            line.split(|byte| *byte == 0)
                .any(|word| word == b"net-shim")
        })
    };
    processes_below(node.directory()).into_iter().find(is_shim)
}

/// Running container of a service, or a standalone one.
#[derive(Debug, Clone)]
pub struct Container {
    pid: i64,
    /// Task ID; that of the container if it has no service.
    pub task: String,
    /// Node ID.
    pub node: String,
    /// Network IDs with the container's addresses, as `10.0.1.3/24`.
    pub addresses: Vec<(Value, String)>,
}

impl Container {
    /// All running containers of a service, on all nodes.
    #[track_caller]
    pub fn all(manager: &Node, service: &str) -> Vec<Self> {
        let tasks = manager.tasks(service).into_iter();
        let running = tasks.filter(|task| {
            task["Status"]["State"] == "running" && task["DesiredState"] == "running"
        });
        running.map(|task| Self::of(&task)).collect()
    }

    /// Waits until exactly `count` containers of a service run.
    #[track_caller]
    pub fn wait(manager: &Node, service: &str, count: usize) -> Vec<Self> {
        manager.wait_running(service, count);
        let found = || Self::all(manager, service);
        until_value("the same containers", found, |all| all.len() == count)
    }

    /// Waits for the only container of a service.
    #[track_caller]
    pub fn only(manager: &Node, service: &str) -> Self {
        let mut all = Self::wait(manager, service, 1);
        all.pop().expect("there is one")
    }

    /// Running container without a service.
    #[track_caller]
    pub fn standalone(node: &Node, name: &str) -> Self {
        let found = node.json(&format!("/containers/{name}/json"));
        let networks = found["NetworkSettings"]["Networks"].as_object();
        let addresses = networks.into_iter().flatten().map(|(_, endpoint)| {
            let address = endpoint["IPAddress"].as_str().unwrap_or_default();
            (endpoint["NetworkID"].clone(), address.to_owned())
        });
        Self {
            pid: found["State"]["Pid"].as_i64().expect("it runs"),
            task: found["Id"].as_str().unwrap_or_default().to_owned(),
            node: node.id(),
            addresses: addresses.collect(),
        }
    }

    fn of(task: &Value) -> Self {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let attachments = task["NetworksAttachments"].as_array().into_iter().flatten();
        let addresses = attachments.map(|attachment| {
            let id = attachment["Network"]["ID"].clone();
            (id, text(&attachment["Addresses"][0]))
        });
        Self {
            pid: task["Status"]["ContainerStatus"]["PID"]
                .as_i64()
                .unwrap_or(0),
            task: text(&task["ID"]),
            node: text(&task["NodeID"]),
            addresses: addresses.collect(),
        }
    }

    /// Its address in a network.
    #[track_caller]
    pub fn address(&self, manager: &Node, network: &str) -> String {
        let id = network_id(manager, network);
        let own = self.addresses.iter().find(|(network, _)| *network == id);
        let (_, address) = own.unwrap_or_else(|| panic!("{self:?} is not in {network}"));
        address.split('/').next().unwrap_or_default().to_owned()
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut command = Command::new("nsenter");
        // A proxy of the test's environment would be used inside, too.
        command
            .env_clear()
            .env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin")
            .args(["--target", &self.pid.to_string(), "--mount", "--net", "--"])
            .arg("/bin/busybox")
            .args(words);
        command
    }

    /// Runs a program of busybox inside.
    #[track_caller]
    pub fn run(&self, words: &[&str]) -> Run {
        run(&mut self.command(words))
    }

    /// Loads a page, or returns the error message.
    #[track_caller]
    pub fn load(&self, url: &str) -> Result<String, String> {
        let limited = [
            "timeout",
            LIMIT,
            "/bin/busybox",
            "wget",
            "-q",
            "-O",
            "-",
            url,
        ];
        let done = self.run(&limited);
        if done.code == 0 {
            Ok(done.out.trim().to_owned())
        } else {
            Err(done.to_string())
        }
    }

    /// Client's address as the server at `host` sees it.
    pub fn seen_by(&self, host: &str) -> Result<String, String> {
        let page = self.load(&format!("http://{host}/cgi-bin/client"))?;
        let address = page.trim_matches(['[', ']']);
        Ok(address.trim_start_matches("::ffff:").to_owned())
    }

    /// Asks the DNS server for the records of a name: `a`, `aaaa`. The name is asked as it is,
    /// without the search list.
    #[track_caller]
    pub fn look_up(&self, kind: &str, name: &str) -> Result<BTreeSet<String>, String> {
        let kind = format!("-type={kind}");
        let done = self.run(&["nslookup", &kind, &format!("{name}.")]);
        if done.code != 0 {
            return Err(done.to_string());
        }
        let lines = done.out.lines();
        // The server's own address is separated by a tab.
        let found = lines.filter_map(|line| line.strip_prefix("Address: "));
        Ok(found.map(str::to_owned).collect())
    }

    /// Waits until a name has exactly these addresses.
    #[track_caller]
    pub fn wait_name<'a>(&self, name: &str, wanted: impl IntoIterator<Item = &'a str>) {
        let wanted: BTreeSet<String> = wanted.into_iter().map(str::to_owned).collect();
        let found = || self.look_up("a", name);
        let what = format!("{name} to be {wanted:?}");
        drop(until_value(&what, found, |found| {
            found.as_ref() == Ok(&wanted)
        }));
    }

    /// Name that belongs to an address.
    pub fn name_of(&self, address: &str) -> Result<String, String> {
        let done = self.run(&["nslookup", address]);
        let name = done.out.split_once("name = ").map(|(_, rest)| rest);
        name.and_then(|rest| rest.lines().next())
            .map(|name| name.trim_end_matches('.').to_owned())
            .ok_or_else(|| done.to_string())
    }

    /// Connects to port 90 of a [`SERVER`].
    #[track_caller]
    pub fn connect(&self, host: &str) -> Conversation {
        let mut command = Command::new("nsenter");
        command
            .args(["--target", &self.pid.to_string(), "--mount", "--net", "--"])
            .args(["/bin/busybox", "nc", host, "90"]);
        Conversation::start(&mut command)
    }
}

/// Open connection to a server that sends everything back.
pub struct Conversation {
    client: Child,
    input: ChildStdin,
    lines: Receiver<String>,
}

impl Conversation {
    fn start(command: &mut Command) -> Self {
        let mut client = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("nsenter is installed");
        let input = client.stdin.take().expect("it is piped");
        let output = client.stdout.take().expect("it is piped");
        let (send, lines) = channel();
        std::thread::spawn(move || {
            BufReader::new(output)
                .lines()
                .map_while(Result::ok)
                .try_for_each(|line| send.send(line))
        });
        Self {
            client,
            input,
            lines,
        }
    }

    /// Sends a line and waits until it is back.
    #[track_caller]
    pub fn say(&mut self, line: &str) {
        writeln!(self.input, "{line}").expect("the connection is open");
        match self.lines.recv_timeout(WAIT_TIMEOUT) {
            Ok(answer) => assert_eq!(answer, line),
            Err(error) => panic!("{line:?} did not come back: {error}"),
        }
    }

    /// Sends a line and waits until the connection has ended without an answer.
    #[track_caller]
    pub fn wait_reset(mut self) {
        writeln!(self.input, "anybody there?").expect("the client runs");
        let answer = self.lines.recv_timeout(WAIT_TIMEOUT);
        assert_eq!(answer, Err(RecvTimeoutError::Disconnected));
    }
}

impl Drop for Conversation {
    fn drop(&mut self) {
        let _ = self.client.kill();
        let _ = self.client.wait();
    }
}

impl Cluster {
    /// Containers of a service with one on each node, in the order of [`Cluster::nodes`].
    #[track_caller]
    pub fn containers(&self, service: &str) -> Vec<Container> {
        let mut all = Container::wait(&self.manager, service, self.workers.len() + 1);
        let nodes = self.nodes().map(Node::id).collect::<Vec<_>>();
        all.sort_by_key(|container| nodes.iter().position(|node| *node == container.node));
        all
    }
}
