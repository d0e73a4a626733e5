//! Stages of a build: which ones the target needs, and what each is based on.
//!
//! Owns: arguments before the first `FROM`, names of stages, the order of the build.
//! Invariant: a stage needs only earlier ones, so the order of the file is an order to build in.
//! Never: looks for an image.

use crate::language::{Dockerfile, From, Instruction, Kind, words};
use crate::platform::{self, Platform};
use crate::{Error, NamedContext, Options};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use wsw_api::reference::familiar;

/// Arguments that every `RUN` may use without `ARG`. They are in no image's history.
const PROXIES: [&str; 5] = [
    "http_proxy",
    "https_proxy",
    "ftp_proxy",
    "no_proxy",
    "all_proxy",
];

/// Source of a stage's first files, or of a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Base {
    Scratch,
    /// Number of an earlier stage.
    Stage(usize),
    Image(String),
    /// Further context of the build.
    Directory(PathBuf),
}

#[derive(Debug, Clone)]
pub struct Stage {
    pub from: Instruction,
    pub base: Base,
    /// Name, or its number.
    pub name: String,
    pub platform: Platform,
    pub instructions: Vec<Instruction>,
    pub is_needed: bool,
}

#[derive(Debug, Clone)]
pub struct Plan {
    pub stages: Vec<Stage>,
    pub target: usize,
    /// Values of the arguments before the first `FROM`.
    pub globals: BTreeMap<String, String>,
    pub escape: char,
    pub build_platform: Platform,
    pub target_platform: Platform,
    pub warnings: Vec<String>,
}

/// Returns true for an argument like `HTTP_PROXY`.
pub(crate) fn is_proxy(name: &str) -> bool {
    PROXIES.iter().any(|proxy| proxy.eq_ignore_ascii_case(name))
}

/// Finds the further context that replaces an image or a stage.
fn named_context(name: &str, options: &Options) -> Option<Base> {
    let short = familiar(name);
    let short = short.strip_suffix(":latest").unwrap_or(short);
    let contexts = &options.contexts;
    Some(match contexts.get(name).or_else(|| contexts.get(short))? {
        NamedContext::Directory(directory) => Base::Directory(directory.clone()),
        NamedContext::Image(image) if image == "scratch" => Base::Scratch,
        NamedContext::Image(image) => Base::Image(image.clone()),
    })
}

/// Source with a name that no stage has.
fn outside(name: &str, options: &Options) -> Base {
    match name {
        "scratch" => Base::Scratch,
        name => named_context(name, options).unwrap_or_else(|| Base::Image(name.to_owned())),
    }
}

/// Value of the predefined argument `TARGETSTAGE`.
fn target_stage(file: &Dockerfile, options: &Options) -> String {
    let last = file
        .instructions
        .iter()
        .rev()
        .find_map(|one| match &one.kind {
            Kind::From(from) => Some(from.name.as_str()),
            _ => None,
        });
    let mut names = [options.target.as_str()].into_iter().chain(last);
    names
        .find(|name| !name.is_empty())
        .unwrap_or("default")
        .to_owned()
}

impl Plan {
    pub fn new(
        file: &Dockerfile,
        options: &Options,
        build_platform: Platform,
    ) -> Result<Self, Error> {
        let target_platform = match options.platform.as_str() {
            "" => build_platform.clone(),
            text => Platform::parse(text)?,
        };
        let mut this = Self {
            stages: Vec::new(),
            target: 0,
            globals: [("TARGETSTAGE".to_owned(), target_stage(file, options))].into(),
            escape: file.directives().escape,
            build_platform,
            target_platform,
            warnings: file.warnings().to_vec(),
        };
        // Predefined arguments take the client's value without an `ARG`.
        for (name, value) in &options.arguments {
            if let (Some(value), Some(_)) = (value, this.global(name)) {
                this.globals.insert(name.clone(), value.clone());
            }
        }
        for instruction in &file.instructions {
            this.add(instruction, options)?;
        }
        if this.stages.is_empty() {
            return Err(Error::Failed("no build stage in current context".into()));
        }
        for stage in &mut this.stages {
            if let Some(base) = named_context(&stage.name, options) {
                stage.base = base;
                stage.instructions.clear();
            }
        }
        this.target = this.find_target(&options.target)?;
        this.mark_needed(vec![this.target]);
        this.warn_of_unused_arguments(file, options);
        Ok(this)
    }

    fn add(&mut self, instruction: &Instruction, options: &Options) -> Result<(), Error> {
        match (&instruction.kind, self.stages.last_mut()) {
            (Kind::From(from), _) => {
                let stage = self.stage(instruction, from, options)?;
                self.stages.push(stage);
            }
            (_, Some(stage)) => stage.instructions.push(instruction.clone()),
            (Kind::Arg(arguments), None) => {
                for (name, default) in arguments {
                    let given = options.arguments.get(name).cloned().flatten();
                    let value = match (given, default) {
                        (Some(given), _) => given,
                        (None, Some(default)) => self.expand(instruction, default)?,
                        (None, None) => continue,
                    };
                    self.globals.insert(name.clone(), value);
                }
            }
            (_, None) => {
                return Err(Error::Syntax {
                    line: instruction.line,
                    message: "no build stage in current context".into(),
                });
            }
        }
        Ok(())
    }

