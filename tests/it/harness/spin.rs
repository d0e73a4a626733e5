//! Spin applications of the guest `spin-lab`, or of its twins in other languages.

use super::http::over_tcp;
use super::programs::program_images;
use super::{Node, free_tcp_port, until};
use std::path::{Path, PathBuf};

/// `front` has all public routes but one, and may use the stores; `back` has a file and a variable.
pub const MANIFEST: &str = r#"spin_manifest_version = 2
[application]
name = "shop"

[variables]
greeting = { default = "hello" }
password = { required = true, secret = true }
postgres = { default = "postgres://web@db/postgres" }

[[trigger.http]]
route = "/..."
component = "front"

[[trigger.http]]
route = "/users/:user/..."
component = "back"

[[trigger.http]]
route = { private = true }
component = "back"

[component.front]
source = "lab.wasm"
key_value_stores = ["default"]
sqlite_databases = ["default"]
allowed_outbound_hosts = ["http://*.spin.internal", "*://*:*"]
variables = { login = "{{ greeting }}:{{ password }}", postgres = "{{ postgres }}", redis = "redis://cache" }

[component.back]
source = "lab.wasm"
files = [{ source = "site", destination = "/" }]
environment = { ROLE = "back" }
variables = { own = "only here" }
"#;

/// Flag that sets the required variable.
pub const PASSWORD: &str = "-e SPIN_VARIABLE_PASSWORD=word";

/// Writes an application into the node's directory, and returns the path of its manifest.
pub fn application(node: &Node, wasm: &Path, manifest: &str) -> PathBuf {
    let directory = node.directory().join("shop");
    std::fs::create_dir_all(directory.join("site")).unwrap();
    std::fs::write(directory.join("site/index.html"), "<p>shop").unwrap();
    std::fs::copy(wasm, directory.join("lab.wasm")).unwrap();
    std::fs::write(directory.join("spin.toml"), manifest).unwrap();
    directory.join("spin.toml")
}

/// Published port of such a guest.
#[derive(Clone, Copy)]
pub struct Lab(pub std::net::SocketAddr);

impl Lab {
    /// Creates the service `shop` of a file or an image; also returns the warnings.
    pub fn create(node: &Node, flags: &str, image: impl AsRef<Path>) -> (Self, String) {
        let port = free_tcp_port();
        let line = format!("service create -q --name shop -p {port}:80 {flags}");
        let run = node.line_with(line.trim_end(), &[&[&image.as_ref().to_string_lossy()]]);
        assert_eq!(run.code, 0, "{run}");
        (Self((node.addr(), port).into()), run.err)
    }

    /// The same port of another node.
    pub fn at(self, node: &Node) -> Self {
        Self((node.addr(), self.0.port()).into())
    }

    /// Returns the body of the answer; as an error unless its status is 200.
    pub fn ask(self, action: &str, argument: &str) -> Result<String, String> {
        let answer = over_tcp(self.0, "POST", &format!("/{action}"), argument.as_bytes());
        match answer.map_err(|error| error.to_string())? {
            answer if answer.status == 200 => Ok(answer.body),
            answer => Err(format!("{} {}", answer.status, answer.body)),
        }
    }

    #[track_caller]
    pub fn answers(self, action: &str, argument: &str, expected: &str) {
        assert_eq!(
            self.ask(action, argument).as_deref(),
            Ok(expected),
            "{action}"
        );
    }

    #[track_caller]
    pub fn refuses(self, action: &str, argument: &str, cause: &str) {
        let error = self.ask(action, argument).expect_err(action);
        assert!(error.contains(cause), "{action}: {error}");
    }
}

/// Starts PostgreSQL as `db` and Redis as `cache` in the network `back`.
pub fn start_servers(node: &Node) {
    let [_, redis, postgres] = program_images(node.directory());
    for image in [redis, postgres] {
        node.wsw(&["load", "-q", "-i", &image.to_string_lossy()])
            .ok();
    }
    node.line("network create -d overlay back").ok();
    node.line(
        "service create -d --name cache --network back shop/redis redis-server --protected-mode no",
    )
    .ok();
    let server = "export PATH=$(echo /usr/lib/postgresql/*/bin):$PATH PGDATA=/tmp/db; echo word >/tmp/word
        initdb -U web --no-sync --no-locale --wal-segsize=1 --pwfile /tmp/word; echo 'host all all all scram-sha-256' >$PGDATA/pg_hba.conf
        exec postgres -k /tmp -h '*' -c fsync=off -c shared_buffers=16MB";
    node.line_with(
        "service create -d --name db --network back shop/postgres sh -c",
        &[&[server]],
    )
    .ok();
}

/// Flags of an application that uses these servers.
pub const SERVERS: &str =
    "--network back -e SPIN_VARIABLE_POSTGRES=postgres://web:word@db/postgres";

/// Waits until a service's log has a text.
pub fn wait_logged(node: &Node, service: &str, text: &str) {
    until(text, || {
        let log = node.wsw(&["service", "logs", "--raw", service]);
        log.err.contains(text).then_some(()).ok_or(log.to_string())
    });
}
