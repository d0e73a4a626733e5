//! Arguments of the two hidden subcommands.
//!
//! Owns: their names. Only the daemon starts these subcommands, so there is no help text and no
//! abbreviation.

use std::path::PathBuf;
use wsw_api::code::{CodeTarget, Tier};
use wsw_api::shim::{DEFAULT_CAPACITY, Network};
use wsw_shim_common::users::User;

/// Largest accepted capacity: ids and pool sizes have 32 bits, and a larger number would never fit
/// `vm.max_map_count`.
const MAX_CAPACITY: u32 = 1_000_000;

/// `wsw wasm-shim …`.
#[derive(Debug, PartialEq, Eq)]
pub struct ShimArgs {
    /// Path of the Task API's socket; the handover socket is next to it.
    pub socket: PathBuf,
    /// Directory that contains, directly or as mounts, everything that the tasks may access.
    pub tasks: PathBuf,
    /// Directory of the tasks' logs.
    pub logs: PathBuf,
    /// Directory of compiled code, read-only.
    pub code: PathBuf,
    /// Further directories of the task, with write access if true. Used without root, when nothing can
    /// be mounted below `tasks`.
    pub directories: Vec<(PathBuf, bool)>,
    /// Kinds of sockets that the shim may create while guests run.
    pub network: Network,
    /// Largest number of tasks that have not exited.
    pub capacity: u32,
    pub log_level: tracing::level_filters::LevelFilter,
    /// User to become, for a shim that root has started because its sandbox needs a mount namespace.
    pub user: Option<User>,
    /// Enter the sandbox, print its features and exit.
    pub check: bool,
    /// File with operations to perform instead of serving (`sandbox::probe`), and the flag to
    /// perform them outside of the sandbox.
    #[cfg(debug_assertions)]
    pub probe: Option<PathBuf>,
    #[cfg(debug_assertions)]
    pub bare: bool,
}

/// `wsw wasm-compile …`.
#[derive(Debug, PartialEq, Eq)]
pub struct CompileArgs {
    /// Limit on the memory for compiling, in bytes.
    pub memory: u64,
    /// Target of the code; this machine if `None`.
    pub target: Option<CodeTarget>,
    /// Key of the engine that will load the code.
    pub engine: Option<String>,
    pub step: Step,
    pub tier: Tier,
}

/// What `wasm-compile` does with its module.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Compile,
    /// Only reads it and reports its kind.
    Describe,
    /// Writes its stencil.
    Split,
    /// Turns the artefact of its stencil into its own.
    Fill,
}

/// Reason why the arguments were rejected.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("{0}: unknown argument")]
    Unknown(String),
    #[error("{0}: needs a value")]
    NoValue(String),
    #[error("{0}: {1:?} is not valid")]
    Value(String, String),
    #[error("{0} is required")]
    Missing(&'static str),
}

/// Reads the arguments of `wasm-shim`.
pub fn shim(args: &[String]) -> Result<ShimArgs, Error> {
    let (mut socket, mut tasks, mut logs, mut code) = (None, None, None, None);
    let (mut network, mut capacity, mut log_level) = (
        Network::None,
        DEFAULT_CAPACITY,
        tracing::level_filters::LevelFilter::INFO,
    );
    let mut directories = Vec::new();
    let (mut check, mut user) = (false, None);
    #[cfg(debug_assertions)]
    let (mut probe, mut bare) = (None, false);
    let absolute = |value: &str| Some(PathBuf::from(value)).filter(|path| path.is_absolute());
    each(args, |name, value| {
        match name {
            "--socket" => socket = Some(absolute(value)?),
            "--tasks" => tasks = Some(absolute(value)?),
            "--logs" => logs = Some(absolute(value)?),
            "--code" => code = Some(absolute(value)?),
            "--read" => directories.push((absolute(value)?, false)),
            "--write" => directories.push((absolute(value)?, true)),
            "--user" => user = Some(User::parse(value)?),
            "--check" => check = value.parse().ok()?,
            #[cfg(debug_assertions)]
            "--probe" => probe = Some(absolute(value)?),
            #[cfg(debug_assertions)]
            "--bare" => bare = value.parse().ok()?,
            "--network" => network = Network::parse(value)?,
            "--capacity" => {
                capacity = value
                    .parse()
                    .ok()
                    .filter(|n| (1..=MAX_CAPACITY).contains(n))?
            }
            "--log-level" => log_level = value.parse().ok()?,
            _ => return Some(false),
        }
        Some(true)
    })?;
    let socket = socket.ok_or(Error::Missing("--socket (an absolute path)"))?;
    let tasks = tasks.ok_or(Error::Missing("--tasks (a directory)"))?;
    let logs = logs.ok_or(Error::Missing("--logs (a directory)"))?;
    let code = code.ok_or(Error::Missing("--code (a directory)"))?;
    Ok(ShimArgs {
        socket,
        tasks,
        logs,
        code,
        directories,
        network,
        capacity,
        log_level,
        user,
        check,
        #[cfg(debug_assertions)]
        probe,
        #[cfg(debug_assertions)]
        bare,
    })
}

