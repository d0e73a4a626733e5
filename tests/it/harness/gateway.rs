//! Swarms with routes: web servers of both kinds, and clients of the gateway.
//!
//! The test's thread moves into the network of a host, so ports 80 and 443 are its own.

use super::programs::program_images;
use super::{
    Client, Cluster, Net, Node, Response, guest_path, processes_below, run, until, until_value,
};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde_json::Value;
use std::net::{IpAddr, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::process::Command;

/// Answers like the guest `hello_http`, and logs `/bytes/1` like `lab_http`.
const NGINX: &str = r#"user web; pid /tmp/nginx.pid; error_log stderr; events {}
http {
    access_log off; log_format written "written 1"; client_max_body_size 0;
    server {
        listen 80;
        location / { return 200 "Hello from $hostname!\n"; }
        location /wait/ { limit_rate 100; return 200 "Hello from $hostname!\n"; }
        location /bytes/ { access_log /dev/stdout written; return 200 x; }
        location /headers { return 200 "cookie: $http_cookie\nforwarded: $http_forwarded\nauthorization: $http_authorization\nx-auth-request-user: $http_x_auth_request_user\nx-forwarded-for: $http_x_forwarded_for\nx-forwarded-host: $http_x_forwarded_host\nx-forwarded-prefix: $http_x_forwarded_prefix\nx-forwarded-proto: $http_x_forwarded_proto\nx-forwarded-user: $http_x_forwarded_user\nx-real-ip: $http_x_real_ip\n"; }
    }
}"#;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Container,
    Wasm,
}

/// A swarm whose clients are on the manager's host.
pub struct Site {
    pub cluster: Cluster,
    pub net: Net,
    pub kind: Kind,
}

impl std::ops::Deref for Site {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.cluster.manager
    }
}

impl Site {
    pub fn of(nodes: usize, kind: Kind) -> Self {
        let net = Net::of(nodes);
        let cluster = Cluster::on(&net);
        net.hosts[0].enter_thread();
        Self::with(net, cluster, kind)
    }

    /// A swarm with one more host, which has no node and on which its clients are. Its nodes reach an authority
    /// there, and store secrets with keys of their own.
    pub fn with_outside(nodes: usize, kind: Kind) -> Self {
        let net = Net::of(nodes + 1);
        let node = |at| {
            let mut setup = super::acme::client_of(&net.hosts[nodes]);
            setup.flags.extend([
                "--offline-key".into(),
                format!("{}/key{at}", net.directory().display()),
            ]);
            net.node_with(at, setup)
        };
        let cluster = Cluster {
            manager: node(0),
            workers: (1..nodes).map(node).collect(),
        };
        cluster.manager.line("swarm init").ok();
        cluster.workers.iter().for_each(|node| cluster.join(node));
        cluster.wait_states(&["ready"], nodes);
        cluster.load_infinite();
        net.hosts[nodes].enter_thread();
        Self::with(net, cluster, kind)
    }

    pub fn outside(&self) -> &super::Host {
        self.net.hosts.last().expect("it has hosts")
    }

    fn with(net: Net, cluster: Cluster, kind: Kind) -> Self {
        if kind == Kind::Container {
            let [nginx, ..] = program_images(cluster.manager.directory());
            for node in cluster.nodes() {
                node.line(&format!("load -q -i {}", nginx.display())).ok();
            }
            store(&cluster.manager, "config", "nginx", NGINX);
        }
        Self { cluster, net, kind }
    }

    /// Creates a web server. Flags with a `=` and without a `-` in front are labels below `wsw.http.`.
    pub fn serve(&self, name: &str, flags: &str) {
        self.create(name, flags, "hello_http").ok();
    }

    /// The same with this guest for WebAssembly.
    pub fn create(&self, name: &str, flags: &str, guest: &str) -> super::Run {
        let image = match self.kind {
            Kind::Container => "--config source=nginx,target=/etc/nginx/nginx.conf --hostname {{.Task.Name}} --no-resolve-image shop/nginx".into(),
            Kind::Wasm => guest_path(guest),
        };
        create(self, name, flags, &image)
    }

    /// Creates a container, and returns a socket on its port 80.
    pub fn stand_in(&self, name: &str, flags: &str) -> TcpListener {
        create(self, name, flags, "--no-resolve-image eon01/infinite").ok();
        let (_, pid) = self.wait_running(name, 1).pop_first().expect("it runs");
        let network = std::fs::File::open(format!("/proc/{pid}/ns/net")).expect("it runs");
        let inside = std::thread::spawn(move || {
            move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network))?;
            TcpListener::bind("0.0.0.0:80")
        });
        inside.join().unwrap().expect("root can enter a namespace")
    }
}

