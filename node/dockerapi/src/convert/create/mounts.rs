//! Mounts of a container: `Binds`, `Mounts`, `Tmpfs`, and the volumes that it names without a source.
//!
//! Owns: the checks between them, and `Mounts`; [`wsw_api::standalone`] reads the short forms.
//! Invariant: no two mounts have the same target.
//! Never: reads a path; the node checks whether a source exists.

use crate::convert::mount;
use std::collections::{BTreeMap, BTreeSet};
use wsw_api::mount::{LOCAL_DRIVER, NOT_ON_ROOT, clean, is_root, volume_name};
use wsw_api::spec::{Mount, MountKind};
use wsw_api::standalone::{
    ImageMount, MountOptions, check_propagation, read_bind, read_tmpfs, tmpfs_options,
};
use wsw_api::{Error, Result};
use wsw_engine_types::create::HostConfig;
use wsw_engine_types::mount as api;

/// Maximum number of mounts of one container: each is a system call at its start.
const MAX_MOUNTS: usize = 1_024;

/// All mounts of a container.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Mounts {
    pub list: Vec<Mount>,
    /// Options that mounts of services do not have, by target.
    pub options: BTreeMap<String, MountOptions>,
    pub images: Vec<ImageMount>,
}

impl Mounts {
    /// Refuses a mount on `/`, for a Linux container.
    pub fn refuse_root(&self, host: &HostConfig) -> Result<()> {
        if self.images.iter().any(|mount| is_root(&mount.target)) {
            return Err(invalid("image", NOT_ON_ROOT));
        }
        let Some((at, mount)) = self
            .list
            .iter()
            .enumerate()
            .find(|(_, mount)| is_root(&mount.target))
        else {
            return Ok(());
        };
        let mut error = invalid(mount.kind.as_str(), NOT_ON_ROOT);
        // The list begins with `Binds`.
        if let Some(text) = host.binds.iter().flatten().nth(at) {
            error.message = format!("invalid volume specification: '{text}': {}", error.message);
        }
        Err(error)
    }

    fn add(&mut self, (mut mount, options): (Mount, MountOptions)) {
        if mount.kind == MountKind::Bind {
            mount.source = clean(&mount.source);
        }
        if options != MountOptions::default() {
            self.options.insert(mount.target.clone(), options);
        }
        self.list.push(mount);
    }
}

/// Converts all mounts. `volumes` are the targets in `Config.Volumes`; one that is also the target
/// of another mount needs no volume of its own.
pub fn read<'a>(host: &HostConfig, volumes: impl Iterator<Item = &'a String>) -> Result<Mounts> {
    let driver = host.volume_driver.as_deref();
    let driver = driver.filter(|name| !name.is_empty() && *name != LOCAL_DRIVER);
    let read_bind = |text: &str| {
        let (mut mount, options) = read_bind(text)?;
        if let Some(name) = driver.filter(|_| mount.kind == MountKind::Volume) {
            let own = mount
                .volume
                .get_or_insert_default()
                .driver
                .get_or_insert_default();
            name.clone_into(&mut own.name);
        }
        Ok::<_, String>((mount, options))
    };
    let mut mounts = Mounts::default();
    for text in host.binds.iter().flatten() {
        mounts.add(read_bind(text).map_err(Error::invalid)?);
    }
    for asked in host.mounts.iter().flatten() {
        if asked.kind.as_deref() == Some("image") {
            mounts.images.push(image(asked)?);
        } else {
            mounts.add(long_form(asked)?);
        }
    }
    for (target, options) in host.tmpfs.iter().flatten() {
        mounts.add(read_tmpfs(target, options).map_err(Error::invalid)?);
    }
    let mut targets = BTreeSet::new();
    let asked = mounts.list.iter().map(|mount| &mount.target);
    for target in asked.chain(mounts.images.iter().map(|mount| &mount.target)) {
        let target = clean(target);
        if !targets.insert(target.clone()) {
            return Err(Error::invalid(format!("Duplicate mount point: {target}")));
        }
    }
    for target in volumes {
        if targets.insert(clean(target)) {
            mounts.add(read_bind(target).map_err(Error::invalid)?);
        }
    }
    if targets.len() > MAX_MOUNTS {
        return Err(Error::invalid(format!(
            "HostConfig: {} mounts; at most {MAX_MOUNTS} are taken",
            targets.len()
        )));
    }
    Ok(mounts)
}

