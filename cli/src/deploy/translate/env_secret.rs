//! The `.env` of a source's checkout as a file: that of a secret or config, of a mount, or of a build.
//!
//! Invariants: no task gets a value that `--env-secret` replaces. The values of that secret get into secrets only,
//! and into no config, volume or image.

use std::path::Path;

use serde_json::json;

use super::{Moved, Source, Translation, mounts::key};
use crate::{
    compose::project::{items, take},
    deploy::shown,
    image::build::context::Context,
};

impl Translation<'_> {
    fn env_secret_for(&self, path: &Path) -> Result<Option<String>, String> {
        let secret = self.project.env_secret.as_ref();
        secret.map_or(Ok(None), |it| it.content(path))
    }

    /// Replaces the file of a top-level secret.
    pub(super) fn payload_from_env_secret(
        &self,
        section: &str,
        payload: &mut Moved,
    ) -> Result<(), String> {
        let file = payload.to["file"]
            .as_str()
            .map(|it| self.env_secret_for(it.as_ref()));
        let Some(content) = file.transpose()?.flatten() else {
            return Ok(());
        };
        if section == "configs" {
            let why = "--env-secret stands for this .env, and a config is not secret; declare it under secrets";
            return Err(payload.refused("file", why));
        }
        take(&mut payload.to, "file");
        payload.to["content"] = content.into();
        Ok(())
    }

    /// Gives a service a secret in place of a mounted `.env`. Returns false for any other path.
    pub(super) fn mount_env_secret(
        &mut self,
        service: &mut Moved,
        path: &Path,
        target: &str,
    ) -> Result<bool, String> {
        let Some(content) = self.env_secret_for(path)? else {
            let remedy = "mount the file .env by itself, or take the variable out of it";
            return self
                .check_directory(path, &|_| true, remedy)
                .map(|()| false);
        };
        let key = key(&shown(path, &self.project.directory));
        self.config["secrets"][&key] = json!({"content": content});
        let others = items(&service.to["secrets"]).cloned();
        service.to["secrets"] = others
            .chain([json!({"source": key, "target": target})])
            .collect();
        Ok(true)
    }

    /// Refuses the context of a build that has a replaced value.
    pub(super) fn check_context(&self, source: &Source) -> Result<(), String> {
        let Source::Directory {
            path,
            dockerfile,
            is_inline,
        } = source
        else {
            return Ok(());
        };
        let is_sent = |inside: &Path| {
            let context = Context::of_project(path, dockerfile, *is_inline);
            !context.is_ok_and(|it| it.ignores(inside))
        };
        self.check_directory(path.as_ref(), &is_sent, "add it to .dockerignore")
    }

    fn check_directory(
        &self,
        directory: &Path,
        is_sent: &dyn Fn(&Path) -> bool,
        remedy: &str,
    ) -> Result<(), String> {
        let found = self
            .project
            .env_secret
            .as_ref()
            .and_then(|it| it.placeholder_in(directory, is_sent));
        match found {
            None => Ok(()),
            Some((file, variable)) => Err(format!(
                "the directory has {}, where {variable} has another value than in --env-secret; {remedy}",
                shown(&file, &self.project.directory)
            )),
        }
    }
}