/// Reads the arguments of `wasm-compile`.
pub fn compile(args: &[String]) -> Result<CompileArgs, Error> {
    let (mut memory, mut triple, mut features, mut engine) = (None, None, None, None);
    let (mut step, mut tier) = (Step::Compile, Tier::Optimized);
    each(args, |name, value| {
        match name {
            "--memory" => memory = Some(value.parse().ok().filter(|n| *n > 0)?),
            "--target" => triple = Some(value.to_owned()),
            "--features" => features = Some(cpu_features(value)?),
            "--engine" => engine = Some(value.to_owned()),
            "--tier" => tier = (value == "baseline").then_some(Tier::Baseline)?,
            "--describe" | "--stencil" => {
                step = match (name, value) {
                    ("--describe", "false") => step,
                    ("--describe", "true") => Step::Describe,
                    ("--stencil", "split") => Step::Split,
                    ("--stencil", "fill") => Step::Fill,
                    _ => return None,
                }
            }
            _ => return Some(false),
        }
        Some(true)
    })?;
    if features.is_some() && triple.is_none() {
        return Err(Error::Missing("--target (with --features)"));
    }
    Ok(CompileArgs {
        memory: memory.ok_or(Error::Missing("--memory"))?,
        target: triple.map(|triple| CodeTarget {
            triple,
            features: features.unwrap_or_default(),
        }),
        engine,
        step,
        tier,
    })
}

/// Reads a list like `has_avx,has_sse3`. Rejects all other settings of the code generator, which
/// could break the code's calling convention.
fn cpu_features(text: &str) -> Option<Vec<String>> {
    let names = text.split(',').filter(|name| !name.is_empty());
    let mut features: Vec<_> = names.map(str::to_owned).collect();
    features.sort_unstable();
    features
        .iter()
        .all(|name| name.starts_with("has_"))
        .then_some(features)
}

/// Iterates over `--name value` pairs; `take` returns `None` for an invalid value and false for an
/// unknown name.
fn each(args: &[String], mut take: impl FnMut(&str, &str) -> Option<bool>) -> Result<(), Error> {
    let mut rest = args.iter();
    while let Some(name) = rest.next() {
        let value = rest.next().ok_or_else(|| Error::NoValue(name.clone()))?;
        match take(name, value) {
            Some(true) => {}
            Some(false) => return Err(Error::Unknown(name.clone())),
            None => return Err(Error::Value(name.clone(), value.clone())),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn parses_arguments() {
        let needed = "--socket /run/s/1.sock --tasks /x/1 --logs /l/1 --code /c";
        let args = shim(&words(&format!(
            "{needed} --network inet --capacity 7 --log-level debug"
        )))
        .unwrap();
        assert_eq!(
            (args.socket.to_str(), args.capacity, args.network),
            (Some("/run/s/1.sock"), 7, Network::Inet)
        );
        let args = shim(&words(&format!("{needed} --read /a --write /b"))).unwrap();
        assert_eq!(
            args.directories,
            [("/a".into(), false), ("/b".into(), true)]
        );
        let args = shim(&words(needed)).unwrap();
        assert_eq!(
            (args.capacity, args.network),
            (DEFAULT_CAPACITY, Network::None)
        );
        assert_eq!(
            compile(&words("--memory 5")).unwrap(),
            CompileArgs {
                memory: 5,
                target: None,
                engine: None,
                step: Step::Compile,
                tier: Tier::Optimized,
            }
        );
    }

    #[test]
    fn parses_the_compilers_target() {
        let text = "--memory 5 --target aarch64-unknown-linux-gnu --features has_lse,has_fp16 --engine k --describe true";
        let args = compile(&words(text)).unwrap();
        let target = args.target.unwrap();
        assert_eq!(target.triple, "aarch64-unknown-linux-gnu");
        assert_eq!(target.features, ["has_fp16", "has_lse"]);
        assert_eq!(
            (args.engine.as_deref(), args.step),
            (Some("k"), Step::Describe)
        );
        // A target without features has an empty list.
        let args = ["--memory", "5", "--target", "pulley32", "--features", ""].map(str::to_owned);
        let target = compile(&args).unwrap().target.unwrap();
        assert!(target.features.is_empty());
    }

    #[test]
    fn names_the_invalid_argument() {
        for (text, name) in [
            ("--capacity 0 --socket /s", "--capacity"),
            ("--socket s", "--socket"),
            ("--nope 1", "--nope"),
            ("--network all", "--network"),
            ("--write x", "--write"),
            ("--socket", "--socket"),
            ("", "--socket"),
            ("--socket /s", "--tasks"),
            ("--socket /s --tasks /x --logs /l", "--code"),
        ] {
            let error = shim(&words(text)).unwrap_err().to_string();
            assert!(error.contains(name), "{text}: {error}");
        }
        for (text, name) in [
            ("--memory x", "--memory"),
            ("--target pulley32", "--memory"),
            ("--memory 5 --features has_avx", "--target"),
            (
                "--memory 5 --target x --features enable_pinned_reg",
                "--features",
            ),
            ("--memory 5 --describe 1", "--describe"),
        ] {
            let error = compile(&words(text)).unwrap_err().to_string();
            assert!(error.contains(name), "{text}: {error}");
        }
    }
}
