//! `login`, `logout` and later pulls, compared with docker's client: the same output, the same
//! configuration file, the same calls of credential helpers. Each client has its own
//! `DOCKER_CONFIG` directory and credential store, which are compared after each command.

use crate::harness::{self, Comparison, Node, Registry, Run, WSW, guest, require, run};
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Credential helper with one file per server in the directory `KEPT`.
const HELPER: &str = r#"#!/bin/sh
name() { printf %s "$1" | tr '/:' '__'; }
case $1 in
  get) read -r server; [ -f "$KEPT/$(name "$server")" ] || { echo 'credentials not found in native keychain'; exit 1; }; cat "$KEPT/$(name "$server")" ;;
  store) text=$(cat); server=$(printf %s "$text" | sed 's/.*"ServerURL":"\([^"]*\)".*/\1/'); printf %s "$text" >"$KEPT/$(name "$server")" ;;
  erase) read -r server; rm -f "$KEPT/$(name "$server")" ;;
  list) echo '{}' ;;
esac
"#;
const BROKEN: &str = "#!/bin/sh\necho 'the keychain is locked'\nexit 3\n";

/// Client with its own configuration directory.
struct Client {
    program: PathBuf,
    directory: PathBuf,
    helpers: PathBuf,
}

impl Client {
    fn new(node: &Node, program: PathBuf, name: &str, helpers: &Path) -> Self {
        let directory = node.directory().join(name);
        std::fs::create_dir_all(directory.join("kept")).expect("the directory is writable");
        Self {
            program,
            directory,
            helpers: helpers.to_owned(),
        }
    }

    /// Runs a command through a shell, with text on standard input.
    fn run(&self, node: &Node, stdin: &str, words: &[&str]) -> Run {
        let path = format!(
            "{}:{}",
            self.helpers.display(),
            std::env::var("PATH").unwrap_or_default()
        );
        let mut command: Command = node.client(
            Path::new("sh"),
            &["-c", "printf %s \"$INPUT\" | \"$@\"", "sh"],
        );
        command
            .arg(&self.program)
            .args(words)
            .env("DOCKER_CONFIG", &self.directory)
            .env("KEPT", self.directory.join("kept"))
            .env("INPUT", stdin)
            .env("PATH", path);
        let mut done = run(&mut command);
        let directory = self.directory.display().to_string();
        // The hint contains the binary's name.
        (done.out, done.err) = (
            done.out.replace(&directory, "DIRECTORY"),
            done.err
                .replace(&directory, "DIRECTORY")
                .replace("'docker log", "'wsw log"),
        );
        done
    }

    fn set(&self, config: &Value) {
        std::fs::write(self.directory.join("config.json"), config.to_string())
            .expect("the directory is writable");
    }

    /// Configuration file, and the contents of the credential store.
    fn kept(&self) -> (Value, Vec<(String, Value)>) {
        let read = |path: &Path| {
            std::fs::read(path)
                .ok()
                .and_then(|bytes| serde_json::from_slice(&bytes).ok())
                .unwrap_or(Value::Null)
        };
        let kept = std::fs::read_dir(self.directory.join("kept"))
            .expect("the directory is writable")
            .flatten();
        let mut kept: Vec<_> = kept
            .map(|entry| {
                (
                    entry.file_name().to_string_lossy().into_owned(),
                    read(&entry.path()),
                )
            })
            .collect();
        kept.sort_by(|a, b| a.0.cmp(&b.0));
        (read(&self.directory.join("config.json")), kept)
    }
}

fn helpers(node: &Node) -> PathBuf {
    let directory = node.directory().join("helpers");
    std::fs::create_dir_all(&directory).expect("the directory is writable");
    for (name, text) in [("good", HELPER), ("broken", BROKEN)] {
        let file = directory.join(format!("docker-credential-{name}"));
        std::fs::write(&file, text).expect("the directory is writable");
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o755))
            .expect("the directory is writable");
    }
    directory
}

/// Configuration file to write before, arguments, standard input.
type Line<'a> = (Option<Value>, Vec<&'a str>, &'static str);