fn invalid(kind: &str, why: &str) -> Error {
    Error::invalid(format!("invalid mount config for type \"{kind}\": {why}"))
}

/// Checks the path at which a container sees a mount.
fn check_target(kind: &str, target: &str) -> Result<()> {
    if target.is_empty() {
        return Err(invalid(kind, "field Target must not be empty"));
    }
    if !target.starts_with('/') {
        let why = format!("invalid mount path: '{target}' mount path must be absolute");
        return Err(invalid(kind, &why));
    }
    Ok(())
}

/// Converts an entry of `Mounts`.
fn long_form(asked: &api::Mount) -> Result<(Mount, MountOptions)> {
    let mut asked = asked.clone();
    let kind = asked.kind.clone().unwrap_or_default();
    if kind.is_empty() {
        return Err(Error::invalid("mount type unknown"));
    }
    let mut options = MountOptions::default();
    if let Some(bind) = &mut asked.bind {
        options.propagation = bind.propagation.take().unwrap_or_default();
        check_propagation(&options.propagation).map_err(|why| invalid(&kind, &why))?;
    }
    if let Some(tmpfs) = &mut asked.tmpfs {
        options.tmpfs = tmpfs_words(tmpfs.options.take().unwrap_or_default())
            .ok_or_else(|| invalid(&kind, "invalid TmpfsOptions.Options"))?;
        tmpfs_options(&options.tmpfs).map_err(|why| invalid(&kind, &why))?;
    }
    // The errors of a service's mounts name its specification.
    let mut mount = mount::read(asked).map_err(|mut error| {
        error.message = error.message.replace("ContainerSpec.", "HostConfig.");
        error
    })?;
    check_target(&kind, &mount.target)?;
    match (mount.kind, mount.source.as_str()) {
        (MountKind::Bind, "") => return Err(invalid(&kind, "field Source must not be empty")),
        (MountKind::Bind, source) if !source.starts_with('/') => {
            let why = format!("invalid mount path: '{source}' mount path must be absolute");
            return Err(invalid(&kind, &why));
        }
        (MountKind::Tmpfs, source) if !source.is_empty() => {
            return Err(invalid(&kind, "field Source must not be specified"));
        }
        (MountKind::Volume, source) if !source.is_empty() => {
            volume_name(source).map_err(Error::invalid)?;
        }
        _ => {}
    }
    check_options(&mount).map_err(|why| invalid(&kind, &why))?;
    if mount.kind == MountKind::Volume {
        // Unlike `-v TARGET`, it does not give way to a volume of `VolumesFrom`.
        mount.volume.get_or_insert_default();
    }
    Ok((mount, options))
}

/// Refuses options that would have no effect on a mount, and a subpath that leaves its volume.
fn check_options(mount: &Mount) -> std::result::Result<(), String> {
    let foreign = match mount.kind {
        MountKind::Bind => mount.volume.as_ref().map(|_| "VolumeOptions"),
        MountKind::Volume | MountKind::Tmpfs => mount.bind.map(|_| "BindOptions"),
    };
    if let Some(name) = foreign {
        return Err(format!("field {name} must not be specified"));
    }
    let subpath = mount.subpath();
    if !subpath.is_empty() && mount.source.is_empty() {
        return Err("must not set Subpath when using anonymous volumes".into());
    }
    let depth = subpath
        .split('/')
        .try_fold(0_usize, |depth, part| match part {
            "" | "." => Some(depth),
            ".." => depth.checked_sub(1),
            _ => Some(depth + 1),
        });
    if subpath.starts_with('/') || depth.is_none() {
        return Err("subpath must be a relative path within the volume".into());
    }
    Ok(())
}

