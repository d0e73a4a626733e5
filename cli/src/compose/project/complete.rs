//! Completes the merged model of a project: selects the services of the active profiles, reads their
//! files of variables, adds defaults and names, and removes what no service uses.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use serde_json::{Map, Value, json};
use wsw_api::labels::{self, BACKUP_SECRET, HTTP_AUTH, HTTP_ERROR_PAGE, HTTP_TLS};

use super::{
    dotenv::{self, Format},
    entries,
    forms::Origin,
    items,
    short::default,
    take, texts,
    variables::Variables,
};

/// Removes the services whose profiles are not active, and returns their names.
pub(super) fn select(
    model: &mut Value,
    mut profiles: Vec<String>,
    named: &[String],
) -> Result<Vec<String>, String> {
    for name in named {
        let service = model["services"]
            .get(name)
            .ok_or_else(|| format!("the project has no service {name}"))?;
        profiles.extend(texts(&service["profiles"]).map(str::to_owned));
    }
    let is_active = |profile: &str| profiles.iter().any(|it| it == profile || it == "*");
    let mut disabled = Vec::new();
    if let Some(services) = model["services"].as_object_mut() {
        services.retain(|name, service| {
            let own: Vec<&str> = texts(&service["profiles"]).collect();
            let stays = own.is_empty() || own.into_iter().any(is_active);
            disabled.extend((!stays).then(|| name.clone()));
            stays
        });
    }
    Ok(disabled)
}

pub(super) fn project(model: &mut Value, origin: &Origin<'_>) -> Result<(), String> {
    take(model, "version");
    let names: Vec<String> = entries(&model["services"]).map(|it| it.0.clone()).collect();
    let mut used = BTreeSet::new();
    for name in &names {
        let own = &mut model["services"][name];
        with_origin(own, origin);
        service(own, origin.variables).map_err(|why| format!("services.{name}: {why}"))?;
        let own = &model["services"][name];
        let mut required = entries(&own["depends_on"]).filter(|it| it.1["required"] == true);
        if let Some((other, _)) = required.find(|it| !names.contains(it.0)) {
            return Err(format!(
                "services.{name}.depends_on: there is no service {other}, or its profile is not active"
            ));
        }
        let all = uses(own).into_iter().chain(label_payloads(model, own));
        used.extend(all.map(|(section, key)| (section, key.to_owned(), name)));
    }
    let project = model["name"].as_str().unwrap_or_default().to_owned();
    let mut sections =
        BTreeMap::from(["networks", "volumes", "secrets", "configs"].map(|it| (it, Map::new())));
    for (section, key, service) in used {
        let implied = ((section, key.as_str()) == ("networks", "default")).then_some(&Value::Null);
        let undefined = || {
            format!("services.{service}.{section}: {key} is not defined in the top-level {section}")
        };
        let mut object = model[section]
            .get(&key)
            .or(implied)
            .ok_or_else(undefined)?
            .clone();
        let is_external = object["external"] == true;
        let name = if is_external {
            key.clone()
        } else {
            format!("{project}_{key}")
        };
        default(&mut object, "name", name.into());
        sections.entry(section).or_default().insert(key, object);
    }
    for (section, objects) in sections {
        model[section] = objects.into();
    }
    Ok(())
}

/// Returns the sections and keys of the objects that a service uses.
fn uses(service: &Value) -> Vec<(&'static str, &str)> {
    let volumes = items(&service["volumes"]).filter(|it| it["type"] == "volume");
    let secrets = items(&service["secrets"]).chain(items(&service["build"]["secrets"]));
    let lists = (volumes.map(|it| ("volumes", it)))
        .chain(secrets.map(|it| ("secrets", it)))
        .chain(items(&service["configs"]).map(|it| ("configs", it)));
    let mut all: Vec<_> = lists
        .filter_map(|(section, it)| Some((section, it["source"].as_str()?)))
        .collect();
    all.extend(entries(&service["networks"]).map(|it| ("networks", it.0.as_str())));
    all.extend(
        service["credential_spec"]["config"]
            .as_str()
            .map(|it| ("configs", it)),
    );
    all
}

/// Returns the section and the name of the secret or config that a label refers to. The name is the end of the
/// label's value.
pub fn payload_in<'a>(label: &str, value: &'a Value) -> Option<(&'static str, &'a str)> {
    match labels::find(label)?.name {
        BACKUP_SECRET | HTTP_AUTH | labels::FOLLOW_SECRET => Some(("secrets", value.as_str()?)),
        HTTP_TLS => Some(("secrets", value.as_str()?.strip_prefix("secret:")?)),
        HTTP_ERROR_PAGE => Some(("configs", value.as_str()?)),
        _ => None,
    }
}

