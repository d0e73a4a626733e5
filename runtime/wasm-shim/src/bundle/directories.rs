//! Directories of a task: what the guest gets, the stores of its interfaces, and the files of its
//! configs and secrets.

use super::{Error, KeyValueStore, TaskSpec};
use crate::{bundle::ConfigFile, preopens::Directory};
use oci_spec::runtime::{Mount, Spec};
use std::{
    collections::{BTreeMap, HashMap},
    path::{Path, PathBuf},
};
use wsw_api::shim;

/// Largest number of directories of a task: the planner accepts 64 mounts, and each secret or config
/// may be in a directory of its own.
const MAX_DIRECTORIES: usize = 512;

/// Returns the directories that the daemon provides for the task.
pub(super) fn directories(spec: &Spec) -> Result<Vec<Directory>, Error> {
    let refused = |reason| Error::Refused {
        field: "mounts",
        reason,
    };
    let mounts = spec.mounts().as_deref().unwrap_or_default();
    if mounts.len() > MAX_DIRECTORIES {
        return Err(refused("too many"));
    }
    let directory = |mount: &Mount| {
        if mount.typ().as_deref() != Some("bind") {
            return Err(refused("a Wasm task has mounts of type bind only"));
        }
        let (Some(source), Some(target)) = (
            mount.source().clone().filter(|path| path.is_absolute()),
            mount.destination().to_str(),
        ) else {
            return Err(refused("source and destination must be absolute paths"));
        };
        if !target.starts_with('/') {
            return Err(refused("source and destination must be absolute paths"));
        }
        let options = mount.options().as_deref().unwrap_or_default();
        if options
            .iter()
            .any(|option| !["bind", "rbind", "ro", "rw"].contains(&option.as_str()))
        {
            return Err(refused("of the options bind, rbind, ro and rw are known"));
        }
        Ok(Directory {
            source,
            target: target.to_owned(),
            read_only: options.iter().any(|option| option == "ro"),
        })
    };
    mounts.iter().map(directory).collect()
}

/// Finds the stores, configs and secrets in the directories; returns the directories that the guest gets.
pub(super) fn assign(
    mut directories: Vec<Directory>,
    spec: &Spec,
    task: &mut TaskSpec,
) -> Result<Vec<Directory>, Error> {
    let none = HashMap::new();
    let annotations = spec.annotations().as_ref().unwrap_or(&none);
    let invalid = |name, value: &str| Error::Annotation {
        name,
        value: value.to_owned(),
    };
    for (name, files) in [
        (shim::CONFIGS, &mut task.configs),
        (shim::SECRETS, &mut task.secrets),
    ] {
        if let Some(text) = annotations.get(name) {
            let paths: Vec<PathBuf> =
                serde_json::from_str(text).map_err(|_| invalid(name, text))?;
            let found: Option<_> = paths
                .iter()
                .map(|path| config(path, &directories))
                .collect();
            *files = found.ok_or_else(|| invalid(name, text))?;
        }
    }
    if let Some(text) = annotations.get(shim::SECRET_ENV) {
        let refused = || invalid(shim::SECRET_ENV, text);
        let paths: BTreeMap<String, PathBuf> = serde_json::from_str(text).map_err(|_| refused())?;
        for (variable, path) in paths {
            let file = config(&path, &directories).ok_or_else(refused)?;
            let content = std::fs::read(file.path).map_err(|_| refused())?;
            let value = wsw_api::host_labels::secret_value(&content).map_err(|_| refused())?;
            task.identity.env.retain(|(name, _)| *name != variable);
            task.identity.env.push((variable, value.to_owned()));
        }
    }
    let mut store = |name| {
        let take = |target: &String| {
            let index = directories.iter().position(|it| it.target == *target);
            Ok(directories
                .remove(index.ok_or_else(|| invalid(name, target))?)
                .source)
        };
        annotations.get(name).map(take).transpose()
    };
    let found: [Result<_, Error>; 3] =
        [shim::KEYVALUE, shim::SQLITE, shim::BLOBSTORE].map(&mut store);
    let [keyvalue, sqlite, blobstore] = found;
    task.keyvalue = keyvalue?
        .map(KeyValueStore::Volume)
        .or(task.keyvalue.take());
    (task.sqlite, task.blobstore) = (sqlite?, blobstore?);
    if task.sqlite.is_some() && !cfg!(feature = "databases") {
        return Err(Error::Refused {
            field: shim::SQLITE,
            reason: "this binary was built without the databases",
        });
    }
    Ok(directories)
}

