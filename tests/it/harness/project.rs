//! Compose projects for `wsw deploy`, with programs of both kinds.

use super::gateway::Kind;
use super::{Cluster, Node, Run, WSW, guest, run, until_value};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Settings that shorten a release; a service gets them by `deploy: *fast`.
pub const FAST: &str = "x-fast: &fast {update_config: {monitor: 200ms}, rollback_config: {monitor: 200ms}, restart_policy: {delay: 100ms}}\n";

/// The `deploy` settings of a version that fails. On a busy machine that takes longer than the monitor of [`FAST`].
pub const PATIENT: &str = "{update_config: {monitor: 2m}, restart_policy: {delay: 100ms}}";

/// The directory of the project `app`.
pub struct Project(tempfile::TempDir);

impl Project {
    /// `compose` is the file without its name.
    pub fn new(compose: &str) -> Self {
        let project = Self(tempfile::tempdir().expect("there is a temporary directory"));
        project.compose(compose);
        project
    }

    /// A project whose service `db` has this mount, and adds an `x` to a file at each start.
    pub fn with_path(kind: super::gateway::Kind, mount: &str, file: &str) -> Self {
        let program = match kind {
            super::gateway::Kind::Wasm => {
                format!("image: files, command: ['append:{file}:x', wait]")
            }
            super::gateway::Kind::Container => format!(
                "image: eon01/infinite, command: [sh, -c, 'printf x >>{file}; exec tail -f /dev/null']"
            ),
        };
        Self::new(&format!(
            "services: {{db: {{{program}, stop_grace_period: 1s, volumes: ['{mount}'], deploy: *fast}}}}"
        ))
    }

    pub fn path(&self) -> &Path {
        self.0.path()
    }

    pub fn compose(&self, text: &str) {
        self.write("compose.yaml", format!("name: app\n{FAST}{text}"));
    }

    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) -> PathBuf {
        let file = self.path().join(name);
        std::fs::create_dir_all(file.parent().expect("it is in the project"))
            .expect("it is writable");
        std::fs::write(&file, content).expect("it is writable");
        file
    }

    /// `wsw deploy` with these arguments.
    pub fn command(&self, node: &Node, arguments: &str) -> Command {
        let mut command = node.client(Path::new(*WSW), &["deploy"]);
        command
            .args(arguments.split_whitespace())
            .current_dir(self.path())
            .env("USER", "ada");
        command
    }

    /// The same as from another machine, with a script in the place of ssh.
    pub fn over_ssh(&self, node: &Node, arguments: &str) -> Command {
        let mut command = super::ssh::client(node, &["deploy"]);
        command
            .args(arguments.split_whitespace())
            .current_dir(self.path());
        command
    }

    pub fn deploy(&self, node: &Node) -> Run {
        run(&mut self.command(node, "--yes"))
    }

    /// The same, although data is left behind.
    pub fn force(&self, node: &Node) -> Run {
        run(&mut self.command(node, "--yes --force"))
    }
}

impl Kind {
    /// Loads the images of the other methods.
    pub fn load(self, cluster: &Cluster) {
        match self {
            Kind::Container => cluster.load_infinite(),
            Kind::Wasm => {
                cluster.load_everywhere("lab", &guest("lab_http"));
                cluster.load_everywhere("files", &guest("files"));
            }
        }
    }

    /// Keys of a service that answers `/file/page` on port 80 with this file of the project.
    pub fn server(self, file: &str) -> String {
        match self {
            Kind::Container => format!(
                "image: eon01/infinite, command: httpd -f -h /www, volumes: ['./{file}:/www/file/page:ro']"
            ),
            Kind::Wasm => format!("image: lab, volumes: ['./{file}:/page:ro']"),
        }
    }

    /// Keys of a service that prints a line with `/missing`, and exits with 1.
    pub fn failing(self) -> &'static str {
        match self {
            Kind::Container => "image: eon01/infinite, command: cat /missing",
            Kind::Wasm => "image: files, command: 'hold:/missing:1'",
        }
    }

    /// Keys of a service that exits with 0.
    pub fn ending(self) -> &'static str {
        match self {
            Kind::Container => "image: eon01/infinite, command: 'true'",
            Kind::Wasm => "image: files, command: 'sleep:1'",
        }
    }
}

impl Node {
    /// Numbers and states of the releases of `app`, such as `1 complete, 2 paused`.
    pub fn releases(&self) -> String {
        let listed = self.wsw(&[
            "stack",
            "history",
            "app",
            "--format",
            "{{.Number}} {{.State}}",
        ]);
        listed.out.trim_end().replace('\n', ", ")
    }

    #[track_caller]
    pub fn wait_release(&self, last: &str) {
        until_value(last, || self.releases(), |all| all.ends_with(last));
    }
}