fn lines<'a>(host: &'a str, image: &'a str) -> Vec<Line<'a>> {
    let (login, logout, pull) = (["login", host], ["logout", host], ["pull", "-q", image]);
    let at = |rest: &[&'static str]| [&["login"][..], rest, &[host]].concat();
    let config = Some;
    vec![
        (config(json!({})), pull.to_vec(), ""),
        (None, at(&["-u", "wendy", "-p", "wrong"]), ""),
        (None, at(&["-u", "wendy", "-p", "s3cret-pass"]), ""),
        (None, pull.to_vec(), ""),
        (None, login.to_vec(), ""),
        (None, logout.to_vec(), ""),
        (None, logout.to_vec(), ""),
        (None, pull.to_vec(), ""),
        (None, login.to_vec(), ""),
        (
            None,
            at(&["-u", "wendy", "--password-stdin"]),
            "s3cret-pass\n",
        ),
        (
            None,
            at(&["-u", "wendy", "--password-stdin"]),
            "s3cret-pass\r\n",
        ),
        (None, at(&["-u", "wendy", "--password-stdin"]), "wrong\n"),
        (None, at(&["-u", "wendy", "--password-stdin"]), ""),
        (None, at(&["--password-stdin"]), "s3cret-pass"),
        (
            None,
            at(&["-u", "wendy", "-p", "x", "--password-stdin"]),
            "s3cret-pass",
        ),
        (None, at(&["-p", "x"]), ""),
        (None, vec!["logout", "nobody.example"], ""),
        (
            config(json!({"auths": {host: {"auth": "d2VuZHk6d3Jvbmc="}}})),
            login.to_vec(),
            "",
        ),
        (None, at(&["-u", "wendy"]), ""),
        (None, pull.to_vec(), ""),
        (
            config(
                json!({"auths": {host: {"auth": "dTpw"}, format!("http://{host}"): {"auth": "dTpw"}}}),
            ),
            logout.to_vec(),
            "",
        ),
        // All credentials in a helper.
        (
            config(json!({"credsStore": "good"})),
            at(&["-u", "wendy", "--password-stdin"]),
            "s3cret-pass",
        ),
        (None, pull.to_vec(), ""),
        (None, login.to_vec(), ""),
        (None, logout.to_vec(), ""),
        (None, pull.to_vec(), ""),
        // One registry in a helper, another one in the file.
        (
            config(
                json!({"credHelpers": {host: "good"}, "auths": {"other.example": {"auth": "dTpw"}}}),
            ),
            at(&["-u", "wendy", "--password-stdin"]),
            "s3cret-pass",
        ),
        (None, pull.to_vec(), ""),
        (None, logout.to_vec(), ""),
        // Helpers that fail or are missing.
        (
            config(json!({"credsStore": "broken"})),
            at(&["-u", "wendy", "--password-stdin"]),
            "s3cret-pass",
        ),
        (None, pull.to_vec(), ""),
        (None, logout.to_vec(), ""),
        (
            config(json!({"credsStore": "missing"})),
            at(&["-u", "wendy", "--password-stdin"]),
            "s3cret-pass",
        ),
        (None, pull.to_vec(), ""),
        (None, logout.to_vec(), ""),
        // Credentials in the file that no `login` wrote.
        (
            config(
                json!({"auths": {format!("http://{host}/v2/"): {"auth": "d2VuZHk6czNjcmV0LXBhc3M="}}}),
            ),
            pull.to_vec(),
            "",
        ),
    ]
}

mod long {
    use super::*;

    #[test]
    fn login_commands_equal_docker() {
        require!(Registry::PROGRAM, Registry::LOGIN);
        let (node, registry) = (Node::swarm(), Registry::with_login());
        registry.artifact("private/sum", "1", &guest("sum"));
        let (host, helpers) = (registry.host(), helpers(&node));
        let image = format!("{host}/private/sum:1");
        let docker = Client::new(
            &node,
            harness::docker_clients().remove(0),
            "theirs",
            &helpers,
        );
        let ours = Client::new(&node, (*WSW).into(), "ours", &helpers);
        let lines = lines(&host, &image);
        let mut comparison = Comparison::new(&docker.program).once().exact();
        for (config, words, stdin) in lines {
            if let Some(config) = &config {
                docker.set(config);
                ours.set(config);
            }
            let title = format!("{} < {stdin:?}", words.join(" ").replace(&host, "HOST"));
            comparison.run(&title, |program| {
                let client = if program == docker.program {
                    &docker
                } else {
                    &ours
                };
                client.run(&node, stdin, &words)
            });
            let stored = [&docker, &ours].map(|client| format!("stored: {:?}", client.kept()));
            if stored[0] != stored[1] {
                comparison.differ(&title, &stored[0], &stored[1]);
            }
        }
        comparison.finish();
        assert!(
            !node.log().contains("s3cret"),
            "the log contains a password"
        );
    }
}

mod strict {
    use super::*;

    #[test]
    fn services_use_credentials_from_helpers() {
        require!(Registry::PROGRAM, Registry::LOGIN);
        let (node, registry) = (Node::swarm(), Registry::with_login());
        registry.artifact("private/sum", "1", &guest("sum"));
        let helpers = helpers(&node);
        let (client, host) = (
            Client::new(&node, (*WSW).into(), "ours", &helpers),
            registry.host(),
        );
        let image = format!("{host}/private/sum:1");
        client.set(&json!({"credHelpers": {&host: "good"}}));
        client
            .run(
                &node,
                "s3cret-pass",
                &["login", "-u", "wendy", "--password-stdin", &host],
            )
            .ok();
        let create = |name: &str, flags: &[&str]| {
            let words = [
                &[
                    "service",
                    "create",
                    "-d",
                    "--name",
                    name,
                    "--restart-condition",
                    "none",
                ][..],
                flags,
                &[&image, "1", "41"],
            ]
            .concat();
            client.run(&node, "", &words)
        };
        let warned = create("without", &[]);
        assert!(
            warned.err.contains("could not be accessed on a registry")
                && !warned.err.contains("Error response"),
            "{warned}"
        );
        let task = node.wait_task("without", "rejected");
        assert!(
            task["Status"]["Err"]
                .as_str()
                .is_some_and(|reason| reason.contains("No such image")),
            "{task:#}"
        );
        create("with", &["--with-registry-auth"]).ok();
        node.wait_task("with", "complete");
        let spec = node.wsw(&["service", "inspect", "with"]).ok();
        assert!(
            spec.contains("@sha256:") && !spec.contains("wendy"),
            "{spec}"
        );
        // An update finds the digest with the service's stored login.
        registry.artifact("private/sum", "2", &guest("sum"));
        let newer = format!("{host}/private/sum:2");
        let updated = node.line(&format!("service update -d --image {newer} with"));
        assert!(updated.code == 0 && updated.err.is_empty(), "{updated}");
        let spec = node.wsw(&["service", "inspect", "with"]).ok();
        assert!(spec.contains(&format!("{newer}@sha256:")), "{spec}");

        // After `logout` the helper has no credentials, and the registry rejects access.
        client.run(&node, "", &["logout", &host]).ok();
        let gone = create("later", &["--with-registry-auth"]);
        assert!(
            gone.err.contains("could not be accessed on a registry"),
            "{gone}"
        );
    }
}
