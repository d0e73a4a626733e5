//! Compiles Wasm modules to code for the shims: one process per module (`wsw wasm-compile`), with a
//! cache by digest and engine.
//!
//! ```text
//! compiled/<module>-<engine>.cwasm            code for this node
//! compiled/<module>-<other>-<engine>.cwasm    code for another engine, made by this one
//! compiled/<stencil>-stencil-…              the same for a stencil, which several modules share
//! compiled/<digest>-baseline-…              baseline code, until the same file without that word exists
//! compiled/<name of the code>.sha256          its checksum
//! ```
//! After an update, code of the previous engine stays while shims of that engine run: a shim of an
//! earlier version opens the file again when a module needs more instances than its pool has.
//!
//! Owns: the cache (read-only files; the modification time is that of the last use), its size
//! limit, and the limits on memory and number of compiler processes. The process limits its own CPU
//! time; elapsed time has no limit, because it depends on the machine's load.
//! Invariants: a file in the cache is complete and never changes; new tasks use only code of this
//! node's engine; the compiler runs as a user of its own, with access to two files and nothing else.
//! Never: reads a module itself.

mod checksums;
mod stencils;

use async_trait::async_trait;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::io::AsyncReadExt;
use tokio::sync::{Semaphore, SemaphorePermit};
use wsw_api::Time;
use wsw_api::code::{CodeRequest, Engine, Tier};
use wsw_api::image::Code;
use wsw_api::runtime::{Error, Result};
use wsw_api::shim::{CompileReport, Description, Kind};
use wsw_archive::files;
use wsw_images::{Compile, MAX_ARTIFACT};
use wsw_shim_common::binary::Binary;
use wsw_shim_common::users::User;

/// Memory limit of a compilation. A 13 MB guest takes 0.5 GB.
const MEMORY_LIMIT: u64 = 2 << 30;
/// Concurrent compilations, limited by their use of memory.
const AT_ONCE: usize = 2;
/// Size limit of the compiler's messages; the report is the last line.
const MAX_MESSAGES: u64 = 1 << 20;
/// Length limit of the reason why a module does not compile, in bytes. It contains names from the
/// module, and becomes part of a task's status.
const MAX_REASON: usize = 2_000;

/// Size limit of the cache: some hundred modules of the usual 10 MB and more. The image store
/// removes what exceeds it.
const MAX_CODE: u64 = 4 << 30;

/// Memory of a machine below which it compiles only what no manager can: the compiler needs half a
/// GB for the larger guests.
const ENOUGH_MEMORY: u64 = 1 << 30;

/// Length limit of each word in a request from another node. Keys and names are far shorter.
const MAX_WORD: usize = 1_024;

/// Module with an empty function `_start`. An engine that it compiles for is supported.
const PROBE: &[u8] = b"\0asm\x01\0\0\0\x01\x04\x01\x60\0\0\x03\x02\x01\0\x07\x0a\x01\x06_start\0\0\x0a\x04\x01\x02\0\x0b";

/// Suffix of the names of all compiled code.
const EXTENSION: &str = ".cwasm";

/// Precision of recorded uses: each change of a file's time also costs a write to the disk's
/// journal.
const TOUCH_INTERVAL: Duration = Duration::from_secs(1);

/// Compiler process and its cache.
pub(crate) struct Compiler {
    binary: Arc<Binary>,
    user: Option<User>,
    directory: PathBuf,
    engine: Engine,
    /// Suffix of the names of all files that this engine made.
    suffix: String,
    is_eager: bool,
    slots: Semaphore,
    /// Held while a stencil is compiled, so that a second module with it waits for the result. By tier.
    stencils: [tokio::sync::Mutex<()>; 2],
    verified: Arc<checksums::Verified>,
}

/// File that is removed unless it was renamed.
struct UnfinishedFile(PathBuf);

impl Drop for UnfinishedFile {
    fn drop(&mut self) {
        let _ = files::remove(&self.0);
    }
}

/// First digits of a digest, which identify an engine in file names.
fn short_digest(text: &str) -> String {
    hex::encode(Sha256::digest(text)).chars().take(16).collect()
}

