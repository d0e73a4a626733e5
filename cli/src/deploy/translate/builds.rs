//! The `build` of a service as parameters of `POST /build`.

use std::{collections::BTreeMap, path::PathBuf};

use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use wsw_api::payload::PayloadKind;

use super::{Moved, Translation, mounts};
use crate::{
    compose::project::{Project, entries, items, take, texts},
    deploy::shown,
    format::reference,
    image::build::is_remote,
    payload::content,
};

const WITHOUT_EFFECT: &[&str] = &[
    "cache_from",
    "cache_to",
    "entitlements",
    "privileged",
    "provenance",
    "sbom",
    "ssh",
];

#[derive(Debug, PartialEq)]
pub(in crate::deploy) struct Build {
    /// Service or path, for messages.
    pub name: String,
    pub images: Vec<String>,
    pub source: Source,
    /// Empty for those of the cluster's nodes.
    pub platforms: Vec<String>,
    pub query: Vec<(&'static str, String)>,
    /// Base64, by id.
    pub secrets: BTreeMap<String, String>,
    /// Images that are its further contexts, by their names in the Dockerfile.
    pub contexts: BTreeMap<String, String>,
}

#[derive(Debug, PartialEq)]
pub(in crate::deploy) enum Source {
    Directory {
        path: String,
        /// Its path, or its content.
        dockerfile: String,
        is_inline: bool,
    },
    Repository {
        address: String,
        dockerfile: String,
    },
    /// File or directory that tasks mount, and the paths in it that volumes hide.
    Files(PathBuf, Vec<PathBuf>),
    /// A writable path, and its files that follow the project.
    Followed(PathBuf, Vec<wsw_archive::listed::Listed>),
}

impl Build {
    pub(super) fn new(name: &str, image: String, source: Source) -> Self {
        Self {
            name: name.to_owned(),
            images: vec![image],
            source,
            platforms: Vec::new(),
            query: Vec::new(),
            secrets: BTreeMap::new(),
            contexts: BTreeMap::new(),
        }
    }
}

/// Returns the image of a service as the project names it.
fn given_image(project: &Project, key: &str) -> String {
    let service = &project.model["services"][key];
    let given = service["image"].as_str();
    let image = given.filter(|it| !it.is_empty() || service["build"].is_null());
    image.map_or_else(
        || format!("{}-{key}", project.name).to_lowercase(),
        str::to_owned,
    )
}

/// Returns the service that builds each image.
pub(super) fn builders(project: &Project) -> BTreeMap<String, &str> {
    let built = entries(&project.model["services"]).filter(|it| !it.1["build"].is_null());
    built
        .map(|(key, _)| {
            (
                reference::normalize(&given_image(project, key)),
                key.as_str(),
            )
        })
        .collect()
}

impl Translation<'_> {
    /// Adds the build of an image that a service uses, if another one of the project has it.
    pub(super) fn use_image(&mut self, image: &str) -> Result<(), String> {
        let builder = self.builders.get(&reference::normalize(image)).copied();
        builder.map_or(Ok(()), |key| self.image(key).map(drop))
    }

    /// Returns the image of a service, and adds its build if the project has one.
    pub(super) fn image(&mut self, key: &str) -> Result<String, String> {
        let service = &self.project.model["services"][key];
        let (build, image) = (&service["build"], given_image(self.project, key));
        reference::validate(&image).map_err(|why| format!("services.{key}.image: {why}"))?;
        let image = reference::normalize(&image);
        if build.is_null() {
            self.use_image(&image)?;
        } else if self.built.insert(key.to_owned()) {
            let given = Moved::new(format!("services.{key}.build"), build);
            let platform = service["platform"].as_str().filter(|it| !it.is_empty());
            self.build(key, image.clone(), given, platform)?;
        }
        Ok(image)
    }

    /// Returns the image that stands for a further context, and adds its build.
    fn context(&mut self, place: &str, platforms: &[String]) -> Result<String, String> {
        if let Some(image) = place.strip_prefix("docker-image://") {
            return Ok(image.to_owned());
        }
        if let Some(key) = place.strip_prefix("service:") {
            return match self.project.model["services"].get(key) {
                Some(_) => self.image(key),
                None => Err(format!(
                    "there is no service {key}, or its profile is not active"
                )),
            };
        }
        if place.contains("://") || is_remote(place) {
            return Err("use a directory, docker-image://IMAGE or service:NAME".into());
        }
        let name = shown(place.as_ref(), &self.project.directory);
        let image = format!(
            "{}-context-{}:latest",
            self.project.name,
            mounts::key(&name)
        );
        let source = Source::Directory {
            path: place.to_owned(),
            dockerfile: "FROM scratch\nCOPY . /\n".into(),
            is_inline: true,
        };
        self.check_context(&source)?;
        self.add_build(Build {
            platforms: platforms.to_vec(),
            ..Build::new(&name, image.clone(), source)
        });
        Ok(image)
    }

