//! Packs the application of a `spin.toml` as the OCI artifact that `spin registry push` makes.
//!
//! Owns: version 2 of that file. The daemon checks routes and variables, as for any such artifact.
//! Never: builds a component.

use super::{Layer, digest, spin_files};
use crate::{errors::os_text, text_file};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

const MANIFEST: &str = "application/vnd.fermyon.spin.application.v1+config";
const MODULE: &str = "application/vnd.wasm.content.layer.v1+wasm";
/// Size of a component that is downloaded: that of the largest module.
const MAX_DOWNLOAD: &str = "256M";

#[derive(Deserialize)]
struct Manifest {
    application: About,
    #[serde(default)]
    variables: BTreeMap<String, Variable>,
    #[serde(default)]
    trigger: BTreeMap<String, Vec<Trigger>>,
    #[serde(default)]
    component: BTreeMap<String, Component>,
    #[serde(flatten)]
    other: Fields,
}

type Fields = BTreeMap<String, IgnoredAny>;

/// Fields of `[application]` that describe it, or are for its build.
const DESCRIPTIVE: [&str; 5] = ["authors", "description", "targets", "tool", "version"];

#[derive(Deserialize)]
struct About {
    name: String,
    #[serde(default)]
    trigger: Value,
    #[serde(flatten)]
    other: Fields,
}

#[derive(Deserialize)]
struct Variable {
    default: Option<String>,
}

#[derive(Deserialize)]
struct Trigger {
    /// An id, or a whole component.
    component: Option<toml::Value>,
    #[serde(default)]
    dependencies: BTreeMap<String, Value>,
    #[serde(flatten)]
    config: serde_json::Map<String, Value>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[expect(dead_code, reason = "some keys have no meaning for a deployment")]
struct Component {
    source: Source,
    #[serde(default)]
    variables: BTreeMap<String, String>,
    #[serde(default)]
    environment: BTreeMap<String, String>,
    #[serde(default)]
    files: Vec<spin_files::Mount>,
    #[serde(default)]
    exclude_files: Vec<String>,
    #[serde(default)]
    allowed_outbound_hosts: Vec<String>,
    #[serde(default)]
    key_value_stores: Vec<String>,
    #[serde(default)]
    sqlite_databases: Vec<String>,
    #[serde(default)]
    dependencies: BTreeMap<String, Value>,
    dependencies_inherit_configuration: Option<Value>,
    allowed_http_hosts: Option<Value>,
    ai_models: Option<Value>,
    description: Option<Value>,
    targets: Option<Value>,
    profile: Option<Value>,
    build: Option<Value>,
    tool: Option<Value>,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "a path, or a url with its digest")]
enum Source {
    File(PathBuf),
    Url { url: String, digest: String },
}

/// A packed application.
pub(super) struct Packed {
    pub name: String,
    pub layers: Vec<Layer>,
    /// Files that went into it.
    pub inputs: Vec<PathBuf>,
}

/// Packs an application. An error names the field.
pub(super) fn pack(path: &Path) -> Result<Packed, String> {
    let mut manifest = parse(&text_file::read(path).map_err(|why| why.to_string())?)?;
    let path = path.canonicalize().map_err(|error| os_text(&error))?;
    let directory = path.parent().unwrap_or(&path);
    for field in unread(&manifest) {
        crate::output::warn(&format!(
            "WARNING: {}: {field} has no effect",
            path.display()
        ));
    }
    let triggers = triggers(&mut manifest)?;
    let (mut layers, mut inputs) = (Vec::new(), vec![path.clone()]);
    let (mut components, mut bundle) = (Vec::new(), spin_files::Bundle::default());
    // Spin leaves out the components without a trigger, too.
    let is_used = |id: &str| {
        triggers
            .iter()
            .any(|it| it["trigger_config"]["component"] == id)
    };
    for (id, own) in manifest.component.iter().filter(|(id, _)| is_used(id)) {
        let named = |field: &str, why: String| format!("component {id}: {field}: {why}");
        let module = match &own.source {
            Source::File(source) => read(inputs.push_mut(directory.join(source))),
            Source::Url { url, digest } => download(url, digest),
        };
        let module = Layer::new(MODULE, module.map_err(|why| named("source", why))?);
        let found = spin_files::find(directory, &own.files, &own.exclude_files);
        let mut files = Vec::new();
        for (target, source) in found.map_err(|why| named("files", why))? {
            let content = read(inputs.push_mut(source)).map_err(|why| named("files", why))?;
            files.push(json!({"path": target, "digest": bundle.add(content)}));
        }
        components.push(json!({
            "id": id,
            "source": {"content_type": "application/wasm", "digest": digest(&module.content)},
            "metadata": {
                "allowed_outbound_hosts": own.allowed_outbound_hosts,
                "key_value_stores": own.key_value_stores,
                "databases": own.sqlite_databases,
            },
            "env": own.environment,
            "config": own.variables,
            "files": files,
            "dependencies": own.dependencies,
        }));
        layers.push(module);
    }
    let variables = manifest.variables.iter();
    let variables = variables.map(|(name, own)| (name, json!({"default": own.default})));
    let About { name, trigger, .. } = manifest.application;
    let locked = json!({
        "spin_lock_version": 1,
        "metadata": {"name": name, "triggers": trigger},
        "variables": variables.collect::<BTreeMap<_, _>>(),
        "triggers": triggers,
        "components": components,
    });
    layers.extend(bundle.finish().map_err(|error| os_text(&error))?);
    layers.push(Layer::new(MANIFEST, locked.to_string().into_bytes()));
    Ok(Packed {
        name,
        layers,
        inputs,
    })
}

