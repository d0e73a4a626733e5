//! Metrics of a real node: the rules of the OpenMetrics format, values that follow requests and
//! tasks, and a real Prometheus that reads them and evaluates the alerts and the dashboard's queries
//! in `dist/`.

use crate::harness::{
    Home, Node, Prerequisite, Setup, free_tcp_port, get, get_as, guest_path, prometheus, require,
    run, run_with_input, until,
};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::{Child, Command, Stdio};

const RULES: &str = "dist/prometheus-rules.yml";
const DASHBOARD: &str = include_str!("../../dist/grafana-dashboard.json");
const ALERTS: &str = "tests/it/alerts.yml";

/// Samples by their name with labels, and the families, of a page that follows the format.
struct Metrics {
    samples: BTreeMap<String, f64>,
    families: BTreeSet<String>,
}

impl Metrics {
    /// Value of a sample, such as `wsw_shims{kind="wasm"}`.
    #[track_caller]
    fn value(&self, sample: &str) -> f64 {
        let value = self.samples.get(sample).copied();
        value.unwrap_or_else(|| panic!("no {sample} in {:?}", self.samples.keys()))
    }
}

/// Suffixes of the samples that a family of this type may have.
fn suffixes(kind: &str) -> &'static [&'static str] {
    match kind {
        "counter" => &["_total"],
        "gauge" => &[""],
        "info" => &["_info"],
        "histogram" => &["_bucket", "_count", "_sum"],
        "summary" => &["_count", "_sum"],
        _ => panic!("unknown type {kind}"),
    }
}

/// Parses a page, and checks the rules of the format that concern it.
#[track_caller]
fn parse(text: &str) -> Metrics {
    let text = text.strip_suffix("# EOF\n").expect("the end is marked");
    let (mut samples, mut families) = (BTreeMap::new(), BTreeSet::new());
    let (mut family, mut kind) = ("", "");
    for line in text.lines() {
        assert!(!line.is_empty() && line.trim() == line, "{line:?}");
        if let Some(comment) = line.strip_prefix("# ") {
            let mut words = comment.splitn(3, ' ');
            let mut word = || words.next().expect("three words");
            match (word(), word(), word()) {
                ("TYPE", name, named) => {
                    (family, kind) = (name, named);
                    assert!(families.insert(name.to_owned()), "{name} is there twice");
                }
                ("UNIT", name, unit) => {
                    assert!(
                        name == family && name.ends_with(&format!("_{unit}")),
                        "{line}"
                    );
                }
                ("HELP", name, _) => assert_eq!(name, family),
                _ => panic!("unknown comment: {line}"),
            }
            continue;
        }
        let (sample, value) = line.rsplit_once(' ').expect("a sample has a value");
        let (name, labels) = sample.split_once('{').unwrap_or((sample, ""));
        let suffix = name.strip_prefix(family).expect("it is below its family");
        assert!(suffixes(kind).contains(&suffix), "{line} in a {kind}");
        assert!(labels.is_empty() || labels.ends_with("\"}"), "{line}");
        let value: f64 = value.parse().expect("a value is a number");
        assert!(value >= 0.0, "{line}");
        assert!(
            samples.insert(sample.to_owned(), value).is_none(),
            "{sample} is there twice"
        );
    }
    for family in &families {
        let all = samples.get(&format!("{family}_bucket{{le=\"+Inf\"}}"));
        assert!(all.is_none_or(|all| samples[&format!("{family}_count")] == *all));
    }
    Metrics { samples, families }
}

fn scrape(port: u16) -> Result<Metrics, String> {
    let answer = get_as(port, "/metrics", "application/openmetrics-text")
        .map_err(|error| error.to_string())?;
    assert_eq!(answer.status, 200, "{answer:?}");
    let media_type = answer.header("content-type").unwrap_or_default();
    assert!(media_type.starts_with("application/openmetrics-text; version=1.0.0"));
    Ok(parse(&answer.body))
}

