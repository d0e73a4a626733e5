//! Reads the files of a project, with those that `include` and `extends` name, into one model.

use std::{
    cell::Cell,
    path::{Path, PathBuf},
};

use serde_json::{Value, json};

use super::{
    entries,
    forms::Origin,
    items, keys,
    merge::{self, KeyPath},
    take, texts,
};
use crate::{compose::yaml, text_file};

/// Files that one project reads. A file counts each time that it is named.
const MOST_FILES: usize = 5_000;
/// Length of a chain of `include` or of `extends`.
const LONGEST_CHAIN: usize = 64;

/// One YAML document as it is written.
pub(super) struct Document {
    path: PathBuf,
    pub content: Value,
}

/// A document in its long form.
struct Normalized {
    path: PathBuf,
    content: Value,
    discarded: Vec<KeyPath>,
}

pub(super) fn read_all(paths: &[PathBuf]) -> Result<Vec<Document>, String> {
    let mut all = Vec::new();
    for path in paths {
        let text = match path.file_name().is_some_and(|name| name == "-") {
            true => text_file::read_from(std::io::stdin().lock()),
            false => text_file::read(path),
        };
        let documents = text
            .map_err(|why| why.to_string())
            .and_then(|it| yaml::parse_project(&it));
        all.extend(
            documents
                .map_err(in_file(path))?
                .into_iter()
                .map(|content| Document {
                    path: path.clone(),
                    content: content.into(),
                }),
        );
    }
    Ok(all)
}

fn in_file(path: &Path) -> impl Fn(String) -> String {
    move |why| format!("{}: {why}", path.display())
}

/// Merges the documents of a project.
pub(super) fn resolve(documents: Vec<Document>, origin: &Origin<'_>) -> Result<Value, String> {
    Reader::default().project(documents, origin, &[])
}

#[derive(Default)]
struct Reader {
    files: Cell<usize>,
}

impl Reader {
    fn read(&self, paths: &[PathBuf]) -> Result<Vec<Document>, String> {
        self.files.set(self.files.get() + paths.len());
        if self.files.get() > MOST_FILES {
            return Err(format!("the project reads more than {MOST_FILES} files"));
        }
        read_all(paths)
    }

    /// `chain` has the files that include these.
    fn project(
        &self,
        documents: Vec<Document>,
        origin: &Origin<'_>,
        chain: &[String],
    ) -> Result<Value, String> {
        let mut model = json!({});
        for document in documents {
            let chain = longer(chain, document.path.display().to_string(), "include")?;
            let mut file = normalize(document, origin)?;
            for included in items(&take(&mut file.content, "include")) {
                merge::over(
                    keys::FILE,
                    &mut model,
                    self.include(included, origin, &chain)?,
                );
            }
            let mut services = json!({});
            for (name, _) in entries(&file.content["services"]) {
                services[name] = self.service(&file, name, origin, &[])?;
            }
            file.content["services"] = services;
            file.discarded
                .iter()
                .for_each(|path| merge::remove(&mut model, path));
            merge::over(keys::FILE, &mut model, file.content);
        }
        Ok(model)
    }

    fn include(
        &self,
        included: &Value,
        parent: &Origin<'_>,
        chain: &[String],
    ) -> Result<Value, String> {
        let paths = |key: &str| texts(&included[key]).map(PathBuf::from).collect::<Vec<_>>();
        let files = paths("path");
        let own = files.first().and_then(|file| file.parent());
        let directory = included["project_directory"]
            .as_str()
            .map(Path::new)
            .or(own);
        let directory = directory.ok_or("include: path is missing")?;
        let mut variables = parent.variables.clone();
        variables.read(&paths("env_file"), directory)?;
        let origin = Origin {
            directory,
            variables: &variables,
        };
        let mut model = self.project(self.read(&files)?, &origin, chain)?;
        // Later, only the variables and the directory of the whole project are known.
        for (_, service) in model
            .get_mut("services")
            .and_then(Value::as_object_mut)
            .into_iter()
            .flatten()
        {
            super::complete::with_origin(service, &origin);
        }
        Ok(model)
    }

    /// Returns a service, merged into the one that it extends. `chain` has those that extend it.
    fn service(
        &self,
        file: &Normalized,
        name: &str,
        origin: &Origin<'_>,
        chain: &[String],
    ) -> Result<Value, String> {
        let chain = longer(
            chain,
            format!("{name} in {}", file.path.display()),
            "extends",
        )?;
        let missing = || in_file(&file.path)(format!("extends: there is no service {name}"));
        let mut service = file.content["services"]
            .get(name)
            .ok_or_else(missing)?
            .clone();
        let extends = take(&mut service, "extends");
        if extends.is_null() {
            return Ok(service);
        }
        let other = extends["service"].as_str().unwrap_or_default();
        let mut base = match extends["file"].as_str().map(PathBuf::from) {
            None => self.service(file, other, origin, &chain)?,
            Some(path) => {
                let directory = path.parent().unwrap_or(&path);
                let origin = Origin {
                    directory,
                    ..*origin
                };
                let first = self.read(std::slice::from_ref(&path))?.into_iter().next();
                self.service(
                    &normalize(first.ok_or_else(missing)?, &origin)?,
                    other,
                    &origin,
                    &chain,
                )?
            }
        };
        let own = ["services", name].map(str::to_owned);
        let discarded = file
            .discarded
            .iter()
            .filter_map(|path| path.strip_prefix(&own));
        discarded.for_each(|path| merge::remove(&mut base, path));
        merge::over(keys::SERVICE, &mut base, service);
        Ok(base)
    }
}

/// Appends to a chain of `include` or `extends`, unless that closes a cycle.
fn longer(chain: &[String], next: String, key: &str) -> Result<Vec<String>, String> {
    let is_cycle = chain.contains(&next);
    let longer = [chain, &[next]].concat();
    match longer.len() {
        _ if is_cycle => Err(format!("{key} has a cycle: {}", longer.join(" -> "))),
        ..=LONGEST_CHAIN => Ok(longer),
        _ => Err(format!("{key} is nested more than {LONGEST_CHAIN} times")),
    }
}

fn normalize(
    Document { path, mut content }: Document,
    origin: &Origin<'_>,
) -> Result<Normalized, String> {
    let discarded = merge::take_tags(&mut content);
    origin
        .variables
        .interpolate(&mut content, "")
        .map_err(in_file(&path))?;
    let content = keys::FILE
        .normalize(content, "", origin)
        .map_err(in_file(&path))?;
    Ok(Normalized {
        path,
        content,
        discarded,
    })
}
