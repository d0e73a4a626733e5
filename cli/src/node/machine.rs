//! Another machine that `ssh` reaches: its facts, and the installation of a package on it.
//!
//! Owns: the requirements of a node that can be checked before anything is sent.
//! Never: puts a token on a command line.

use super::package::{Architecture, Format, Package};
use crate::{
    client::{Client, Ssh},
    errors::Error,
    format::{natural, units},
    output,
};
use sha2::{Digest, Sha256};
use std::{
    process::Stdio,
    time::{SystemTime, UNIX_EPOCH},
};
use tokio::io::AsyncWriteExt;

const SCRIPT: &str = include_str!("machine.sh");
/// Oldest kernel that the manual supports.
const OLDEST_KERNEL: &str = "5.13";
/// Difference of clocks, in seconds, above which a manager refuses a node.
const MAX_CLOCK_DIFFERENCE: u64 = 3_600;
/// Last lines of a failed step's output that its error quotes.
const ERROR_LINES: usize = 8;

/// What decides about the package of a machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts {
    pub architecture: Architecture,
    /// Format of its package manager.
    pub native: Option<Format>,
    /// That package manager has installed wsw.
    pub is_packaged: bool,
    pub is_worker_only: bool,
    /// Version of its running daemon.
    pub version: Option<String>,
    /// That daemon was started by something else than `wsw.service`, which cannot replace it.
    pub runs_without_unit: bool,
    /// The unit that is installed with a binary has been given flags, variables, a user or other commands.
    pub has_edited_unit: bool,
}

/// Returns the value of the last line `NAME=VALUE` in a step's output, or an empty one.
fn value<'a>(output: &'a str, name: &str) -> &'a str {
    let of_line = |line: &'a str| line.trim().strip_prefix(name)?.strip_prefix('=');
    output.lines().rev().find_map(of_line).unwrap_or_default()
}

impl Facts {
    /// Reads the output of the step `facts`. An error is the reason why the machine cannot be a node.
    fn read(output: &str, now: u64) -> Result<Self, String> {
        let fact = |name| value(output, name);
        if fact("system") != "Linux" {
            return Err(format!(
                "its system is {:?}; a node needs Linux",
                fact("system")
            ));
        }
        let architecture = Architecture::of(fact("cpu"), fact("bits") == "32")
            .ok_or_else(|| format!("there is no wsw for its CPU, {}", fact("cpu")))?;
        if natural::compare(fact("kernel"), OLDEST_KERNEL).is_lt() {
            return Err(format!(
                "its kernel is {}; a node needs {OLDEST_KERNEL} or later",
                fact("kernel")
            ));
        }
        if fact("systemd").is_empty() {
            return Err(
                "it does not run systemd; install wsw by hand, and use `wsw swarm join`".into(),
            );
        }
        let difference = fact("time").parse().map_or(0, |time| now.abs_diff(time));
        if difference > MAX_CLOCK_DIFFERENCE {
            return Err(format!(
                "its clock differs from this machine's by {difference} s; set it, for example by NTP"
            ));
        }
        Ok(Self {
            architecture,
            native: match fact("format") {
                "deb" => Some(Format::Deb),
                "rpm" => Some(Format::Rpm),
                _ => None,
            },
            is_worker_only: !fact("worker_only").is_empty(),
            is_packaged: !fact("packaged").is_empty(),
            version: Some(fact("version").to_owned()).filter(|version| !version.is_empty()),
            runs_without_unit: !fact("version").is_empty() && fact("unit").is_empty(),
            has_edited_unit: !fact("edited_unit").is_empty(),
        })
    }

    /// True unless its daemon runs with the version of a package, or a later one.
    pub fn needs(&self, package: &Package) -> bool {
        (self.version.as_ref()).is_none_or(|own| natural::compare(own, &package.version).is_lt())
    }
}

/// See the module's documentation.
pub struct Machine {
    pub url: String,
    ssh: Ssh,
}

impl Machine {
    pub fn parse(url: &str) -> Result<Self, Error> {
        let address = url
            .strip_prefix("ssh://")
            .map(|rest| rest.trim_end_matches('/'));
        let address = address.filter(|address| !address.contains('/'));
        let address = address.ok_or_else(|| {
            Error::Plain(format!(
                "invalid address {url:?}: use ssh://[USER@]HOST[:PORT]"
            ))
        })?;
        Ok(Self {
            url: format!("ssh://{address}"),
            ssh: Ssh::parse(address)?.into_root(),
        })
    }

