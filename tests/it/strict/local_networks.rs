//! Networks of one node with the stock docker client and real containers: names, isolation, fixed
//! addresses, links, `network connect` and `disconnect`, published ports, a restart of the daemon.

use crate::harness::containers::{INFINITE, infinite};
use crate::harness::{self, Node, Root, Run, free_tcp_port, get, require, run, until};

/// Web server that shows a page with its host name.
const SERVER: &str = "hostname > /www/index.html; exec httpd -f -p 80 -h /www";
/// Seconds for loading a page: connections to other networks are refused at once.
const LIMIT: &str = "5";

/// Node without a swarm. Its bridges would outlive it.
struct Lab {
    node: Node,
}

impl Drop for Lab {
    fn drop(&mut self) {
        let listed = self.docker(&["ps", "-aq"]);
        for id in listed.out.lines() {
            self.docker(&["rm", "-f", id]);
        }
        self.docker(&["network", "prune", "-f"]);
    }
}

impl Lab {
    fn start() -> Self {
        let node = Node::start();
        let file = infinite(node.directory());
        node.wsw(&["load", "-i", &file.to_string_lossy()]).ok();
        Self { node }
    }

    fn docker(&self, words: &[&str]) -> Run {
        run(&mut self.node.client(&harness::newest_docker(), words))
    }

    /// Runs docker with a line of arguments.
    #[track_caller]
    fn line(&self, typed: &str) -> String {
        let words: Vec<&str> = typed.split(' ').collect();
        self.docker(&words).ok().trim().to_owned()
    }

    /// Starts a web server.
    #[track_caller]
    fn serve(&self, name: &str, flags: &str) {
        let mut words = vec!["run", "-d", "--name", name, "--hostname", name];
        words.extend(flags.split(' ').filter(|flag| !flag.is_empty()));
        words.extend([INFINITE, "sh", "-c", SERVER]);
        self.docker(&words).ok();
    }

    /// Loads a page in a container.
    fn load(&self, container: &str, host: &str) -> Run {
        let url = format!("http://{host}/");
        self.docker(&[
            "exec", container, "busybox", "timeout", LIMIT, "wget", "-q", "-O", "-", &url,
        ])
    }

    /// Waits until a page shows this name.
    #[track_caller]
    fn wait_page(&self, container: &str, host: &str, wanted: &str) {
        until("the page", || {
            let done = self.load(container, host);
            if done.code == 0 && done.out.trim() == wanted {
                Ok(())
            } else {
                Err(done.to_string())
            }
        });
    }

    #[track_caller]
    fn address(&self, container: &str, network: &str) -> String {
        let format = format!("{{{{(index .NetworkSettings.Networks {network:?}).IPAddress}}}}");
        let shown = self.docker(&["inspect", "--format", &format, container]);
        shown.ok().trim().to_owned()
    }
}

#[test]
fn containers_find_each_other_by_name() {
    require!(Root);
    let mut lab = Lab::start();
    lab.line("network create app");
    lab.serve("web", "--network app --network-alias shop");
    lab.serve("client", "--network app");
    let id = lab.line("ps -q --filter name=web");
    for host in ["web", "shop", "web.app", &id] {
        lab.wait_page("client", host, "web");
    }
    let resolver = lab.line("exec client cat /etc/resolv.conf");
    assert!(resolver.contains("nameserver 127.0.0.11"), "{resolver}");
    lab.node.kill();
    lab.node.restart();
    lab.wait_page("client", "shop", "web");
    lab.serve("later", "--network app --network-alias shop");
    lab.wait_page("client", "later", "later");
    let both = lab.docker(&["exec", "client", "busybox", "nslookup", "-type=a", "shop."]);
    assert_eq!(both.ok().matches("Address: ").count(), 2);
}

#[test]
fn networks_are_separate() {
    require!(Root);
    let lab = Lab::start();
    lab.line("network create front");
    lab.line("network create back");
    lab.serve("web", "--network front");
    lab.serve("db", "--network back");
    lab.serve("default", "");
    let address = lab.address("db", "back");
    lab.wait_page("db", &address, "db");
    for client in ["web", "default"] {
        for host in ["db", &address] {
            assert_ne!(lab.load(client, host).code, 0, "{client} reaches {host}");
        }
    }
    lab.line("network connect --alias store back web");
    lab.wait_page("web", "db", "db");
    lab.wait_page("db", "store", "web");
    let shown = lab.docker(&[
        "network",
        "inspect",
        "--format",
        "{{len .Containers}}",
        "back",
    ]);
    assert_eq!(shown.ok().trim(), "2");
    lab.line("network disconnect back web");
    assert_ne!(lab.load("web", "db").code, 0);
    assert_ne!(lab.load("web", &address).code, 0);
}

