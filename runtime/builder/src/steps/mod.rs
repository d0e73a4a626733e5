//! Carries out the plan of a build, one instruction after the other.
//!
//! ```text
//! state      result of the instructions so far      settings   ENV, CMD, LABEL, …: change the configuration
//! copy       COPY, ADD                              run        RUN        sources    where copies come from
//! repository git repositories of ADD                 mounts     RUN --mount
//! ```
//!
//! Invariants: the same instructions on the same files give the same image, times included, as long
//! as the cache has them; a build whose client has gone stops.
//! Never: mounts or runs anything itself: the [`Host`] does.

mod agent;
mod copy;
mod mounts;
mod repository;
mod rules;
mod run;
pub(crate) mod settings;
mod sources;
mod state;

pub(crate) use state::State;

use crate::cache::{Cache, Uses};
use crate::config::{ImageConfig, timestamp};
use crate::files::Hasher;
use crate::host::{FinishedImage, Host, Layer};
use crate::language::{Copy, Dockerfile, Instruction, Kind, Source};
use crate::plan::{Base, Plan};
use crate::platform::Platform;
use crate::{
    Build, BuildDirectory, BuiltFiles, BuiltImage, Client, Error, Progress, ProgressSender,
};
use bytes::Bytes;
use sources::Origin;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::OwnedMutexGuard;
use wsw_api::Time;
use wsw_api::log::Stream;

/// Layers that an overlay can have.
const MAX_LAYERS: usize = 127;

/// A running build.
pub(crate) struct Session {
    host: Arc<dyn Host>,
    cache: Arc<Cache>,
    uses: Uses,
    build: Build,
    client: Arc<dyn Client>,
    progress: ProgressSender,
    plan: Plan,
    /// Results of the stages that were built.
    stages: BTreeMap<usize, State>,
    /// Images that files are copied from, by name.
    images: BTreeMap<String, State>,
    /// Number of the current step.
    step: u32,
    stage: usize,
    /// Directory for files of this build alone.
    scratch: Scratch,
}

/// Files of one build, in a directory that is removed with it.
pub(crate) struct Scratch {
    directory: BuildDirectory,
    next: AtomicU64,
}

impl Scratch {
    pub(crate) fn create(directory: BuildDirectory) -> Self {
        Self {
            directory,
            next: AtomicU64::new(0),
        }
    }

    /// Returns an unused path.
    fn next_path(&self) -> PathBuf {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        self.directory.path().join(number.to_string())
    }
}

/// Runs work that blocks.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let done = tokio::task::spawn_blocking(work).await;
    done.unwrap_or_else(|error| Err(Error::Failed(format!("the step was cut off: {error}"))))
}

impl Session {
    pub(crate) fn new(
        host: Arc<dyn Host>,
        cache: Arc<Cache>,
        build: Build,
        client: Arc<dyn Client>,
        progress: ProgressSender,
        scratch: Scratch,
    ) -> Result<Self, Error> {
        let file = Dockerfile::parse(&build.dockerfile)?;
        let plan = Plan::new(&file, &build.options, host.platform())?;
        Ok(Self {
            uses: cache.begin(),
            host,
            cache,
            build,
            client,
            progress,
            plan,
            stages: BTreeMap::new(),
            images: BTreeMap::new(),
            step: 0,
            stage: 0,
            scratch,
        })
    }

    async fn report(&self, event: Progress) -> Result<(), Error> {
        let sent = self.progress.send(event).await;
        sent.map_err(|_| Error::Cancelled)
    }

    async fn say(&self, text: String) -> Result<(), Error> {
        self.report(Progress::Output {
            step: self.step,
            stream: Stream::Stdout,
            bytes: Bytes::from(text),
        })
        .await
    }

    /// Builds the image and stores it.
    pub(crate) async fn run(mut self) -> Result<BuiltImage, Error> {
        let state = self.build_target().await?;
        self.finish(state).await
    }

    /// Builds the image and opens its files.
    pub(crate) async fn run_for_files(mut self) -> Result<BuiltFiles, Error> {
        let state = self.build_target().await?;
        let (root, mounted) = self.host.open(&state.layers).await?;
        self.trim_cache();
        Ok(BuiltFiles {
            root,
            _mounted: mounted,
            _uses: self.uses,
        })
    }

