//! Files of a build: the Dockerfile, `.dockerignore` and the contexts, from the client's session or
//! from a git repository.
//!
//! Owns: the order of the transfers, their limits, and the lines that show them.
//! Invariant: only what `.dockerignore` leaves of a client's directory is transferred.

use crate::client::SessionClient;
use crate::display::{Display, Line};
use crate::grpc::{Channel, Status};
use crate::options::{Context, Request};
use crate::transfer::{Limits, Selection, TransferSummary, fetch, unpack};
use crate::{Directory, ImageBuilder};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use wsw_api::image::{POLICY_SUFFIX, policy_refusal};
use wsw_archive::Root;
use wsw_builder::NamedContext;
use wsw_builder::git::Repository;
use wsw_builder::ignore::IgnoreFile;

/// Files and directories of one build context, as many as a layer may have.
pub const MAX_CONTEXT_FILES: u32 = 1_000_000;
/// Content of one build context. It becomes layers, which have the same limit.
pub const MAX_CONTEXT: u64 = 64 << 30;
/// Dockerfile and ignore files of one build together. Headers, which carry the patterns to the
/// client, are not larger.
pub const MAX_DEFINITION: u64 = 1 << 20;

const IGNORE_FILE: &str = ".dockerignore";
const CONTEXT: Limits = Limits {
    files: MAX_CONTEXT_FILES,
    bytes: MAX_CONTEXT,
};
/// A few files with the directories and links that lead to them.
const DEFINITION: Limits = Limits {
    files: 1_000,
    bytes: MAX_DEFINITION,
};

/// All files of a build.
pub struct Sources {
    pub dockerfile: Vec<u8>,
    pub context: PathBuf,
    pub contexts: BTreeMap<String, NamedContext>,
    /// Digest of the line that loaded the Dockerfile.
    pub line: String,
}

/// Transfer of one build's files.
pub struct Loader<'a> {
    pub request: &'a Request,
    pub builder: &'a Arc<dyn ImageBuilder>,
    /// Session of the build.
    pub channel: &'a Channel,
    pub directory: &'a Directory,
    pub display: &'a Display,
    /// Number of directories created in `directory`.
    pub created: AtomicU32,
}

