//! Compose files (version 3, as `docker stack` reads them): converts YAML to one configuration in a
//! canonical form, and that to requests of the Engine API.
//!
//! Steps: `yaml` parses, `interpolate` replaces variables, `schema` validates, `service` and
//! `objects` normalize short and long forms, `merge` combines files, `emit` prints the result,
//! `convert` builds service specs. Values stay JSON throughout; the canonical form has the file
//! format's keys. `project` reads files as `docker compose` does instead, for `wsw deploy`.
//! Pure, except for environment files and the files of configs and secrets. Never: connects to a
//! daemon.

pub mod confinement;
pub mod convert;
pub mod depends_on;
mod deploy;
mod emit;
mod env;
pub mod fields;
mod interpolate;
mod lenient;
mod merge;
mod objects;
mod order;
mod ports;
pub mod project;
mod scalar;
mod schema;
mod service;
mod volume;
mod yaml;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use serde_json::{Map, Value};

pub use emit::emit;

use super::{
    errors::Error,
    format::reference,
    output,
    text_file::{self, Unreadable},
};

/// Keys that a stack does not support: reported and ignored, unless [`confinement`] has dealt with them.
/// `network_mode` may be `host`.
const UNSUPPORTED: [&str; 15] = [
    "build",
    "cgroup_parent",
    "cgroupns_mode",
    "devices",
    "domainname",
    "external_links",
    "ipc",
    "links",
    "mac_address",
    "network_mode",
    "pid",
    "privileged",
    "restart",
    "security_opt",
    "userns_mode",
];
const DEPRECATED: [(&str, &str); 2] = [
    (
        "container_name",
        "Setting the container name is not supported.",
    ),
    (
        "expose",
        "Exposing ports is unnecessary - services on the same network can access each other's containers on any port.",
    ),
];
const LIMITS: &str = "Set resource limits using deploy.resources";
const FORBIDDEN: [(&str, &str); 8] = [
    ("cpu_quota", LIMITS),
    ("cpu_shares", LIMITS),
    ("cpuset", LIMITS),
    ("extends", "Support for `extends` is not implemented yet."),
    ("mem_limit", LIMITS),
    ("memswap_limit", LIMITS),
    (
        "volume_driver",
        "Instead of setting the volume driver on the service, define a volume using the top-level `volumes` option and specify the driver there.",
    ),
    (
        "volumes_from",
        "To share a volume between services, define it using the top-level `volumes` option and reference it from each service that shares it using the \
         service-level `volumes` option.",
    ),
];

/// Inputs of the conversion besides the files' text.
pub struct Context {
    /// Base of relative paths: the directory of the first file.
    directory: PathBuf,
    env: BTreeMap<String, String>,
    warnings: RefCell<Vec<String>>,
}

impl Context {
    fn variable(&self, name: &str) -> Option<String> {
        self.env.get(name).cloned()
    }

    fn warn(&self, text: String) {
        self.warnings.borrow_mut().push(text);
    }

    /// Resolves `path` against the directory of the first file.
    fn absolute(&self, path: &str) -> String {
        let clean = project::absolute(&self.directory, path);
        clean.to_string_lossy().into_owned()
    }
}

/// Compose files as parsed YAML, before validation.
pub struct Files {
    context: Context,
    texts: Vec<Map<String, Value>>,
}

/// Reads the files of `--compose-file`.
pub fn read(names: &[String]) -> Result<Files, Error> {
    let first = names
        .first()
        .ok_or_else(|| Error::plain("specify a Compose file (with --compose-file)"))?;
    let here = std::env::current_dir()?;
    let directory = match (first.as_str(), names.len()) {
        ("-", 1) => here,
        _ => here.join(first).parent().map_or(here, Path::to_path_buf),
    };
    let texts = names
        .iter()
        .map(|name| yaml::parse(&text(name)?).map_err(Error::Plain))
        .collect::<Result<_, _>>()?;
    Ok(Files {
        context: Context {
            directory,
            env: environment(),
            warnings: RefCell::default(),
        },
        texts,
    })
}

/// Returns the variables of this process. One that is not UTF-8 cannot be interpolated.
pub fn environment() -> BTreeMap<String, String> {
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect()
}

fn text(name: &str) -> Result<String, Error> {
    let read = if name == "-" {
        text_file::read_from(std::io::stdin().lock())
    } else {
        text_file::read(name)
    };
    read.map_err(|why| match why {
        Unreadable::Io(_) => Error::Plain(format!("open {name}: {why}")),
        why => Error::Plain(format!("{name}: {why}")),
    })
}

/// Reason to refuse the files.
enum Refusal {
    Forbidden(Vec<(&'static str, &'static str)>),
    Said(String),
}

impl Files {
    /// Merges all files into one configuration; without `interpolates`, variables stay as written.
    pub fn merged(&self, interpolates: bool) -> Result<Value, Error> {
        self.load(interpolates).map_err(|refusal| match refusal {
            Refusal::Forbidden(_) => Error::plain("Configuration contains forbidden properties"),
            Refusal::Said(text) => Error::Plain(text),
        })
    }