/// Node in a swarm whose metrics are on a port, and a server with two replicas on another.
fn monitored() -> (Node, u16, u16) {
    let (metrics, published) = (free_tcp_port(), free_tcp_port());
    let node = Node::swarm_with(Setup {
        flags: vec!["--metrics-addr".into(), format!(":{metrics}")],
        ..Setup::default()
    });
    let create = format!("service create --name web --replicas 2 -p {published}:80");
    node.line_with(&create, &[&[&guest_path("hello_http")]])
        .ok();
    node.wait_running("web", 2);
    (node, metrics, published)
}

#[test]
fn metrics_follow_requests_and_tasks() {
    let (node, port, published) = monitored();
    let first = scrape(port).expect("the port is served");
    assert_eq!(first.value("wsw_ready"), 1.0);
    assert_eq!(first.value("wsw_raft_is_leader"), 1.0);
    assert_eq!(first.value("wsw_leader_sessions"), 1.0);
    assert_eq!(first.value("wsw_node_tasks{state=\"running\"}"), 2.0);
    assert_eq!(first.value("wsw_swarm_tasks{state=\"running\"}"), 2.0);
    assert_eq!(first.value("wsw_swarm_nodes{state=\"ready\"}"), 1.0);
    assert_eq!(first.value("wsw_swarm_missing_replicas"), 0.0);
    assert!(first.value("wsw_images") >= 1.0);
    assert!(first.value("wsw_shims{kind=\"wasm\"}") >= 1.0);
    assert!(first.value("wsw_leader_commit_duration_seconds_count") >= 1.0);
    for _ in 0..3 {
        assert_eq!(get(published, "/").expect("it is served").status, 200);
    }
    let growth = |now: &Metrics, sample: &str| now.value(sample) - first.value(sample);
    until("the requests to be counted", || {
        let now = scrape(port)?;
        let counts = [
            growth(&now, "wsw_ingress_connections_total{result=\"taken\"}"),
            growth(&now, "wsw_ingress_handover_duration_seconds_count"),
            growth(&now, "wsw_wasm_request_duration_seconds_count"),
        ];
        let are_counted = counts.iter().all(|count| *count == 3.0);
        are_counted
            .then_some(())
            .ok_or_else(|| format!("{counts:?}"))
    });
    node.line("service scale -d web=1").ok();
    until("a stopped task to be counted", || {
        let now = scrape(port)?;
        let stops = growth(&now, "wsw_node_task_stop_duration_seconds_count");
        let running = now.value("wsw_node_tasks{state=\"running\"}");
        let is_counted = (stops, running) == (1.0, 1.0);
        is_counted
            .then_some(())
            .ok_or_else(|| format!("{stops} stops, {running} running"))
    });

    // The port has no other route of the API, and the API has the same metrics.
    assert_eq!(get(port, "/info").expect("the port is served").status, 404);
    assert_eq!(node.api("GET", "/readyz", &[]).body, "ok\n");
    assert!(
        node.api("GET", "/metrics", &[])
            .body
            .contains("\nwsw_ready 1\n")
    );
    node.line("swarm leave --force").ok();
    let alone = scrape(port).expect("the port is served");
    assert_eq!(
        alone.families, first.families,
        "the same on a node without a swarm"
    );
    assert_eq!(alone.value("wsw_ready"), 1.0);
    assert!(!alone.samples.contains_key("wsw_raft_term"));
}

/// Queries of the dashboard, with values in place of Grafana's variables.
fn dashboard_queries() -> Vec<String> {
    let dashboard: serde_json::Value = serde_json::from_str(DASHBOARD).expect("it is JSON");
    let panels = dashboard["panels"].as_array().into_iter().flatten();
    let targets = panels.flat_map(|panel| panel["targets"].as_array().into_iter().flatten());
    let queries = targets.map(|target| {
        let query = target["expr"].as_str().expect("a target has a query");
        query
            .replace("$__rate_interval", "1m")
            .replace("$__range", "1h")
            .replace("$job", "wsw")
            .replace("$instance", ".*")
    });
    queries.collect()
}

