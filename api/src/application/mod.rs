//! A Spin application: several components in one task, with their routes and settings.
//!
//! Owns: the shape, which the image store keeps and the shim gets, and the checks of a manifest.
//! Invariant: a manifest grants nothing. What it asks for, its service has to allow.
//! Never: reads Spin's own formats (`images`, `cli`).

mod review;
pub mod routes;
pub mod variables;

use routes::{Route, Target};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Directory of the image's files that has those of each component, under its position.
pub const FILES: &str = ".components";
/// Components of an application. Each is compiled, and mapped by the shim.
pub const MAX_COMPONENTS: usize = 256;
/// Routes of an application. Each request tries them in order.
pub const MAX_ROUTES: usize = 1_000;

/// See the module's documentation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Application {
    /// At least one. An application without routes is a command, and has exactly one.
    pub components: Vec<Component>,
    /// The most specific first.
    pub routes: Vec<Route>,
    /// Variables with their defaults; one without a default is required.
    pub variables: BTreeMap<String, Option<String>>,
}

/// What a shim gets, in the annotation [`crate::shim::APPLICATION`].
#[derive(Debug, Serialize, Deserialize)]
pub struct ApplicationBundle {
    pub manifest: Arc<Application>,
    /// Absolute paths of the compiled artefacts, one for each component.
    pub compiled: Vec<String>,
}

/// One program of an application.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Component {
    pub id: String,
    /// Digest of its module.
    pub module: String,
    pub env: BTreeMap<String, String>,
    /// Its own variables: texts that may contain those of the application, as `{{ name }}`.
    pub variables: BTreeMap<String, String>,
    /// Names of the key-value stores and the SQLite databases that it may open.
    pub stores: Vec<String>,
    pub databases: Vec<String>,
    /// Its `allowed_outbound_hosts`, for advice only.
    pub hosts: Vec<String>,
}

impl Application {
    /// Checks what a manifest said, and orders its routes.
    pub fn checked(mut self) -> Result<Self, String> {
        if self.components.is_empty() || self.components.len() > MAX_COMPONENTS {
            return Err(format!(
                "components: an application has 1 to {MAX_COMPONENTS}"
            ));
        }
        if self.routes.len() > MAX_ROUTES {
            return Err(format!("triggers: more than {MAX_ROUTES} routes"));
        }
        let mut ids = BTreeSet::new();
        for component in &self.components {
            let id = &component.id;
            if !ids.insert(id) {
                return Err(format!("component {id} is there twice"));
            }
            for (name, text) in &component.variables {
                let at = format!("component {id}: variable {name}");
                let used = variables::used(text).map_err(|why| format!("{at}: {why}"))?;
                let is_missing = |used: &&str| !self.variables.contains_key(*used);
                if let Some(missing) = used.into_iter().find(is_missing) {
                    return Err(format!(
                        "{at} uses {missing:?}, which [variables] does not declare"
                    ));
                }
            }
        }
        let count = self.components.len();
        let is_wrong =
            |route: &&Route| matches!(route.target, Target::Component(at) if at as usize >= count);
        if let Some(route) = self.routes.iter().find(is_wrong) {
            return Err(format!("route {} has no component", route.pattern));
        }
        routes::order(&mut self.routes)?;
        Ok(self)
    }
}

#[cfg(test)]
mod tests;
