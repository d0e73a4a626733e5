//! Docker Compose with this daemon: projects from `up` to `down`, the order of their services, their
//! files and shared networks.

use crate::harness::containers::infinite;
use crate::harness::{
    Node, Root, Run, docker_compose, free_tcp_port, get, require, run, until, until_value,
};
use std::process::Command;

/// `PORT` is replaced by a free one.
const PROJECT: &str = r#"
name: shop
services:
  web:
    image: eon01/infinite
    command: [busybox, sh, -c, "mkdir /tmp/w; echo page > /tmp/w/index.html; echo serving; exec busybox httpd -f -p 80 -h /tmp/w"]
    networks: [back]
    ports: ["127.0.0.1:PORT:80"]
  reader:
    image: eon01/infinite
    depends_on: [web]
    networks:
      back: {aliases: [customer]}
networks:
  back: {}
"#;

/// Each service fails unless those that it depends on have written their file.
const ORDER: &str = r#"
name: order
services:
  db:
    image: eon01/infinite
    command: [sh, -c, "sleep 1; echo up > /shared/db; exec tail -f /dev/null"]
    healthcheck: {test: [CMD, cat, /shared/db], interval: 200ms, retries: 100}
    volumes: ["shared:/shared"]
  migration:
    image: eon01/infinite
    command: [sh, -c, "cat /shared/db && echo migrated > /shared/migration"]
    depends_on: {db: {condition: service_healthy}}
    volumes: ["shared:/shared"]
  web:
    image: eon01/infinite
    command: [sh, -c, "cat /shared/migration /run/secrets/key /run/secrets/token /inline && exec httpd -f -p 80 -h /www"]
    depends_on:
      db: {condition: service_started}
      migration: {condition: service_completed_successfully}
    volumes: ["shared:/shared"]
    secrets: [key, token]
    configs: [{source: inline, target: /inline}]
  companion: {image: eon01/infinite, network_mode: "service:web"}
  alone: {image: eon01/infinite, network_mode: none}
  debug: {image: eon01/infinite, network_mode: none, profiles: [debug]}
volumes: {shared: {}}
secrets: {key: {file: ./key}, token: {environment: TOKEN}}
configs: {inline: {content: "of the project\n"}}
"#;

/// A node whose directory is that of a project.
pub(crate) struct Project(pub Node);

impl Project {
    /// Starts a node with the image `eon01/infinite` and writes the project's file.
    pub(crate) fn new(text: &str) -> Self {
        let node = Node::start();
        let image = infinite(node.directory());
        node.wsw(&["load", "-i", &image.to_string_lossy()]).ok();
        let project = Self(node);
        project.write("compose.yaml", text);
        project
    }

    pub(crate) fn write(&self, name: &str, content: &str) {
        let file = self.0.directory().join(name);
        let directory = file.parent().expect("it is below the project's directory");
        std::fs::create_dir_all(directory).expect("the directory is writable");
        std::fs::write(file, content).expect("the directory is writable");
    }

    pub(crate) fn command(&self, words: &[&str]) -> Command {
        let mut command = self.0.client(&docker_compose(), words);
        command.current_dir(self.0.directory());
        command
    }

    #[track_caller]
    pub(crate) fn compose(&self, words: &[&str]) -> Run {
        run(&mut self.command(words))
    }

    /// Waits until a command in the service's container prints this.
    #[track_caller]
    pub(crate) fn wait_output(&self, service: &str, words: &[&str], wanted: &str) {
        let all = [&["exec", "-T", service], words].concat();
        until(&format!("{wanted:?} from {service}"), || {
            let shown = self.compose(&all);
            if shown.out == wanted {
                Ok(())
            } else {
                Err(shown.to_string())
            }
        });
    }
}

#[test]
fn a_project_runs_from_up_to_down() {
    require!(Root);
    let port = free_tcp_port();
    let project = Project::new(&PROJECT.replace("PORT", &port.to_string()));
    let node = &project.0;

    project.compose(&["up", "-d"]).ok();
    let services = project.compose(&["ps", "--services"]).ok();
    let mut services: Vec<&str> = services.lines().collect();
    services.sort_unstable();
    assert_eq!(services, ["reader", "web"]);
    until("the log", || {
        let shown = project.compose(&["logs", "web"]);
        if shown.out.contains("serving") {
            Ok(())
        } else {
            Err(shown.to_string())
        }
    });
    // Names work in both directions, and the port is published.
    let fetch = ["busybox", "wget", "-q", "-O", "-", "http://web/"];
    project.wait_output("reader", &fetch, "page\n");
    let lookup = [
        "exec", "-T", "web", "busybox", "ping", "-c", "1", "customer",
    ];
    project.compose(&lookup).ok();
    let page = get(port, "/").expect("the port is published");
    assert!(page.body.contains("page"), "{page:?}");
    let once = project.compose(&[&["run", "--rm", "-T", "reader"], &fetch[..]].concat());
    assert_eq!(once.ok(), "page\n");

    project.compose(&["up", "-d", "--scale", "reader=3"]).ok();
    let count = |words: &[&str]| project.compose(words).ok().lines().count();
    assert_eq!(count(&["ps", "-q"]), 4);
    // Nothing has changed, so no container is replaced.
    let before = project.compose(&["ps", "-q", "web"]).ok();
    project.compose(&["up", "-d", "--scale", "reader=3"]).ok();
    assert_eq!(project.compose(&["ps", "-q", "web"]).ok(), before);

    project.compose(&["down"]).ok();
    assert_eq!(node.wsw(&["ps", "-aq"]).ok(), "");
    let networks = node.wsw(&["network", "ls", "--format", "{{.Name}}"]).ok();
    assert!(!networks.contains("shop_back"), "{networks}");
}

#[test]
fn services_start_in_order_with_their_files() {
    require!(Root);
    let project = Project::new(ORDER);
    project.write("key", "from a file\n");
    let mut up = project.command(&["up", "-d", "--wait"]);
    run(up.env("TOKEN", "from the environment\n")).ok();
    let read = "migrated\nfrom a file\nfrom the environment\nof the project\n";
    let logs = || project.compose(&["logs", "--no-log-prefix", "web"]).ok();
    until_value("the files of web", logs, |shown| shown == read);
    let services = project.compose(&["ps", "--services"]).ok();
    assert!(!services.contains("debug"), "{services}");

    // The same network, host name included; and none at all.
    let fetch = ["wget", "-q", "-O", "-", "http://127.0.0.1/"];
    project.wait_output("companion", &fetch, "hello from a container\n");
    let name = project.compose(&["exec", "-T", "web", "hostname"]).ok();
    project.wait_output("companion", &["hostname"], &name);
    let links = project.compose(&["exec", "-T", "alone", "busybox", "ip", "link"]);
    let links = links.ok();
    assert!(links.contains("lo:") && !links.contains("eth"), "{links}");

    project.compose(&["cp", "key", "web:/www/key"]).ok();
    project.wait_output("web", &["cat", "/www/key"], "from a file\n");
    let debug = ["--profile", "debug", "up", "-d", "debug"];
    project.compose(&debug).ok();
    let services = project.compose(&["ps", "--services"]).ok();
    assert!(services.contains("debug"), "{services}");
    project.compose(&["--profile", "debug", "down", "-v"]).ok();
    assert_eq!(project.0.wsw(&["ps", "-aq"]).ok(), "");
    assert_eq!(project.0.wsw(&["volume", "ls", "-q"]).ok(), "");
}
