//! Mounts of a project's services. Files of the project that tasks only read are sent to the swarm: a
//! small file as a config, anything else as an image. Those that tasks write to are in [`super::paths`].

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use wsw_api::{labels::IMAGE_MOUNT, payload::PayloadKind, volume::project::IN_IMAGE};

use super::{Build, Moved, Source, Translation, paths::slashed};
use crate::{
    compose::{
        confinement,
        project::{IS_RELATIVE, items, take, texts},
    },
    deploy::shown,
    errors::os_text,
    platform,
};

const API_SOCKET: &str = "/var/run/docker.sock";

impl Translation<'_> {
    pub(super) fn mounts(&mut self, service: &mut Moved) -> Result<(), String> {
        let mut given: Vec<Value> = items(&take(&mut service.from, "volumes"))
            .cloned()
            .collect();
        for text in texts(&take(&mut service.from, "tmpfs")) {
            let mount = confinement::tmpfs(&mut service.to, text);
            given.push(mount.map_err(|why| service.refused("tmpfs", &why))?);
        }
        if service.take("use_api_socket").is_some() {
            given.push(json!({"type": "bind", "source": API_SOCKET, "target": API_SOCKET}));
        }
        let field = format!("{}.volumes", service.field);
        let (mut all, mut saved) = (Vec::new(), Vec::new());
        for mount in &given {
            let text = |key: &str| mount[key].as_str().unwrap_or_default();
            let (source, target) = (Path::new(text("source")), text("target"));
            if mount["type"] == "image" {
                self.use_image(text("source"))?;
                let path = mount["image"]["subpath"].as_str().unwrap_or_default();
                service.to["labels"][format!("{IMAGE_MOUNT}{target}")] =
                    format!("{} {path}", text("source")).trim_end().into();
                continue;
            }
            if !mount[IS_RELATIVE].is_null() {
                let is_secret = self.mount_env_secret(service, source, target);
                if is_secret.map_err(|why| format!("{field}: {why}"))? {
                    continue;
                }
                match self.project_mounts(service, &field, mount)? {
                    Some(made) => {
                        // The service's own mount at a target takes precedence.
                        let is_free = |it: &Value| {
                            it["target"] == target
                                || given.iter().all(|own| own["target"] != it["target"])
                        };
                        all.extend(made.into_iter().filter(is_free));
                        continue;
                    }
                    None => {
                        self.pin(service);
                        saved.extend((mount["read_only"] != true).then_some(target));
                    }
                }
            } else if mount["type"] == "bind" && source.starts_with(&self.project.directory) {
                match self.node {
                    Some(_) => saved.extend((mount["read_only"] != true).then_some(target)),
                    None => self.warnings.push(format!(
                        "{field}: {} is a path of the node; to send the project's files, write ./{}",
                        source.display(),
                        shown(source, &self.project.directory)
                    )),
                }
            }
            let mut moved = Moved::new(field.clone(), mount);
            moved.keep(&["type", "source", "target", "read_only", "consistency"]);
            match text("type") {
                "bind" => moved.keep(&[
                    "bind/create_host_path",
                    "bind/propagation",
                    "bind/recursive",
                ]),
                "volume" => moved.keep(&["volume/nocopy", "volume/subpath"]),
                "tmpfs" => {
                    moved.keep(&["tmpfs/mode"]);
                    let size = moved.take_text("tmpfs/size");
                    *moved.at("tmpfs/size") = size.and_then(|it| it.parse::<i64>().ok()).into();
                }
                _ => return Err(moved.refused("type", "use volume, bind, tmpfs or image")),
            }
            self.without_effect(&mut moved, &["bind/selinux", "volume/labels"]);
            all.push(moved.finish()?);
        }
        service.to["volumes"] = all.into();
        if !saved.is_empty() {
            service.default(
                &format!("deploy/labels/{}", wsw_api::labels::BACKUP_PATHS),
                saved.join(","),
            );
        }
        Ok(())
    }

    /// Returns the mounts that stand for one of the project's paths; none if it stays a bind mount.
    fn project_mounts(
        &mut self,
        service: &mut Moved,
        field: &str,
        mount: &Value,
    ) -> Result<Option<Vec<Value>>, String> {
        let text = |key: &str| mount[key].as_str().unwrap_or_default();
        let (path, target, read_only) = (
            Path::new(text("source")),
            text("target"),
            mount["read_only"] == true,
        );
        let (root, below) = (self.root_of(path), self.roots_below(path));
        let name = shown(path, &self.project.directory);
        let mut all = Vec::new();
        if let Some(root) = root {
            all.push(self.mount_of((service, field), (root, path), (target, read_only))?);
        } else if self
            .written()
            .any(|it| path.starts_with(it) || (self.node.is_some() && it.starts_with(path)))
        {
            return Ok(None);
        } else {
            if !path.exists() && below.is_empty() {
                if mount["bind"]["create_host_path"] == false {
                    return Err(format!("{field}: {name}: no such file or directory"));
                }
                self.warnings.push(format!(
                    "{field}: {name} does not exist, so tasks get an empty directory"
                ));
            }
            let sent = self.send(service, (path, &below), &name, target);
            sent.map_err(|error| format!("{field}: {name}: {}", os_text(&error)))?;
        }
        for inner in &below {
            let rest = inner.strip_prefix(path).map(slashed).unwrap_or_default();
            let target = format!("{}/{rest}", target.trim_end_matches('/'));
            all.push(self.mount_of((service, field), (inner, inner), (&target, read_only))?);
        }
        Ok(Some(all))
    }

    /// Keeps a service on the node that has the project's files.
    fn pin(&self, service: &mut Moved) {
        let constraints = service.at("deploy/placement/constraints");
        let own = json!(format!("node.id=={}", self.node.unwrap_or_default()));
        let others = items(constraints).filter(|it| **it != own);
        *constraints = others.chain([&own]).cloned().collect();
    }

    /// Mounts a copy of a file or directory, whose path in the project is `name`.
    fn send(
        &mut self,
        service: &mut Moved,
        (path, hidden): (&Path, &BTreeSet<PathBuf>),
        name: &str,
        target: &str,
    ) -> std::io::Result<()> {
        let status = path.try_exists()?.then(|| path.metadata()).transpose()?;
        let (project, key) = (&self.project.name, key(name));
        let sizes = 1..PayloadKind::Config.max_bytes() as u64;
        if let Some(status) = status.filter(|it| it.is_file() && sizes.contains(&it.len())) {
            self.config["configs"][&key] = json!({"file": path.to_string_lossy()});
            let (mode, mut reference) = (
                platform::permissions(&status),
                json!({"source": key, "target": target}),
            );
            reference["mode"] = (if mode & 0o100 == 0 { 0o444 } else { 0o555 }).into();
            if let Some((uid, gid)) = platform::owner(&status) {
                reference["mode"] = mode.into();
                reference["uid"] = uid.to_string().into();
                reference["gid"] = gid.to_string().into();
            }
            service.to["configs"] = items(&service.to["configs"])
                .cloned()
                .chain([reference])
                .collect();
            return Ok(());
        }
        let image = format!("{project}-{key}:latest");
        service.to["labels"][format!("{IMAGE_MOUNT}{target}")] =
            format!("{image} {IN_IMAGE}").into();
        self.add_build(Build::new(
            name,
            image,
            Source::Files(path.to_owned(), hidden.iter().cloned().collect()),
        ));
        Ok(())
    }
}

/// Names the config or image of a path: `nginx-conf-3fa81c`.
pub(super) fn key(path: &str) -> String {
    let base = path
        .rsplit(['/', '\\'])
        .next()
        .unwrap_or_default()
        .to_lowercase();
    let words = base
        .split(|it: char| !it.is_ascii_alphanumeric())
        .filter(|it| !it.is_empty());
    let start = words.flat_map(|word| word.chars().chain(['-'])).take(16);
    start.collect::<String>() + &digest(&path.replace('\\', "/"))
}

/// Six digits that tell texts apart.
pub(super) fn digest(text: &str) -> String {
    let bytes = Sha256::digest(text).into_iter().take(3);
    bytes.map(|byte| format!("{byte:02x}")).collect()
}
