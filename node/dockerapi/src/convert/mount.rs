//! Mounts of a container.
//!
//! Owns: the supported types and options of Docker's mounts. The planner checks sources and
//! targets.

use super::{go_nanos, non_negative, refuse_unsupported, some_text, unsupported};
use wsw_api::mount::Propagation;
use wsw_api::passwords::{self, Of};
use wsw_api::spec::{BindOptions, Mount, MountKind, TmpfsOptions, VolumeDriver, VolumeOptions};
use wsw_api::{Error, Result};
use wsw_engine_types::mount as api;

/// Converts a mount from the API.
pub fn read(mount: api::Mount) -> Result<Mount> {
    refuse_unsupported("ContainerSpec.Mounts.ImageOptions", &mount.image)?;
    refuse_unsupported("ContainerSpec.Mounts.ClusterOptions", &mount.cluster)?;
    Ok(Mount {
        kind: kind(mount.kind.as_deref().unwrap_or_default())?,
        source: mount.source.unwrap_or_default(),
        target: mount.target.unwrap_or_default(),
        read_only: mount.read_only.unwrap_or_default(),
        consistency: mount.consistency.unwrap_or_default(),
        bind: mount.bind.map(read_bind).transpose()?,
        volume: mount.volume.map(read_volume),
        tmpfs: mount.tmpfs.map(read_tmpfs).transpose()?,
    })
}

fn kind(word: &str) -> Result<MountKind> {
    match word.to_ascii_lowercase().as_str() {
        // Bind is the first value in Swarm's definition, and therefore the default.
        "" | "bind" => Ok(MountKind::Bind),
        "volume" => Ok(MountKind::Volume),
        "tmpfs" => Ok(MountKind::Tmpfs),
        "npipe" | "cluster" | "image" => Err(Error::unimplemented(format!(
            "ContainerSpec.Mounts: type {word:?} is not supported by this version of wsw; use bind, volume or tmpfs"
        ))),
        _ => Err(Error::invalid(format!("invalid MountType: {word:?}"))),
    }
}

fn read_bind(options: api::BindOptions) -> Result<BindOptions> {
    let word = options.propagation.unwrap_or_default().to_ascii_lowercase();
    let propagation = Propagation::parse(&word)
        .ok_or_else(|| Error::invalid(format!("invalid MountPropagation: {word:?}")))?;
    Ok(BindOptions {
        propagation,
        non_recursive: options.non_recursive.unwrap_or_default(),
        create_mountpoint: options.create_mountpoint.unwrap_or_default(),
        read_only_non_recursive: options.read_only_non_recursive.unwrap_or_default(),
        read_only_force_recursive: options.read_only_force_recursive.unwrap_or_default(),
    })
}

fn read_volume(options: api::VolumeOptions) -> VolumeOptions {
    let driver = options.driver.map(|driver| VolumeDriver {
        name: driver.name.unwrap_or_default(),
        options: driver.options.unwrap_or_default(),
    });
    VolumeOptions {
        no_copy: options.no_copy.unwrap_or_default(),
        labels: options.labels.unwrap_or_default(),
        subpath: options.subpath.unwrap_or_default(),
        driver,
    }
}

fn read_tmpfs(options: api::TmpfsOptions) -> Result<TmpfsOptions> {
    if options
        .options
        .is_some_and(|options| options.as_array().is_none_or(|options| !options.is_empty()))
    {
        return Err(unsupported("ContainerSpec.Mounts.TmpfsOptions.Options"));
    }
    Ok(TmpfsOptions {
        size_bytes: non_negative("ContainerSpec.Mounts.TmpfsOptions.SizeBytes", options.size)?,
        mode: options.mode.unwrap_or_default(),
    })
}

/// Converts a mount to the API.
pub fn write(mount: &Mount) -> api::Mount {
    api::Mount {
        kind: Some(mount.kind.as_str().to_owned()),
        source: some_text(&mount.source),
        target: some_text(&mount.target),
        read_only: mount.read_only.then_some(true),
        consistency: some_text(&mount.consistency),
        bind: mount.bind.as_ref().map(write_bind),
        volume: mount.volume.as_ref().map(write_volume),
        tmpfs: mount.tmpfs.as_ref().map(write_tmpfs),
        ..Default::default()
    }
}

fn write_bind(options: &BindOptions) -> api::BindOptions {
    let some = |on: bool| on.then_some(true);
    api::BindOptions {
        // moby returns the mode of every bind mount that has options.
        propagation: Some(options.propagation.as_str().to_owned()),
        non_recursive: some(options.non_recursive),
        create_mountpoint: some(options.create_mountpoint),
        read_only_non_recursive: some(options.read_only_non_recursive),
        read_only_force_recursive: some(options.read_only_force_recursive),
    }
}

fn write_volume(options: &VolumeOptions) -> api::VolumeOptions {
    let driver = options
        .driver
        .as_ref()
        .map(|driver| wsw_engine_types::Driver {
            name: some_text(&driver.name),
            options: (!driver.options.is_empty())
                .then(|| passwords::hide(Of::Volume, &driver.options)),
        });
    api::VolumeOptions {
        no_copy: options.no_copy.then_some(true),
        labels: (!options.labels.is_empty()).then(|| options.labels.clone()),
        subpath: some_text(&options.subpath),
        driver,
    }
}

fn write_tmpfs(options: &TmpfsOptions) -> api::TmpfsOptions {
    let size = if options.size_bytes == 0 {
        None
    } else {
        go_nanos(options.size_bytes)
    };
    api::TmpfsOptions {
        size,
        mode: (options.mode != 0).then_some(options.mode),
        options: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn there_and_back(mount: Value) -> Result<Value> {
        let mount = read(serde_json::from_value(mount).unwrap())?;
        Ok(serde_json::to_value(write(&mount)).unwrap())
    }

    #[test]
    fn returns_mounts_unchanged() {
        for mount in [
            json!({"Type": "bind", "Source": "/a", "Target": "/b", "ReadOnly": true, "Consistency": "cached"}),
            json!({"Type": "bind", "Source": "/a", "Target": "/b", "BindOptions": {"Propagation": "rprivate", "NonRecursive": true, "CreateMountpoint": true}}),
            json!({"Type": "bind", "Source": "/a", "Target": "/b", "BindOptions": {"Propagation": "rslave"}}),
            json!({"Type": "volume", "Target": "/b", "VolumeOptions": {"DriverConfig": {}}}),
            json!({"Type": "volume", "Source": "v", "Target": "/b", "VolumeOptions": {
                "NoCopy": true, "Labels": {"a": "1"}, "Subpath": "s", "DriverConfig": {"Name": "local", "Options": {"type": "tmpfs"}},
            }}),
            json!({"Type": "tmpfs", "Target": "/t", "TmpfsOptions": {"SizeBytes": 65536, "Mode": 448}}),
        ] {
            assert_eq!(there_and_back(mount.clone()).unwrap(), mount);
        }
    }

    #[test]
    fn defaults_to_a_bind_mount() {
        assert_eq!(
            there_and_back(json!({"Source": "/a", "Target": "/b"})).unwrap()["Type"],
            "bind"
        );
    }
}
