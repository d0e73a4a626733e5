//! Translates a Compose project to the services, networks, secrets and configs of a stack, and to the
//! builds of their images.
//!
//! Keys are moved from the project to the canonical form of a stack file, which `compose::convert` turns
//! into specs; what Docker's services lack becomes a label.
//! Invariant: a key that nothing has moved is refused by name.
//! Never: connects to a daemon.

mod builds;
mod differences;
mod env_secret;
mod host;
mod mounts;
mod names;
mod networks;
mod paths;
mod payloads;
mod routes;
mod service;
#[cfg(test)]
mod tests;
mod together;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use wsw_api::payload::PayloadKind;
use wsw_engine_types::release::ReleaseRequest;

pub(super) use builds::{Build, Source};
pub(super) use paths::{Earlier, ProjectPath};

use crate::compose::{
    confinement,
    convert::{self, Namespace},
    fields::is_zero,
    project::{Project, entries, label_payloads, payload_in, take},
};

/// A project as the daemon takes it.
#[derive(Default)]
pub(super) struct Stack {
    pub request: ReleaseRequest,
    pub builds: Vec<Build>,
    /// Images that are to come from the daemon, and not from a registry.
    pub never_pulled: BTreeSet<String>,
    pub paths: Vec<ProjectPath>,
    pub warnings: Vec<String>,
    /// Warnings for a plan that creates the service with this name.
    pub notes: Vec<(String, String)>,
}

/// State of one translation.
struct Translation<'a> {
    project: &'a Project,
    relations: together::Relations<'a>,
    /// The daemon's node, if the project's files are on it.
    node: Option<&'a str>,
    /// Canonical form of a stack file.
    config: Value,
    earlier: &'a Earlier,
    /// Paths of the project that some service writes to.
    written: BTreeSet<std::path::PathBuf>,
    builds: Vec<Build>,
    /// The service that builds each image.
    builders: BTreeMap<String, &'a str>,
    /// Services whose builds have been begun.
    built: BTreeSet<String>,
    never_pulled: BTreeSet<String>,
    paths: Vec<ProjectPath>,
    warnings: Vec<String>,
    notes: Vec<(String, String)>,
}

/// A mapping of the project, and what it has become so far.
struct Moved {
    /// Path in the project, for messages.
    field: String,
    from: Value,
    to: Value,
}

impl Moved {
    fn new(field: String, from: &Value) -> Self {
        Self {
            field,
            from: from.clone(),
            to: json!({}),
        }
    }

    /// Removes the value at a path such as `deploy/mode`; none if it is missing or empty.
    fn take(&mut self, path: &str) -> Option<Value> {
        Some(take(&mut self.from, path)).filter(|it| !is_zero(it))
    }

    fn take_text(&mut self, path: &str) -> Option<String> {
        self.take(path)?.as_str().map(str::to_owned)
    }

    /// Returns the place of a value in the result.
    fn at(&mut self, path: &str) -> &mut Value {
        path.split('/')
            .fold(&mut self.to, |value, key| &mut value[key])
    }

    /// Sets a value of the result, unless it has one.
    fn default(&mut self, path: &str, value: impl Into<Value>) {
        let (place, value) = (self.at(path), value.into());
        if place.is_null() {
            *place = value;
        }
    }

    /// Moves the values that mean the same in a stack file.
    fn keep(&mut self, paths: &[&str]) {
        for path in paths {
            let value = take(&mut self.from, path);
            if !value.is_null() {
                *self.at(path) = value;
            }
        }
    }

    /// Sets the label of the containers that stands for a key.
    fn label(&mut self, key: &str, name: &str, value: &str) -> Result<(), String> {
        confinement::set_label(&mut self.to, name, value).map_err(|why| self.refused(key, &why))
    }

    fn refused(&self, key: &str, why: &str) -> String {
        format!("{}.{key}: {why}", self.field)
    }

    /// Returns the result, unless a key is left.
    fn finish(self) -> Result<Value, String> {
        match first_key(&self.from) {
            Some(key) => Err(self.refused(&key, "this key is not supported in a swarm")),
            None => Ok(self.to),
        }
    }
}

/// Returns the path of the first value that is not empty. Extensions do not count.
fn first_key(value: &Value) -> Option<String> {
    let mut own = entries(value).filter(|(key, _)| !key.starts_with("x-"));
    own.find_map(|(key, value)| match value {
        Value::Object(_) => first_key(value).map(|inner| format!("{key}.{inner}")),
        _ => (!is_zero(value)).then(|| key.clone()),
    })
}

