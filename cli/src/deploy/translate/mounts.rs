//! Mounts of a project's services. Files of the project that tasks only read are sent to the swarm: a
//! small file as a config, anything else as an image.

use std::path::Path;

use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use wsw_api::{host_labels::IMAGE_MOUNT, payload::PayloadKind};

use super::{Build, Moved, Source, Translation};
use crate::{
    args::values,
    compose::project::{IS_RELATIVE, entries, items, take, texts},
    deploy::shown,
    errors::os_text,
    platform,
};

/// Path of the files in an image that was made for a mount.
pub(in crate::deploy) const MOUNTED: &str = "files";

impl Translation<'_> {
    pub(super) fn mounts(&mut self, service: &mut Moved) -> Result<(), String> {
        let mut given: Vec<Value> = items(&take(&mut service.from, "volumes"))
            .cloned()
            .collect();
        for text in texts(&take(&mut service.from, "tmpfs")) {
            given.push(tmpfs(text).map_err(|why| service.refused("tmpfs", &why))?);
        }
        let mut all = Vec::new();
        for mount in &given {
            let text = |key: &str| mount[key].as_str().unwrap_or_default();
            let (source, target) = (Path::new(text("source")), text("target"));
            if mount["type"] == "image" {
                let path = mount["image"]["subpath"].as_str().unwrap_or_default();
                service.to["labels"][format!("{IMAGE_MOUNT}{target}")] =
                    format!("{} {path}", text("source")).trim_end().into();
                continue;
            }
            if mount[IS_RELATIVE] == true {
                let name = shown(source, &self.project.directory);
                if !self.is_written(source) {
                    let sent = self.send(service, source, &name, target);
                    sent.map_err(|error| {
                        service.refused("volumes", &format!("{name}: {}", os_text(&error)))
                    })?;
                    continue;
                }
                let why = format!(
                    "{name} is on this machine, and tasks on another cannot write to it; add :ro, or use a named volume or an absolute path of the node"
                );
                let node = self.node.ok_or_else(|| service.refused("volumes", &why))?;
                let (constraints, own) = (
                    service.at("deploy/placement/constraints"),
                    json!(format!("node.id=={node}")),
                );
                *constraints = items(constraints)
                    .filter(|it| **it != own)
                    .chain([&own])
                    .cloned()
                    .collect();
            }
            let mut moved = Moved::new(format!("{}.volumes", service.field), mount);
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
            self.without_effect(&mut moved, &["bind/selinux"]);
            all.push(moved.finish()?);
        }
        service.to["volumes"] = all.into();
        Ok(())
    }

    /// True if a service may write to the path, or below it.
    fn is_written(&self, path: &Path) -> bool {
        let mounts =
            entries(&self.project.model["services"]).flat_map(|it| items(&it.1["volumes"]));
        let writable = mounts.filter(|it| it[IS_RELATIVE] == true && it["read_only"] != true);
        let mut sources = writable
            .filter_map(|it| it["source"].as_str())
            .map(Path::new);
        sources.any(|other| other.starts_with(path) || path.starts_with(other))
    }

    /// Mounts a copy of a file or directory, whose path in the project is `name`.
    fn send(
        &mut self,
        service: &mut Moved,
        path: &Path,
        name: &str,
        target: &str,
    ) -> std::io::Result<()> {
        let status = path.metadata()?;
        let (project, key) = (&self.project.name, key(name));
        if status.is_file() && (1..PayloadKind::Config.max_bytes() as u64).contains(&status.len()) {
            let mode = if platform::is_executable(&status) {
                0o555
            } else {
                0o444
            };
            self.config["configs"][&key] = json!({"file": path.to_string_lossy()});
            let reference = json!({"source": key, "target": target, "mode": mode});
            service.to["configs"] = items(&service.to["configs"])
                .cloned()
                .chain([reference])
                .collect();
            return Ok(());
        }
        let image = format!("{project}-{key}:latest");
        service.to["labels"][format!("{IMAGE_MOUNT}{target}")] =
            format!("{image} {MOUNTED}").into();
        self.add_build(Build::new(name, image, Source::Files(path.to_owned())));
        Ok(())
    }
}

/// Names the config or image of a path: `nginx-conf-3fa81c`.
fn key(path: &str) -> String {
    let base = path
        .rsplit(['/', '\\'])
        .next()
        .unwrap_or_default()
        .to_lowercase();
    let words = base
        .split(|it: char| !it.is_ascii_alphanumeric())
        .filter(|it| !it.is_empty());
    let mut key: String = words
        .flat_map(|word| word.chars().chain(['-']))
        .take(16)
        .collect();
    key.extend(
        Sha256::digest(path.replace('\\', "/"))
            .iter()
            .take(3)
            .map(|byte| format!("{byte:02x}")),
    );
    key
}

/// Converts `/path:size=1m,mode=755` to the long form of a mount.
fn tmpfs(text: &str) -> Result<Value, String> {
    let (target, options) = text.split_once(':').unwrap_or((text, ""));
    let mut mount = json!({"type": "tmpfs", "target": target});
    for option in options.split(',') {
        let invalid = || format!("the option {option} is not supported in a swarm");
        match option.split_once('=').unwrap_or((option, "")) {
            ("size", size) => {
                mount["tmpfs"]["size"] = values::parse_bytes(size)
                    .map_err(|_| invalid())?
                    .to_string()
                    .into()
            }
            ("mode", mode) => {
                mount["tmpfs"]["mode"] = u32::from_str_radix(mode, 8).map_err(|_| invalid())?.into()
            }
            ("ro", "") => mount["read_only"] = true.into(),
            ("" | "rw" | "noexec" | "nosuid" | "nodev", "") => {}
            _ => return Err(invalid()),
        }
    }
    Ok(mount)
}
