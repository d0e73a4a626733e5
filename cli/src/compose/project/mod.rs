//! A Compose project, as `docker compose` reads it: finds its files, name and variables, and resolves
//! them to one model in the long form of the specification.
//!
//! Steps for each file: `variables` replaces variables, `forms` checks keys and expands short forms,
//! `files` follows `include` and `extends`, and `merge` combines the results. `complete` adds defaults.
//! Invariant: the model is what `docker compose config --format json` prints, except for empty values.
//! Never: judges what a swarm can run; quotes the value of a variable in an error.

mod complete;
mod dotenv;
mod env_secret;
mod files;
mod forms;
mod keys;
mod merge;
mod short;
#[cfg(test)]
pub mod tests;
mod variables;

use std::{
    collections::BTreeMap,
    path::{Component, Path, PathBuf},
};

use serde_json::Value;

pub use complete::{label_payloads, payload_in};
pub use env_secret::EnvSecret;
pub use short::IS_RELATIVE;
use variables::Variables;

/// Names of the main file, in the order of preference.
const MAIN_FILES: [&str; 4] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yml",
    "docker-compose.yaml",
];
const OVERRIDE_FILES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];
const NAME: &str = "COMPOSE_PROJECT_NAME";

/// What the user has chosen; everything but the directory may be empty.
#[derive(Default)]
pub struct Options<'a> {
    /// Current directory.
    pub directory: PathBuf,
    pub environment: BTreeMap<String, String>,
    /// For the checkout of a source: the content of its `--env-secret`, which may be empty.
    pub env_secret: Option<&'a [u8]>,
    pub files: &'a [String],
    pub env_files: &'a [String],
    pub name: &'a str,
    pub profiles: &'a [String],
    /// Services whose profiles are active too.
    pub services: &'a [String],
}

pub struct Project {
    pub name: String,
    pub directory: PathBuf,
    pub files: Vec<PathBuf>,
    pub model: Value,
    /// Services of other profiles.
    pub disabled: Vec<String>,
    /// The environment and `.env`.
    pub variables: BTreeMap<String, String>,
    /// It is the checkout of a source.
    pub is_checkout: bool,
    pub env_secret: Option<EnvSecret>,
    pub warnings: Vec<String>,
}

pub fn load(options: Options<'_>) -> Result<Project, String> {
    let here = &options.directory;
    let is_checkout = options.env_secret.is_some();
    let secret = EnvSecret::parse(options.env_secret.unwrap_or_default(), here);
    let secret = secret.map_err(|why| format!("--env-secret: {why}"))?;
    let mut environment = options.environment.clone();
    environment.extend(secret.iter().flat_map(|it| it.values.clone()));
    // As Compose does, for shells that lack it. A checkout does not last, so there `${PWD}/data` is `./data`.
    let current = if is_checkout {
        ".".into()
    } else {
        here.to_string_lossy()
    };
    (environment.entry("PWD".into())).or_insert_with(|| current.into_owned());
    let mut variables = Variables::new(environment);
    variables.env_secret = secret;
    let env_files: Vec<PathBuf> = options
        .env_files
        .iter()
        .map(|it| absolute(here, it))
        .collect();
    // The variables of the current directory may name the files.
    variables.read(&env_files, here)?;
    let files = find_files(&options, &variables)?;
    let first = files.first().and_then(|file| file.parent());
    let directory = first.unwrap_or(here).to_owned();
    if let Some(secret) = &mut variables.env_secret {
        secret.directories.push(directory.clone());
    }
    if env_files.is_empty() && directory != *here {
        variables.read(&[], &directory)?;
    }
    let documents = files::read_all(&files)?;
    let name = name(&options, &variables, &documents, &directory)?;
    variables.values.insert(NAME.into(), name.clone());
    let origin = forms::Origin {
        directory: &directory,
        variables: &variables,
    };
    let mut model = files::resolve(documents, &origin)?;
    model["name"] = name.clone().into();
    let profiles = match (options.profiles, variables.get("COMPOSE_PROFILES")) {
        ([], Some(list)) => list.split(',').map(|it| it.trim().to_owned()).collect(),
        (given, _) => given.to_vec(),
    };
    let disabled = complete::select(&mut model, profiles, options.services)?;
    complete::project(&mut model, &origin)?;
    Ok(Project {
        name,
        directory,
        files,
        model,
        disabled,
        warnings: variables.warnings(),
        is_checkout,
        env_secret: variables.env_secret,
        variables: variables.values,
    })
}

fn find_files(options: &Options<'_>, variables: &Variables) -> Result<Vec<PathBuf>, String> {
    let here = &options.directory;
    let separator = variables.get("COMPOSE_PATH_SEPARATOR").unwrap_or(":");
    match (options.files, variables.get("COMPOSE_FILE")) {
        ([], None) => {}
        ([], Some(list)) => {
            return Ok(list.split(separator).map(|it| absolute(here, it)).collect());
        }
        (given, _) => return Ok(given.iter().map(|it| absolute(here, it)).collect()),
    }
    let first = |directory: &Path, names: [&str; 4]| {
        let mut paths = names.into_iter().map(|name| directory.join(name));
        paths.find(|path| path.is_file())
    };
    let found = here.ancestors().find_map(|directory| {
        let main = first(directory, MAIN_FILES)?;
        Some([main].into_iter().chain(first(directory, OVERRIDE_FILES)))
    });
    let missing = "there is no compose.yaml in this directory or above it; name a file with -f";
    Ok(found.ok_or(missing)?.collect())
}

fn name(
    options: &Options<'_>,
    variables: &Variables,
    documents: &[files::Document],
    directory: &Path,
) -> Result<String, String> {
    let normal = |name: &str| {
        let mut name = name.to_lowercase();
        name.retain(|it| it.is_ascii_alphanumeric() || "-_".contains(it));
        name.trim_start_matches(['-', '_']).to_owned()
    };
    let given = Some(options.name).filter(|it| !it.is_empty());
    if let Some(given) = given.or(variables.get(NAME)) {
        if normal(given) != given {
            return Err(format!(
                "invalid project name {given:?}: use lowercase letters, digits, - and _, and begin with a letter or digit"
            ));
        }
        return Ok(given.to_owned());
    }
    let written = documents
        .iter()
        .rev()
        .find_map(|it| it.content["name"].as_str());
    let written = variables.substitute(written.unwrap_or_default());
    let written = written.map_err(|why| format!("name: {why}"))?;
    let base = directory.file_name().unwrap_or_default().to_string_lossy();
    let found = [normal(&written), normal(&base)]
        .into_iter()
        .find(|it| !it.is_empty());
    found.ok_or_else(|| "the project has no name; give it one with -p".to_owned())
}

/// Resolves a path against a directory, without looking at the file system.
pub fn absolute(directory: &Path, path: &str) -> PathBuf {
    let mut clean = PathBuf::new();
    for part in directory.join(path).components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir => drop(clean.pop()),
            other => clean.push(other),
        }
    }
    clean
}

/// Iterates over a mapping; anything else has no entries.
pub fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// Iterates over a list; anything else has no items.
pub fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

pub fn texts(value: &Value) -> impl Iterator<Item = &str> {
    items(value).filter_map(Value::as_str)
}

/// Removes the value at a path such as `deploy/mode`; null if there is none.
pub fn take(from: &mut Value, path: &str) -> Value {
    let (parent, key) = match path.rsplit_once('/') {
        Some((parent, key)) => (from.pointer_mut(&format!("/{parent}")), key),
        None => (Some(from), path),
    };
    let removed = parent.and_then(|it| it.as_object_mut()?.remove(key));
    removed.unwrap_or_default()
}
