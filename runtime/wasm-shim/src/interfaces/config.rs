//! `wasi:config`: the task's environment variables and configs as settings by name.
//!
//! Owns: the names. A variable has its own name. A config has its target without the leading slash:
//! `app/port` for `/app/port`. A variable takes precedence over a config of the same name. A
//! component of an application has the variables of its manifest instead.
//! Invariants: secrets are not listed by their own names; a guest reads them as files. Files are read when they
//! are asked for, by blocking calls that count like those for files.

use super::{Store, variables};
use crate::{bundle::ConfigFile, guest::ComponentGuest, task::Task};
use std::collections::BTreeMap;
use wasmtime::component::{ComponentType, Linker, Lower};

/// Drafts with the same functions; `runtime` is the first name of `store`.
const NAMES: [&str; 4] = [
    "wasi:config/store@0.2.0-draft-2024-09-27",
    "wasi:config/store@0.2.0-rc.1",
    "wasi:config/store@0.2.0-draft",
    "wasi:config/runtime@0.2.0-draft",
];
/// Total size of the configs that `get-all` returns, which the host holds in memory.
const MAX_CONFIGS: usize = 4 << 20;

#[derive(Debug, PartialEq, Eq, ComponentType, Lower)]
#[component(variant)]
enum Error {
    #[component(name = "upstream")]
    Upstream(String),
    #[component(name = "io")]
    Io(String),
}

fn read(file: &ConfigFile) -> Result<String, Error> {
    let name = &file.name;
    let bytes = std::fs::read(&file.path).map_err(|error| Error::Io(format!("{name}: {error}")))?;
    String::from_utf8(bytes).map_err(|_| Error::Upstream(format!("config {name} is not text")))
}

fn read_all(files: &[ConfigFile]) -> Result<Vec<(String, String)>, Error> {
    let mut found = Vec::new();
    let mut size = 0;
    for file in files {
        let text = read(file)?;
        size += text.len();
        if size > MAX_CONFIGS {
            let why = format!("the configs are larger than {MAX_CONFIGS} bytes: get each by name");
            return Err(Error::Upstream(why));
        }
        found.push((file.name.clone(), text));
    }
    Ok(found)
}

async fn get(
    task: &Task,
    component: usize,
    name: String,
) -> wasmtime::Result<Result<Option<String>, Error>> {
    if task.spec.application.is_some() {
        return Ok(variables::of_component(task, component, &name)
            .await
            .map_err(Error::Upstream));
    }
    let mut variables = task.spec.identity.env.iter().rev();
    if let Some((_, value)) = variables.find(|(variable, _)| *variable == name) {
        return Ok(Ok(Some(value.clone())));
    }
    let Some(file) = task.spec.configs.iter().find(|file| file.name == name) else {
        return Ok(Ok(None));
    };
    let file = file.clone();
    let text = task.files.run(move || read(&file)).await?;
    Ok(text.map(Some))
}

async fn get_all(
    task: &Task,
    component: usize,
) -> wasmtime::Result<Result<Vec<(String, String)>, Error>> {
    if let Some(manifest) = task.spec.manifest(component) {
        let mut all = Vec::new();
        for name in manifest.variables.keys() {
            match variables::of_component(task, component, name).await {
                Ok(value) => all.extend(value.map(|value| (name.clone(), value))),
                Err(error) => return Ok(Err(Error::Upstream(error))),
            }
        }
        return Ok(Ok(all));
    }
    let files = task.spec.configs.clone();
    let configs = if files.is_empty() {
        Ok(Vec::new())
    } else {
        task.files.run(move || read_all(&files)).await?
    };
    let variables = task.spec.identity.env.iter().cloned();
    Ok(configs.map(|configs| {
        let all: BTreeMap<String, String> = configs.into_iter().chain(variables).collect();
        all.into_iter().collect()
    }))
}

pub(super) fn add_to_linker(linker: &mut Linker<ComponentGuest>) -> wasmtime::Result<()> {
    for name in NAMES {
        let mut config = linker.instance(name)?;
        config.func_wrap_async("get", |store: Store<'_>, (name,): (String,)| {
            Box::new(async move {
                let (task, component) = (store.data().task.clone(), store.data().component);
                wasmtime::Result::Ok((get(&task, component, name).await?,))
            })
        })?;
        config.func_wrap_async("get-all", |store: Store<'_>, (): ()| {
            Box::new(async move {
                let (task, component) = (store.data().task.clone(), store.data().component);
                wasmtime::Result::Ok((get_all(&task, component).await?,))
            })
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_configs_that_are_text() {
        let directory = tempfile::tempdir().unwrap();
        let file = |name: &str, content: &[u8]| {
            let path = directory.path().join(name);
            std::fs::write(&path, content).unwrap();
            let name = name.to_owned();
            ConfigFile { name, path }
        };
        let (port, image) = (file("port", b"8080"), file("image", b"\xff\xd8"));
        assert_eq!(read(&port).as_deref(), Ok("8080"));
        assert!(matches!(read(&image), Err(Error::Upstream(text)) if text.contains("image")));
        let large = file("large", &vec![b'x'; MAX_CONFIGS]);
        assert_eq!(read_all(std::slice::from_ref(&port)).unwrap().len(), 1);
        assert!(read_all(&[port, large]).is_err());
    }
}
