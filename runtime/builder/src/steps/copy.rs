//! `COPY`, `ADD` and `WORKDIR`: instructions that write files without a process.
//!
//! Owns: their cache keys, the unpacking of archives, the choice of the target.

use super::settings::Expand;
use super::sources::{Input, OpenOrigin, Origin};
use super::{Session, State, blocking};
use crate::Error;
use crate::config::timestamp;
use crate::files::{self, Chmod, Hasher, NewDirectories, Ownership, Target};
use crate::git::Repository;
use crate::host::Layer;
use crate::ignore::IgnoreFile;
use crate::language::{Copy, Instruction, Source};
use rustix::fs::FileType;
use std::os::fd::OwnedFd;
use wsw_archive::{CopyError, Node, Owner, Renames, Root, UnpackOptions, path};

/// Everything that the copy itself needs, for a thread that may block.
struct Job {
    inputs: Vec<Input>,
    target: String,
    chown: String,
    chmod: Option<Chmod>,
    exclude: IgnoreFile,
    keeps_parents: bool,
    /// Owner without `--chown`.
    owner: Ownership,
    unpacks: bool,
    unpacks_downloads: bool,
}

/// Absolute path of a target, with its slash at the end.
pub(super) fn absolute(working_dir: &str, given: &str) -> String {
    let full = match given.starts_with('/') {
        true => given.to_owned(),
        false => format!("/{working_dir}/{given}"),
    };
    let cleaned = path::clean(&full);
    match path::names_directory(given) && cleaned != "/" {
        true => format!("{cleaned}/"),
        false => cleaned,
    }
}

impl Session {
    /// `COPY` or `ADD`, from `origin` or else from what the instruction names.
    pub(super) async fn copy(
        &mut self,
        state: &mut State,
        instruction: &Instruction,
        copy: &Copy,
        origin: Option<Origin>,
    ) -> Result<bool, Error> {
        let name = if copy.is_add { "ADD" } else { "COPY" };
        let explain = |error: Error| match error {
            Error::Failed(text) => Error::Failed(format!("{name} failed: {text}")),
            other => other,
        };
        let origin = match origin {
            Some(origin) => origin,
            None => self.origin(&copy.from).await.map_err(explain)?,
        };
        let (job, text) = self
            .job(state, instruction, copy, name, &origin)
            .await
            .map_err(explain)?;
        let (job, key) = self
            .copy_key(state, job, &origin, &text)
            .await
            .map_err(explain)?;
        let _permit = self.lock_step(&key).await;
        if let Some((created, layers)) = self.cached_layers(&key).await {
            state.set_files(key, &text, created, layers);
            return Ok(true);
        }
        let layer_key = self.uses.reserve_key(&key);
        let layers = self
            .copy_files(state, job, &origin, &layer_key)
            .await
            .map_err(explain)?;
        self.settle_files(state, key, &layer_key, &text, layers)
            .await?;
        Ok(false)
    }

    /// Replaces the variables and gets the sources that are not in the origin.
    async fn job(
        &self,
        state: &State,
        instruction: &Instruction,
        copy: &Copy,
        name: &'static str,
        origin: &Origin,
    ) -> Result<(Job, String), Error> {
        let expand = Expand {
            state,
            escape: self.plan.escape,
            line: instruction.line,
        };
        let target = absolute(
            &state.config.config.working_dir,
            &expand.word(&copy.target)?,
        );
        let mut copy = copy.clone();
        copy.checksum = expand.word(&copy.checksum)?;
        // Heredocs are written last.
        copy.sources
            .sort_by_key(|source| matches!(source, Source::Heredoc(_)));
        let (mut inputs, mut shown) = (Vec::new(), Vec::new());
        for source in &copy.sources {
            let input = match source {
                Source::Heredoc(heredoc) => {
                    shown.push(format!("<<{}", heredoc.name));
                    let text = heredoc.text();
                    let text = if heredoc.expands {
                        expand.text(&text)?
                    } else {
                        text
                    };
                    self.heredoc(&heredoc.name, text).await?
                }
                Source::Path(path) => {
                    let path = expand.word(path)?;
                    let input = self.input(path.clone(), &copy).await?;
                    // The address of a repository is shown without its login.
                    shown.push(match &input.commit {
                        Some(commit) => commit.repository.to_string(),
                        None => path,
                    });
                    input
                }
            };
            inputs.push(input);
        }
        let chown = expand.word(&copy.chown)?;
        let chmod = expand.word(&copy.chmod)?;
        let mut text = name.to_owned();
        for (flag, value) in [("from", &copy.from), ("chown", &chown), ("chmod", &chmod)] {
            if !value.is_empty() {
                text += &format!(" --{flag}={value}");
            }
        }
        text += &format!(" {} {target}", shown.join(" "));
        let chmod = match chmod.as_str() {
            "" => None,
            text => Some(Chmod::parse(text).map_err(Error::Failed)?),
        };
        let exclude = copy.exclude.iter().map(|pattern| expand.word(pattern));
        let exclude = exclude.collect::<Result<Vec<_>, Error>>()?;
        let job = Job {
            inputs,
            target,
            chown,
            chmod,
            exclude: IgnoreFile::of_patterns(exclude.iter().map(String::as_str))?,
            keeps_parents: copy.parents,
            owner: origin.ownership(),
            unpacks: copy.is_add && copy.unpack != Some(false),
            unpacks_downloads: copy.unpack == Some(true),
        };
        Ok((job, text))
    }