/// Running Prometheus, which is stopped with the test.
struct Server {
    child: Child,
    port: u16,
}

impl Server {
    /// Starts Prometheus with files in this directory. It scrapes one node and loads the alerts.
    fn start(program: &Path, directory: &Path, node: u16) -> Self {
        let rules = wsw_tidy::root().join(RULES).display().to_string();
        let config = format!(
            "global: {{scrape_interval: 1s, evaluation_interval: 1s}}\nrule_files: ['{rules}']\nscrape_configs:\n  - job_name: wsw\n    static_configs: [{{targets: ['127.0.0.1:{node}']}}]\n"
        );
        let file = directory.join("prometheus.yml");
        std::fs::write(&file, config).expect("the directory is writable");
        let log = std::fs::File::create(directory.join("prometheus.log"));
        let port = free_tcp_port();
        let child = Command::new(program)
            .arg(format!("--config.file={}", file.display()))
            .arg(format!(
                "--storage.tsdb.path={}",
                directory.join("data").display()
            ))
            .arg(format!("--web.listen-address=127.0.0.1:{port}"))
            .current_dir(directory)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log.expect("the directory is writable"))
            .spawn()
            .expect("Prometheus starts");
        Self { child, port }
    }

    fn ask(&self, path: &str) -> Result<serde_json::Value, String> {
        let answer = get(self.port, &format!("/api/v1/{path}"))?;
        if answer.status == 200 {
            Ok(answer.json()["data"].clone())
        } else {
            Err(format!("{answer:?}"))
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn prometheus_reads_metrics_and_alerts() {
    require!(Prerequisite::Path(prometheus(), "run scripts/setup"));
    let program = prometheus();
    let tool = program.with_file_name("promtool");
    run(Command::new(&tool).args(["check", "rules", RULES])).ok();
    run(Command::new(&tool).args(["test", "rules", ALERTS])).ok();
    let (_node, port, _) = monitored();
    let page = get_as(port, "/metrics", "*/*").unwrap().body;
    let (_, code) = run_with_input(
        Command::new(&tool).args(["check", "metrics"]),
        page.as_bytes(),
    );
    assert_eq!(code, 0, "{page}");
    let home = Home::new();
    let server = Server::start(&program, home.path(), port);
    until("Prometheus to have scraped the node", || {
        let targets = server.ask("targets")?;
        let target = &targets["activeTargets"][0];
        let is_up = target["health"] == "up" && target["lastError"] == "";
        is_up.then_some(()).ok_or_else(|| target.to_string())
    });
    until("the metrics to be stored", || {
        let found = server.ask("query?query=wsw_swarm_tasks%7Bstate%3D%22running%22%7D")?;
        let is_stored = found["result"][0]["value"][1] == "2";
        is_stored.then_some(()).ok_or_else(|| found.to_string())
    });
    until("all alerts to be evaluated", || {
        let groups = server.ask("rules")?;
        let rules = groups["groups"][0]["rules"].as_array().cloned();
        let rules = rules.unwrap_or_default();
        let is_evaluated =
            |rule: &serde_json::Value| rule["health"] == "ok" && rule["state"] == "inactive";
        let are_evaluated = !rules.is_empty() && rules.iter().all(is_evaluated);
        are_evaluated
            .then_some(())
            .ok_or_else(|| groups.to_string())
    });
    let queries = dashboard_queries();
    assert!(queries.len() > 20, "{queries:?}");
    for query in queries {
        let encoded: Vec<String> = query.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let answer = server.ask(&format!("query?query={}", encoded.concat()));
        assert!(answer.is_ok(), "{query}: {answer:?}");
    }
}