/// Creates a service, with the flags of [`Site::serve`].
pub fn create(node: &Node, name: &str, flags: &str, image: &str) -> super::Run {
    let word = |flag: &str| match flag.starts_with('-') {
        true => flag.to_owned(),
        false => format!("--label=wsw.http.{flag}"),
    };
    let flags: Vec<String> = flags.split_whitespace().map(word).collect();
    node.line(&format!(
        "service create -q --name {name} {} {image}",
        flags.join(" ")
    ))
}

/// Creates a secret or a config, or a new version of it.
pub fn store(node: &Node, kind: &str, name: &str, content: &str) {
    let file = node.directory().join("content");
    std::fs::write(&file, content).expect("the directory is writable");
    let exists = node.line(&format!("{kind} inspect {name}")).code == 0;
    let verb = if exists { "update" } else { "create" };
    node.line(&format!("{kind} {verb} {name} {}", file.display()))
        .ok();
}

/// Requests with curl, whatever the host of their URL, to the gateway at one address.
#[derive(Clone)]
pub struct Visitor {
    flags: Vec<String>,
}

impl Visitor {
    pub fn at(node: &Node) -> Self {
        Self::of(&node.addr().to_string())
    }

    /// An IPv6 address is in brackets.
    pub fn of(address: &str) -> Self {
        let flags = vec![format!("--connect-to"), format!("::{address}:")];
        Self { flags }
    }

    pub fn with(&self, flags: &[&str]) -> Self {
        let more = flags.iter().map(|flag| (*flag).to_owned());
        let flags = self.flags.iter().cloned().chain(more).collect();
        Self { flags }
    }

    /// Trusts the swarm's internal authority.
    pub fn trusting(&self, manager: &Node) -> Self {
        let root = until_value(
            "the authority",
            || manager.line("route ca"),
            |it| it.code == 0,
        );
        assert!(!root.out.contains("PRIVATE"), "{root}");
        let file = manager.directory().join("ca.pem");
        std::fs::write(&file, root.out).expect("the directory is writable");
        self.with(&["--cacert", &file.to_string_lossy()])
    }

    pub fn command(&self, url: &str) -> Command {
        let mut command = Command::new("curl");
        command.args(["-q", "-sS", "--noproxy", "*", "--path-as-is"]);
        command.args(&self.flags).arg(url);
        command
    }

    pub fn try_get(&self, url: &str) -> Result<Response, String> {
        let done = run(self.command(url).arg("-i"));
        let parts = done.out.split_once("\r\n\r\n").filter(|_| done.code == 0);
        let (head, body) = parts.ok_or_else(|| done.to_string())?;
        Ok(Response {
            status: head
                .split(' ')
                .nth(1)
                .and_then(|it| it.parse().ok())
                .unwrap_or(0),
            head: head.to_owned(),
            body: body.to_owned(),
        })
    }

    #[track_caller]
    pub fn get(&self, url: &str) -> Response {
        self.try_get(url).unwrap_or_else(|error| panic!("{error}"))
    }

    /// Waits until a URL has this status.
    #[track_caller]
    pub fn wait(&self, url: &str, status: u16) -> Response {
        until(&format!("status {status} of {url}"), || {
            match self.try_get(url)? {
                response if response.status == status => Ok(response),
                other => Err(format!("{other:?}")),
            }
        })
    }

    /// Service and slot of the tasks that answer this many requests on one connection.
    #[track_caller]
    pub fn slots(&self, url: &str, count: usize) -> Vec<String> {
        let all = run(&mut self.command(&format!("{url}#[1-{count}]"))).ok();
        let slot = |line: &str| {
            Some(
                line.strip_prefix("Hello from ")?
                    .rsplit_once('.')?
                    .0
                    .to_owned(),
            )
        };
        all.lines()
            .map(|line| slot(line).unwrap_or(line.into()))
            .collect()
    }
}

/// Opens a connection to port 80.
pub fn plain(address: IpAddr) -> Client {
    Client::of(TcpStream::connect((address, 80)).expect("the gateway listens"))
}

/// Process IDs of a node's gateways.
pub fn gateways(node: &Node) -> Vec<i32> {
    processes_below(&node.directory().join("e/gateway"))
}

/// Row of `route ls`, by the name of its route.
pub fn listed(node: &Node, route: &str) -> Value {
    let rows = node.line("route ls --format json").out;
    let mut rows = rows
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).expect("it is JSON"));
    rows.find(|row| row["Name"] == route).unwrap_or_default()
}
