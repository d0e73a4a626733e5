//! The pages on moving from Docker Compose and from Docker Swarm, followed from a real dockerd. Requires root.

use crate::harness::containers::{config, docker_save, system};
use crate::harness::dockerd::Dockerd;
use crate::harness::{
    Cluster, Net, Root, docker_compose, link_plugins, newest_docker, require, run, until_value,
};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use wsw_tidy::pages::shown_files;

pub(crate) const COMPOSE_PAGE: &str = "docs/start/from-compose.md";

/// Numbers the lines of its log, from the last one on. It writes a last line when it is stopped.
const WRITER: &str = "n=$$(cat /data/log | busybox wc -l); trap stop=1 TERM; while n=$$((n + 1)); echo $$n >>/data/log; [ -z \"$$stop\" ]; do usleep 20000; done";

/// A server with both daemons.
struct Server {
    dockerd: Dockerd,
    cluster: Cluster,
    _net: Net,
    /// Directory of the project, with `docker` and `wsw` for this server in `bin`.
    home: PathBuf,
}

impl Server {
    fn start() -> Self {
        let net = Net::of(1);
        let (cluster, dockerd) = (Cluster::on(&net), Dockerd::start());
        net.hosts[0].enter_thread();
        let (node, home) = (&cluster.manager, dockerd.directory().join("notes"));
        let bin = crate::harness::ssh::programs(node, &["wsw"]);
        let (settings, docker) = (dockerd.directory().join("client"), bin.join("docker"));
        link_plugins(&settings, &[docker_compose()]);
        let script = format!(
            "#!/bin/sh\nDOCKER_CONFIG={} DOCKER_HOST=unix://{}/s exec {} \"$@\"\n",
            settings.display(),
            dockerd.directory().display(),
            newest_docker().display()
        );
        std::fs::write(&docker, script).unwrap();
        std::fs::set_permissions(&docker, PermissionsExt::from_mode(0o755)).unwrap();
        std::fs::create_dir(&home).unwrap();
        std::os::unix::fs::symlink(bin, home.join("bin")).unwrap();
        let server = Self {
            dockerd,
            cluster,
            _net: net,
            home,
        };
        let (layers, settings) = ([system()], serde_json::json!({"Env": ["PATH=/bin"]}));
        let image = docker_save("busybox:latest", &layers, &config(&layers, &settings));
        std::fs::write(server.home.join("image.tar"), image).unwrap();
        server.shell("docker load -i image.tar");
        server
    }

    /// Runs a line of a page. `ssh://server` and the node `server` are this one.
    #[track_caller]
    fn shell(&self, line: &str) -> String {
        let line = line
            .replace(
                "/var/lib/docker",
                &self.dockerd.directory().join("d").to_string_lossy(),
            )
            .replace("/srv/notes", &self.home.to_string_lossy())
            .replace("ssh server ", "sh -c ")
            .replace(" server:/", " self:/");
        let mut shell = self
            .cluster
            .manager
            .client(Path::new("bash"), &["-ec", &line]);
        let path = format!("{}/bin:/usr/bin:/bin", self.home.display());
        run(shell
            .current_dir(&self.home)
            .env("PATH", path)
            .env("no_proxy", "*"))
        .ok()
    }

    /// Waits until a writer's log has more than so many lines, and checks that none is missing.
    fn wait_log(&self, directory: &Path, least: usize) -> usize {
        let read = || std::fs::read_to_string(directory.join("log")).unwrap_or_default();
        let log = until_value("more lines", read, |log| log.lines().count() > least);
        let numbers = log.lines().map(|it| it.parse::<usize>().unwrap());
        assert!(numbers.eq(1..=log.lines().count()), "{log}");
        log.lines().count()
    }

    fn old_volume(&self, name: &str) -> PathBuf {
        self.dockerd
            .directory()
            .join(format!("d/volumes/{name}/_data"))
    }

    /// Checks that the new writer has gone on from the old one's last line.
    fn assert_continued(&self, volume: &str) {
        let last = self.wait_log(&self.old_volume(volume), 0);
        let new = self.cluster.manager.volume(volume);
        let kept = std::fs::read_to_string(new.join("log")).unwrap();
        assert!(kept.lines().count() >= last);
        self.wait_log(&new, last);
        assert_eq!(self.wait_log(&self.old_volume(volume), 0), last);
    }
}

fn page(name: &str) -> String {
    std::fs::read_to_string(wsw_tidy::root().join(name)).unwrap()
}

/// Lines of the blocks of shell commands.
fn commands(page: &str) -> impl Iterator<Item = &str> {
    let blocks = page.split("```").filter_map(|it| it.strip_prefix("sh\n"));
    blocks
        .flat_map(str::lines)
        .map(str::trim)
        .filter(|it| !it.is_empty())
}

#[test]
fn project_moves_from_compose() {
    require!(Root);
    let (server, text) = (Server::start(), page(COMPOSE_PAGE));
    for (name, content) in shown_files(&text) {
        std::fs::write(server.home.join(name), content).unwrap();
    }
    let writer = format!(
        "services: {{writer: {{image: busybox, command: [sh, -c, '{WRITER}'], volumes: ['pages:/data']}}}}"
    );
    std::fs::write(server.home.join("compose.override.yaml"), writer).unwrap();
    server.shell("mkdir uploads; echo photo >uploads/photo; docker compose up -d");
    server.wait_log(&server.old_volume("notes_pages"), 3);
    // The reader's checkout has no uploads.
    server.shell("mkdir ../laptop; cp compose*.yaml ../laptop/");
    for line in commands(&text) {
        // The other end of the stand-in for ssh needs the variable for its own socket.
        let line = line.replace("export WSW_HOST=ssh://server", "true");
        let line = line
            .replace("wsw ", "wsw -H ssh://server ")
            .replace("http://server:", "http://127.0.0.1:");
        let shown = server.shell(&format!("cd ../laptop; {line}"));
        let expected = line.split_once("# ").map_or("", |it| it.1);
        assert!(shown.contains(expected), "{line}: {shown}");
    }
    server.assert_continued("notes_pages");
    assert!(commands(&text).count() >= 5);
}

#[test]
fn stack_moves_from_swarm() {
    require!(Root);
    let server = Server::start();
    // Overlay networks of dockerd need more of the kernel than tests can count on.
    let stack = format!(
        "services: {{db: {{image: busybox, command: [sh, -c, '{WRITER}'], stop_signal: SIGTERM, networks: [host], volumes: ['data:/data']}}}}
networks: {{host: {{external: true}}}}
volumes: {{data: {{}}}}"
    );
    std::fs::write(server.home.join("stack.yml"), stack).unwrap();
    server.shell("docker swarm init --advertise-addr 127.0.0.1; docker stack deploy --resolve-image never -c stack.yml shop; docker save busybox | wsw load");
    server.wait_log(&server.old_volume("shop_data"), 3);
    let text = page("docs/start/from-swarm.md");
    for line in commands(&text) {
        server.shell(line);
    }
    server.assert_continued("shop_data");
}
