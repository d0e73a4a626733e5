//! Instructions of a Dockerfile with their flags, before variables are replaced.
//!
//! Owns: the types. `parse` makes them; `steps` carries them out.

use super::heredoc::Heredoc;

/// One instruction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Instruction {
    /// Number of its first line.
    pub line: u32,
    /// Text as written, on one line.
    pub text: String,
    pub kind: Kind,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Kind {
    From(From),
    /// Names with their default values.
    Arg(Vec<(String, Option<String>)>),
    Env(Vec<(String, String)>),
    Label(Vec<(String, String)>),
    Copy(Box<Copy>),
    Run(Box<Run>),
    Cmd(Command),
    Entrypoint(Command),
    Expose(Vec<String>),
    Volume(Vec<String>),
    User(String),
    WorkDir(String),
    StopSignal(String),
    HealthCheck(HealthCheck),
    Shell(Vec<String>),
    /// Instruction that runs in builds on top of the image.
    OnBuild(String),
    Maintainer(String),
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct From {
    pub image: String,
    /// Empty without `--platform`.
    pub platform: String,
    /// Empty without `AS`.
    pub name: String,
}

/// Command line in one of its two forms.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// `["program", "argument"]`
    Exec(Vec<String>),
    /// Text for the shell.
    Shell(String),
}

impl Command {
    /// Arguments of the process. `shell` is the image's, or Docker's default.
    pub fn arguments(&self, shell: &[String]) -> Vec<String> {
        match self {
            Self::Exec(arguments) => arguments.clone(),
            Self::Shell(text) => shell.iter().chain([text]).cloned().collect(),
        }
    }
}

/// `COPY` or `ADD`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Copy {
    /// `ADD`: unpacks archives and downloads URLs.
    pub is_add: bool,
    pub sources: Vec<Source>,
    pub target: String,
    /// Stage, image or context; empty for the build's context.
    pub from: String,
    pub chown: String,
    pub chmod: String,
    /// Keeps the directories of the sources.
    pub parents: bool,
    pub exclude: Vec<String>,
    pub checksum: String,
    pub keep_git_dir: bool,
    /// True to unpack archives; none for the default of the source's kind.
    pub unpack: Option<bool>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    Path(String),
    /// File with the name and content of a heredoc.
    Heredoc(Heredoc),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Run {
    pub command: Command,
    pub heredocs: Vec<Heredoc>,
    pub mounts: Vec<MountFlag>,
    /// `default`, `none` or `host`; empty for the build's.
    pub network: String,
}

/// `RUN --mount=…` as it is written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MountFlag {
    /// Keys in lower case with their values, which may contain variables.
    pub fields: Vec<(String, String)>,
    /// Stage, image or context. It contains no variable.
    pub from: String,
}

/// `RUN --mount=…` with its variables replaced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mount {
    pub kind: MountKind,
    pub target: String,
    pub source: String,
    pub from: String,
    /// `id` of a cache, a secret or an SSH agent.
    pub id: String,
    pub read_only: Option<bool>,
    pub sharing: Sharing,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    pub mode: Option<u32>,
    /// The build fails without the secret or agent.
    pub required: bool,
    /// Name of the environment variable that gets the secret.
    pub env: String,
    /// Bytes of a tmpfs; zero for no limit.
    pub size: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MountKind {
    Bind,
    Cache,
    Tmpfs,
    Secret,
    Ssh,
}

/// Use of a cache by several builds at once.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Sharing {
    #[default]
    Shared,
    Private,
    Locked,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HealthCheck {
    /// Switches off the base image's.
    None,
    Check {
        command: Command,
        /// Nanoseconds; zero for Docker's defaults.
        interval: i64,
        timeout: i64,
        start_period: i64,
        start_interval: i64,
        retries: i64,
    },
}
