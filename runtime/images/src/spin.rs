//! The manifest in the OCI artifact of a Spin application (Spin's "locked application").
//!
//! Invariant: what would change the application's behaviour and is not supported is refused by name.
//! Never: opens a file that the manifest names.

use crate::archive;
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use oci_spec::image::{Descriptor, ImageManifest};
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use wsw_api::application::routes::{FixedResponse, Route, Target};
use wsw_api::application::{self, Application};

const MANIFEST: &str = "application/vnd.fermyon.spin.application.v1+config";
/// Layer with the content of several files, under any names.
pub(crate) const BUNDLE: &str = "application/vnd.wasm.content.bundle.v1.tar+gzip";
/// Layers of an artifact. Spin bundles the files of an application that would have more.
pub(crate) const MAX_SPIN_LAYERS: usize = 500;

/// Finds the manifest among the parts of an image. Early versions of Spin made it the configuration.
pub(crate) fn manifest_of(image: &ImageManifest) -> Option<&Descriptor> {
    let mut parts = image.layers().iter().chain([image.config()]);
    parts.find(|part| part.media_type().as_ref() == MANIFEST)
}

/// File of a component.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct PackagedFile {
    /// Path among the image's files.
    pub path: String,
    pub content: Content,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Content {
    Inline(Vec<u8>),
    /// That of a layer, or of a file in a [`BUNDLE`].
    Digest(String),
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Locked {
    metadata: Value,
    host_requirements: Requirements,
    variables: BTreeMap<String, Variable>,
    triggers: Vec<Trigger>,
    components: Vec<Component>,
}

/// Features of a host by name, each `required` or `optional`. Anything but an object names none.
type Requirements = Value;

#[derive(Deserialize)]
struct Variable {
    default: Option<String>,
}

#[derive(Deserialize)]
struct Trigger {
    trigger_type: String,
    trigger_config: TriggerConfig,
    #[serde(default)]
    trigger_dependencies: BTreeMap<String, Value>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct TriggerConfig {
    component: Option<String>,
    /// A pattern, or `{"private": true}`.
    route: Value,
    executor: Value,
    static_response: Option<StaticResponse>,
}

#[derive(Deserialize)]
struct StaticResponse {
    status_code: Option<u16>,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    body: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Component {
    id: String,
    host_requirements: Requirements,
    source: ContentRef,
    metadata: Metadata,
    env: BTreeMap<String, String>,
    config: BTreeMap<String, String>,
    files: Vec<ContentRef>,
    dependencies: BTreeMap<String, Value>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata {
    allowed_outbound_hosts: Vec<String>,
    key_value_stores: Vec<String>,
    databases: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ContentRef {
    path: String,
    inline: Option<String>,
    digest: Option<String>,
}

/// Reads a manifest. An error names the field.
pub(crate) fn read(json: &[u8]) -> Result<(Application, Vec<PackagedFile>), String> {
    let locked: Locked = serde_json::from_slice(json).map_err(|error| error.to_string())?;
    let routes = routes(&locked)?;
    let of_components = locked.components.iter().map(|it| &it.host_requirements);
    let all = std::iter::once(&locked.host_requirements).chain(of_components);
    let mut needs = all.filter_map(Value::as_object).flatten();
    if let Some((name, _)) =
        needs.find(|(name, need)| *need != "optional" && *name != "local_service_chaining")
    {
        return Err(format!("host_requirements: {name} is not supported"));
    }
    let (mut components, mut files) = (Vec::new(), Vec::new());
    for (position, component) in locked.components.into_iter().enumerate() {
        let id = component.id;
        let named = |why: String| format!("component {id}: {why}");
        if !component.dependencies.is_empty() {
            return Err(named(
                "dependencies: compose them first, as `spin registry push` does".into(),
            ));
        }
        for file in component.files {
            files.push(packaged(position, file).map_err(named)?);
        }
        let module = component.source.digest;
        components.push(application::Component {
            module: module.ok_or_else(|| named("source has no digest".into()))?,
            id,
            env: component.env,
            variables: component.config,
            stores: component.metadata.key_value_stores,
            databases: component.metadata.databases,
            hosts: component.metadata.allowed_outbound_hosts,
        });
    }
    let variables = locked.variables.into_iter();
    let application = Application {
        components,
        routes,
        variables: variables.map(|(name, own)| (name, own.default)).collect(),
    };
    Ok((application.checked()?, files))
}

fn packaged(position: usize, file: ContentRef) -> Result<PackagedFile, String> {
    let given = &file.path;
    let path = archive::relative(given.trim_start_matches('/'))
        .ok()
        .filter(|it| !it.is_empty());
    let path = path.ok_or_else(|| format!("file {given:?} leaves the application"))?;
    let content = match (file.inline, file.digest) {
        (Some(text), _) => (STANDARD_NO_PAD.decode(text.trim_end_matches('=')))
            .map(Content::Inline)
            .map_err(|error| format!("file {given:?}: inline: {error}"))?,
        (None, Some(digest)) => Content::Digest(digest),
        (None, None) => return Err(format!("file {given:?} has no content")),
    };
    let path = format!("{}/{position}/{path}", application::FILES);
    Ok(PackagedFile { path, content })
}

fn routes(locked: &Locked) -> Result<Vec<Route>, String> {
    if let ([trigger], [_]) = (&locked.triggers[..], &locked.components[..])
        && trigger.trigger_type == "command"
    {
        return Ok(Vec::new());
    }
    let base = ["/triggers/http/base", "/trigger/base"].into_iter();
    let mut base = base.filter_map(|at| locked.metadata.pointer(at)?.as_str());
    let base = base.next().unwrap_or_default().trim_end_matches('/');
    let mut routes = Vec::new();
    for trigger in &locked.triggers {
        let config = &trigger.trigger_config;
        if trigger.trigger_type != "http" {
            return Err(format!(
                "trigger {:?} is not supported; an application has HTTP triggers, or a single command",
                trigger.trigger_type
            ));
        }
        let named = |why: &str| format!("trigger {}: {why}", config.route);
        if config.executor.get("type").is_some_and(|it| it == "wagi") {
            return Err(named("the executor wagi is not supported"));
        }
        if !trigger.trigger_dependencies.is_empty() {
            return Err(named("middleware is not supported"));
        }
        let target = target(locked, config).map_err(named)?;
        match &config.route {
            Value::String(route) => routes.push(Route {
                pattern: format!("{base}/{}", route.trim_start_matches('/')),
                target,
            }),
            private if private.get("private") == Some(&Value::Bool(true)) => {}
            _ => return Err(named("route is neither a path nor private")),
        }
    }
    if routes.is_empty() {
        return Err("triggers: the application has no route".into());
    }
    Ok(routes)
}

fn target(locked: &Locked, config: &TriggerConfig) -> Result<Target, &'static str> {
    match (&config.component, &config.static_response) {
        (Some(id), None) => (0..)
            .zip(&locked.components)
            .find_map(|(at, own)| (own.id == *id).then_some(Target::Component(at)))
            .ok_or("its component does not exist"),
        (None, Some(response)) => Ok(Target::Fixed(FixedResponse {
            status: (Some(response.status_code.unwrap_or(200)))
                .filter(|status| (200..600).contains(status))
                .ok_or("status_code is not one from 200 to 599")?,
            headers: response.headers.clone(),
            body: response.body.clone().unwrap_or_default(),
        })),
        _ => Err("it needs either a component or a static_response"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn valid() -> Value {
        let trigger = |config: Value| json!({"trigger_type": "http", "trigger_config": config});
        json!({
            "metadata": {"trigger": {"type": "http", "base": "/shop/"}},
            "host_requirements": {"local_service_chaining": "required", "new": "optional"},
            "variables": {"key": {"secret": true}},
            "triggers": [
                trigger(json!({"component": "a", "route": "/..."})),
                trigger(json!({"component": "a", "route": {"private": true}})),
                trigger(json!({"route": "old", "static_response": {"status_code": 410}})),
            ],
            "components": [{
                "id": "a", "source": {"digest": "sha256:m"}, "config": {"own": "{{ key }}"},
                "host_requirements": null,
                "files": [{"path": "/x/y", "inline": "aGk"}, {"path": "z", "digest": "sha256:z"}],
            }],
        })
    }

    #[test]
    fn reads_routes_and_files() {
        let (application, files) = read(valid().to_string().as_bytes()).unwrap();
        let patterns: Vec<_> = application.routes.iter().map(|it| &it.pattern).collect();
        assert_eq!(patterns, ["/shop/old", "/shop/..."]);
        assert_eq!(files[0].path, ".components/0/x/y");
        assert_eq!(files[0].content, Content::Inline(b"hi".to_vec()));
        assert_eq!(files[1].content, Content::Digest("sha256:z".into()));
    }

    #[test]
    fn names_what_it_refuses() {
        for (at, value, words) in [
            (
                "/components/0/files/0/path",
                json!("../1/x"),
                "leaves the application",
            ),
            (
                "/components/0/config/own",
                json!("{{ other }}"),
                "does not declare",
            ),
            (
                "/components/0/id",
                json!("b"),
                "its component does not exist",
            ),
            (
                "/triggers/0/trigger_type",
                json!("redis"),
                "trigger \"redis\"",
            ),
            (
                "/triggers/2/trigger_config/route",
                json!("/*"),
                "match the same paths",
            ),
            ("/triggers", json!([]), "no route"),
            (
                "/host_requirements/new",
                json!("required"),
                "new is not supported",
            ),
        ] {
            let mut manifest = valid();
            *manifest.pointer_mut(at).unwrap() = value;
            let error = read(manifest.to_string().as_bytes()).unwrap_err();
            assert!(error.contains(words), "{error}");
        }
    }

    #[test]
    fn corrupted_manifests_lead_nowhere_else() {
        let mut mutator = wsw_test_support::corrupt::Mutator::new(1);
        let mut accepted = 0;
        for _ in wsw_test_support::corrupt::cases(3_000) {
            let Ok((_, files)) = read(mutator.json(&valid()).to_string().as_bytes()) else {
                continue;
            };
            accepted += 1;
            for file in files {
                assert!(file.path.split('/').all(|part| part != ".."), "{file:?}");
            }
        }
        assert!(accepted > 0);
    }
}