/// Returns the sections and keys of the project's secrets and configs that the labels of a service and of its
/// volumes name.
pub fn label_payloads<'a>(
    model: &'a Value,
    service: &'a Value,
) -> impl Iterator<Item = (&'static str, &'a str)> {
    let volumes =
        items(&service["volumes"]).filter_map(|it| model["volumes"].get(it["source"].as_str()?));
    let named = volumes.chain([service, &service["deploy"]]);
    let named = named.flat_map(|owner| entries(&owner["labels"]));
    let named = named.filter_map(|(label, value)| payload_in(label, value));
    // By its key, or by its whole name.
    let project = model["name"].as_str().unwrap_or_default();
    named.filter_map(move |(section, given)| {
        let is_meant = |(key, secret): &(&String, &Value)| {
            *key == given || secret["name"] == given || format!("{project}_{key}") == given
        };
        let found = entries(&model[section]).find(is_meant);
        found.map(|it| (section, it.0.as_str()))
    })
}

/// Adds what a service takes from its project: values of variables, and the context of its build.
pub(super) fn with_origin(service: &mut Value, origin: &Origin<'_>) {
    inherit(service.get_mut("environment"), origin.variables);
    if let Some(build) = service.get_mut("build").filter(|it| it.is_object()) {
        default(build, "context", origin.resolve(".").into());
        inherit(build.get_mut("args"), origin.variables);
    }
}

fn inherit(environment: Option<&mut Value>, variables: &Variables) {
    let all = environment
        .and_then(Value::as_object_mut)
        .into_iter()
        .flatten();
    for (name, value) in all.filter(|it| it.1.is_null()) {
        *value = json!(variables.values.get(name));
    }
}

fn service(service: &mut Value, variables: &Variables) -> Result<(), String> {
    if service["image"].is_null() && service["build"].is_null() && service["provider"].is_null() {
        return Err("it needs an image or a build".into());
    }
    // The files may use the service's own variables.
    let own = entries(&service["environment"])
        .filter_map(|(name, it)| Some((name.clone(), it.as_str()?.to_owned())));
    let mut values: BTreeMap<String, String> = own.collect();
    for file in items(&take(service, "env_file")) {
        let path = Path::new(file["path"].as_str().unwrap_or_default());
        let format = match file["format"].as_str() {
            _ if file["required"] == false && !dotenv::exists(path, variables) => continue,
            None => Format::Compose,
            Some("raw") => Format::Raw,
            Some(_) => return Err("env_file.format: must be raw".into()),
        };
        dotenv::add(path, format, variables, &mut values)?;
    }
    let mut labels = BTreeMap::new();
    for path in texts(&take(service, "label_file")) {
        dotenv::add(Path::new(path), Format::Compose, variables, &mut labels)?;
    }
    for (key, values) in [("environment", values), ("labels", labels)] {
        values
            .into_iter()
            .for_each(|(name, value)| default(&mut service[key], &name, value.into()));
    }
    if service["build"].is_object() && service["build"]["dockerfile_inline"].is_null() {
        default(&mut service["build"], "dockerfile", "Dockerfile".into());
    }
    if service["network_mode"].is_null() && entries(&service["networks"]).next().is_none() {
        service["networks"] = json!({"default": null});
    }
    for secret in service
        .get_mut("secrets")
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
    {
        let target = format!(
            "/run/secrets/{}",
            secret["source"].as_str().unwrap_or_default()
        );
        default(secret, "target", target.into());
    }
    for (name, restarts) in implied_dependencies(service) {
        let dependency =
            json!({"condition": "service_started", "required": true, "restart": restarts});
        default(&mut service["depends_on"], &name, dependency);
    }
    Ok(())
}

/// Services that other keys than `depends_on` name, with true if their restart restarts this one.
fn implied_dependencies(service: &Value) -> Vec<(String, bool)> {
    let first = |text: &str| text.split(':').next().unwrap_or_default().to_owned();
    let shared = ["network_mode", "ipc", "pid", "uts", "cgroup"].into_iter();
    let shared = shared.filter_map(|key| service[key].as_str()?.strip_prefix("service:"));
    let restarted = texts(&service["links"])
        .chain(shared)
        .map(|it| (first(it), true));
    let mounted = texts(&service["volumes_from"]).filter(|it| !it.starts_with("container:"));
    restarted
        .chain(mounted.map(|it| (first(it), false)))
        .collect()
}
