//! One build from its request to the stored image.
//!
//! Owns: the checks of the request, the order of work, and BuildKit's texts for errors.

use crate::builds::{Order, Output, Running};
use crate::client::SessionClient;
use crate::display::{Display, of_warning};
use crate::grpc::{Code, Status};
use crate::messages::Timestamp;
use crate::messages::control::{CacheOptions, Exporter, SolveRequest};
use crate::messages::{Definition, gateway};
use crate::options::{DOCKERFILE, convert, unsupported};
use crate::sessions::Sessions;
use crate::sources::{Loader, Sources};
use crate::steps::Steps;
use crate::transfer::{send_archive, send_directory};
use crate::{Files, ImageBuilder};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use tokio::sync::mpsc;
use wsw_api::reference::with_tag;
use wsw_builder::{Build, BuiltImage, Error, Progress};

/// Exporter that stores the image on this node.
const STORE: &str = "moby";
/// Events of the builder that are not shown yet.
const QUEUE: usize = 64;

/// Exporters that send the image's files to the client.
const DIRECTORY: &str = "local";
const ARCHIVE: &str = "tar";
/// Cache metadata in the image itself (`--cache-to type=inline`).
const INLINE: &str = "inline";

/// Checks the flags of a remote build cache. A build does not fail for them: with BuildKit, too, a
/// cache that is not there makes it slower only.
fn check_cache(cache: &CacheOptions) -> Result<Vec<String>, Status> {
    let mut warnings = Vec::new();
    if !cache.old_imports.is_empty() || !cache.imports.is_empty() {
        let text = "--cache-from is ignored: wsw uses the build cache of this node";
        warnings.push(text.to_owned());
    }
    let old = (!cache.old_export.is_empty()).then_some(("registry", false));
    let kinds = cache.exports.iter().map(|export| {
        let may_fail = export.attributes.get("ignore-error");
        (export.kind.as_str(), may_fail.is_some_and(|it| is_true(it)))
    });
    for (kind, may_fail) in old.into_iter().chain(kinds) {
        if kind != INLINE && !may_fail {
            let why = "the build cache stays on the node; leave out --cache-to";
            return Err(unsupported(&format!("cache export {kind:?}"), why));
        }
        warnings.push(format!(
            "--cache-to type={kind} is ignored: the build cache stays on the node"
        ));
    }
    Ok(warnings)
}

/// Reads a switch of an exporter, which needs no value.
fn is_true(value: &str) -> bool {
    matches!(value, "" | "1" | "t" | "T" | "true" | "TRUE" | "True")
}

/// Reads an attribute of an exporter. One without an effect is named in a warning.
fn read_attribute(order: &mut Order, key: &str, value: &str) -> Result<(), Status> {
    match key {
        "name" => {
            let names = value.split(',').filter(|name| !name.is_empty());
            order.names.extend(names.map(with_tag));
        }
        "push" => order.is_pushed |= is_true(value),
        "push-by-digest" if is_true(value) => {
            return Err(unsupported("push-by-digest", "push the image with a tag"));
        }
        // Layers are unpacked with their first container, and the image has no attestations or metadata of
        // its build. Clients send these by themselves.
        "push-by-digest" | "unpack" | "attestation-inline" | "buildinfo-attrs" => {}
        _ => order
            .warnings
            .push(format!("option {key:?} of the output is ignored")),
    }
    Ok(())
}

/// Checks the first request of a build. Returns the result that it wants.
pub fn check(request: &SolveRequest) -> Result<Order, Status> {
    check_definition(request.definition.as_ref())?;
    if request.source_policy.is_some() {
        return Err(unsupported("a source policy", "sources are not checked"));
    }
    let host_network = "network.host";
    if let Some(other) = request.entitlements.iter().find(|&one| one != host_network) {
        let why = "the only one is network.host";
        return Err(unsupported(&format!("entitlement {other:?}"), why));
    }
    let mut order = Order::default();
    if let Some(cache) = &request.cache {
        order.warnings = check_cache(cache)?;
    }
    let old = Exporter {
        kind: request.old_exporter.clone(),
        attributes: request.old_exporter_attributes.clone(),
    };
    let exporters: &[Exporter] = match request.exporters.as_slice() {
        [] if old.kind.is_empty() => &[],
        [] => std::slice::from_ref(&old),
        exporters => exporters,
    };
    for exporter in exporters {
        order.output = match exporter.kind.as_str() {
            STORE => Output::Image,
            DIRECTORY => Output::Directory,
            ARCHIVE => Output::Archive,
            other => {
                let why = "want an image, type=local or type=tar";
                return Err(unsupported(&format!("output {other:?}"), why));
            }
        };
        if order.output != Output::Image && exporters.len() > 1 {
            let why = "build once for each output; the build cache has all steps";
            return Err(unsupported("output of files beside another one", why));
        }
        for (key, value) in &exporter.attributes {
            read_attribute(&mut order, key, value)?;
        }
    }
    if order.is_pushed && (order.names.is_empty() || order.output != Output::Image) {
        return Err(Status::failed("a push needs an image with a tag"));
    }
    Ok(order)
}