/// Suffix of the names of all files that the engine with this key made.
fn suffix(key: &str) -> String {
    format!("-{}{EXTENSION}", short_digest(key))
}

/// Returns false for values that could be read as another argument of the compiler.
fn is_word(text: &str) -> bool {
    let is_first = |letter: char| letter.is_ascii_alphanumeric();
    text.len() <= MAX_WORD && text.starts_with(is_first) && !text.contains(char::is_control)
}

/// Arguments of the compiler for the engine of a request.
fn arguments(request: &CodeRequest) -> Result<Vec<String>> {
    let target = &request.target;
    let mut words = [&target.triple, &request.engine]
        .into_iter()
        .chain(&target.features);
    if !words.all(|word| is_word(word)) || target.features.iter().any(|name| name.contains(',')) {
        return Err(Error::Unsupported(
            "the request names no valid engine".into(),
        ));
    }
    let mut arguments = vec!["--target".to_owned(), target.triple.clone()];
    if !target.features.is_empty() {
        arguments.extend(["--features".to_owned(), target.features.join(",")]);
    }
    arguments.extend(["--engine".to_owned(), request.engine.clone()]);
    Ok(arguments)
}

/// Memory of the machine in bytes.
#[allow(
    clippy::unnecessary_cast,
    reason = "the kernel's type has 32 bits on some processors"
)]
fn memory() -> u64 {
    let found = rustix::system::sysinfo();
    (found.totalram as u64).saturating_mul(u64::from(found.mem_unit))
}

impl Compiler {
    /// Opens the cache in `directory` and removes what other versions of the engine made, except those
    /// with the keys `running`, whose shims may still open it.
    pub(crate) fn open(
        binary: Arc<Binary>,
        user: Option<User>,
        directory: PathBuf,
        engine: Engine,
        running: &BTreeSet<String>,
    ) -> Result<Self> {
        files::directory(&directory, 0o755)?;
        let kept: Vec<String> = std::iter::once(&engine.key)
            .chain(running)
            .map(|key| suffix(key))
            .collect();
        let this = Self {
            binary,
            user,
            directory,
            suffix: suffix(&engine.key),
            is_eager: engine.compiles && memory() >= ENOUGH_MEMORY,
            engine,
            slots: Semaphore::new(AT_ONCE),
            stencils: Default::default(),
            verified: Arc::default(),
        };
        this.sweep(|name| {
            let code = name.trim_end_matches(checksums::SUFFIX);
            // A crash may have left a checksum without its code.
            !kept.iter().any(|suffix| code.ends_with(suffix)) || !this.directory.join(code).exists()
        });
        Ok(this)
    }

