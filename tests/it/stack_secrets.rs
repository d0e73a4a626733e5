//! Secrets and configs of stacks: a changed file reaches the services with the next deployment, with
//! and without a new name.

use crate::harness::{
    Node, WSW, free_tcp_port, guest, load_everywhere, newest_docker, run, until, wait_body,
};
use crate::strict::rolling::wait_update;
use crate::strict::secrets::write;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

/// Address of a published port.
fn local(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

/// Stack of one client, with its files in a directory of its own.
struct Stack {
    client: PathBuf,
    name: &'static str,
    directory: PathBuf,
    port: u16,
}

impl Stack {
    fn new(node: &Node, client: &Path, name: &'static str) -> Self {
        let directory = node.directory().join(name);
        std::fs::create_dir(&directory).expect("the directory is writable");
        Self {
            client: client.to_owned(),
            name,
            directory,
            port: free_tcp_port(),
        }
    }

    /// Deploys the stack with this content in both files. `more` are settings of the two objects.
    fn deploy(&self, node: &Node, content: &str, more: &str) -> String {
        for file in ["key", "page"] {
            write(&self.directory, file, &format!("{file} {content}"));
        }
        let port = self.port;
        let text = format!(
            r#"version: "3.8"
services:
  web:
    image: lab:latest
    ports: ["{port}:80"]
    secrets: [key, {{source: shared, target: /etc/app/shared, mode: 0400}}]
    configs: [page]
    deploy: {{update_config: {{monitor: 1s}}}}
secrets:
  key: {{file: ./key{more}}}
  shared: {{external: true}}
configs:
  page: {{file: ./page{more}}}
"#
        );
        let file = write(
            &self.directory,
            "stack.yml",
            &text.replace("OBJECT", self.name),
        );
        let words = ["stack", "deploy", "--detach=true", "--resolve-image"];
        let words = [&words[..], &["never", "-c", &file, self.name]].concat();
        run(&mut node.client(&self.client, &words)).ok()
    }

    fn serves(&self, path: &str, content: &str) {
        wait_body(local(self.port), &format!("/file{path}"), content);
    }

    /// Waits until the service has been updated to this content.
    fn wait_updated(&self, node: &Node, content: &str) {
        self.serves("/run/secrets/key", &format!("key {content}"));
        self.serves("/page", &format!("page {content}"));
        wait_update(node, &format!("{}_web", self.name), "completed");
    }
}

/// IDs of the secrets that the service of a stack refers to, by name.
fn references(node: &Node, stack: &Stack) -> BTreeMap<String, String> {
    let service = node.json(&format!("/services/{}_web", stack.name));
    let secrets = &service["Spec"]["TaskTemplate"]["ContainerSpec"]["Secrets"];
    let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    let secrets = secrets.as_array().into_iter().flatten();
    secrets
        .map(|secret| (text(&secret["SecretName"]), text(&secret["SecretID"])))
        .collect()
}

#[test]
fn changed_files_update_the_services() {
    let node = Node::swarm();
    load_everywhere([&node], "lab", &guest("lab_http"));
    let shared = write(node.directory(), "shared", "of all stacks");
    node.wsw(&["secret", "create", "shared", &shared]).ok();
    let stacks = [
        Stack::new(&node, &newest_docker(), "theirs"),
        Stack::new(&node, Path::new(*WSW), "ours"),
    ];
    for stack in &stacks {
        let message = stack.deploy(&node, "one", "");
        for kind in ["secret", "config"] {
            let line = format!("Creating {kind} {}_", stack.name);
            assert!(message.contains(&line), "{line:?} in {message}");
        }
    }
    for stack in &stacks {
        stack.serves("/run/secrets/key", "key one");
        stack.serves("/page", "page one");
        stack.serves("/etc/app/shared", "of all stacks");
    }

    let before = stacks.each_ref().map(|stack| references(&node, stack));
    for stack in &stacks {
        let message = stack.deploy(&node, "two", "");
        assert!(!message.contains("Creating"), "{message}");
    }
    for (stack, before) in stacks.iter().zip(before) {
        stack.wait_updated(&node, "two");
        let after = references(&node, stack);
        let key = format!("{}_key", stack.name);
        assert_eq!(after["shared"], before["shared"]);
        assert_ne!(after[&key], before[&key], "the name has the new content");
    }

    // The same files once more replace no task.
    for stack in &stacks {
        let service = format!("{}_web", stack.name);
        let running = node.wait_running(&service, 1);
        stack.deploy(&node, "two", "");
        assert_eq!(node.running(&service), running);
    }

    // Under a new name there is a second object, and the first one keeps its content.
    for stack in &stacks {
        let message = stack.deploy(&node, "three", ", name: OBJECT_v3");
        let line = format!("Creating secret {}_v3\n", stack.name);
        assert!(message.contains(&line), "{message}");
    }
    for stack in &stacks {
        stack.wait_updated(&node, "three");
        node.json(&format!("/secrets/{}_key", stack.name));
    }
    node.wsw(&["stack", "rm", "theirs", "ours"]).ok();
    until("the objects of the stacks to be removed", || {
        match node.wsw(&["secret", "ls", "--format", "{{.Name}}"]).ok() {
            names if names == "shared\n" => Ok(()),
            names => Err(names),
        }
    });
}

/// The daemon also finds an object by the beginning of its ID.
#[test]
fn names_may_begin_like_an_id() {
    let node = Node::swarm();
    let key = write(node.directory(), "key", "of the stack");
    let id = node.wsw(&["secret", "create", "other", &key]).ok();
    let name = &id[..5];
    let text = format!(
        "version: '3.8'\nservices: {{web: {{image: lab, deploy: {{replicas: 0}}}}}}\nsecrets: {{key: {{file: ./key, name: '{name}'}}}}\n"
    );
    let file = write(node.directory(), "stack.yml", &text);
    let deploy = ["stack", "deploy", "--resolve-image", "never", "-c"];
    let message = node.wsw(&[&deploy[..], &[&file, "s"]].concat()).ok();
    assert!(
        message.contains(&format!("Creating secret {name}\n")),
        "{message}"
    );
    assert_eq!(node.json("/secrets/other")["Spec"]["Name"], "other");
}

mod strict {
    use super::*;

    /// Docker's client does not know this source.
    #[test]
    fn secrets_can_come_from_the_environment() {
        let node = Node::swarm();
        load_everywhere([&node], "lab", &guest("lab_http"));
        let port = free_tcp_port();
        let text = format!(
            "services: {{web: {{image: 'lab:latest', ports: ['{port}:80'], secrets: [token]}}}}\nsecrets: {{token: {{environment: STACK_TOKEN}}}}\n"
        );
        let file = write(node.directory(), "stack.yml", &text);
        let words = [
            "stack",
            "deploy",
            "--resolve-image",
            "never",
            "-c",
            &file,
            "s",
        ];
        let mut command = node.client(Path::new(*WSW), &words);
        let refused = run(command.env_remove("STACK_TOKEN")).failed();
        assert!(refused.contains("STACK_TOKEN"), "{refused}");
        assert_eq!(node.json("/services"), serde_json::json!([]));
        run(command.env("STACK_TOKEN", "from the environment")).ok();
        wait_body(
            local(port),
            "/file/run/secrets/token",
            "from the environment",
        );
    }
}