/// Refuses builds that consist of BuildKit's own steps.
fn check_definition(definition: Option<&Definition>) -> Result<(), Status> {
    if definition.is_some_and(|definition| !definition.steps.is_empty()) {
        return Err(unsupported("a build in LLB", "use a Dockerfile"));
    }
    Ok(())
}

/// Checks a request of the client's build function.
pub fn check_frontend(request: &gateway::SolveRequest) -> Result<(), Status> {
    check_definition(request.definition.as_ref())?;
    if request.frontend == DOCKERFILE {
        return Ok(());
    }
    let frontend = match request.frontend_options.get("source") {
        Some(image) => image,
        None => &request.frontend,
    };
    let why = "Dockerfiles are read by wsw itself; leave out BUILDKIT_SYNTAX";
    Err(unsupported(&format!("frontend {frontend:?}"), why))
}

/// Parts of the server that builds need.
pub struct Tools<'a> {
    pub builder: &'a Arc<dyn ImageBuilder>,
    pub sessions: &'a Sessions,
}

/// Builds with the options of a Dockerfile frontend. Returns the image; none if the client got the
/// files instead.
pub async fn run(
    tools: Tools<'_>,
    running: &Running,
    options: &BTreeMap<String, String>,
) -> Result<Option<BuiltImage>, Status> {
    let mut request = convert(options)?;
    request.options.names = running.order.names.clone();
    let channel = tools.sessions.find(&running.session).await?;
    let directory = tools.builder.new_directory().map_err(status)?;
    let loader = Loader {
        request: &request,
        builder: tools.builder,
        channel: &channel,
        directory: &directory,
        display: &running.display,
        created: AtomicU32::new(0),
    };
    let sources = loader.load().await?;
    let Sources {
        dockerfile,
        context,
        contexts,
        line,
    } = sources;
    for warning in &running.order.warnings {
        running.display.show(of_warning(&line, warning)).await;
    }
    request.options.contexts.extend(contexts);
    let build = Build {
        context,
        dockerfile,
        options: request.options,
    };
    let (sender, progress) = mpsc::channel(QUEUE);
    let client = Arc::new(SessionClient(channel.clone()));
    let output = running.order.output;
    let building = async {
        match output {
            Output::Image => {
                let built = tools.builder.build(build, client, sender).await;
                built.map(BuilderOutput::Image)
            }
            Output::Directory | Output::Archive => {
                let files = tools.builder.build_files(build, client, sender).await;
                files.map(BuilderOutput::Files)
            }
        }
    };
    let mut steps = Steps::new(&running.display, line);
    // The queue ends with the build, so all events are shown before the result.
    let showing = show(&running.display, &mut steps, progress);
    let (built, ()) = tokio::join!(building, showing);
    match built {
        Ok(BuilderOutput::Image(built)) => {
            show_image(&running.display, &built).await;
            for name in built.names.iter().filter(|_| running.order.is_pushed) {
                let line = running.display.start(&format!("pushing {name}")).await;
                let pushed = tools
                    .builder
                    .push(name, &SessionClient(channel.clone()))
                    .await;
                let pushed =
                    pushed.map_err(|why| Status::failed(format!("failed to push {name}: {why}")));
                line.end(pushed.as_ref().err().map(|it| it.message.as_str()))
                    .await;
                pushed?;
            }
            Ok(Some(built))
        }
        Ok(BuilderOutput::Files(files)) => {
            let line = running.display.start("exporting to client").await;
            let sent = match output {
                Output::Archive => send_archive(&channel, files).await,
                Output::Image | Output::Directory => send_directory(&channel, files).await,
            };
            if let Ok(bytes) = sent {
                line.add("copying files", bytes).await;
            }
            let error = sent.as_ref().err().map(|error| error.message.as_str());
            line.end(error).await;
            sent.map(|_| None)
        }
        Err(error) => {
            let status = status(error);
            let failed = steps.fail(&status.message, Timestamp::now());
            running.display.show(failed).await;
            Err(status)
        }
    }
}

/// Result of the builder.
enum BuilderOutput {
    Image(BuiltImage),
    Files(Files),
}

async fn show(display: &Display, steps: &mut Steps<'_>, mut progress: mpsc::Receiver<Progress>) {
    while let Some(event) = progress.recv().await {
        if let Some(event) = steps.convert(event, Timestamp::now()) {
            display.show(event).await;
        }
    }
}