    /// Waits until another compiler process may start.
    async fn slot(&self) -> Result<SemaphorePermit<'_>> {
        let slot = self.slots.acquire().await;
        slot.map_err(|_| Error::Temporary("the compiler is closed".into()))
    }

    fn is_own(&self, request: &CodeRequest) -> bool {
        request.engine == self.engine.key && request.target == self.engine.target
    }

    /// Removes files by name. A shim that has one mapped keeps it.
    fn sweep(&self, unwanted: impl Fn(&str) -> bool) {
        let entries = std::fs::read_dir(&self.directory)
            .into_iter()
            .flatten()
            .flatten();
        for entry in entries.filter(|entry| entry.file_name().to_str().is_none_or(&unwanted)) {
            if let Err(error) = files::remove(&entry.path()) {
                tracing::warn!(path = %entry.path().display(), %error, "cannot remove old compiled code");
            }
        }
    }

    /// Compiles a module to a file of the cache.
    async fn make(
        &self,
        target: PathBuf,
        module: &Path,
        arguments: &[String],
        lowest: Tier,
    ) -> Result<Description> {
        match Box::pin(self.make_by_stencil(&target, module, arguments, lowest)).await {
            Ok(Some(described)) => return Ok(described),
            Ok(None) => {}
            // What is wrong with the module itself shows again.
            Err(error) => tracing::debug!(%error, "compiling a module without its stencil"),
        }
        self.make_whole(target, module, arguments).await
    }

    async fn make_whole(
        &self,
        target: PathBuf,
        module: &Path,
        arguments: &[String],
    ) -> Result<Description> {
        let (temp, output) = self.new_file()?;
        let described = self.run(module, output.into(), arguments).await?;
        self.keep(temp, target).await.map(|()| described)
    }

    async fn keep(&self, file: UnfinishedFile, code: PathBuf) -> Result<()> {
        let (verified, from) = (self.verified.clone(), file.0.clone());
        files::blocking(move || verified.publish(&from, &code))
            .await?
            .map_err(|e| Error::io("keep compiled code", &e))
    }

    fn new_file(&self) -> Result<(UnfinishedFile, File)> {
        let temp = UnfinishedFile(files::temporary(&self.directory));
        let mut options = OpenOptions::new();
        options.read(true).write(true).create_new(true).mode(0o600);
        let file = (options.open(&temp.0))
            .map_err(|e| Error::io(format_args!("write {}", temp.0.display()), &e))?;
        Ok((temp, file))
    }

    /// Reports whether this node compiles for an engine at all.
    async fn supports(&self, arguments: &[String]) -> Result<bool> {
        let probe = UnfinishedFile(files::temporary(&self.directory));
        let path = probe.0.clone();
        files::blocking(move || std::fs::write(path, PROBE))
            .await?
            .map_err(|e| Error::io("write a module", &e))?;
        match self.run(&probe.0, Stdio::null(), arguments).await {
            Ok(_) => Ok(true),
            Err(Error::Invalid(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    async fn run(&self, module: &Path, output: Stdio, arguments: &[String]) -> Result<Description> {
        let input = File::open(module)
            .map_err(|e| Error::io(format_args!("read {}", module.display()), &e))?;
        let mut command = tokio::process::Command::from(self.binary.command(
            "wasm-compile",
            self.user,
            Some(MAX_ARTIFACT),
        ));
        command
            .arg("--memory")
            .arg(MEMORY_LIMIT.to_string())
            .args(arguments)
            .stdin(input)
            .stdout(output)
            .stderr(Stdio::piped());
        let mut child = crate::child::spawn(command)
            .await
            .map_err(|e| Error::io("start the compiler", &e))?;
        let mut messages = Vec::new();
        let failed = |e| Error::io("wait for the compiler", &e);
        if let Some(stderr) = child.stderr.take() {
            // Only the start of very long output is kept; the rest would lack the report anyway.
            let mut start = stderr.take(MAX_MESSAGES);
            start.read_to_end(&mut messages).await.map_err(failed)?;
        }
        let status = child.wait().await.map_err(failed)?;
        report(status, &messages)
    }
}

/// Parses the report in the last line of the compiler's output.
fn report(status: ExitStatus, messages: &[u8]) -> Result<Description> {
    let text = String::from_utf8_lossy(messages);
    let last = text
        .lines()
        .rev()
        .find(|line| !line.trim().is_empty())
        .unwrap_or_default();
    match serde_json::from_str(last) {
        Ok(CompileReport::Ok(described)) if status.success() => Ok(described),
        Ok(CompileReport::Err { mut message }) => {
            message.truncate(message.floor_char_boundary(MAX_REASON));
            Err(Error::Invalid(message))
        }
        Ok(CompileReport::Ok(_)) | Err(_) => {
            let last = last.chars().take(400).collect::<String>();
            let what = if last.is_empty() {
                String::new()
            } else {
                format!(": {last}")
            };
            Err(Error::Invalid(format!(
                "the compiler failed on it ({status}; it may use {} MiB of memory){what}",
                MEMORY_LIMIT >> 20
            )))
        }
    }
}

#[async_trait]
impl Compile for Compiler {
    fn engine(&self) -> &Engine {
        &self.engine
    }

    fn is_eager(&self) -> bool {
        self.is_eager
    }

    async fn describe(&self, module: &Path) -> Result<Description> {
        let arguments = ["--describe", "true"].map(str::to_owned);
        let _slot = self.slot().await?;
        self.run(module, Stdio::null(), &arguments).await
    }

    async fn compile(&self, digest: &str, module: &Path, lowest: Tier) -> Result<Description> {
        let _slot = self.slot().await?;
        self.make(self.artifact(digest), module, &[], lowest).await
    }

    async fn compile_for(&self, request: &CodeRequest, module: &Path) -> Result<Kind> {
        if !self.engine.compiles {
            return Err(Error::Unsupported("this node has no compiler".into()));
        }
        let arguments = if self.is_own(request) {
            Vec::new()
        } else {
            arguments(request)?
        };
        let _slot = self
            .slots
            .try_acquire()
            .map_err(|_| Error::Waiting("waiting for other compilations".into()))?;
        let target = self.artifact_for(request);
        let made = self.make(target, module, &arguments, Tier::Optimized).await;
        // The compiler refuses an engine in the same way as a module.
        if let Err(Error::Invalid(why)) = &made
            && !self.supports(&arguments).await?
        {
            return Err(Error::Unsupported(why.clone()));
        }
        made.map(|described| described.kind)
    }

    fn artifact(&self, digest: &str) -> PathBuf {
        let module = digest.trim_start_matches("sha256:");
        self.directory.join(format!("{module}{}", self.suffix))
    }

    fn artifact_for(&self, request: &CodeRequest) -> PathBuf {
        if self.is_own(request) {
            return self.artifact(&request.module);
        }
        let module = request.module.trim_start_matches("sha256:");
        // The target is part of the name, so that a false one cannot replace the code of others.
        let target = &request.target;
        let other = short_digest(&format!(
            "{}\n{}\n{}",
            request.engine,
            target.triple,
            target.features.join(",")
        ));
        self.directory
            .join(format!("{module}-{other}{}", self.suffix))
    }

    fn is_intact(&self, code: &Path) -> bool {
        self.verified.check(code)
    }

    fn publish(&self, file: &Path, code: &Path) -> std::io::Result<()> {
        self.verified.publish(file, code)
    }

    fn forget(&self, digest: &str) {
        let module = digest.trim_start_matches("sha256:");
        self.sweep(|name| name.starts_with(module));
    }

    fn used(&self, code: &Path) {
        let now = SystemTime::now();
        let noted = std::fs::metadata(code).and_then(|data| data.modified());
        // Thousands of tasks of one module ask for it at once.
        if noted.is_ok_and(|noted| {
            now.duration_since(noted)
                .is_ok_and(|since| since < TOUCH_INTERVAL)
        }) {
            return;
        }
        // If the time cannot be stored, the cache may drop code in use too early, and compiles it
        // again.
        let _ = self.verified.touch(code, now);
    }

    fn kept(&self) -> Vec<Code> {
        let entries = std::fs::read_dir(&self.directory)
            .into_iter()
            .flatten()
            .flatten();
        let mut kept: BTreeMap<String, Code> = BTreeMap::new();
        for entry in entries {
            let name = entry.file_name();
            let Some(name) = name.to_str().and_then(|name| name.strip_suffix(EXTENSION)) else {
                continue;
            };
            let Ok(data) = entry.metadata() else {
                continue;
            };
            let module = format!("sha256:{}", name.split('-').next().unwrap_or_default());
            let used = data.modified().map_or(Time(0), since_epoch);
            // Some file systems do not record the creation time.
            let made = data.created().map_or(used, since_epoch);
            let code = kept.entry(module.clone()).or_insert(Code {
                module,
                size: 0,
                made,
                used,
                tasks: 0,
                is_stencil: name.contains(stencils::MARK),
            });
            code.size += data.len();
            code.made = code.made.min(made);
            code.used = code.used.max(used);
        }
        kept.into_values().collect()
    }

    fn limit(&self) -> u64 {
        MAX_CODE
    }
}

fn since_epoch(at: SystemTime) -> Time {
    Time(
        at.duration_since(SystemTime::UNIX_EPOCH)
            .map_or(0, |age| u64::try_from(age.as_nanos()).unwrap_or(u64::MAX)),
    )
}

#[cfg(test)]
mod tests;
