//! The stock `docker build` with Docker's plugin buildx, which speaks BuildKit's protocol.

use crate::harness::containers::{entry, infinite};
use crate::harness::{self, Node, Prerequisite, Root, Run, newest_docker, require, run, until};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use tar::EntryType;

fn plugin() -> Prerequisite<'static> {
    Prerequisite::Path(harness::buildx(), "run scripts/setup")
}

/// A node, and a directory to build from.
struct Builds {
    node: Node,
    context: PathBuf,
}

impl Builds {
    /// `files` are paths with their contents.
    fn new(files: &[(&str, &str)]) -> Self {
        let node = Node::start();
        harness::link_plugins(&node.directory().join("docker"), &[harness::buildx()]);
        let builds = Self {
            context: node.directory().join("context"),
            node,
        };
        for (name, content) in files {
            builds.write(name, content.as_bytes());
        }
        builds
    }

    /// Loads the image `eon01/infinite`.
    fn with_base(self) -> Self {
        let file = infinite(self.node.directory());
        self.node.wsw(&["load", "-i", &file.to_string_lossy()]).ok();
        self
    }

    fn write(&self, name: &str, content: &[u8]) {
        let file = self.context.join(name);
        let directory = file.parent().expect("it is below the context");
        std::fs::create_dir_all(directory).expect("the directory is writable");
        std::fs::write(file, content).expect("the directory is writable");
    }

    fn command(&self, words: &[&str]) -> Command {
        let mut command = self.node.client(&newest_docker(), words);
        command.current_dir(&self.context);
        command
    }

    fn docker(&self, words: &[&str]) -> Run {
        run(&mut self.command(words))
    }

    /// Builds from the context; `words` are further flags.
    fn build(&self, words: &[&str]) -> Run {
        self.docker(&[&["build", "--progress=plain"], words, &["."]].concat())
    }

    fn inspect(&self, image: &str, format: &str) -> String {
        let words = ["image", "inspect", "--format", format, image];
        self.docker(&words).ok().trim().to_owned()
    }
}

#[test]
fn stock_docker_build_makes_an_image() {
    require!(Root, plugin());
    let dockerfile = "FROM eon01/infinite\n\
        ARG WORD=none\n\
        LABEL word=$WORD\n\
        COPY . /data/\n\
        RUN cat /data/src/kept && test ! -e /data/skipped.log\n";
    let files = [
        ("Dockerfile", dockerfile),
        (".dockerignore", "*.log\n"),
        ("skipped.log", "noise"),
        ("src/kept", "a line of the context\n"),
    ];
    let builds = Builds::new(&files).with_base();
    let built = builds.build(&["-t", "app", "-t", "app:v1", "--build-arg", "WORD=given"]);
    assert_eq!(built.code, 0, "{built}");
    for shown in [
        "[internal] load build definition from Dockerfile",
        "transferring context:",
        "COPY . /data/",
        "a line of the context",
        "naming to",
    ] {
        assert!(built.err.contains(shown), "{shown}\n{built}");
    }
    assert_eq!(builds.inspect("app", "{{.Config.Labels.word}}"), "given");
    assert_eq!(
        builds.inspect("app", "{{.Id}}"),
        builds.inspect("app:v1", "{{.Id}}")
    );
    // The next build has the same result, and prints an id that names the image.
    let id = builds
        .docker(&["build", "-q", "--build-arg", "WORD=given", "."])
        .ok();
    assert_eq!(
        builds.inspect(id.trim(), "{{.Config.Labels.word}}"),
        "given"
    );
    let again = builds.build(&["--build-arg", "WORD=given"]);
    assert!(again.err.contains("CACHED"), "{again}");
}

#[test]
fn failed_builds_report_the_command() {
    require!(Root, plugin());
    let dockerfile = "FROM eon01/infinite\nRUN echo the reason >&2; exit 3\n";
    let builds = Builds::new(&[("Dockerfile", dockerfile)]).with_base();
    let failed = builds.build(&["-t", "app"]);
    assert_eq!(failed.code, 1, "{failed}");
    assert!(failed.err.contains("the reason"), "{failed}");
    let text = "did not complete successfully: exit code: 3";
    assert!(failed.err.contains(text), "{failed}");
    builds.docker(&["image", "inspect", "app"]).failed();
    builds.write("Dockerfile", b"FROM eon01/infinite\nNOSUCH x\n");
    let failed = builds.build(&[]);
    assert!(
        failed.err.contains("dockerfile parse error on line 2"),
        "{failed}"
    );
}

#[test]
fn wasm_images_need_no_root() {
    require!(plugin());
    let dockerfile = "FROM scratch\nCOPY app.wasm /\nENTRYPOINT [\"/app.wasm\"]\n";
    let builds = Builds::new(&[("Dockerfile", dockerfile)]);
    let guest = std::fs::read(harness::guest("legacy")).expect("the guest is readable");
    builds.write("app.wasm", &guest);
    let built = builds.build(&["--platform", "wasi/wasm", "-t", "module"]);
    assert_eq!(built.code, 0, "{built}");
    assert_eq!(
        builds.inspect("module", "{{.Os}}/{{.Architecture}}"),
        "wasi/wasm"
    );
}

#[test]
fn contexts_can_be_archives_on_standard_input() {
    require!(plugin());
    let builds = Builds::new(&[]);
    std::fs::create_dir_all(&builds.context).expect("the directory is writable");
    let file = |name: &str, content: &[u8]| entry(name, EntryType::Regular, 0o644, "", content);
    let dockerfile = b"FROM scratch\nCOPY data /\nLABEL from=archive\n";
    let files = [
        file("Dockerfile", dockerfile),
        file("data", b"x"),
        vec![0; 1_024],
    ];
    let mut command = builds.command(&["build", "-t", "app", "-"]);
    let (_, code) = harness::run_with_input(&mut command, &files.concat());
    assert_eq!(code, 0);
    assert_eq!(builds.inspect("app", "{{.Config.Labels.from}}"), "archive");
}

