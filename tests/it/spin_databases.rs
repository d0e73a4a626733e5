//! Guests with data: SQLite, blobs, PostgreSQL, Redis, and TLS for drivers of their own.

use crate::harness::overlay::tun;
use crate::harness::programs::programs;
use crate::harness::spin::{
    Lab, MANIFEST, PASSWORD, SERVERS, application, start_servers, wait_logged,
};
use crate::harness::{Authority, Node, Registry, Root, Setup, guest, require, until};

const SQLITE: &str = "--container-label wsw.wasm.sqlite=orders";
const FOREVER: &str = "with recursive n(x) as (select 1 union all select x + 1 from n)";

#[test]
fn sqlite_keeps_its_data_and_its_limits() {
    let node = Node::swarm();
    let schema = node.directory().join("schema");
    std::fs::write(
        &schema,
        "create table orders (item text); insert into orders values ('tea');",
    )
    .unwrap();
    node.line(&format!("config create default.sql {}", schema.display()))
        .ok();
    let lab = guest("spin_lab");
    let several = node.line(&format!(
        "service create -d --mode global {SQLITE} {}",
        lab.display()
    ));
    assert!(several.failed().contains("a database is on one node"));
    let (lab, _) = Lab::create(&node, &format!("{SQLITE} --config default.sql"), lab);
    lab.answers("sqlite", "insert into orders values ('rice')", "");
    lab.refuses("sqlite", "attach 'other.db' as other", "not authorized");
    lab.refuses(
        "sqlite",
        "attach 'other' || '.db' as other",
        "not authorized",
    );
    lab.refuses("sqlite", "vacuum into 'copy.db'", "authoriz");
    lab.refuses("sqlite", "select load_extension('x')", "not authorized");
    lab.refuses("sqlite", "pragma hard_heap_limit = 0", "not authorized");
    lab.refuses(
        "sqlite",
        &format!("{FOREVER} select zeroblob(100000) from n"),
        "the result is larger than",
    );
    node.wait_claims("{{.Name}}", "orders");

    // The schema is applied once. A query ends with its request, and gives up its lock.
    node.line("service update -q --container-label-add wsw.wasm.request-timeout=2s shop")
        .ok();
    lab.refuses(
        "sqlite",
        &format!("{FOREVER} insert into orders select max(x) from n"),
        "504",
    );
    until("a write", || {
        lab.ask("sqlite", "delete from orders where item = 'none'")
    });
    assert_eq!(
        until("a read", || lab.ask("sqlite", "select item from orders")),
        "tea,rice"
    );
}

#[test]
fn blobs_are_files_of_a_volume() {
    let node = Node::swarm();
    let (lab, _) = Lab::create(&node, "", guest("spin_lab"));
    lab.refuses("blob", "a text", "permission denied");
    wait_logged(&node, "shop", "label wsw.wasm.blobstore");
    node.line("service update -q --container-label-add wsw.wasm.blobstore=media shop")
        .ok();
    lab.answers(
        "blob",
        &format!("../large {}", "0123456789".repeat(100_000)),
        "true ../large",
    );
    lab.answers("blob", "small text", "true ../large,small");
    let stored = std::fs::read_to_string(node.volume("media").join("blobs/lab/small"));
    assert_eq!(stored.unwrap(), "text");
}

#[test]
fn tls_verifies_the_server_by_the_roots_of_the_node() {
    require!(Registry::PROGRAM);
    let (authority, roots) = (Authority::new(), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&roots, &authority.pem).unwrap();
    roots
        .as_file()
        .set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o644))
        .unwrap();
    let server = Registry::start().with_tls(&authority, "db.test", false);
    let env = vec![("SSL_CERT_FILE".into(), roots.path().display().to_string())];
    let node = Node::swarm_with(Setup {
        env,
        ..Setup::default()
    });
    let port = server.port();
    let allow = format!("--container-label wsw.wasm.allow-outbound=127.0.0.1:{port}");
    let (lab, _) = Lab::create(&node, &allow, guest("spin_lab"));
    lab.answers("tls", &format!("db.test {port}"), "HTTP/1.0 200");
    lab.refuses("tls", &format!("other.test {port}"), "certificate");
}

mod long {
    use super::*;

    #[test]
    fn postgres_and_redis_are_reached_in_the_tasks_network() {
        require!(Root, tun(), programs());
        let node = Node::swarm();
        start_servers(&node);
        let manifest = application(&node, &guest("spin_lab"), MANIFEST);
        let (lab, _) = Lab::create(&node, &format!("{PASSWORD} {SERVERS}"), manifest);
        let first: u32 = until("Redis", || lab.ask("redis", "visits"))
            .parse()
            .unwrap();
        lab.answers("redis", "visits", &(first + 1).to_string());
        let query =
            "select $1::int, 'a', null::text, 1.50::numeric, date '2026-02-03', array[1, null]";
        assert_eq!(
            until("PostgreSQL", || lab.ask("postgres", query)),
            r#"Int32(7) Str("a") DbNull Decimal("1.50") Date((2026, 2, 3)) ArrayInt32([Some(1), None])"#
        );
        lab.refuses("postgres", "select $1::int from missing", "42P01");
        lab.refuses(
            "postgres",
            "select repeat('x', 5000000 * $1::int)",
            "the answer is larger than",
        );

        let elsewhere = "SPIN_VARIABLE_POSTGRES=postgres://web@127.0.0.1:1/postgres";
        node.line(&format!("service update -q --env-add {elsewhere} shop"))
            .ok();
        lab.refuses("postgres", query, "permission denied");
    }
}