    async fn input(&self, path: String, copy: &Copy) -> Result<Input, Error> {
        let lower = path.to_ascii_lowercase();
        let is_url = lower.starts_with("http://") || lower.starts_with("https://");
        if copy.is_add && Repository::is_source(&path) {
            return self.repository(&path, copy).await;
        }
        if copy.is_add && is_url {
            return self.download(&path, &copy.checksum).await;
        }
        if is_url {
            return Err(Error::Failed("source can't be a URL for COPY".into()));
        }
        if !copy.checksum.is_empty() {
            return Err(Error::Failed(
                "checksum can't be specified for non-HTTP(S) sources".into(),
            ));
        }
        Ok(Input {
            own_directory: None,
            pattern: path,
            is_download: false,
            commit: None,
        })
    }

    /// Calculates the key from the content of the sources.
    async fn copy_key(
        &self,
        state: &mut State,
        job: Job,
        origin: &Origin,
        text: &str,
    ) -> Result<(Job, String), Error> {
        let mut key = Hasher::new(&state.key);
        key.add(text.as_bytes());
        let patterns: Vec<_> = job.inputs.iter().map(|input| &input.pattern).collect();
        let selection = format!("{:?}", (patterns, job.exclude.lines(), job.keeps_parents));
        for field in [&selection, &job.target, &job.chown] {
            key.add(field.as_bytes());
        }
        for flag in [job.unpacks, job.unpacks_downloads] {
            key.add(&[u8::from(flag)]);
        }
        let (job, content) = match origin {
            Origin::Directory(_) => job.digest(self.open_origin(origin).await?).await?,
            Origin::State(from) => {
                // The same layers have the same files, which are read once.
                let mut id = Hasher::new(&from.files_key());
                id.add(selection.as_bytes());
                let id = id.finish();
                let is_known = job.inputs.iter().all(|input| input.own_directory.is_none());
                match self.uses.content(&id).filter(|_| is_known) {
                    Some(content) => (job, content),
                    None => {
                        let (job, content) = job.digest(self.open_origin(origin).await?).await?;
                        if is_known {
                            self.uses.add_content(&id, text, &content).await;
                        }
                        (job, content)
                    }
                }
            }
        };
        key.add(content.as_bytes());

        state.add_to_recipe(&format!(
            "{selection} {} {}",
            job.unpacks, job.unpacks_downloads
        ));
        match origin {
            Origin::State(from)
                if from.has_output && job.inputs.iter().all(|it| it.own_directory.is_none()) =>
            {
                state.add_to_recipe(&from.recipe);
                state.has_output = true;
            }
            _ => state.add_to_recipe(&content),
        }
        Ok((job, key.finish()))
    }

    async fn copy_files(
        &self,
        state: &State,
        job: Job,
        origin: &Origin,
        key: &str,
    ) -> Result<Vec<Layer>, Error> {
        self.load_repositories(&job.inputs).await?;
        let origin = self.open_origin(origin).await?;
        let (root, written) = self.host.open(&state.layers).await?;
        // The thread owns both trees: they stay mounted as long as it works, also when the build is
        // cancelled.
        let (origin, written) = blocking(move || {
            job.run(&origin.tree, root)?;
            Ok((origin, written))
        })
        .await?;
        drop(origin);
        written.keep(key).await
    }

    /// `WORKDIR`: creates missing directories for the current user.
    pub(super) async fn work_dir(
        &mut self,
        state: &mut State,
        instruction: &Instruction,
        directory: &str,
    ) -> Result<bool, Error> {
        let expand = Expand {
            state,
            escape: self.plan.escape,
            line: instruction.line,
        };
        let given = expand.word(directory)?;
        let full = absolute(&state.config.config.working_dir, &given);
        let directory = path::clean(&full);
        let config = &mut state.config.config;
        config.working_dir = if given.starts_with('/') {
            given
        } else {
            directory.clone()
        };
        let (text, user) = (
            format!("WORKDIR {}", config.working_dir),
            config.user.clone(),
        );
        let mut hasher = Hasher::new(&state.key);
        hasher.add(text.as_bytes());
        self.make_directories(state, (hasher.finish(), text), vec![directory], user)
            .await
    }

