//! Git repositories for builds and sources, loaded by the program `git` of this node.
//!
//! Owns: git's settings, its limits on time and size, its error texts.
//! Invariants: git runs no hook, credential helper or other command that a repository or user
//! names, asks nobody for a password, and opens no connections but those of HTTP, its own protocol, and SSH with a deploy key.
//! A login is in git's environment alone, and only for a repository that it is bound to. No process of git outlives its build.
//! Never: parses an address (`wsw_builder::git` does).

use super::ssh::{self, Ssh};
use super::submodules;
use base64::Engine;
use rustix::process::{Pid, Signal, kill_process_group};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::{Child, Command};
use wsw_api::credential::Bound;
use wsw_builder::Error;
use wsw_builder::files;
use wsw_builder::git::{Repository, is_commit, is_sha256};
use wsw_shim_common::search_path;

const PROGRAM: &str = "git";
/// Time for the list of a server's branches and tags, which is a few MiB at most.
const LIST_TIMEOUT: Duration = Duration::from_secs(60);
/// Time for one repository with its submodules. Large ones take some minutes.
const LOAD_TIMEOUT: Duration = Duration::from_secs(1_800);
/// Size of one repository on disk with its submodules, as much as any other context.
const MAX_REPOSITORY: u64 = 64 << 30;
/// Pause between two measurements of a growing repository, which read all of its directories.
const MEASURE_INTERVAL: Duration = Duration::from_secs(2);
/// Part of git's output that is read. A server may send any number of messages.
pub(super) const MAX_OUTPUT: u64 = 1 << 20;
/// Length of a reason in an error text.
const MAX_REASON: usize = 500;
/// How git tells of a status from 300 to 308.
const REDIRECT: &str = "returned error: 30";

/// Variables of the daemon that git gets, too: programs, proxies, certificates.
const KEPT_VARIABLES: [&str; 9] = [
    "PATH",
    "http_proxy",
    "https_proxy",
    "HTTPS_PROXY",
    "all_proxy",
    "ALL_PROXY",
    "no_proxy",
    "NO_PROXY",
    "GIT_SSL_CAINFO",
];
const VARIABLES: [(&str, &str); 6] = [
    // No directory: with an unset variable git and curl would read the files of the daemon's user.
    ("HOME", "/dev/null"),
    ("GIT_CONFIG_NOSYSTEM", "1"),
    ("GIT_ATTR_NOSYSTEM", "1"),
    ("GIT_TERMINAL_PROMPT", "0"),
    // Excludes `file`, `ssh` and `ext`, also for submodules and redirects.
    ("GIT_ALLOW_PROTOCOL", "http:https:git"),
    ("LC_ALL", "C"),
];
/// Settings of every call.
const SETTINGS: [&str; 10] = [
    "core.hooksPath=/dev/null",
    "core.fsmonitor=false",
    "credential.helper=",
    "gc.auto=0",
    "maintenance.auto=false",
    // Disconnects from a server that sends fewer bytes per second for a minute.
    "http.lowSpeedLimit=100",
    "http.lowSpeedTime=60",
    "advice.detachedHead=false",
    // Refuses trees with a name twice or with `.git`, which attacks on a checkout are made of.
    "fetch.fsckObjects=true",
    "fetch.recurseSubmodules=false",
];
/// Faults of objects that old tools have left in real repositories, and that no checkout depends on.
const HARMLESS_FAULTS: [&str; 14] = [
    "badDate",
    "badDateOverflow",
    "badEmail",
    "badFilemode",
    "badName",
    "badTimezone",
    "missingEmail",
    "missingNameBeforeEmail",
    "missingSpaceBeforeDate",
    "missingSpaceBeforeEmail",
    "multipleAuthors",
    "nulInCommit",
    "zeroPaddedDate",
    "zeroPaddedFilemode",
];

/// A repository, with the deploy key of one that is reached by SSH.
#[derive(Clone, Copy)]
pub(crate) struct Git<'a> {
    pub repository: &'a Repository,
    pub ssh: Option<&'a Bound<Ssh>>,
    /// What a user can do about a submodule that fails without the login; empty for nothing.
    pub advice: &'a str,
}