/// Translates the named services and those that they depend on; without names, all.
pub(super) fn stack(
    project: &Project,
    named: &[String],
    node: Option<&str>,
    earlier: &Earlier,
) -> Result<Stack, String> {
    let namespace = Namespace(&project.name);
    let mut work = Translation {
        project,
        relations: together::Relations::of(&project.model["services"]),
        node,
        config: json!({"services": {}}),
        earlier,
        written: BTreeSet::new(),
        builds: Vec::new(),
        builders: builds::builders(project),
        built: BTreeSet::new(),
        never_pulled: BTreeSet::new(),
        paths: Vec::new(),
        warnings: Vec::new(),
        notes: Vec::new(),
    };
    work.written = work.find_written();
    let mut top = Moved::new(String::new(), &project.model);
    top.keep(&[
        "name", "services", "networks", "volumes", "secrets", "configs",
    ]);
    let services = &project.model["services"];
    let chosen = with_dependencies(services, named);
    if chosen.is_empty() {
        return Err("the project has no service in an active profile".into());
    }
    work.objects()?;
    let mut released = Vec::new();
    for key in &chosen {
        released.push(work.service(key, &services[key])?);
    }
    top.finish()
        .map_err(|why| why.trim_start_matches('.').to_owned())?;
    work.leave_out_unused();
    let others = entries(services)
        .map(|it| it.0)
        .filter(|key| !chosen.contains(key.as_str()));
    let mut kept: Vec<String> = others
        .chain(&project.disabled)
        .map(|key| work.full_name(key))
        .collect();
    kept.sort();
    let payloads =
        |kind| convert::payloads(namespace, &work.config, kind).map_err(|it| it.to_string());
    let external = entries(&work.config["volumes"]).filter(|it| it.1["external"] == true);
    let external = external.map(|(key, volume)| namespace.object(key, volume));
    let request = ReleaseRequest {
        services: Some(released),
        kept: Some(kept),
        external_volumes: Some(external.collect()),
        networks: Some(networks::requests(namespace, &work.config)?),
        secrets: Some(payloads(PayloadKind::Secret)?),
        configs: Some(payloads(PayloadKind::Config)?),
        ..ReleaseRequest::default()
    };
    Ok(Stack {
        request,
        builds: work.builds,
        never_pulled: work.never_pulled,
        paths: work.paths,
        warnings: work.warnings,
        notes: work.notes,
    })
}

fn with_dependencies<'a>(services: &'a Value, named: &'a [String]) -> BTreeSet<&'a str> {
    let mut next: Vec<&String> = match named {
        [] => entries(services).map(|it| it.0).collect(),
        named => named.iter().collect(),
    };
    let mut all = BTreeSet::new();
    while let Some(key) = next.pop() {
        if services.get(key).is_some() && all.insert(key.as_str()) {
            next.extend(entries(&services[key]["depends_on"]).map(|it| it.0));
        }
    }
    all
}

impl Translation<'_> {
    /// Translates the top-level networks, volumes, secrets and configs.
    fn objects(&mut self) -> Result<(), String> {
        for section in ["networks", "volumes", "secrets", "configs"] {
            for (key, object) in entries(&self.project.model[section]) {
                let mut moved = Moved::new(format!("{section}.{key}"), object);
                moved.keep(&["name", "external", "labels"]);
                match section {
                    "networks" => self.network(&mut moved)?,
                    "volumes" => {
                        moved.keep(&["driver", "driver_opts"]);
                        self.name_payloads(moved.to.get_mut("labels"));
                    }
                    _ => {
                        self.payload(&mut moved)?;
                        self.payload_from_env_secret(section, &mut moved)?;
                    }
                }
                self.config[section][key] = moved.finish()?;
            }
        }
        Ok(())
    }

    /// Replaces the keys of secrets and configs in labels by their names, if they have names of their own.
    fn name_payloads(&self, labels: Option<&mut Value>) {
        for (label, value) in labels.and_then(Value::as_object_mut).into_iter().flatten() {
            let Some((section, key)) = payload_in(label, value) else {
                continue;
            };
            let usual = Namespace(&self.project.name).scope(key);
            let own = self.project.model[section][key]["name"].as_str();
            let prefix = value.as_str().and_then(|text| text.strip_suffix(key));
            if let Some((prefix, name)) = prefix.zip(own.filter(|name| *name != usual)) {
                *value = format!("{prefix}{name}").into();
            }
        }
    }

    fn payload(&self, moved: &mut Moved) -> Result<(), String> {
        moved.keep(&[
            "file",
            "content",
            "driver",
            "driver_opts",
            "template_driver",
        ]);
        if let Some(name) = moved.take_text("environment") {
            let unset = || moved.refused("environment", &format!("the variable {name} is not set"));
            moved.to["content"] = self
                .project
                .variables
                .get(&name)
                .ok_or_else(unset)?
                .as_str()
                .into();
        }
        let sources = ["file", "content", "driver", "external"].into_iter();
        match sources
            .filter(|key| moved.to.get(key).is_some_and(|it| *it != false))
            .count()
        {
            1 => Ok(()),
            _ => Err(format!(
                "{}: it needs one of file, environment, content and external",
                moved.field
            )),
        }
    }

    /// Removes the secrets and configs that only builds, or services that are not deployed, use.
    fn leave_out_unused(&mut self) {
        for section in ["secrets", "configs"] {
            let services = entries(&self.config["services"]);
            let references =
                services.flat_map(|(_, it)| crate::compose::project::items(&it[section]));
            let mut used: BTreeSet<String> = references
                .filter_map(|it| Some(it["source"].as_str()?.to_owned()))
                .collect();
            for (key, _) in entries(&self.config["services"]) {
                let model = &self.project.model;
                let named = label_payloads(model, &model["services"][key]);
                used.extend(named.filter(|it| it.0 == section).map(|it| it.1.to_owned()));
            }
            if let Some(all) = self.config[section].as_object_mut() {
                all.retain(|key, _| used.contains(key));
            }
        }
    }
}
