//! Paths of the project that services write to, when the daemon is on another machine: each becomes a
//! volume, or a part of the volume of a path around it.
//!
//! Invariant: a path that has a volume keeps it, whatever paths are added around it or removed.

use std::{
    collections::BTreeSet,
    io::ErrorKind,
    path::{Path, PathBuf},
};

use serde_json::{Value, json};
use wsw_api::{
    labels::PROJECT_FILES,
    volume::{project::TRACKED, transfer::PROJECT_PATH},
};
use wsw_archive::mirror::ONE_FILE;

use super::{Build, Moved, Source, Translation, mounts::key};
use crate::compose::{
    convert::Namespace,
    project::{IS_RELATIVE, absolute, entries, items},
};
use crate::{deploy::followed::Followed, errors::os_text};

/// What a stack has from earlier deployments.
#[derive(Default)]
pub(in crate::deploy) struct Earlier {
    /// Volumes that the swarm knows.
    pub volumes: BTreeSet<String>,
    /// Names of the paths that have volumes.
    pub paths: BTreeSet<String>,
    /// Its services, each with the name of a path whose volume it writes to.
    pub writers: BTreeSet<(String, String)>,
    /// Paths of nodes that its services write to.
    pub binds: BTreeSet<PathBuf>,
    /// Volumes whose files follow the project.
    pub followed: BTreeSet<String>,
    /// The project is the checkout of a source, so all of its files are in Git.
    pub is_checkout: bool,
}

/// A path that has a volume of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::deploy) struct ProjectPath {
    /// Where the project mounts it, for messages.
    pub field: String,
    /// Such as `./data`: the same in each checkout.
    pub name: String,
    pub local: PathBuf,
    pub volume: String,
    /// None if it has only data, or is too large.
    pub followed: Option<Followed>,
    pub is_too_large: bool,
}