    /// Replaces the variables of a line that is outside of all stages.
    fn expand(&self, instruction: &Instruction, text: &str) -> Result<String, Error> {
        let value = |name: &str| self.global(name);
        words::expand(text, self.escape, &value).map_err(|message| Error::Syntax {
            line: instruction.line,
            message: format!("failed to process {text:?}: {message}"),
        })
    }

    /// Value of an argument that is known in front of the stages.
    pub fn global(&self, name: &str) -> Option<String> {
        let given = self.globals.get(name).cloned();
        given.or_else(|| platform::argument(name, &self.target_platform, &self.build_platform))
    }

    fn stage(
        &self,
        instruction: &Instruction,
        from: &From,
        options: &Options,
    ) -> Result<Stage, Error> {
        let bad = |message: String| Error::Syntax {
            line: instruction.line,
            message,
        };
        let image = self.expand(instruction, &from.image)?;
        if image.is_empty() {
            return Err(bad(format!(
                "base name ({}) should not be blank",
                from.image
            )));
        }
        let platform = match self.expand(instruction, &from.platform)? {
            text if text.is_empty() => self.target_platform.clone(),
            text => Platform::parse(&text).map_err(|error| bad(error.to_string()))?,
        };
        let stage = self.find_name(&image);
        let base = stage.map_or_else(|| outside(&image, options), Base::Stage);
        Ok(Stage {
            from: instruction.clone(),
            base,
            name: from.name.clone(),
            platform,
            instructions: Vec::new(),
            is_needed: false,
        })
    }

    /// Of several stages with one name, the last counts.
    fn find_name(&self, name: &str) -> Option<usize> {
        let is_it = |stage: &Stage| !stage.name.is_empty() && stage.name.eq_ignore_ascii_case(name);
        self.stages.iter().rposition(is_it)
    }

    /// Source that `--from` names in a stage.
    pub fn source(&self, name: &str, stage: usize, options: &Options) -> Result<Base, Error> {
        let earlier = match name.parse::<usize>() {
            Ok(number) => Some(number),
            Err(_) => self.find_name(name),
        };
        match earlier {
            Some(number) if number < stage => Ok(Base::Stage(number)),
            Some(number) if number == stage => Err(Error::Failed(format!(
                "invalid from flag value {name}: refers to current build stage"
            ))),
            Some(number) if number < self.stages.len() => Err(Error::Failed(format!(
                "invalid from flag value {name}: the stage is defined later in the Dockerfile"
            ))),
            Some(number) => Err(Error::Failed(format!(
                "invalid from flag value {number}: there is no such build stage"
            ))),
            None => Ok(outside(name, options)),
        }
    }

    fn find_target(&self, target: &str) -> Result<usize, Error> {
        if target.is_empty() {
            return Ok(self.stages.len() - 1);
        }
        let by_number = || {
            target
                .parse()
                .ok()
                .filter(|number| *number < self.stages.len())
        };
        self.find_name(target)
            .or_else(by_number)
            .ok_or_else(|| Error::Failed(format!("target stage {target:?} could not be found")))
    }

    /// Adds the stages that the `ONBUILD` triggers of a stage's base take files from.
    pub(crate) fn add_triggers(&mut self, stage: usize, triggers: &[String]) {
        // An invalid trigger is reported when it runs.
        for file in triggers
            .iter()
            .flat_map(|text| Dockerfile::parse(text.as_bytes()))
        {
            let names = file.instructions.iter().flat_map(sources);
            let needed = names
                .filter_map(|name| self.earlier(&name, stage))
                .collect();
            self.mark_needed(needed);
        }
    }

    /// Returns the images that its stages begin with or take files from.
    pub fn images(&self, options: &Options) -> BTreeSet<String> {
        let named = self.stages.iter().enumerate().flat_map(|(number, stage)| {
            let names = stage.instructions.iter().flat_map(sources);
            let sources = names.filter_map(move |name| self.source(&name, number, options).ok());
            sources.chain([stage.base.clone()])
        });
        let image = |base| match base {
            Base::Image(image) => Some(image),
            Base::Scratch | Base::Stage(_) | Base::Directory(_) => None,
        };
        named.filter_map(image).collect()
    }

    fn earlier(&self, name: &str, stage: usize) -> Option<usize> {
        let found = name.parse().ok().or_else(|| self.find_name(name));
        found.filter(|found| *found < stage)
    }

    fn mark_needed(&mut self, mut waiting: Vec<usize>) {
        while let Some(number) = waiting.pop() {
            let Some(stage) = self.stages.get_mut(number) else {
                continue;
            };
            if std::mem::replace(&mut stage.is_needed, true) {
                continue;
            }
            if let Base::Stage(base) = stage.base {
                waiting.push(base);
            }
            let names: Vec<String> = stage.instructions.iter().flat_map(sources).collect();
            waiting.extend(names.iter().filter_map(|name| self.earlier(name, number)));
        }
    }

