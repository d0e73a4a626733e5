//! Spin's `variables`: from the task's environment, its secrets and configs, or the manifest's defaults.
//!
//! Invariant: a component of an application gets only the variables that the manifest lists for it.

use super::define::Interface;
use crate::{guest::ComponentGuest, task::Task};
use std::{collections::BTreeMap, sync::Arc};
use wasmtime::component::{ComponentType, Lift, Linker, Lower};
use wsw_api::application::variables::{environment_name, expand, is_set_by, used};

wit! {
    variant Error { InvalidName "invalid-name" (String), Undefined "undefined" (String), Provider "provider" (String), Other "other" (String) }
}

/// Returns the value that the service gives a variable. A file's last line break is not part of it.
async fn of_service(task: &Task, name: &str) -> Result<Option<String>, String> {
    let (spec, setting) = (&task.spec, environment_name(name));
    if let Some((_, value)) = spec.identity.env.iter().rfind(|(own, _)| *own == setting) {
        return Ok(Some(value.clone()));
    }
    let mut files = spec.secrets.iter().chain(&spec.configs);
    let Some(path) = files
        .find(|file| is_set_by(name, &file.name))
        .map(|file| file.path.clone())
    else {
        return Ok(None);
    };
    let text = task
        .files
        .run(|| std::fs::read_to_string(path))
        .await
        .flatten();
    let text = text.map_err(|error| format!("variable {name}: {error}"))?;
    let line = text
        .strip_suffix('\n')
        .map(|it| it.strip_suffix('\r').unwrap_or(it));
    Ok(Some(line.unwrap_or(&text).to_owned()))
}

/// Returns a variable of an application's component; none if it has none of this name.
pub(super) async fn of_component(
    task: &Task,
    component: usize,
    name: &str,
) -> Result<Option<String>, String> {
    let own = task
        .spec
        .manifest(component)
        .and_then(|own| own.variables.get(name));
    let Some((text, application)) = own.zip(task.spec.application.as_ref()) else {
        return Ok(None);
    };
    let mut values = BTreeMap::new();
    for name in used(text)? {
        let default = || application.manifest.variables.get(name).cloned().flatten();
        let value = of_service(task, name).await?.or_else(default);
        values.insert(
            name,
            value.ok_or_else(|| format!("variable {name} is not set"))?,
        );
    }
    Ok(Some(expand(text, |name| {
        values.get(name).cloned().unwrap_or_default()
    })?))
}

async fn get(task: Arc<Task>, component: usize, name: String) -> Result<String, Error> {
    let is_valid = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_');
    if name.is_empty() || !name.bytes().all(is_valid) {
        return Err(Error::InvalidName(name));
    }
    let value = match task.spec.application {
        Some(_) => of_component(&task, component, &name).await,
        None => of_service(&task, &name).await,
    };
    value
        .map_err(Error::Provider)?
        .ok_or(Error::Undefined(name))
}

pub(super) fn add_to_linker(linker: &mut Linker<ComponentGuest>) -> wasmtime::Result<()> {
    let begin =
        |guest: &mut ComponentGuest, (name,)| Ok(get(guest.task.clone(), guest.component, name));
    Interface::<false>::open(linker, "fermyon:spin/variables@2.0.0")?.function("get", begin)?;
    Interface::<true>::open(linker, "spin:variables/variables@3.0.0")?.function("get", begin)
}