impl Translation<'_> {
    fn home(&self) -> Option<&Path> {
        let variables = &self.project.variables;
        let home = variables.get("HOME").or(variables.get("USERPROFILE"));
        home.map(Path::new)
    }

    /// Returns the relative mounts of all services.
    fn relative_mounts(&self) -> impl Iterator<Item = (&Path, &Value)> {
        let services = entries(&self.project.model["services"]);
        let mounts = services.flat_map(|(_, service)| items(&service["volumes"]));
        let relative = mounts.filter(|mount| !mount[IS_RELATIVE].is_null());
        relative.filter_map(|mount| Some((Path::new(mount["source"].as_str()?), mount)))
    }

    /// Returns the paths that some service writes to.
    pub(super) fn find_written(&self) -> BTreeSet<PathBuf> {
        let writable = self
            .relative_mounts()
            .filter(|it| it.1["read_only"] != true);
        // A service of an inactive profile goes on running.
        let kept = Vec::from_iter(self.project.disabled.iter().map(|key| self.full_name(key)));
        let earlier = self
            .earlier
            .writers
            .iter()
            .filter(|it| kept.contains(&it.0));
        let earlier = earlier.map(|(_, name)| self.path_of(name));
        writable
            .map(|(path, _)| path.to_owned())
            .chain(earlier)
            .collect()
    }

    pub(super) fn written(&self) -> impl Iterator<Item = &Path> {
        self.written.iter().map(PathBuf::as_path)
    }

    /// Names a path from the project's directory, or from the home directory if the project does so.
    fn name_of(&self, path: &Path) -> String {
        let mut mounts = self.relative_mounts();
        let is_of_home =
            mounts.any(|(other, mount)| mount[IS_RELATIVE] == "~" && other.starts_with(path));
        let directory = &self.project.directory;
        let mut bases = directory.ancestors().enumerate();
        let (prefix, inside) = match self.home().and_then(|home| path.strip_prefix(home).ok()) {
            Some(inside) if is_of_home && !path.starts_with(directory) => ("~".to_owned(), inside),
            _ => match bases.find_map(|(up, base)| Some((up, path.strip_prefix(base).ok()?))) {
                Some((0, inside)) => (".".to_owned(), inside),
                Some((up, inside)) => (vec![".."; up].join("/"), inside),
                None => (String::new(), path),
            },
        };
        let name = format!("{prefix}/{}", slashed(inside));
        name.trim_end_matches('/').to_owned()
    }

    fn path_of(&self, name: &str) -> PathBuf {
        match (name.strip_prefix('~'), self.home()) {
            (Some(inside), Some(home)) => absolute(home, &format!(".{inside}")),
            _ => absolute(&self.project.directory, name),
        }
    }

    /// Returns the volume that a path would have, and whether it has it already.
    fn volume_of(&self, path: &Path) -> (String, bool) {
        let directory = Namespace(&self.project.name).scope(&key(&self.name_of(path)));
        let file = format!("{directory}{ONE_FILE}");
        let is_known = |name: &String| self.earlier.volumes.contains(name);
        match (is_known(&directory), is_known(&file)) {
            (false, true) => (file, true),
            (is_there, _) if path.is_file() && (!is_there || is_known(&file)) => (file, is_there),
            (is_there, _) => (directory, is_there),
        }
    }

    /// Returns the path whose volume has this one: the nearest that has a volume, else the outermost that
    /// is written to. None for a path that is only read, or that the daemon has as it is.
    pub(super) fn root_of<'p>(&self, path: &'p Path) -> Option<&'p Path> {
        let around = || path.ancestors().filter(|it| contains(it, path));
        let known = around().find(|it| self.volume_of(it).1);
        let is_written = |it: &&Path| self.written().any(|other| other == *it);
        let outermost = around().filter(is_written).last();
        outermost.and(known.or(outermost.filter(|_| self.node.is_none())))
    }

    /// Returns the paths below one that have volumes of their own.
    pub(super) fn roots_below(&self, path: &Path) -> BTreeSet<PathBuf> {
        let earlier = self.earlier.paths.iter().map(|name| self.path_of(name));
        let is_own = |it: &&Path| self.root_of(it) == Some(it);
        let written = self.written().filter(is_own).map(Path::to_owned);
        let all =
            written.chain(earlier.filter(|it| self.written().any(|other| it.starts_with(other))));
        all.filter(|it| it != path && contains(path, it)).collect()
    }

    /// Returns the mount of a path in the volume of `root`.
    pub(super) fn mount_of(
        &mut self,
        (service, field): (&mut Moved, &str),
        (root, path): (&Path, &Path),
        (target, read_only): (&str, bool),
    ) -> Result<Value, String> {
        let (name, (volume, is_known)) = (self.name_of(root), self.volume_of(root));
        if root.exists() && !root.is_dir() && !root.is_file() {
            return Err(format!(
                "{field}: {name} is no directory and no regular file, so it cannot be sent to a node"
            ));
        }
        let inside = name.trim_start_matches(['.', '/', '~']);
        let is_same = |bind: &&PathBuf| !inside.is_empty() && bind.ends_with(inside);
        if let Some(bind) = self
            .earlier
            .binds
            .iter()
            .find(is_same)
            .filter(|_| !is_known)
        {
            let bind = bind.display();
            return Err(format!(
                "{field}: the stack has its files in {bind} on a node, and {name} would take their place. Keep them with `wsw volume import {volume} NODE:{bind}`, or take those of this machine with `wsw volume import {volume} {name}`"
            ));
        }
        let subpath = match volume.ends_with(ONE_FILE) {
            true => root.file_name().map(Path::new),
            false => path.strip_prefix(root).ok(),
        };
        let subpath = subpath.map(slashed).unwrap_or_default();
        self.config["volumes"][&volume] = json!({"name": volume, "labels": {PROJECT_PATH: name}});
        let mount = json!({
            "type": "volume", "source": volume, "target": target, "read_only": read_only,
            "volume": {"nocopy": true, "subpath": subpath},
        });
        let at = match self.paths.iter().position(|it| it.volume == volume) {
            Some(at) => at,
            None => self.add_path(field, (root, name), volume)?,
        };
        if let Some(own) = self.paths.get_mut(at) {
            // Messages name a service that writes.
            if !read_only {
                field.clone_into(&mut own.field);
            }
            if let Some(followed) = &own.followed {
                let kind = if followed.is_tracked { TRACKED } else { "" };
                service.to["labels"][format!("{PROJECT_FILES}{}", own.volume)] =
                    format!("{} {kind}", image_of(&self.project.name, &own.name)).into();
            }
        }
        Ok(mount)
    }

    /// Adds a path, and the build of the files that follow the project. Returns its index.
    fn add_path(
        &mut self,
        field: &str,
        (root, name): (&Path, String),
        volume: String,
    ) -> Result<usize, String> {
        let found = match Followed::of(root, &self.roots_below(root), self.earlier.is_checkout) {
            // Containers have written it, so it is data.
            Err(error)
                if error.kind() == ErrorKind::PermissionDenied
                    && !self.earlier.followed.contains(&volume) =>
            {
                None
            }
            found => Some(found.map_err(|error| format!("{field}: {name}: {}", os_text(&error)))?),
        };
        let is_too_large = matches!(found, Some(None));
        let followed = found
            .flatten()
            .filter(|it| it.has_any() || self.earlier.followed.contains(&volume));
        if let Some(followed) = &followed {
            let source = Source::Followed(root.to_owned(), followed.files.clone());
            self.add_build(Build::new(
                &name,
                image_of(&self.project.name, &name),
                source,
            ));
        }
        self.paths.push(ProjectPath {
            field: field.to_owned(),
            name,
            local: root.to_owned(),
            volume,
            followed,
            is_too_large,
        });
        Ok(self.paths.len() - 1)
    }
}

/// Names the image with the files of a writable path. Another service may mount the same path as an image.
fn image_of(project: &str, path: &str) -> String {
    format!("{project}-{}:followed", key(path))
}

pub(super) fn slashed(path: &Path) -> String {
    let parts: Vec<_> = path.iter().map(|it| it.to_string_lossy()).collect();
    parts.join("/")
}

/// True if a path is within a directory, and no link leads there: a copy of the directory has only the link.
fn contains(directory: &Path, path: &Path) -> bool {
    let mut between = path.ancestors().take_while(|it| *it != directory);
    path.starts_with(directory) && !between.any(Path::is_symlink)
}