    /// Builds the stages that the target needs.
    async fn build_target(&mut self) -> Result<State, Error> {
        for warning in self.plan.warnings.clone() {
            self.report(Progress::Warning(warning)).await?;
        }
        self.plan_triggers().await;
        let needed = self.plan.stages.iter().filter(|stage| stage.is_needed);
        let total = needed
            .map(|stage| stage.instructions.len() + 1)
            .sum::<usize>();
        let total = u32::try_from(total).unwrap_or(u32::MAX);
        for number in 0..=self.plan.target {
            let is_needed = self
                .plan
                .stages
                .get(number)
                .is_some_and(|stage| stage.is_needed);
            if is_needed {
                self.stage = number;
                let state = self.build_stage(total).await?;
                self.stages.insert(number, state);
            }
        }
        let state = self.stages.remove(&self.plan.target);
        state.ok_or_else(|| Error::Failed("no build stage in current context".into()))
    }

    /// Adds the stages that only `ONBUILD` triggers need.
    async fn plan_triggers(&mut self) {
        for number in (1..=self.plan.target).rev() {
            let stages = &self.plan.stages;
            if stages.iter().take(number).all(|stage| stage.is_needed) {
                return;
            }
            let Some(stage) = stages.get(number).filter(|stage| stage.is_needed) else {
                continue;
            };
            let triggers: Vec<String> = match (stage.base.clone(), stage.platform.clone()) {
                (Base::Stage(base), _) => {
                    let all = stages
                        .get(base)
                        .into_iter()
                        .flat_map(|base| &base.instructions);
                    let triggers = all.filter_map(|one| match &one.kind {
                        Kind::OnBuild(trigger) => Some(trigger.clone()),
                        _ => None,
                    });
                    triggers.collect()
                }
                // A missing image is reported by the step that needs it.
                (base, platform) => {
                    let state = self.base(&base, &platform).await.unwrap_or_default();
                    state.config.config.on_build
                }
            };
            self.plan.add_triggers(number, &triggers);
        }
    }

    /// Removes what the cache has too much. The client does not wait for it.
    fn trim_cache(&self) {
        let cache = Arc::clone(&self.cache);
        tokio::spawn(async move {
            if let Err(error) = cache.trim().await {
                tracing::warn!(%error, "cannot trim the build cache");
            }
        });
    }

    fn stage_name(&self) -> String {
        if self.plan.stages.len() == 1 {
            return String::new();
        }
        match self.plan.stages.get(self.stage) {
            Some(stage) if !stage.name.is_empty() => stage.name.clone(),
            _ => format!("stage-{}", self.stage),
        }
    }

    async fn begin_step(&mut self, total: u32, instruction: &Instruction) -> Result<(), Error> {
        self.step += 1;
        self.report(Progress::Started {
            step: self.step,
            total,
            stage: self.stage_name(),
            text: instruction.text.clone(),
        })
        .await
    }

    async fn end_step(&self, state: &State, cached: bool) -> Result<(), Error> {
        self.report(Progress::Ended {
            step: self.step,
            cached,
            state: state.digest(),
        })
        .await
    }

