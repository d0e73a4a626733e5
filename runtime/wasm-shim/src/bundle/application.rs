//! Components of a task that is an application: each has its own code, environment and root directory.

use super::{Error, Identity};
use crate::preopens::{Directory, Preopens};
use std::path::PathBuf;
use std::sync::Arc;
use wsw_api::application::{self, ApplicationBundle, FILES, variables::environment_name};
use wsw_api::shim::APPLICATION;

/// See the module's documentation.
#[derive(Debug)]
pub struct Application {
    pub manifest: Arc<application::Application>,
    /// Artefact and identity, in the order of the manifest.
    pub components: Vec<(PathBuf, Identity)>,
}

impl Application {
    /// Reads the annotation. `task` and `directories` are those that a single program would get.
    pub(super) fn read(
        text: &str,
        task: &Identity,
        directories: &[Directory],
    ) -> Result<Self, Error> {
        let is_whole = |own: &ApplicationBundle| {
            !own.compiled.is_empty() && own.compiled.len() == own.manifest.components.len()
        };
        let bundle = serde_json::from_str(text).ok().filter(is_whole);
        let ApplicationBundle { manifest, compiled } = bundle.ok_or(Error::Annotation {
            name: APPLICATION,
            value: "…".to_owned(),
        })?;
        let mut components = Vec::new();
        for (position, (own, compiled)) in manifest.components.iter().zip(compiled).enumerate() {
            // A component gets only the variables that the manifest passes on to it.
            let hidden = environment_name("");
            let of_task = task
                .env
                .iter()
                .filter(|(name, _)| !name.starts_with(&hidden));
            let mut env = own.env.clone();
            env.extend(of_task.cloned());
            let visible = directories
                .iter()
                .filter_map(|it| for_component(it, position));
            let identity = Identity {
                args: task.args.clone(),
                env: env.into_iter().collect(),
                cwd: task.cwd.clone(),
                directories: Preopens::open(visible.collect())?,
            };
            components.push((compiled.into(), identity));
        }
        Ok(Self {
            manifest,
            components,
        })
    }
}

/// Narrows the image's files to those of one component; none if it has none.
fn for_component(directory: &Directory, position: usize) -> Option<Directory> {
    let all = directory.source.join(FILES);
    if directory.target != "/" || !directory.read_only || !all.is_dir() {
        return Some(directory.clone());
    }
    let source = all.join(position.to_string());
    source.is_dir().then(|| Directory {
        source,
        ..directory.clone()
    })
}