impl Loader<'_> {
    pub async fn load(&self) -> Result<Sources, Status> {
        // The first two are complete; a directory follows when its ignore file is known.
        let (complete, source) = match &self.request.context {
            Context::Archive(path) => (Some(self.archive(path).await?), ""),
            Context::Repository(address) => (Some(self.repository(address).await?), ""),
            Context::Directory(source) => (None, source.as_str()),
        };
        let name = &self.request.dockerfile;
        let text = format!("[internal] load build definition from {name}");
        let line = self.display.start(&text).await;
        let read = match (&complete, &self.request.dockerfile_directory) {
            (Some(context), None) => find_dockerfile(context, name),
            _ => self.dockerfile(&line).await,
        };
        let definition = end(line, read).await?;
        let context = match complete {
            Some(context) => context,
            None => self.main_context(source, definition.ignore).await?,
        };
        let mut contexts = BTreeMap::new();
        for (name, source) in &self.request.contexts {
            let directory = match source {
                Context::Archive(path) => self.archive(path).await?,
                Context::Repository(address) => self.repository(address).await?,
                Context::Directory(source) => self.named_context(name, source).await?,
            };
            contexts.insert(name.clone(), NamedContext::Directory(directory));
        }
        Ok(Sources {
            dockerfile: definition.dockerfile,
            context,
            contexts,
            line: self.display.digest(&text),
        })
    }

    async fn named_context(&self, name: &str, source: &str) -> Result<PathBuf, Status> {
        let text = format!("[context {name}] load from client");
        let line = self.display.start(&text).await;
        let loaded = match self.ignored(source, &line).await {
            Ok(patterns) => self.context(source, &patterns, &line).await,
            Err(error) => Err(error),
        };
        end(line, loaded).await
    }

    async fn main_context(&self, source: &str, ignore: Option<Vec<u8>>) -> Result<PathBuf, Status> {
        let line = self.display.start("[internal] load .dockerignore").await;
        let patterns = match ignore {
            Some(content) => patterns(&content),
            None => self.ignored(source, &line).await,
        };
        let patterns = end(line, patterns).await?;
        let line = self.display.start("[internal] load build context").await;
        let loaded = self.context(source, &patterns, &line).await;
        end(line, loaded).await
    }

    /// Receives an archive that the client has read from its standard input.
    async fn archive(&self, path: &str) -> Result<PathBuf, Status> {
        let line = self.display.start("[internal] load build context").await;
        let target = self.new_path();
        let unpacked = unpack(self.channel, path, self.directory, target.clone()).await;
        if let Ok(bytes) = unpacked {
            line.add("transferring context:", bytes).await;
        }
        end(line, unpacked).await.map(|_| target)
    }

    /// Loads a git repository. As with BuildKit, its ignore file has no effect.
    async fn repository(&self, repository: &Repository) -> Result<PathBuf, Status> {
        let text = format!("[internal] load git source {repository}");
        let line = self.display.start(&text).await;
        let keeps_git_directory = self.request.options.keeps_git_directory();
        let client = Arc::new(SessionClient(self.channel.clone()));
        let target = self.new_path();
        let loading =
            self.builder
                .check_out(repository.clone(), keeps_git_directory, client, &target);
        let loaded = loading.await;
        let loaded = loaded.map_err(|error| Status::failed(error.to_string()));
        end(line, loaded).await
    }

    /// Reads the Dockerfile and the ignore file that belongs to it alone.
    async fn dockerfile(&self, line: &Line<'_>) -> Result<DefinitionFiles, Status> {
        let name = &self.request.dockerfile;
        let own_ignore = format!("{name}{IGNORE_FILE}");
        let lower_case = name.to_lowercase();
        let policy = format!("{name}{POLICY_SUFFIX}");
        let files = [name.clone(), own_ignore.clone(), policy, lower_case.clone()];
        // Docker also accepts the default name in lower case.
        let accepted = match name.as_str() {
            "Dockerfile" => files.as_slice(),
            _ => files.get(..3).unwrap_or_default(),
        };
        let source = self.request.dockerfile_directory.as_deref();
        let source = source.unwrap_or("dockerfile");
        let (directory, received) = self.fetch(source, accepted, &[], DEFINITION).await?;
        line.add("transferring dockerfile:", received.bytes).await;
        refuse_policy(&directory, name)?;
        let mut dockerfile = read(&directory, name)?;
        if dockerfile.is_none() && accepted.contains(&lower_case) {
            dockerfile = read(&directory, &lower_case)?;
        }
        Ok(DefinitionFiles {
            dockerfile: dockerfile.ok_or_else(|| missing(name))?,
            ignore: read(&directory, &own_ignore)?,
        })
    }

    /// Reads the patterns of a context's ignore file.
    async fn ignored(&self, source: &str, line: &Line<'_>) -> Result<Vec<String>, Status> {
        let only = [IGNORE_FILE.to_owned()];
        let (directory, received) = self.fetch(source, &only, &[], DEFINITION).await?;
        line.add("transferring context:", received.bytes).await;
        match read(&directory, IGNORE_FILE)? {
            Some(content) => patterns(&content),
            None => Ok(Vec::new()),
        }
    }

    async fn context(
        &self,
        source: &str,
        exclude: &[String],
        line: &Line<'_>,
    ) -> Result<PathBuf, Status> {
        let (directory, received) = self.fetch(source, &[], exclude, CONTEXT).await?;
        line.add("transferring context:", received.bytes).await;
        if received.special_files > 0 {
            let count = received.special_files;
            let text = format!("{count} sockets, pipes or devices of the context were left out");
            line.warn(&text).await;
        }
        Ok(directory)
    }

    async fn fetch(
        &self,
        source: &str,
        only: &[String],
        exclude: &[String],
        limits: Limits,
    ) -> Result<(PathBuf, TransferSummary), Status> {
        let selection = Selection {
            source,
            only,
            exclude,
            limits,
        };
        let target = self.new_path();
        let fetched = fetch(self.channel, selection, self.directory, target.clone()).await;
        let received = fetched.map_err(|error| Status {
            message: format!("failed to read {source:?} of the client: {}", error.message),
            ..error
        })?;
        Ok((target, received))
    }

    /// Returns the path of a directory that does not exist yet.
    fn new_path(&self) -> PathBuf {
        let number = self.created.fetch_add(1, Ordering::Relaxed);
        let directory: &Path = (**self.directory).as_ref();
        directory.join(number.to_string())
    }
}

/// Dockerfile with the ignore file that belongs to it alone.
struct DefinitionFiles {
    dockerfile: Vec<u8>,
    ignore: Option<Vec<u8>>,
}

fn missing(name: &str) -> Status {
    let reason = format!("open {name}: no such file or directory");
    Status::failed(format!("failed to read dockerfile: {reason}"))
}

/// Finds the Dockerfile in a context.
fn find_dockerfile(context: &Path, name: &str) -> Result<DefinitionFiles, Status> {
    refuse_policy(context, name)?;
    Ok(DefinitionFiles {
        dockerfile: read(context, name)?.ok_or_else(|| missing(name))?,
        ignore: None,
    })
}

/// Refuses a Dockerfile with a policy beside it, also if the client does not know policies.
fn refuse_policy(directory: &Path, dockerfile: &str) -> Result<(), Status> {
    let policy = format!("{dockerfile}{POLICY_SUFFIX}");
    match read(directory, &policy)? {
        Some(_) => Err(Status::failed(policy_refusal(&policy))),
        None => Ok(()),
    }
}

/// Ends a line with the result of its work.
async fn end<T>(line: Line<'_>, result: Result<T, Status>) -> Result<T, Status> {
    let error = result.as_ref().err().map(|error| error.message.as_str());
    line.end(error).await;
    result
}

fn read(directory: &Path, name: &str) -> Result<Option<Vec<u8>>, Status> {
    Root::open(directory)
        .and_then(|tree| tree.read(name, MAX_DEFINITION))
        .map_err(|error| Status::failed(format!("failed to read {name}: {error}")))
}

/// Reads the patterns of an ignore file in the form that clients expect.
fn patterns(content: &[u8]) -> Result<Vec<String>, Status> {
    let file = IgnoreFile::read(content)
        .map_err(|error| Status::failed(wsw_builder::Error::from(error).to_string()))?;
    Ok(file.lines())
}