    /// Merges the files for deployment: reports what a stack does not support, and requires an
    /// image for every service.
    pub fn deployable(&self, namespace: convert::Namespace<'_>) -> Result<Value, Error> {
        let mut config = self.load(true).map_err(|refusal| match refusal {
            Refusal::Forbidden(keys) => Error::Plain(format!(
                "compose file contains unsupported options:\n\n{}\n",
                explained(&keys)
            )),
            Refusal::Said(text) => Error::Plain(text),
        })?;
        let all = config.get_mut("services").and_then(Value::as_object_mut);
        for (name, service) in all.into_iter().flatten() {
            confinement::apply(namespace, service)
                .map_err(|why| Error::Plain(format!("services.{name}.{why}")))?;
        }
        let used = self.used_keys();
        let is_left = |key: &&str| {
            project::entries(&config["services"]).any(|(_, service)| {
                let value = &service[*key];
                !value.is_null() && (*key != "network_mode" || value != convert::HOST_MODE)
            })
        };
        let unsupported: Vec<&str> = UNSUPPORTED.into_iter().filter(is_left).collect();
        if !unsupported.is_empty() {
            output::warn(&format!(
                "Ignoring unsupported options: {}\n",
                unsupported.join(", ")
            ));
        }
        let deprecated: Vec<_> = DEPRECATED
            .into_iter()
            .filter(|(key, _)| used.contains(key))
            .collect();
        if !deprecated.is_empty() {
            output::warn(&format!(
                "Ignoring deprecated options:\n\n{}\n",
                explained(&deprecated)
            ));
        }
        for (name, service) in config["services"].as_object().into_iter().flatten() {
            let image = service["image"].as_str().unwrap_or_default();
            let refused = |why: &str| {
                Err(Error::Plain(format!(
                    "invalid image reference for service {name}: {why}"
                )))
            };
            if image.is_empty() {
                return refused("no image specified");
            }
            if let Err(why) = reference::validate(image) {
                return refused(&why);
            }
        }
        Ok(config)
    }

    fn load(&self, interpolates: bool) -> Result<Value, Refusal> {
        let loaded = self.load_quietly(interpolates);
        for warning in self.context.warnings.take() {
            output::warn(&format!("WARNING: {warning}"));
        }
        loaded
    }

    fn load_quietly(&self, interpolates: bool) -> Result<Value, Refusal> {
        let mut versions = self.texts.iter().map(schema::version);
        let first = versions.next().unwrap_or_default();
        if let Some(other) = versions.find(|version| *version != first) {
            return Err(Refusal::Said(format!(
                "version mismatched between two composefiles : {first} and {other}"
            )));
        }
        let mut merged: Option<Value> = None;
        for text in &self.texts {
            let forbidden: Vec<_> = FORBIDDEN
                .into_iter()
                .filter(|(key, _)| services(text).any(|service| service.contains_key(*key)))
                .collect();
            if !forbidden.is_empty() {
                return Err(Refusal::Forbidden(forbidden));
            }
            let config = self
                .one(text.clone(), &first, interpolates)
                .map_err(Refusal::Said)?;
            merged = Some(match merged {
                None => config,
                Some(base) => merge::over(base, config),
            });
        }
        let merged = merged.unwrap_or_default();
        depends_on::check(&self.texts, &merged["services"]).map_err(Refusal::Said)?;
        Ok(merged)
    }

    /// Converts one file to the canonical form.
    fn one(
        &self,
        text: Map<String, Value>,
        version: &str,
        interpolates: bool,
    ) -> Result<Value, String> {
        let context = &self.context;
        let config = if interpolates {
            interpolate::all(text, &|name| context.variable(name))?
        } else {
            text
        };
        let config = depends_on::to_labels(config, context)?;
        schema::validate(&config, version)?;
        let mut canonical = Map::new();
        canonical.insert("version".into(), version.into());
        let section = |key: &str| {
            config
                .get(key)
                .and_then(Value::as_object)
                .cloned()
                .unwrap_or_default()
        };
        let mut services = Map::new();
        for (name, service) in section("services") {
            services.insert(name, service::canonical(&service, context)?);
        }
        canonical.insert("services".into(), services.into());
        for (key, read) in objects::SECTIONS {
            let mut read_section = Map::new();
            for (name, object) in section(key) {
                read_section.insert(name.clone(), read(&name, &object, version, context)?);
            }
            if !read_section.is_empty() {
                canonical.insert(key.into(), read_section.into());
            }
        }
        canonical.extend(config.into_iter().filter(|(key, _)| key.starts_with("x-")));
        Ok(canonical.into())
    }

    fn used_keys(&self) -> BTreeSet<&str> {
        self.texts
            .iter()
            .flat_map(services)
            .flat_map(|service| service.keys().map(String::as_str))
            .collect()
    }
}

/// Iterates over the services of one file as written.
fn services(text: &Map<String, Value>) -> impl Iterator<Item = &Map<String, Value>> {
    text.get("services")
        .and_then(Value::as_object)
        .into_iter()
        .flat_map(|services| services.values())
        .filter_map(Value::as_object)
}

fn explained(keys: &[(&str, &str)]) -> String {
    keys.iter()
        .map(|(key, why)| format!("{key}: {why}"))
        .collect::<Vec<_>>()
        .join("\n\n")
}