/// Converts `TmpfsOptions.Options` (`[["exec"],["uid","0"]]`); none for another shape.
fn tmpfs_words(options: serde_json::Value) -> Option<Vec<String>> {
    let options: Option<Vec<Vec<String>>> = serde_json::from_value(options).ok()?;
    let options = options.unwrap_or_default().into_iter();
    Some(options.map(|words| words.join("=")).collect())
}

/// Converts a mount of an image's files.
fn image(asked: &api::Mount) -> Result<ImageMount> {
    const KIND: &str = "image";
    let target = asked.target.clone().unwrap_or_default();
    check_target(KIND, &target)?;
    let image = asked.source.clone().unwrap_or_default();
    if image.is_empty() {
        return Err(invalid(KIND, "field Source must not be empty"));
    }
    let subpath = asked
        .image
        .as_ref()
        .map(|options| wsw_gojson::field(options, "Subpath"));
    let subpath = subpath.and_then(|path| path.as_str());
    Ok(ImageMount {
        image,
        target,
        subpath: subpath.unwrap_or_default().to_owned(),
        read_only: asked.read_only.unwrap_or_default(),
        digest: String::new(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_json(json: &str) -> Result<Mounts> {
        read(&serde_json::from_str(json).unwrap(), std::iter::empty())
    }

    #[test]
    fn refuses_invalid_mounts_with_mobys_errors() {
        for (json, message) in [
            (
                r#"{"Binds":["/a:/x","/b:/y/../x/"]}"#,
                "Duplicate mount point: /x",
            ),
            (r#"{"Mounts":[{"Target":"/x"}]}"#, "mount type unknown"),
            (
                r#"{"Mounts":[{"Type":"bind","Target":"/x"}]}"#,
                "invalid mount config for type \"bind\": field Source must not be empty",
            ),
            (
                r#"{"Mounts":[{"Type":"tmpfs","Source":"a","Target":"/x"}]}"#,
                "invalid mount config for type \"tmpfs\": field Source must not be specified",
            ),
        ] {
            assert_eq!(read_json(json).unwrap_err().message, message, "{json}");
        }
    }

    #[test]
    fn containers_have_no_mount_on_their_root() {
        for (json, start) in [
            (
                r#"{"Mounts":[{"Type":"volume","Target":"/"}]}"#,
                "invalid mount config for type \"volume\"",
            ),
            (
                r#"{"Binds":["/a:/b","/a:/"]}"#,
                "invalid volume specification: '/a:/'",
            ),
            (
                r#"{"Tmpfs":{"/a/..":""}}"#,
                "invalid mount config for type \"tmpfs\"",
            ),
        ] {
            let host = serde_json::from_str(json).unwrap();
            let text = read_json(json)
                .unwrap()
                .refuse_root(&host)
                .unwrap_err()
                .message;
            assert!(
                text.starts_with(start) && text.ends_with(NOT_ON_ROOT),
                "{text}"
            );
        }
    }

    #[test]
    fn keeps_options_that_services_do_not_have() {
        let mounts = read_json(
            r#"{"Binds":["/:/host:ro,rslave"],"Mounts":[
                {"Type":"tmpfs","Target":"/run","TmpfsOptions":{"Options":[["exec"],["uid","1000"]]}},
                {"Type":"image","Source":"app","Target":"/app","ImageOptions":{"Subpath":"bin"}}
            ]}"#,
        )
        .unwrap();
        assert_eq!(mounts.options["/host"].propagation, "rslave");
        assert_eq!(mounts.options["/run"].tmpfs, ["exec", "uid=1000"]);
        assert_eq!(mounts.images[0].subpath, "bin");
        assert_eq!(mounts.list.len(), 2);
    }

    #[test]
    fn mounts_replace_volumes_of_their_target() {
        let host = serde_json::from_str(r#"{"Binds":["db:/data"]}"#).unwrap();
        let volumes = ["/data/".to_owned(), "/cache".to_owned()];
        let mounts = read(&host, volumes.iter()).unwrap();
        let targets: Vec<&String> = mounts.list.iter().map(|mount| &mount.target).collect();
        assert_eq!(targets, ["/data", "/cache"]);
    }
}