#[test]
fn networks_in_use_stay() {
    require!(Root);
    let lab = Lab::start();
    lab.line("network create app");
    lab.serve("web", "--network app");
    let refused = lab.docker(&["network", "rm", "app"]).failed();
    assert!(refused.contains("has active endpoints"), "{refused}");
    lab.line("rm -f web");
    assert_eq!(lab.line("network rm app"), "app");
    let missing = lab.docker(&["run", "--network", "app", INFINITE, "true"]);
    assert_eq!(missing.code, 125);
    assert!(missing.err.contains("network app not found"), "{missing}");
}

#[test]
fn links_work_on_the_default_bridge() {
    require!(Root);
    let lab = Lab::start();
    lab.serve("db", "--expose 80");
    lab.serve("web", "--link db:store");
    lab.wait_page("web", "store", "db");
    let environment = lab.line("exec web env");
    assert!(environment.contains("STORE_PORT_80_TCP_PORT=80"));
    assert_ne!(lab.load("db", "web").code, 0, "there is no DNS server");
}

#[test]
fn published_ports_lead_to_one_container() {
    require!(Root);
    let mut lab = Lab::start();
    let port = free_tcp_port();
    lab.line("network create app");
    lab.serve(
        "web",
        &format!("--network app -p {port}:80 -p 127.0.0.1::80"),
    );
    let page = |port: u16| {
        until("the page", || {
            let answer = get(port, "/")?;
            match answer.body.trim() {
                "web" => Ok(()),
                other => Err(other.to_owned()),
            }
        });
    };
    page(port);
    lab.line("network disconnect app web");
    lab.line("network connect app web");
    page(port);
    let free = |lab: &Lab| {
        let shown = lab.line("port web 80/tcp");
        let line = shown.lines().find(|line| line.starts_with("127.0.0.1:"));
        let port = line.and_then(|line| line.rsplit(':').next()?.parse().ok());
        port.unwrap_or_else(|| panic!("{shown}"))
    };
    let chosen: u16 = free(&lab);
    page(chosen);
    let taken = ["run", "--rm", "-p", &format!("{port}:80"), INFINITE, "true"];
    let taken = lab.docker(&taken);
    assert_eq!(taken.code, 125);
    let expected = format!("Bind for 0.0.0.0:{port} failed: port is already allocated");
    assert!(taken.err.contains(&expected), "{taken}");
    lab.node.kill();
    lab.node.restart();
    assert_eq!(free(&lab), chosen);
    page(port);
    lab.line("rm -f web");
    lab.serve("web", &format!("-p {port}:80"));
    page(port);
}

#[test]
fn containers_can_share_a_network() {
    require!(Root);
    let lab = Lab::start();
    lab.serve("web", "");
    lab.wait_page("web", "127.0.0.1", "web");
    let script = "hostname; exec wget -q -O - http://127.0.0.1/";
    let words = ["run", "--rm", "--network", "container:web", INFINITE];
    let words = [&words[..], &["sh", "-c", script]].concat();
    assert_eq!(lab.docker(&words).ok(), "web\nweb\n");
    lab.line("stop -t 0 web");
    let refused = lab.docker(&words);
    assert_eq!(refused.code, 125, "{refused}");
    let why = "cannot join network namespace of a non running container";
    assert!(refused.err.contains(why), "{refused}");
}

mod long {
    use super::*;

    #[test]
    fn addresses_can_be_chosen() {
        require!(Root);
        let lab = Lab::start();
        lab.line("network create --subnet 10.213.7.0/24 --gateway 10.213.7.254 lab");
        let flags = "--network lab --ip 10.213.7.9 --mac-address 02:42:00:00:00:09";
        lab.serve("web", flags);
        assert_eq!(lab.address("web", "lab"), "10.213.7.9");
        let link = lab.line("exec web cat /sys/class/net/eth0/address");
        assert_eq!(link, "02:42:00:00:00:09");
        let taken = ["run", "--rm", "--network", "lab", "--ip", "10.213.7.9"];
        let taken = lab.docker(&[&taken[..], &[INFINITE, "true"]].concat());
        assert!(taken.err.contains("Address already in use"), "{taken}");
        let hosts = lab.line("exec web cat /etc/hosts");
        assert!(hosts.contains("10.213.7.9\tweb"), "{hosts}");
    }
}