    async fn build_stage(&mut self, total: u32) -> Result<State, Error> {
        let Some(stage) = self.plan.stages.get(self.stage).cloned() else {
            return Err(Error::Failed("no build stage in current context".into()));
        };
        self.begin_step(total, &stage.from).await?;
        let mut state = self.base(&stage.base, &stage.platform).await?;
        if let Base::Directory(directory) = &stage.base {
            let all = Copy {
                sources: vec![Source::Path("/".into())],
                target: "/".into(),
                ..Copy::default()
            };
            let origin = Some(Origin::Directory(directory.clone()));
            self.copy(&mut state, &stage.from, &all, origin).await?;
        }
        state.is_cmd_set = false;
        let triggers = std::mem::take(&mut state.config.config.on_build);
        if !triggers.is_empty() {
            let word = if triggers.len() == 1 {
                "trigger"
            } else {
                "triggers"
            };
            self.say(format!("# Executing {} build {word}\n", triggers.len()))
                .await?;
        }
        for trigger in triggers {
            let explain = |error: Error| match error {
                Error::Syntax { message, .. } => {
                    Error::Failed(format!("ONBUILD trigger {trigger:?}: {message}"))
                }
                other => other,
            };
            let file = Dockerfile::parse(trigger.as_bytes()).map_err(explain)?;
            for instruction in &file.instructions {
                self.apply(&mut state, instruction).await.map_err(explain)?;
            }
        }
        self.end_step(&state, false).await?;
        for instruction in &stage.instructions {
            self.begin_step(total, instruction).await?;
            let cached = self.apply(&mut state, instruction).await?;
            self.end_step(&state, cached).await?;
        }
        Ok(state)
    }

    /// First state of a stage, or the files that a copy comes from.
    async fn base(&mut self, base: &Base, platform: &Platform) -> Result<State, Error> {
        match base {
            Base::Scratch | Base::Directory(_) => Ok(self.of_stack(State::scratch(platform))),
            Base::Stage(number) => self
                .stages
                .get(number)
                .cloned()
                .ok_or_else(|| Error::Failed(format!("stage {number} was not built"))),
            Base::Image(name) => {
                let key = format!("{name} {platform}");
                if let Some(known) = self.images.get(&key) {
                    return Ok(known.clone());
                }
                let pull = self.build.options.pull;
                let exact = match pull {
                    true => None,
                    false => self.host.exact_name(name, platform).await,
                };
                let meant = exact.as_ref().unwrap_or(name);
                self.check_image(meant).await?;
                let found = self.host.base(meant, platform, pull, &self.client).await?;
                let state = self.of_stack(State::of_image(found)?);
                self.keep_base(name, &state).await?;
                self.images.insert(key, state.clone());
                Ok(state)
            }
        }
    }

    /// Keeps the layers of a base image like those of a step: its removal must not take them from a
    /// running build.
    async fn keep_base(&self, name: &str, state: &State) -> Result<(), Error> {
        if state.layers.is_empty() || self.uses.find(&state.key).await.is_some() {
            return Ok(());
        }
        self.host.keep(&state.key, &state.layers).await?;
        let size = state.layers.iter().map(|layer| layer.size).sum();
        let text = format!("FROM {name}");
        self.uses.add(&state.key, &text, Some(size)).await;
        Ok(())
    }

    /// Carries out one instruction. Returns true if its result was in the cache.
    async fn apply(&mut self, state: &mut State, instruction: &Instruction) -> Result<bool, Error> {
        match &instruction.kind {
            Kind::Copy(copy) => self.copy(state, instruction, copy, None).await,
            Kind::Run(run) => self.run_command(state, instruction, run).await,
            Kind::WorkDir(directory) => self.work_dir(state, instruction, directory).await,
            _ => {
                let escape = self.plan.escape;
                let created_by = settings::apply(state, instruction, self, escape)?;
                let mut key = Hasher::new(&state.key);
                key.add(created_by.as_bytes());
                if self.build.options.makes_volumes && matches!(instruction.kind, Kind::Volume(_)) {
                    key.add(b"with directories");
                    let volumes = state.config.config.volumes.keys();
                    let directories = volumes
                        .map(|it| wsw_archive::path::clean(&format!("/{it}")))
                        .collect();
                    return self
                        .make_directories(
                            state,
                            (key.finish(), created_by),
                            directories,
                            String::new(),
                        )
                        .await;
                }
                let before = state.key.clone();
                let cached = self.settle(state, key.finish(), &created_by).await?;
                // An argument matters only to the instructions that use it.
                if matches!(instruction.kind, Kind::Arg(_)) {
                    state.key = before;
                }
                Ok(cached)
            }
        }
    }

    fn uses_cache(&self) -> bool {
        let options = &self.build.options;
        let name = match self.plan.stages.as_slice() {
            [only] => only.name.clone(),
            _ => self.stage_name(),
        };
        let is_excluded = |stage: &String| stage.eq_ignore_ascii_case(&name);
        !options.no_cache && !options.no_cache_stages.iter().any(is_excluded)
    }