fn parse(text: &str) -> Result<Manifest, String> {
    let failed = |error: toml::de::Error| error.to_string().trim_end().to_owned();
    let table: toml::Table = text.parse().map_err(failed)?;
    if table.get("spin_manifest_version") != Some(&toml::Value::Integer(2)) {
        return Err(
            "spin_manifest_version: only 2 is supported; `spin doctor` converts version 1".into(),
        );
    }
    toml::from_str(text).map_err(failed)
}

/// Lists the fields that may mean something to Spin and that wsw does not read.
fn unread(manifest: &Manifest) -> Vec<String> {
    let top = manifest
        .other
        .keys()
        .filter(|name| *name != "spin_manifest_version");
    let mut all: Vec<String> = top.cloned().collect();
    let about = manifest
        .application
        .other
        .keys()
        .filter(|name| !DESCRIPTIVE.contains(&name.as_str()));
    all.extend(about.map(|name| format!("application.{name}")));
    for (kind, triggers) in &manifest.trigger {
        let names = triggers.iter().flat_map(|trigger| trigger.config.keys());
        let others = names.filter(|name| {
            !matches!(
                name.as_str(),
                "id" | "route" | "executor" | "static_response"
            )
        });
        all.extend(others.map(|name| format!("trigger.{kind}.{name}")));
    }
    for (id, own) in &manifest.component {
        let fields = [
            ("ai_models", &own.ai_models),
            ("allowed_http_hosts", &own.allowed_http_hosts),
        ];
        let set = fields
            .into_iter()
            .filter(|(_, value)| value.as_ref().is_some_and(|it| *it != json!([])));
        all.extend(set.map(|(name, _)| format!("component.{id}.{name}")));
    }
    all
}

/// Returns the triggers in the artifact's form. Components that are part of one get an id.
fn triggers(manifest: &mut Manifest) -> Result<Vec<Value>, String> {
    let mut all = Vec::new();
    for (kind, triggers) in std::mem::take(&mut manifest.trigger) {
        for (number, mut trigger) in (1..).zip(triggers) {
            let id = format!("{kind}-trigger{number}");
            let component = match trigger.component {
                Some(toml::Value::String(id)) => Some(id),
                Some(inline) => {
                    let own = format!("{id}-component");
                    let parsed = inline.try_into();
                    let parsed = parsed.map_err(|error| format!("component {own}: {error}"))?;
                    manifest.component.insert(own.clone(), parsed);
                    Some(own)
                }
                None => None,
            };
            trigger.config.remove("id");
            trigger.config.insert("component".into(), json!(component));
            all.push(json!({
                "id": id,
                "trigger_type": kind,
                "trigger_config": trigger.config,
                "trigger_dependencies": trigger.dependencies,
            }));
        }
    }
    Ok(all)
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    std::fs::read(path).map_err(|error| format!("open {}: {}", path.display(), os_text(&error)))
}

/// Downloads a component with `curl`, which knows the user's proxies and certificates.
fn download(url: &str, expected: &str) -> Result<Vec<u8>, String> {
    let output = Command::new("curl")
        .args([
            "-fsSLg",
            "--proto",
            "=http,https",
            "--max-filesize",
            MAX_DOWNLOAD,
            "--url",
            url,
        ])
        .stderr(Stdio::inherit())
        .output()
        .map_err(|error| format!("curl: {}", os_text(&error)))?;
    if !output.status.success() {
        return Err(format!("{url} cannot be downloaded"));
    }
    match digest(&output.stdout) {
        found if found == expected => Ok(output.stdout),
        found => Err(format!("{url} has the digest {found}, not {expected}")),
    }
}