    pub fn progress(&self, text: &str) {
        output::warn(&format!("{}: {text}", self.url));
    }

    pub fn error(&self, why: impl std::fmt::Display) -> Error {
        Error::Plain(format!("{}: {why}", self.url))
    }

    /// Client of its daemon.
    pub fn client(&self) -> Result<Client, Error> {
        Client::new(self.url.clone(), None).map(Client::into_root)
    }

    pub async fn check(&self) -> Result<Facts, Error> {
        self.progress("checking the machine");
        let output = self.run(&["facts"], &[]).await?;
        let now = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default();
        Facts::read(&output, now.as_secs()).map_err(|why| self.error(why))
    }

    /// Returns the state of its daemon in a swarm, as `/info` names it, and the id of its node.
    pub async fn membership(&self) -> Result<[String; 2], Error> {
        let output = self.run(&["membership"], &[]).await?;
        Ok(["state", "node"].map(|name| value(&output, name).to_owned()))
    }

    /// Sends and installs a package, which starts or restarts the daemon.
    pub async fn install(&self, package: &Package) -> Result<(), Error> {
        let bytes = package.read()?;
        let size = units::bytes_size(bytes.len() as f64);
        self.progress(&format!(
            "installing wsw {} from {} ({size})",
            package.version,
            package.path.display()
        ));
        let digest: String = Sha256::digest(&bytes)
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        let step = match package.format {
            Format::Deb => "install_deb",
            Format::Rpm => "install_rpm",
            Format::Binary => "install_files",
        };
        self.run(&[step, &digest], &bytes).await.map(drop)
    }

    /// Runs a step of the script, and returns its output.
    async fn run(&self, step: &[&str], input: &[u8]) -> Result<String, Error> {
        let mut ssh = self.ssh.script(SCRIPT, step);
        ssh.stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = ssh
            .spawn()
            .map_err(|error| self.error(format_args!("cannot start ssh: {error}")))?;
        let stdin = child.stdin.take();
        let send = async {
            if let Some(mut stdin) = stdin {
                // A step that has stopped reading says why.
                let _ = stdin.write_all(input).await;
            }
        };
        let ((), done) = tokio::join!(send, child.wait_with_output());
        let done = done?;
        if done.status.success() {
            return Ok(String::from_utf8_lossy(&done.stdout).into_owned());
        }
        let errors = String::from_utf8_lossy(&done.stderr);
        let lines: Vec<&str> = errors.lines().collect();
        let last = lines[lines.len().saturating_sub(ERROR_LINES)..].join("\n");
        Err(self.error(if last.is_empty() {
            format!("ssh has ended with {}", done.status)
        } else {
            last
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsuitable_machines_are_refused_by_cause() {
        let read = |change: &str| {
            let usual = "Welcome!\nsystem=Linux\ncpu=aarch64\nbits=32\nkernel=6.1.0-9-arm64\ntime=9000\nsystemd=yes\nversion=";
            Facts::read(&format!("{usual}\n{change}\r\n"), 10_000)
        };
        let facts = read("").unwrap();
        assert_eq!((facts.architecture.debian, facts.version), ("armhf", None));
        assert!(read("kernel=5.15.0").is_ok());
        for (change, words) in [
            ("system=Darwin", "needs Linux"),
            ("cpu=armv6l", "its CPU, armv6l"),
            ("kernel=5.4.0-200", "needs 5.13"),
            ("systemd=", "does not run systemd"),
            ("time=0", "by 10000 s"),
        ] {
            assert!(read(change).unwrap_err().contains(words), "{change}");
        }
    }

    #[test]
    fn addresses_name_a_machine_and_nothing_else() {
        assert_eq!(
            Machine::parse("ssh://me@edge:22/").unwrap().url,
            "ssh://me@edge:22"
        );
        for url in [
            "edge",
            "tcp://edge",
            "ssh://edge/run/wsw.sock",
            "ssh://-oProxyCommand=x",
        ] {
            assert!(Machine::parse(url).is_err(), "{url}");
        }
    }
}