    fn warn_of_unused_arguments(&mut self, file: &Dockerfile, options: &Options) {
        let declared = file.instructions.iter().filter_map(|one| match &one.kind {
            Kind::Arg(arguments) => Some(arguments.iter().map(|(name, _)| name.as_str())),
            _ => None,
        });
        let declared: BTreeSet<&str> = declared.flatten().collect();
        let is_unused = |name: &&String| {
            !declared.contains(name.as_str())
                && !is_proxy(name)
                && !name.starts_with("BUILDKIT_")
                && *name != "SOURCE_DATE_EPOCH"
        };
        let unused: Vec<&str> = options
            .arguments
            .keys()
            .filter(is_unused)
            .map(String::as_str)
            .collect();
        if !unused.is_empty() {
            self.warnings.push(format!(
                "[Warning] One or more build-args [{}] were not consumed",
                unused.join(" ")
            ));
        }
    }
}

/// Names of the stages or images that an instruction takes files from.
fn sources(instruction: &Instruction) -> Vec<String> {
    let names: Vec<&String> = match &instruction.kind {
        Kind::Copy(copy) => vec![&copy.from],
        Kind::Run(run) => run.mounts.iter().map(|mount| &mount.from).collect(),
        _ => Vec::new(),
    };
    let names = names.into_iter().filter(|name| !name.is_empty());
    names.cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(text: &str, options: &Options) -> Result<Plan, Error> {
        let own = Platform::parse("linux/amd64").unwrap();
        Plan::new(&Dockerfile::parse(text.as_bytes())?, options, own)
    }

    const STAGES: &str = "ARG V=1\nARG IMAGE=alpine:$V\n\
        FROM --platform=$BUILDPLATFORM golang AS build\nRUN make\n\
        FROM build AS tests\nRUN make test\n\
        FROM busybox AS tools\n\
        FROM ${IMAGE}\nCOPY --from=BUILD /a /\nRUN --mount=from=tools,target=/t /t/x\n";

    #[test]
    fn lists_the_images_that_a_build_may_pull() {
        let options = Options::default();
        let found = plan(&format!("{STAGES}COPY --from=r.test/a /a /\n"), &options).unwrap();
        let images = Vec::from_iter(found.images(&options));
        assert_eq!(images, ["alpine:1", "busybox", "golang", "r.test/a"]);
    }

    #[test]
    fn builds_only_stages_that_the_target_needs() {
        let found = plan(STAGES, &Options::default()).unwrap();
        let needed: Vec<bool> = found.stages.iter().map(|stage| stage.is_needed).collect();
        assert_eq!(needed, [true, false, true, true]);
        assert_eq!(found.stages[3].base, Base::Image("alpine:1".into()));
        let options = Options {
            target: "Tests".into(),
            ..Options::default()
        };
        let found = plan(STAGES, &options).unwrap();
        assert_eq!((found.target, found.stages[3].is_needed), (1, false));
        assert_eq!(found.stages[1].base, Base::Stage(0));
    }

    #[test]
    fn arguments_and_platforms_change_bases() {
        let options = Options {
            arguments: [("V".to_owned(), Some("3".to_owned())), ("X".into(), None)].into(),
            platform: "linux/arm64".into(),
            ..Options::default()
        };
        let found = plan(STAGES, &options).unwrap();
        assert_eq!(found.stages[3].base, Base::Image("alpine:3".into()));
        assert_eq!(found.stages[0].platform.to_string(), "linux/amd64");
        assert_eq!(found.stages[3].platform.to_string(), "linux/arm64");
        assert!(found.warnings[0].contains("build-args [X] were not consumed"));
    }

    #[test]
    fn refuses_impossible_stages() {
        let target = |target: &str| Options {
            target: target.into(),
            ..Options::default()
        };
        for (text, options, part) in [
            ("RUN a", Options::default(), "line 1: no build stage"),
            ("ARG a", Options::default(), "no build stage"),
            (
                "ARG a\nFROM $a",
                Options::default(),
                "line 2: base name ($a) should not be blank",
            ),
            (
                "FROM a",
                target("y"),
                "target stage \"y\" could not be found",
            ),
            (
                "FROM --platform=a/b/c/d a",
                Options::default(),
                "failed to parse platform",
            ),
        ] {
            let error = plan(text, &options).unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
        }
    }

    #[test]
    fn finds_sources_of_copies() {
        let found = plan("FROM a AS x\nFROM b\nFROM c AS y", &Options::default()).unwrap();
        let source = |name: &str| found.source(name, 1, &Options::default());
        assert_eq!(source("x").unwrap(), Base::Stage(0));
        assert_eq!(source("0").unwrap(), Base::Stage(0));
        assert_eq!(source("nginx").unwrap(), Base::Image("nginx".into()));
        assert!(
            source("1")
                .unwrap_err()
                .to_string()
                .contains("current build stage")
        );
        assert!(
            source("y")
                .unwrap_err()
                .to_string()
                .contains("defined later")
        );
        assert!(
            source("7")
                .unwrap_err()
                .to_string()
                .contains("no such build stage")
        );
    }
}
