//! OpenID Connect, with `oidc-provider` as the issuer.

use super::refused;
use crate::harness::team::{CONTEXT, Member};
use crate::harness::{
    Authority, Follow, Home, Node, Prerequisite, Run, cache, free_tcp_port, require, run,
};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::process::Command;
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

fn packages() -> PathBuf {
    cache().expect("HOME is set").join("issuer")
}

fn has_issuer() -> Prerequisite<'static> {
    match wsw_test_support::prerequisites::is_installed("npm") {
        true => Prerequisite::Path(packages(), "run scripts/setup"),
        false => Prerequisite::Feature("Node.js", false),
    }
}

struct Issuer {
    home: Home,
    port: u16,
    process: Option<Follow>,
}

impl Issuer {
    fn new() -> Self {
        let (home, authority) = (Home::new(), Authority::new());
        let (certificate, key) = authority.vouch("127.0.0.1");
        for (name, text) in [
            ("ca", &authority.pem),
            ("cert", &certificate),
            ("key", &key),
        ] {
            std::fs::write(home.path().join(name), text).unwrap();
        }
        let (port, process) = (free_tcp_port(), None);
        let mut issuer = Self {
            home,
            port,
            process,
        };
        issuer.start();
        issuer
    }

    /// It has new keys after each start.
    fn start(&mut self) {
        let mut command = Command::new("node");
        command.arg(wsw_tidy::root().join("tests/it/issuer.mjs"));
        command.arg(packages()).arg(self.port.to_string());
        let process = Follow::start(command.args(["cert", "key"]).current_dir(self.home.path()));
        process.line("the issuer", |line| line == "listening");
        self.process = Some(process);
    }

    fn flags(&self) -> String {
        let (port, home) = (self.port, self.home.path().display());
        format!("--issuer https://127.0.0.1:{port} --issuer-ca {home}/ca")
    }

    fn get(&self, path: &str, query: &[String]) -> String {
        let mut curl = Command::new("curl");
        curl.args(["-fsSG", "--noproxy", "*", "--cacert", "ca"]);
        curl.args(query.iter().flat_map(|it| ["--data-urlencode", it]));
        curl.arg(format!("https://127.0.0.1:{}{path}", self.port));
        run(curl.current_dir(self.home.path())).ok()
    }

    fn token(&self, algorithm: &str, claims: &Value) -> String {
        self.get(
            "/job",
            &[format!("alg={algorithm}"), format!("claims={claims}")],
        )
    }
}

/// Creates a user, and returns the arguments with which it logs in, and the audience.
fn create(node: &Node, issuer: &Issuer, arguments: &str) -> (String, String) {
    let run = node.line(&format!("user create {arguments} {}", issuer.flags()));
    let audience = run.err.trim_end().trim_end_matches(':').rsplit(' ').next();
    let audience = audience.unwrap().to_owned();
    let command = run.ok().trim().replacen("wsw ", "", 1);
    (format!("{command} --name {CONTEXT}"), audience)
}

fn swarm() -> Node {
    let node = Node::swarm();
    node.line("stack grant shop").ok();
    node.serve_users();
    node
}

/// Rounds the lifetime in the message of a login.
fn hours(message: &str) -> i64 {
    let end = message.split(" until ").nth(1).unwrap().split(". ").next();
    let left = OffsetDateTime::parse(end.unwrap(), &Rfc3339).unwrap() - OffsetDateTime::now_utc();
    (left.whole_minutes() + 30) / 60
}

#[test]
fn a_job_exchanges_only_a_valid_token() {
    require!(has_issuer());
    let (node, mut issuer) = (swarm(), Issuer::new());
    let user = "ci --role deploy --stack shop";
    refused(
        node.line(&format!("user create {user} {}", issuer.flags())),
        "--claim",
    );
    let claims = "--claim project_id=74 --claim ref=main";
    let (command, audience) = create(&node, &issuer, &format!("{user} {claims}"));
    let job = Member::new();
    let with = |command: &str, token: &str| -> Run {
        let file = job.directory().join("token");
        std::fs::write(&file, format!("{token}\n")).unwrap();
        job.wsw(&format!("{command} --id-token-file {}", file.display()))
    };
    let log_in = |token: &str| with(&command, token);
    let valid = json!({"aud": audience, "project_id": 74, "ref": "main", "sub": "pipeline-9"});
    for (key, value, words) in [
        ("exp", json!(1), "expired"),
        ("aud", json!("wsw:other"), "audience"),
        ("aud", json!([audience, "wiki"]), "another audience"),
        ("iss", json!("https://127.0.0.1:1/"), "https://127.0.0.1:1/"),
        ("ref_type", json!("tag"), "no branch"),
        ("project_id", json!(75), "claims"),
        ("ref", Value::Null, "claims"),
    ] {
        let mut claims = valid.clone();
        claims[key] = value;
        refused(log_in(&issuer.token("RS256", &claims)), words);
    }
    refused(log_in(&issuer.token("none", &valid)), "ID token");
    refused(log_in("a.b"), "ID token");
    let first = issuer.token("RS256", &valid);
    refused(
        with(&command.replace("sha256:", "sha256:0"), &first),
        "no token was sent",
    );
    assert_eq!(job.wsw("context ls -q").ok(), "");

    for algorithm in ["RS256", "ES256"] {
        let run = log_in(&issuer.token(algorithm, &valid));
        assert_eq!((run.code, hours(&run.err)), (0, 1), "{run}");
    }
    job.wsw("config create shop_page /etc/passwd").ok();
    refused(job.wsw("user ls"), "role admin");
    let actions = node.audit(&["--user", "ci", "--stack", "shop"]);
    assert_eq!(actions[0]["Subject"], "pipeline-9");

    // Known keys count while their issuer is down, and end with a rotation.
    issuer.process = None;
    log_in(&first).ok();
    let (head, _) = first.rsplit_once('.').unwrap();
    refused(log_in(&format!("{head}.AAAA")), "cannot be read");
    issuer.start();
    log_in(&issuer.token("RS256", &valid)).ok();
    refused(log_in(&first), "no key of its issuer");
    node.line("user rm ci").ok();
    refused(job.wsw("service ls"), "removed");
}

#[test]
fn people_use_the_device_flow() {
    require!(has_issuer());
    let (node, issuer) = (swarm(), Issuer::new());
    let user = "ana --role view --stack shop --client-id wsw --claim email=ana@example.com";
    let (command, _) = create(&node, &issuer, user);
    let [(ana, accepted), (eve, rejected)] = ["ana", "eve"].map(|account| {
        let person = Member::new();
        let login = Follow::start(&mut person.command(&command));
        let line = login.line("the code", |line| line.starts_with("Open https://"));
        let code = line.rsplit(' ').next().unwrap();
        issuer.get(
            "/confirm",
            &[format!("code={code}"), format!("accountId={account}")],
        );
        (person, login)
    });
    let done = accepted.line("the login", |line| line.starts_with("Logged in as ana"));
    assert_eq!((hours(&done), accepted.end()), (12, 0));
    ana.wsw("service ls").ok();
    rejected.line("the refusal", |line| line.contains("lacks the claims"));
    assert_eq!(rejected.end(), 1);
    eve.wsw("service ls").failed();
}