#[test]
fn unsupported_build_flags_are_named() {
    require!(plugin());
    let builds = Builds::new(&[("Dockerfile", "FROM scratch\nCOPY Dockerfile /\n")]);
    for (flags, text) in [
        (
            &["--build-arg", "BUILDKIT_SYNTAX=docker/dockerfile:1"][..],
            "docker/dockerfile:1",
        ),
        (&["--cgroup-parent", "x"], "cgroup-parent"),
    ] {
        let refused = builds.build(flags).failed();
        assert!(
            refused.contains(text) && refused.contains("wsw"),
            "{refused}"
        );
    }
}

#[test]
fn built_files_reach_the_client() {
    require!(Root, plugin());
    let builds = Builds::new(&[
        ("Dockerfile", "FROM scratch\nCOPY data /out/\n"),
        ("data", "x"),
    ]);
    let flags = ["--output", "files", "--cache-from", "app"];
    let built = builds.build(&flags);
    assert_eq!(built.code, 0, "{built}");
    assert!(built.err.contains("--cache-from is ignored"), "{built}");
    let file = builds.context.join("files/out/data");
    assert_eq!(std::fs::read_to_string(file).expect("it was sent"), "x");
    let built = builds.build(&["--output", "type=tar,dest=files.tar"]);
    assert_eq!(built.code, 0, "{built}");
    let archive = std::fs::read(builds.context.join("files.tar")).expect("it was sent");
    assert!(archive.starts_with(b"out/"));
}

/// `docker compose build` does the same.
#[test]
fn several_images_are_built_from_one_context() {
    require!(plugin());
    let targets = r#"{"group": {"default": {"targets": ["a", "b"]}},
        "target": {"a": {"tags": ["a"]}, "b": {"tags": ["b"], "labels": {"name": "b"}}}}"#;
    let builds = Builds::new(&[
        ("Dockerfile", "FROM scratch\nCOPY Dockerfile /\n"),
        ("docker-bake.json", targets),
    ]);
    let built = builds.docker(&["buildx", "bake", "--progress=plain"]);
    assert_eq!(built.code, 0, "{built}");
    assert!(!built.err.contains("http2:"), "{built}");
    assert_eq!(builds.inspect("b", "{{.Config.Labels.name}}"), "b");
    builds.inspect("a", "{{.Id}}");
}

/// Returns true if a process with this word among its arguments runs.
fn runs(word: &str) -> bool {
    let processes = std::fs::read_dir("/proc")
        .expect("procfs is there")
        .flatten();
    let mut arguments =
        processes.filter_map(|process| std::fs::read(process.path().join("cmdline")).ok());
    arguments.any(|arguments| {
        arguments
            .split(|byte| *byte == 0)
            .any(|one| one == word.as_bytes())
    })
}

#[test]
fn interrupted_builds_end_their_command() {
    require!(Root, plugin());
    // A number that no other test sleeps for.
    let seconds = format!("8{:07}", std::process::id());
    let dockerfile = format!("FROM eon01/infinite\nRUN sleep {seconds}\n");
    let builds = Builds::new(&[("Dockerfile", &dockerfile)]).with_base();
    let mut client = builds
        .command(&["build", "."])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("the client starts");
    until("the command runs", || {
        runs(&seconds).then_some(()).ok_or_else(String::new)
    });
    client.kill().expect("it runs");
    client.wait().expect("it is a child process");
    until("the command has ended", || match runs(&seconds) {
        true => Err("it runs".to_owned()),
        false => Ok(()),
    });
}

#[test]
fn the_build_cache_is_shown_and_removed() {
    require!(Root, plugin());
    let dockerfile = "FROM eon01/infinite\nRUN echo a > /file\n";
    let builds = Builds::new(&[("Dockerfile", dockerfile)]).with_base();
    builds.build(&[]).ok();
    let usage = builds.docker(&["buildx", "du", "--verbose"]).ok();
    // The whole command line, as in the image's history.
    let step = "RUN /bin/sh -c echo a > /file";
    assert!(usage.contains(step), "{usage}");
    builds
        .docker(&["builder", "prune", "--all", "--force"])
        .ok();
    let usage = builds.docker(&["buildx", "du", "--verbose"]).ok();
    assert!(!usage.contains(step), "{usage}");
}

mod strict {
    use super::*;

    #[test]
    fn secrets_of_the_client_reach_their_step_alone() {
        require!(Root, plugin());
        let dockerfile = "FROM eon01/infinite\n\
        RUN --mount=type=secret,id=key test \"$(cat /run/secrets/key)\" = hidden\n\
        RUN test ! -s /run/secrets/key\n\
        RUN --mount=type=ssh test -S \"$SSH_AUTH_SOCK\"\n\
        RUN test -z \"$SSH_AUTH_SOCK\"\n";
        let builds = Builds::new(&[("Dockerfile", dockerfile)]).with_base();
        let secret = builds.node.directory().join("key");
        std::fs::write(&secret, "hidden").expect("the directory is writable");
        let flag = format!("id=key,src={}", secret.display());
        let agent = builds.node.directory().join("agent");
        let _agent = std::os::unix::net::UnixListener::bind(&agent).expect("the path is new");
        let ssh = format!("default={}", agent.display());
        let built = builds.build(&["--secret", &flag, "--ssh", &ssh]);
        assert_eq!(built.code, 0, "{built}");
    }
}