async fn show_image(display: &Display, built: &BuiltImage) {
    let line = display.start("exporting to image").await;
    line.add(&format!("writing image {}", built.image), 0).await;
    for name in &built.names {
        line.add(&format!("naming to {name}"), 0).await;
    }
    line.end(None).await;
}

/// Converts the error of a build to BuildKit's error text.
fn status(error: Error) -> Status {
    match error {
        Error::Command { command, code } => Status::failed(format!(
            "process {command:?} did not complete successfully: exit code: {code}"
        )),
        Error::Cancelled => Status::new(Code::CANCELLED, "context canceled"),
        error @ (Error::Syntax { .. } | Error::Failed(_)) => Status::failed(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(kind: &str, name: &str) -> SolveRequest {
        SolveRequest {
            exporters: vec![Exporter {
                kind: kind.into(),
                attributes: BTreeMap::from([("name".into(), name.into())]),
            }],
            ..SolveRequest::default()
        }
    }

    #[test]
    fn names_images_by_their_tags() {
        let names = check(&request("moby", "app,reg.example:5000/lib/app,app:v1"));
        let names = names.unwrap().names;
        let expected = ["app:latest", "reg.example:5000/lib/app:latest", "app:v1"];
        assert_eq!(names, expected);
        assert!(check(&request("moby", "")).unwrap().names.is_empty());
        let old = SolveRequest {
            old_exporter: "moby".into(),
            old_exporter_attributes: BTreeMap::from([("name".into(), "old".into())]),
            ..SolveRequest::default()
        };
        assert_eq!(check(&old).unwrap().names, ["old:latest"]);
    }

    #[test]
    fn no_attribute_of_an_output_is_dropped_unread() {
        let with = |name, key: &str| {
            let mut request = request("moby", name);
            (request.exporters[0].attributes).insert(key.into(), "true".into());
            check(&request)
        };
        assert!(with("app", "push").unwrap().is_pushed);
        assert!(with("", "push").is_err() && with("app", "push-by-digest").is_err());
        assert!(
            with("app", "rewrite-timestamp").unwrap().warnings[0].contains("rewrite-timestamp")
        );
    }

    #[test]
    fn remote_caches_lead_to_warnings() {
        let with_cache = |exports: &str, imports: &str| {
            let kinds = |kinds: &str| {
                let exporter = |kind: &str| Exporter {
                    kind: kind.into(),
                    ..Exporter::default()
                };
                kinds.split_whitespace().map(exporter).collect()
            };
            check(&SolveRequest {
                cache: Some(CacheOptions {
                    exports: kinds(exports),
                    imports: kinds(imports),
                    ..CacheOptions::default()
                }),
                ..SolveRequest::default()
            })
        };
        assert!(with_cache("", "").unwrap().warnings.is_empty());
        let warnings = with_cache("inline", "registry").unwrap().warnings;
        assert!(
            warnings[0].starts_with("--cache-from is ignored"),
            "{warnings:?}"
        );
        assert!(
            warnings[1].starts_with("--cache-to type=inline is ignored"),
            "{warnings:?}"
        );
        let refused = with_cache("gha", "").unwrap_err().message;
        assert!(refused.contains("cache export \"gha\""), "{refused}");
    }

    #[test]
    fn refuses_what_only_buildkit_has() {
        let definition = Definition {
            steps: vec![bytes::Bytes::from_static(b"x")],
            ..Definition::default()
        };
        let cases = [
            (request("oci", ""), "output \"oci\""),
            (
                SolveRequest {
                    definition: Some(definition),
                    ..SolveRequest::default()
                },
                "LLB",
            ),
            (
                SolveRequest {
                    entitlements: vec!["network.host".into(), "security.insecure".into()],
                    ..SolveRequest::default()
                },
                "security.insecure",
            ),
        ];
        for (request, name) in cases {
            let message = check(&request).unwrap_err().message;
            assert!(message.contains(name), "{message}");
        }
        let frontend = gateway::SolveRequest {
            frontend: "gateway.v0".into(),
            frontend_options: BTreeMap::from([("source".into(), "docker/dockerfile:1".into())]),
            ..gateway::SolveRequest::default()
        };
        let message = check_frontend(&frontend).unwrap_err().message;
        assert!(message.contains("docker/dockerfile:1"), "{message}");
    }

    #[test]
    fn reports_commands_in_the_words_of_buildkit() {
        let error = Error::Command {
            command: "/bin/sh -c false".into(),
            code: 1,
        };
        let expected = "process \"/bin/sh -c false\" did not complete successfully: exit code: 1";
        assert_eq!(status(error), Status::failed(expected));
        assert_eq!(status(Error::Cancelled).code, Code::CANCELLED);
    }
}