/// Finds the file of a config by its path in the task.
fn config(path: &Path, directories: &[Directory]) -> Option<ConfigFile> {
    let (parent, file) = (path.parent()?, path.file_name()?);
    let directory = directories
        .iter()
        .find(|directory| Path::new(&directory.target) == parent)?;
    Some(ConfigFile {
        name: path.strip_prefix("/").ok()?.to_str()?.to_owned(),
        path: directory.source.join(file),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bundle::tests::config as spec;
    use serde_json::{Value, json};

    #[test]
    fn reads_bind_mounts_and_rejects_others() {
        let read = |mount: Value| {
            let config = json!({ "ociVersion": "1.2.0", "mounts": [mount] });
            directories(&serde_json::from_value(config).unwrap()).map_err(|error| error.to_string())
        };
        let directory = |read_only| Directory {
            source: "/x".into(),
            target: "/data".to_owned(),
            read_only,
        };
        let bind = |options: Value| json!({ "destination": "/data", "source": "/x", "type": "bind", "options": options });
        assert_eq!(
            read(bind(json!(["bind", "ro"]))).unwrap(),
            [directory(true)]
        );
        assert_eq!(
            read(bind(json!(["rbind", "rw"]))).unwrap(),
            [directory(false)]
        );
        for wrong in [
            bind(json!(["shared"])),
            json!({ "destination": "/data", "source": "/x", "type": "tmpfs" }),
            json!({ "destination": "data", "source": "/x", "type": "bind" }),
            json!({ "destination": "/data", "source": "x", "type": "bind" }),
            json!({ "destination": "/data", "type": "bind" }),
        ] {
            assert!(
                read(wrong.clone())
                    .unwrap_err()
                    .starts_with("config.json: mounts: "),
                "{wrong}"
            );
        }
    }

    #[test]
    fn finds_the_store_and_the_configs() {
        let mount = |target: &str| json!({ "destination": target, "source": format!("/x{target}"), "type": "bind" });
        let read = |annotations: Value| {
            let mut spec = spec(|_| ()).unwrap();
            let mounts = [mount("/data"), mount("/app"), mount("/run/kv")];
            let oci =
                json!({ "ociVersion": "1.2.0", "mounts": mounts, "annotations": annotations });
            let oci = serde_json::from_value(oci).unwrap();
            let given = assign(directories(&oci).unwrap(), &oci, &mut spec);
            given
                .map(|given| (given.len(), spec))
                .map_err(|error| error.to_string())
        };
        let annotations = json!({ shim::KEYVALUE: "/run/kv", shim::CONFIGS: r#"["/app/port"]"# });
        let (given, spec) = read(annotations).unwrap();
        assert_eq!(
            (given, spec.keyvalue),
            (2, Some(KeyValueStore::Volume("/x/run/kv".into())))
        );
        let port = ConfigFile {
            name: "app/port".to_owned(),
            path: "/x/app/port".into(),
        };
        assert_eq!(spec.configs, [port]);
        for wrong in [
            json!({ shim::KEYVALUE: "/run" }),
            json!({ shim::CONFIGS: "app" }),
            json!({ shim::CONFIGS: r#"["/etc/port"]"# }),
        ] {
            let error = read(wrong.clone()).unwrap_err();
            assert!(error.starts_with("annotation "), "{wrong}: {error}");
        }
    }
}