    /// Waits for another build of the same step. With a result of its own, this build would give an
    /// image that the next one, from the cache, does not.
    async fn lock_step(&self, key: &str) -> Option<OwnedMutexGuard<()>> {
        match self.uses_cache() {
            true => Some(self.uses.lock_step(key).await),
            false => None,
        }
    }

    /// Finishes a step that changed the configuration alone.
    async fn settle(&self, state: &mut State, key: String, text: &str) -> Result<bool, Error> {
        let _permit = self.lock_step(&key).await;
        let known = match self.uses_cache() {
            true => self.uses.find(&key).await,
            false => None,
        };
        let cached = known.is_some();
        let created = match known {
            Some((created, _)) => created,
            None => self.uses.add(&key, text, None).await,
        };
        state.advance(key, text, timestamp(created), true);
        Ok(cached)
    }

    /// Finds the layers that an earlier build has made with the same step.
    async fn cached_layers(&self, key: &str) -> Option<(String, Vec<Layer>)> {
        if !self.uses_cache() {
            return None;
        }
        let (created, layers) = self.uses.find(key).await?;
        Some((timestamp(created), layers?))
    }

    /// Finishes a step that may have written files. `layer_key` is the key under which its layers are kept.
    async fn settle_files(
        &self,
        state: &mut State,
        key: String,
        layer_key: &str,
        text: &str,
        layers: Vec<Layer>,
    ) -> Result<(), Error> {
        if layers.len() > MAX_LAYERS {
            return Err(Error::Failed(format!(
                "max depth exceeded: an image has at most {MAX_LAYERS} layers"
            )));
        }
        let is_new = layers.len() > state.layers.len();
        let written = layers
            .last()
            .filter(|_| is_new)
            .map_or(0, |layer| layer.size);
        let created = self.uses.add(layer_key, text, Some(written)).await;
        state.set_files(key, text, timestamp(created), layers);
        Ok(())
    }

    /// Applies the labels, date and platform of the build and stores the image.
    async fn finish(self, mut state: State) -> Result<BuiltImage, Error> {
        let labels = self.build.options.labels.clone();
        state.config.config.labels.extend(labels);
        let epoch = self.build.options.argument("SOURCE_DATE_EPOCH");
        if let Some(text) = epoch.filter(|text| !text.is_empty()) {
            let bad = |_| Error::Failed(format!("invalid SOURCE_DATE_EPOCH: {text}"));
            let seconds: u32 = text.parse().map_err(bad)?;
            state.set_date(timestamp(Time(u64::from(seconds) * wsw_api::time::SECOND)));
        }
        // `--platform` also applies to a last stage that was built for another one.
        let (config, wanted) = (&mut state.config, &self.plan.target_platform);
        if !self.build.options.platform.is_empty()
            && config.os == wanted.os
            && config.architecture != wanted.architecture
        {
            config.architecture.clone_from(&wanted.architecture);
            config.variant.clone_from(&wanted.variant);
        }
        let options = &self.build.options;
        if options.rules.as_ref().is_some_and(|it| it.is_unattended) && !options.no_cache {
            state.record_recipe();
        }
        let names = options.names.clone();
        let config = serde_json::to_value(&state.config).map_err(|error| {
            Error::Failed(format!("the configuration cannot be written: {error}"))
        })?;
        let finished = FinishedImage {
            config,
            layers: state.layers,
            names: names.clone(),
            stack: self.build.options.stack().map(str::to_owned),
            builder: (self.build.options.rules.as_ref()).map(|it| it.images.owner()),
        };
        let (image, config) = self.host.assemble(finished).await?;
        self.trim_cache();
        Ok(BuiltImage {
            image,
            config,
            names,
        })
    }
}

impl ImageConfig {
    /// Shell of commands in shell form.
    fn shell(&self) -> Vec<String> {
        if self.config.shell.is_empty() {
            vec!["/bin/sh".to_owned(), "-c".to_owned()]
        } else {
            self.config.shell.clone()
        }
    }
}
