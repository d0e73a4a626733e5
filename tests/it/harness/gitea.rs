//! Gitea on a host of a test network, with HTTPS, SSH and the private repository `ada/site`.

use super::git::{Repository, git};
use super::{Authority, Prerequisite, cache, of_conda, run, until};
use serde_json::{Value, json};
use std::net::IpAddr;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

const LOGIN: &str = "ada:correct-horse";

/// It stops when it is dropped.
pub struct Gitea {
    directory: tempfile::TempDir,
    addr: IpAddr,
    child: Option<Child>,
}

fn program() -> PathBuf {
    cache().expect("HOME is set").join("gitea/bin/gitea")
}

impl Gitea {
    pub fn is_installed() -> Prerequisite<'static> {
        of_conda(program())
    }

    /// Listens in the network of this thread, which has the address.
    pub fn start(addr: IpAddr) -> Self {
        let directory = tempfile::tempdir().expect("there is a temporary directory");
        let authority = Authority::new();
        let (certificate, key) = authority.vouch(&addr.to_string());
        let top = directory.path().display();
        let settings = format!(
            "I_AM_BEING_UNSAFE_RUNNING_AS_ROOT = true
[server]
PROTOCOL = https
DOMAIN = {addr}
CERT_FILE = {top}/tls.crt
KEY_FILE = {top}/tls.key
START_SSH_SERVER = true
BUILTIN_SSH_SERVER_USER = git
SSH_PORT = 2222
SSH_SERVER_HOST_KEYS = {top}/host
OFFLINE_MODE = true
[database]
DB_TYPE = sqlite3
SQLITE_JOURNAL_MODE = MEMORY
[security]
INSTALL_LOCK = true
[webhook]
ALLOWED_HOST_LIST = {addr}
[cron.update_checker]
ENABLED = false
[log]
LEVEL = Error"
        );
        for (name, text) in [
            ("app.ini", settings),
            ("ca.crt", authority.pem),
            ("tls.crt", certificate),
            ("tls.key", key),
        ] {
            std::fs::write(directory.path().join(name), text).expect("it is writable");
        }
        let mut own = Self {
            directory,
            addr,
            child: None,
        };
        own.key_pair("host");
        run(&mut own.command("migrate")).ok();
        let user = "--username ada --password correct-horse --email ada@example.org";
        run(&mut own.command(&format!(
            "admin user create {user} --must-change-password=false"
        )))
        .ok();
        let child = own
            .command("web")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .spawn();
        own.child = Some(child.expect("Gitea is installed: run scripts/setup"));
        let repository = json!({"name": "site", "private": true});
        until("Gitea to answer", || {
            own.try_post("user/repos", &repository)
        });
        own
    }

    fn command(&self, line: &str) -> Command {
        let (mut command, top) = (Command::new(program()), self.directory.path());
        command.arg("--config").arg(top.join("app.ini"));
        command.arg("--work-path").arg(top).env("HOME", top);
        command.args(line.split(' '));
        command
    }

    /// Creates an SSH key. Returns its private and its public part.
    pub fn key_pair(&self, name: &str) -> [String; 2] {
        let path = self.directory.path().join(name);
        let options = ["-q", "-t", "ed25519", "-N", "", "-f"];
        run(Command::new("ssh-keygen").args(options).arg(&path)).ok();
        [path.clone(), path.with_extension("pub")]
            .map(|path| std::fs::read_to_string(path).expect("it was written"))
    }

    /// File with the authority of its certificate.
    pub fn authority(&self) -> String {
        self.directory.path().join("ca.crt").display().to_string()
    }

    fn try_post(&self, path: &str, body: &Value) -> Result<Value, String> {
        let mut curl = Command::new("curl");
        curl.args([
            "-q",
            "-sS",
            "--fail-with-body",
            "--noproxy",
            "*",
            "-u",
            LOGIN,
        ]);
        curl.args(["--cacert", &self.authority(), "-d", &body.to_string()]);
        curl.args(["-H", "Content-Type: application/json"]);
        let done = run(curl.arg(format!("https://{}:3000/api/v1/{path}", self.addr)));
        let parsed = serde_json::from_str(&done.out).ok();
        parsed.filter(|_| done.code == 0).ok_or(done.to_string())
    }

    #[track_caller]
    pub fn post(&self, path: &str, body: &Value) -> Value {
        self.try_post(path, body).expect("Gitea accepts it")
    }

    pub fn https(&self) -> String {
        format!("https://{}:3000/ada/site.git", self.addr)
    }

    pub fn ssh(&self) -> String {
        format!("ssh://git@{}:2222/ada/site.git", self.addr)
    }

    /// Pushes the branch and all tags.
    pub fn push(&self, repository: &Repository) {
        let url = self.https().replace("://", &format!("://{LOGIN}@"));
        let authority = format!("http.sslCAInfo={}", self.authority());
        let words = [
            "-c",
            &authority,
            "-c",
            "http.proxy=",
            "push",
            "-qf",
            "--tags",
            &url,
            "main",
        ];
        git(&repository.path(), &words);
    }
}

impl Drop for Gitea {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