    /// A step that creates those of these directories that are missing, for a user.
    pub(super) async fn make_directories(
        &mut self,
        state: &mut State,
        (key, text): (String, String),
        mut directories: Vec<String>,
        user: String,
    ) -> Result<bool, Error> {
        // A guest of WebAssembly has no directories but those of its module.
        if directories == ["/"] || state.config.os == "wasi" {
            return self.settle(state, key, &text).await;
        }
        let _permit = self.lock_step(&key).await;
        if self.uses_cache()
            && let Some((created, layers)) = self.uses.find(&key).await
        {
            match layers {
                Some(layers) => state.set_files(key, &text, timestamp(created), layers),
                None => state.advance(key, &text, timestamp(created), true),
            }
            return Ok(true);
        }
        let (root, written) = self.host.open(&state.layers).await?;
        let (is_new, written) = blocking(move || {
            let tree = Root::untrusted(root);
            directories
                .retain(|directory| !tree.find(directory).is_ok_and(|node| node.is_directory()));
            for directory in &directories {
                let owner = files::owner(&tree, &user).ok().filter(|_| !user.is_empty());
                let made = NewDirectories { owner, mode: None }.create(&tree, directory);
                made.map_err(|error| files::at("mkdir", directory, error))?;
            }
            Ok((!directories.is_empty(), written))
        })
        .await?;
        let layer_key = self.uses.reserve_key(&key);
        if is_new {
            let layers = written.keep(&layer_key).await?;
            self.settle_files(state, key, &layer_key, &text, layers)
                .await?;
        } else {
            drop(written);
            let created = self.uses.add(&layer_key, &text, None).await;
            state.advance(key, &text, timestamp(created), true);
        }
        Ok(false)
    }
}

impl Job {
    /// Calculates the digest of all sources.
    async fn digest(self, origin: OpenOrigin) -> Result<(Self, String), Error> {
        blocking(move || {
            let mut hasher = Hasher::new("files");
            for input in &self.inputs {
                if let Some(commit) = &input.commit {
                    commit.add_to(&mut hasher, &self.exclude);
                    continue;
                }
                let own = own_tree(input)?;
                let tree = own.as_ref().unwrap_or(&origin.tree);
                for file in files::select(tree, &input.pattern, self.keeps_parents)?.open(tree) {
                    hasher.add_files(&file?, &self.exclude, self.owner == Ownership::Source)?;
                }
            }
            Ok((self, hasher.finish()))
        })
        .await
    }

    /// Copies all sources. Blocking.
    fn run(self, origin: &Root, root: OwnedFd) -> Result<(), Error> {
        let tree = Root::untrusted(root);
        let owner = match self.chown.as_str() {
            "" => self.owner,
            text => {
                let (uid, gid) = files::owner(&tree, text)?;
                Ownership::Fixed(uid, gid)
            }
        };
        let target = Target {
            tree: &tree,
            path: self.target,
            owner,
            chmod: self.chmod,
            exclude: self.exclude,
            keeps_parents: self.keeps_parents,
        };
        for input in &self.inputs {
            let own = own_tree(input)?;
            let from = own.as_ref().unwrap_or(origin);
            let unpacks = if input.is_download {
                self.unpacks_downloads
            } else {
                self.unpacks
            };
            for file in files::select(from, &input.pattern, self.keeps_parents)?.open(from) {
                let file = file?;
                let is_file = file.node.kind() == FileType::RegularFile;
                let archive = match unpacks && is_file {
                    true => file.node.read().ok(),
                    false => None,
                };
                let is_archive = archive.is_some_and(|file| files::DECOMPRESSOR.is_archive(file));
                match is_archive {
                    true => unpack(&file.node, &target)?,
                    false => files::copy(&file, &target)?,
                }
            }
        }
        Ok(())
    }
}

/// Opens the directory that only this input has.
fn own_tree(input: &Input) -> Result<Option<Root>, Error> {
    let opened = input.own_directory.as_deref().map(Root::open).transpose();
    opened.map_err(|error| files::at("open", "source", error))
}

/// Unpacks an archive into the target, which is a directory then.
fn unpack(archive: &Node, target: &Target<'_>) -> Result<(), Error> {
    let failed = |error: &dyn std::fmt::Display| Error::Failed(format!("unpack: {error}"));
    let directory = path::clean(&target.path);
    let owner = target.owner.fixed();
    NewDirectories { owner, mode: None }
        .create(target.tree, &directory)
        .map_err(|error| files::at("mkdir", &directory, error))?;
    let file = archive
        .read()
        .map_err(|error| failed(&std::io::Error::from(error)))?;
    let reader = files::DECOMPRESSOR
        .open(file)
        .map_err(|error| failed(&error))?;
    let mut reader = files::context::Limited::new(reader);
    let options = UnpackOptions {
        directory: &directory,
        shown_directory: "/",
        owner: owner.map_or(Owner::Archive, |(uid, gid)| Owner::Fixed(uid, gid)),
        keeps_kinds: false,
    };
    wsw_archive::unpack(target.tree, options, &Renames::default(), &mut reader)
        .map_err(|error: CopyError| failed(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_are_relative_to_the_working_directory() {
        for (directory, given, expected) in [
            ("", ".", "/"),
            ("/app", ".", "/app/"),
            ("/app", "./", "/app/"),
            ("/app", "x", "/app/x"),
            ("/app", "../x/", "/x/"),
            ("/app", "/a/b", "/a/b"),
            ("/app", "/", "/"),
        ] {
            assert_eq!(absolute(directory, given), expected, "{directory} {given}");
        }
    }
}