    fn build(
        &mut self,
        key: &str,
        image: String,
        mut given: Moved,
        platform: Option<&str>,
    ) -> Result<(), String> {
        let path = given.take_text("context").unwrap_or_default();
        let inline = given.take_text("dockerfile_inline");
        let source = match (given.take_text("dockerfile"), inline) {
            (Some(dockerfile), None) if is_remote(&path) => Source::Repository {
                address: path,
                dockerfile,
            },
            (Some(dockerfile), None) => Source::Directory {
                path,
                dockerfile,
                is_inline: false,
            },
            (None, Some(dockerfile)) if !is_remote(&path) => Source::Directory {
                path,
                dockerfile,
                is_inline: true,
            },
            _ => {
                return Err(given.refused(
                    "dockerfile_inline",
                    "it needs a local context, and no key dockerfile",
                ));
            }
        };
        let checked = self.check_context(&source);
        checked.map_err(|why| given.refused("context", &why))?;
        let mut build = Build::new(key, image, source);
        let mut list = |key: &str| {
            texts(&take(&mut given.from, key))
                .map(str::to_owned)
                .collect::<Vec<_>>()
        };
        build.images.extend(list("tags"));
        build.platforms = list("platforms");
        build.query.extend(
            list("extra_hosts")
                .iter()
                .map(|it| ("extrahosts", it.replacen('=', ":", 1))),
        );
        if build.platforms.is_empty() {
            build.platforms.extend(platform.map(str::to_owned));
        }
        for (key, name) in [
            ("args", "buildargs"),
            ("isolation", "isolation"),
            ("labels", "labels"),
            ("network", "networkmode"),
            ("no_cache", "nocache"),
            ("pull", "pull"),
            ("shm_size", "shmsize"),
            ("target", "target"),
        ] {
            let text = |it: Value| it.as_str().map_or_else(|| it.to_string(), str::to_owned);
            build
                .query
                .extend(given.take(key).map(|it| (name, text(it))));
        }
        if let Some(limits) = given.take("ulimits") {
            let all = entries(&limits).map(|(name, it)| {
                json!({"Name": name, "Soft": it.get("soft").unwrap_or(it), "Hard": it.get("hard").unwrap_or(it)})
            });
            build
                .query
                .push(("ulimits", all.collect::<Value>().to_string()));
        }
        for secret in items(&take(&mut given.from, "secrets")) {
            let source = secret["source"].as_str().unwrap_or_default();
            let content = self
                .build_secret(source)
                .map_err(|why| given.refused("secrets", &why))?;
            let id = secret["target"].as_str().unwrap_or(source);
            build
                .secrets
                .insert(id.to_owned(), STANDARD.encode(content));
        }
        for (name, place) in entries(&take(&mut given.from, "additional_contexts")) {
            let image = self.context(place.as_str().unwrap_or_default(), &build.platforms);
            let refused = |why: String| given.refused(&format!("additional_contexts.{name}"), &why);
            build.contexts.insert(name.clone(), image.map_err(refused)?);
        }
        self.without_effect(&mut given, WITHOUT_EFFECT);
        given.finish()?;
        self.add_build(build);
        Ok(())
    }

    fn build_secret(&self, key: &str) -> Result<Vec<u8>, String> {
        let secret = &self.config["secrets"][key];
        match (secret["content"].as_str(), secret["file"].as_str()) {
            (Some(content), _) => Ok(content.into()),
            (_, Some(path)) => content::of_file(PayloadKind::Secret, path),
            _ => Err(format!("{key} needs a file or a variable")),
        }
    }

    /// Adds a build, or its names to an equal one.
    pub(super) fn add_build(&mut self, new: Build) {
        let is_equal = |it: &&mut Build| {
            (&it.source, &it.platforms, &it.query) == (&new.source, &new.platforms, &new.query)
                && (&it.secrets, &it.contexts) == (&new.secrets, &new.contexts)
        };
        match self.builds.iter_mut().find(is_equal) {
            Some(build) => {
                build.images.extend(new.images);
                build.images.dedup();
            }
            None => self.builds.push(new),
        }
    }
}
