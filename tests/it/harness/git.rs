//! Git repositories, a plain server for them, and what a manager says about a source.

use super::{Node, free_tcp_port, run, until, until_value};
use serde_json::Value;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// Runs git without the user's settings and returns its output.
pub fn git(directory: &Path, words: &[&str]) -> String {
    let mut command = Command::new("git");
    command
        .args([
            "-c",
            "user.name=tester",
            "-c",
            "user.email=tester@example.org",
        ])
        .args(words)
        .current_dir(directory)
        .env("HOME", directory)
        .env_remove("GIT_SSL_CAINFO")
        .env("GIT_CONFIG_NOSYSTEM", "1");
    run(&mut command).ok().trim().to_owned()
}

/// Server for git's own protocol, with the repository `site`.
pub struct GitServer {
    child: Child,
    addr: SocketAddr,
}

impl GitServer {
    /// Listens on loopback. `directory` has the repository.
    pub fn start(directory: &Path) -> Self {
        Self::on(directory, [127, 0, 0, 1].into(), free_tcp_port())
    }

    pub fn on(directory: &Path, addr: IpAddr, port: u16) -> Self {
        // The command `git daemon` would leave a process behind when it is killed.
        let programs = PathBuf::from(git(directory, &["--exec-path"]));
        let child = Command::new(programs.join("git-daemon"))
            .args(["--export-all", &format!("--listen={addr}")])
            .arg(format!("--port={port}"))
            .arg(format!("--base-path={}", directory.display()))
            .env("HOME", directory)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn()
            .expect("git is installed: run scripts/setup");
        let addr = SocketAddr::new(addr, port);
        let server = Self { child, addr };
        until("the git server to listen", || {
            let connected = TcpStream::connect(addr);
            connected.map(drop).map_err(|error| error.to_string())
        });
        server
    }

    pub fn url(&self, part: &str) -> String {
        format!("git://{}/site{part}", self.addr)
    }
}

impl Drop for GitServer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The repository `site` with the branch `main`, for a [`GitServer`] of its directory.
pub struct Repository(tempfile::TempDir);

impl Repository {
    pub fn new() -> Self {
        let own = Self(tempfile::tempdir().expect("there is a temporary directory"));
        git(own.directory(), &["init", "-q", "-b", "main", "site"]);
        own
    }

    pub fn directory(&self) -> &Path {
        self.0.path()
    }

    pub fn path(&self) -> PathBuf {
        self.directory().join("site")
    }

    pub fn git(&self, line: &str) -> String {
        git(&self.path(), &Vec::from_iter(line.split(' ')))
    }

    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        let file = self.path().join(name);
        std::fs::create_dir_all(file.parent().expect("it is inside")).expect("it is writable");
        std::fs::write(file, content).expect("it is writable");
    }

    /// Commits all files, after writing these. Returns the commit's id.
    pub fn commit(&self, files: &[(&str, &str)]) -> String {
        files.iter().for_each(|(name, text)| self.write(name, text));
        self.git("add -A");
        self.git("commit -q --allow-empty -m change");
        self.git("rev-parse HEAD")
    }
}

impl Node {
    /// The source of the stack `app`; null while there is no leader.
    pub fn source(&self) -> Value {
        let answer = self.api("GET", "/wsw/stacks/app/source", &[]);
        serde_json::from_str(&answer.body).unwrap_or_default()
    }

    #[track_caller]
    pub fn wait_source(&self, commit: &str, state: &str) -> Value {
        let is_there = |it: &Value| it["Commit"] == commit && it["State"] == state;
        until_value(
            &format!("{commit} to be {state}"),
            || self.source(),
            is_there,
        )
    }
}
