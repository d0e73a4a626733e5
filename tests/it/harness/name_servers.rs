//! The DNS of a test network: two servers of Knot that do not copy from each other, and Unbound as the resolver.
//!
//! ```text
//! example.com          ns1 (10.77.0.53)
//! spare.example.net    ns1, ns2 (10.77.0.54)
//! ```

use super::servers::command;
use super::{Follow, Host, run, run_with_input, until_value};

pub const SERVERS: [&str; 2] = ["10.77.0.53", "10.77.0.54"];
pub const SPARE: &str = "spare.example.net";
/// It may change all zones.
pub const KEY: &str = "hmac-sha256:hook c2VjcmV0IG9mIHRoZSB0ZXN0cywgYW5kIG9mIG5vdGhpbmcgZWxzZQ==";
/// Port of the resolver, on loopback and on the host's address.
pub const RESOLVER_PORT: u16 = 8_053;

pub struct NameServers {
    host: Host,
    _programs: Vec<Follow>,
    _directory: tempfile::TempDir,
}

impl NameServers {
    pub fn start(host: &Host) -> Self {
        let (directory, mut programs) = (tempfile::tempdir().unwrap(), Vec::new());
        let ([first, second], secret) = (SERVERS, KEY.split_once(' ').unwrap().1);
        for address in SERVERS {
            host.ip(&format!("addr add {address}/24 dev eth0"));
            let own = directory.path().join(address);
            std::fs::create_dir(&own).unwrap();
            let file = |name: &str, text: String| std::fs::write(own.join(name), text).unwrap();
            let head = "$TTL 0\n@ SOA ns1.example.com. ops.example.com. 1 60 60 60 0\n@ NS ns1.example.com.\n";
            file(
                "example.com.zone",
                format!("{head}ns1 A {first}\nns2 A {second}\n"),
            );
            file(
                &format!("{SPARE}.zone"),
                format!("{head}@ NS ns2.example.com.\n"),
            );
            let place = own.display();
            file(
                "knot.conf",
                format!(
                    "server:\n listen: {address}@53\n rundir: {place}\n udp-workers: 1\n tcp-workers: 1\n background-workers: 1\n\
                     database:\n storage: {place}\n\
                     key:\n - id: hook\n   algorithm: hmac-sha256\n   secret: {secret}\n\
                     acl:\n - id: hook\n   key: hook\n   action: update\n\
                     template:\n - id: default\n   storage: {place}\n   acl: hook\n\
                     zone:\n - domain: example.com\n - domain: {SPARE}\n"
                ),
            );
            programs.push(Follow::start(
                command(host, "usr/sbin/knotd")
                    .arg("-c")
                    .arg(own.join("knot.conf")),
            ));
        }
        let (config, own) = (directory.path().join("unbound.conf"), host.v4);
        // As the resolvers of Let's Encrypt do, it varies the case of names.
        let text = format!(
            "server:\n interface: 127.0.0.1\n interface: {own}\n port: {RESOLVER_PORT}\n access-control: 0.0.0.0/0 allow\n\
             module-config: iterator\n use-caps-for-id: yes\n do-ip6: no\n username: \"\"\n chroot: \"\"\n pidfile: \"\"\n\
             directory: /\n use-syslog: no\n infra-host-ttl: 0\n\
             stub-zone:\n name: example.com\n stub-addr: {first}\n\
             stub-zone:\n name: {SPARE}\n stub-addr: {first}\n stub-addr: {second}\n"
        );
        std::fs::write(&config, text).unwrap();
        let servers = Self {
            host: host.clone(),
            _programs: Vec::new(),
            _directory: directory,
        };
        let wait = |server: &str| {
            until_value(
                "the zones",
                || servers.dig(server, "+short example.com NS"),
                |it| it.starts_with("ns1"),
            );
        };
        SERVERS.into_iter().for_each(wait);
        programs.push(Follow::start(
            command(host, "usr/sbin/unbound")
                .args(["-d", "-c"])
                .arg(config),
        ));
        wait(&format!("{own}#{RESOLVER_PORT}"));
        Self {
            _programs: programs,
            ..servers
        }
    }

    /// Returns what `kdig` prints.
    pub fn dig(&self, server: &str, question: &str) -> String {
        let mut dig = command(&self.host, "usr/bin/kdig");
        run(dig
            .arg(format!("@{server}"))
            .arg("+retry=0")
            .args(question.split(' ')))
        .out
    }

    /// Returns the TXT records of a name at the first server.
    pub fn texts(&self, name: &str) -> Vec<String> {
        let all = self.dig(SERVERS[0], &format!("+short {name} TXT"));
        let texts = all.lines().filter(|line| line.starts_with('"'));
        texts.map(str::to_owned).collect()
    }

    /// Adds a record such as `www.example.com. 0 A 192.0.2.1` at one server.
    #[track_caller]
    pub fn add(&self, server: &str, record: &str) {
        let zone = if record.split(' ').next().unwrap().contains(SPARE) {
            SPARE
        } else {
            "example.com"
        };
        let lines =
            format!("server {server}\nzone {zone}.\nkey {KEY}\nupdate add {record}\nsend\n");
        let (out, code) = run_with_input(
            &mut command(&self.host, "usr/bin/knsupdate"),
            lines.as_bytes(),
        );
        assert_eq!(code, 0, "{record}: {}", String::from_utf8_lossy(&out));
    }
}
