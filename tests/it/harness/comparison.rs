//! Comparison of docker's client with `wsw`: the same output, errors and exit codes for the same
//! arguments.
//!
//! By default only the binary's name is normalized. Clocks advance between the two runs ("5
//! seconds ago"), so a difference counts once it has persisted over several attempts, and no earlier
//! than ages are shown in minutes; commands that change something run once. Invariant: all differences
//! of a test are reported together.

use super::WSW;
use super::command::{Run, run, words_of};
use super::node::Node;
use super::wait::WAIT_TIMEOUT;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

const ATTEMPTS: usize = 10;

/// Differences found so far; [`Comparison::finish`] reports them.
#[must_use = "differences are reported by `finish`"]
pub struct Comparison {
    docker: PathBuf,
    attempts: usize,
    ignore_case: bool,
    exact: bool,
    /// The client is Debian's build: see [`without_library_wording`].
    is_debians: bool,
    differences: Vec<String>,
}

/// Exit code, standard output and standard error without what may differ.
type Normalized = (i32, String, String);

impl Comparison {
    /// Compares this docker client with `wsw`.
    pub fn new(docker: &Path) -> Self {
        let version = run(Command::new(docker).arg("--version")).ok();
        Self {
            is_debians: version.contains("+dfsg"),
            docker: docker.to_owned(),
            attempts: ATTEMPTS,
            ignore_case: false,
            exact: false,
            differences: Vec::new(),
        }
    }

    /// Runs every command once with each client: for commands that change something.
    pub fn once(mut self) -> Self {
        self.attempts = 1;
        self
    }

    /// Accepts errors that differ in case: newer docker clients start theirs in lower case.
    pub fn ignoring_case(mut self) -> Self {
        self.ignore_case = true;
        self
    }

    /// Compares without renaming: for output that names docker's files and registries.
    pub fn exact(mut self) -> Self {
        self.exact = true;
        self
    }

    /// Runs a command line, typed with single spaces, against a node.
    pub fn line(&mut self, node: &Node, typed: &str) {
        let words = words_of(typed);
        self.words(node, &words.iter().map(String::as_str).collect::<Vec<_>>());
    }

    /// Runs a command against a node. Returns what `wsw` printed.
    pub fn words(&mut self, node: &Node, words: &[&str]) -> Run {
        let title = words.join(" ");
        self.run(&title, |program| run(&mut node.client(program, words)))
    }

    /// Runs a command that depends on the client's binary. Returns what `wsw` printed.
    pub fn run(&mut self, title: &str, run: impl Fn(&Path) -> Run) -> Run {
        let (mut attempt, begun) = (1, Instant::now());
        loop {
            let (docker, wsw) = (run(&self.docker), run(Path::new(*WSW)));
            let (theirs, ours) = if self.exact {
                (unchanged(&docker), unchanged(&wsw))
            } else {
                (
                    self.normalize(of_docker(&docker)),
                    self.normalize(of_wsw(&wsw)),
                )
            };
            let is_same = if self.is_debians {
                without_library_wording(theirs) == without_library_wording(ours)
            } else {
                theirs == ours
            };
            if is_same {
                return wsw;
            }
            // On a busy machine a second passes in each attempt.
            let shows_seconds = docker.out.contains(" second");
            let may_age = shows_seconds && self.attempts > 1 && begun.elapsed() < WAIT_TIMEOUT;
            if attempt >= self.attempts && !may_age {
                self.differ(title, &docker, &wsw);
                return wsw;
            }
            attempt += 1;
        }
    }

    /// Records a difference that a test found by itself.
    pub fn differ(
        &mut self,
        title: &str,
        docker: &impl std::fmt::Display,
        wsw: &impl std::fmt::Display,
    ) {
        self.differences
            .push(format!("=== {title}\n--- docker\n{docker}\n--- wsw\n{wsw}"));
    }

    /// Panics with all differences if there are any.
    #[track_caller]
    pub fn finish(self) {
        assert!(
            self.differences.is_empty(),
            "{} differences to {}:\n{}",
            self.differences.len(),
            self.docker.display(),
            self.differences.join("\n")
        );
    }

    fn normalize(&self, (code, out, err): Normalized) -> Normalized {
        // Older docker clients print IPv6 addresses without brackets.
        let out = out.replace("[::1]", "::1");
        let err = if self.ignore_case {
            err.to_lowercase()
        } else {
            err
        };
        (code, out, err)
    }
}

/// Docker's output as it would be if its binary were called `wsw`. Labels keep Docker's names.
pub fn renamed(text: &str) -> String {
    text.replace("DOCKER", "WSW")
        .replace("docker", "wsw")
        .replace("com.wsw.", "com.docker.")
}

/// Debian builds docker with other versions of the libraries that parse ports and decode stack files.
/// Their errors differ in case, and in all but the name of the field; wsw has those of Docker's build.
fn without_library_wording((code, out, err): Normalized) -> Normalized {
    let err = if err.contains("decoding failed due to the following error") {
        let fields = err.lines().filter_map(|line| line.split('\'').nth(1));
        fields.collect::<Vec<_>>().join("\n")
    } else {
        err.to_lowercase()
    };
    (code, out, err)
}

fn unchanged(run: &Run) -> Normalized {
    (run.code, run.out.clone(), run.err.clone())
}

fn of_docker(run: &Run) -> Normalized {
    (run.code, renamed(&run.out), renamed(&run.err))
}

/// Messages of the daemon keep docker's name; all others are ours already.
fn of_wsw(run: &Run) -> Normalized {
    // Docker's client has no warning about an address that only this machine reaches.
    let is_common = |line: &&str| !line.starts_with("WARNING: this node advertises ");
    let rename = |line: &str| {
        if line.starts_with("Error response from daemon: ") {
            renamed(line)
        } else {
            line.to_owned()
        }
    };
    let err = run.err.split_inclusive('\n').filter(is_common);
    (run.code, run.out.clone(), err.map(rename).collect())
}