impl<'a> Git<'a> {
    /// Returns the deploy key if the repository may get it.
    pub(crate) fn key(self) -> Option<&'a Ssh> {
        self.ssh?.reveal_to(&self.repository.destination())
    }
}

impl<'a> From<&'a Repository> for Git<'a> {
    fn from(repository: &'a Repository) -> Self {
        Self {
            repository,
            ssh: None,
            advice: "",
        }
    }
}

/// Process group of a running git with its helpers. It is killed when this is dropped.
struct Group(Option<Pid>);

impl Group {
    fn of(child: &Child) -> Self {
        let id = child.id().and_then(|id| i32::try_from(id).ok());
        Self(id.and_then(Pid::from_raw))
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(group) = self.0 {
            // An error means that all of them have exited.
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

/// Variables that make git send the login of a repository to its server, and nowhere else.
fn login(repository: &Repository) -> Vec<(&'static str, String)> {
    let Some(login) = repository.own_login() else {
        return Vec::new();
    };
    let text = format!("{}:{}", login.user, login.password);
    let encoded = base64::engine::general_purpose::STANDARD.encode(text);
    let name = format!("http.{}.extraHeader", repository.server());
    vec![
        ("GIT_CONFIG_COUNT", "2".to_owned()),
        ("GIT_CONFIG_KEY_0", name),
        (
            "GIT_CONFIG_VALUE_0",
            format!("Authorization: Basic {encoded}"),
        ),
        // Git would send the header to the new address, too.
        ("GIT_CONFIG_KEY_1", "http.followRedirects".to_owned()),
        ("GIT_CONFIG_VALUE_1", "false".to_owned()),
    ]
}

/// Runs git in a directory and returns its output.
///
/// A login follows no redirect. Forges redirect an address without `.git` to the same repository with it, so
/// that one is asked next.
pub(super) async fn run(git: Git<'_>, directory: &Path, words: &[&str]) -> Result<String, Error> {
    let repository = git.repository;
    let is_redirect = |ended: &Result<String, String>| {
        repository.own_login().is_some() && ended.as_ref().is_err_and(|it| it.contains(REDIRECT))
    };

    let mut ended = run_once(git, directory, words).await;
    let url = repository.url.trim_end_matches('/');
    if is_redirect(&ended) && !url.ends_with(".git") && !url.contains('=') {
        let alias = format!("url.{url}.git.insteadOf={url}");
        ended = run_once(git, directory, &[&["-c", &alias], words].concat()).await;
    }

    let advice = match is_redirect(&ended) {
        true => "; a login follows no redirect, so use the repository's new address",
        false => "",
    };
    ended.map_err(|reason| Error::Failed(format!("{repository}: {reason}{advice}")))
}

/// Returns git's output, or the reason of its failure.
async fn run_once(git: Git<'_>, directory: &Path, words: &[&str]) -> Result<String, String> {
    let repository = git.repository;
    // For a bare name, the standard library would fork the daemon with all its memory.
    let program = std::env::var("PATH")
        .ok()
        .and_then(|path| search_path::find(&path, PROGRAM));
    let mut command = Command::new(program.unwrap_or_else(|| PROGRAM.into()));
    for setting in SETTINGS {
        command.args(["-c", setting]);
    }
    for fault in HARMLESS_FAULTS {
        command.args(["-c", &format!("fetch.fsck.{fault}=ignore")]);
    }
    command.args(words).current_dir(directory).env_clear();
    for name in KEPT_VARIABLES {
        if let Some(value) = std::env::var_os(name) {
            command.env(name, value);
        }
    }
    command
        .envs(VARIABLES)
        .envs(
            repository
                .is_https_only
                .then_some(("GIT_ALLOW_PROTOCOL", "https")),
        )
        .envs(git.key().map(|_| ("GIT_ALLOW_PROTOCOL", "https:ssh")))
        .envs(git.key().map(|ssh| ("GIT_SSH_COMMAND", ssh.command())))
        .envs(login(repository))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0)
        .kill_on_drop(true);
    let mut child = command.spawn().map_err(|error| match error.kind() {
        ErrorKind::NotFound => format!("the program {PROGRAM} is not installed on this node"),
        _ => format!("cannot run {PROGRAM}: {error}"),
    })?;
    // Declared after the child, so that it is dropped first: until then the id is not used again.
    let mut group = Group::of(&child);
    let (output, errors) = (child.stdout.take(), child.stderr.take());
    let (status, output, errors) = tokio::join!(child.wait(), begin_of(output), begin_of(errors));
    group.0 = None;
    let status = status.map_err(|error| format!("{PROGRAM}: {error}"))?;
    if status.success() {
        return Ok(output);
    }
    Err(reason(&errors).unwrap_or_else(|| format!("{PROGRAM} ended with {status}")))
}

/// Reads a stream to its end, so that its writer never waits, and returns its begin.
async fn begin_of(stream: Option<impl AsyncRead + Unpin>) -> String {
    let mut begin = Vec::new();
    if let Some(mut stream) = stream {
        // An error ends the stream; the exit status says whether git has failed.
        let _ = (&mut stream).take(MAX_OUTPUT).read_to_end(&mut begin).await;
        let _ = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await;
    }
    String::from_utf8_lossy(&begin).into_owned()
}

/// Finds the reason of a failure in git's messages. Those of the server are left out.
fn reason(errors: &str) -> Option<String> {
    let of_kind = |kind: &str| errors.lines().find_map(|line| line.strip_prefix(kind));
    let found = ssh::reason(errors)
        // For an object that git refuses, the last line says only that there is one.
        .or_else(|| of_kind("error: ").filter(|it| it.starts_with("object ")))
        .or_else(|| of_kind("fatal: "))
        .or_else(|| of_kind("error: "))?;
    // Servers hide private repositories by asking for a login.
    if found.starts_with("could not read Username") {
        return Some("the repository does not exist or needs a login".to_owned());
    }
    let visible = found.chars().filter(|letter| !letter.is_control());
    Some(visible.take(MAX_REASON).collect())
}

/// The places where a reference is looked for.
type Order = [&'static str; 4];
/// Git's own order.
pub(crate) const TAGS_FIRST: Order = ["", "refs/", "refs/tags/", "refs/heads/"];
/// Who may push a tag must not take the place of a protected branch with it.
pub(crate) const BRANCHES_FIRST: Order = ["", "refs/heads/", "refs/tags/", "refs/"];

/// Returns the id of the commit that the reference of a repository names.
pub(crate) async fn commit(git: Git<'_>, order: Order) -> Result<String, Error> {
    let repository = git.repository;
    let reference = match repository.reference.as_str() {
        "" => "HEAD",
        id if is_commit(id) => return Ok(id.to_ascii_lowercase()),
        name => name,
    };
    // A forge has a reference for each merge request, and sends them all unless it is asked for less.
    let is_elsewhere = (reference.strip_prefix("refs/"))
        .is_some_and(|it| !it.starts_with("heads/") && !it.starts_with("tags/"));
    if reference != "HEAD" && !is_elsewhere {
        let listed = list(git, reference, &["--heads", "--tags"]).await?;
        if let Some(commit) = find_commit(&listed, reference, order) {
            return Ok(commit);
        }
    }
    find_commit(&list(git, reference, &[]).await?, reference, order).ok_or_else(|| {
        Error::Failed(format!(
            "{repository}: the repository has no branch or tag {reference:?}; a commit needs its full id"
        ))
    })
}

/// Returns the full name and the commit of the default branch. The server lists all its references for this.
pub(crate) async fn default_branch(git: Git<'_>) -> Result<Option<(String, String)>, Error> {
    let listed = list(git, "HEAD", &["--symref"]).await?;
    let branch = (listed.lines()).find_map(|it| it.strip_prefix("ref: ")?.strip_suffix("\tHEAD"));
    let branch = branch.filter(|it| it.starts_with("refs/heads/"));
    Ok((branch.map(str::to_owned)).zip(find_commit(&listed, "HEAD", TAGS_FIRST)))
}

/// Returns the commit of a branch with this full name.
pub(crate) async fn commit_of_branch(git: Git<'_>, name: &str) -> Result<Option<String>, Error> {
    let listed = list(git, name, &["--heads"]).await?;
    Ok(find_commit(&listed, name, BRANCHES_FIRST))
}

/// Returns the lines of `git ls-remote` for a reference.
async fn list(git: Git<'_>, reference: &str, flags: &[&str]) -> Result<String, Error> {
    let repository = git.repository;
    // For a tag with a message, the commit has a line of its own.
    let commit_of_tag = format!("{reference}^{{}}");
    let operands = ["--", &repository.url, reference, &commit_of_tag];
    let words = [&["ls-remote", "--quiet"], flags, &operands].concat();
    let listed = tokio::time::timeout(LIST_TIMEOUT, run(git, Path::new("/"), &words)).await;
    listed.map_err(|_| {
        let seconds = LIST_TIMEOUT.as_secs();
        Error::Failed(format!("{repository}: no answer within {seconds} s"))
    })?
}

/// Finds a reference in the lines of `git ls-remote`.
fn find_commit(listed: &str, reference: &str, order: Order) -> Option<String> {
    let lines = listed.lines().filter_map(|line| line.split_once('\t'));
    let ids: BTreeMap<&str, &str> = lines.map(|(id, name)| (name, id)).collect();
    for directory in order {
        let name = format!("{directory}{reference}");
        let commit_of_tag = format!("{name}^{{}}");
        let id = ids
            .get(commit_of_tag.as_str())
            .or_else(|| ids.get(name.as_str()));
        if let Some(id) = id.filter(|id| is_commit(id)) {
            return Some((*id).to_owned());
        }
    }
    None
}

/// Writes the files of a commit to a new directory, with those of its submodules.
pub(crate) async fn check_out(
    git: Git<'_>,
    commit: &str,
    keeps_git_directory: bool,
    directory: &Path,
) -> Result<(), Error> {
    let repository = git.repository;
    let failed = |error: std::io::Error| Error::Failed(format!("{repository}: {error}"));
    tokio::fs::create_dir(directory).await.map_err(failed)?;
    tokio::select! {
        loaded = tokio::time::timeout(LOAD_TIMEOUT, load(git, commit, directory)) => {
            loaded.map_err(|_| {
                let seconds = LOAD_TIMEOUT.as_secs();
                Error::Failed(format!("{repository}: not loaded within {seconds} s"))
            })??;
        }
        () = exceeds(directory.to_owned(), MAX_REPOSITORY) => {
            let limit = MAX_REPOSITORY >> 30;
            return Err(Error::Failed(format!("{repository}: it is larger than {limit} GiB")));
        }
    }
    if keeps_git_directory {
        return Ok(());
    }
    let directory = directory.to_owned();
    let removed = tokio::task::spawn_blocking(move || remove_git_files(directory)).await;
    removed
        .unwrap_or_else(|error| Err(std::io::Error::other(error)))
        .map_err(failed)
}

async fn load(git: Git<'_>, commit: &str, directory: &Path) -> Result<(), Error> {
    let url = git.repository.url.as_str();
    let mut init = vec!["init", "--quiet", "--template="];
    init.extend(is_sha256(commit).then_some("--object-format=sha256"));
    run(git, directory, &init).await?;
    // Addresses of submodules may be relative to this one.
    run(git, directory, &["config", "remote.origin.url", url]).await?;
    let one = [
        "fetch",
        "--quiet",
        "--no-tags",
        "--depth=1",
        "origin",
        commit,
    ];
    if run(git, directory, &one).await.is_err() {
        // Some servers send neither a part of the history nor a commit without a name.
        let all = [
            "fetch",
            "--quiet",
            "origin",
            "+refs/heads/*:refs/remotes/origin/*",
            "+refs/tags/*:refs/tags/*",
        ];
        run(git, directory, &all).await?;
    }
    let words = ["checkout", "--quiet", "--force", "--detach", commit];
    run(git, directory, &words).await?;
    submodules::load(git, directory).await
}

/// Completes when the directory is larger than the limit.
pub(crate) async fn exceeds(directory: PathBuf, limit: u64) {
    loop {
        tokio::time::sleep(MEASURE_INTERVAL).await;
        let directory = directory.clone();
        let size = tokio::task::spawn_blocking(move || files::size(&directory)).await;
        if size.is_ok_and(|size| size > limit) {
            return;
        }
    }
}

/// Removes `.git` from the top directory and from those of submodules. No commit can have files of this
/// name. Blocking.
fn remove_git_files(top: PathBuf) -> std::io::Result<()> {
    let mut directories = vec![top];
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(directory)? {
            let entry = entry?;
            let is_directory = entry.file_type()?.is_dir();
            match (entry.file_name() == ".git", is_directory) {
                (true, true) => std::fs::remove_dir_all(entry.path())?,
                (true, false) => std::fs::remove_file(entry.path())?,
                (false, true) => directories.push(entry.path()),
                (false, false) => {}
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_are_found_in_the_order_of_git() {
        let id = |digit: &str| digit.repeat(40);
        let listed = format!(
            "{}\tHEAD\n{}\trefs/heads/main\n{}\trefs/heads/v1\n{}\trefs/tags/v1\n{}\trefs/tags/v1^{{}}\n{}\trefs/heads/x/main\n",
            id("1"),
            id("1"),
            id("2"),
            id("3"),
            id("4"),
            id("5")
        );
        for (reference, expected) in [
            ("HEAD", Some("1")),
            ("main", Some("1")),
            ("v1", Some("4")),
            ("heads/v1", Some("2")),
            ("refs/tags/v1", Some("4")),
            ("x", None),
        ] {
            let found = find_commit(&listed, reference, TAGS_FIRST);
            assert_eq!(found, expected.map(id), "{reference}");
        }
        assert_eq!(find_commit(&listed, "v1", BRANCHES_FIRST), Some(id("2")));
    }

    #[test]
    fn reasons_come_from_git_and_not_the_server() {
        let errors = "remote: buy more\nwarning: x\nfatal: repository 'x' not\u{7} found\nmore\n";
        assert_eq!(reason(errors).unwrap(), "repository 'x' not found");
        assert_eq!(reason("remote: fatal: x\n"), None);
        let errors = "fatal: could not read Username for 'x': terminal prompts disabled\n";
        assert!(reason(errors).unwrap().contains("needs a login"));
    }

    #[test]
    fn logins_are_sent_to_their_own_server() {
        let of = |address: &str| login(&Repository::parse(address).unwrap());
        assert!(of("https://example.org/a.git").is_empty());
        let variables = of("https://me:pass@example.org/a.git");
        let name = "http.https://example.org/.extraHeader".to_owned();
        assert!(variables.contains(&("GIT_CONFIG_KEY_0", name)));
        let value = "Authorization: Basic bWU6cGFzcw==".to_owned();
        assert!(variables.contains(&("GIT_CONFIG_VALUE_0", value)));
    }

    #[test]
    fn submodules_have_no_fragment_that_could_hide_a_path() {
        let top = Repository::of_source("git@h:a/shop").unwrap();
        assert!(top.submodule("git@h:a/lib").is_ok());
        assert!(top.submodule("git@h:a/shop#/x").is_err());
    }

    #[test]
    fn git_files_are_removed_everywhere() {
        let dir = tempfile::tempdir().unwrap();
        let top = dir.path();
        std::fs::create_dir_all(top.join(".git/objects")).unwrap();
        std::fs::create_dir_all(top.join("part")).unwrap();
        std::fs::write(top.join("part/.git"), "gitdir: x").unwrap();
        std::fs::write(top.join("part/.gitignore"), "").unwrap();
        remove_git_files(top.to_owned()).unwrap();
        assert!(!top.join(".git").exists() && !top.join("part/.git").exists());
        assert!(top.join("part/.gitignore").exists());
    }
}
